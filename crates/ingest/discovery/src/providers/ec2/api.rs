//! The responses of EC2's query API, as far as they become labels (Amazon's API reference, `DescribeInstances`).

use anyhow::Context as _;
use serde::Deserialize;
use serde::de::DeserializeOwned;

/// Defines elements of which every child may be missing.
macro_rules! elements {
    ($($(#[$doc:meta])* $name:ident { $($field:ident: $type:ty = $element:literal,)* })*) => {
        $($(#[$doc])*
        #[derive(Debug, Default, Deserialize)]
        #[serde(default)]
        pub(super) struct $name {
            $(#[serde(rename = $element)] pub(super) $field: $type,)*
        })*
    };
}

/// A list, each entry of which is an element `item`.
#[derive(Debug, Deserialize)]
#[serde(bound(deserialize = "T: DeserializeOwned"))]
pub(super) struct ItemSet<T> {
    #[serde(default = "Vec::new", rename = "item")]
    pub(super) items: Vec<T>,
}

impl<T> Default for ItemSet<T> {
    fn default() -> Self {
        Self { items: Vec::new() }
    }
}

elements! {
    Instances { reservations: ItemSet<Reservation> = "reservationSet", next_token: String = "nextToken", }
    Reservation { owner_id: String = "ownerId", instances: ItemSet<Instance> = "instancesSet", }
    Instance {
        instance_id: String = "instanceId",
        image_id: String = "imageId",
        state: State = "instanceState",
        private_dns_name: String = "privateDnsName",
        public_dns_name: String = "dnsName",
        instance_type: String = "instanceType",
        placement: Placement = "placement",
        platform: String = "platform",
        subnet_id: String = "subnetId",
        vpc_id: String = "vpcId",
        private_ip: String = "privateIpAddress",
        public_ip: String = "ipAddress",
        architecture: String = "architecture",
        lifecycle: String = "instanceLifecycle",
        tags: ItemSet<Tag> = "tagSet",
        network_interfaces: ItemSet<NetworkInterface> = "networkInterfaceSet",
    }
    State { name: String = "name", }
    Placement { availability_zone: String = "availabilityZone", }
    Tag { key: String = "key", value: String = "value", }
    NetworkInterface { subnet_id: String = "subnetId", ipv6_addresses: ItemSet<Ipv6Address> = "ipv6AddressesSet", }
    Ipv6Address { address: String = "ipv6Address", is_primary: bool = "isPrimaryIpv6", }
    Zones { zones: ItemSet<Zone> = "availabilityZoneInfo", }
    Zone { name: String = "zoneName", id: String = "zoneId", }
    Refusal { errors: ErrorList = "Errors", }
    ErrorList { error: ErrorDetail = "Error", }
    ErrorDetail { code: String = "Code", message: String = "Message", }
}

/// Reads a response.
///
/// # Errors
/// With what is wrong with the XML.
pub(super) fn read<T: DeserializeOwned>(text: &str) -> anyhow::Result<T> {
    quick_xml::de::from_str(text).context("answer of EC2")
}

/// Returns the error message in a response.
pub(super) fn error_message(text: &str) -> Option<String> {
    let error = read::<Refusal>(text).ok()?.errors.error;
    (!error.code.is_empty()).then(|| format!("{}: {}", error.code, error.message))
}

//! `ec2_sd_configs`: Amazon's instances, listed by the EC2 query API with signed requests.
//!
//! Credentials come from the configuration, otherwise from the same places as in Amazon's libraries: the environment,
//! their files, the role of a service account or pod, the machine. With `role_arn` they are exchanged for those of a
//! role (`credentials`).

mod api;
mod credentials;

use std::sync::Arc;
use std::time::Duration;

use aws_profile::AwsProfile;
use config::discovery::Ec2Discovery;
use config::{HttpUrl, UrlScheme};
use http_client::{HttpClientSettings, HttpSession};
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey};

use self::api::{Instance, Instances, Reservation, Zones};
use self::credentials::{AwsCredentials, SignedCall};
use crate::group::{ADDRESS, LabelMap, TargetGroup, TargetTotals, join_host_port, sanitized};
use crate::refresh::{FoundParts, PeriodicFinder, whole};

/// How many instances one answer has.
const PAGE_INSTANCES: u32 = 1000;
/// How many pages are read: a server whose pages lead to themselves must not be asked for ever. Filters can leave pages
/// nearly empty, so this is far more than the allowed targets fill.
const PAGES_MAX: usize = 10_000;
/// The version of the API.
const VERSION: &str = "2016-11-15";

/// Discovers the instances of one region.
pub(crate) struct Ec2Finder {
    instances: Ec2Discovery,
    session: HttpSession,
    /// Set at the first refresh.
    region: Option<Ec2Region>,
}

struct Ec2Region {
    name: String,
    endpoint: HttpUrl,
    credentials: AwsCredentials,
    /// Zones by name, with their ids. Empty when the credentials may not list them.
    zones: Vec<(String, String)>,
}

impl Ec2Finder {
    pub(crate) fn new(instances: &Ec2Discovery) -> Self {
        Self {
            instances: instances.clone(),
            session: HttpSession::new(HttpClientSettings::new(&instances.http)),
            region: None,
        }
    }

    async fn connect(&mut self) -> Result<Ec2Region, String> {
        let mut builder = AmazonS3Builder::from_env().with_bucket_name("none");
        let variable = |name: &str| std::env::var(name).ok().filter(|value| !value.is_empty());
        let profile = match &self.instances.profile {
            Some(name) => AwsProfile::read(Some(name), &variable)?,
            None => AwsProfile::of_environment(&variable)?,
        };
        let setting = |name: &str| profile.as_ref().and_then(|profile| profile.get(name)).map(str::to_owned);
        let known = builder.get_config_value(&AmazonS3ConfigKey::Region).or_else(|| setting("region"));
        let Some(name) = self.instances.region.clone().or(known) else {
            return Err("EC2 SD configuration requires a region".to_owned());
        };
        if let Some((access, secret)) = &self.instances.keys {
            // The environment's session token belongs to the process's own keys, and must not be sent with these.
            builder = AmazonS3Builder::new().with_bucket_name("none");
            builder = builder.with_access_key_id(access).with_secret_access_key(secret.expose());
        } else if let Some((access, secret)) =
            setting("aws_access_key_id").zip(setting("aws_secret_access_key"))
        {
            builder = builder.with_access_key_id(access).with_secret_access_key(secret);
            if let Some(token) = setting("aws_session_token") {
                builder = builder.with_token(token);
            }
        }
        let credentials = builder.with_region(&name).build().map_err(|error| error.to_string())?;
        let credentials = AwsCredentials::new(credentials, &name, self.instances.role.clone())?;
        let own = || HttpUrl {
            scheme: UrlScheme::Https,
            address: format!("ec2.{name}.amazonaws.com"),
            path_and_query: "/".to_owned(),
            user: None,
        };
        let endpoint = self.instances.endpoint.clone().unwrap_or_else(own);
        let mut region = Ec2Region { name, endpoint, credentials, zones: Vec::new() };
        // Without the right to see zones, targets only lack one label.
        if let Ok(text) = self.ask(&region, "Action=DescribeAvailabilityZones".to_owned()).await {
            let zones: Zones = api::read(&text)?;
            region.zones = zones.zones.items.into_iter().map(|zone| (zone.name, zone.id)).collect();
        }
        Ok(region)
    }

    /// Sends a signed form and returns the XML of the answer.
    async fn ask(&mut self, region: &Ec2Region, form: String) -> Result<String, String> {
        let credential = region.credentials.current(&mut self.session).await;
        let credential = credential.map_err(|error| format!("credentials: {error}"))?;
        let call = SignedCall { service: "ec2", region: &region.name, endpoint: &region.endpoint };
        call.send(&mut self.session, &credential, format!("{form}&Version={VERSION}")).await
    }

    async fn list(&mut self, region: &Ec2Region) -> Result<Vec<Arc<TargetGroup>>, String> {
        let mut form = format!("Action=DescribeInstances&MaxResults={PAGE_INSTANCES}");
        for (index, filter) in self.instances.filters.iter().enumerate() {
            let prefix = format!("&Filter.{}", index + 1);
            form.push_str(&format!("{prefix}.Name={}", config::http_url::escape_query(&filter.name)));
            for (index, value) in filter.values.iter().enumerate() {
                let value = config::http_url::escape_query(value);
                form.push_str(&format!("{prefix}.Value.{}={value}", index + 1));
            }
        }
        let mut targets = Vec::new();
        let mut next = String::new();
        let mut totals = TargetTotals::default();
        for _ in 0..PAGES_MAX {
            let text = self.ask(region, format!("{form}{next}")).await;
            let page: Instances =
                api::read(&text.map_err(|error| format!("could not describe instances: {error}"))?)?;
            for reservation in &page.reservations.items {
                let instances = reservation.instances.items.iter();
                for labels in
                    instances.filter_map(|one| target(one, reservation, region, self.instances.port))
                {
                    totals.add(std::slice::from_ref(&labels), 0)?;
                    targets.push(labels);
                }
            }
            if page.next_token.is_empty() {
                return Ok(vec![Arc::new(TargetGroup { targets, ..TargetGroup::default() })]);
            }
            next = format!("&NextToken={}", config::http_url::escape_query(&page.next_token));
        }
        Err(format!(
            "the instances fill more than the {PAGES_MAX} pages allowed: check the endpoint, or add filters"
        ))
    }
}

impl PeriodicFinder for Ec2Finder {
    fn interval(&self) -> Duration {
        Duration::from_millis(self.instances.refresh_interval_ms)
    }

    async fn look(&mut self) -> Result<FoundParts, String> {
        let region = match self.region.take() {
            Some(region) => region,
            None => self.connect().await?,
        };
        let found = self.list(&region).await;
        self.region = Some(region);
        found.map(whole)
    }
}

/// Creates a target from an instance; `None` while it has no address.
fn target(
    instance: &Instance,
    reservation: &Reservation,
    region: &Ec2Region,
    port: u16,
) -> Option<model::LabelSet> {
    let interfaces = &instance.network_interfaces.items;
    let ipv6 = || interfaces.iter().flat_map(|interface| &interface.ipv6_addresses.items);
    let first_ipv6 = ipv6().next().map(|address| address.address.as_str());
    let address = Some(instance.private_ip.as_str()).filter(|address| !address.is_empty()).or(first_ipv6)?;
    let zone = &instance.placement.availability_zone;
    let zone_id = region.zones.iter().find(|(name, _)| name == zone).map_or("", |(_, id)| id);
    let primary_ipv6 = ipv6().filter(|address| address.is_primary);
    // Lists have the separator at both ends, so that a pattern need not know where its item is.
    let list =
        |items: Vec<&str>| if items.is_empty() { String::new() } else { format!(",{},", items.join(",")) };
    let mut subnets: Vec<&str> = Vec::new();
    for interface in interfaces.iter().filter(|interface| !interface.subnet_id.is_empty()) {
        if !subnets.contains(&interface.subnet_id.as_str()) {
            subnets.push(&interface.subnet_id);
        }
    }
    let mut labels = LabelMap::from_iter([(ADDRESS, join_host_port(address, port))]);
    for (name, value) in [
        ("ami", instance.image_id.as_str()),
        ("architecture", &instance.architecture),
        ("availability_zone", zone),
        ("availability_zone_id", zone_id),
        ("instance_id", &instance.instance_id),
        ("instance_lifecycle", &instance.lifecycle),
        ("instance_state", &instance.state.name),
        ("instance_type", &instance.instance_type),
        ("ipv6_addresses", &list(ipv6().map(|address| address.address.as_str()).collect())),
        ("owner_id", &reservation.owner_id),
        ("platform", &instance.platform),
        ("primary_ipv6_addresses", &list(primary_ipv6.map(|address| address.address.as_str()).collect())),
        ("primary_subnet_id", &instance.subnet_id),
        ("private_dns_name", &instance.private_dns_name),
        ("private_ip", &instance.private_ip),
        ("public_dns_name", if instance.public_ip.is_empty() { "" } else { &instance.public_dns_name }),
        ("public_ip", &instance.public_ip),
        ("region", &region.name),
        ("subnet_id", &list(subnets)),
        ("vpc_id", &instance.vpc_id),
    ] {
        labels.set(format!("__meta_ec2_{name}"), value);
    }
    for tag in &instance.tags.items {
        labels.set(format!("__meta_ec2_tag_{}", sanitized(&tag.key)), &tag.value);
    }
    Some(labels.build())
}

#[cfg(test)]
mod tests;

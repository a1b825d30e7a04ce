//! `*_sd_configs`: service discovery.
//!
//! Equal configurations find equal targets, so all jobs with the same one share a finder.

mod consul;
mod dns;
mod ec2;
mod file;
mod http;
mod kubernetes;
mod list;

pub use self::consul::ConsulDiscovery;
pub use self::dns::{DnsDiscovery, DnsRecordType};
pub use self::ec2::{Ec2Discovery, Ec2Filter};
pub use self::file::FileDiscovery;
pub use self::http::HttpDiscovery;
pub(crate) use self::kubernetes::server as kubernetes_server;
pub use self::kubernetes::{
    AttachMetadata, KubernetesDiscovery, KubernetesRole, KubernetesServer, NamespaceSelection,
    ResourceSelector, SERVICE_ACCOUNT_DIR,
};
pub use self::list::{
    AzureLogin, AzureMethod, GoogleLogin, ListDiscovery, ListFilter, ListKind, OpenStackLogin, OpenStackRole,
    SwarmRole,
};
use crate::ValueSources;
use crate::check::{ConfigFaults, KeyPath, SpannedText};
use crate::raw;

/// A service discovery configuration.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum DiscoveryConfig {
    /// Files that list targets.
    File(FileDiscovery),
    /// An HTTP server.
    Http(HttpDiscovery),
    /// Names in the DNS.
    Dns(DnsDiscovery),
    /// The API server of a Kubernetes cluster.
    Kubernetes(KubernetesDiscovery),
    /// A Consul agent.
    Consul(ConsulDiscovery),
    /// Instances of Amazon's EC2.
    Ec2(Ec2Discovery),
    /// Any other server that lists targets.
    List(ListDiscovery),
}

impl DiscoveryConfig {
    /// Returns the name of the mechanism, as in the key of its section.
    pub fn mechanism(&self) -> &'static str {
        match self {
            Self::File(_) => "file",
            Self::Http(_) => "http",
            Self::Dns(_) => "dns",
            Self::Kubernetes(_) => "kubernetes",
            Self::Consul(_) => "consul",
            Self::Ec2(_) => "ec2",
            Self::List(list) => list.kind.mechanism(),
        }
    }
}

/// Checks the discoveries of a section.
pub(crate) fn build_all(
    mut raw: raw::RawDiscoveries,
    place: &KeyPath,
    sources: ValueSources<'_>,
    faults: &mut ConfigFaults,
) -> Vec<DiscoveryConfig> {
    let mut all = Vec::new();
    macro_rules! build {
        ($($key:ident: $build:path => $variant:ident,)*) => {
            $(let what = concat!("section in ", stringify!($key));
            for (place, one) in faults.items(&place.key(stringify!($key)), raw.$key.take(), what) {
                one.report(&place, faults);
                // `None` if a fault makes the section unusable.
                let built = Option::from($build(one, &place, sources, faults));
                all.extend(built.map(DiscoveryConfig::$variant));
            })*
        };
    }
    build! {
        file_sd_configs: file::build => File,
        http_sd_configs: http::build => Http,
        dns_sd_configs: dns::build => Dns,
        kubernetes_sd_configs: kubernetes::build => Kubernetes,
        consul_sd_configs: consul::build => Consul,
        ec2_sd_configs: ec2::build => Ec2,
        azure_sd_configs: list::azure => List,
        digitalocean_sd_configs: list::digitalocean => List,
        docker_sd_configs: list::docker => List,
        dockerswarm_sd_configs: list::dockerswarm => List,
        eureka_sd_configs: list::eureka => List,
        gce_sd_configs: list::gce => List,
        hetzner_sd_configs: list::hetzner => List,
        kuma_sd_configs: list::kuma => List,
        linode_sd_configs: list::linode => List,
        marathon_sd_configs: list::marathon => List,
        nomad_sd_configs: list::nomad => List,
        openstack_sd_configs: list::openstack => List,
    }
    all
}

/// Reads `refresh_interval`, which must be above zero.
fn refresh_interval_ms(
    text: Option<&SpannedText>,
    default_ms: u64,
    place: &KeyPath,
    faults: &mut ConfigFaults,
) -> u64 {
    let interval = crate::global::positive_duration(faults, &place.key("refresh_interval"), text);
    interval.unwrap_or(default_ms)
}

pub(crate) fn texts(raw: Option<Vec<SpannedText>>) -> Vec<String> {
    raw.into_iter().flatten().map(|text| text.value).collect()
}

//! `dns_sd_configs`: targets from DNS records.
//!
//! Uses the system's servers and search path, as currently set in `/etc/resolv.conf`.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, anyhow};
use config::schema::{SpannedText, texts};
use config::section;
use futures::future::join_all;
use hickory_resolver::TokioResolver;
use hickory_resolver::proto::rr::{Name, RData, RecordType};

use super::{Provider, ProviderCheck};
use crate::DiscoveryError;
use crate::group::{ADDRESS, LabelMap, TargetGroup, join_host_port};
use crate::kubernetes::KubernetesClusters;
use crate::refresh::{FoundParts, PeriodicDiscoverer, in_time, refresh};
use crate::sink::DiscovererOutput;

/// How often names are looked up.
const REFRESH_MS: u64 = 30_000;

section! {
    /// One of `dns_sd_configs`.
    DnsKeys { names: Vec<SpannedText>, refresh_interval: SpannedText, r#type: SpannedText, port: u16, }
}

/// Type of the DNS records to query.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum DnsRecordType {
    /// Services: names and ports.
    #[default]
    Srv,
    /// Records with IPv4 addresses.
    A,
    /// Records with IPv6 addresses.
    Aaaa,
    /// Records of mail servers.
    Mx,
    /// Records of name servers.
    Ns,
}

/// Domain names whose records are targets.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct DnsDiscovery {
    /// DNS names to resolve.
    pub names: Vec<String>,
    /// Type of the records.
    pub record_type: DnsRecordType,
    /// The port of all targets whose records have none.
    pub port: u16,
    /// Time between two queries, ms.
    pub refresh_interval_ms: u64,
}

impl Provider for DnsDiscovery {
    type Keys = DnsKeys;

    fn read(keys: DnsKeys, check: &mut ProviderCheck<'_>) -> Option<Self> {
        let path = check.path;
        let refresh_interval_ms = check.refresh_interval_ms(keys.refresh_interval.as_ref(), REFRESH_MS);
        let record_type =
            check.errors.convert(&path.key("type"), keys.r#type.as_ref(), parse).unwrap_or_default();
        let names = texts(keys.names);
        if names.is_empty() {
            check.errors.add(path, "DNS-SD config must contain at least one SRV record name");
        }
        let port = keys.port.unwrap_or(0);
        if port == 0 && record_type != DnsRecordType::Srv {
            check.errors.add(path, "a port is required in DNS-SD configs for all record types except SRV");
        }
        Some(Self { names, record_type, port, refresh_interval_ms })
    }

    fn description(&self) -> String {
        self.names.join(", ")
    }

    async fn run(&self, _: &KubernetesClusters, sink: &mut DiscovererOutput) {
        refresh(DnsDiscoverer::new(self), sink).await;
    }
}

fn parse(text: &str) -> anyhow::Result<DnsRecordType> {
    match text.to_ascii_uppercase().as_str() {
        "SRV" => Ok(DnsRecordType::Srv),
        "A" => Ok(DnsRecordType::A),
        "AAAA" => Ok(DnsRecordType::Aaaa),
        "MX" => Ok(DnsRecordType::Mx),
        "NS" => Ok(DnsRecordType::Ns),
        _ => Err(anyhow!("invalid DNS-SD records type {text}")),
    }
}

/// Discovers targets by DNS queries.
pub(crate) struct DnsDiscoverer {
    names: DnsDiscovery,
}

impl DnsDiscoverer {
    pub(crate) fn new(names: &DnsDiscovery) -> Self {
        Self { names: names.clone() }
    }
}

impl PeriodicDiscoverer for DnsDiscoverer {
    fn interval(&self) -> Duration {
        Duration::from_millis(self.names.refresh_interval_ms)
    }

    async fn discover(&mut self) -> anyhow::Result<FoundParts> {
        let resolver = build_resolver()?;
        Ok(look_up(&self.names, &resolver).await)
    }
}

fn build_resolver() -> anyhow::Result<TokioResolver> {
    TokioResolver::builder_tokio().and_then(|builder| builder.build()).context("could not load resolv.conf")
}

/// Returns the `host:port` of each service that the SRV records of a name list.
///
/// # Errors
/// When the lookup fails.
pub async fn services(name: &str) -> Result<Vec<String>, DiscoveryError> {
    let resolver = build_resolver().map_err(DiscoveryError::Dns)?;
    let group = look_up_one(name, RecordType::SRV, 0, &resolver).await.map_err(DiscoveryError::Dns)?;
    Ok(group.targets.iter().map(|target| target.get(ADDRESS).to_owned()).collect())
}

/// Returns a group for each name. A name that does not exist has no targets; a failed lookup is an error, since its targets may
/// still be there.
async fn look_up(names: &DnsDiscovery, resolver: &TokioResolver) -> FoundParts {
    let record_type = match names.record_type {
        DnsRecordType::Srv => RecordType::SRV,
        DnsRecordType::A => RecordType::A,
        DnsRecordType::Aaaa => RecordType::AAAA,
        DnsRecordType::Mx => RecordType::MX,
        DnsRecordType::Ns => RecordType::NS,
    };
    let interval = Duration::from_millis(names.refresh_interval_ms);
    let all = names.names.iter().map(async |name| {
        let found = in_time(interval, look_up_one(name, record_type, names.port, resolver)).await;
        (name.clone(), found.map(|group| vec![group]))
    });
    join_all(all).await.into_iter().collect()
}

async fn look_up_one(
    name: &str,
    record_type: RecordType,
    port: u16,
    resolver: &TokioResolver,
) -> anyhow::Result<Arc<TargetGroup>> {
    // The resolver would take text for an international name, in which an underscore is invalid.
    let parsed = Name::from_str_relaxed(name).with_context(|| format!("could not resolve {name:?}"))?;
    let records = match resolver.lookup(parsed, record_type).await {
        Ok(found) => found.answers().iter().map(|record| record.data.clone()).collect(),
        Err(error) if error.is_no_records_found() || error.is_nx_domain() => Vec::new(),
        Err(error) => return Err(error).context(format!("could not resolve {name:?}")),
    };
    let targets = records.iter().filter_map(|record| target(name, port, record)).collect();
    Ok(Arc::new(TargetGroup { targets, ..TargetGroup::default() }))
}

/// Creates a target from a record; `None` for records that only point to others.
fn target(name: &str, port: u16, record: &RData) -> Option<model::LabelSet> {
    let mut labels = LabelMap::from_iter([("__meta_dns_name", name)]);
    // Names are shown without the dot at their end in addresses, and with it in labels.
    let named = |labels: &mut LabelMap, label: &str, name: String| {
        let host = name.trim_end_matches('.').to_owned();
        labels.set(label, name);
        host
    };
    let address = match record {
        RData::A(address) => join_host_port(&address.0.to_string(), port),
        RData::AAAA(address) => join_host_port(&address.0.to_string(), port),
        RData::SRV(service) => {
            labels.set("__meta_dns_srv_record_port", service.port.to_string());
            let host = named(&mut labels, "__meta_dns_srv_record_target", service.target.to_ascii());
            join_host_port(&host, service.port)
        }
        RData::MX(server) => join_host_port(
            &named(&mut labels, "__meta_dns_mx_record_target", server.exchange.to_ascii()),
            port,
        ),
        RData::NS(server) => {
            join_host_port(&named(&mut labels, "__meta_dns_ns_record_target", server.0.to_ascii()), port)
        }
        _ => return None,
    };
    labels.set(ADDRESS, address);
    Some(labels.build())
}

#[cfg(test)]
mod tests;

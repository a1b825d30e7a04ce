//! `dns_sd_configs`: targets from DNS records.
//!
//! Uses the system's servers and search path, as currently set in `/etc/resolv.conf`.

use std::sync::Arc;
use std::time::Duration;

use config::discovery::{DnsDiscovery, DnsRecordType};
use futures::future::join_all;
use hickory_resolver::TokioResolver;
use hickory_resolver::proto::rr::{RData, RecordType};

use crate::group::{ADDRESS, LabelMap, TargetGroup, join_host_port};
use crate::refresh::{FoundParts, PeriodicFinder, in_time};

/// Discovers targets by DNS queries.
pub(crate) struct DnsFinder {
    names: DnsDiscovery,
}

impl DnsFinder {
    pub(crate) fn new(names: &DnsDiscovery) -> Self {
        Self { names: names.clone() }
    }
}

impl PeriodicFinder for DnsFinder {
    fn interval(&self) -> Duration {
        Duration::from_millis(self.names.refresh_interval_ms)
    }

    async fn look(&mut self) -> Result<FoundParts, String> {
        let resolver = TokioResolver::builder_tokio().and_then(|builder| builder.build());
        let resolver = resolver.map_err(|error| format!("could not load resolv.conf: {error}"))?;
        Ok(look_up(&self.names, &resolver).await)
    }
}

/// Returns the `host:port` of each service that the SRV records of a name list.
///
/// # Errors
/// A message when the lookup fails.
pub async fn services(name: &str) -> Result<Vec<String>, String> {
    let resolver = TokioResolver::builder_tokio().and_then(|builder| builder.build());
    let resolver = resolver.map_err(|error| format!("could not load resolv.conf: {error}"))?;
    let group = look_up_one(name, RecordType::SRV, 0, &resolver).await?;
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
) -> Result<Arc<TargetGroup>, String> {
    let records = match resolver.lookup(name, record_type).await {
        Ok(found) => found.answers().iter().map(|record| record.data.clone()).collect(),
        Err(error) if error.is_no_records_found() || error.is_nx_domain() => Vec::new(),
        Err(error) => return Err(format!("could not resolve {name:?}: {error}")),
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
            let host = named(&mut labels, "__meta_dns_srv_record_target", service.target.to_string());
            join_host_port(&host, service.port)
        }
        RData::MX(server) => join_host_port(
            &named(&mut labels, "__meta_dns_mx_record_target", server.exchange.to_string()),
            port,
        ),
        RData::NS(server) => {
            join_host_port(&named(&mut labels, "__meta_dns_ns_record_target", server.0.to_string()), port)
        }
        _ => return None,
    };
    labels.set(ADDRESS, address);
    Some(labels.build())
}

#[cfg(test)]
#[path = "dns/tests.rs"]
mod tests;

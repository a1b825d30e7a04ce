//! `dns_sd_configs`: discovers targets in DNS records.

use crate::ValueSources;
use crate::check::{ConfigFaults, KeyPath};
use crate::raw;

/// How often names are looked up.
const REFRESH_MS: u64 = 30_000;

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

pub(super) fn build(
    raw: raw::DnsSd,
    place: &KeyPath,
    _sources: ValueSources<'_>,
    faults: &mut ConfigFaults,
) -> DnsDiscovery {
    let refresh_interval_ms =
        super::refresh_interval_ms(raw.refresh_interval.as_ref(), REFRESH_MS, place, faults);
    let record_type = faults.convert(&place.key("type"), raw.r#type.as_ref(), parse).unwrap_or_default();
    let names = super::texts(raw.names);
    if names.is_empty() {
        faults.add(place, "DNS-SD config must contain at least one SRV record name");
    }
    let port = raw.port.unwrap_or(0);
    if port == 0 && record_type != DnsRecordType::Srv {
        faults.add(place, "a port is required in DNS-SD configs for all record types except SRV");
    }
    DnsDiscovery { names, record_type, port, refresh_interval_ms }
}

fn parse(text: &str) -> Result<DnsRecordType, String> {
    match text.to_ascii_uppercase().as_str() {
        "SRV" => Ok(DnsRecordType::Srv),
        "A" => Ok(DnsRecordType::A),
        "AAAA" => Ok(DnsRecordType::Aaaa),
        "MX" => Ok(DnsRecordType::Mx),
        "NS" => Ok(DnsRecordType::Ns),
        _ => Err(format!("invalid DNS-SD records type {text}")),
    }
}

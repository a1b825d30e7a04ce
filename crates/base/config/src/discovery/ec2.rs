//! `ec2_sd_configs`: discovers EC2 instances as targets.

use crate::ValueSources;
use crate::check::{ConfigFaults, KeyPath};
use crate::http_client::{self, HttpClient, Sigv4Config};
use crate::http_url::HttpUrl;
use crate::raw;

/// How often instances are listed.
const REFRESH_MS: u64 = 60_000;
/// The default port of targets.
const PORT: u16 = 80;

/// Instances of Amazon's EC2.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Ec2Discovery {
    /// An endpoint to use instead of the region's own.
    pub endpoint: Option<HttpUrl>,
    /// Region and credentials.
    pub sigv4: Box<Sigv4Config>,
    /// The port of all targets.
    pub port: u16,
    /// Conditions that instances must satisfy.
    pub filters: Vec<Ec2Filter>,
    /// Time between two queries, ms.
    pub refresh_interval_ms: u64,
    /// Settings of the HTTP client.
    pub http: HttpClient,
}

/// A filter of `DescribeInstances`.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Ec2Filter {
    /// Attribute to filter by.
    pub name: String,
    /// The attribute must have one of these values.
    pub values: Vec<String>,
}

pub(super) fn build(
    mut raw: raw::Ec2Sd,
    place: &KeyPath,
    sources: ValueSources<'_>,
    faults: &mut ConfigFaults,
) -> Ec2Discovery {
    let http = http_client::build(raw.take_http(), place, sources, faults);
    let mut signature = raw::Sigv4::default();
    signature.region = raw.region;
    signature.access_key = raw.access_key;
    signature.secret_key = raw.secret_key;
    signature.profile = raw.profile;
    signature.role_arn = raw.role_arn;
    signature.external_id = raw.external_id;
    let sigv4 = http_client::sigv4::build(signature, "ec2", &http, place, faults);
    let mut filters = Vec::new();
    for (place, filter) in faults.items(&place.key("filters"), raw.filters, "filter") {
        filter.report(&place, faults);
        let filter = Ec2Filter {
            name: filter.name.map(|text| text.value).unwrap_or_default(),
            values: super::texts(filter.values),
        };
        if filter.values.is_empty() {
            faults.add(&place, "EC2 SD configuration filter values cannot be empty");
        }
        filters.push(filter);
    }
    let endpoint = raw.endpoint.filter(|text| !text.value.is_empty());
    let parse = |text: &str| {
        if text.contains("://") { HttpUrl::parse(text) } else { HttpUrl::parse(&format!("https://{text}")) }
    };
    Ec2Discovery {
        endpoint: faults.convert(&place.key("endpoint"), endpoint.as_ref(), parse),
        sigv4: Box::new(sigv4),
        port: raw.port.unwrap_or(PORT),
        filters,
        refresh_interval_ms: super::refresh_interval_ms(
            raw.refresh_interval.as_ref(),
            REFRESH_MS,
            place,
            faults,
        ),
        http,
    }
}

//! `ec2_sd_configs`: discovers EC2 instances as targets.

use crate::ValueSources;
use crate::check::{ConfigFaults, KeyPath, SpannedText};
use crate::http_client::{self, HttpClient, Secret};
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
    /// The region; this machine's when none is named.
    pub region: Option<String>,
    /// Access key and secret key; taken from the environment if absent.
    pub keys: Option<(String, Secret)>,
    /// A profile in the files of AWS's own programs, in place of the one that the environment names.
    pub profile: Option<String>,
    /// A role that is assumed with these credentials.
    pub role: Option<Ec2Role>,
    /// The port of all targets.
    pub port: u16,
    /// Conditions that instances must satisfy.
    pub filters: Vec<Ec2Filter>,
    /// Time between two queries, ms.
    pub refresh_interval_ms: u64,
    /// Settings of the HTTP client.
    pub http: HttpClient,
}

/// An IAM role to assume.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Ec2Role {
    /// Its name, like `arn:aws:iam::123456789012:role/monitoring`.
    pub arn: String,
    /// The external id that the role's owner requires; empty for none.
    pub external_id: String,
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
    let given = |text: Option<SpannedText>| text.map(|text| text.value).filter(|text| !text.is_empty());
    let keys = match (given(raw.access_key), given(raw.secret_key)) {
        (Some(access), Some(secret)) => Some((access, Secret::new(secret))),
        (None, None) => None,
        _ => {
            faults.add(place, "access_key and secret_key must be given together");
            None
        }
    };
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
        region: given(raw.region),
        keys,
        profile: given(raw.profile),
        role: given(raw.role_arn)
            .map(|arn| Ec2Role { arn, external_id: given(raw.external_id).unwrap_or_default() }),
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

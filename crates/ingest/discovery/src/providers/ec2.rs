//! `ec2_sd_configs`: Amazon's instances, listed by the EC2 query API with signed requests.

mod api;

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, anyhow};
use config::http_client::Sigv4Config;
use config::schema::{HttpKeys, SecretText, Section, Sigv4, SpannedText, texts};
use config::{HttpClient, HttpUrl, section};
use http::header::{CONTENT_TYPE, HeaderMap, HeaderValue};
use http::{Method, StatusCode};
use http_client::{HttpClientSettings, HttpRequestHead, HttpSession, aws_endpoint};

use self::api::{Instance, Instances, Reservation, Zones};
use super::{Filter, Provider, ProviderCheck};
use crate::group::{ADDRESS, LabelMap, TargetGroup, TargetTotals, join_host_port, sanitized};
use crate::kubernetes::KubernetesClusters;
use crate::refresh::{FoundParts, PeriodicDiscoverer, into_one_part, refresh};
use crate::sink::DiscovererOutput;

/// How many instances one response has.
const PAGE_INSTANCES: u32 = 1000;
/// How many pages are read: a server whose pages lead to themselves must not be asked for ever. Filters can leave pages
/// nearly empty, so this is far more than the allowed targets fill.
const PAGES_MAX: usize = 10_000;
/// The longest response that is read.
const RESPONSE_BYTES_MAX: usize = 64 << 20;
/// The version of the API.
const VERSION: &str = "2016-11-15";

/// How often instances are listed.
const REFRESH_MS: u64 = 60_000;
/// The default port of targets.
const PORT: u16 = 80;

section! {
    /// One of `ec2_sd_configs`.
    Ec2Keys {
        read {
            endpoint: SpannedText,
            region: SpannedText,
            access_key: SpannedText,
            secret_key: SecretText,
            profile: SpannedText,
            role_arn: SpannedText,
            external_id: SpannedText,
            refresh_interval: SpannedText,
            port: u16,
            filters: Vec<Option<Filter>>,
        }
        shared { http: HttpKeys, }
    }
}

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

impl Provider for Ec2Discovery {
    type Keys = Ec2Keys;

    fn read(keys: Ec2Keys, check: &mut ProviderCheck<'_>) -> Option<Self> {
        let path = check.path;
        let http = check.http(keys.http);
        let mut signature = Sigv4::default();
        signature.region = keys.region;
        signature.access_key = keys.access_key;
        signature.secret_key = keys.secret_key;
        signature.profile = keys.profile;
        signature.role_arn = keys.role_arn;
        signature.external_id = keys.external_id;
        let sigv4 = config::http_client::sigv4::build(signature, "ec2", &http, path, check.errors);
        let mut filters = Vec::new();
        for (path, filter) in check.errors.items(&path.key("filters"), keys.filters, "filter") {
            filter.report(&path, check.errors);
            let filter = Ec2Filter { name: filter.name, values: texts(filter.values) };
            if filter.values.is_empty() {
                check.errors.add(&path, "EC2 SD configuration filter values cannot be empty");
            }
            filters.push(filter);
        }
        let endpoint = keys.endpoint.filter(|text| !text.value.is_empty());
        let parse = |text: &str| {
            if text.contains("://") {
                HttpUrl::parse(text)
            } else {
                HttpUrl::parse(&format!("https://{text}"))
            }
        };
        Some(Self {
            endpoint: check.errors.convert(&path.key("endpoint"), endpoint.as_ref(), parse),
            sigv4: Box::new(sigv4),
            port: keys.port.unwrap_or(PORT),
            filters,
            refresh_interval_ms: check.refresh_interval_ms(keys.refresh_interval.as_ref(), REFRESH_MS),
            http,
        })
    }

    fn description(&self) -> String {
        self.sigv4.region.clone().unwrap_or_else(|| "own region".to_owned())
    }

    async fn run(&self, _: &KubernetesClusters, sink: &mut DiscovererOutput) {
        refresh(Ec2Discoverer::new(self), sink).await;
    }

    fn missing_credentials(&self) -> Option<&'static str> {
        self.sigv4.uses_process_identity().then_some("give accessKey and secretKey and no profile")
    }
}

/// Discovers the instances of one region.
pub(crate) struct Ec2Discoverer {
    instances: Ec2Discovery,
    client: Arc<HttpClientSettings>,
    session: HttpSession,
    /// Set at the first refresh.
    region: Option<Ec2Region>,
}

struct Ec2Region {
    name: String,
    endpoint: HttpUrl,
    /// Zones by name, with their ids. Empty when the credentials may not list them.
    zones: Vec<(String, String)>,
}

impl Ec2Discoverer {
    pub(crate) fn new(instances: &Ec2Discovery) -> Self {
        let client = HttpClientSettings::new(&instances.sigv4.sign(&instances.http));
        let session = HttpSession::new(Arc::clone(&client));
        Self { instances: instances.clone(), client, session, region: None }
    }

    async fn connect(&mut self) -> anyhow::Result<Ec2Region> {
        let name = self.client.aws_region().await?.to_owned();
        let endpoint = self.instances.endpoint.clone().unwrap_or_else(|| aws_endpoint("ec2", &name));
        let mut region = Ec2Region { name, endpoint, zones: Vec::new() };
        // Without the right to see zones, targets only lack one label.
        if let Ok(text) = self.ask(&region, "Action=DescribeAvailabilityZones".to_owned()).await {
            let zones: Zones = api::read(&text)?;
            region.zones = zones.zones.items.into_iter().map(|zone| (zone.name, zone.id)).collect();
        }
        Ok(region)
    }

    /// Sends a signed form and returns the XML of the response.
    async fn ask(&mut self, region: &Ec2Region, form: String) -> anyhow::Result<String> {
        let kind = HeaderValue::from_static("application/x-www-form-urlencoded; charset=utf-8");
        let headers = HeaderMap::from_iter([(CONTENT_TYPE, kind)]);
        let body = format!("{form}&Version={VERSION}").into();
        let request =
            HttpRequestHead { method: Method::POST, url: &region.endpoint, headers: &headers, body };
        let response = self.session.send(request).await?;
        let status = response.status();
        let text = self.session.read(response, RESPONSE_BYTES_MAX).await?;
        let text = String::from_utf8(text)?;
        if status == StatusCode::OK {
            Ok(text)
        } else {
            Err(anyhow!(api::error_message(&text).unwrap_or_else(|| status.to_string())))
        }
    }

    async fn list(&mut self, region: &Ec2Region) -> anyhow::Result<Vec<Arc<TargetGroup>>> {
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
            let page: Instances = api::read(&text.context("could not describe instances")?)?;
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
        Err(anyhow!(
            "the instances fill more than the {PAGES_MAX} pages allowed: check the endpoint, or add filters"
        ))
    }
}

impl PeriodicDiscoverer for Ec2Discoverer {
    fn interval(&self) -> Duration {
        Duration::from_millis(self.instances.refresh_interval_ms)
    }

    async fn discover(&mut self) -> anyhow::Result<FoundParts> {
        let region = match self.region.take() {
            Some(region) => region,
            None => self.connect().await?,
        };
        let found = self.list(&region).await;
        self.region = Some(region);
        found.map(into_one_part)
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
    let default_ipv6 = ipv6().find(|address| address.is_primary).or_else(|| ipv6().next());
    let default_ipv6 = default_ipv6.map(|address| address.address.as_str());
    let address =
        Some(instance.private_ip.as_str()).filter(|address| !address.is_empty()).or(default_ipv6)?;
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
        ("default_ipv6_address", default_ipv6.unwrap_or_default()),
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

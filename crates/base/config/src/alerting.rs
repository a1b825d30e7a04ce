//! `alerting`: the Alertmanagers that receive alerts.

use model::labels::quote;

use crate::ValueSources;
use crate::check::{ConfigFaults, KeyPath, SpannedText};
use crate::discovery::{Discovery, NoDiscovery};
use crate::global::{ScrapeDefaults, positive_duration};
use crate::http_client::{self, HttpClient};
use crate::http_url::UrlScheme;
use crate::raw;
use crate::relabel::{self, RelabelRule};
use crate::schema::Section;
use crate::scrape_config::{self, StaticConfig};

/// How long a request may take by default.
const TIMEOUT_MS: u64 = 10_000;
/// The one version of the API that Alertmanagers have.
const API_VERSION: &str = "v2";

/// The section `alerting`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AlertingConfig<D = NoDiscovery> {
    /// Applied to each alert before it is sent to any Alertmanager.
    pub alert_relabel: Vec<RelabelRule>,
    /// In the order of the file.
    pub alertmanagers: Vec<AlertmanagersConfig<D>>,
}

impl<D> Default for AlertingConfig<D> {
    fn default() -> Self {
        Self { alert_relabel: Vec::new(), alertmanagers: Vec::new() }
    }
}

/// Alertmanagers that are discovered and contacted in the same way, validated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AlertmanagersConfig<D = NoDiscovery> {
    /// The URL scheme, unless relabeling changes it.
    pub scheme: UrlScheme,
    /// The path prefix of their API.
    pub path_prefix: String,
    /// How long one request may take.
    pub timeout_ms: u64,
    /// Settings of the HTTP client.
    pub http: HttpClient,
    /// Applied to the Alertmanagers themselves, as to targets.
    pub relabel: Vec<RelabelRule>,
    /// Applied to each alert that they get, after [`AlertingConfig::alert_relabel`].
    pub alert_relabel: Vec<RelabelRule>,
    /// Statically configured Alertmanagers.
    pub static_configs: Vec<StaticConfig>,
    /// Service discoveries for further Alertmanagers.
    pub discoveries: Vec<D>,
}

/// Checks the section.
pub(crate) fn build<D: Discovery>(
    raw: raw::Alerting<D::Keys>,
    global: &ScrapeDefaults,
    sources: ValueSources<'_>,
    faults: &mut ConfigFaults,
) -> AlertingConfig<D> {
    let place = KeyPath::root().key("alerting");
    raw.report(&place, faults);
    let alertmanagers = faults.items(&place.key("alertmanagers"), raw.alertmanagers, "Alertmanager section");
    AlertingConfig {
        alert_relabel: relabel::build_all(
            raw.alert_relabel_configs,
            global.name_validation,
            &place.key("alert_relabel_configs"),
            faults,
        ),
        alertmanagers: alertmanagers
            .into_iter()
            .map(|(place, raw)| build_one(raw, &place, global, sources, faults))
            .collect(),
    }
}

fn build_one<D: Discovery>(
    raw: raw::Alertmanagers<D::Keys>,
    place: &KeyPath,
    global: &ScrapeDefaults,
    sources: ValueSources<'_>,
    faults: &mut ConfigFaults,
) -> AlertmanagersConfig<D> {
    raw.report(place, faults);
    let validation = global.name_validation;
    let http = http_client::build(raw.http, place, sources, faults);
    let http = http_client::sigv4::add_to(http, raw.sigv4, place, faults);
    let discoveries = D::build_all(raw.discoveries, place, sources, faults);
    faults.convert_given(&place.key("api_version"), raw.api_version.as_ref(), api_version);
    let scheme = faults.convert_given(&place.key("scheme"), raw.scheme.as_ref(), |text| {
        UrlScheme::parse(text)
            .ok_or_else(|| format!("{} is not a valid scheme, expected http or https", quote(text)))
    });
    let timeout = positive_duration(faults, &place.key("timeout"), raw.timeout.as_ref());
    let relabel = relabel::build_all(raw.relabel_configs, validation, &place.key("relabel_configs"), faults);
    let static_place = place.key("static_configs");
    if relabel.is_empty() {
        let groups = raw.static_configs.iter().flatten().flatten();
        groups.flat_map(|group| group.targets.iter().flatten()).for_each(|target| {
            check_address(target, &static_place, faults);
        });
    }
    AlertmanagersConfig {
        scheme: scheme.unwrap_or_default(),
        path_prefix: raw.path_prefix.map(|prefix| prefix.value).unwrap_or_default(),
        timeout_ms: timeout.unwrap_or(TIMEOUT_MS),
        http,
        relabel,
        alert_relabel: relabel::build_all(
            raw.alert_relabel_configs,
            validation,
            &place.key("alert_relabel_configs"),
            faults,
        ),
        static_configs: scrape_config::static_configs(raw.static_configs, validation, &static_place, faults),
        discoveries,
    }
}

fn api_version(text: &str) -> Result<(), String> {
    if text == API_VERSION {
        return Ok(());
    }
    Err(format!("expected Alertmanager api version to be one of [{API_VERSION}] but got {text}"))
}

/// Refuses a URL in place of an address: no later step would turn it into one.
fn check_address(target: &SpannedText, place: &KeyPath, faults: &mut ConfigFaults) {
    if target.value.contains('/') {
        let target_text = quote(&target.value);
        let advice = "write host:port, and the rest under scheme and path_prefix";
        faults.at(place, target, format!("{target_text} is not a valid hostname: {advice}"));
    }
}

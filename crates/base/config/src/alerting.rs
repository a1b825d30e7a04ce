//! `alerting`: the Alertmanagers that receive alerts.

use model::labels::quote;

use crate::ValueSources;
use crate::check::{ConfigErrors, KeyPath, SpannedText};
use crate::discovery::{Discovery, NoDiscovery};
use crate::error::ValueError;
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
    errors: &mut ConfigErrors,
) -> AlertingConfig<D> {
    let path = KeyPath::root().key("alerting");
    raw.report(&path, errors);
    let alertmanagers = errors.items(&path.key("alertmanagers"), raw.alertmanagers, "Alertmanager section");
    AlertingConfig {
        alert_relabel: relabel::build_all(
            raw.alert_relabel_configs,
            global.name_validation,
            &path.key("alert_relabel_configs"),
            errors,
        ),
        alertmanagers: alertmanagers
            .into_iter()
            .map(|(path, raw)| build_one(raw, &path, global, sources, errors))
            .collect(),
    }
}

fn build_one<D: Discovery>(
    raw: raw::Alertmanagers<D::Keys>,
    path: &KeyPath,
    global: &ScrapeDefaults,
    sources: ValueSources<'_>,
    errors: &mut ConfigErrors,
) -> AlertmanagersConfig<D> {
    raw.report(path, errors);
    let validation = global.name_validation;
    let http = http_client::build(raw.http, path, sources, errors);
    let http = http_client::sigv4::add_to(http, raw.sigv4, path, errors);
    let discoveries = D::build_all(raw.discoveries, path, sources, errors);
    errors.convert_given(&path.key("api_version"), raw.api_version.as_ref(), api_version);
    let scheme = errors.convert_given(&path.key("scheme"), raw.scheme.as_ref(), |text| {
        UrlScheme::parse(text)
            .ok_or_else(|| format!("{} is not a valid scheme, expected http or https", quote(text)))
    });
    let timeout = positive_duration(errors, &path.key("timeout"), raw.timeout.as_ref());
    let relabel = relabel::build_all(raw.relabel_configs, validation, &path.key("relabel_configs"), errors);
    let static_path = path.key("static_configs");
    if relabel.is_empty() {
        let groups = raw.static_configs.iter().flatten().flatten();
        groups.flat_map(|group| group.targets.iter().flatten()).for_each(|target| {
            check_address(target, &static_path, errors);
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
            &path.key("alert_relabel_configs"),
            errors,
        ),
        static_configs: scrape_config::static_configs(raw.static_configs, validation, &static_path, errors),
        discoveries,
    }
}

fn api_version(text: &str) -> Result<(), ValueError> {
    if text == API_VERSION {
        return Ok(());
    }
    Err(ValueError::ApiVersion { expected: API_VERSION, text: text.to_owned() })
}

/// Refuses a URL in place of an address: no later step would turn it into one.
fn check_address(target: &SpannedText, path: &KeyPath, errors: &mut ConfigErrors) {
    if target.value.contains('/') {
        let target_text = quote(&target.value);
        let advice = "write host:port, and the rest under scheme and path_prefix";
        errors.at(path, target, format!("{target_text} is not a valid hostname: {advice}"));
    }
}

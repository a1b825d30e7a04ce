//! Reads `norn.access_file`, and reports all its errors at once.

mod grants;
#[cfg(test)]
pub(crate) mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use config::schema::{
    ConfigErrors, FileKind, HttpKeys, KeyPath, Section, SpannedText, given, read_file, texts,
};
use config::{HttpUrl, ValueSources, section};
use model::TenantScope;
use model::labels::quote;
use service::files::FollowedFiles;

use crate::TenantLimits;
use crate::grants::Grants;
use crate::keys::{IssuerConfig, KeySource, parse_keys};
use crate::tenants::{ListedTenant, NAME_RULE, NAMESPACE_LABEL, PLATFORM_VALUE, Tenants, is_tenant_name};

/// Values of one tenant, and shared ones: each query carries them all as a matcher.
const VALUES_MAX: usize = 1000;

section! {
    /// Keys of the file.
    FileKeys {
        label: SpannedText,
        shared: Vec<SpannedText>,
        platform_namespaces: Vec<SpannedText>,
        default_limits: LimitKeys,
        tenants: BTreeMap<String, Option<TenantKeys>>,
        issuers: BTreeMap<String, Option<IssuerKeys>>,
        grants: Vec<Option<grants::GrantKeys>>,
    }
}

section! {
    /// One of `tenants`.
    TenantKeys { values: Vec<SpannedText>, limits: LimitKeys, }
}

section! {
    /// Keys of `limits` and `default_limits`.
    LimitKeys {
        running_queries: u32,
        queued_queries: u32,
        query_memory: SpannedText,
        query_range: SpannedText,
        samples_per_second: u64,
        cluster_samples_per_second: u64,
        rules: u32,
        rule_range: SpannedText,
        min_rule_interval: SpannedText,
        min_scrape_interval: SpannedText,
    }
}

section! {
    /// One of `issuers`.
    IssuerKeys {
        url: SpannedText,
        audience: SpannedText,
        audience_claim: SpannedText,
        groups_claim: String = "groups",
        jwks_file: SpannedText,
        http_config: HttpKeys,
    }
}

/// An access file that cannot be used. The text names the file, the location and the cause.
#[derive(Debug, thiserror::Error)]
#[error("{}: {reason}", file.display())]
pub struct AccessFileError {
    file: PathBuf,
    reason: String,
}

/// The content of a valid access file.
#[derive(Debug)]
pub struct AccessPolicy {
    /// Who owns which values.
    pub tenants: Arc<Tenants>,
    /// Things that are accepted, and should be logged.
    pub warnings: Vec<String>,
    pub(crate) grants: Grants,
    pub(crate) issuers: Vec<IssuerConfig>,
}

impl AccessPolicy {
    /// Reads the file and those that it names, for a cluster with these external labels.
    ///
    /// # Errors
    /// With all errors of the file.
    pub fn read(
        file: &Path,
        external_labels: &BTreeMap<String, String>,
        files: &mut FollowedFiles,
    ) -> Result<Self, AccessFileError> {
        let to_error = |reason: &dyn std::fmt::Display| AccessFileError {
            file: file.to_owned(),
            reason: reason.to_string(),
        };
        let text = config::decode(files.read(file).map_err(|error| to_error(&error))?)
            .map_err(|error| to_error(&error))?;
        let (raw, mut errors): (FileKeys, _) =
            read_file(&text, FileKind::Other).map_err(|error| to_error(&error))?;
        let root = KeyPath::root();
        raw.report(&root, &mut errors);
        let tenants = tenants(&raw, &mut errors);
        if external_labels.contains_key(&tenants.label) {
            let message = format!(
                "{} is an external label, which is not stored: choose another",
                quote(&tenants.label)
            );
            errors.add(&root.key("label"), message);
        }
        let base_dir = file.parent().unwrap_or(Path::new(""));
        let raw_issuers = raw.issuers.unwrap_or_default();
        let names: BTreeSet<String> = raw_issuers.keys().cloned().collect();
        let mut issuers: Vec<IssuerConfig> = Vec::new();
        for (name, keys) in raw_issuers {
            let path = root.key("issuers").key(&name);
            let Some(issuer) = issuer(name, keys.unwrap_or_default(), &path, base_dir, files, &mut errors)
            else {
                continue;
            };
            if let Some(same) = issuers.iter().find(|known| known.url == issuer.url) {
                errors.add(
                    &path.key("url"),
                    format!("is the URL of the issuer {} too: keep one", quote(&same.name)),
                );
            }
            issuers.push(issuer);
        }
        let grants = grants::build(raw.grants, &tenants, &names, &mut errors);
        let policy = Self { tenants: Arc::new(tenants), warnings: errors.take_warnings(), grants, issuers };
        errors.into_result(policy).map_err(|error| to_error(&error))
    }
}

fn tenants(raw: &FileKeys, errors: &mut ConfigErrors) -> Tenants {
    let root = KeyPath::root();
    let mut tenants = Tenants {
        label: given(raw.label.clone()).unwrap_or_else(|| NAMESPACE_LABEL.to_owned()),
        shared: texts(raw.shared.clone()).into_iter().collect(),
        platform_namespaces: texts(raw.platform_namespaces.clone()).into_iter().collect(),
        default_limits: limits(raw.default_limits.as_ref(), &root.key("default_limits"), errors),
        ..Tenants::default()
    };
    if raw.label.as_ref().is_some_and(|label| label.value.is_empty()) {
        errors.add(
            &root.key("label"),
            "is empty: name the label that tenants own, or remove the key for namespace",
        );
    }
    if tenants.label.starts_with("__") {
        errors.add(&root.key("label"), "names that begin with __ are reserved: write one like namespace");
    }
    check_size(&tenants.shared, &root.key("shared"), errors);
    for (name, keys) in raw.tenants.iter().flatten() {
        let path = root.key("tenants").key(name);
        let keys = keys.clone().unwrap_or_default();
        keys.report(&path, errors);
        if !is_tenant_name(name) {
            errors.add(&path, format!("is not the name of a tenant, {NAME_RULE}"));
        }
        if keys.values.as_ref().is_some_and(Vec::is_empty) {
            errors.add(
                &path.key("values"),
                "is empty: list some, or remove the key so that the tenant owns its name",
            );
        }
        let values = Some(texts(keys.values))
            .filter(|values| !values.is_empty())
            .unwrap_or_else(|| vec![name.clone()]);
        check_size(&values.iter().cloned().collect(), &path.key("values"), errors);
        for value in &values {
            let other = tenants.owners.insert(value.clone(), name.clone()).filter(|other| other != name);
            if value == PLATFORM_VALUE {
                errors
                    .add(&path.key("values"), format!("{PLATFORM_VALUE} is the value of Norn's own metrics"));
            } else if value.is_empty() {
                errors.add(
                    &path.key("values"),
                    "nobody can own series without the label: list \"\" under shared",
                );
            } else if let Some(other) = other {
                let message = format!(
                    "{} belongs to the tenant {} too: give its readers both tenants",
                    quote(value),
                    quote(&other)
                );
                errors.add(&path.key("values"), message);
            }
        }
        let limits = limits(keys.limits.as_ref(), &path.key("limits"), errors).or(tenants.default_limits);
        tenants.listed.insert(name.clone(), ListedTenant { values, limits });
    }
    tenants
}

fn check_size(values: &BTreeSet<String>, path: &KeyPath, errors: &mut ConfigErrors) {
    // Twice the values, so that the shared ones and a tenant's fit together.
    let doubled = values.iter().flat_map(|value| [value.clone(), format!("{value}.")]).collect();
    if values.len() > VALUES_MAX || (!values.is_empty() && TenantScope::from_values("", doubled).is_none()) {
        errors.add(path, format!("too many or too long values, expected at most {VALUES_MAX}"));
    }
}

fn limits(raw: Option<&LimitKeys>, path: &KeyPath, errors: &mut ConfigErrors) -> TenantLimits {
    let Some(raw) = raw else { return TenantLimits::default() };
    raw.report(path, errors);
    let limits = TenantLimits {
        running_queries: raw.running_queries.map(|count| count as usize),
        queued_queries: raw.queued_queries.map(|count| count as usize),
        query_memory_bytes: errors.size(&path.key("query_memory"), raw.query_memory.as_ref()),
        query_range_ms: errors.duration(&path.key("query_range"), raw.query_range.as_ref()),
        samples_per_second: raw.samples_per_second,
        cluster_samples_per_second: raw.cluster_samples_per_second,
        rules: raw.rules.map(|count| count as usize),
        rule_range_ms: errors.duration(&path.key("rule_range"), raw.rule_range.as_ref()),
        rule_interval_ms_min: errors.duration(&path.key("min_rule_interval"), raw.min_rule_interval.as_ref()),
        scrape_interval_ms_min: errors
            .duration(&path.key("min_scrape_interval"), raw.min_scrape_interval.as_ref()),
    };
    for (key, limit) in [
        ("running_queries", raw.running_queries.map(u64::from)),
        ("query_memory", limits.query_memory_bytes),
        ("query_range", limits.query_range_ms),
        ("samples_per_second", limits.samples_per_second),
        ("cluster_samples_per_second", limits.cluster_samples_per_second),
        ("rules", raw.rules.map(u64::from)),
        ("rule_range", limits.rule_range_ms),
    ] {
        if limit == Some(0) {
            errors.add(&path.key(key), "0 would refuse everything: leave the key out for no limit");
        }
    }
    limits
}

fn issuer(
    name: String,
    raw: IssuerKeys,
    path: &KeyPath,
    base_dir: &Path,
    files: &mut FollowedFiles,
    errors: &mut ConfigErrors,
) -> Option<IssuerConfig> {
    raw.report(path, errors);
    let mut required = |key: &str, value: &Option<SpannedText>, advice: &str| {
        let value = given(value.clone());
        if value.is_none() {
            errors.add(&path.key(key), format!("missing: write {advice}"));
        }
        value
    };
    let url = required("url", &raw.url, "the claim iss of its tokens");
    let audience = required("audience", &raw.audience, "the claim aud that tokens for Norn have");
    let keys = if given(raw.jwks_file.clone()).is_some() {
        let read = |file: &str| {
            let file = base_dir.join(file);
            let bytes = files.read(&file).map_err(|error| error.to_string());
            let text = bytes.and_then(|bytes| config::decode(bytes).map_err(|error| error.to_string()));
            text.and_then(|text| parse_keys(text.as_bytes()).map_err(|error| error.to_string()))
                .map_err(|reason| format!("{}: {reason}", file.display()))
        };
        KeySource::File(errors.convert(&path.key("jwks_file"), raw.jwks_file.as_ref(), read)?)
    } else {
        let discovery = |url: &str| {
            HttpUrl::parse(&format!("{}/.well-known/openid-configuration", url.trim_end_matches('/')))
        };
        let document = errors.convert_given(&path.key("url"), raw.url.as_ref(), discovery)?;
        let http = raw.http_config.unwrap_or_default();
        let path = path.key("http_config");
        http.report(&path, errors);
        let client =
            config::http_client::build(http, &path, ValueSources { base_dir, variable: &|_| None }, errors);
        KeySource::Discovery { document, client: Box::new(client) }
    };
    Some(IssuerConfig {
        name,
        url: url?,
        audience: audience?,
        audience_claim: given(raw.audience_claim),
        groups_claim: raw.groups_claim,
        keys,
    })
}

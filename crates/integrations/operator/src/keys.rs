//! The operator writes Prometheus's keys in another case, and names secrets where Prometheus has their text. This converts
//! both, for any part of a specification.

use anyhow::anyhow;
use serde_json::{Map, Value};

use super::secrets::{ReadSecrets, reference};

/// Keys that are not merely written differently.
const RENAMED: [(&str, &str); 15] = [
    ("bearerTokenSecret", "bearer_token"),
    ("digitalOceanSDConfigs", "digitalocean_sd_configs"),
    ("dockerSwarmSDConfigs", "dockerswarm_sd_configs"),
    ("keySecret", "key"),
    ("lightSailSDConfigs", "lightsail_sd_configs"),
    ("metricRelabelings", "metric_relabel_configs"),
    ("nameEscapingScheme", "metric_name_escaping_scheme"),
    ("nameValidationScheme", "metric_name_validation_scheme"),
    ("puppetDBSDConfigs", "puppetdb_sd_configs"),
    ("relabelings", "relabel_configs"),
    ("scrapeClassicHistograms", "always_scrape_classic_histograms"),
    ("tokenRef", "token"),
    ("tokenURL", "token_url"),
    ("useAWSHTTPClient", "use_aws_http_client"),
    ("useFIPSSTSEndpoint", "use_fips_sts_endpoint"),
];
/// Maps whose keys are the user's own.
const FREE_MAPS: [&str; 6] =
    ["attributes", "endpointParams", "labels", "nodeMeta", "params", "proxyConnectHeader"];
/// Keys whose values Prometheus writes in lower case.
const LOWERCASE: [&str; 2] = ["role", "nameValidationScheme"];

/// Turns a value into the configuration's schema.
///
/// # Errors
/// When a secret is named that is not there.
pub(super) fn convert(value: &Value, namespace: &str, secrets: &ReadSecrets) -> anyhow::Result<Value> {
    if let Some(wanted) = reference(value) {
        return secrets.get(namespace, &wanted).map(|text| Value::String(text.to_owned()));
    }
    match value {
        Value::Array(items) => items.iter().map(|item| convert(item, namespace, secrets)).collect(),
        Value::Object(entries) => {
            let mut converted = Map::new();
            for (key, value) in entries {
                let value = match value {
                    Value::Object(map) if FREE_MAPS.contains(&key.as_str()) => {
                        let values = map
                            .iter()
                            .map(|(name, value)| Ok((name.clone(), convert(value, namespace, secrets)?)));
                        Value::Object(values.collect::<anyhow::Result<_>>()?)
                    }
                    Value::String(text) if LOWERCASE.contains(&key.as_str()) => text.to_lowercase().into(),
                    Value::String(text) if key == "nameEscapingScheme" => escaping_scheme(text).into(),
                    Value::String(text) if key == "nativeHistogramMinBucketFactor" => quantity(text)?,
                    value if is_blank(value) => continue,
                    value => convert(value, namespace, secrets)?,
                };
                converted.insert(name_of(key), value);
            }
            Ok(Value::Object(converted))
        }
        other => Ok(other.clone()),
    }
}

/// Returns whether a value means the same as leaving it out. Go's clients write out what they leave empty: `null`, `{}`,
/// references to secrets without a name.
pub(super) fn is_blank(value: &Value) -> bool {
    const KEYS: [&str; 5] = ["name", "key", "optional", "secret", "configMap"];
    match value {
        Value::Null => true,
        Value::Object(entries) => {
            let is_nothing = |key: &str| entries.get(key).is_none_or(|value| value == "" || is_blank(value));
            entries.keys().all(|key| KEYS.contains(&key.as_str()))
                && ["name", "secret", "configMap"].into_iter().all(is_nothing)
        }
        _ => false,
    }
}

/// Reads a number as Kubernetes writes it: `1.1` or `1100m`.
fn quantity(text: &str) -> anyhow::Result<Value> {
    let (digits, divisor) = text.strip_suffix('m').map_or((text, 1.0), |digits| (digits, 1000.0));
    let number: f64 =
        digits.parse().map_err(|_| anyhow!("{text:?} is not a quantity, expected a number like 1.1"))?;
    Ok((number / divisor).into())
}

fn escaping_scheme(text: &str) -> String {
    if text == "AllowUTF8" { "allow-utf-8".to_owned() } else { text.to_lowercase() }
}

/// Returns a key as Prometheus writes it.
fn name_of(key: &str) -> String {
    let renamed = RENAMED.iter().find(|(from, _)| *from == key);
    renamed.map_or_else(|| snake_case(key), |(_, to)| (*to).to_owned())
}

/// Writes `fileSDConfigs` as `file_sd_configs`.
fn snake_case(key: &str) -> String {
    let chars: Vec<char> = key.chars().collect();
    let mut name = String::with_capacity(key.len() + 4);
    for (at, c) in chars.iter().enumerate() {
        let begins_word = at > 0
            && c.is_ascii_uppercase()
            && (!chars[at - 1].is_ascii_uppercase()
                || chars.get(at + 1).is_some_and(char::is_ascii_lowercase));
        if begins_word {
            name.push('_');
        }
        name.push(c.to_ascii_lowercase());
    }
    name
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn keys_are_prometheus_s() {
        for (key, expected) in [
            ("fileSDConfigs", "file_sd_configs"),
            ("ec2SDConfigs", "ec2_sd_configs"),
            ("enableHTTP2", "enable_http2"),
            ("enableHttp2", "enable_http2"),
            ("proxyUrl", "proxy_url"),
            ("clientId", "client_id"),
            ("roleARN", "role_arn"),
            ("insecureSkipVerify", "insecure_skip_verify"),
            ("oauth2", "oauth2"),
            ("bearerTokenSecret", "bearer_token"),
            ("relabelings", "relabel_configs"),
            ("digitalOceanSDConfigs", "digitalocean_sd_configs"),
        ] {
            assert_eq!(name_of(key), expected);
        }
    }

    #[test]
    fn what_go_s_clients_write_out_without_meaning_it_is_left_out() {
        for (blank, expected) in [
            (json!({"ca": {}, "cert": {}}), json!({})),
            (json!({"ca": {"secret": {"key": ""}}, "cert": {"configMap": null}}), json!({})),
            (json!({"bearerTokenSecret": {"key": ""}, "basicAuth": null}), json!({})),
            (json!({"tokenRef": {"name": "", "key": "token", "optional": true}}), json!({})),
            (
                json!({"nativeHistogramMinBucketFactor": "1100m", "labels": {"a": ""}, "honorLabels": false}),
                json!({"native_histogram_min_bucket_factor": 1.1, "labels": {"a": ""}, "honor_labels": false}),
            ),
        ] {
            assert_eq!(
                convert(&blank, "a", &ReadSecrets::default()).expect("valid keys"),
                expected,
                "{blank}"
            );
        }
    }
}

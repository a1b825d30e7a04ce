//! Resources that name files of this process.
//!
//! Any user who may create a resource could have any file sent to their own server as a password, above all the token of this
//! process's account. So only resources of some namespaces may name files.

use anyhow::bail;
use serde_json::{Value, json};

/// Maps whose keys are the user's own.
const FREE_MAPS: [&str; 6] =
    ["attributes", "labels", "node_meta", "params", "proxy_connect_header", "relabel_configs"];

/// Checks that jobs of a namespace name no files, unless it may, and that no relabeling leads them to a socket of this machine.
///
/// # Errors
/// With the key that names one.
pub(super) fn check(jobs: &mut [Value], namespace: &str, allowed: &[String]) -> anyhow::Result<()> {
    if allowed.iter().any(|allowed| allowed == namespace) {
        return Ok(());
    }
    if let Some(key) = jobs.iter().find_map(first_file) {
        bail!(
            "{key} names a file of the scraper, which resources of namespace {namespace:?} may not: take a Secret, or add it to \
             norn.operator.file_namespaces (fileNamespaces in the chart)"
        );
    }
    for job in jobs {
        let rules = job["relabel_configs"].as_array_mut();
        rules
            .expect("translated jobs have relabeling rules")
            .push(json!({"action": "labeldrop", "regex": "__unix_socket__"}));
    }
    Ok(())
}

/// Returns the first key of a translated job or receiver that names a file of this machine.
pub(super) fn first_file(job: &Value) -> Option<&str> {
    match job {
        Value::Array(items) => items.iter().find_map(first_file),
        Value::Object(entries) => entries.iter().find_map(|(key, value)| match value {
            // A header may have any name, including that of a free map.
            Value::Object(headers) if key == "http_headers" => headers.values().find_map(first_file),
            _ if FREE_MAPS.contains(&key.as_str()) => None,
            value if names_file(key, value) => Some(key.as_str()),
            value => first_file(value),
        }),
        _ => None,
    }
}

fn names_file(key: &str, value: &Value) -> bool {
    match value {
        Value::String(text) => !text.is_empty() && (key.ends_with("_file") || text.starts_with("unix:")),
        Value::Array(items) => !items.is_empty() && key == "files",
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sockets_are_out_of_reach_unless_files_may_be_named() {
        let own = json!({"target_label": "__unix_socket__", "replacement": "/run/docker.sock"});
        for (namespace, rules) in [("monitoring", 1), ("shop", 2)] {
            let mut jobs = [json!({"job_name": "a", "relabel_configs": [own]})];
            check(&mut jobs, namespace, &["monitoring".to_owned()]).expect("the job names no file");
            let found = jobs[0]["relabel_configs"].as_array().expect("a list");
            assert_eq!(found.len(), rules, "{namespace}");
            assert!(rules == 1 || found[1]["action"] == "labeldrop");
        }
    }

    #[test]
    fn files_are_found_wherever_they_are_named() {
        for (job, expected) in [
            (json!({"job_name": "a", "bearer_token_file": "/t"}), Some("bearer_token_file")),
            (json!({"tls_config": {"ca_file": "/c"}}), Some("ca_file")),
            (json!({"file_sd_configs": [{"files": ["/x.json"]}]}), Some("files")),
            (json!({"http_headers": {"x": {"files": ["/x"]}}}), Some("files")),
            (json!({"http_headers": {"labels": {"files": ["/x"]}}}), Some("files")),
            (json!({"http_sd_configs": [{"http_headers": {"params": {"files": ["/x"]}}}]}), Some("files")),
            (
                json!({"http_sd_configs": [{"url": "http://a", "authorization": {"credentials_file": "/t"}}]}),
                Some("credentials_file"),
            ),
            (json!({"docker_sd_configs": [{"host": "unix:///var/run/docker.sock"}]}), Some("host")),
            (json!({"bearer_token_file": "", "file_sd_configs": []}), None),
            (json!({"static_configs": [{"labels": {"a_file": "b"}}], "params": {"files": ["c"]}}), None),
        ] {
            assert_eq!(first_file(&job), expected, "{job}");
        }
    }
}

//! Compares where alerts and samples are sent, and which other stores are read.
//!
//! Before the switch only the old server sends. So an output that the new one lacks is a difference only with `--final`.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::Comparison;
use super::report::{Cause, ComparisonReport};
use super::servers::Sides;
use super::yaml::{describe_change, describe_relabeling_change, list, to_text};
use crate::cli::CompareCheck::Outputs;
use crate::import::USUAL_REPLICA_LABELS;

/// The places in a client's settings that a server may need to accept it. No API shows the secrets themselves.
const CREDENTIALS: [&[&str]; 6] = [
    &["/basic_auth"],
    &["/authorization", "/bearer_token", "/bearer_token_file"],
    &["/oauth2"],
    &["/sigv4"],
    &["/headers", "/http_headers"],
    &["/tls_config/cert_file", "/tls_config/cert"],
];

pub(super) async fn compare(comparison: &Comparison<'_>, report: &mut ComparisonReport) {
    // The old server's file says what is expected even after the switch. Of the new one only what it has loaded counts.
    let configs = Sides { old: comparison.configs().old, new: &comparison.servers.settings.new.file };
    if comparison.flags.is_final && comparison.files.is_none() {
        let reason = "give --old.config.file and --new.config.file";
        report.add_not_compared(Outputs, "outputs that OLD no longer has", reason);
    }
    match comparison.servers.get::<Value>("/api/v1/alertmanagers", &[]).await {
        Ok(lists) => compare_alertmanagers(&lists, comparison, report),
        Err(failure) => report.add_failure(Outputs, "Alertmanagers", failure),
    }
    let alerting = configs.map(|config| &config["alerting"]);
    if [alerting.old, alerting.new].iter().all(|section| list(&section["alertmanagers"]).next().is_some()) {
        compare_relabeling("alert_relabel_configs", alerting, comparison, report);
        compare_credentials(
            "Alertmanagers",
            &alerting.map(|section| list(&section["alertmanagers"]).collect()),
            report,
        );
    }
    compare_receivers(configs, comparison, report);
    for url in list(&configs.old["remote_read"])
        .map(name_receiver)
        .filter(|url| !is_at(url, &comparison.flags.new_url))
    {
        if !configs.new.is_null() && find_client(&configs.new["remote_read"], url).is_none() {
            let detail = "only OLD reads there".to_owned();
            report.add_difference(Outputs, Cause::OutputsDiffer, &format!("remote read from {url}"), detail);
        }
    }
    if comparison.flags.is_final {
        report_links(comparison, report);
    }
}

/// Reports the remote write and remote read between the two servers.
fn report_links(comparison: &Comparison<'_>, report: &mut ComparisonReport) {
    if old_writes_to_new(comparison) {
        report.add_difference(
            Outputs,
            Cause::NeedsOld,
            "remote_write",
            "OLD sends its samples to NEW".to_owned(),
        );
    }
    for key in ["remote_read", "remote_write"] {
        if list(&comparison.servers.settings.new.file[key])
            .any(|client| is_at(name_receiver(client), &comparison.flags.old_url))
        {
            report.add_difference(
                Outputs,
                Cause::NeedsOld,
                key,
                "NEW has the address of OLD there".to_owned(),
            );
        }
    }
}

/// Reports an output that the new server lacks. `other` is one that it has instead.
fn report_missing(
    subject: &str,
    other: Option<&str>,
    comparison: &Comparison<'_>,
    report: &mut ComparisonReport,
) {
    let detail = match other {
        Some(other) => format!("NEW does not send there, but to {other}"),
        None if comparison.flags.is_final => "NEW does not send there".to_owned(),
        None => {
            return report.add_not_compared(
                Outputs,
                subject,
                "NEW does not send there yet, which only --final counts",
            );
        }
    };
    report.add_difference(Outputs, Cause::OutputsDiffer, subject, detail);
}

/// Reports the kinds of credentials that only the old server's clients have.
fn compare_credentials(subject: &str, clients: &Sides<Vec<&Value>>, report: &mut ComparisonReport) {
    for places in CREDENTIALS {
        let has_them = |client: &&Value| {
            places.iter().any(|place| client.pointer(place).is_some_and(|value| !value.is_null()))
        };
        if clients.old.iter().any(has_them) && !clients.new.iter().any(has_them) {
            let detail = format!("only OLD has {}", places[0].trim_start_matches('/'));
            report.add_difference(Outputs, Cause::OutputsDiffer, subject, detail);
        }
    }
}

fn compare_receivers(configs: Sides<&Value>, comparison: &Comparison<'_>, report: &mut ComparisonReport) {
    let receivers: Sides<BTreeMap<&str, &Value>> = configs.map(|config| {
        list(&config["remote_write"]).map(|receiver| (name_receiver(receiver), receiver)).collect()
    });
    let added = receivers.new.keys().copied().find(|url| !receivers.old.contains_key(url));
    for (url, &old) in receivers.old.iter().filter(|(url, _)| !is_at(url, &comparison.flags.new_url)) {
        let subject = format!("remote write to {url}");
        match receivers.new.get(url) {
            Some(&new) => compare_receiver(&subject, Sides { old, new }, comparison, report),
            None => report_missing(&subject, added, comparison, report),
        }
    }
}

fn compare_receiver(
    subject: &str,
    clients: Sides<&Value>,
    comparison: &Comparison<'_>,
    report: &mut ComparisonReport,
) {
    compare_relabeling("write_relabel_configs", clients, comparison, report);
    compare_credentials(subject, &clients.map(|client| vec![client]), report);
    for key in ["send_exemplars", "send_native_histograms"].into_iter().filter(|key| clients.old[key] == true)
    {
        if let Some(detail) = describe_change(clients.map(|client| &client[key]), "false") {
            report.add_difference(Outputs, Cause::OutputsDiffer, subject, format!("{key} is {detail}"));
        }
    }
    let url = name_receiver(clients.old);
    // A header may choose the tenant. Norn's API hides its value, and so does the report.
    if let Some(new) =
        comparison.files.as_ref().and_then(|files| find_client(&files.new.config["remote_write"], url))
    {
        let headers = Sides { old: clients.old, new }.map(|client| {
            let headers = client["headers"].as_object().into_iter().flatten();
            headers.map(|(name, value)| (name.to_lowercase(), to_text(value))).collect::<BTreeSet<_>>()
        });
        for (name, _) in headers.old.difference(&headers.new) {
            report.add_difference(
                Outputs,
                Cause::OutputsDiffer,
                subject,
                format!("the header {name} differs"),
            );
        }
    }
    let Sides { old, new } = &comparison.servers.settings;
    if find_client(&old.file["remote_write"], url).is_none() {
        return;
    }
    if old.external_labels == new.external_labels {
        report.add_difference(
            Outputs,
            Cause::SentTwice,
            subject,
            "both send there, with equal external labels".to_owned(),
        );
    } else {
        report.add_not_compared(Outputs, subject, "both send there: see that the receiver deduplicates them");
    }
}

/// Returns whether the old server sends its samples to the new one.
pub(super) fn old_writes_to_new(comparison: &Comparison<'_>) -> bool {
    list(&comparison.servers.settings.old.file["remote_write"])
        .any(|receiver| is_at(name_receiver(receiver), &comparison.flags.new_url))
}

/// Returns whether a URL is a route of a server.
pub(super) fn is_at(url: &str, server_url: &str) -> bool {
    let [url, server] =
        [url, server_url].map(|url| strip_secrets(url).replacen("localhost:", "127.0.0.1:", 1));
    url.strip_prefix(server.trim_end_matches('/')).is_some_and(|path| path.starts_with('/'))
}

fn find_client<'a>(clients: &'a Value, url: &str) -> Option<&'a Value> {
    list(clients).find(|client| name_receiver(client) == url)
}

fn name_receiver(receiver: &Value) -> &str {
    strip_secrets(receiver["url"].as_str().unwrap_or_default())
}

/// Returns only the host and the path of a URL.
pub(super) fn strip_secrets(url: &str) -> &str {
    let url = url.split_once('?').map_or(url, |(start, _)| start);
    url.rsplit_once('@').or(url.split_once("://")).map_or(url, |(_, rest)| rest)
}

fn compare_alertmanagers(
    Sides { old, new }: &Sides<Value>,
    comparison: &Comparison<'_>,
    report: &mut ComparisonReport,
) {
    let Sides { mut old, new } = Sides { old, new }.map(|side| {
        list(&side["activeAlertmanagers"])
            .map(|found| name_receiver(found).to_owned())
            .collect::<BTreeSet<_>>()
    });
    let sections = &comparison.configs().old["alerting"]["alertmanagers"];
    // After the switch only the old server's former file has them.
    if old.is_empty() {
        old = list(sections).flat_map(list_static_alertmanagers).collect();
    }
    let settings = &comparison.servers.settings.new;
    let has_built_in =
        settings.flags["alertmanager.config-file"].as_str().is_some_and(|path| !path.is_empty())
            || !settings.file["norn"]["alertmanager"].is_null();
    if has_built_in && old.is_disjoint(&new) {
        return report.add_not_compared(
            Outputs,
            "Alertmanagers",
            "NEW has the built-in one: test its routes",
        );
    }
    if old.is_empty() && new.is_empty() && list(sections).next().is_some() {
        report_missing("Alertmanagers", None, comparison, report);
    }
    report.add_same(Outputs, old.intersection(&new).count());
    for url in old.difference(&new) {
        report_missing(&format!("Alertmanager {url}"), new.first().map(String::as_str), comparison, report);
    }
}

/// Returns the hosts and paths of a section's Alertmanagers, unless relabeling may change them.
fn list_static_alertmanagers(section: &Value) -> impl Iterator<Item = String> {
    let path =
        format!("/{}/api/v2/alerts", section["path_prefix"].as_str().unwrap_or_default().trim_matches('/'))
            .replace("//", "/");
    let groups = list(&section["static_configs"]).filter(|_| section["relabel_configs"].is_null());
    groups
        .flat_map(|group| list(&group["targets"]))
        .filter_map(Value::as_str)
        .map(move |host| format!("{host}{path}"))
}

fn compare_relabeling(
    key: &str,
    sections: Sides<&Value>,
    comparison: &Comparison<'_>,
    report: &mut ComparisonReport,
) {
    let Sides { old, new } = &comparison.servers.settings;
    // A server without the label of a replica needs no rule that drops it.
    let mut one_sided = USUAL_REPLICA_LABELS.to_vec();
    one_sided.retain(|name| {
        [old, new].iter().flat_map(|side| &side.external_labels).any(|labels| !labels.contains_key(*name))
    });
    match describe_relabeling_change(sections.map(|section| &section[key]), &one_sided) {
        Some(detail) => report.add_difference(Outputs, Cause::OutputsDiffer, key, detail),
        None => report.add_same(Outputs, 1),
    }
}

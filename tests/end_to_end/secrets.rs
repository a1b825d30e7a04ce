//! No secret of a configuration shows in a log, a metric or an answer, even if every peer fails and quotes the request.
//!
//! The configuration is generated: each kind of client, with each kind of credentials, at a peer of each kind of failure. Every
//! secret is distinct, and must reach its peer. Pushover, PagerDuty's `service_key` and the clouds' discoveries are left out, since
//! their URLs are those of the real services.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;
use std::sync::Arc;

use axum::Router;
use axum::body::Bytes;
use axum::http::{HeaderMap, StatusCode, Uri, header};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use parking_lot::Mutex;
use tokio::net::TcpListener;

use crate::harness::{NornProcess, free_ports, norn_command, until};
use crate::tenants::{TenantClient, configure};

/// In all tables, `SECRET` stands for a new secret, `FILE` for a file with one, and `PEER` for the address of the peer.
const KEYS: [&str; 9] = [
    "basic_auth: {username: me, password: SECRET}",
    "basic_auth: {username: me, password_file: FILE}",
    "authorization: {credentials: SECRET}",
    "bearer_token_file: FILE",
    "http_headers: {X-Auth: {values: [SECRET]}, X-A: {secrets: [SECRET]}, X-B: {files: [FILE]}}",
    "oauth2: {client_id: me, client_secret: SECRET, token_url: 'http://PEER/token?k=SECRET'}",
    "oauth2: {client_id: me, token_url: 'http://PEER/token', endpoint_params: {passwd: SECRET}}",
    "proxy_url: 'http://me:SECRET@PEER'",
    "proxy_url: 'http://SECRET@PEER'",
];
const URLS: [&str; 4] = [
    "http://me:SECRET@PEER/a",
    "http://SECRET@PEER/a",
    "http://PEER/a?accessToken=SECRET",
    "http://PEER/a?SECRET",
];
/// Entries of lists, which take `KEYS` and, if they have one, a `URL`. `NAME` stands for a new name.
const CLIENTS: [(&str, &str); 10] = [
    ("jobs", "{job_name: NAME, static_configs: [{targets: ['PEER'], labels: {namespace: a}}], KEYS}"),
    ("jobs", "{job_name: NAME, http_sd_configs: [{url: 'URL', KEYS}]}"),
    ("jobs", "{job_name: NAME, consul_sd_configs: [{server: 'PEER', KEYS}]}"),
    ("jobs", "{job_name: NAME, eureka_sd_configs: [{server: 'http://PEER', KEYS}]}"),
    ("jobs", "{job_name: NAME, nomad_sd_configs: [{server: 'http://PEER', KEYS}]}"),
    ("jobs", "{job_name: NAME, kubernetes_sd_configs: [{role: pod, api_server: 'http://PEER', KEYS}]}"),
    ("remote_write", "{name: NAME, url: 'URL', KEYS}"),
    ("remote_read", "{name: NAME, url: 'URL', read_recent: true, KEYS}"),
    ("alertmanagers", "{path_prefix: /NAME, static_configs: [{targets: ['PEER']}], KEYS}"),
    ("webhook_configs", "{url: 'URL', http_config: {KEYS}}"),
];
/// Entries with a secret that only one kind of client has.
const SPECIAL_ENTRIES: [(&str, &str); 22] = [
    (
        "jobs",
        "{job_name: NAME, params: {auth: [SECRET, SECRET]}, static_configs: [{targets: ['PEER'], labels: {namespace: a}}]}",
    ),
    (
        "jobs",
        "{job_name: NAME, static_configs: [{targets: ['PEER'], labels: {namespace: a, __param_t: SECRET}}]}",
    ),
    (
        "jobs",
        "{job_name: NAME, static_configs: [{targets: ['PEER']}], relabel_configs: [{target_label: __param_t, replacement: SECRET}]}",
    ),
    (
        "jobs",
        "{job_name: NAME, params: {target: ['pg://me:SECRET@db']}, static_configs: [{targets: ['PEER']}]}",
    ),
    ("jobs", "{job_name: NAME, consul_sd_configs: [{server: 'PEER', token: SECRET}]}"),
    ("jobs", "{job_name: NAME, marathon_sd_configs: [{servers: ['http://PEER'], auth_token: SECRET}]}"),
    ("remote_write", "{name: NAME, url: 'http://PEER/a', headers: {X-Key: SECRET}}"),
    ("remote_read", "{name: NAME, url: 'http://PEER/a', read_recent: true, headers: {X-Key: SECRET}}"),
    ("webhook_configs", "{url: 'http://PEER/SECRET'}"),
    ("discord_configs", "{webhook_url: 'http://PEER/api/SECRET'}"),
    ("incidentio_configs", "{url: 'http://PEER/', alert_source_token: SECRET}"),
    (
        "jira_configs",
        "{api_url: 'http://PEER/', project: P, issue_type: B, http_config: {bearer_token: SECRET}}",
    ),
    ("mattermost_configs", "{webhook_url: 'http://PEER/SECRET'}"),
    ("msteamsv2_configs", "{webhook_url: 'http://PEER/a?sig=SECRET'}"),
    ("opsgenie_configs", "{api_url: 'http://PEER/', api_key_file: FILE}"),
    ("pagerduty_configs", "{url: 'http://PEER/', routing_key: SECRET}"),
    ("rocketchat_configs", "{api_url: 'http://PEER/', token: SECRET, token_id: SECRET}"),
    ("slack_configs", "{api_url: 'http://PEER/SECRET'}"),
    ("telegram_configs", "{api_url: 'http://PEER/', bot_token: SECRET, chat_id: 1}"),
    ("victorops_configs", "{api_url: 'http://PEER/', api_key: SECRET, routing_key: k}"),
    ("webex_configs", "{api_url: 'http://PEER/', room_id: r, http_config: {bearer_token: SECRET}}"),
    ("wechat_configs", "{api_url: 'http://PEER/', api_secret: SECRET, corp_id: c}"),
];
/// Every secret begins with this, so that a peer can put them first in its answer, where no client cuts them off.
const MARK: &str = "zq";
const SECRET_BYTES: usize = 18;

/// The secrets and the encoded credentials that peers have received.
type ReceivedSecrets = Arc<Mutex<BTreeSet<String>>>;

/// Starts a peer that answers every request with this status and a JSON string of its secrets. Returns its address.
async fn start_peer(status: StatusCode, received: ReceivedSecrets) -> String {
    let quote = move |uri: Uri, headers: HeaderMap, body: Bytes| async move {
        let values = headers.values().filter_map(|value| value.to_str().ok());
        let logins: Vec<&str> = values.filter_map(|value| value.strip_prefix("Basic ")).collect();
        let decoded: Vec<u8> =
            logins.iter().flat_map(|login| STANDARD.decode(login).expect("base 64")).collect();
        let request =
            format!("{uri} {headers:?} {}", String::from_utf8_lossy(&[&body[..], &decoded].concat()));
        let secrets = request.match_indices(MARK).filter_map(|(at, _)| request.get(at..at + SECRET_BYTES));
        let secrets =
            secrets.filter(|secret| secret[MARK.len()..].bytes().all(|byte| byte.is_ascii_hexdigit()));
        let quoted: Vec<&str> =
            secrets.chain(logins.iter().copied().filter(|login| login.len() > SECRET_BYTES)).collect();
        received.lock().extend(quoted.iter().map(|secret| (*secret).to_owned()));
        let quoted = format!("\"refused {} at {uri}\"", quoted.join(" "));
        if uri.path() == "/metrics" {
            // The error of the parser quotes a line as far as it was read.
            return (status, [(header::CONTENT_TYPE, "text/plain")], format!("a{{b={quoted}}} none\n"));
        }
        (status, [(header::CONTENT_TYPE, "application/json")], quoted)
    };
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let address = listener.local_addr().expect("it is bound").to_string();
    tokio::spawn(async move { axum::serve(listener, Router::new().fallback(quote)).await });
    address
}

/// The lists of the configurations, and the place of each secret in them.
#[derive(Default)]
struct GeneratedFiles {
    lists: BTreeMap<&'static str, Vec<String>>,
    places: BTreeMap<String, String>,
}

impl GeneratedFiles {
    fn fill(&mut self, template: &str, peer: &str, dir: &Path) -> String {
        let mut entry = template.replace("PEER", peer).replace("NAME", &format!("n{}", self.places.len()));
        while entry.contains("SECRET") || entry.contains("FILE") {
            let number = self.places.len() as u64 + 1;
            let secret = format!("{MARK}{:016x}", number.wrapping_mul(0x9e37_79b9_7f4a_7c15));
            entry = if entry.contains("SECRET") {
                entry.replacen("SECRET", &secret, 1)
            } else {
                fs::write(dir.join(format!("file-{number}")), &secret).expect("a file");
                entry.replacen("FILE", &format!("file-{number}"), 1)
            };
            self.places.insert(secret, template.to_owned());
        }
        entry
    }

    fn add_peer(&mut self, peer: &str, dir: &Path) {
        let mut templates: Vec<(&str, String)> =
            SPECIAL_ENTRIES.map(|(list, entry)| (list, entry.to_owned())).into();
        for (list, client) in CLIENTS {
            templates.extend(
                KEYS.map(|keys| (list, client.replace("URL", "http://PEER/a").replace("KEYS", keys))),
            );
            if client.contains("URL") {
                templates.extend(URLS.map(|url| (list, client.replace("URL", url).replace("KEYS", ""))));
            }
        }
        for (list, template) in templates {
            let entry = self.fill(&template, peer, dir);
            self.lists.entry(list).or_default().push(entry);
        }
    }

    fn write(&mut self, peer: &str, dir: &Path) {
        let tracing = "{client_type: http, endpoint: 'PEER', insecure: true, sampling_fraction: 0.1, headers: {X-Key: SECRET}}";
        let tracing = self.fill(tracing, peer, dir);
        let mut take = |list: &str| self.lists.remove(list).expect("a list").join(",\n  ");
        let config = format!(
            "rule_files: [rules.yml]\ntracing: {tracing}\nscrape_configs: [{}]\nremote_write: [{}]\nremote_read: [{}]\n\
             alerting: {{alertmanagers: [{}]}}",
            take("jobs"),
            take("remote_write"),
            take("remote_read"),
            take("alertmanagers")
        );
        configure(dir, &config, "", "");
        let rules = "groups: [{name: g, rules: [{alert: A, expr: vector(1), labels: {namespace: a}}]}]";
        fs::write(dir.join("rules.yml"), rules).expect("a file");
        let kinds: Vec<String> =
            self.lists.iter().map(|(kind, list)| format!("{kind}: [{}]", list.join(", "))).collect();
        let receivers = format!(
            "{{route: {{receiver: r, group_wait: 0s}}, receivers: [{{name: r, {}}}]}}",
            kinds.join(", ")
        );
        fs::write(dir.join("alertmanager.yml"), receivers).expect("a file");
    }

    /// Checks that a text has no half of a secret, plain or encoded.
    fn check(&self, received: &ReceivedSecrets, source: &str, text: &str) {
        for secret in received.lock().iter() {
            let (start, end) = secret.split_at(secret.len() / 2);
            if let Some(at) = text.find(start).or_else(|| text.find(end)) {
                let around = &text
                    [text.floor_char_boundary(at.saturating_sub(200))..text.floor_char_boundary(at + 100)];
                panic!("{source} shows {secret} of {:?}: {around:?}", self.places.get(secret));
            }
        }
    }
}

/// Returns what each route that takes no name answers to a caller, by path.
async fn ask_all_routes(root: &TenantClient, caller: &TenantClient) -> BTreeMap<String, String> {
    let document = root.api.json("/api/v1/openapi.yaml").await.expect("the list of routes");
    let routes = document["x-routes"].as_array().expect("routes").iter();
    let paths = routes.map(|route| route["path"].as_str().expect("a path"));
    let mut answers = BTreeMap::new();
    // The stream of notifications never ends.
    for path in paths.filter(|path| !path.contains('{') && !path.ends_with("/live")) {
        let (_, text) = caller.api.get(&format!("{path}?query=up&match[]=up")).await.expect("an answer");
        answers.insert(path.to_owned(), text.replace("\\u003c", "<").replace("\\u003e", ">"));
    }
    answers
}

#[tokio::test(flavor = "multi_thread")]
async fn no_secret_shows_although_every_peer_quotes_it() {
    let dir = tempfile::tempdir().expect("a directory");
    let received = ReceivedSecrets::default();
    let mut files = GeneratedFiles::default();
    let mut peer = String::new();
    for status in [StatusCode::OK, StatusCode::UNAUTHORIZED] {
        peer = start_peer(status, Arc::clone(&received)).await;
        files.add_peer(&peer, dir.path());
    }
    files.write(&peer, dir.path());
    let flags =
        ["--config.file=norn.yml", "--alertmanager.config-file=alertmanager.yml", "--log.level=debug"];
    let mut norn = NornProcess::standalone(dir.path(), free_ports(1), &flags).await;
    let [tenant, _, root] = TenantClient::all(&norn.address);
    until("every secret at its peer", async || {
        root.api.get("/api/v1/query?query=up").await?;
        let received = received.lock();
        files
            .places
            .iter()
            .find(|(secret, _)| !received.contains(*secret))
            .map_or(Ok(()), |(_, place)| Err(place.clone()))
    })
    .await;
    until("a quoted secret in the errors of a target and a notification", async || {
        let answers = ask_all_routes(&root, &root).await;
        let lacking = ["/api/v1/targets", "/api/v2/alerts/plan"]
            .into_iter()
            .find(|path| !answers[*path].contains("refused <secret>"));
        lacking.map_or(Ok(()), |path| Err(answers[path].clone()))
    })
    .await;
    for caller in [&root, &tenant] {
        for (path, answer) in ask_all_routes(&root, caller).await {
            files.check(&received, &path, &answer);
        }
    }
    norn.stop().await;
    let log = norn.log_text();
    assert!(log.contains("refused <secret>"), "the rest of an answer stays");
    files.check(&received, "the log", &log);

    let mut trial = norn_command();
    trial.args(["check", "route", "alertmanager.yml", "--send", "alertname=A"]).current_dir(dir.path());
    let output =
        tokio::task::spawn_blocking(move || trial.output()).await.expect("no panic").expect("it starts");
    let shown = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(shown.contains("401: \"refused <secret>"), "{shown}");
    files.check(&received, "norn check route", &shown);
}

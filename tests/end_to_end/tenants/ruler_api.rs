//! Mimir's ruler API, with the requests of mimirtool, Alloy and Terraform, and `norn rules`.

use std::fs;
use std::path::Path;

use config::YamlTree;
use futures::future::join_all;
use reqwest::Method;
use serde_json::{Value, json};

use super::{FLAGS, TenantClient, configure};
use crate::harness::{
    LocalCluster, NornProcess, SHIP_EACH_SECOND, free_ports, norn_command, recover_bucket, run_command, until,
};

pub(super) const ENABLE: &str = "--web.enable-ruler-api";
/// The tokens of [`super::GRANTS`] may not upload; requests without one may.
const GRANT: &str = "  - {anonymous: true, tenants: all, may: [read, rules]}\n";
/// As Go's clients write a group.
const GROUP: &str = "name: a b/c
rules:
    - record: level:sum
      expr: |
        sum(level)
      labels:
        namespace: zebra
    - alert: High
      expr: level > 0
      for: 1s
";

impl TenantClient {
    pub(super) fn for_tenant(address: &str, tenant: &str) -> Self {
        Self::new(address, &[("x-scope-orgid", tenant)])
    }

    /// Calls the ruler API, again after 503 as Alloy does.
    async fn call_ruler(&self, method: Method, path: &str, body: &str) -> (u16, String) {
        let url = format!("{}/prometheus/config/v1/rules{path}", self.api.url());
        until("an answer of the ruler API", async || {
            let response = self.http.request(method.clone(), &url).body(body.to_owned()).send().await;
            let response = response.map_err(|error| error.to_string())?;
            let status = response.status().as_u16();
            let text = response.text().await.expect("a body");
            if status == 503 { Err(text) } else { Ok((status, text)) }
        })
        .await
    }

    pub(super) async fn upload(&self, path: &str, group: &str) {
        let (status, text) = self.call_ruler(Method::POST, path, group).await;
        assert_eq!(status, 202, "{text}");
    }

    async fn list_uploads(&self) -> Value {
        let (status, text) = self.call_ruler(Method::GET, "", "").await;
        assert_eq!(status, 200, "{text}");
        read_yaml(&text)
    }

    /// Uploads the groups that the server does not have as they are, and returns their number.
    async fn sync_like_alloy(&self, client: usize) -> usize {
        let stored = self.list_uploads().await[format!("alloy/{client}")].take();
        let mut uploads = 0;
        for index in 0..3 {
            let group =
                format!("name: g{index}\ninterval: 60m\nrules:\n    - alert: Down\n      expr: up  ==  0\n");
            if stored[index] != read_yaml(&group) {
                self.upload(&format!("/alloy%2F{client}"), &group).await;
                uploads += 1;
            }
        }
        uploads
    }

    /// Waits until the only alert fires with this value, and returns since when it is active.
    async fn until_firing(&self, value: &str) -> Value {
        until("a firing alert", async || {
            let alerts = self.api.data("/api/v1/alerts", &[]).await?["alerts"].take();
            let is_firing =
                alerts[0]["state"] == "firing" && alerts[0]["value"] == value && alerts[1].is_null();
            if is_firing { Ok(alerts[0]["activeAt"].clone()) } else { Err(alerts.to_string()) }
        })
        .await
    }
}

/// Returns further grants, by which the tokens of [`super::GRANTS`] may upload.
pub(super) fn grant_rules() -> String {
    super::GRANTS.replace("grants:", "").replace("may: [", "may: [rules, ")
}

fn read_yaml(text: &str) -> Value {
    json!(YamlTree::from_yaml(text).expect(text))
}

async fn run_norn(dir: &Path, line: &str) -> Result<String, String> {
    let mut command = norn_command();
    command.args(line.split(' ')).current_dir(dir);
    run_command(command).await
}

#[tokio::test]
async fn a_metric_that_only_another_tenant_has_or_records_is_missing() {
    let dir = tempfile::tempdir().expect("a directory");
    configure(dir.path(), "", "", &format!("{GRANT}tenants: {{a: {{limits: {{min_rule_interval: 1s}}}}}}"));
    let norn = NornProcess::standalone(dir.path(), free_ports(1), &[FLAGS[0], ENABLE]).await;
    let [reader, other, _] = TenantClient::all(&norn.address);
    let [own, stranger] = ["a", "zebra"].map(|tenant| TenantClient::for_tenant(&norn.address, tenant));
    assert_eq!(reader.push("job/batch", "ours 1\n").await, 200);
    assert_eq!(other.push("job/batch", "theirs 2\n").await, 200);
    other.until_values("theirs", &[2.0]).await;
    stranger.upload("/x", "{name: g, rules: [{record: recorded, expr: theirs}]}").await;
    own.upload("/x", "{name: g, interval: 1s, rules: [{alert: A, expr: ours + theirs + recorded}]}").await;
    until("the missing metrics", async || {
        let rule = own.api.data("/api/v1/rules", &[]).await?["groups"][0]["rules"][0].clone();
        if rule["missingMetrics"] == json!(["recorded", "theirs"]) { Ok(()) } else { Err(rule.to_string()) }
    })
    .await;
}

#[tokio::test]
async fn uploads_are_checked_confined_and_read_back() {
    let dir = tempfile::tempdir().expect("a directory");
    let tenants = "tenants: {a: {limits: {rules: 2, min_rule_interval: 1s}}, pay: {values: [pay, pay-dev]}}";
    configure(dir.path(), "", "", &format!("{GRANT}{tenants}"));
    let norn = NornProcess::standalone(dir.path(), free_ports(1), &[FLAGS[0], ENABLE]).await;
    let [reader, other, root] = TenantClient::all(&norn.address);
    let [own, stranger, both, pay] =
        ["a", "zebra", "a|zebra", "pay"].map(|tenant| TenantClient::for_tenant(&norn.address, tenant));
    assert_eq!(reader.push("job/batch", "level 1\n").await, 200);
    assert_eq!(other.push("job/batch", "level 2\n").await, 200);
    root.until_values("level", &[1.0, 2.0]).await;
    let group_path = "/x%2Fy/a%20b%2Fc";
    for (client, method, path, body, status, words) in [
        (&own, Method::GET, "", "", 200, "{}"),
        (&reader, Method::POST, "/x%2Fy", GROUP, 403, "lacks the right rules"),
        (&both, Method::POST, "/x%2Fy", GROUP, 400, "choose one of a, zebra"),
        (&own, Method::POST, "/x%2Fy", &format!("{GROUP}interval: 1ms"), 202, "raised to the 1s"),
        (&own, Method::POST, "/x%2Fy", GROUP, 202, "success"),
        (&own, Method::POST, "/x%2Fy", &GROUP.replace("> 0", ">"), 400, "line 9"),
        (&own, Method::POST, "/more", GROUP, 400, "more than 2 uploaded rules"),
        (&pay, Method::POST, "/x", "name: g", 400, "several values"),
        (&pay, Method::POST, "/x%2Fpay-dev", "name: g", 202, "success"),
        (&pay, Method::DELETE, "/x%2Fpay-dev", "", 202, "success"),
        (&pay, Method::GET, "", "", 200, "{}"),
        (&stranger, Method::GET, "/x%2Fy", "", 200, "{}"),
        (&stranger, Method::GET, group_path, "", 404, "group does not exist"),
        (&stranger, Method::DELETE, group_path, "", 404, "group does not exist"),
        (&stranger, Method::DELETE, "/x%2Fy", "", 404, "namespace does not exist"),
        (&own, Method::DELETE, "/x%2Fy/", "", 404, ""),
        (&own, Method::DELETE, "//x%2Fy", "", 404, ""),
        (&reader, Method::DELETE, group_path, "", 403, "lacks the right rules"),
        (&reader, Method::GET, group_path, "", 200, GROUP),
    ] {
        let found = client.call_ruler(method.clone(), path, body).await;
        assert!(found.0 == status && found.1.contains(words), "{method} {path}, {words}: {found:?}");
    }
    assert_eq!(own.list_uploads().await, json!({"x/y": [read_yaml(GROUP)]}));
    root.until_values(r#"level:sum{namespace="a"}"#, &[1.0]).await;
    let listed = own.api.data("/api/v1/rules", &[]).await.expect("rules");
    assert_eq!(listed["groups"][0]["file"], "ruler-api@a/x/y");
    assert_eq!(stranger.api.data("/api/v1/rules", &[]).await.expect("rules")["groups"], json!([]));

    // With this interval no evaluation follows the edit.
    let active_at = own.until_firing("1e+00").await;
    own.upload("/x%2Fy", &format!("{GROUP}interval: 1d")).await;
    until("the alert of the edited group", async || {
        let group = own.api.data("/api/v1/rules", &[]).await?["groups"][0].take();
        let is_edited = group["interval"].as_f64() == Some(86_400.0);
        if is_edited && group["rules"][1]["alerts"][0]["activeAt"] == active_at {
            Ok(())
        } else {
            Err(group.to_string())
        }
    })
    .await;
    own.upload("/x%2Fy", &GROUP.replace("sum(level)", "sum(level) * 7")).await;
    root.until_values("level:sum", &[7.0]).await;

    assert_eq!(own.call_ruler(Method::DELETE, group_path, "").await.0, 202);
    root.until_values("level:sum", &[]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn groups_and_their_alerts_outlive_an_edit_the_leader_and_the_ruler() {
    let dir = tempfile::tempdir().expect("a directory");
    configure(dir.path(), "", "", GRANT);
    let mut cluster = LocalCluster::start(dir.path(), &[FLAGS[0], ENABLE].map(str::to_owned)).await;
    let [own, other] = ["a", "zebra"].map(|tenant| TenantClient::for_tenant(cluster.api().address(), tenant));
    let group = |value| format!("name: g\nrules: [{{alert: Always, expr: vector({value}), for: 1s}}]");
    own.upload("/n", &group(1)).await;
    assert_eq!(join_all((0..5).map(|client| own.sync_like_alloy(client))).await, [3; 5]);
    let active_at = own.until_firing("1e+00").await;

    let leader = cluster.control_leader("ingester-0").await;
    cluster.kill(&leader).await;
    assert_eq!(join_all((0..5).map(|client| own.sync_like_alloy(client))).await, [0; 5]);
    assert_eq!(other.list_uploads().await, json!({}));
    own.upload("/n", &group(2)).await;
    assert_eq!(own.until_firing("2e+00").await, active_at);

    cluster.stop("ruler").await;
    own.upload("/n", &group(3)).await;
    cluster.start_again("ruler").await;
    assert_eq!(own.until_firing("3e+00").await, active_at);
}

#[tokio::test]
async fn groups_come_back_from_the_bucket_and_from_a_backup() {
    let dir = tempfile::tempdir().expect("a directory");
    configure(dir.path(), "", "", GRANT);
    let flags = [FLAGS[0], ENABLE, SHIP_EACH_SECOND];
    let mut lost = NornProcess::standalone(dir.path(), free_ports(1), &flags).await;
    let group = "name: kept\nrules: [{alert: Survivor, expr: vector(1)}]";
    TenantClient::for_tenant(&lost.address, "a").upload("/n", group).await;
    until("a manifest with the group", async || {
        let manifests =
            fs::read_dir(dir.path().join("data/objects/manifest")).map_err(|error| error.to_string())?;
        let paths = manifests.flatten().map(|file| file.path());
        let complete = paths.filter(|path| path.extension().is_some_and(|extension| extension == "json"));
        let mut texts = complete.filter_map(|path| fs::read_to_string(path).ok());
        if texts.any(|text| text.contains("Survivor")) { Ok(()) } else { Err("none".to_owned()) }
    })
    .await;
    lost.kill();
    let objects = dir.path().join("data/objects");
    fs::rename(&objects, dir.path().join("bucket")).expect("nothing runs there");
    run_norn(dir.path(), "backup --objstore.dir=bucket --to.dir=backup").await.expect("a backup");

    for bucket in ["backup", "bucket"] {
        fs::remove_dir_all(dir.path().join("data")).expect("nothing runs there");
        fs::create_dir(dir.path().join("data")).expect("a directory");
        fs::rename(dir.path().join(bucket), &objects).expect("nothing runs there");
        let recover = ["--objstore.dir=data/objects", "--yes"];
        until("an approved recovery", async || recover_bucket(dir.path(), &recover).await).await;
        let mut norn = NornProcess::standalone(dir.path(), free_ports(1), &flags).await;
        let own = TenantClient::for_tenant(&norn.address, "a");
        assert_eq!(own.list_uploads().await, json!({"n": [read_yaml(group)]}), "{bucket}");
        own.until_firing("1e+00").await;
        norn.kill();
    }
}

#[tokio::test]
async fn the_command_makes_namespaces_equal_to_a_folder() {
    let dir = tempfile::tempdir().expect("a directory");
    configure(dir.path(), "", "", GRANT);
    let norn = NornProcess::standalone(dir.path(), free_ports(1), &[FLAGS[0], ENABLE]).await;
    let own = TenantClient::for_tenant(&norn.address, "a");
    own.upload("/alloy%2Fx", GROUP).await;
    let run =
        async |line| run_norn(dir.path(), &format!("rules {line} --tenant=a --url={}", own.api.url())).await;
    let write = |name, text: &str| fs::write(dir.path().join("rules").join(name), text).expect("a file");
    fs::create_dir(dir.path().join("rules")).expect("a folder");
    assert!(run("sync rules --prune").await.expect_err("it is empty").contains("no files"));

    write(
        "web.yml",
        "groups: [{name: g, rules: &all [{alert: A, expr: up, for: 60s}]}, {name: h, rules: *all}]",
    );
    write("db.yaml", "groups:\n- {name: g, rules: [{record: r, expr: sum(}]}");
    assert!(run("sync rules").await.expect_err("one is invalid").contains("db.yaml: line 2"));
    write("db.yaml", "namespace: data base\ngroups: [{name: g, rules: [{record: r, expr: up}]}]");
    run("diff rules").await.expect_err("they differ");
    assert!(run("sync rules").await.expect("a sync").ends_with("3 created, 0 updated, 0 deleted.\n"));
    run("diff rules").await.expect("they are equal");
    fs::write(dir.path().join("all.yml"), run("print").await.expect("a file")).expect("a file");
    run("diff all.yml --prune").await.expect("they are equal");

    write("web.yml", "groups: [{name: g, rules: [{alert: A, expr: up, for: 2m}]}]");
    assert!(run("sync rules").await.expect("a sync").ends_with("0 created, 1 updated, 1 deleted.\n"));
    assert!(run("sync rules --prune").await.expect("a sync").starts_with("delete group \"a b/c\""));
    let table = run("list").await.expect("a table");
    assert_eq!(
        Vec::from_iter(table.split_whitespace()).join(" "),
        "NAMESPACE GROUP RULES data base g 1 web g 1"
    );
    assert_eq!(own.list_uploads().await["web"][0]["rules"][0]["for"], "2m");
}

#[tokio::test]
async fn groups_stay_with_their_value_when_tenants_change() {
    let dir = tempfile::tempdir().expect("a directory");
    configure(dir.path(), "", "", &format!("{GRANT}tenants: {{pay: {{values: [pay, dev]}}}}"));
    let mut norn = NornProcess::standalone(dir.path(), free_ports(1), &[FLAGS[0], ENABLE]).await;
    let group = "name: g\nrules: [{alert: Always, expr: vector(1)}]";
    for path in ["/pay", "/dev"] {
        TenantClient::for_tenant(&norn.address, "pay").upload(path, group).await;
    }
    norn.kill();

    let tenants = "tenants: {renamed: {values: [pay]}, other: {values: [dev]}}";
    configure(dir.path(), "", "", &format!("{GRANT}{tenants}"));
    let norn = NornProcess::standalone(dir.path(), free_ports(1), &[FLAGS[0], ENABLE]).await;
    for (tenant, namespace) in [("renamed", "pay"), ("other", "dev")] {
        let client = TenantClient::for_tenant(&norn.address, tenant);
        assert_eq!(client.list_uploads().await, json!({namespace: [read_yaml(group)]}));
        client.until_firing("1e+00").await;
        assert_eq!(client.call_ruler(Method::DELETE, &format!("/{namespace}"), "").await.0, 202);
    }
}

#[tokio::test]
async fn a_tenant_is_refused_without_an_access_file() {
    let dir = tempfile::tempdir().expect("a directory");
    let norn = NornProcess::standalone(dir.path(), free_ports(1), &[ENABLE]).await;
    TenantClient::for_tenant(&norn.address, "anonymous").upload("/n", GROUP).await;
    let shop = TenantClient::for_tenant(&norn.address, "shop");
    assert_eq!(shop.call_ruler(Method::DELETE, "/n", "").await.0, 400);

    fs::write(dir.path().join("n.yml"), "groups: []").expect("a file");
    for (tenant, code) in [("anonymous", 1), ("shop", 2)] {
        let arguments = ["rules", "diff", "n.yml", "--url", shop.api.url(), "--tenant", tenant];
        let output = norn_command().args(arguments).current_dir(dir.path()).output().expect("it starts");
        assert_eq!(output.status.code(), Some(code), "{output:?}");
    }
}

#[tokio::test]
async fn a_sync_skips_empty_files_and_leaves_their_namespaces() {
    let dir = tempfile::tempdir().expect("a directory");
    let norn = NornProcess::standalone(dir.path(), free_ports(1), &[ENABLE]).await;
    let client = TenantClient::for_tenant(&norn.address, "anonymous");
    client.upload("/emptied", GROUP).await;
    fs::write(dir.path().join("new.yml"), "groups: [{name: g, rules: []}]").expect("a file");
    for text in ["{}\n", "null\n", "", "# Nothing yet.\n"] {
        fs::write(dir.path().join("emptied.yml"), text).expect("a file");
        for (files, code) in [(&["emptied.yml", "new.yml"][..], 0), (&["emptied.yml"], 2)] {
            let arguments = ["rules", "sync", "--prune", "--url", client.api.url()];
            let output = norn_command()
                .args(arguments)
                .args(files)
                .current_dir(dir.path())
                .output()
                .expect("it starts");
            assert_eq!(output.status.code(), Some(code), "{output:?}");
            assert!(
                String::from_utf8_lossy(&output.stderr).contains("warning: emptied.yml: skipped"),
                "{output:?}"
            );
        }
    }
    for namespace in ["/emptied", "/new"] {
        assert_eq!(client.call_ruler(Method::GET, namespace, "").await.0, 200);
    }
}

//! The commands of the README's tour against `norn cluster`: how they find it and its key, and what they say of a dead ingester.

use std::fs;
use std::path::Path;

use crate::harness::{LocalCluster, NornProcess, norn_command, until};

/// Runs a command that must succeed in a directory, and returns its output.
fn output(dir: &Path, arguments: &[&str]) -> Result<String, String> {
    let ended = norn_command().args(arguments).current_dir(dir).output();
    let ended = ended.expect("the binary starts");
    let text = String::from_utf8_lossy(&[ended.stdout, ended.stderr].concat()).into_owned();
    if ended.status.success() { Ok(text) } else { Err(text) }
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_find_the_local_cluster_and_the_key_that_it_was_given() {
    let dir = tempfile::tempdir().expect("a directory");
    let elsewhere = tempfile::tempdir().expect("a directory");
    fs::write(dir.path().join("own.key"), "0123456789abcdef0123456789abcdef\n").expect("a file");
    let config = "scrape_configs: [{job_name: norn}]\nnorn: {cluster: {key_file: own.key, shards: 7}}\n";
    fs::write(dir.path().join("prometheus.yml"), config).expect("a file");
    let mut cluster = LocalCluster::start(dir.path(), &["--config.file=prometheus.yml".to_owned()]).await;
    assert!(!dir.path().join("data/cluster/key").exists());
    let printed = until("the whole announcement", async || {
        let text = cluster.launcher().log_text();
        if text.contains("Ctrl-C stops all") { Ok(text) } else { Err(text) }
    })
    .await;
    assert!(printed.contains("norn cluster ignores keys of the section norn"), "{printed}");

    let top = output(dir.path(), &["top"]).expect("it finds the cluster of its directory");
    assert!(top.starts_with("local: "), "{top}");
    let flag = printed.lines().find_map(|line| line.strip_prefix("  norn top ")).expect("a command");
    output(elsewhere.path(), &["admin", "members", flag]).expect("the printed flag works anywhere");
    let address = format!("--cluster.address={}", cluster.node("ingester-0").grpc);
    let key = format!("--cluster.key-file={}", dir.path().join("own.key").display());
    output(elsewhere.path(), &["admin", "members", &address, &key]).expect("the given key is the cluster's");
    let refusal = until("the rule that all calls carry the key", async || {
        output(elsewhere.path(), &["admin", "members", &address]).map_or_else(Ok, Err)
    })
    .await;
    assert!(refusal.contains("--cluster.key-file") && !refusal.contains("start the cluster"), "{refusal}");

    cluster.kill("ingester-1").await;
    until("leaders for all shards", async || {
        let shards = output(dir.path(), &["admin", "shards"])?;
        assert!(!shards.contains("settled"), "{shards}");
        if shards.matches("degraded").count() == 3 { Ok(()) } else { Err(shards) }
    })
    .await;
    let refusal = NornProcess::refuses(dir.path(), &["admin", "verify", "1"]).text;
    assert!(refusal.contains("ingester-1 did not answer; the other replicas are equal"), "{refusal}");
}

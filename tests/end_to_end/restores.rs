//! Where recovery meets drills, backups, late samples and deletes that can be cancelled.

use std::fs;
use std::path::Path;

use crate::harness::{
    NornProcess, RemoteWriter, SHIP_EACH_SECOND, free_ports, norn_command, now_ms, series, until,
};
use crate::recovery::{BUCKET, begin, count, delete, files, lose_disk, shipped, write_filler};

const HOUR_MS: i64 = 3_600_000;

/// Runs a command line; returns what it printed, as an error if it failed.
fn run(dir: &Path, line: &str) -> Result<String, String> {
    let output = norn_command().args(line.split(' ')).current_dir(dir).output();
    let output = output.expect("the binary starts");
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    if output.status.success() { Ok(text) } else { Err(text) }
}

fn fails(dir: &Path, line: &str, expected: &str) {
    let text = run(dir, line).expect_err(line);
    assert!(text.contains(expected), "{line}: {text}");
}

async fn write(norn: &NornProcess, name: &str, time_ms: i64) {
    let request = [series(name, &[], vec![(time_ms, 1.0)])];
    RemoteWriter::new(&norn.address).write(&request).await.expect("acknowledged");
}

async fn check_pushes_are_refused(drill: &NornProcess, otlp_address: &str) {
    let mut responses = Vec::new();
    for labels in [&[][..], &[("cluster", "eu"), ("__replica__", "a")]] {
        let written = [series("kept", labels, vec![(now_ms() + 1000, 1.0)])];
        responses.push(RemoteWriter::new(&drill.address).write(&written).await.expect_err("it is refused"));
    }
    let client = reqwest::Client::new();
    let url = |path: &str| format!("http://{}{path}", drill.address);
    let otlp = client.post(url("/api/v1/otlp/v1/metrics")).header("content-type", "application/x-protobuf");
    for request in [
        otlp.body(prost::Message::encode_to_vec(&crate::pushes::exported())),
        client.put(url("/metrics/job/batch")).body("kept 1\n"),
        client.delete(url("/metrics/job/batch")),
    ] {
        let response = request.send().await.expect("an answer");
        responses.push(format!("{} {}", response.status().as_u16(), response.text().await.expect("a body")));
    }
    for reply in responses {
        assert!(reply.starts_with("503 ") && reply.contains("read-only bucket"), "{reply}");
    }
    assert_eq!(crate::public_ports::export(otlp_address).await, Err(tonic::Code::Unavailable));
    drill.api().data("/api/v1/metrics", &[]).await.expect("groups are still listed");
}

#[tokio::test]
async fn a_drill_keeps_the_labels_of_production_and_takes_no_push_backup_or_import() {
    let dir = tempfile::tempdir().expect("a directory");
    let dir = dir.path();
    fs::write(dir.join("norn.yml"), "global: {external_labels: {site: a}}\n").expect("a file");
    fs::write(dir.join("bucket.yml"), "{type: FILESYSTEM, config: {directory: data/objects}}\n")
        .expect("a file");
    let port = free_ports(4);
    let listen = |port: u16| format!("--grpc.listen-address=127.0.0.1:{port}");
    let norn =
        NornProcess::standalone(dir, port, &["--config.file=norn.yml", SHIP_EACH_SECOND, &listen(port + 1)])
            .await;
    let time_ms = now_ms();
    write(&norn, "kept", time_ms).await;
    shipped(&dir.join("data/objects/log/1"), async || write_filler(&norn).await).await;
    let otlp_address = format!("127.0.0.1:{}", port + 3);
    let otlp_flag = format!("--otlp.listen-address={otlp_address}");
    let flags =
        ["--storage.read-only-bucket", "--objstore.config-file=bucket.yml", &listen(port + 2), &otlp_flag];
    let mut drill = begin(dir, "drill", &flags);
    drill.ready().await;
    check_pushes_are_refused(&drill, &otlp_address).await;

    let export =
        format!("export tsdb --url=http://{} --start={} --output=tsdb", norn.address, time_ms / 1000);
    run(dir, &export).expect("an export");
    for command in ["backup --to.dir=copy", "import tsdb tsdb"] {
        let at = |port: u16| {
            format!("{command} --objstore.config-file=bucket.yml --cluster.address=127.0.0.1:{port}")
        };
        fails(dir, &at(port + 2), "the object store belongs to cluster");
        run(dir, &at(port + 1)).expect("it owns the bucket");
    }
    assert_eq!(count(&drill.api(), "kept{site=\"a\"}").await, Ok(1));
}

#[tokio::test]
async fn a_shipped_log_is_not_replayed_on_an_older_manifest() {
    let dir = tempfile::tempdir().expect("a directory");
    let dir = dir.path();
    let flags = [SHIP_EACH_SECOND, "--storage.block-duration=4s"];
    let mut norn = begin(dir, "data", &flags);
    norn.ready().await;
    let objects = dir.join("data/objects");
    let snapshots = || files(&objects.join("log/1"), ".snapshot").pop();
    let first = until("a shipped log", async || snapshots().ok_or_else(|| "not yet".to_owned())).await;
    run(dir, &format!("backup {BUCKET} --to.dir=copy")).expect("a backup");
    write(&norn, "kept", now_ms() - 60_000).await;
    write_filler(&norn).await;
    until("a snapshot without the published window", async || {
        snapshots().filter(|snapshot| *snapshot != first).ok_or_else(|| "not yet".to_owned())
    })
    .await;
    norn.kill();
    for lost in ["data/ingester", "data/objects/manifest"] {
        fs::remove_dir_all(dir.join(lost)).expect("it is there");
    }
    fs::rename(objects.join("b"), dir.join("blocks")).expect("it is there");
    let restore = "backup --objstore.dir=copy --to.dir=data/objects";
    fails(dir, restore, "the cluster \"norn\", not a backup");
    fs::remove_dir_all(objects.join("cluster/owner")).expect("it is there");
    fails(dir, restore, "the shipped logs of a cluster");

    fs::rename(dir.join("blocks"), objects.join("b")).expect("it is there");
    fs::rename(dir.join("copy/manifest"), objects.join("manifest")).expect("it is there");
    fails(dir, &format!("recover bucket {BUCKET} --yes"), "older than the shipped log of shard 1");
    run(dir, &format!("recover bucket {BUCKET} --from-blocks --yes")).expect("it is rebuilt");
    let mut norn = begin(dir, "data", &flags);
    norn.ready().await;
    assert_eq!(count(&norn.api(), "kept").await, Ok(1));
}

#[tokio::test]
async fn late_samples_and_the_undo_of_their_delete_survive_two_recoveries() {
    let dir = tempfile::tempdir().expect("a directory");
    let dir = dir.path();
    let flags = ["--web.enable-admin-api", SHIP_EACH_SECOND];
    let log = dir.join("data/objects/log/1");
    let mut norn = begin(dir, "data", &flags);
    norn.ready().await;
    shipped(&log, async || write_filler(&norn).await).await;
    let early_ms = now_ms() - 6 * HOUR_MS;
    write(&norn, "kept", early_ms).await;
    until("a published window", async || {
        let status = norn.api().data("/api/v1/status/cluster", &[]).await?;
        if status["shards"][0]["publishedUntil"].is_i64() { Ok(()) } else { Err(status.to_string()) }
    })
    .await;
    write(&norn, "kept", early_ms - 1).await;
    write(&norn, "deleted", early_ms - 1).await;
    delete(&norn.api(), "deleted").await;
    // The first recovery finds the late head in entries, the second in a snapshot.
    for _ in 0..2 {
        shipped(&log, async || write_filler(&norn).await).await;
        lose_disk(dir, norn).await;
        let lost = files(&log, "");
        norn = begin(dir, "data", &flags);
        norn.ready().await;
        let api = norn.api();
        assert_eq!([count(&api, "kept").await, count(&api, "deleted").await], [Ok(2), Ok(0)]);
        until("only the new cluster's log", async || {
            lost.iter().find(|object| object.exists()).map_or(Ok(()), |left| Err(format!("{left:?}")))
        })
        .await;
    }
    let deletes = norn.api().data("/api/v1/admin/tsdb/deletes", &[]).await.expect("it answers");
    let id = deletes[0]["id"].as_str().expect("an id");
    run(dir, &format!("admin deletes cancel {id} --url=http://{}", norn.address)).expect("it is undoable");
    assert_eq!(count(&norn.api(), "deleted").await, Ok(1));
}

//! What a recovery needs is checked while the cluster runs, and a recovery claims only what it brought back.

use std::fs;

use tests::s3::MemS3;

use crate::harness::{NornProcess, RemoteWriter, SHIP_EACH_SECOND, now_ms, series, until};
use crate::recovery::{begin, count, files, lose_disk, shipped, write_filler};
use crate::undo::metric;

const DAMAGED: &str = "norn_ingester_bucket_damaged_objects_total";

/// Waits until the bucket has all that was acknowledged so far, as the metric says.
async fn until_recoverable(norn: &NornProcess) {
    let next_second = (now_ms() / 1000 + 1) as f64;
    for log in ["1", "alerts", "manifest"] {
        let name = format!("norn_ingester_recoverable_until_timestamp_seconds{{log=\"{log}\"}}");
        metric(&norn.api(), &name, |seconds| seconds >= next_second).await;
    }
}

#[tokio::test]
async fn damaged_and_missing_objects_are_written_again() {
    let dir = tempfile::tempdir().expect("a directory");
    let objects = dir.path().join("data/objects");
    let log = objects.join("log/1");
    let mut norn = begin(dir.path(), "data", &[SHIP_EACH_SECOND]);
    norn.ready().await;
    shipped(&log, async || write_filler(&norn).await).await;
    let kept = [series("kept", &[], vec![(now_ms(), 1.0)])];
    RemoteWriter::new(&norn.address).write(&kept).await.expect("acknowledged");
    until_recoverable(&norn).await;
    for (folder, end) in [("log/1", ".snapshot"), ("log/alerts", ".state"), ("cluster/owner", ".json")] {
        let object = files(&objects.join(folder), end).pop().expect("it was written");
        let mut bytes = fs::read(&object).expect("a file");
        *bytes.last_mut().expect("it is not empty") ^= 1;
        fs::write(object, bytes).expect("a file");
    }
    metric(&norn.api(), DAMAGED, |objects| objects == 3.0).await;
    until_recoverable(&norn).await;

    shipped(&log, async || write_filler(&norn).await).await;
    fs::remove_file(&files(&log, ".entries")[0]).expect("it is there");
    metric(&norn.api(), DAMAGED, |objects| objects == 4.0).await;
    until_recoverable(&norn).await;
    assert_eq!(files(&objects.join("log/alerts"), ".state").len(), 1);
    lose_disk(dir.path(), norn).await;
    let mut norn = begin(dir.path(), "data", &[SHIP_EACH_SECOND]);
    norn.ready().await;
    assert_eq!(count(&norn.api(), "kept").await, Ok(1));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_heartbeat_that_is_refused_raises_an_alarm_and_resumes_under_a_new_key() {
    const ALARM: &str = "norn_alarm_causes{alarm=\"NornBucketHeartbeatFailing\"}";
    let dir = tempfile::tempdir().expect("a directory");
    let s3 = MemS3::start().expect("a free port");
    fs::write(dir.path().join("s3.yml"), s3.thanos_yaml("norn")).expect("a file");
    let mut norn = begin(dir.path(), "data", &["--objstore.config-file=s3.yml", SHIP_EACH_SECOND]);
    norn.ready().await;
    let newest_key = || s3.keys().into_iter().filter(|key| key.contains("cluster/heartbeat/")).max();
    let first = until("a heartbeat", async || newest_key().ok_or_else(|| "none".to_owned())).await;
    s3.faults().require_put_header("x-never-sent");
    metric(&norn.api(), ALARM, |causes| causes == 1.0).await;
    metric(&norn.api(), "norn_ingester_bucket_heartbeat_failures_total", |failures| failures > 0.0).await;
    assert!(norn.log_text().contains("cannot send the heartbeat"));
    s3.faults().clear();
    metric(&norn.api(), ALARM, |causes| causes == 0.0).await;
    assert!(newest_key() > Some(first));
}

#[tokio::test]
async fn a_standby_fills_exactly_the_time_that_a_recovery_did_not_bring_back() {
    let dir = tempfile::tempdir().expect("a directory");
    let start_ms = now_ms() - 3_600_000;
    // The samples of `b` lie between those of `a`, and their value is 2.
    let send = async |norn: &NornProcess, replica: &str, minutes: std::ops::Range<i64>| {
        let (offset_ms, value) = if replica == "b" { (1000, 2.0) } else { (0, 1.0) };
        let samples = minutes.map(|minute| (start_ms + minute * 60_000 + offset_ms, value)).collect();
        let written = [series("paired", &[("__replica__", replica), ("cluster", "eu")], samples)];
        RemoteWriter::new(&norn.address).write(&written).await.expect("no sender sees an error");
    };
    let mut norn = begin(dir.path(), "data", &[SHIP_EACH_SECOND]);
    norn.ready().await;
    // The span grows after the manifest that has its start.
    for minutes in [0..1, 1..20] {
        until_recoverable(&norn).await;
        send(&norn, "a", minutes).await;
    }
    until_recoverable(&norn).await;
    lose_disk(dir.path(), norn).await;
    let mut norn = begin(dir.path(), "data", &[SHIP_EACH_SECOND]);
    norn.ready().await;
    send(&norn, "b", 0..60).await;
    let found = norn.api().raw("paired[2h]", now_ms()).await.expect("an answer");
    let values: Vec<f64> = found.iter().flat_map(|(_, samples)| samples).map(|(_, value)| *value).collect();
    assert_eq!(values[..20], [1.0; 20]);
    // A sender that lags by 41 minutes claims almost three more.
    assert!(values.len() >= 56 && values[20..].iter().all(|value| *value == 2.0), "{values:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_archived_record_of_the_owner_is_written_again() {
    let dir = tempfile::tempdir().expect("a directory");
    let s3 = MemS3::start().expect("a free port");
    fs::write(dir.path().join("s3.yml"), s3.thanos_yaml("norn")).expect("a file");
    let mut norn = begin(dir.path(), "data", &["--objstore.config-file=s3.yml", SHIP_EACH_SECOND]);
    norn.ready().await;
    until_recoverable(&norn).await;
    s3.faults().archive(s3.keys().iter().find(|key| key.contains("cluster/owner/")).expect("an owner"));
    until("a new record", async || match s3.faults().archived_count() {
        0 => Ok(()),
        count => Err(format!("{count} objects are archived")),
    })
    .await;
}

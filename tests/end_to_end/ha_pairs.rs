//! HA pairs in a cluster: backlogs that reach different ingesters, the labels that name pairs, and who is shown as elected.

use std::fs;

use serde_json::Value;

use crate::harness::{
    LocalCluster, NO_SCRAPES, NornProcess, RemoteWriter, SHIP_EACH_SECOND, free_ports, norn_command, now_ms,
    recover_bucket, series, time_ms, until,
};

#[tokio::test]
async fn backlogs_fill_an_outage_once_at_any_ingester() {
    let dir = tempfile::tempdir().expect("a directory");
    fs::write(dir.path().join("norn.yml"), NO_SCRAPES).expect("a file");
    let cluster = LocalCluster::start(dir.path(), &["--config.file=norn.yml".to_owned()]).await;
    let start_ms = now_ms();
    // The clock of `b` is five seconds ahead. The fraction shows who sent a sample.
    let send = async |name: &str, replica: &str, from_seconds: i64, until_seconds: i64| {
        let (ahead, fraction) = if replica == "b" { (5, 0.5) } else { (0, 0.0) };
        let sample = |second: i64| (start_ms + (second + ahead) * 1000, (second + 10_000) as f64 + fraction);
        let samples = (from_seconds..=until_seconds).step_by(3).map(sample).collect();
        let written = [series("requests_total", &[("__replica__", replica), ("cluster", "eu")], samples)];
        cluster.remote(name).write(&written).await.expect("no sender sees an error");
    };
    send("ingester-0", "a", 0, 0).await;
    send("ingester-1", "b", -300, 0).await;
    send("ingester-2", "a", -900, 0).await;
    send("querier", "b", -900, 0).await;
    let found = cluster.api().raw("requests_total[1h]", start_ms + 60_000).await.expect("an answer");
    let [(_, samples)] = &*found else { panic!("{found:?}") };
    assert!(samples.is_sorted_by(|one, next| one.1 < next.1), "no false reset: {samples:?}");
    let runs = samples.chunk_by(|one, next| one.1.fract() == next.1.fract());
    let runs: Vec<_> = runs.map(|run| (run[0].1 - 10_000.0, run[run.len() - 1].1 - 10_000.0)).collect();
    assert_eq!(runs, [(-900.0, -336.0), (-329.5, -47.5), (-30.0, 0.0)]);

    let data = cluster.api().data("/api/v1/status/ha_pairs", &[]).await.expect("an answer");
    let pair = &data["pairs"][0];
    assert_eq!([&pair["name"], &pair["elected"]], ["eu", "a"], "{data}");
    assert!(
        start_ms <= time_ms(&pair["electedAt"]) && time_ms(&pair["electedAt"]) <= time_ms(&pair["lastSeen"])
    );
    let file = format!("--config.file={}", cluster.configuration("ingester-0").display());
    let output = norn_command().args(["admin", "ha-pairs", "--output=json", &file]).output();
    let listed: Value =
        serde_json::from_slice(&output.expect("the binary starts").stdout).expect("it is JSON");
    assert_eq!([&listed[0]["pair"], &listed[0]["elected_at"]], [&pair["name"], &pair["electedAt"]]);
}

#[tokio::test]
async fn a_standby_that_retries_all_through_a_recovery_does_not_fill_the_same_time() {
    let dir = tempfile::tempdir().expect("a directory");
    fs::write(dir.path().join("norn.yml"), NO_SCRAPES).expect("a file");
    let flags = ["--config.file=norn.yml", SHIP_EACH_SECOND];
    let port = free_ports(1);
    let mut lost = NornProcess::standalone(dir.path(), port, &flags).await;
    let writer = RemoteWriter::new(&lost.address);
    let send = async |replica: &str, sample: (i64, f64)| {
        let written =
            [series("requests_total", &[("__replica__", replica), ("cluster", "eu")], vec![sample])];
        writer.write(&written).await
    };
    let at_ms = now_ms();
    send("a", (at_ms, 1.0)).await.expect("it is elected");
    // A clean stop ships the rest of the log.
    lost.stop().await;
    fs::remove_dir_all(dir.path().join("data/ingester")).expect("nothing runs there");

    let retry = until("the standby's push", async || send("b", (at_ms - 1000, 2.0)).await);
    let approve = async {
        until("the wait for an approval", async || {
            let (_, text) = lost.api().get("/-/ready").await?;
            if text.contains("norn recover bucket") { Ok(()) } else { Err(text) }
        })
        .await;
        // An election in the empty state would drop one replica's samples with a success status.
        for replica in ["b", "a"] {
            let refusal = send(replica, (at_ms + 1000, 3.0)).await.expect_err("there is no cluster yet");
            assert!(refusal.starts_with("503"), "a sender must keep its samples: {refusal}");
        }
        recover_bucket(dir.path(), &["--objstore.dir=data/objects", "--yes"]).await.expect("it is lost");
    };
    let (recovered, (), ()) = tokio::join!(NornProcess::standalone(dir.path(), port, &flags), retry, approve);
    let found = until("an answer", async || recovered.api().raw("requests_total[1h]", at_ms).await).await;
    assert_eq!(found[0].1, [(at_ms, 1.0)]);
}

#[tokio::test]
async fn pairs_whose_exporters_name_one_cluster_keep_their_series_and_a_reload_names_other_labels() {
    let dir = tempfile::tempdir().expect("a directory");
    let file = dir.path().join("norn.yml");
    fs::write(&file, "{}\n").expect("a file");
    let flags = ["--config.file=norn.yml", "--web.enable-lifecycle"];
    let norn = NornProcess::standalone(dir.path(), free_ports(1), &flags).await;
    let api = norn.api();
    let at_ms = now_ms();
    let stored = async |name: &str, replica_label: &str| -> Vec<String> {
        for (site, replica, value) in
            [("eu", "eu-0", 1.0), ("eu", "eu-1", 2.0), ("us", "us-0", 3.0), ("us", "us-1", 4.0)]
        {
            let labels = [(replica_label, replica), ("cluster", "pg-main"), ("site", site)];
            let written = [series(name, &labels, vec![(at_ms, value)])];
            RemoteWriter::new(&norn.address).write(&written).await.expect("no sender sees an error");
        }
        let found = api.instant(&format!("sort({name})"), Some(at_ms)).await.expect("an answer");
        found.iter().map(|(labels, value)| format!("{} {} {value}", labels.len(), labels["site"])).collect()
    };
    assert_eq!(stored("before", "__replica__").await, ["3 eu 1", "3 us 3"]);
    for (section, error) in [
        ("{pair_labels: []}", "pair_labels: 0 labels, expected 1 to 4"),
        ("{pair_labels: [site], replica_label: site}", "is given twice"),
    ] {
        fs::write(&file, format!("norn: {{ha_pairs: {section}}}\n")).expect("a file");
        let (status, text) = api.post("/-/reload", &[]).await.expect("an answer");
        assert!(status == 500 && text.contains(error), "{status} {text}");
    }
    fs::write(&file, "norn: {ha_pairs: {pair_labels: [site], replica_label: pod}}\n").expect("a file");
    assert_eq!(api.post("/-/reload", &[]).await.expect("an answer").0, 200);
    assert_eq!(stored("after", "pod").await, ["3 eu 1", "3 us 3"]);
    until("all pairs", async || {
        let data = api.data("/api/v1/status/ha_pairs", &[]).await?;
        let names: Vec<&Value> =
            data["pairs"].as_array().ok_or("no list")?.iter().map(|pair| &pair["name"]).collect();
        if names == ["eu", "pg-main", "us"] { Ok(()) } else { Err(data.to_string()) }
    })
    .await;
}

#[tokio::test]
async fn the_sender_of_each_series_is_kept_at_any_ingester_and_through_a_leaders_death() {
    const ROUNDS: i64 = 8;
    let dir = tempfile::tempdir().expect("a directory");
    let config =
        format!("{NO_SCRAPES}\nnorn: {{push_relabel_configs: [{{action: labeldrop, regex: pod}}]}}\n");
    fs::write(dir.path().join("norn.yml"), config).expect("a file");
    let mut cluster = LocalCluster::start(dir.path(), &["--config.file=norn.yml".to_owned()]).await;
    let start_ms = now_ms() - ROUNDS * 15_000;
    let mut names = vec!["ingester-0", "ingester-1", "ingester-2"];
    for round in 0..ROUNDS {
        if round == ROUNDS / 2 {
            let leader = cluster.leader("ingester-0").await;
            cluster.kill(&leader).await;
            names.retain(|name| *name != leader);
        }
        for (number, replica) in (0..).zip(["eu-0", "eu-1", "us-0", "us-1"]) {
            let writer = cluster.remote(names[number as usize % names.len()]);
            let sample = vec![(start_ms + round * 15_000 + number * 3000, number as f64)];
            let labels = [("__replica__", replica), ("cluster", "pg-main"), ("site", &replica[..2])];
            let paired = [series("pg_up", &labels, sample.clone())];
            until("an acknowledgement", async || writer.write(&paired).await).await;
            if number < 2 {
                let merged = [series("merged", &[("pod", replica)], sample)];
                let answer = until("an answer that is final", async || match writer.write(&merged).await {
                    Err(text) if !text.starts_with("400") => Err(text),
                    answer => Ok(answer),
                });
                let is_refused =
                    answer.await.is_err_and(|text| text.contains("turns this and another series into one"));
                assert_eq!(is_refused, number == 1 && round > 0, "{replica} in round {round}");
            }
        }
    }
    let found = until("an answer", async || cluster.api().raw("pg_up[1h]", now_ms()).await).await;
    let mut senders: Vec<Vec<f64>> =
        found.iter().map(|(_, samples)| samples.iter().map(|(_, value)| *value).collect()).collect();
    senders.sort_by(|one, other| one[0].total_cmp(&other[0]));
    // The second pair's series may pass to its other replica after the first sample.
    let mut second = [senders[1][1]; ROUNDS as usize];
    second[0] = 2.0;
    assert_eq!(senders, [[0.0; ROUNDS as usize], second]);
}

#[tokio::test]
async fn a_standby_waits_for_a_queue_that_lags_but_not_for_a_replica_that_was_replaced() {
    let dir = tempfile::tempdir().expect("a directory");
    fs::write(dir.path().join("norn.yml"), NO_SCRAPES).expect("a file");
    let flags = ["--config.file=norn.yml"];
    let norn = NornProcess::standalone(dir.path(), free_ports(1), &flags).await;
    let writer = RemoteWriter::new(&norn.address);
    let start_ms = now_ms() - 600_000;
    let send = async |name: &str, replica: &str, seconds: &[i64]| {
        let value = f64::from(u8::from(replica == "b"));
        let samples = seconds.iter().map(|second| (start_ms + second * 1000, value)).collect();
        let written = [series(name, &[("__replica__", replica), ("cluster", "eu")], samples)];
        until("an acknowledgement", async || writer.write(&written).await).await;
    };
    let stored = async |name: &str| -> Vec<f64> {
        let found = norn.api().raw(&format!("{name}[1h]"), now_ms()).await.expect("an answer");
        found[0].1.iter().map(|(_, value)| *value).collect()
    };
    send("slow", "a", &[0, 15]).await;
    send("quick", "a", &[0, 15, 30, 45, 60, 75]).await;
    send("slow", "b", &[7, 22, 37, 52, 67]).await;
    send("slow", "a", &[30, 45, 60, 75]).await;
    assert_eq!(stored("slow").await, [0.0; 6]);

    // A series with old timestamps goes on, although the successor is not elected for their time.
    send("old", "a", &[0, 15]).await;
    until("a failover", async || {
        send("quick", "b", &[300]).await;
        let data = norn.api().data("/api/v1/status/ha_pairs", &[]).await?;
        if data["pairs"][0]["elected"] == "b" { Ok(()) } else { Err(data.to_string()) }
    })
    .await;
    send("old", "b", &[22, 37, 52, 67]).await;
    assert_eq!(stored("old").await, [0.0, 0.0, 1.0, 1.0]);
}

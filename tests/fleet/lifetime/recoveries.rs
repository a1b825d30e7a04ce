//! Backups, and the three ways back after a loss. Each may lose only what Norn itself says that it lacks.

use std::collections::BTreeMap;
use std::fs;

use super::Life;
use super::cluster::{INGESTERS, PROCESSES, until};
use super::model::ModelSeries;
use crate::harness::now_ms;

impl Life {
    pub(super) async fn back_up(&mut self) {
        self.maybe_wait_for_late_blocks().await;
        let text = self.must(&["backup", "--objstore.dir=bucket", "--to.dir=backup", "CLUSTER"]);
        let mut backed_up = self.model.clone();
        let lacks = text.lines().find(|line| line.starts_with("The backup lacks")).unwrap_or_default();
        backed_up.doubt_unpublished(times_ms(lacks).min().unwrap_or(i64::MIN));
        self.backed_up = Some(backed_up);
    }

    /// Loses the bucket and all disks, and restores the last backup.
    pub(super) async fn restore(&mut self) {
        if self.backed_up.is_none() {
            self.back_up().await;
        }
        self.cluster.kill(&PROCESSES);
        self.cluster.wipe(&INGESTERS);
        self.cluster.wipe(&["bucket"]);
        self.must(&["backup", "--objstore.dir=backup", "--to.dir=bucket"]);
        self.model = self.backed_up.take().expect("there is a backup");
        self.recover(&PROCESSES, &[]).await;
    }

    /// Loses the disks of all ingesters, while the other processes keep running.
    pub(super) async fn lose_disks(&mut self) {
        let recoverable_ms = until("the last change in the bucket", async || {
            let shards = self.cluster.gauges("norn_ingester_shard_is_leader").await?;
            let times = self.cluster.gauges("norn_ingester_recoverable_until_timestamp_seconds").await?;
            let mut logs = shards.iter().map(|(_, shard, _)| shard.as_str()).chain(["manifest"]);
            let is_complete = logs.all(|log| times.iter().any(|(_, known, _)| known == log));
            let oldest_ms = times.iter().map(|(_, _, seconds)| *seconds as i64 * 1000).min().unwrap_or(0);
            if is_complete && oldest_ms > self.changed_ms { Ok(oldest_ms) } else { Err(format!("{times:?}")) }
        })
        .await;
        self.write_current().await;
        self.cluster.kill(&INGESTERS);
        self.cluster.wipe(&INGESTERS);
        self.model.doubt(|_, write| write.at_ms >= recoverable_ms);
        self.recover(&INGESTERS, &[]).await;
    }

    /// Loses everything but the objects of blocks. Deleted samples may come back.
    pub(super) async fn rebuild_from_blocks(&mut self) {
        self.maybe_wait_for_late_blocks().await;
        self.cluster.kill(&PROCESSES);
        self.cluster.wipe(&INGESTERS);
        self.cluster.wipe(&["backup"]);
        self.backed_up = None;
        let entries = fs::read_dir(self.cluster.dir.join("bucket")).expect("the bucket");
        let paths = entries.map(|entry| entry.expect("an entry").path());
        self.cluster.wipe(&paths.filter(|path| !path.ends_with("b")).collect::<Vec<_>>());

        let (_, preview) =
            self.cluster.tool(&["recover", "bucket", "--objstore.dir=bucket", "--from-blocks"]);
        let ends_ms: Vec<i64> = times_ms(&preview).collect();
        let has_all_shards = ends_ms.len() >= self.cluster.shards;
        let model = &mut self.model;
        model.doubt_unpublished(ends_ms.into_iter().min().filter(|_| has_all_shards).unwrap_or(i64::MIN));
        let before = model.clone();
        model.doubt(|(series, _), write| !write.hidden_by.is_empty() || before.may_expire(series));
        for write in model.writes.values_mut().flatten() {
            write.hidden_by.clear();
            write.sent_as = None;
        }
        model.undoable.clear();
        let was_removed =
            |series: &ModelSeries| before.deleted.contains(series) || before.may_expire(*series);
        model.revived_in_intervals.extend(ModelSeries::all().filter(was_removed));
        self.recover(&PROCESSES, &["--from-blocks"]).await;
    }

    /// Recovers the cluster from its bucket. In most runs an ingester is killed during that.
    async fn recover(&mut self, names: &[&'static str], flags: &[&str]) {
        self.must(&[&["recover", "bucket", "--objstore.dir=bucket", "--yes"], flags].concat());
        self.cluster.launch(names);
        if let Some(victim) = INGESTERS.get(self.random.below(INGESTERS.len() + 1)) {
            let kill_ms = now_ms() + self.random.between(300, 2000);
            until("the moment of the kill", async || {
                (now_ms() >= kill_ms).then_some(()).ok_or_else(String::new)
            })
            .await;
            self.cluster.kill(&[victim]);
            self.cluster.launch(&[victim]);
        }
        self.cluster.wait_until_ready().await;
        self.senders.sent_deltas.clear();
        let known = self.model.cluster_names.clone();
        self.wait_for_labels().await;
        self.wait_for_retention_rule().await;
        if !flags.is_empty() || known != self.model.cluster_names {
            self.write_past_label_border().await;
        }
        self.model.totals.clear();
    }

    /// In half of the cases, waits until all late samples are in blocks, so that they must survive.
    async fn maybe_wait_for_late_blocks(&mut self) {
        if self.random.percent(50) {
            return;
        }
        let began_ms = now_ms();
        let mut first_indexes = BTreeMap::new();
        until("empty late heads", async || {
            // Gauges are refreshed together, so a higher index shows that the late samples were counted after the wait began.
            let indexes = self.cluster.gauges("norn_ingester_shard_applied_index").await?;
            let mut refreshed = Vec::new();
            for (name, shard, index) in indexes {
                refreshed
                    .extend((index > *first_indexes.entry((name, shard)).or_insert(index)).then_some(name));
            }
            let late = self.cluster.gauges("norn_ingester_shard_late_samples").await?;
            // Right after a start there are no gauges yet.
            let is_empty = !late.is_empty()
                && late.iter().all(|(name, _, samples)| refreshed.contains(name) && *samples == 0.0);
            self.write_current().await;
            is_empty.then_some(()).ok_or_else(|| format!("{late:?}"))
        })
        .await;
        self.model.late_published_ms = began_ms;
    }
}

/// Returns the times that a text names.
fn times_ms(text: &str) -> impl Iterator<Item = i64> {
    let words = text.split([' ', ',', '\n']);
    words.filter_map(|word| word.parse::<jiff::Timestamp>().ok()).map(jiff::Timestamp::as_millisecond)
}

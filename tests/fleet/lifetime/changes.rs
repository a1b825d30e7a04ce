//! What operators do to a running cluster: deletes, retention, labels, shards, tenants and restarts.

use std::collections::BTreeSet;

use ::cluster::ClusterLevel;
use serde_json::json;

use super::Life;
use super::cluster::{INGESTERS, LATE_AFTER_MS, PROCESSES, seconds, until};
use super::model::{ModelSeries, RESOLUTION_MS, SampleModel, labels};
use crate::harness::{ResultLabels, now_ms};

/// How long the retention rule keeps group 2.
pub(super) const RULE_KEEPS_MS: i64 = 30_000;

impl Life {
    /// Deletes some series of these metrics: wholly, their newest samples, a recent part, an interval, or from the history on.
    pub(super) async fn delete(&mut self, metrics: &str) {
        let cluster = self.cluster.labels["cluster"].clone();
        let choices = [("g", "0"), ("g", "1"), ("g", "2"), ("i", "4"), ("team", "a"), ("cluster", &cluster)];
        let (name, value) = choices[self.random.below(choices.len())];
        let now_ms = now_ms();
        let recent_ms = now_ms - self.random.between(0, 90_000);
        let old_ms = self.model.history_border_ms(self.random.between(0, 4));
        let ranges = [
            (0, now_ms + 10_000_000),
            (recent_ms, now_ms),
            (recent_ms - 20_000, recent_ms),
            (old_ms, old_ms + RESOLUTION_MS - 1),
            (old_ms, recent_ms),
        ];
        let (start_ms, end_ms) = ranges[self.random.below(ranges.len())];
        let selector = format!("{{__name__=~\"{metrics}\",{name}=\"{value}\"}}");
        self.cluster.note(&format!("delete {selector} from {start_ms} to {end_ms}"));
        let before = self.delete_ids().await;
        let parameters = [("match[]", &*selector), ("start", &seconds(start_ms)), ("end", &seconds(end_ms))];
        self.cluster.admin("delete_series", &parameters).await;
        let ids = self.delete_ids().await.difference(&before).cloned().collect();
        self.changed_ms = self::now_ms();

        let model = &mut self.model;
        model.deletes += 1;
        model.undoable.push((model.deletes, ids));
        let is_matched = |series: &ModelSeries| {
            metrics.split('|').any(|metric| metric == series.name())
                && SampleModel::displayed_labels(*series, &self.cluster.labels)[name] == value
        };
        let matched: BTreeSet<ModelSeries> = ModelSeries::all().filter(is_matched).collect();
        for ((series, time_ms), writes) in &mut model.writes {
            if matched.contains(series) && (start_ms..=end_ms).contains(time_ms) {
                for write in writes {
                    write.hidden_by.insert(model.deletes);
                }
            }
        }
        model.deleted.extend(matched);
    }

    async fn delete_ids(&self) -> BTreeSet<String> {
        let listed = self.cluster.api("admin/tsdb/deletes", None, &[]).await;
        let ids = listed.as_array().into_iter().flatten().map(|delete| delete["id"].to_string());
        ids.map(|id| id.trim_matches('"').to_owned()).collect()
    }

    pub(super) fn cancel_any_delete(&mut self) {
        if !self.model.undoable.is_empty() {
            let position = self.random.below(self.model.undoable.len());
            self.cancel_delete(position);
        }
    }

    /// Cancels a delete at once, which also took deltas.
    pub(super) async fn delete_and_cancel(&mut self) {
        self.delete("m|h|d_total").await;
        self.cancel_delete(self.model.undoable.len() - 1);
    }

    fn cancel_delete(&mut self, position: usize) {
        let (number, ids) = self.model.undoable.remove(position);
        let url = format!("--url=http://{}", self.cluster.address("querier", 0));
        for id in ids {
            self.must(&["admin", "deletes", "cancel", &id, &url]);
        }
        for write in self.model.writes.values_mut().flatten() {
            write.hidden_by.remove(&number);
        }
        self.changed_ms = now_ms();
    }

    pub(super) async fn clean_tombstones(&mut self) {
        self.cluster.admin("clean_tombstones", &[]).await;
        self.model.undoable.clear();
        self.changed_ms = now_ms();
    }

    /// Sets a retention rule and ends its wait, or takes it back, which brings its samples back.
    pub(super) async fn switch_retention_rule(&mut self) {
        let was_set = self.cluster.storage.remove("retention_rules").is_some();
        if !was_set {
            let rule =
                json!({"match": "{g='2',__name__=~'m|h'}", "keep": format!("{}s", RULE_KEEPS_MS / 1000)});
            self.cluster.storage.insert("retention_rules", json!([rule]));
        }
        self.cluster.restart(&["compactor"]).await;
        self.wait_for_retention_rule().await;
        if !was_set {
            self.must(&["admin", "retention", "--start-now", "CLUSTER"]);
        }
    }

    pub(super) async fn wait_for_retention_rule(&mut self) {
        let is_set = self.cluster.storage.contains_key("retention_rules");
        until("the retention rules of the file", async || {
            let (_, text) = self.cluster.tool(&["admin", "retention", "CLUSTER"]);
            if text.contains(if is_set { "m|h" } else { "no retention rules" }) { Ok(()) } else { Err(text) }
        })
        .await;
        self.model.is_expiring = is_set;
        self.changed_ms = now_ms();
    }

    /// Sets a retention that removes nearly everything, and then the right one.
    pub(super) async fn correct_wrong_retention(&mut self) {
        for retention in ["1m", "15d"] {
            self.cluster.storage.insert("retention_time", json!(retention));
            self.cluster.restart(&["compactor"]).await;
            until("the retention of the file", async || {
                let flags = self.cluster.api("status/flags", None, &[]).await;
                if flags["storage.tsdb.retention.time"] == retention {
                    Ok(())
                } else {
                    Err(flags.to_string())
                }
            })
            .await;
        }
        self.changed_ms = now_ms();
    }

    /// Renames the cluster, and perhaps gives it a label that some series have. That one stays, or they would differ from their past.
    pub(super) async fn rename(&mut self) {
        let name = self.random.pick(&["eu", "west", "north"]);
        let mut external = labels(&[("cluster", name)]);
        if name == "eu" || self.cluster.labels.contains_key("region") || self.random.percent(50) {
            external.extend(labels(&[("region", "r1")]));
        }
        self.set_labels(external).await;
        self.retry_deltas().await;
        self.write_past_label_border().await;
    }

    /// Gives the cluster the name of another one, whose samples arrive meanwhile, and takes that back.
    pub(super) async fn correct_wrong_label(&mut self) {
        let right = self.cluster.labels.clone();
        let mut wrong = right.clone();
        wrong.extend(labels(&[("cluster", "other")]));
        self.set_labels(wrong).await;
        self.write_late().await;
        self.set_labels(right).await;
    }

    /// Reloads all processes with these external labels, and waits for them.
    pub(super) async fn set_labels(&mut self, external: ResultLabels) {
        self.cluster.note(&format!("external labels {external:?}"));
        self.cluster.labels = external;
        self.cluster.reload();
        self.wait_for_labels().await;
    }

    pub(super) async fn wait_for_labels(&mut self) {
        until("the labels of the file", async || {
            let config = self.cluster.api("status/config", None, &[]).await;
            let lines = config["yaml"].as_str().unwrap_or_default().lines();
            let section = lines.skip_while(|line| !line.contains("external_labels:")).skip(1);
            let pairs = section.map_while(|line| line.strip_prefix("    ")?.split_once(": "));
            let pairs: Vec<_> = pairs.map(|(name, value)| (name, value.trim_matches('"'))).collect();
            let is_in_force = labels(&pairs) == self.cluster.labels;
            if is_in_force { Ok(()) } else { Err(config.to_string()) }
        })
        .await;
        self.model.rename(&self.cluster.labels);
        self.changed_ms = now_ms();
        self.senders.label_border_ms = self.changed_ms + LATE_AFTER_MS;
    }

    /// Keeps writing until the newest labels have come to name the cluster for good.
    pub(super) async fn write_past_label_border(&mut self) {
        until("the border of the labels", async || {
            let is_past = now_ms() > self.senders.label_border_ms + 1000;
            self.write_current().await;
            is_past.then_some(()).ok_or_else(String::new)
        })
        .await;
    }

    /// Raises the number of shards, which splits them.
    pub(super) async fn add_shards(&mut self) {
        self.cluster.shards += [1, 3][self.random.below(2)];
        self.cluster.restart(&INGESTERS).await;
    }

    pub(super) async fn kill_one(&mut self) {
        let name =
            [PROCESSES.as_slice(), &INGESTERS].concat()[self.random.below(PROCESSES.len() + INGESTERS.len())];
        self.cluster.note(&format!("kill {name}"));
        self.cluster.kill(&[name]);
        self.write_current().await;
        self.cluster.start(&[name]).await;
    }

    pub(super) async fn add_tenants(&mut self) {
        self.cluster.has_tenants = true;
        self.cluster.restart(&["querier"]).await;
        self.cluster.restart(&INGESTERS).await;
    }

    /// Replaces one process after the other, and raises the cluster level.
    pub(super) async fn upgrade(&mut self) {
        for name in PROCESSES {
            self.cluster.upgraded.insert(name);
            self.cluster.restart(&[name]).await;
            self.write_current().await;
        }
        until("the newest level", async || {
            self.cluster.tool(&["admin", "level", "raise", "CLUSTER"]);
            let (_, text) = self.cluster.tool(&["admin", "level", "CLUSTER"]);
            let newest = format!("{} ", ClusterLevel::NEWEST);
            if text.lines().any(|line| line.trim_start().starts_with(&newest)) { Ok(()) } else { Err(text) }
        })
        .await;
    }
}

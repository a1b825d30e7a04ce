//! A series has one identity, whichever way it comes and whatever the cluster is called: a property test against a naive model.
//!
//! 1. Five hours of samples go to a cluster of three shards by random entrances, in random forms and with random delays, while
//!    windows become blocks, series are deleted and the external labels change.
//! 2. Then the same series come by the entrances that use the clock: scrapes, pushed groups and rules.
//!
//! `NORN_TEST_SEED` chooses another run.

mod checks;
mod entrances;
mod model;

use std::fmt::Write as _;
use std::fs;
use std::path::PathBuf;

use self::checks::{Queriers, SELECTORS};
use self::entrances::Entrance;
use self::model::{NaiveModel, SentSample, labels_of, sum_of};
use crate::harness::{
    ApiClient, BinaryRelease, LocalCluster, RandomNumbers, ResultLabels, ScrapeTarget, choose_seed, now_ms,
    until,
};

/// The greatest delay of a sample. Above half an hour, samples arrive behind published blocks.
const DELAY_MS_MAX: i64 = 3 * 3_600_000;

const SEED: u64 = 45;
const WINDOW_MS: i64 = 7_200_000;
/// How long after its end a window is cut at the latest: half an hour, and until each shard has had a punctual sample.
const CUT_AFTER_MS: i64 = 45 * 60_000;
const STEP_MS: i64 = 300_000;
const STEPS: i64 = 60;
/// After this many steps the responses are checked, and the labels change.
const ROUND_STEPS: i64 = 10;
const PODS: usize = 24;
const INGESTERS: [&str; 3] = ["ingester-0", "ingester-1", "ingester-2"];
/// The values of `cluster` that the cluster may have; it is bootstrapped with the first. It always has `site="a"` too.
const NAMES: [&str; 3] = ["eu", "", "us"];
const UNUSED_NAMES: [&str; 2] = ["north", "south"];

/// A sample that has not been sent yet.
struct DelayedSample {
    due_ms: i64,
    entrance: Entrance,
    sample: SentSample,
}

struct IdentityRun {
    random: RandomNumbers,
    dir: PathBuf,
    cluster: LocalCluster,
    queriers: Queriers,
    model: NaiveModel,
    delayed: Vec<DelayedSample>,
    start_ms: i64,
    /// The configuration besides `global`.
    jobs: String,
    changes: usize,
    /// All shards have published the time before this.
    published_ms: i64,
    /// How many samples of that time were pushed afterwards.
    late_samples: usize,
}

impl IdentityRun {
    async fn start(dir: PathBuf, seed: u64) -> Self {
        // A scrape would store samples of now, and so close the windows that are yet to be written.
        let jobs = crate::harness::NO_SCRAPES.to_owned();
        // Ingesters take from the start how often they store pushed groups.
        let external = labels_of(&[("cluster", NAMES[0]), ("site", "a")]);
        let global = serde_json::json!({"scrape_interval": "1s", "external_labels": external});
        let model =
            NaiveModel { own: external.clone().into_iter().collect(), external, ..NaiveModel::default() };
        fs::write(dir.join("prometheus.yml"), format!("global: {global}\n{jobs}")).expect("a file");
        let flags = ["--config.file=prometheus.yml", "--web.enable-admin-api"].map(str::to_owned);
        let mut cluster = LocalCluster::start(&dir, &flags).await;
        let flags = ["--query.pushdown=false".to_owned()];
        let central = cluster.add_with("central", "querier", BinaryRelease::Today, &flags).await;
        Self {
            random: RandomNumbers::new(seed),
            dir,
            queriers: Queriers { pushing: cluster.api(), central: ApiClient::new(&central) },
            cluster,
            model,
            delayed: Vec::new(),
            start_ms: (now_ms() - (STEPS + 4) * STEP_MS) / WINDOW_MS * WINDOW_MS,
            jobs,
            changes: 0,
            published_ms: i64::MIN,
            late_samples: 0,
        }
    }

    /// Returns the labels of a pod in a random form. Clean pods have only labels that are always left out.
    fn labels(&mut self, pod: usize) -> ResultLabels {
        let kind = ["clean", "mixed"][pod % 2];
        let value = self.random.pick(&["", "", "eu", "us", "other"]);
        let cluster = if kind == "mixed" { value } else { "" };
        let site = self.random.pick(&["", "a"]);
        let pod = pod.to_string();
        labels_of(&[("cluster", cluster), ("instance", &pod), ("job", "app"), ("kind", kind), ("site", site)])
    }

    /// Makes the samples of one time; some are sent twice.
    fn measure(&mut self, time_ms: i64) {
        for pod in 0..PODS {
            for _ in 0..1 + usize::from(self.random.percent(20)) {
                let value = ((time_ms - self.start_ms) / STEP_MS * 100 + pod as i64) as f64;
                let sample = SentSample { labels: self.labels(pod), time_ms, value };
                // Imported blocks beside a head keep it from evaluating, so only the first window has them.
                // An import leaves a new label out at once, and skips what another form has, so all are done before the first rename.
                let ways = if self.changes == 0 { 4 } else { 3 };
                let entrance = Entrance::ALL[self.random.below(ways)];
                let is_delayed = entrance != Entrance::Import && self.random.percent(30);
                let delay_ms = if is_delayed { self.random.between(0, DELAY_MS_MAX) } else { 0 };
                self.delayed.push(DelayedSample { due_ms: time_ms + delay_ms, entrance, sample });
            }
        }
    }

    async fn deliver(&mut self, entrances: &[Entrance], clock_ms: i64) {
        for entrance in entrances {
            let due = self.delayed.extract_if(.., |one| one.entrance == *entrance && one.due_ms <= clock_ms);
            let samples: Vec<SentSample> = due.map(|one| one.sample).collect();
            if !samples.is_empty() {
                entrance.send(&self.cluster, self.random.pick(&INGESTERS), &samples).await;
                if *entrance != Entrance::Import {
                    self.late_samples += samples.iter().filter(|one| one.time_ms < self.published_ms).count();
                }
                samples.into_iter().for_each(|sample| self.model.store(sample));
            }
        }
    }

    /// Deletes a quarter of an hour of a random selector.
    async fn delete(&mut self, clock_ms: i64) {
        // A series whose samples are all deleted may still be listed, so every stored series keeps some.
        let (text, times, kept) = loop {
            let (text, matches) = SELECTORS[self.random.below(SELECTORS.len())];
            let steps = self.random.between(ROUND_STEPS, (clock_ms - self.start_ms) / STEP_MS - 2);
            let times = self.start_ms + steps * STEP_MS..=self.start_ms + (steps + 2) * STEP_MS;
            let (deleted, kept): (Vec<_>, Vec<_>) = (self.model.samples.iter().cloned())
                .partition(|one| times.contains(&one.time_ms) && matches(&self.model.displayed(&one.labels)));
            if deleted.iter().all(|one| kept.iter().any(|other| other.labels == one.labels)) {
                break (text, times, kept);
            }
        };
        let [start, end] = [times.start(), times.end()].map(|ms| (ms / 1000).to_string());
        let selector = format!("m{{{text}}}");
        let parameters = [("match[]", selector.as_str()), ("start", &start), ("end", &end)];
        let deleted = self.queriers.pushing.post("/api/v1/admin/tsdb/delete_series", &parameters).await;
        assert_eq!(deleted.expect("it answers").0, 204);
        self.model.samples = kept;
        // Whether a delete hides what is later written into its time is not the subject here.
        self.delayed.retain(|one| !times.contains(&one.sample.time_ms));
    }

    /// Gives the cluster other external labels by a reload, and waits until writers and readers know them.
    async fn rename(&mut self, names: &[&str]) {
        let present = model::label(&self.model.external, "cluster");
        let others: Vec<&str> = names.iter().copied().filter(|name| *name != present).collect();
        let external = labels_of(&[("cluster", self.random.pick(&others)), ("site", "a")]);
        let global = serde_json::json!({"scrape_interval": "1s", "evaluation_interval": "1s", "external_labels": external});
        fs::write(self.dir.join("prometheus.yml"), format!("global: {global}\n{}", self.jobs))
            .expect("a file");
        self.cluster.launcher().signal("HUP");
        self.model.set_external(external);
        self.changes += 1;
        for name in INGESTERS.into_iter().chain(["querier", "central"]) {
            until(&format!("the new labels at {name}"), async || {
                let log = self.cluster.log_text(name);
                let seen = log.matches("the cluster's settings changed").count();
                if seen == self.changes { Ok(()) } else { Err(log) }
            })
            .await;
        }
    }

    /// Waits until all shards have published the windows that are over.
    async fn wait_for_blocks(&mut self, clock_ms: i64) {
        let end_ms = (clock_ms - CUT_AFTER_MS) / WINDOW_MS * WINDOW_MS;
        until("published blocks", async || {
            let status = self.queriers.pushing.data("/api/v1/status/cluster", &[]).await?;
            let mut shards = status["shards"].as_array().ok_or("no shards")?.iter();
            let is_done =
                shards.all(|shard| shard["publishedUntil"].as_i64().unwrap_or(self.start_ms) >= end_ms);
            if is_done || end_ms <= self.start_ms { Ok(()) } else { Err(status.to_string()) }
        })
        .await;
        self.published_ms = end_ms;
    }

    async fn send_history(&mut self) {
        for step in 1..=STEPS {
            let clock_ms = self.start_ms + (step - 1) * STEP_MS;
            self.measure(clock_ms);
            self.deliver(&Entrance::ALL[..3], clock_ms).await;
            if step % ROUND_STEPS == 0 {
                self.deliver(&[Entrance::Import], clock_ms).await;
                self.wait_for_blocks(clock_ms).await;
                if step > ROUND_STEPS {
                    self.delete(clock_ms).await;
                }
                self.queriers.check(&self.model, self.start_ms).await;
                // Rules leave a new label out at once, so from when they begin the cluster has names that no series has.
                self.rename(if step < STEPS { &NAMES } else { &UNUSED_NAMES }).await;
                self.queriers.check(&self.model, self.start_ms).await;
            }
        }
        self.deliver(&Entrance::ALL, i64::MAX).await;
        self.queriers.check(&self.model, self.start_ms).await;
    }

    /// Makes one constant sample for each pod, as lines of the text format and as rules.
    fn constants(&mut self, value: f64) -> (String, String) {
        let mut text = String::new();
        let mut rules = "groups:\n- name: g\n  rules:\n".to_owned();
        for pod in 0..PODS {
            let labels = self.labels(pod);
            let pairs: Vec<String> =
                labels.iter().map(|(name, value)| format!("{name}=\"{value}\"")).collect();
            writeln!(text, "m{{{}}} {value}", pairs.join(",")).expect("a string");
            let labels_json = serde_json::json!(labels);
            writeln!(rules, "  - {{record: m, expr: vector({value}), labels: {labels_json}}}")
                .expect("a string");
            self.model.store(SentSample { labels, time_ms: 0, value });
        }
        (text, rules)
    }

    /// Sends by the entrances that use the clock. Each sends a constant, so the model needs no times.
    async fn send_live(&mut self) {
        self.model.samples.clear();
        let target = ScrapeTarget::start(&self.constants(1.0).0).await;
        fs::write(self.dir.join("rules.yml"), self.constants(2.0).1).expect("a file");
        let url = format!("http://{}/metrics/job/app", self.cluster.node("ingester-0").http);
        let pushed = reqwest::Client::new().put(url).body(self.constants(3.0).0).send().await;
        assert!(pushed.expect("it answers").status().is_success());
        self.jobs = format!(
            "rule_files: [rules.yml]\nscrape_configs:\n- {{job_name: norn}}\n\
             - {{job_name: app, honor_labels: true, static_configs: [{{targets: ['{}']}}]}}\n",
            target.address
        );
        for _ in 0..2 {
            self.rename(&UNUSED_NAMES).await;
            self.check_live(now_ms() + 1000).await;
        }
    }

    async fn check_live(&self, since_ms: i64) {
        let series = self.model.select(SELECTORS[0]);
        until("a sample of each entrance in each series", async || {
            let found = self.queriers.pushing.raw("m[10m]", now_ms()).await?;
            assert!(found.iter().all(|(labels, _)| series.contains_key(labels)), "{found:?}");
            let has = |labels: &ResultLabels, value: f64| {
                let mut samples =
                    found.iter().filter(|(known, _)| known == labels).flat_map(|(_, samples)| samples);
                samples.any(|sample| sample.0 >= since_ms && sample.1 == value)
            };
            let lacking =
                series.iter().find(|(labels, samples)| samples.iter().any(|(_, value)| !has(labels, *value)));
            lacking.map_or(Ok(()), |lacking| Err(format!("{lacking:?}")))
        })
        .await;
        let at_ms = now_ms() + 1000;
        for selector in SELECTORS {
            let mut series = self.model.select(selector);
            series.values_mut().flatten().for_each(|sample| sample.0 = at_ms);
            let greatest = |values: &[f64]| values.iter().copied().fold(0.0, f64::max);
            let query = format!("sum by (cluster, site) (max_over_time(m{{{}}}[10m]))", selector.0);
            self.queriers.check_range(&query, &[at_ms], &sum_of(&series, &[at_ms], 1, greatest)).await;
        }
        let explained = self.queriers.explain_clean(at_ms).await;
        assert!(explained.contains("ingester at"), "all entrances store the canonical form: {explained}");
    }
}

#[tokio::test]
async fn answers_equal_a_naive_model_whatever_the_entrance_and_the_external_labels() {
    let seed = choose_seed(SEED);
    let dir = tempfile::tempdir().expect("a directory");
    let mut run = IdentityRun::start(dir.path().to_owned(), seed).await;
    run.send_history().await;
    assert!(run.late_samples >= PODS, "only {} samples came behind published blocks", run.late_samples);
    for api in [&run.queriers.pushing, &run.queriers.central] {
        let metrics = api.get("/metrics").await.expect("it answers").1;
        let hits = metrics.lines().find_map(|line| line.strip_prefix("norn_query_result_cache_hits_total "));
        assert!(hits.is_some_and(|hits| hits != "0"), "the result cache was used");
    }
    let explained = run.queriers.explain_clean(run.start_ms + (STEPS - 1) * STEP_MS).await;
    assert!(explained.contains("ingester at"), "series in one form are pushed down: {explained}");
    run.send_live().await;
}

//! Measures `/api/v1/query_changes` on seeded incidents, with the requests that the web page sends.
//!
//! A response is right when its first cause selects exactly the pods of the planted one. The method's constants were tuned on
//! seeds below 10,000. To tune again, set `NORN_TEST_SEED` to such a seed and pass `--nocapture`; then move [`FRESH_SEED`].

use std::collections::BTreeMap;
use std::ops::Range;

use axum::Router;
use seeded_random::{RandomNumbers, choose_seed};
use serde_json::{Value, json};

use crate::tests::fleet::{self, Dice, Metric, Pod, STEP_MS, STEPS};
use crate::tests::insight::data_of;
use crate::tests::support::{Memory, routes};

const FRESH_SEED: u64 = 1_000_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    Spike,
    SeveralLines,
    Dip,
    Step,
    Ratio,
    ClassicQuantile,
    NativeQuantile,
    Appearing,
    Vanishing,
    Clusters,
}

const KINDS: [Kind; 10] = [
    Kind::Spike,
    Kind::SeveralLines,
    Kind::Dip,
    Kind::Step,
    Kind::Ratio,
    Kind::ClassicQuantile,
    Kind::NativeQuantile,
    Kind::Appearing,
    Kind::Vanishing,
    Kind::Clusters,
];

type Labels = BTreeMap<String, String>;

/// A fleet, and the graph that somebody looks at.
struct Scene {
    dice: Dice,
    kind: Kind,
    pods: Vec<Pod>,
    metric: Metric,
    query: String,
    /// How many steps a change stays in the query's range.
    window: usize,
}

impl Scene {
    fn new(seed: u64) -> Self {
        let mut dice = Dice(RandomNumbers::new(seed.wrapping_mul(0x2545_f491_4f6c_dd1d)));
        let kind = KINDS[seed as usize % KINDS.len()];
        let mut pods = fleet::pods(&mut dice, if kind == Kind::Clusters { 3 } else { 1 });
        let window = if kind == Kind::SeveralLines { 1 } else { [4, 4, 8, 20][dice.whole(0..4)] };
        let range = format!("[{}s]", window as i64 * STEP_MS / 1000);
        let (metric, query) = match kind {
            Kind::SeveralLines => {
                (Metric::Queue, format!("{} by (service) (queued)", ["sum", "avg", "max"][dice.whole(0..3)]))
            }
            Kind::Ratio => {
                let code = ["500", "200"][dice.whole(0..2)];
                (
                    Metric::Codes,
                    format!(
                        "sum(rate(requests_total{{code=\"{code}\"}}{range})) / sum(rate(requests_total{range}))"
                    ),
                )
            }
            Kind::ClassicQuantile => (
                Metric::ClassicLatency,
                format!("histogram_quantile(0.99, sum by (le) (rate(latency_bucket{range})))"),
            ),
            Kind::NativeQuantile => {
                (Metric::NativeLatency, format!("histogram_quantile(0.99, sum(rate(latency{range})))"))
            }
            _ => (Metric::Requests, format!("sum(rate(requests_total{range}))")),
        };
        if metric != Metric::Queue {
            fleet::replace_some(&mut dice, &mut pods);
        }
        Self { dice, kind, pods, metric, query, window }
    }

    /// Draws the labels of some pods that have between `least` and 60 % of the traffic.
    fn culprit(&mut self, least: f64) -> Labels {
        let choices: &[&[&str]] = match self.kind {
            Kind::Clusters => &[&["cluster"], &["cluster", "node"], &["cluster", "service"], &["service"]],
            _ => &[&["node"], &["service"], &["pod"], &["zone"], &["service", "version"]],
        };
        loop {
            let names = choices[self.dice.whole(0..choices.len())];
            let pod = &self.pods[self.dice.whole(2..24)];
            let labels: Labels =
                names.iter().map(|name| ((*name).to_owned(), pod.labels[*name].clone())).collect();
            if (least..0.6).contains(&self.traffic_of(&labels)) {
                return labels;
            }
        }
    }

    fn traffic_of(&self, labels: &Labels) -> f64 {
        let size = |labels: &Labels| -> f64 {
            self.pods.iter().filter(|pod| pod.life.start == 0 && has(pod, labels)).map(|pod| pod.size).sum()
        };
        size(labels) / size(&Labels::new())
    }

    /// Plants an incident in these steps, large enough to be seen in the graph. Returns the labels of its pods.
    fn plant(&mut self, steps: Range<usize>) -> Labels {
        let kind = self.kind;
        let is_loss =
            matches!(kind, Kind::Dip | Kind::Vanishing) || (kind == Kind::Step && self.dice.whole(0..2) == 0);
        let is_quality = !matches!(self.metric, Metric::Queue | Metric::Requests);
        let least = if is_loss || kind == Kind::Appearing {
            0.2
        } else if is_quality {
            0.04
        } else {
            0.0
        };
        let labels = self.culprit(least);
        let traffic = self.traffic_of(&labels);
        let factor =
            if is_loss { self.dice.real(0.0..0.3) } else { 1.0 + self.dice.real(0.3..2.0) / traffic };
        let bad = (self.dice.real(0.03..0.15) / traffic).min(0.9);
        let ramp = self.dice.whole(1..5) as f64;
        for pod in self.pods.iter_mut().filter(|pod| has(pod, &labels)) {
            let severity = self.dice.real(0.7..1.0);
            match kind {
                Kind::Appearing => pod.life.start = pod.life.start.max(steps.start - 1).min(pod.life.end),
                Kind::Vanishing => pod.life.end = pod.life.end.min(steps.start).max(pod.life.start),
                _ => steps.clone().for_each(|step| {
                    let strength = severity * ((step - steps.start + 1) as f64 / ramp).min(1.0);
                    if is_quality {
                        pod.bad[step] += strength * bad;
                    } else {
                        pod.load[step] *= 1.0 + strength * (factor - 1.0);
                    }
                }),
            }
        }
        labels
    }

    fn routes(&mut self) -> Router {
        let series = self.pods.iter().flat_map(|pod| pod.series(&mut self.dice, self.metric));
        routes(Memory::from_series(series.collect()))
    }

    /// Clicks at a step, and returns the response.
    async fn click(&self, router: &Router, step: usize) -> Value {
        let time = (step as i64 * STEP_MS / 1000).to_string();
        data_of(router, "query_changes", &[("query", &self.query), ("time", &time), ("step", "5")]).await
    }

    /// Returns the step at which a line is furthest from its mean, once the query's range has filled.
    async fn extreme(&self, router: &Router) -> usize {
        let graph = [("query", self.query.as_str()), ("start", "150"), ("end", "995"), ("step", "5")];
        let graph = data_of(router, "query_range", &graph).await;
        let points = graph["result"][0]["values"].as_array().expect("a line");
        let values: Vec<f64> = points.iter().filter_map(|point| point[1].as_str()?.parse().ok()).collect();
        let mean = values.iter().sum::<f64>() / values.len() as f64;
        let distance = |at: &usize| (values[*at] - mean).abs();
        30 + (0..values.len()).max_by(|a, b| distance(a).total_cmp(&distance(b))).expect("a point")
    }
}

fn has(pod: &Pod, labels: &Labels) -> bool {
    labels.iter().all(|(name, value)| name == "code" || pod.labels.get(name) == Some(value))
}

fn seeds(count: u64, offset: u64) -> Range<u64> {
    let first = choose_seed(FRESH_SEED);
    first + offset..first + offset + count
}

#[tokio::test]
async fn the_planted_cause_ranks_first_in_nine_of_ten_incidents() {
    let mut outcomes: BTreeMap<Kind, BTreeMap<&str, usize>> = BTreeMap::new();
    for seed in seeds(200, 0) {
        let mut scene = Scene::new(seed);
        let start = scene.dice.whole(70..160);
        let lasts = matches!(scene.kind, Kind::Step | Kind::Appearing | Kind::Vanishing);
        let end = if lasts { STEPS } else { start + scene.dice.whole(scene.window.max(3)..35) };
        if !lasts && scene.dice.whole(0..3) == 0 {
            let unrelated = scene.dice.whole(20..start - 35);
            scene.plant(unrelated..unrelated + 5);
        }
        let planted = scene.plant(start..end);
        let router = scene.routes();
        // From the first point that differs to the last.
        let click = scene.dice.whole(start..(end + scene.window - 1).min(STEPS));
        let response = scene.click(&router, click).await;
        let named: Option<Labels> =
            serde_json::from_value(response["causes"][0]["labels"].clone()).expect("labels");
        let outcome = match &named {
            Some(named) if scene.pods.iter().all(|pod| has(pod, named) == has(pod, &planted)) => "right",
            Some(_) => "wrong",
            None if response["line"].is_null() => "no spike",
            None => "no cause",
        };
        if outcome != "right" {
            let compared = [&response["before"], &response["after"]]
                .map(|time| time.as_i64().unwrap_or(0) * 1000 / STEP_MS);
            println!(
                "seed {seed}, {:?}: {outcome}: {named:?} for {planted:?} in {start}..{end}, click {click}, compared {compared:?}: {}",
                scene.kind, scene.query
            );
        }
        *outcomes.entry(scene.kind).or_default().entry(outcome).or_default() += 1;
    }
    outcomes.iter().for_each(|(kind, counts)| println!("{kind:?}: {counts:?}"));
    let right: usize = outcomes.values().filter_map(|counts| counts.get("right")).sum();
    assert!(right >= 180, "{right} of 200");
}

#[tokio::test]
async fn noise_gets_a_cause_in_at_most_five_of_a_hundred_graphs() {
    let mut named = Vec::new();
    for seed in seeds(100, 200) {
        let mut scene = Scene::new(seed);
        let router = scene.routes();
        // People click on what stands out.
        let is_aimed = (seed / KINDS.len() as u64).is_multiple_of(2);
        let click = if is_aimed { scene.extreme(&router).await } else { scene.dice.whole(30..STEPS) };
        let response = scene.click(&router, click).await;
        if !response["causes"][0].is_null() {
            named.push(format!(
                "seed {seed}, {:?}, click {click}: {} in {}",
                scene.kind, response["causes"][0], response["line"]
            ));
        }
    }
    println!("{} of 100 graphs of noise got a cause: {named:#?}", named.len());
    assert!(named.len() <= 5);
}

#[tokio::test]
async fn a_surge_of_all_series_gets_a_cause_in_at_most_one_of_twenty_graphs() {
    let mut named = Vec::new();
    for seed in seeds(20, 300) {
        let mut scene = Scene::new(seed * KINDS.len() as u64);
        let factor = scene.dice.real(1.5..3.0);
        scene.pods.iter_mut().flat_map(|pod| &mut pod.load[100..125]).for_each(|load| *load *= factor);
        let router = scene.routes();
        let response = scene.click(&router, 120).await;
        assert!(response["line"].is_object(), "seed {seed}: no spike");
        named.extend(response["causes"].get(0).map(|cause| format!("seed {seed}: {cause}")));
    }
    println!("{} of 20 surges got a cause: {named:#?}", named.len());
    assert!(named.len() <= 1);
}

/// Returns the labels of the causes at step 120.
async fn causes(scene: &Scene, router: &Router) -> Vec<Value> {
    let response = scene.click(router, 120).await;
    assert!(response["line"].is_object(), "no spike: {response}");
    response["causes"].as_array().expect("a list").iter().map(|cause| cause["labels"].clone()).collect()
}

/// Returns a sum of requests, whose pods have no label but their name and one of four nodes. `load` has a factor for each node,
/// and one more for the incident.
fn four_nodes(seed: u64, load: [(f64, f64); 4]) -> Scene {
    let mut scene = Scene::new(seed * KINDS.len() as u64);
    scene.query = "sum(rate(requests_total[20s]))".to_owned();
    for (at, pod) in scene.pods.iter_mut().enumerate() {
        pod.labels.retain(|name, _| name == "pod");
        pod.labels.insert("node".to_owned(), format!("n{}", at % 4));
        let (size, surge) = load[at % 4];
        pod.load.fill(size);
        pod.load[100..125].fill(size * surge);
    }
    scene
}

#[tokio::test]
async fn the_largest_group_is_a_cause_only_if_the_others_rose_less() {
    for seed in 0..4 {
        for (others, expected) in [(1.5, vec![]), (1.0, vec![json!({"node": "n0"})])] {
            let mut scene = four_nodes(seed, [(2000.0, 1.5), (10.0, others), (3.0, others), (3.0, others)]);
            let router = scene.routes();
            assert_eq!(causes(&scene, &router).await, expected, "seed {seed}");
        }
    }
}

#[tokio::test]
async fn two_nodes_that_fail_at_once_are_both_named() {
    let mut scene = four_nodes(0, [(200.0, 9.0), (200.0, 6.0), (200.0, 1.0), (200.0, 1.0)]);
    let router = scene.routes();
    assert_eq!(causes(&scene, &router).await, [json!({"node": "n0"}), json!({"node": "n1"})]);
}

#[tokio::test]
async fn a_label_that_comes_by_a_join_is_found() {
    let mut scene = four_nodes(0, [(200.0, 1.0), (200.0, 9.0), (200.0, 1.0), (200.0, 1.0)]);
    let mut series = Vec::new();
    for pod in &mut scene.pods {
        let node = pod.labels.remove("node").expect("a node");
        series.extend(pod.series(&mut scene.dice, Metric::Requests));
        // The gauge `queued` serves as the info metric.
        pod.labels.insert("node".to_owned(), node);
        pod.load.fill(1.0);
        series.extend(pod.series(&mut scene.dice, Metric::Queue));
    }
    let router = routes(Memory::from_series(series));
    for rates in ["rate(requests_total[20s])", "sum by (pod) (rate(requests_total[20s]))"] {
        scene.query = format!("sum({rates} * on (pod) group_left (node) queued)");
        assert_eq!(causes(&scene, &router).await, [json!({"node": "n1"})], "{rates}");
    }
}

#[tokio::test]
async fn the_caller_may_choose_the_times_and_the_line() {
    let mut scene = Scene::new(1);
    scene.query = "sum by (service) (queued)".to_owned();
    for (at, factor) in [(3, 200.0), (4, 900.0)] {
        let pod = &mut scene.pods[at];
        pod.labels.retain(|name, _| name == "pod");
        pod.labels.insert("service".to_owned(), format!("own{at}"));
        pod.load[100..110].fill(200.0 * factor);
    }
    let router = scene.routes();
    let ask = async |more: &[(&str, &str)]| {
        let requested = [&[("query", scene.query.as_str()), ("time", "525"), ("step", "5")], more].concat();
        data_of(&router, "query_changes", &requested).await
    };
    for range in ["", "2m"] {
        let tallest = ask(&[("range", range)]).await;
        assert_eq!(tallest["causes"][0]["labels"]["pod"], "p4", "{tallest}");
        let pointed = ask(&[("range", range), ("series", r#"{"service":"own3"}"#)]).await;
        assert_eq!(pointed["causes"][0]["labels"]["pod"], "p3", "{pointed}");
        assert_eq!(pointed["parts"][0]["labels"], pointed["causes"]);
    }
    let chosen = ask(&[("range", "2m")]).await;
    assert_eq!((chosen["before"].as_i64(), chosen["after"].as_i64()), (Some(405), Some(525)));
}

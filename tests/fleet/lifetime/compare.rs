//! Compares the raw samples with the model, and then queries and lists with the raw samples.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use super::Life;
use super::changes::RULE_KEEPS_MS;
use super::cluster::{seconds, until};
use super::model::{ModelSeries, RESOLUTION_MS, SampleKey, SampleModel, SampleWrite};
use super::steps::LifeStep;
use crate::harness::{ResultSample, now_ms};

const STEP_MS: i64 = 5000;

type FoundSamples = BTreeMap<ModelSeries, Vec<ResultSample>>;

/// A sum by the label `g`, with what one series adds to it, given the samples in the window that ends at a time.
struct CheckedQuery<'a> {
    text: &'a str,
    metric: &'static str,
    window_ms: i64,
    of_window: fn(&[ResultSample], i64) -> Option<f64>,
}

const fn query(
    text: &'static str,
    metric: &'static str,
    window_ms: i64,
    of_window: fn(&[ResultSample], i64) -> Option<f64>,
) -> CheckedQuery<'static> {
    CheckedQuery { text, metric, window_ms, of_window }
}

const QUERIES: [CheckedQuery<'_>; 5] = [
    query("sum by (g) (sum_over_time(m[10s]))", "m", 10_000, sum),
    query("count by (g) (m)", "m", 300_000, |_, _| Some(1.0)),
    query("sum by (g) (rate(m[30s]))", "m", 30_000, rate_over_30s),
    query("histogram_count(sum by (g) (h))", "h", 300_000, |samples, _| Some(samples.last()?.1)),
    query("sum by (g) (count_over_time(d_total[5s]))", "d_total", 5000, |samples, _| {
        Some(samples.len() as f64)
    }),
];
const OVER_INTERVALS: CheckedQuery<'_> = query("sum by (g) (sum_over_time(m[5m]))", "m", RESOLUTION_MS, sum);
/// Without the series whose senders name the cluster: an interval of two stored forms is only approximate.
const OVER_EXACT_INTERVALS: CheckedQuery<'_> =
    query("sum by (g) (sum_over_time(m{i!~'0|4|8'}[5m]))", "m", RESOLUTION_MS, sum);

/// The raw samples of one comparison, and the tenant that asks.
struct Reference<'a> {
    samples: &'a FoundSamples,
    team: Option<&'static str>,
}

impl Life {
    pub(super) async fn compare(&mut self, after: LifeStep) {
        let end_ms = now_ms() / STEP_MS * STEP_MS + STEP_MS;
        let samples = self.read_settled(end_ms, after).await;
        self.compare_samples(&samples);
        self.compare_totals(&samples);
        let team = [None, Some("a"), Some("b")][self.random.below(3)].filter(|_| self.cluster.has_tenants);
        let reference = Reference { samples: &samples, team };
        let pushdown = ("pushdown", self.random.pick(&["true", "false"]));
        for query in &QUERIES {
            // It has the same start each time, so that the cache of results answers.
            self.compare_query(&reference, query, [self.model.begin_ms - 150_000, end_ms, STEP_MS], &[])
                .await;
            let start_ms = end_ms - STEP_MS * [2, 5, 12, 40][self.random.below(4)];
            self.compare_query(&reference, query, [start_ms, end_ms, STEP_MS], &[pushdown]).await;
        }
        self.compare_intervals(&reference, pushdown).await;
        let ends_ms = [end_ms, end_ms - self.random.between(0, 100_000), self.model.history_border_ms(2)];
        let stop_ms = ends_ms[self.random.below(3)];
        let start_ms = stop_ms - [8000, 25_000, 70_000][self.random.below(3)];
        self.compare_part(&reference, start_ms, stop_ms).await;
    }

    /// Compares a query over the time that is downsampled, by default and from intervals.
    async fn compare_intervals(&mut self, reference: &Reference<'_>, pushdown: (&str, &str)) {
        let steps = [self.model.history_border_ms(1), self.model.history_border_ms(4), RESOLUTION_MS];
        if !self.model.revived_in_intervals.is_empty() {
            return self.compare_beside_revived(reference, steps, pushdown).await;
        }
        self.compare_query(reference, &OVER_INTERVALS, steps, &[pushdown]).await;
        let mut in_one_form = reference.samples.clone();
        in_one_form.retain(|series, _| !series.names_cluster());
        let reference = Reference { samples: &in_one_form, team: reference.team };
        let from_intervals = [pushdown, ("max_source_resolution", "5m")];
        // Intervals may come back from a retention later than raw samples.
        let what = format!("slots with all samples after {}", self.step);
        until(&what, async || {
            self.check_query(&reference, &OVER_EXACT_INTERVALS, steps, &from_intervals).await
        })
        .await;
    }

    /// Compares the raw samples of all series, and the default query over those of which nothing was removed. For the others it may
    /// show deleted samples, since a rebuild cannot tell them from ones whose raw block has expired.
    async fn compare_beside_revived(
        &mut self,
        reference: &Reference<'_>,
        steps: [i64; 3],
        pushdown: (&str, &str),
    ) {
        let from_raw = [pushdown, ("max_source_resolution", "0s")];
        self.compare_query(reference, &OVER_INTERVALS, steps, &from_raw).await;
        let revived = &self.model.revived_in_intervals;
        let numbers: Vec<String> = revived.iter().map(|series| series.0.to_string()).collect();
        let text = format!("sum by (g) (sum_over_time(m{{i!~'{}'}}[5m]))", numbers.join("|"));
        let mut untouched = reference.samples.clone();
        untouched.retain(|series, _| !revived.contains(series));
        let reference = Reference { samples: &untouched, team: reference.team };
        self.compare_query(&reference, &CheckedQuery { text: &text, ..OVER_INTERVALS }, steps, &[pushdown])
            .await;
    }

    /// Reads everything. What a retention had removed comes back some time after that was corrected, so that is waited for.
    async fn read_settled(&mut self, end_ms: i64, after: LifeStep) -> FoundSamples {
        let start_ms = self.model.history_border_ms(-1);
        let may_lag = matches!(after, LifeStep::RetentionRule | LifeStep::WrongRetention | LifeStep::Restore);
        until("the samples that a retention had removed", async || {
            let samples = self.read(start_ms, end_ms, None).await;
            let has = |(series, time_ms): &SampleKey| {
                samples.get(series).is_some_and(|found| found.iter().any(|sample| sample.0 == *time_ms))
            };
            let is_due =
                |key: &&SampleKey| may_lag && self.model.is_sure(**key) && !self.model.may_expire(key.0);
            let missing: Vec<&SampleKey> =
                self.model.writes.keys().filter(is_due).filter(|key| !has(key)).collect();
            if missing.is_empty() { Ok(samples) } else { Err(format!("{}: {missing:?}", self.step)) }
        })
        .await
    }

    /// Reads the samples after `start_ms` up to `end_ms`, and checks the labels of their series.
    async fn read(&mut self, start_ms: i64, end_ms: i64, team: Option<&str>) -> FoundSamples {
        let query = format!("{{__name__=~'m|h|ha|d_total'}}[{}ms]", end_ms - start_ms);
        let parameters = [("query", &*query), ("time", &seconds(end_ms)), ("max_source_resolution", "0s")];
        let data = self.cluster.api("query", team, &parameters).await;
        let mut found = FoundSamples::new();
        for one in items(&data["result"]) {
            let series = ModelSeries(number(&one["metric"]["i"]) as usize);
            let floats = items(&one["values"]).map(|point| (time_ms(point), number(&point[1])));
            let counts = items(&one["histograms"]).map(|point| (time_ms(point), number(&point[1]["count"])));
            let is_repeated = found.insert(series, floats.chain(counts).collect()).is_some();
            if is_repeated
                || one["metric"] != json!(SampleModel::displayed_labels(series, &self.cluster.labels))
            {
                self.differ(&format!("wrong labels: {}", one["metric"]));
            }
        }
        found
    }

    /// Checks what is sure, and adopts what was in doubt.
    fn compare_samples(&mut self, found: &FoundSamples) {
        let mut seen: BTreeMap<SampleKey, f64> = BTreeMap::new();
        for (series, samples) in found.range(..=ModelSeries::OF_HA_PAIR) {
            seen.extend(samples.iter().map(|(time_ms, value)| ((*series, *time_ms), *value)));
        }
        let model = &mut self.model;
        let keys: BTreeSet<SampleKey> = seen.keys().chain(model.writes.keys()).copied().collect();
        let mut errors: BTreeMap<&str, Vec<(usize, i64)>> = BTreeMap::new();
        for key in keys {
            let is_sure = model.is_sure(key);
            let fault = match seen.get(&key) {
                None if model.may_expire(key.0) && key.1 < now_ms() - RULE_KEEPS_MS => continue,
                None => is_sure.then_some("missing"),
                Some(_) if model.visible(key).next().is_none() => Some("surplus"),
                Some(value) => (*value != model.value(key) as f64).then_some("with another value"),
            };
            if let Some(fault) = fault {
                errors.entry(fault).or_default().push((key.0.0, key.1));
            }
            if !is_sure {
                let writes = model.writes.entry(key).or_default();
                writes.retain(|write| !write.hidden_by.is_empty());
                let found =
                    SampleWrite { at_ms: now_ms(), is_sure: true, hidden_by: [].into(), sent_as: None };
                writes.extend(seen.contains_key(&key).then_some(found));
            }
        }
        for (fault, keys) in errors {
            self.differ(&format!("{} samples are {fault}: {keys:?}", keys.len()));
        }
    }

    fn compare_totals(&mut self, found: &FoundSamples) {
        for series in ModelSeries::deltas() {
            let samples = found.get(&series).map_or(&[][..], Vec::as_slice);
            let rise =
                |pair: &[ResultSample]| if pair[1].1 < pair[0].1 { pair[1].1 } else { pair[1].1 - pair[0].1 };
            let increase: f64 = samples.windows(2).map(rise).sum();
            if let Some(total) = self.model.totals.insert(series, increase).filter(|total| *total != increase)
            {
                let newest = &samples[samples.len().saturating_sub(24)..];
                self.differ(&format!("{series:?} rose by {increase}, not {total}: {newest:?}"));
            }
        }
    }

    async fn compare_query(
        &mut self,
        reference: &Reference<'_>,
        query: &CheckedQuery<'_>,
        steps: [i64; 3],
        more: &[(&str, &str)],
    ) {
        if let Err(difference) = self.check_query(reference, query, steps, more).await {
            self.differ(&difference);
        }
    }

    async fn check_query(
        &self,
        reference: &Reference<'_>,
        query: &CheckedQuery<'_>,
        [start_ms, end_ms, step_ms]: [i64; 3],
        more: &[(&str, &str)],
    ) -> Result<(), String> {
        let mut expected: BTreeMap<(usize, i64), f64> = BTreeMap::new();
        for (series, samples) in reference.samples {
            if series.name() != query.metric || reference.team.is_some_and(|team| team != series.team()) {
                continue;
            }
            for at_ms in (start_ms..=end_ms).step_by(step_ms as usize) {
                let window = within(samples, at_ms - query.window_ms, at_ms);
                if let Some(value) = (!window.is_empty()).then(|| (query.of_window)(window, at_ms)).flatten()
                {
                    *expected.entry((series.group(), at_ms)).or_default() += value;
                }
            }
        }
        let [start, end, step] = [start_ms, end_ms, step_ms].map(seconds);
        let parameters =
            [&[("query", query.text), ("start", &start), ("end", &end), ("step", &step)], more].concat();
        let data = self.cluster.api("query_range", reference.team, &parameters).await;
        let mut found = BTreeMap::new();
        for one in items(&data["result"]) {
            let group = number(&one["metric"]["g"]) as usize;
            found.extend(items(&one["values"]).map(|point| ((group, time_ms(point)), number(&point[1]))));
        }
        let mut wrong = Vec::new();
        for key in expected.keys().chain(found.keys()).collect::<BTreeSet<_>>() {
            let values = found.get(key).zip(expected.get(key));
            let is_right =
                values.is_some_and(|(found, expected)| (found - expected).abs() <= 1e-9 * expected.abs());
            // The rule may have removed samples since they were read.
            if !(is_right || self.model.is_expiring && key.0 == 2) {
                wrong.push((key, found.get(key), expected.get(key)));
            }
        }
        if wrong.is_empty() {
            return Ok(());
        }
        Err(format!("{parameters:?} for {:?} has (point, found, expected) {wrong:?}", reference.team))
    }

    /// Compares the samples and the lists of a short range. Lists may have more series than the range, as in Prometheus.
    async fn compare_part(&mut self, reference: &Reference<'_>, start_ms: i64, end_ms: i64) {
        let of_team = |series: &ModelSeries| reference.team.is_none_or(|team| team == series.team());
        let mut expected = FoundSamples::new();
        for (series, samples) in reference.samples.iter().filter(|(series, _)| of_team(series)) {
            expected.insert(*series, within(samples, start_ms, end_ms).to_vec());
        }
        let mut found = self.read(start_ms, end_ms, reference.team).await;
        for all in [&mut expected, &mut found] {
            all.retain(|series, samples| !samples.is_empty() && !self.model.may_expire(*series));
        }
        if found != expected {
            let differing: Vec<_> =
                ModelSeries::all().filter(|one| found.get(one) != expected.get(one)).collect();
            self.differ(&format!("from {start_ms} to {end_ms} other samples are read of {differing:?}"));
        }
        let parameters = [("match[]", "{i=~'.+'}"), ("start", &seconds(start_ms)), ("end", &seconds(end_ms))];
        for path in ["series", "labels", "label/i/values", "label/cluster/values", "label/region/values"] {
            let listed = self.cluster.api(path, reference.team, &parameters).await;
            let listed: Vec<String> = items(&listed).map(Value::to_string).collect();
            let distinct: BTreeSet<String> = listed.iter().cloned().collect();
            let needed = self.list(path, expected.keys().copied());
            let possible = self.list(path, ModelSeries::all().filter(of_team));
            if distinct.len() < listed.len() || !needed.is_subset(&distinct) || !distinct.is_subset(&possible)
            {
                self.differ(&format!(
                    "{path} from {start_ms} to {end_ms} lists {listed:?}, and needs {needed:?}"
                ));
            }
        }
    }

    /// Returns the items, as JSON, that a path lists for these series.
    fn list(&self, path: &str, all: impl Iterator<Item = ModelSeries>) -> BTreeSet<String> {
        let mut listed = Vec::new();
        for labels in all.map(|series| SampleModel::displayed_labels(series, &self.cluster.labels)) {
            match (path, path.split('/').nth(1)) {
                (_, Some(name)) => listed.extend(labels.get(name).map(|value| json!(value))),
                ("labels", None) => listed.extend(labels.keys().map(|name| json!(name))),
                _ => listed.push(json!(labels)),
            }
        }
        listed.iter().map(Value::to_string).collect()
    }
}

fn within(samples: &[ResultSample], after_ms: i64, end_ms: i64) -> &[ResultSample] {
    let position = |time_ms| samples.partition_point(|sample| sample.0 <= time_ms);
    &samples[position(after_ms)..position(end_ms)]
}

fn sum(samples: &[ResultSample], _: i64) -> Option<f64> {
    Some(samples.iter().map(|sample| sample.1).sum())
}

/// Computes `rate` for a counter that is never reset.
fn rate_over_30s(samples: &[ResultSample], end_ms: i64) -> Option<f64> {
    let [(first_ms, low), .., (last_ms, high)] = *samples else { return None };
    let spanned = (last_ms - first_ms) as f64;
    let mean = spanned / (samples.len() - 1) as f64;
    let extended = |gap_ms: i64| if (gap_ms as f64) < mean * 1.1 { gap_ms as f64 } else { mean / 2.0 };
    let before = extended(first_ms - (end_ms - 30_000)).min(spanned * low / (high - low));
    Some((high - low) * (spanned + before + extended(end_ms - last_ms)) / spanned / 30.0)
}

fn items(array: &Value) -> impl Iterator<Item = &Value> {
    array.as_array().into_iter().flatten()
}

fn number(text: &Value) -> f64 {
    text.as_str().and_then(|text| text.parse().ok()).unwrap_or_else(|| panic!("{text} is no number"))
}

fn time_ms(point: &Value) -> i64 {
    (point[0].as_f64().expect("a time") * 1000.0).round() as i64
}

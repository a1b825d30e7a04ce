//! What `/api/v1/query_changes` found, and its JSON.

use model::{LabelSet, TimestampMs};
use promql::Expr;

use super::spike::GraphLine;
use super::suspects::Suspect;
use super::tracks::{Measure, Track, Tracks};
use super::{Comparison, PartTracks};
use crate::encoding::json_writer::{JsonWriter, Members};

const LIMIT_MAX: usize = 1000;
/// Each series of a part repeats the query; fewer are listed where these copies would take more than this.
const REPEATED_BYTES_MAX: usize = 4 << 20;
/// About how many JSON elements a series has.
const ELEMENTS_PER_SERIES: usize = 12;

/// How a line of the graph moved between the two times.
#[derive(Clone)]
pub(super) struct Movement {
    pub(super) line: GraphLine,
    pub(super) values: [Option<f64>; 2],
    /// The last time of the spike; `None` when the caller chose the times.
    pub(super) last_ms: Option<TimestampMs>,
}

impl Movement {
    /// Returns the change as it looks in the graph, where a gap is at 0.
    pub(super) fn change(&self) -> f64 {
        let [before, after] = self.values.map(|value| value.filter(|value| value.is_finite()).unwrap_or(0.0));
        after - before
    }
}

/// A suspect, and where it was found.
pub(super) struct Cause {
    pub(super) suspect: Suspect,
    /// The position of its part.
    pub(super) part: usize,
    pub(super) measure: Measure,
    /// How much of the movement is gone without its series, from 0 to 1.
    pub(super) share: f64,
}

/// A cause with what the response says of it.
struct NamedCause {
    cause: Cause,
    /// Its part, narrowed to its series.
    query: String,
    /// How many series were compared.
    among: usize,
}

/// One series at both times, with a query for it alone.
struct ChangedSeries {
    labels: LabelSet,
    values: [Option<f64>; 2],
    change: f64,
    query: String,
}

/// One part of the query, with the series that changed the most.
struct RankedPart {
    query: String,
    measure: Measure,
    /// How many series it has at either time.
    series: usize,
    changed: Vec<ChangedSeries>,
}

/// The whole response.
pub(super) struct Findings {
    compared: Comparison,
    movement: Option<Movement>,
    causes: Vec<NamedCause>,
    parts: Vec<RankedPart>,
}

/// Returns how many series of each part may be listed for a query.
pub(super) fn limit_max(query: &str) -> usize {
    (REPEATED_BYTES_MAX / query.len().max(1)).clamp(1, LIMIT_MAX)
}

impl Findings {
    /// Lists at most `limit` series of each part, those of the first cause first.
    pub(super) fn new(
        expr: &Expr,
        compared: Comparison,
        movement: Option<Movement>,
        parts: &[PartTracks],
        causes: Vec<Cause>,
        limit: usize,
    ) -> Self {
        let ranked = parts.iter().map(|part| rank(expr, part, causes.first(), limit)).collect();
        let named = |cause: Cause| {
            let of = &parts[cause.part];
            let among = present(&of.by_measure[&cause.measure]).count();
            NamedCause { query: of.part.narrowed(expr, &cause.suspect.labels), among, cause }
        };
        Self { compared, movement, causes: causes.into_iter().map(named).collect(), parts: ranked }
    }

    pub(super) fn weight(&self) -> usize {
        self.parts.iter().map(|part| part.changed.len() * ELEMENTS_PER_SERIES).sum()
    }

    pub(super) fn write(&self, json: &mut JsonWriter) {
        json.object(|json| {
            json.member("before").timestamp(self.compared.before_ms);
            json.member("after").timestamp(self.compared.after_ms);
            if let Some(Movement { line, values, last_ms }) = &self.movement {
                json.member("line").object(|json| {
                    json.member("metric").labels(&line.labels);
                    json.text("measure", line.measure.as_str());
                    write_values(json, *values);
                    if let Some(last_ms) = last_ms {
                        json.member("spikeEnd").timestamp(*last_ms);
                    }
                });
            }
            json.member("causes").array(&self.causes, write_cause);
            json.member("parts").array(self.parts.iter().enumerate(), |json, (at, part)| {
                json.object(|json| {
                    json.text("query", &part.query);
                    json.text("measure", part.measure.as_str());
                    json.count("series", part.series);
                    let causes = self.causes.iter().filter(|named| named.cause.part == at);
                    json.member("labels").array(causes, write_cause);
                    json.member("changed").array(&part.changed, write_series);
                });
            });
        });
    }
}

/// Yields the series that exist at one of the two times, with both values.
fn present(tracks: &Tracks) -> impl Iterator<Item = (&LabelSet, [Option<f64>; 2])> {
    let compared = |track: &Track| *track.last_chunk().expect("a track has both times");
    tracks
        .iter()
        .map(move |(labels, track)| (labels, compared(track)))
        .filter(|(_, values)| *values != [None; 2])
}

fn rank(expr: &Expr, of: &PartTracks, cause: Option<&Cause>, limit: usize) -> RankedPart {
    let query = expr.text_of(of.part.node);
    let blamed = cause.filter(|cause| cause.measure != Measure::Ratio);
    let blamed = blamed.and_then(|cause| of.by_measure.get_key_value(&cause.measure));
    let Some((&measure, tracks)) = blamed.or(of.by_measure.first_key_value()) else {
        return RankedPart { query, measure: Measure::Value, series: 0, changed: Vec::new() };
    };
    let is_blamed = |labels: &LabelSet| {
        cause.is_some_and(|cause| cause.suspect.labels.iter().all(|(name, value)| labels.get(name) == value))
    };
    let mut changed: Vec<_> = present(tracks)
        .map(|(labels, values)| (labels, values, measure.number(values[1]) - measure.number(values[0])))
        .filter(|(_, _, change)| change.is_normal())
        .collect();
    changed.sort_by(|a, b| is_blamed(b.0).cmp(&is_blamed(a.0)).then(b.2.abs().total_cmp(&a.2.abs())));
    let listed = |(labels, values, change): (&LabelSet, _, _)| ChangedSeries {
        labels: labels.clone(),
        values,
        change,
        query: of.part.narrowed(expr, labels),
    };
    let changed = changed.into_iter().take(limit).map(listed).collect();
    RankedPart { query, measure, series: present(tracks).count(), changed }
}

fn write_cause(json: &mut JsonWriter, named: &NamedCause) {
    json.object(|json| {
        json.member("labels").labels(&named.cause.suspect.labels);
        json.text("query", &named.query);
        json.count("series", named.cause.suspect.series);
        json.count("among", named.among);
        json.member("share").number(named.cause.share);
    });
}

fn write_series(json: &mut JsonWriter, series: &ChangedSeries) {
    json.object(|json| {
        json.member("metric").labels(&series.labels);
        json.text("query", &series.query);
        write_values(json, series.values);
        json.member("change").number(series.change);
    });
}

fn write_values(json: &mut Members<'_>, values: [Option<f64>; 2]) {
    for (name, value) in ["before", "after"].into_iter().zip(values) {
        if let Some(value) = value.filter(|value| value.is_finite()) {
            json.member(name).number(value);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_query_lists_fewer_series() {
        for (bytes, expected) in [(0, LIMIT_MAX), (4096, LIMIT_MAX), (64 << 10, 64), (2 << 20, 2)] {
            assert_eq!(limit_max(&"a".repeat(bytes)), expected, "{bytes}");
        }
    }
}

//! Decides whether a source is asked.
//!
//! An announcement may be seconds or minutes old, and a series with a new value of `cluster` may have arrived since. So a source that
//! has nothing by its announcement gets a small request for matching series, while the others already work. Only its response leaves
//! it out. When it does not answer:
//!
//! | the source's labels | the query | the response |
//! |---|---|---|
//! | announced | asks for other clusters by their external labels, and spells out no unknown value | is complete |
//! | configured | spells out other clusters, and nothing else | is complete |
//! | announced or configured | asks for another value, or for older times | warns |
//! | unknown | names one other cluster | warns |
//! | unknown | anything else | lacks the source: an error, or a partial result |
//!
//! A caller that cannot pass on warnings gets an error in their place.

use std::collections::BTreeSet;
use std::future::pending;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use api::Completeness;
use model::labels::quote;
use model::{ErrorKind, MatchOp, Matcher, TimeRange};
use parking_lot::Mutex;
use storage::{ClusterRead, LabelRequest, SelectRequest, StorageError};

use super::FanOutOptions;
use crate::sources::{HeldCluster, KnownCluster, Prospect, Selection, Source, partial_warning};

/// How long a query about other clusters waits for a cluster to confirm that it has nothing.
const CHECK_TIMEOUT: Duration = Duration::from_secs(2);
/// How many series a check asks for. One would do, but a cluster drops some of the first ones when it attaches its labels.
const CHECK_SERIES_MAX: usize = 100;

/// A source of a fan-out, and what the query has learned about it.
pub(super) struct FanOutMember {
    pub(super) source: Arc<dyn Source>,
    /// Whether the query has no other source. Then asking costs no more than checking.
    is_alone: bool,
    /// The checks so far: one for the whole query, or one for each of its selectors.
    checked: Mutex<Vec<(Vec<Selection>, Verdict)>>,
    /// Why the source is missing from the result.
    missing: OnceLock<String>,
}

/// What is done about a source, as far as that is known without a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Need {
    Nothing,
    /// It must confirm that it has no series.
    Check,
    Ask,
}

/// Whether a source is read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Read,
    /// The warnings say why it may have series nevertheless.
    Skip {
        warnings: Vec<String>,
    },
}

impl Verdict {
    pub(super) const EMPTY: Self = Self::Skip { warnings: Vec::new() };
}

impl FanOutMember {
    pub(super) fn new(source: Arc<dyn Source>, is_alone: bool) -> Self {
        Self { source, is_alone, checked: Mutex::default(), missing: OnceLock::new() }
    }

    /// Returns the source's clusters, each with what warnings call it.
    pub(super) fn clusters(&self) -> impl Iterator<Item = (&str, &KnownCluster)> {
        self.source.clusters().iter().map(|known| (self.source.title(), known))
    }

    fn prospect(&self, wanted: &[Selection]) -> Prospect {
        wanted.iter().map(|one| self.source.prospect(one)).max().unwrap_or(Prospect::Likely)
    }

    pub(super) fn need(&self, wanted: &[Selection], options: &FanOutOptions) -> Need {
        let names_another = |one: &Selection| {
            self.source
                .clusters()
                .iter()
                .all(|known| names_other_cluster(&one.matchers, known, &options.clusters))
        };
        match self.prospect(wanted) {
            Prospect::Excluded => Need::Nothing,
            _ if self.is_alone => Need::Ask,
            Prospect::Unlikely => Need::Check,
            Prospect::Unknown if wanted.iter().all(names_another) => Need::Check,
            Prospect::Unknown | Prospect::Likely => Need::Ask,
        }
    }

    /// Returns whether the source is read, after a check if it needs one.
    ///
    /// # Errors
    /// When the view is too old, or the source does not answer and the caller cannot pass on a warning.
    pub(super) async fn verdict(
        &self,
        wanted: &[Selection],
        options: &FanOutOptions,
    ) -> Result<Verdict, StorageError> {
        match self.need(wanted, options) {
            Need::Nothing => return Ok(Verdict::EMPTY),
            Need::Ask => return Ok(Verdict::Read),
            Need::Check => {}
        }
        let earlier = self
            .checked
            .lock()
            .iter()
            .find(|(checked, _)| covers(checked, wanted))
            .map(|(_, verdict)| verdict.clone());
        if let Some(verdict) = earlier {
            return Ok(verdict);
        }
        let verdict = self.check(wanted, options).await?;
        self.checked.lock().push((wanted.to_vec(), verdict.clone()));
        Ok(verdict)
    }

    async fn check(&self, wanted: &[Selection], options: &FanOutOptions) -> Result<Verdict, StorageError> {
        let all: &[HeldCluster] = &options.clusters;
        let further_values = options.further_values.as_ref();
        let is_about_others = || {
            let excludes =
                |known| wanted.iter().all(|one| asks_for_others(&one.matchers, known, all, further_values));
            self.source.clusters().iter().all(excludes)
        };
        let given_up = async {
            tokio::time::sleep(CHECK_TIMEOUT).await;
            if !is_about_others() {
                pending::<()>().await;
            }
        };
        let request = check_request(wanted);
        let response = tokio::select! {
            biased;
            response = self.source.series(&request) => response,
            () = given_up => return Ok(Verdict::EMPTY),
        };
        match response {
            Ok(found) if !found.values.is_empty() => Ok(Verdict::Read),
            Ok(found) if found.warnings.is_empty() => Ok(Verdict::EMPTY),
            Err(error) if error.kind == ErrorKind::Conflict => Err(error),
            _ if is_about_others() => Ok(Verdict::EMPTY),
            Ok(found) => Ok(Verdict::Skip { warnings: found.warnings }),
            Err(error) if self.source.completeness() == Completeness::Exact => Err(error),
            Err(error) => {
                Ok(Verdict::Skip { warnings: vec![unconfirmed_warning(self.prospect(wanted), &error)] })
            }
        }
    }

    /// Returns all warnings that a query may get for the source while it is known to be away; none at other times.
    pub(super) fn absence_warnings(&self) -> Vec<String> {
        let Some(error) = self.source.known_absence() else { return Vec::new() };
        vec![
            partial_warning(&error),
            unconfirmed_warning(Prospect::Unknown, &error),
            unconfirmed_warning(Prospect::Unlikely, &error),
        ]
    }

    pub(super) fn note_missing(&self, error: &StorageError) {
        // The first reason is kept.
        let _ = self.missing.set(error.to_string());
    }

    /// Returns the source's part in a query, for `explain`.
    pub(super) fn report(&self, selects: &[SelectRequest]) -> Vec<ClusterRead> {
        let was_read =
            self.is_alone || self.checked.lock().iter().any(|(_, verdict)| *verdict == Verdict::Read);
        let mut reads = self.source.report(selects);
        for read in &mut reads {
            read.left_out.take_if(|_| was_read && !self.source.clusters().is_empty());
            if let Some(reason) = self.missing.get() {
                let named = format!("cluster {}: ", quote(&read.name));
                read.missing = Some(reason.strip_prefix(&named).unwrap_or(reason).to_owned());
            }
        }
        reads
    }
}

/// Returns the warning for a source that could not confirm that it has no series.
fn unconfirmed_warning(prospect: Prospect, error: &StorageError) -> String {
    match prospect {
        Prospect::Unknown => format!(
            "a cluster whose labels are not known was left out, since the query names another one: set external_labels in its \
             entry ({error})"
        ),
        _ => format!(
            "a cluster was left out by its last known labels and times, which may have changed ({error})"
        ),
    }
}

/// Returns the request that finds series of any of the selections.
fn check_request(wanted: &[Selection]) -> LabelRequest {
    let hull = |a: TimeRange, b: TimeRange| TimeRange::new(a.start.min(b.start), a.end.max(b.end));
    let selectors = wanted.iter().map(|one| one.matchers.clone());
    let is_all = wanted.iter().any(|one| one.matchers.is_empty());
    LabelRequest {
        selectors: if is_all { Vec::new() } else { selectors.collect() },
        range: wanted.iter().map(|one| one.range).reduce(hull).unwrap_or(TimeRange::ALL),
        limit: Some(CHECK_SERIES_MAX),
    }
}

/// Returns whether a check of some selections holds for others.
fn covers(checked: &[Selection], wanted: &[Selection]) -> bool {
    wanted.iter().all(|one| {
        checked
            .iter()
            .any(|wider| wider.matchers == one.matchers && wider.range.intersect(&one.range) == one.range)
    })
}

/// Returns whether a matcher rejects an external label of `known`, and matches that of another cluster. An assumed
/// cluster may have series with any value, such as those of its spokes. So for such a cluster, the matcher must match
/// only values of known clusters. Any other cluster may have a new spoke, so the matcher must not spell out a value that
/// is neither a cluster's nor among [`FanOutOptions::further_values`].
fn asks_for_others(
    matchers: &[Matcher],
    known: &KnownCluster,
    all: &[HeldCluster],
    further_values: Option<&BTreeSet<String>>,
) -> bool {
    let takes_others = |matcher: &Matcher| {
        let values = || all.iter().filter_map(|other| other.external.get(&*matcher.name));
        let is_cluster = |one: &str| values().any(|value| value == one);
        let spelt = matcher.literal_values().filter(|_| !matcher.is_negative());
        if known.is_assumed() {
            return spelt.is_some_and(|spelt| spelt.into_iter().all(is_cluster));
        }
        // A pattern such as `eu-[0-9]` has literal values too, but does not say that they exist.
        let text = matcher.value.replace('\\', "");
        let is_unknown = |one: &str| {
            !one.is_empty()
                && text.contains(one)
                && !is_cluster(one)
                && further_values.is_some_and(|further| !further.contains(one))
        };
        values().any(|value| matcher.matches(value)) && !spelt.into_iter().flatten().any(is_unknown)
    };
    matchers.iter().any(|matcher| {
        known.external.get(&*matcher.name).is_some_and(|value| !matcher.matches(value))
            && takes_others(matcher)
    })
}

/// Returns whether matchers spell out the label `cluster`, or all external labels, of a cluster that `silent` cannot be a part of.
fn names_other_cluster(matchers: &[Matcher], silent: &KnownCluster, all: &[HeldCluster]) -> bool {
    let spells = |(name, value): (&String, &String)| {
        let is_it = |matcher: &Matcher| {
            matches!(matcher.op, MatchOp::Equal | MatchOp::Regex)
                && *matcher.name == **name
                && *matcher.value == **value
        };
        *value != silent.name && matchers.iter().any(is_it)
    };
    // A cluster with `since` has its past elsewhere, perhaps in the silent one.
    all.iter().filter(|other| other.since_ms.is_none() && !other.external.is_empty()).any(|other| {
        other.external.get_key_value("cluster").is_some_and(spells) || other.external.iter().all(spells)
    })
}

#[cfg(test)]
mod tests {
    use model::TimestampMs;

    use super::*;
    use crate::sources::known::Presence;

    #[test]
    fn a_query_is_about_others_only_if_it_names_their_labels() {
        let external = |cluster: &str| {
            [("cluster", cluster), ("env", "prod")]
                .map(|(name, value)| (name.to_owned(), value.to_owned()))
                .into()
        };
        let held =
            |cluster, since_ms| HeldCluster { external: external(cluster), since_ms, hidden_before_ms: None };
        let all = [held("eu", None), held("us", None), held("moved", Some(TimestampMs(5)))];
        let announced = KnownCluster { external: external("us"), ..KnownCluster::default() };
        let silent = KnownCluster { name: "us".to_owned(), ..KnownCluster::default() };
        let assumed =
            KnownCluster { presence: Presence::Assumed { reason: "gone".into() }, ..announced.clone() };
        let spokes = BTreeSet::from(["edge".to_owned()]);
        for (selector, when_announced, when_assumed, when_silent) in [
            (r#"cluster="eu""#, true, true, true),
            (r#"cluster=~"eu""#, true, true, true),
            (r#"cluster=~"(eu|moved)""#, true, true, false),
            (r#"cluster=~"eu|edge""#, true, false, false),
            (r#"cluster=~"eu|asia""#, false, false, false),
            (r#"cluster=~"e[uv]""#, true, false, false),
            (r#"cluster=~"e.*""#, true, false, false),
            (r#"cluster!="us""#, true, false, false),
            (r#"cluster="moved""#, true, true, false),
            (r#"cluster="us""#, false, false, false),
            (r#"cluster="pg-main""#, false, false, false),
            (r#"cluster=~".+""#, false, false, false),
            (r#"env="prod""#, false, false, false),
        ] {
            let expr = promql::parse(&format!("up{{{selector}}}")).expect("a selector");
            let matchers: Vec<Matcher> = expr.selectors().flatten().cloned().collect();
            let found = (
                asks_for_others(&matchers, &announced, &all, Some(&spokes)),
                names_other_cluster(&matchers, &silent, &all),
            );
            assert_eq!(found, (when_announced, when_silent), "{selector}");
            assert_eq!(asks_for_others(&matchers, &assumed, &all, Some(&spokes)), when_assumed, "{selector}");
        }
        let matchers = [Matcher::new(MatchOp::Regex, "cluster", "eu|asia").expect("compiles")];
        assert!(asks_for_others(&matchers, &announced, &all, None), "the querier above may know asia");
    }
}

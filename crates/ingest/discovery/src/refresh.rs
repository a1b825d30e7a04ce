//! Discoverers that search periodically.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::anyhow;
use config::secrets::SecretTexts;
use service::chain;

use crate::group::TargetGroup;
use crate::sink::DiscovererOutput;

/// The error for a refresh that takes too long.
const TOO_SLOW: &str = "no answer within the refresh interval, which limits the whole refresh: \
    if the source is large or throttles requests, raise refresh_interval";

/// Result of a search: target groups by part of the configuration, such as a name or service. A part with an error
/// keeps its earlier groups.
pub(crate) type FoundParts = BTreeMap<String, anyhow::Result<Vec<Arc<TargetGroup>>>>;

/// Searches for all targets once.
pub(crate) trait PeriodicDiscoverer {
    /// Returns the time between two refreshes.
    fn interval(&self) -> Duration;

    /// Returns the timeout of a refresh.
    fn timeout(&self) -> Duration {
        self.interval()
    }

    /// Returns all targets.
    ///
    /// # Errors
    /// The reason, when the whole search fails.
    fn discover(&mut self) -> impl Future<Output = anyhow::Result<FoundParts>> + Send;

    /// Returns the secrets of its last requests. The error about an answer that cannot be parsed may quote them.
    fn secrets(&self) -> SecretTexts {
        SecretTexts::default()
    }
}

/// Returns groups that are found together or not at all.
pub(crate) fn into_one_part(groups: Vec<Arc<TargetGroup>>) -> FoundParts {
    FoundParts::from([(String::new(), Ok(groups))])
}

/// Waits for a part, but not so long that the others are kept waiting until the end of the interval.
///
/// # Errors
/// With the part's own reason, or that it did not answer.
pub(crate) async fn in_time<T>(
    interval: Duration,
    part: impl Future<Output = anyhow::Result<T>>,
) -> anyhow::Result<T> {
    let response = tokio::time::timeout(interval.mul_f32(0.8), part).await;
    response.unwrap_or_else(|_| Err(anyhow!(TOO_SLOW)))
}

/// Refreshes until it is dropped.
pub(crate) async fn refresh(mut discoverer: impl PeriodicDiscoverer, sink: &mut DiscovererOutput) {
    let timeout = discoverer.timeout();
    sink.set_refresh_interval(discoverer.interval());
    let mut ticks = tokio::time::interval(discoverer.interval());
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut known = BTreeMap::new();
    loop {
        ticks.tick().await;
        match tokio::time::timeout(timeout, discoverer.discover()).await {
            Ok(Ok(parts)) => {
                let error =
                    replace(&mut known, parts).map(|error| discoverer.secrets().hide(&chain(&*error)));
                sink.publish(known.values().flatten().cloned().collect(), error.as_deref());
            }
            Ok(Err(error)) => sink.failed(&discoverer.secrets().hide(&chain(&*error))),
            Err(_) if timeout == discoverer.interval() => sink.failed(TOO_SLOW),
            Err(_) => sink.failed(&format!("no answer within {} s", timeout.as_secs_f64())),
        }
    }
}

/// Stores the found groups, and returns the error of the first part that failed.
fn replace(known: &mut BTreeMap<String, Vec<Arc<TargetGroup>>>, parts: FoundParts) -> Option<anyhow::Error> {
    let mut before = std::mem::take(known);
    let mut error = None;
    for (name, found) in parts {
        let groups = found.or_else(|reason| {
            error.get_or_insert(reason);
            before.remove(&name).ok_or(())
        });
        known.extend(groups.ok().map(|groups| (name, groups)));
    }
    error
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_slow_refresh_names_the_remedy() {
        let never = std::future::pending::<anyhow::Result<()>>();
        let error = in_time(Duration::ZERO, never).await.expect_err("it never ends");
        assert!(error.to_string().ends_with("raise refresh_interval"), "{error}");
    }

    #[test]
    fn a_part_that_fails_keeps_its_targets_and_the_others_change() {
        let group = |address: &str| {
            let targets = vec![model::LabelSet::from_pairs([("__address__", address)])];
            vec![Arc::new(TargetGroup { targets, ..TargetGroup::default() })]
        };
        let mut known = BTreeMap::new();
        let failed = || Err(anyhow!("refused"));
        for (parts, expected, error) in [
            ([("a", Ok(group("a:1"))), ("b", failed())], &["a:1"][..], true),
            ([("a", Ok(group("a:2"))), ("b", Ok(group("b:1")))], &["a:2", "b:1"], false),
            ([("a", failed()), ("b", Ok(group("b:2")))], &["a:2", "b:2"], true),
            ([("b", failed()), ("c", failed())], &["b:2"], true),
        ] {
            let parts = parts.into_iter().map(|(name, found)| (name.to_owned(), found)).collect();
            assert_eq!(replace(&mut known, parts).is_some(), error);
            let found: Vec<&str> =
                known.values().flatten().map(|group| group.targets[0].get("__address__")).collect();
            assert_eq!(found, expected);
        }
    }
}

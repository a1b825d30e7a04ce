//! Raises the alarms that follow from this process's own metrics and its disk. Nothing is scraped, stored or queried for them.

use std::collections::{BTreeMap, VecDeque};
use std::convert::Infallible;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use alerts::Alarm;
use service::ServiceContext;
use session::ClusterSession;

const CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// The counters of samples that are not stored or not forwarded, each with the labels of those of its series that are no loss.
const LOST_SAMPLES: [(&str, &[&str]); 6] = [
    ("norn_ingester_samples_total", &["result=\"accepted\"", "result=\"duplicate\""]),
    ("norn_push_samples_refused_total", &["reason=\"ha_standby\""]),
    ("norn_querier_pushes_refused_total", &[]),
    ("norn_scraper_samples_dropped_total", &[]),
    ("prometheus_remote_storage_samples_dropped_total", &[]),
    ("prometheus_remote_storage_samples_failed_total", &[]),
];
/// How many checks back losses are counted: two minutes.
const LOSS_WINDOW_CHECKS: usize = 12;
/// A few samples are refused whenever a target or a series changes hands. Losses raise the alarm if there are this many,
const LOSS_BURST: u64 = 1000;
/// or if the first and the last are this many checks apart.
const LOSS_SPREAD_CHECKS: usize = 5;

/// How long the oldest undelivered notification of an integration has been due.
const DELIVERY_DELAY: &str = "norn_alertmanager_delivery_delay_seconds";
const DELIVERY_DELAY_SECONDS_MAX: f64 = 60.0;

/// A disk is almost full when less than one in this many of its bytes are free,
const FREE_SHARE_MIN: u64 = 10;
/// and less than this: hours of writes of a large ingester.
const FREE_BYTES_MIN: u64 = 20 << 30;

/// Checks until shutdown. `disk` is the data directory of an ingester.
pub(crate) async fn run(
    context: ServiceContext,
    session: Arc<ClusterSession>,
    disk: Option<PathBuf>,
) -> Result<(), Infallible> {
    let check = |alarm| session.alarm_check(alarm, Duration::ZERO);
    let (mut samples, mut notifications) = (check(Alarm::SamplesDropped), check(Alarm::NotificationsFailing));
    let mut space = check(Alarm::DiskAlmostFull);
    let mut losses = RecentLosses::default();
    let watch = async {
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            let (metrics, disk) = (context.metrics().clone(), disk.clone());
            let read = service::blocking(move || (metrics.encode(), disk.as_deref().and_then(full_disk)));
            let Ok((metrics, full)) = read.await else { continue };
            samples.report(losses.update(&metrics));
            notifications.report(late_notifications(&metrics));
            space.report(full);
        }
    };
    context.shutdown().run_until_cancelled(watch).await;
    Ok(())
}

/// Returns the series of one metric, as text, with their values.
fn series_of<'a>(metrics: &'a str, name: &'a str) -> impl Iterator<Item = (&'a str, f64)> {
    let lines = metrics
        .lines()
        .filter(move |line| line.strip_prefix(name).is_some_and(|rest| rest.starts_with(['{', ' '])));
    lines.filter_map(|line| {
        line.rsplit_once(' ').and_then(|(series, value)| Some((series, value.parse().ok()?)))
    })
}

/// The samples that were lost between the last checks.
#[derive(Default)]
struct RecentLosses {
    totals: BTreeMap<String, u64>,
    /// For each check, the oldest first: the counters that rose, and by how much.
    rises: VecDeque<Vec<(String, u64)>>,
}

impl RecentLosses {
    fn update(&mut self, metrics: &str) -> Option<String> {
        let counters = LOST_SAMPLES.iter().flat_map(|(name, harmless)| {
            series_of(metrics, name)
                .filter(|(series, _)| !harmless.iter().any(|label| series.contains(label)))
        });
        let totals: BTreeMap<String, u64> =
            counters.map(|(series, total)| (series.to_owned(), total as u64)).collect();
        let rise = |(series, total): (&String, &u64)| {
            (series.clone(), total.saturating_sub(*self.totals.get(series).unwrap_or(&0)))
        };
        self.rises.push_back(totals.iter().map(rise).filter(|(_, rise)| *rise > 0).collect());
        self.totals = totals;
        if self.rises.len() > LOSS_WINDOW_CHECKS {
            self.rises.pop_front();
        }
        let first = self.rises.iter().position(|rises| !rises.is_empty())?;
        let last = self.rises.iter().rposition(|rises| !rises.is_empty())?;
        let mut sums: BTreeMap<&str, u64> = BTreeMap::new();
        for (series, rise) in self.rises.iter().flatten() {
            *sums.entry(series).or_default() += rise;
        }
        let (series, lost) = sums.into_iter().max_by_key(|(_, lost)| *lost)?;
        (lost >= LOSS_BURST || last - first >= LOSS_SPREAD_CHECKS)
            .then(|| format!("{series} rose by {lost} in two minutes"))
    }
}

fn late_notifications(metrics: &str) -> Option<String> {
    let (series, seconds) = series_of(metrics, DELIVERY_DELAY).max_by(|a, b| a.1.total_cmp(&b.1))?;
    let integration = &series[DELIVERY_DELAY.len()..];
    (seconds > DELIVERY_DELAY_SECONDS_MAX)
        .then(|| format!("a notification to {integration} has been due for {seconds:.0} seconds"))
}

fn full_disk(dir: &Path) -> Option<String> {
    let disk = rustix::fs::statvfs(dir).ok()?;
    lack_of_space(disk.f_bavail * disk.f_frsize, disk.f_blocks * disk.f_frsize)
        .map(|text| format!("{} {text}", dir.display()))
}

fn lack_of_space(free: u64, size: u64) -> Option<String> {
    (free < (size / FREE_SHARE_MIN).min(FREE_BYTES_MIN))
        .then(|| format!("has {} of {} MiB free", free >> 20, size >> 20))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns at which checks the alarm has a cause, given the total of refused samples at each.
    fn raised(totals: &[u64]) -> Vec<usize> {
        let mut losses = RecentLosses::default();
        let check = |(index, total): &(usize, &u64)| {
            let accepted = index * 100_000;
            let metrics = format!(
                "norn_ingester_samples_total{{result=\"accepted\"}} {accepted}\n\
                 norn_ingester_samples_total{{result=\"too_old\"}} {total}\n"
            );
            losses.update(&metrics).is_some()
        };
        totals.iter().enumerate().filter(check).map(|(index, _)| index).collect()
    }

    #[test]
    fn a_disk_is_almost_full_below_a_tenth_unless_that_is_plenty() {
        assert_eq!(lack_of_space(9 << 20, 100 << 20).as_deref(), Some("has 9 of 100 MiB free"));
        assert_eq!(lack_of_space(10 << 20, 100 << 20), None);
        assert_eq!(lack_of_space(50 << 30, 1000 << 30), None);
    }

    #[test]
    fn samples_that_remote_write_drops_raise_the_alarm() {
        let series = "prometheus_remote_storage_samples_dropped_total{remote_name=\"0\"}";
        let cause = RecentLosses::default().update(&format!("{series} 5000\n"));
        assert_eq!(cause, Some(format!("{series} rose by 5000 in two minutes")));
    }

    #[test]
    fn many_or_lasting_losses_raise_the_alarm() {
        assert_eq!(raised(&[0, 5, 9, 9, 9, 9, 9, 9]), [0; 0], "a target changed hands");
        assert_eq!(raised(&[0, 1, 1, 1, 1, 1, 1, 2]), [7], "one sample of each scrape");
        assert_eq!(raised(&[5000; 14]), (0..12).collect::<Vec<_>>());
    }
}

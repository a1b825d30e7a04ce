//! The progress of a long command, on standard error: a bar on a terminal, an occasional line elsewhere.

use std::time::Duration;

use indicatif::{ProgressBar, ProgressStyle};
use parking_lot::Mutex;

/// The minimum time between two lines.
const LINE_PAUSE: Duration = Duration::from_secs(10);

/// Counts samples, bytes, queries or evaluations up to a total, which is 0 if unknown.
pub(crate) struct Progress {
    bar: ProgressBar,
    unit: &'static str,
    /// Counted from the start.
    next_line: Mutex<Duration>,
}

impl Progress {
    pub(crate) fn for_samples(total: u64) -> Self {
        Self::new(total, "samples")
    }

    pub(crate) fn for_bytes(total: u64) -> Self {
        Self::new(total, "bytes")
    }

    pub(crate) fn for_queries(total: u64) -> Self {
        Self::new(total, "queries")
    }

    pub(crate) fn for_evaluations(total: u64) -> Self {
        Self::new(total, "evaluations")
    }

    fn new(total: u64, unit: &'static str) -> Self {
        let template = if total == 0 { "{wide_msg}" } else { "[{bar:30}] {wide_msg}" };
        let style = ProgressStyle::with_template(template).expect("both templates are valid");
        let bar = ProgressBar::new(total).with_style(style.progress_chars("=> "));
        Self { bar, unit, next_line: Mutex::new(LINE_PAUSE) }
    }

    /// Counts units that are done; `what` names the current piece of work.
    pub(crate) fn add(&self, count: u64, what: &str) {
        self.bar.inc(count);
        let elapsed = self.elapsed();
        let mut next_line = self.next_line.lock();
        if !self.bar.is_hidden() {
            self.bar.set_message(self.text(elapsed, what));
        } else if elapsed >= *next_line {
            *next_line = elapsed + LINE_PAUSE;
            eprintln!("{}", self.text(elapsed, what));
        }
    }

    /// Hides the bar while `print` writes lines.
    pub(crate) fn suspend<R>(&self, print: impl FnOnce() -> R) -> R {
        self.bar.suspend(print)
    }

    /// Removes the bar, as dropping it does.
    pub(crate) fn finish(&self) {
        self.bar.finish_and_clear();
    }

    pub(crate) fn elapsed(&self) -> Duration {
        self.bar.elapsed()
    }

    fn text(&self, elapsed: Duration, what: &str) -> String {
        let done = self.bar.position() as f64;
        let total = self.bar.length().filter(|total| *total > 0);
        let total = total.map(|total| format!(" of {}", short(total as f64))).unwrap_or_default();
        let rate = short(done / elapsed.as_secs_f64().max(1e-3));
        format!("{what}: {}{total} {}, {rate}/s", short(done), self.unit)
    }
}

/// Writes a number with three digits or so.
pub(crate) fn short(number: f64) -> String {
    let units = [(1e12, "T"), (1e9, "G"), (1e6, "M"), (1e3, "k")];
    match units.iter().find(|(unit, _)| number >= *unit) {
        Some((unit, letter)) => format!("{:.1}{letter}", number / unit),
        None => format!("{number:.0}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_has_count_total_and_rate() {
        assert_eq!([0.0, 999.0, 1234.0, 5.67e8, 2e13].map(short), ["0", "999", "1.2k", "567.0M", "20.0T"]);
        for (progress, expected) in [
            (Progress::for_samples(1000), "block a: 500 of 1.0k samples, 250/s"),
            (Progress::for_bytes(0), "block a: 500 bytes, 250/s"),
        ] {
            progress.add(500, "block a");
            assert_eq!(progress.text(Duration::from_secs(2), "block a"), expected);
        }
    }
}

//! `norn export`: exports a querier's samples, as OpenMetrics text or as blocks of Prometheus.
//!
//! 1. Requests the metric names; then each metric, window after window, by remote read ([`remote`]), so that only one window of
//!    one metric is in memory.
//! 2. [`openmetrics`] writes lines; or one block per window is written (crate `tsdb`).
//!
//! Any server that speaks Prometheus's remote read can be exported from. Series without a metric name are left out.
//! [`bucket`] needs no server: it writes the blocks of a bucket as one table.

mod bucket;
mod openmetrics;
mod remote;
mod rows;
mod table_file;

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, BufWriter, Read as _, Write};

use model::{BlockId, BlockRange, LabelSet, MatchOp, Matcher, Samples, TimeRange, TimestampMs, labels};
use server::client::ServerAddress;
use server::fatal::FatalError;
use storage::DownsampledSpan;
use tsdb::BlockWriter;

use crate::cli::{ExportBlocksFlags, ExportFlags, ExportTextFlags};
use crate::progress::Progress;
use crate::tools::table::time;
pub(crate) use bucket::table;
use openmetrics::WrittenCounts;
use remote::{ReadError, RemoteReadServer};

/// The length of the windows requested for text, ms; a window that is too large for the server is halved.
const TEXT_WINDOW_MS: i64 = 24 * 3_600_000;
/// A shorter window is not halved any more.
const WINDOW_MS_MIN: i64 = 60_000;

/// One export in progress.
struct RunningExport {
    server: RemoteReadServer,
    selectors: Vec<Vec<Matcher>>,
    range: TimeRange,
    progress: Progress,
    /// The times of the points that were intervals, if there were any.
    downsampled: Option<TimeRange>,
}

/// Writes OpenMetrics text.
///
/// # Errors
/// One line: the server does not answer, or the file cannot be written.
pub(crate) fn text(flags: &ExportTextFlags) -> Result<(), FatalError> {
    runtime()?.block_on(async {
        let mut export = RunningExport::new(&flags.from)?;
        let mut left = WrittenCounts::default();
        let mut write =
            |out: &mut dyn Write, metric: &[(LabelSet, Samples)]| openmetrics::write(out, metric, &mut left);
        match &flags.output {
            Some(file) => {
                let cannot =
                    |error: io::Error| FatalError::usage(format!("cannot write {}: {error}", file.display()));
                let mut out = BufWriter::new(File::create(file).map_err(cannot)?);
                export.write_text(&mut out, &mut write).await?;
                out.flush().map_err(cannot)?;
            }
            None => export.write_text(&mut BufWriter::new(io::stdout()), &mut write).await?,
        }
        export.progress.finish();
        export.warn_of_intervals();
        eprintln!("{left}, in {:.1} s", export.progress.elapsed().as_secs_f64());
        Ok(())
    })
}

/// Writes blocks of Prometheus.
///
/// # Errors
/// As [`text`].
pub(crate) fn blocks(flags: &ExportBlocksFlags) -> Result<(), FatalError> {
    runtime()?.block_on(async {
        let mut export = RunningExport::new(&flags.from)?;
        let cannot =
            |error: io::Error| FatalError::usage(format!("cannot write {}: {error}", flags.output.display()));
        fs::create_dir_all(&flags.output).map_err(cannot)?;
        let duration_ms = flags.block_duration.as_millis() as i64;
        let names = export.names().await?;
        let mut blocks = 0;
        let mut samples = 0;
        for window in windows(export.range, duration_ms) {
            // Blocks are aligned, as Prometheus's own are, even where less was asked for.
            let block = BlockRange::window_of(window.start, duration_ms);
            let to_error = |error: tsdb::TsdbError| FatalError::from_error("writing a block", &error);
            let id = random_id(block).map_err(cannot)?;
            let mut writer = BlockWriter::create(&flags.output, id, block).map_err(to_error)?;
            for name in &names {
                for (labels, samples) in export.metric(name, window).await? {
                    writer.add(&labels, &samples).map_err(to_error)?;
                }
            }
            if writer.samples() == 0 {
                drop(writer);
                fs::remove_dir_all(flags.output.join(id.to_string())).map_err(cannot)?;
                continue;
            }
            samples += writer.samples();
            let written = writer.finish().map_err(to_error)?;
            let stats = &written.meta.stats;
            export.progress.suspend(|| {
                println!(
                    "{}: {} series, {} samples",
                    written.dir.display(),
                    stats.num_series,
                    stats.num_samples
                );
            });
            blocks += 1;
        }
        export.progress.finish();
        export.warn_of_intervals();
        println!("{blocks} blocks, {samples} samples, in {:.1} s", export.progress.elapsed().as_secs_f64());
        Ok(())
    })
}

fn runtime() -> Result<tokio::runtime::Runtime, FatalError> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.map_err(|error| FatalError::failed(format!("cannot start the runtime: {error}")))
}

/// Cuts a closed range at the windows of a length.
fn windows(range: TimeRange, window_ms: i64) -> impl Iterator<Item = TimeRange> {
    let mut next = Some(range.start);
    std::iter::from_fn(move || {
        let start = next.filter(|start| *start <= range.end)?;
        let end = BlockRange::window_of(start, window_ms).end;
        next = (end > start).then_some(end);
        Some(TimeRange::new(start, (end - 1).min(range.end)))
    })
}

/// Returns the times that are those of intervals. Remote read does not mark them, but each is at the last millisecond of five
/// minutes, and no other sample is in these.
fn intervals_among(times: &[TimestampMs]) -> impl Iterator<Item = TimestampMs> {
    let interval_ms = DownsampledSpan::FINE_MS;
    let intervals = times.chunk_by(move |a, b| a.align_down(interval_ms) == b.align_down(interval_ms));
    intervals
        .map(|interval| interval[0])
        .filter(move |first_ms| first_ms.phase_ms(interval_ms) == interval_ms - 1)
}

fn widened(range: Option<TimeRange>, time_ms: TimestampMs) -> Option<TimeRange> {
    let TimeRange { start, end } = range.unwrap_or(TimeRange::new(time_ms, time_ms));
    Some(TimeRange::new(start.min(time_ms), end.max(time_ms)))
}

/// Makes a unique block name from the block's time and random bits.
fn random_id(range: BlockRange) -> io::Result<BlockId> {
    let mut bits = [0; 16];
    File::open("/dev/urandom")?.read_exact(&mut bits[6..])?;
    Ok(BlockId((range.end.0.max(0) as u128) << 80 | u128::from_be_bytes(bits)))
}

impl RunningExport {
    fn new(flags: &ExportFlags) -> Result<Self, FatalError> {
        let server = RemoteReadServer(ServerAddress::new(&flags.url, &flags.http)?.retrying_first_contact());
        let selector = |text: &String| {
            promql::parse_selector(text)
                .map_err(|error| FatalError::usage(format!("--match {text:?}: {error}")))
        };
        let selectors = flags.selectors.iter().map(selector).collect::<Result<_, _>>()?;
        let range = TimeRange::new(flags.start_ms, flags.end_ms);
        if range.is_empty() {
            return Err(FatalError::usage("--start is after --end: there is nothing between them"));
        }
        Ok(Self { server, selectors, range, progress: Progress::for_samples(0), downsampled: None })
    }

    /// Warns if the server had only downsampled data for some time.
    fn warn_of_intervals(&self) {
        if let Some(TimeRange { start, end }) = self.downsampled {
            eprintln!(
                "warning: from {} to {} only downsampled data is left, and only the last sample of each 5m or 1h was written; \
                 norn export parquet also writes count, sum, minimum and maximum",
                time(start),
                time(end)
            );
        }
    }

    /// Returns the names of the metrics in the range.
    async fn names(&self) -> Result<Vec<String>, FatalError> {
        self.server.metric_names(&self.selectors, self.range).await.map_err(|error| error.into_fatal())
    }

    async fn write_text(
        &mut self,
        out: &mut dyn Write,
        write: &mut impl FnMut(&mut dyn Write, &[(LabelSet, Samples)]) -> io::Result<()>,
    ) -> Result<(), FatalError> {
        let cannot = |error: io::Error| FatalError::failed(format!("cannot write: {error}"));
        for name in self.names().await? {
            for window in windows(self.range, TEXT_WINDOW_MS) {
                write(out, &self.metric(&name, window).await?).map_err(cannot)?;
            }
        }
        openmetrics::end(out).map_err(cannot)
    }

    /// Returns the series of a metric that any of the selectors matches, each once, by labels.
    async fn metric(&mut self, name: &str, range: TimeRange) -> Result<Vec<(LabelSet, Samples)>, FatalError> {
        let mut found: BTreeMap<LabelSet, Samples> = BTreeMap::new();
        let own = Matcher::new(MatchOp::Equal, labels::METRIC_NAME, name).expect("no pattern to compile");
        let with_name = |selector: &Vec<Matcher>| [&selector[..], std::slice::from_ref(&own)].concat();
        let selectors: Vec<Vec<Matcher>> = self.selectors.iter().map(with_name).collect();
        // The parts of the range that are still to be asked for, the earliest last.
        let mut parts = vec![range];
        while let Some(part) = parts.pop() {
            match self.server.read(&selectors, part).await {
                Ok(results) => {
                    let mut fresh: BTreeMap<LabelSet, Samples> = BTreeMap::new();
                    results.into_iter().flatten().for_each(|(labels, samples)| {
                        fresh.entry(labels).or_insert(samples);
                    });
                    for (labels, samples) in fresh {
                        self.progress.add(samples.len() as u64, name);
                        self.downsampled =
                            intervals_among(&samples.timestamps).fold(self.downsampled, widened);
                        found.entry(labels).or_default().extend_from(&samples, 0..samples.len());
                    }
                }
                Err(ReadError::TooMuch(_)) if part.end - part.start > WINDOW_MS_MIN => {
                    let middle = part.start + (part.end - part.start) / 2;
                    parts.push(TimeRange::new(middle + 1, part.end));
                    parts.push(TimeRange::new(part.start, middle));
                }
                Err(error) => return Err(error.into_fatal()),
            }
        }
        Ok(found.into_iter().collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn windows_are_aligned_and_leave_nothing_out() {
        let found: Vec<_> = windows(TimeRange::from_ms(-5, 205), 100).collect();
        let expected = [(-5, -1), (0, 99), (100, 199), (200, 205)];
        assert_eq!(found, expected.map(|(start, end)| TimeRange::from_ms(start, end)));
        assert_eq!(windows(TimeRange::from_ms(7, 7), 100).count(), 1);
    }
}

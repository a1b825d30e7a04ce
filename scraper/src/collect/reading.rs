//! Converts one body to samples, entry by entry, using the state of earlier scrapes.

use std::sync::Arc;
use std::time::{Duration, Instant};

use model::samples::SampleValue;
use model::{Exemplar, FloatHistogram, LabelSetBuilder, MetricType, TimestampMs};
use scrape::classic::{ClassicPart, whole_labels};
use scrape::{
    CreatedLines, ExposedSample, ExpositionEntry, ExpositionFormat, ExpositionParser, HistogramForm,
    SampleExemplar,
};
use writer::{AppendData, HandleExemplar, HandleSample, SeriesHandle, TextSharing, WideValue};

use crate::ScraperError;
use crate::collect::conversion::{ConvertedHistogram, ConvertedSeries, HistogramAssembly, HistogramPart};
use crate::collect::labelling::series_labels;
use crate::collect::{ScrapeCounts, TargetMemory};
use crate::series_cache::{LineId, LineOccurrence, LineSeries};
use crate::target::ScrapeTarget;
use crate::target_loop::report::REPORT_SAMPLES_MAX;

/// Maximum number of samples per scrape, whatever the job allows: limits the effect of a malicious target.
const SAMPLES_MAX: u64 = 4_000_000;
/// Maximum memory for the native histograms and exemplars of a scrape: a bucket of one byte in a body takes eight.
pub(crate) const VALUE_BYTES_MAX: usize = 256 << 20;
/// The work between checks whether reading takes too long, in bytes of series keys and exemplars. A count of entries
/// would not do: one with a thousand long labels takes milliseconds.
const LOOK_WORK_BYTES: usize = 256 << 10;
/// The work that any entry counts as, so that at most 4,096 lie between two checks.
const ENTRY_WORK_BYTES: usize = 64;
/// Lines with longer keys are always parsed. The expected key is copied for each entry before its line, however short that entry is.
const EXPECTED_KEY_BYTES_MAX: usize = 4096;

/// State while reading one body.
pub(crate) struct BodyReader<'a> {
    target: &'a ScrapeTarget,
    /// The scrape's timestamp, ms.
    time_ms: TimestampMs,
    known: &'a mut TargetMemory,
    pub(crate) collected: AppendData,
    pub(crate) counts: ScrapeCounts,
    pub(crate) created: CreatedLines,
    /// Name of the family in the last `TYPE` line, if it is a classic histogram to be converted.
    converted: String,
    conversion: HistogramAssembly,
    sharing: TextSharing,
    /// What is left of [`VALUE_BYTES_MAX`].
    value_bytes_left: usize,
}

impl<'a> BodyReader<'a> {
    pub(crate) fn new(target: &'a ScrapeTarget, time_ms: TimestampMs, known: &'a mut TargetMemory) -> Self {
        Self {
            target,
            time_ms,
            known,
            collected: AppendData::default(),
            counts: ScrapeCounts::default(),
            created: CreatedLines::Series,
            converted: String::new(),
            conversion: HistogramAssembly::default(),
            sharing: TextSharing::new(&target.labels),
            value_bytes_left: VALUE_BYTES_MAX,
        }
    }

    /// Reads a complete body. After an error the counts include everything before it.
    pub(crate) fn read(&mut self, format: ExpositionFormat, body: &[u8]) -> Result<(), ScraperError> {
        self.collected.samples.reserve(self.known.series.len() + REPORT_SAMPLES_MAX);
        let histograms = match &self.target.histograms {
            rules if !rules.native => HistogramForm::Classic,
            rules if rules.always_classic => HistogramForm::Both,
            _ => HistogramForm::Native,
        };
        let mut parser = ExpositionParser::with_created(format, histograms, self.created, body);
        let began = Instant::now();
        let mut work_bytes = 0;
        let mut expected_key = Vec::new();
        loop {
            work_bytes += ENTRY_WORK_BYTES;
            if work_bytes >= LOOK_WORK_BYTES {
                work_bytes = 0;
                if began.elapsed() > Duration::from_millis(self.target.timeout_ms) {
                    return Err(ScraperError::TooSlow);
                }
            }
            if let Some((line, sample)) = self.read_expected(&mut parser, &mut expected_key) {
                self.add(line, sample, Vec::new())?;
                continue;
            }
            match parser.next_entry()? {
                None => break,
                Some(ExpositionEntry::Sample(sample)) => {
                    work_bytes += parser.series().len();
                    if let Some(line) = self.line(&parser)? {
                        let exemplars = parser.exemplars();
                        work_bytes += exemplar_bytes(&exemplars);
                        self.add(line, sample, exemplars)?;
                    }
                }
                Some(entry) => self.note(&entry)?,
            }
        }
        self.finish_conversion()?;
        let limit = self.target.job.limits.samples;
        if limit > 0 && self.counts.kept > limit { Err(ScraperError::SampleLimit) } else { Ok(()) }
    }

    /// Reads the next entry if it is a plain sample of the line that followed in the last scrape. `key` is a buffer to reuse.
    #[inline]
    fn read_expected(
        &self,
        parser: &mut ExpositionParser<'_>,
        key: &mut Vec<u8>,
    ) -> Option<(LineId, ExposedSample)> {
        let (line, parts) = self.known.series.expected()?;
        if parts.iter().map(|part| part.len()).sum::<usize>() > EXPECTED_KEY_BYTES_MAX {
            return None;
        }
        key.clear();
        for part in parts {
            key.extend_from_slice(part);
        }
        Some((line, parser.next_sample_of(key)?))
    }

    fn note(&mut self, entry: &ExpositionEntry<'_>) -> Result<(), ScraperError> {
        self.known.families.note(entry);
        if let ExpositionEntry::Type { family, metric_type } = entry
            && self.target.histograms.classic_to_custom
        {
            self.finish_conversion()?;
            self.converted.clear();
            self.converted.push_str(if *metric_type == MetricType::Histogram { family } else { "" });
        }
        Ok(())
    }

    /// Returns the cache line of the last sample; adds it if new. `None` if the sample limit leaves no room for a new
    /// one.
    fn line(&mut self, parser: &ExpositionParser<'_>) -> Result<Option<LineId>, ScraperError> {
        let key = parser.series();
        if let Some(line) = self.known.series.find(key) {
            return Ok(Some(line));
        }
        if self.known.series.room().is_full() {
            if !self.converted.is_empty() {
                return Err(ScraperError::NoRoomForSeries);
            }
            self.counts.scraped += 1;
            self.counts.left_out += 1;
            return Ok(None);
        }
        if let Some(name) = parser.repeated_label() {
            return Err(ScraperError::Labels(format!("label name {name:?} is not unique: invalid sample")));
        }
        let labels = parser.labels()?;
        let part = if parser.is_beside_native() { None } else { self.part(&labels)? };
        let LineSeries { series, is_dropped, .. } = match part {
            Some(_) if !self.target.histograms.always_classic => LineSeries::default(),
            _ => self.make_handle(labels, key)?,
        };
        let limit = self.target.job.limits.samples;
        if self.is_full() || limit > 0 && self.conversion.count_kept() > limit {
            self.counts.scraped += 1;
            self.counts.kept += u64::from(series.is_some());
            return Ok(None);
        }
        self.counts.added += u64::from(series.is_some());
        Ok(Some(self.known.series.insert(key, LineSeries { series, part, is_dropped })))
    }

    /// Makes the handle of a new series from its exposed labels, unless metric relabelling or `norn.dropped_series` drops it.
    fn make_handle(&mut self, exposed: LabelSetBuilder, key: &[u8]) -> Result<LineSeries, ScraperError> {
        let Some(labels) = series_labels(exposed, self.target)? else { return Ok(LineSeries::default()) };
        let is_dropped = self.known.dropped_series.drops(|name| labels.get(name));
        let series = (!is_dropped).then(|| SeriesHandle::scraped(&labels, key, &mut self.sharing));
        Ok(LineSeries { series, part: None, is_dropped })
    }

    /// Returns which part of a converted histogram a new series is, if any.
    fn part(&mut self, labels: &LabelSetBuilder) -> Result<Option<Arc<HistogramPart>>, ScraperError> {
        if self.converted.is_empty() {
            return Ok(None);
        }
        let Some(part) = ClassicPart::from_labels(labels, &self.converted) else { return Ok(None) };
        let mut labels = labels.clone();
        whole_labels(&mut labels, &self.converted);
        let key = ConvertedSeries::key_of(labels.build().as_bytes());
        let whole = match self.conversion.present(&key) {
            Some(whole) => whole.clone(),
            None => {
                let LineSeries { series, is_dropped, .. } = self.make_handle(labels, &key)?;
                let mut whole = ConvertedSeries::new(key, series);
                whole.is_dropped = is_dropped;
                Arc::new(whole)
            }
        };
        Ok(Some(Arc::new(HistogramPart { part, whole })))
    }

    fn add(
        &mut self,
        line: LineId,
        sample: ExposedSample,
        exemplars: Vec<SampleExemplar>,
    ) -> Result<(), ScraperError> {
        let job = &self.target.job;
        let time_ms = sample.time_ms.filter(|_| job.honor_timestamps);
        let is_timed = time_ms.is_some() && !job.track_timestamps_staleness;
        let (LineSeries { series, part, is_dropped }, occurrence) = self.known.series.touch(line, is_timed);
        // Counted here, since those of a converted histogram pile up before it is pushed.
        if !exemplars.is_empty() && (series.is_some() || part.is_some()) {
            self.take_value_bytes(exemplar_bytes(&exemplars))?;
        }
        if part.is_none() && !self.conversion.is_empty() {
            self.finish_conversion()?;
        }
        if let (Some(part), SampleValue::Float(value)) = (&part, &sample.value) {
            self.conversion.add(part, *value, time_ms, sample.start_ms, exemplars.clone());
            if !self.target.histograms.always_classic {
                return Ok(());
            }
        }
        self.counts.scraped += 1;
        self.counts.dropped += u64::from(is_dropped);
        let Some(series) = series else { return Ok(()) };
        self.push(line, occurrence, series, ExposedSample { time_ms, ..sample }, exemplars)
    }

    /// Adds the histograms that were assembled, each as a separate sample.
    fn finish_conversion(&mut self) -> Result<(), ScraperError> {
        self.conversion.take().try_for_each(|converted| self.push_converted(converted))
    }

    fn push_converted(&mut self, converted: ConvertedHistogram) -> Result<(), ScraperError> {
        let ConvertedHistogram { whole, histogram, time_ms, start_ms, exemplars } = converted;
        self.counts.scraped += 1;
        self.counts.dropped += u64::from(whole.is_dropped);
        let Some(series) = whole.series.clone() else { return Ok(()) };
        let line = self.known.series.find(&whole.key).unwrap_or_else(|| {
            self.counts.added += 1;
            self.known
                .series
                .insert(&whole.key, LineSeries { series: Some(series.clone()), ..LineSeries::default() })
        });
        let is_timed = time_ms.is_some() && !self.target.job.track_timestamps_staleness;
        let (_, occurrence) = self.known.series.touch(line, is_timed);
        let value = SampleValue::Histogram(Arc::new(histogram));
        self.push(line, occurrence, series, ExposedSample { value, time_ms, start_ms }, exemplars)
    }

    /// Adds a sample, within the limits of the job.
    fn push(
        &mut self,
        line: LineId,
        occurrence: LineOccurrence,
        series: SeriesHandle,
        sample: ExposedSample,
        exemplars: Vec<SampleExemplar>,
    ) -> Result<(), ScraperError> {
        let is_full = self.is_full();
        self.counts.kept += 1;
        if self.counts.kept > SAMPLES_MAX {
            return Err(ScraperError::SampleLimit);
        }
        if is_full {
            return Ok(());
        }
        if occurrence == LineOccurrence::Again && sample.time_ms.is_none() {
            self.counts.repeated += 1;
            return Ok(());
        }
        let time_ms = sample.time_ms.unwrap_or(self.time_ms);
        if !exemplars.is_empty() && self.known.series.note_exemplars(line, &exemplars) {
            self.collected.exemplars.extend(exemplars.into_iter().map(|exemplar| {
                let time_ms = exemplar.time_ms.unwrap_or(time_ms);
                let exemplar = Exemplar { labels: exemplar.labels, value: exemplar.value, time_ms };
                HandleExemplar { series: series.clone(), exemplar }
            }));
        }
        let start_ms = sample.start_ms;
        let (value, histogram) = match sample.value {
            SampleValue::Float(value) => (value, None),
            SampleValue::Histogram(histogram) => {
                let histogram = self.within_limits(histogram)?;
                self.take_value_bytes(histogram_bytes(&histogram))?;
                (0.0, Some(histogram))
            }
        };
        let is_wide = start_ms != TimestampMs::ZERO || histogram.is_some();
        let wide = is_wide.then(|| Box::new(WideValue { start_ms, histogram, ..WideValue::default() }));
        self.collected.samples.push(HandleSample { series, time_ms, value, wide });
        Ok(())
    }

    fn take_value_bytes(&mut self, bytes: usize) -> Result<(), ScraperError> {
        self.value_bytes_left =
            self.value_bytes_left.checked_sub(bytes).ok_or(ScraperError::ValuesTooLarge)?;
        Ok(())
    }

    /// Returns whether the sample limit is reached: further samples are only counted.
    fn is_full(&self) -> bool {
        let limit = self.target.job.limits.samples;
        limit > 0 && self.counts.kept >= limit
    }

    /// Reduces the resolution of a histogram until it fits the limits of the job.
    fn within_limits(&self, histogram: Arc<FloatHistogram>) -> Result<Arc<FloatHistogram>, ScraperError> {
        let rules = &self.target.histograms;
        let is_fine = |histogram: &FloatHistogram| {
            rules.buckets_max == 0 || histogram.buckets_len() as u64 <= rules.buckets_max
        };
        if is_fine(&histogram) && (histogram.schema <= rules.schema_max || histogram.uses_custom_buckets()) {
            return Ok(histogram);
        }
        let mut histogram = Arc::unwrap_or_clone(histogram);
        histogram.reduce_resolution(rules.schema_max);
        while !is_fine(&histogram) {
            if histogram.schema <= model::histogram::EXPONENTIAL_SCHEMA_MIN {
                return Err(ScraperError::BucketLimit);
            }
            histogram.reduce_resolution(histogram.schema - 1);
        }
        Ok(Arc::new(histogram))
    }
}

/// Returns the memory that a histogram takes, with the room of buckets that were removed from it.
fn histogram_bytes(histogram: &FloatHistogram) -> usize {
    let sides = [&histogram.positive_buckets, &histogram.negative_buckets];
    let spare: usize = sides.iter().map(|buckets| buckets.capacity() - buckets.len()).sum();
    histogram.size_bytes() + spare * size_of::<f64>()
}

/// Returns the memory that exemplars take once they are collected.
fn exemplar_bytes(exemplars: &[SampleExemplar]) -> usize {
    exemplars.iter().map(|exemplar| size_of::<HandleExemplar>() + exemplar.labels.as_bytes().len()).sum()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::series_cache::series_room::SeriesRoom;
    use crate::target_list::ListMaker;

    /// Returns a target that is never asked, and its state at the start of a scrape.
    fn target() -> (ScrapeTarget, Box<TargetMemory>) {
        let text = "scrape_configs: [{job_name: j, scrape_native_histograms: true, static_configs: [{targets: ['t:1']}]}]";
        let sources = config::ValueSources { base_dir: std::path::Path::new(""), variable: &|_| None };
        let config = discovery::Config::parse(text, sources).expect("a configuration");
        let jobs: Vec<_> = config.scrape_configs.into_iter().map(Arc::new).collect();
        let target = ListMaker::default().make(&jobs, |_| discovery::FoundTargets::Waiting).targets.remove(0);
        let mut known = TargetMemory::new(SeriesRoom::new(usize::MAX));
        known.series.begin();
        known.families.begin();
        (ScrapeTarget::clone(&target), known)
    }

    #[test]
    fn the_timeout_is_noticed_after_few_large_series() {
        let (mut target, mut known) = target();
        target.timeout_ms = 0;
        let value = "x".repeat(100_000);
        let body = format!(
            "# TYPE h histogram\nh{{a=\"{value}\"}} {{count:0,sum:0,bucket:[1:0,2:0,+Inf:0]}}\n# EOF\n"
        );
        let mut reader = BodyReader::new(&target, TimestampMs(1), &mut known);
        let read = reader.read(ExpositionFormat::OpenMetrics2, body.as_bytes());
        assert!(matches!(read, Err(ScraperError::TooSlow)), "{read:?}");
    }

    #[test]
    fn histograms_and_exemplars_share_a_budget() {
        let native = |buckets: usize| {
            let counts = vec!["1"; buckets].join(",");
            format!(
                "# TYPE h histogram\nh {{count:{buckets},sum:1,schema:0,zero_threshold:0,zero_count:0,\
                 positive_spans:[0:{buckets}],positive_buckets:[{counts}]}}\n# EOF\n"
            )
        };
        let exemplars = |count: usize| format!("m 1{}\n# EOF\n", " # {} 1 1".repeat(count));
        for (body, fits) in
            [(native(2), true), (native(500), false), (exemplars(2), true), (exemplars(500), false)]
        {
            let (target, mut known) = target();
            let mut reader = BodyReader::new(&target, TimestampMs(1), &mut known);
            reader.value_bytes_left = 2000;
            let read = reader.read(ExpositionFormat::OpenMetrics2, body.as_bytes());
            assert!(
                matches!((&read, fits), (Ok(()), true) | (Err(ScraperError::ValuesTooLarge), false)),
                "{read:?} {body}"
            );
        }
    }

    #[test]
    fn a_histogram_is_converted_although_its_series_are_not_adjacent() {
        let (mut target, mut known) = target();
        target.histograms.classic_to_custom = true;
        let body = "# TYPE h histogram\nh_bucket{a=\"1\",le=\"+Inf\"} 2\nh_bucket{a=\"2\",le=\"+Inf\"} 3\n\
                    h_count{a=\"1\"} 2\nh_count{a=\"2\"} 3\nh_sum{a=\"1\"} 600\nh_sum{a=\"2\"} 7\n";
        // The second scrape finds its lines in the cache.
        for _ in 0..2 {
            let mut reader = BodyReader::new(&target, TimestampMs(1), &mut known);
            reader.read(ExpositionFormat::Text, body.as_bytes()).expect("a valid body");
            let histograms =
                reader.collected.samples.iter().filter_map(|sample| sample.wide.as_ref()?.histogram.as_ref());
            let found: Vec<_> = histograms.map(|histogram| (histogram.count, histogram.sum)).collect();
            assert_eq!((found, reader.counts.repeated), (vec![(2.0, 600.0), (3.0, 7.0)], 0));
            known.series.end_good();
            known.series.begin();
        }
    }

    #[test]
    fn a_series_is_kept_once() {
        let (target, mut known) = target();
        let mut reader = BodyReader::new(&target, TimestampMs(1), &mut known);
        reader.read(ExpositionFormat::OpenMetrics2, b"m{job=\"own\"} 1\n# EOF\n").expect("a valid body");
        let series = reader.collected.samples.remove(0).series;
        assert_eq!(series.labels().to_string(), r#"m{exported_job="own", instance="t:1", job="j"}"#);
        assert!(series.labels().unshared_bytes() > 0, "nothing keeps the whole labels");
        known.series.end_good();
        known.series.begin();
        let (_, key) = known.series.expected().expect("the line is cached");
        assert!(std::ptr::eq(key[1], series.key_parts()[1]), "the cache has no copy of the key");
    }

    #[test]
    fn similar_series_share_their_keys_and_are_recognised_in_any_order() {
        let (target, mut known) = target();
        let pod = "p".repeat(60);
        let mut scrape = |numbers: Vec<u32>| {
            let lines: Vec<String> =
                numbers.iter().map(|n| format!("m{{n=\"{n}\",pod=\"{pod}\"}} {n}\n")).collect();
            let body = lines.concat();
            let mut reader = BodyReader::new(&target, TimestampMs(1), &mut known);
            reader.read(ExpositionFormat::Text, body.as_bytes()).expect("a valid body");
            assert_eq!(reader.collected.samples.len(), numbers.len());
            for sample in &reader.collected.samples {
                assert_eq!(sample.series.labels().get("n").parse::<f64>(), Ok(sample.value));
                assert!(sample.value < 1.0 || sample.series.key_parts()[1].len() <= 2);
            }
            let added = reader.counts.added;
            let vanished = known.series.end_good().len();
            known.series.begin();
            (added, vanished)
        };
        assert_eq!(scrape((0..100).collect()), (100, 0));
        assert_eq!(scrape((0..100).collect()), (0, 0));
        assert_eq!(scrape((90..100).rev().collect()), (0, 90));
        assert_eq!(scrape(vec![95, 91, 99]), (0, 7));
    }
}

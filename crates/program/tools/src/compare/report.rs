//! What a comparison found: differences by their likely cause, and what could not be compared.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Write};

use clap::ValueEnum as _;
use serde::Serialize;
use serde_json::{Value, json};

use super::servers::FailedRequest;
use crate::cli::CompareCheck;
use crate::tools::table::TextTable;

/// How many lines of a group the text shows. JSON has all.
const LINES_SHOWN_MAX: usize = 10;
/// How much of a line the text shows.
const LINE_CHARS_MAX: usize = 300;

/// The likely cause of a difference, the worst first: lost data, missed alerts, lost history, other answers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Cause {
    JobMissing,
    TargetMissing,
    TargetDown,
    SeriesMissing,
    SamplesMissing,
    RetentionShorter,
    ConfigNotApplied,
    OutputsDiffer,
    DeliveryFails,
    SentTwice,
    NeedsOld,
    RuleMissing,
    RuleFails,
    RuleDiffers,
    RuleDoubled,
    ExternalLabelsDiffer,
    AlertsDiffer,
    HistoryHole,
    HistoryShort,
    HistoryDiffers,
    LabelsDiffer,
    SeriesAdded,
    TargetDoubled,
    ScrapeDiffers,
    RequestFails,
    IntervalDiffers,
    RuleIntervalDiffers,
    SettingDiffers,
    NeedsAsCluster,
    RecordedDiffers,
    AnswersDiffer,
    EndsWithOld,
    OnlyInNew,
}

impl Cause {
    /// Returns whether it counts against the move.
    pub(super) fn counts(self) -> bool {
        !matches!(self, Self::EndsWithOld | Self::OnlyInNew)
    }

    /// Returns what is wrong, and where to look.
    fn advice(self) -> &'static str {
        match self {
            Self::JobMissing => "NEW lacks jobs: check scrape_configs, and the selectors of monitors",
            Self::TargetMissing => "NEW lacks targets: check discovery, its rights, and relabel_configs",
            Self::TargetDown => "NEW cannot scrape targets: check credentials, limits and network policies",
            Self::SeriesMissing => {
                "NEW lacks series: check metric_relabel_configs, limits, and who pushes them"
            }
            Self::SamplesMissing => {
                "NEW lacks samples: check its push rules and limits, then run norn admin resend"
            }
            Self::OutputsDiffer => {
                "Other systems are connected differently: copy alerting, remote_write and remote_read, or give --skip=outputs"
            }
            Self::ConfigNotApplied => {
                "NEW does not run with its file: see its log, then reload or restart it"
            }
            Self::DeliveryFails => "NEW cannot deliver: see its log, and check addresses and credentials",
            Self::SentTwice => {
                "Both send the same series, which gives false counter resets: stop one of them"
            }
            Self::NeedsOld => "NEW still needs OLD: point these jobs and clients at NEW, or remove them",
            Self::HistoryDiffers => {
                "NEW has other history: check the import's directory and --label, delete what is wrong, and import again"
            }
            Self::RuleMissing => "NEW has not loaded rules: check rule_files, and its log",
            Self::RuleFails => "Rules fail in NEW: see their errors",
            Self::RuleDiffers => "Rules are defined differently: check the versions of their files",
            Self::AlertsDiffer => "Other alerts fire: if one has just ended, compare again",
            Self::HistoryHole => "The history of NEW has holes: import again, with --again after a delete",
            Self::HistoryShort => "The history of NEW begins later: import, and check its retention",
            Self::LabelsDiffer => "Labels differ: check relabeling and honor_labels, or give --ignore-label",
            Self::SeriesAdded => {
                "NEW has more targets or series in the same job, which sums will count: check relabeling and honor_labels"
            }
            Self::RequestFails => "NEW fails where OLD answers: check its limits and feature flags",
            Self::IntervalDiffers => "Scrape intervals differ: check global.scrape_interval and the jobs",
            Self::AnswersDiffer => {
                "Answers differ: import what NEW lacks of --range and of their windows, or shorten --range"
            }
            Self::RetentionShorter => "NEW keeps samples for less time: raise its retention",
            Self::RuleDoubled => "NEW has more rules of one name: remove the surplus from its rule files",
            Self::ExternalLabelsDiffer => {
                "External labels differ, so alerts would page again: copy global.external_labels, or give --ignore-label"
            }
            Self::TargetDoubled => "NEW scrapes targets twice, which sums will count: remove one of the jobs",
            Self::ScrapeDiffers => "Targets are scraped differently: copy their params and scrape_timeout",
            Self::RuleIntervalDiffers => {
                "Rules have other intervals: copy global.evaluation_interval and those of the groups"
            }
            Self::SettingDiffers => "Settings differ: give NEW the values of OLD",
            Self::NeedsAsCluster => {
                "External labels change these answers: add as_cluster to the data source, and give --as-cluster"
            }
            Self::RecordedDiffers => {
                "Recorded series differ: import again, or run norn backfill --replace for that time"
            }
            Self::EndsWithOld => {
                "These come from the job that scrapes OLD itself, which does not count as a difference"
            }
            Self::OnlyInNew => "Only NEW has these, which does not count as a difference",
        }
    }
}

/// The outcome of a whole comparison.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Verdict {
    Same,
    Different,
    /// No difference was found, but something that matters is unknown, or there was nothing to compare.
    Incomplete,
}

#[derive(Debug, Serialize)]
struct ReportLine {
    check: CompareCheck,
    subject: String,
    detail: String,
}

#[derive(Clone, Copy, Debug, Default, Serialize)]
struct CheckTally {
    same: usize,
    differences: usize,
    not_compared: usize,
}

/// The queries of one of the user's files.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub(super) struct FileTally {
    pub(super) queries: usize,
    pub(super) compared: usize,
}

/// The results of all checks so far.
#[derive(Debug, Default)]
pub(super) struct ComparisonReport {
    groups: BTreeMap<Cause, Vec<ReportLine>>,
    not_compared: Vec<ReportLine>,
    tallies: BTreeMap<CompareCheck, CheckTally>,
    /// Why the comparison cannot pass: the first thing that matters and is unknown.
    unknown: Option<String>,
    /// By their paths.
    pub(super) files: BTreeMap<String, FileTally>,
    /// The names of the old server's recording rules.
    pub(super) recorded_metrics: BTreeSet<String>,
    /// The metrics that only the old server exports about itself.
    pub(super) ending_metrics: BTreeSet<String>,
    /// The jobs of which both servers scrape a target.
    pub(super) shared_jobs: BTreeSet<String>,
    /// The causes of differences that later checks will meet again, by the name of the job.
    pub(super) blamed_jobs: BTreeMap<String, Cause>,
    /// The same by the name of a metric or an alert, and then by job. An empty job stands for all.
    blamed_names: BTreeMap<String, BTreeMap<String, Cause>>,
}

impl ComparisonReport {
    pub(super) fn add_same(&mut self, check: CompareCheck, count: usize) {
        self.tallies.entry(check).or_default().same += count;
    }

    pub(super) fn add_difference(
        &mut self,
        check: CompareCheck,
        cause: Cause,
        subject: &str,
        detail: String,
    ) {
        self.tallies.entry(check).or_default().differences += usize::from(cause.counts());
        self.groups.entry(cause).or_default().push(ReportLine { check, subject: subject.to_owned(), detail });
    }

    pub(super) fn add_not_compared(&mut self, check: CompareCheck, subject: &str, reason: &str) {
        self.tallies.entry(check).or_default().not_compared += 1;
        self.not_compared.push(ReportLine { check, subject: subject.to_owned(), detail: reason.to_owned() });
    }

    /// Notes something that was not compared, and without which the comparison does not pass.
    pub(super) fn add_unknown(&mut self, check: CompareCheck, subject: &str, reason: &str) {
        self.unknown.get_or_insert_with(|| format!("{subject}: {reason}"));
        self.add_not_compared(check, subject, reason);
    }

    pub(super) fn add_failure(&mut self, check: CompareCheck, subject: &str, failure: FailedRequest) {
        match failure {
            // Some servers have no targets or rules, and no route for them.
            FailedRequest::New(error) if error.status == Some(404) => {
                self.add_not_compared(check, subject, &error.text)
            }
            FailedRequest::New(error) => self.add_difference(check, Cause::RequestFails, subject, error.text),
            FailedRequest::Old(error) => {
                // Nobody can rely on a request that the old server refuses. After other failures its answer is unknown.
                let reason = format!("OLD fails: {}", error.text);
                match error.status {
                    Some(400 | 404 | 422) => self.add_not_compared(check, subject, &reason),
                    _ => self.add_unknown(check, subject, &reason),
                }
            }
        }
    }

    /// Notes the cause of a difference in a metric or an alert; `job` is empty if it concerns all jobs.
    pub(super) fn blame_name(&mut self, name: &str, job: &str, cause: Cause) {
        self.blamed_names.entry(name.to_owned()).or_default().entry(job.to_owned()).or_insert(cause);
    }

    /// Returns the cause of something that only NEW has: what an earlier check has found for its names or its job, or else `own`.
    pub(super) fn cause_of_addition(&self, own: Cause, job: &str, names: &[&str]) -> Cause {
        let blamed = || names.iter().filter_map(|name| self.blamed_names.get(*name));
        let of_all_jobs = blamed().filter_map(|jobs| jobs.get("")).min();
        // A result without a job may be a sum over all of them.
        let of_series = blamed().flatten().filter(|(other, _)| job.is_empty() || *other == job);
        let of_series = of_series.map(|(_, cause)| cause).min();
        of_all_jobs.or(self.blamed_jobs.get(job)).or(of_series).copied().unwrap_or(own)
    }

    /// The same for any other difference, which an addition to NEW does not excuse.
    pub(super) fn cause_of_change(&self, own: Cause, job: &str, names: &[&str]) -> Cause {
        match self.cause_of_addition(own, job, names) {
            Cause::OnlyInNew => own,
            cause => cause,
        }
    }

    pub(super) fn ends_with_old(&self, job: &str, names: &[&str]) -> bool {
        self.cause_of_addition(Cause::OnlyInNew, job, names) == Cause::EndsWithOld
    }

    pub(super) fn verdict(&self) -> Verdict {
        if self.tallies.values().any(|tally| tally.differences > 0) {
            Verdict::Different
        } else if self.unknown.is_some()
            || self.tallies.iter().all(|(check, tally)| {
                matches!(check, CompareCheck::Settings | CompareCheck::Outputs) || tally.same == 0
            })
        {
            Verdict::Incomplete
        } else {
            Verdict::Same
        }
    }

    pub(super) fn to_json(&self) -> Value {
        let groups = self.groups.iter();
        let groups = groups
            .map(|(cause, lines)| json!({"cause": cause, "advice": cause.advice(), "differences": lines}));
        json!({
            "verdict": self.verdict(),
            "checks": self.tallies,
            "files": self.files,
            "causes": groups.collect::<Vec<_>>(),
            "not_compared": self.not_compared,
        })
    }

    pub(super) fn print(&self, out: &mut dyn Write) -> io::Result<()> {
        for (cause, lines) in &self.groups {
            print_group(cause.advice(), lines, out)?;
        }
        if !self.not_compared.is_empty() {
            print_group("Not compared", &self.not_compared, out)?;
        }
        if !self.files.is_empty() {
            let mut table = TextTable::new(&["FILE", "QUERIES", "COMPARED"]);
            for (file, tally) in &self.files {
                table.row([clean_line(file), tally.queries.to_string(), tally.compared.to_string()]);
            }
            table.print(out)?;
            writeln!(out)?;
        }
        let mut table = TextTable::new(&["CHECK", "SAME", "DIFFERENCES", "NOT COMPARED"]);
        for (check, tally) in &self.tallies {
            let counts = [tally.same, tally.differences, tally.not_compared].map(|count| count.to_string());
            table.row(std::iter::once(check_name(*check)).chain(counts));
        }
        table.print(out)?;
        let verdict = match self.verdict() {
            Verdict::Same if self.not_compared.is_empty() => "No difference was found.".to_owned(),
            Verdict::Same => format!(
                "No difference was found in what was compared. Not compared: {}, listed above.",
                self.not_compared.len()
            ),
            Verdict::Different => "The servers differ.".to_owned(),
            Verdict::Incomplete => {
                let reason = self.unknown.as_deref().unwrap_or("there was nothing to compare");
                format!("The comparison is incomplete: {}.", clean_line(reason))
            }
        };
        writeln!(out, "\n{verdict}")
    }
}

fn check_name(check: CompareCheck) -> String {
    check.to_possible_value().expect("no check is hidden").get_name().to_owned()
}

/// Targets choose the labels, and must not control the terminal.
fn clean_line(line: &str) -> String {
    line.replace(char::is_control, " ").chars().take(LINE_CHARS_MAX).collect()
}

fn print_group(heading: &str, lines: &[ReportLine], out: &mut dyn Write) -> io::Result<()> {
    writeln!(out, "{heading}")?;
    for ReportLine { check, subject, detail } in lines.iter().take(LINES_SHOWN_MAX) {
        let line = format!("{:<8} {subject}: {detail}", check_name(*check));
        writeln!(out, "  {}", clean_line(&line))?;
    }
    if lines.len() > LINES_SHOWN_MAX {
        writeln!(out, "  and {} more, which --output=json lists", lines.len() - LINES_SHOWN_MAX)?;
    }
    writeln!(out)
}

#[cfg(test)]
mod tests {
    use server::client::ServerError;

    use super::*;

    #[test]
    fn only_a_complete_comparison_of_something_passes() {
        let error = |status| ServerError { status, text: String::new() };
        assert_eq!(ComparisonReport::default().verdict(), Verdict::Incomplete);
        for (failure, expected) in [
            (FailedRequest::Old(error(Some(400))), Verdict::Same),
            (FailedRequest::Old(error(Some(503))), Verdict::Incomplete),
            (FailedRequest::Old(error(None)), Verdict::Incomplete),
            (FailedRequest::New(error(Some(404))), Verdict::Same),
            (FailedRequest::New(error(Some(400))), Verdict::Different),
            (FailedRequest::New(error(None)), Verdict::Different),
        ] {
            let mut report = ComparisonReport::default();
            report.add_same(CompareCheck::Targets, 1);
            report.add_failure(CompareCheck::Answers, "up", failure);
            assert_eq!(report.verdict(), expected, "{report:?}");
        }
    }
}

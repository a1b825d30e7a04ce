//! `norn check config` and `norn check rules`: report all errors of files, before a process is given them.

use std::collections::BTreeMap;
use std::fs;
use std::io::Read;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail};
use config::norn::{GlobalConfig, parse_clusters};
use config::objstore::ObjstoreSource;
use config::rules::{RuleConfig, RuleFile, UnknownKeys};
use config::{HttpClient, NornConfig};
use discovery::{Config, DiscoveryConfig};
use notifier::NotifierSetup;
use ruler::RuleSyntax;
use server::fatal::FatalError;
use server::{settings, web_access};
use service::files::{FollowedFiles, expand};

use super::{INPUT_BYTES_MAX, PROBLEMS, samples};
use crate::cli::{
    CheckAlertmanagerConfigFlags, CheckConfigFlags, CheckRulesFlags, CheckWebConfigFlags, LintScope,
};

/// Exit code for invalid input.
const ERRORS: u8 = 1;

/// The combined result of several checks.
#[derive(Default)]
struct CheckOutcome {
    /// A file is unreadable or invalid.
    has_errors: bool,
    /// A file is valid but has problems of style.
    has_problems: bool,
}

impl CheckOutcome {
    /// Prints an error for the file that was named last.
    fn error(&mut self, reason: impl std::fmt::Display) {
        eprintln!("  FAILED: {reason}");
        self.has_errors = true;
    }

    fn problem(&mut self, reason: impl std::fmt::Display) {
        eprintln!("  FAILED: {reason}");
        self.has_problems = true;
    }

    fn into_result(self, is_fatal: bool) -> Result<(), FatalError> {
        match self {
            Self { has_errors: true, .. } => Err(FatalError::reported(ERRORS)),
            Self { has_problems: true, .. } if is_fatal => Err(FatalError::reported(PROBLEMS)),
            _ => Ok(()),
        }
    }
}

/// Options for checking rule files.
struct RuleChecks<'a> {
    lint: &'a [LintScope],
    syntax: RuleSyntax,
    /// The default evaluation interval; `None` if unknown.
    interval_ms: Option<u64>,
    /// Whether a file may hold `PrometheusRule`s. One that a configuration names may not.
    takes_manifests: bool,
}

impl<'a> RuleChecks<'a> {
    fn new(lint: &'a [LintScope], ignores_unknown_fields: bool) -> Self {
        let unknown_keys = if ignores_unknown_fields { UnknownKeys::Ignored } else { UnknownKeys::Refused };
        let syntax = RuleSyntax { unknown_keys, ..RuleSyntax::default() };
        Self { lint, syntax, interval_ms: None, takes_manifests: false }
    }
}

/// Checks configuration files, and the rule files that they name.
pub(super) fn config(flags: &CheckConfigFlags) -> Result<(), FatalError> {
    let mut outcome = CheckOutcome::default();
    for file in &flags.config_files {
        let mut checks = RuleChecks::new(&flags.lint, flags.ignore_unknown_fields);
        println!("Checking {}", file.display());
        let read = settings::read(file).map_err(anyhow::Error::from);
        let rule_files = match read.and_then(|config| complete(config, flags.syntax_only)) {
            Ok((config, rule_files)) => {
                if !rule_files.is_empty() {
                    println!("  SUCCESS: {} rule files found", rule_files.len());
                }
                println!(" SUCCESS: {} is valid prometheus config file syntax", file.display());
                config.warnings.iter().for_each(|warning| println!("  {warning}"));
                if !flags.syntax_only && LintScope::TooLongScrapeInterval.is_among(&flags.lint) {
                    lint_intervals(&config, &mut outcome);
                }
                checks.interval_ms = Some(config.global.evaluation_interval_ms);
                rule_files
            }
            Err(error) => {
                outcome.error(service::chain(&*error));
                Vec::new()
            }
        };
        println!();
        rule_files.iter().for_each(|file| check_rules(file, &checks, &mut outcome));
    }
    outcome.into_result(flags.lint_fatal)
}

/// Checks files for `--web.config.file`, with the certificates that they name.
pub(super) fn web_config(flags: &CheckWebConfigFlags) -> Result<(), FatalError> {
    let mut has_errors = false;
    for file in &flags.files {
        match web_access::read(file, &mut FollowedFiles::default()) {
            Ok((_, warnings)) => {
                eprintln!("{} SUCCESS", file.display());
                warnings.iter().for_each(|warning| eprintln!("  {warning}"));
            }
            Err(reason) => {
                eprintln!("{} FAILED: {reason}", file.display());
                has_errors = true;
            }
        }
    }
    if has_errors { Err(FatalError::reported(ERRORS)) } else { Ok(()) }
}

/// Checks files for `--alertmanager.config-file`, with the templates that they name, which are rendered for sample alerts.
pub(super) fn alertmanager_config(flags: &CheckAlertmanagerConfigFlags) -> Result<(), FatalError> {
    let mut outcome = CheckOutcome::default();
    for file in &flags.files {
        println!("Checking {}", file.display());
        match NotifierSetup::read(file, &|name| std::env::var(name).ok()) {
            Ok(setup) => {
                let samples = setup.render_samples();
                if samples.errors.is_empty() {
                    println!("  SUCCESS");
                }
                samples.errors.iter().for_each(|error| outcome.error(error));
                setup.warnings().iter().chain(&samples.warnings).for_each(|warning| println!("  {warning}"));
            }
            Err(error) => outcome.error(error),
        }
        println!();
    }
    outcome.into_result(false)
}

/// Returns a configuration with the rule files that it names, after checking that all other files that it names exist.
fn complete(mut config: Config, is_syntax_only: bool) -> anyhow::Result<(Config, Vec<PathBuf>)> {
    let warnings = settings::validate_file(&config);
    config.warnings.extend(warnings?);
    if is_syntax_only {
        return Ok((config, Vec::new()));
    }
    let mut rule_files = Vec::new();
    for pattern in &config.rule_files {
        let found = expand(pattern)?;
        if found.is_empty() && !pattern.to_string_lossy().contains(['*', '?', '[']) {
            bail!("{} does not point to an existing file", pattern.display());
        }
        rule_files.extend(found);
    }
    let jobs = config.scrape_configs.iter().map(|job| (&job.job_name, &job.http));
    let others = config.remote_write.iter().map(|other| (&other.name, &other.http));
    let sources = config.remote_read.iter().map(|source| (&source.name, &source.http));
    for (name, http) in jobs.chain(others).chain(sources) {
        files_of(http).with_context(|| name.clone())?;
    }
    for file in config.norn.global.files() {
        let found = fs::metadata(file);
        found.with_context(|| format!("norn.global: error checking file {file:?}"))?;
    }
    let present = leave_out_absent_secrets(config.norn.clone(), &mut config.warnings);
    settings::validate_named_files(&present)?;
    target_files(&mut config)?;
    let warnings = super::tenants::check(&config)?;
    config.warnings.extend(warnings);
    Ok((config, rule_files))
}

/// Removes the settings whose secret files are not on this machine, as in a pipeline, and warns of each.
fn leave_out_absent_secrets(mut norn: NornConfig, warnings: &mut Vec<String>) -> NornConfig {
    let mut warn_if_absent = |key: &str, file: &Path| {
        let is_absent = !file.exists();
        if is_absent {
            warnings
                .push(format!("WARNING: file {file:?} for {key} does not exist, and Norn needs it to start"));
        }
        is_absent
    };
    norn.cluster.key_file.take_if(|file| warn_if_absent("norn.cluster.key_file", file));
    norn.cluster.tls.take_if(|tls| {
        let files = [&tls.certificate_file, &tls.private_key_file, &tls.authorities_file];
        files.iter().any(|file| warn_if_absent("norn.cluster.tls", file))
    });
    norn.objstore.take_if(|source| match source {
        ObjstoreSource::File(file) => warn_if_absent("norn.objstore_file", file),
        ObjstoreSource::Inline(_) => false,
    });
    norn.alertmanager_file.take_if(|file| warn_if_absent("norn.alertmanager.config_file", file));
    leave_out_absent_certificates(&mut norn.global, |file| warn_if_absent("norn.global.cluster_files", file));
    norn
}

/// Replaces each file of clusters that names an absent certificate by its entries, without that certificate. A file that cannot be read stays,
/// so that the check reports it.
fn leave_out_absent_certificates(global: &mut GlobalConfig, mut is_absent: impl FnMut(&Path) -> bool) {
    for pattern in std::mem::take(&mut global.cluster_files) {
        if !service::files::has_wildcard(&pattern) && is_absent(&pattern) {
            continue;
        }
        for file in expand(&pattern).unwrap_or_else(|_| vec![pattern.clone()]) {
            let text = config::read_text(&file).unwrap_or_default();
            let mut clusters =
                parse_clusters(&text, file.parent().unwrap_or(Path::new("."))).unwrap_or_default();
            let mut lacks_any = false;
            for cluster in &mut clusters {
                lacks_any |= cluster.tls.take_if(|tls| tls.files().any(|file| is_absent(file))).is_some();
            }
            if lacks_any {
                global.clusters.extend(clusters);
            } else {
                global.cluster_files.push(file);
            }
        }
    }
}

/// Reads the files that list targets; a missing one is only a warning.
fn target_files(config: &mut Config) -> anyhow::Result<()> {
    for job in &config.scrape_configs {
        let files = job.discoveries.iter().filter_map(|discovery| match discovery {
            DiscoveryConfig::File(files) => Some(&files.files),
            _ => None,
        });
        for pattern in files.flatten() {
            let found = expand(pattern)?;
            if found.is_empty() {
                let pattern = pattern.display();
                let job = &job.job_name;
                config.warnings.push(format!(
                    "WARNING: file \"{pattern}\" for file_sd in scrape job {job:?} does not exist"
                ));
            }
            for file in found {
                let read = discovery::read_target_file(&file);
                read.with_context(|| format!("checking SD file {file:?}"))?;
            }
        }
    }
    Ok(())
}

fn files_of(http: &HttpClient) -> anyhow::Result<()> {
    for file in http.files() {
        fs::metadata(file).with_context(|| format!("error checking file {file:?}"))?;
    }
    Ok(())
}

fn lint_intervals(config: &Config, outcome: &mut CheckOutcome) {
    // A target that is scraped less often than queries look back has gaps.
    let lookback_ms = promql::EngineConfig::default().lookback_ms.unsigned_abs();
    for job in config.scrape_configs.iter().filter(|job| job.scrape_interval_ms >= lookback_ms) {
        outcome.problem(format!(
            "too long scrape interval found, data point will be marked as stale - job: {}, interval: {}s",
            job.job_name,
            job.scrape_interval_ms / 1000
        ));
    }
}

/// Checks rule files and manifests, or one from standard input.
pub(super) fn rules(flags: &CheckRulesFlags) -> Result<(), FatalError> {
    let mut outcome = CheckOutcome::default();
    let checks =
        RuleChecks { takes_manifests: true, ..RuleChecks::new(&flags.lint, flags.ignore_unknown_fields) };
    if flags.rule_files.is_empty() {
        println!("Checking standard input");
        let mut bytes = Vec::new();
        let read = std::io::stdin().lock().take(INPUT_BYTES_MAX).read_to_end(&mut bytes);
        let text = read
            .map_err(|error| error.to_string())
            .and_then(|_| config::decode(bytes).map_err(|error| error.to_string()));
        let text = text.map_err(|error| FatalError::failed(format!("standard input: {error}")))?;
        check_rule_text(Path::new("standard input"), &text, &checks, &mut outcome);
    }
    flags.rule_files.iter().for_each(|file| check_rules(file, &checks, &mut outcome));
    outcome.into_result(flags.lint_fatal)
}

fn check_rules(file: &Path, checks: &RuleChecks<'_>, outcome: &mut CheckOutcome) {
    println!("Checking {}", file.display());
    match config::read_text(file) {
        Ok(text) => check_rule_text(file, &text, checks, outcome),
        Err(error) => outcome.error(format!("{}: {error}", file.display())),
    }
    println!();
}

fn check_rule_text(file: &Path, text: &str, checks: &RuleChecks<'_>, outcome: &mut CheckOutcome) {
    let manifests =
        if checks.takes_manifests { ruler::check_manifests(text, checks.syntax) } else { Ok(Vec::new()) };
    match manifests {
        Err(error) => outcome.error(format!("{}: {error}", file.display())),
        Ok(manifests) if manifests.is_empty() => {
            judge(ruler::parse_rules(file, text, checks.syntax), checks, outcome)
        }
        Ok(manifests) => {
            for (name, read) in manifests {
                println!("  PrometheusRule {name:?}");
                judge(read, checks, outcome);
            }
        }
    }
}

fn judge(read: Result<RuleFile, Vec<String>>, checks: &RuleChecks<'_>, outcome: &mut CheckOutcome) {
    let file = match read {
        Ok(file) => file,
        Err(errors) => return outcome.error(format!("\n{}", errors.join("\n"))),
    };
    file.warnings.iter().for_each(|warning| println!("  {warning}"));
    let lints = |lint: LintScope| lint.is_among(checks.lint);
    let duplicates = if lints(LintScope::DuplicateRules) { duplicates(&file) } else { Vec::new() };
    let failing = samples::failing_templates(&file);
    // Such a rule loads and fires, so a check that passed before an upgrade must not fail unless it asks for this.
    let warnings = if lints(LintScope::Alerts) {
        [ruler::lints(&file, checks.interval_ms), failing].concat()
    } else {
        failing.iter().for_each(|failing| println!("  WARNING: {failing}"));
        Vec::new()
    };
    if duplicates.is_empty() && warnings.is_empty() {
        let rules: usize = file.groups.iter().map(|group| group.rules.len()).sum();
        println!("  SUCCESS: {rules} rules found");
    }
    if !duplicates.is_empty() {
        outcome.problem(duplicates_text(&duplicates));
    }
    warnings.iter().for_each(|text| outcome.problem(text));
}

fn duplicates_text(duplicates: &[(&str, &BTreeMap<String, String>)]) -> String {
    let mut text = format!("\n{} duplicate rule(s) found.\n", duplicates.len());
    for (name, labels) in duplicates {
        text.push_str(&format!("Metric: {name}\nLabel(s):\n"));
        labels.iter().for_each(|(name, value)| text.push_str(&format!("\t{name}: {value}\n")));
    }
    text.push_str("Might cause inconsistency while recording expressions");
    text
}

/// Returns the name and labels of duplicate rules, once for each extra occurrence.
fn duplicates(file: &RuleFile) -> Vec<(&str, &BTreeMap<String, String>)> {
    let rules = file.groups.iter().flat_map(|group| &group.rules);
    let mut known: Vec<_> = rules
        .map(|rule| match rule {
            RuleConfig::Recording(rule) => (rule.record.as_str(), &rule.labels),
            RuleConfig::Alerting(rule) => (rule.alert.as_str(), &rule.labels),
        })
        .collect();
    known.sort_unstable();
    known.windows(2).filter(|pair| pair[0] == pair[1]).map(|pair| pair[0]).collect()
}

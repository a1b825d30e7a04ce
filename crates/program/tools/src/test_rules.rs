//! `norn test rules`: unit tests of rules, in promtool's files and with its messages and exit codes.
//!
//! [`case`] runs one test; [`displayed`] and [`diff`] print the expected and the actual results; [`junit`] writes them for other
//! programs. Source: Prometheus `cmd/promtool/unittest.go`.

mod case;
mod diff;
mod displayed;
mod junit;
#[cfg(test)]
mod tests;

use std::collections::HashSet;
use std::fs::File;
use std::io::Write;
use std::path::Path;

use anyhow::{Context as _, bail};
use config::rule_tests::RuleTestFile;
use config::rules::{RuleFile, UnknownKeys};
use model::{MatchOp, Matcher};
use ruler::RuleSyntax;
use server::fatal::FatalError;
use server::features::FeatureFlags;
use service::files::expand;

use crate::cli::{TestCommand, TestFlags, TestRulesFlags};
use junit::{JunitReport, JunitSuite};

/// Exit code when a test fails.
const FAILED: u8 = 1;

/// Options for all test files.
struct TestOptions<'a> {
    flags: &'a TestRulesFlags,
    features: FeatureFlags,
    /// Matches the names of the tests to run.
    run: Option<Matcher>,
}

impl<'a> TestOptions<'a> {
    fn new(flags: &'a TestRulesFlags) -> Result<Self, FatalError> {
        Ok(Self { flags, features: FeatureFlags::new(&flags.features), run: name_matcher(&flags.run)? })
    }
}

/// Rule files with their names, or what is wrong with them.
type Rules = Result<Vec<(String, RuleFile)>, Vec<String>>;

/// Runs `norn test`.
///
/// # Errors
/// When a test fails, which is printed before.
pub(crate) fn run(flags: &TestFlags) -> Result<(), FatalError> {
    let TestCommand::Rules(rules) = &flags.command;
    let open = |path: &Path| {
        File::create(path).map_err(|error| FatalError::usage(format!("--junit: {}: {error}", path.display())))
    };
    let results = flags.junit.as_deref().map(open).transpose()?;
    let options = TestOptions::new(rules)?;
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build();
    let runtime =
        runtime.map_err(|error| FatalError::failed(format!("cannot start the runtime: {error}")))?;
    let mut report = JunitReport::default();
    for path in &rules.files {
        let (suite, failures) = runtime.block_on(test_file(path, &options));
        report.add(suite);
        if failures.is_empty() {
            println!("  SUCCESS");
        } else {
            eprintln!("  FAILED:");
            for failure in failures {
                eprintln!("{failure}");
                println!();
            }
        }
        println!();
    }
    if let Some(mut results) = results {
        let written = results.write_all(report.to_string().as_bytes());
        written.map_err(|error| FatalError::failed(format!("failed to write JUnit XML: {error}")))?;
    }
    if report.has_failures() { Err(FatalError::reported(FAILED)) } else { Ok(()) }
}

/// Creates a matcher of names in which one of the expressions is found.
fn name_matcher(expressions: &[String]) -> Result<Option<Matcher>, FatalError> {
    if expressions.is_empty() {
        return Ok(None);
    }
    let pattern = format!(".*(?:{}).*", expressions.join("|"));
    let matcher = Matcher::new(MatchOp::Regex, "name", pattern);
    matcher.map(Some).map_err(|error| FatalError::usage(format!("--run: {error}")))
}

/// Runs the tests of a file; returns them for the report, and everything that is wrong.
async fn test_file(path: &Path, options: &TestOptions<'_>) -> (JunitSuite, Vec<String>) {
    let mut suite = JunitSuite::new(path.display().to_string());
    let (file, rules) = match read(path, options) {
        Ok(read) => read,
        Err(error) => {
            let message = service::chain(&*error);
            suite.abort(message.clone());
            return (suite, vec![message]);
        }
    };
    let mut failures = Vec::new();
    for (index, test) in file.tests.iter().enumerate() {
        if options.run.as_ref().is_some_and(|run| !run.matches(&test.name)) {
            continue;
        }
        let name = if test.name.is_empty() { format!("unnamed#{index}") } else { test.name.clone() };
        let found = match &rules {
            Ok(rules) => case::run(&name, test, &file, rules, options).await,
            Err(errors) => errors.clone(),
        };
        failures.extend_from_slice(&found);
        suite.add(name, found);
    }
    (suite, failures)
}

fn read(path: &Path, options: &TestOptions<'_>) -> anyhow::Result<(RuleTestFile, Rules)> {
    let text = config::read_text(path).with_context(|| path.display().to_string())?;
    let file = config::rule_tests::parse(&text).with_context(|| path.display().to_string())?;
    let rules = read_rules(path.parent().unwrap_or(Path::new("")), &file, options)?;
    let mut known = HashSet::new();
    if let Some(repeated) = file.group_eval_order.iter().find(|name| !known.insert(name.as_str())) {
        bail!("group name repeated in evaluation order: {repeated}");
    }
    Ok((file, rules))
}

/// Reads the rule files that a file of tests names. What is wrong in them fails each test.
fn read_rules(folder: &Path, file: &RuleTestFile, options: &TestOptions<'_>) -> anyhow::Result<Rules> {
    let unknown_keys =
        if options.flags.ignore_unknown_fields { UnknownKeys::Ignored } else { UnknownKeys::Refused };
    let syntax = RuleSyntax { parser: options.features.parser(), unknown_keys };
    let mut rules = Vec::new();
    let mut errors = Vec::new();
    for pattern in file.rule_files.iter().filter(|pattern| !pattern.is_empty()) {
        let pattern = folder.join(pattern);
        let found = expand(&pattern)?;
        if found.is_empty() {
            eprintln!("  WARNING: no file match pattern {}", pattern.display());
        }
        for path in found {
            let text = config::read_text(&path).map_err(|error| vec![format!("{}: {error}", path.display())]);
            match text.and_then(|text| ruler::parse_rules(&path, &text, syntax)) {
                Ok(file) => rules.push((path.display().to_string(), file)),
                Err(more) => errors.extend(more),
            }
        }
    }
    Ok(if errors.is_empty() { Ok(rules) } else { Err(errors) })
}

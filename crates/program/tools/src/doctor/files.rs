//! The checks of files: configuration, rules, Alertmanager, keys and certificates.

use std::path::Path;

use cluster::MemberRole;
use discovery::Config;
use notifier::NotifierSetup;
use ruler::{RuleFiles, RuleSyntax, RulerConfig};
use server::features::FeatureFlags;
use server::{access, other_ports, settings, web_access};
use service::ServiceContext;
use service::files::{FollowedFiles, expand};

use super::Finding;
use crate::cli::DoctorFlags;

const CORRECT: &str = "correct the file";

/// Returns as much of the configuration as can be read, so that a bad scrape job hides no other error.
pub(super) fn usable_config(flags: &DoctorFlags) -> Config {
    let read = |file: &Path| {
        let read =
            settings::read_for(Some(MemberRole::Ruler), file).or_else(|_| settings::read_for(None, file));
        read.map(|(config, _)| config).unwrap_or_default()
    };
    let node = flags.config_file.as_deref().map(read).unwrap_or_default();
    let Some(mut config) = flags.prometheus_file.as_deref().map(read) else { return node };
    config.take_norn_from(node);
    config
}

/// Checks each file by itself, and then what they say together.
pub(super) fn config(flags: &DoctorFlags, merged: &Config) -> Vec<Finding> {
    let mut findings = Vec::new();
    for file in flags.config_file.iter().chain(&flags.prometheus_file) {
        match settings::read(file) {
            Ok(config) => {
                findings.push(Finding::Passed(format!("{} is valid", file.display())));
                match crate::check::tenants::check(&config) {
                    Ok(warnings) => findings.extend(warnings.into_iter().map(Finding::Warning)),
                    Err(error) => findings.extend(errors_of_file(&service::chain(&*error))),
                }
                findings.extend(config.warnings.into_iter().map(Finding::Warning));
            }
            Err(error) => findings.extend(errors_of_file(&error.to_string())),
        }
    }
    match settings::validate_file(merged) {
        Ok(warnings) => findings.extend(warnings.into_iter().map(Finding::Warning)),
        Err(error) => findings.push(Finding::failure(error.to_string(), CORRECT)),
    }
    findings
}

/// Splits an error that lists several errors below a heading.
fn errors_of_file(error: &str) -> Vec<Finding> {
    let Some((heading, errors)) = error.split_once(" faults:\n") else {
        return vec![Finding::failure(error, CORRECT)];
    };
    let location = heading.trim_end_matches(|last: char| last.is_ascii_digit());
    errors.lines().map(|failure| Finding::failure(format!("{location}{failure}"), CORRECT)).collect()
}

pub(super) fn rules(flags: &DoctorFlags, config: &Config) -> Vec<Finding> {
    let parser = FeatureFlags::new(&flags.features).parser();
    let mut findings = Vec::new();
    for pattern in &config.rule_files {
        let syntax = RuleSyntax { parser, ..RuleSyntax::default() };
        let ruler = RulerConfig { rule_files: vec![pattern.clone()], syntax, ..RulerConfig::default() };
        let name = pattern.display();
        match RuleFiles::read(ruler) {
            Err(error) => findings.extend(errors_of_file(&service::chain(&error))),
            Ok(_) if expand(pattern).is_ok_and(|files| files.is_empty()) => {
                findings.push(Finding::warning(
                    format!("no file matches {name}"),
                    "correct rule_files if rules are expected",
                ));
            }
            Ok(_) => findings.push(Finding::Passed(format!("{name} is valid"))),
        }
    }
    findings
}

pub(super) fn alertmanager(flags: &DoctorFlags, config: &Config) -> Vec<Finding> {
    let Some(file) = flags.alertmanager_file.as_ref().or(config.norn.alertmanager_file.as_ref()) else {
        return Vec::new();
    };
    let setup = match NotifierSetup::read(file, &|name| std::env::var(name).ok()) {
        Ok(setup) => setup,
        Err(error) => return errors_of_file(&error.to_string()),
    };
    let samples = setup.render_samples();
    let mut findings: Vec<_> =
        samples.errors.iter().map(|error| Finding::failure(error, "correct the template")).collect();
    if findings.is_empty() {
        findings.push(Finding::Passed(format!("{} is valid", file.display())));
    }
    findings.extend(setup.warnings().iter().chain(&samples.warnings).cloned().map(Finding::Warning));
    findings
}

pub(super) fn credentials(flags: &DoctorFlags, config: &Config) -> Vec<Finding> {
    let norn = &config.norn;
    let mut opened = Vec::new();
    if norn.cluster.key_file.is_some() || norn.cluster.tls.is_some() {
        opened.push(("norn.cluster", access::open(norn).err().map(|error| error.to_string())));
    }
    if norn.global.tls.is_some() {
        let error = access::for_other_clusters(norn, &ServiceContext::new("doctor")).err();
        opened.push(("norn.global.tls", error.map(|error| error.to_string())));
    }
    let mut open_port = None;
    if let Some(file) = &flags.web_config_file {
        let read = web_access::read(file, &mut FollowedFiles::default());
        if read.as_ref().is_ok_and(|(rules, _)| rules.needs_credentials()) {
            open_port =
                other_ports::check_file(norn).err().map(|error| Finding::failure(error.to_string(), CORRECT));
        }
        opened.push(("--web.config.file", read.err().map(|error| format!("{}: {error}", file.display()))));
    }
    let finding = |(setting, error)| match error {
        Some(error) => Finding::failure(error, "mount or correct the file"),
        None => Finding::Passed(format!("the files of {setting} are valid")),
    };
    opened.into_iter().map(finding).chain(open_port).collect()
}

//! The checks of a configuration that go beyond its syntax. A start, a reload, `norn check config` and `norn doctor` all run
//! them, so that a file which passes a check also starts. They have no side effects.

use compactor::CompactorError;
use config::norn::BlockedQuery;
use discovery::Config;
use promql::ParserOptions;

use super::retention::{RetentionSettings, selector_rules};
use crate::cli::RetentionFlags;
use crate::fatal::FatalError;

/// What is known of the process that runs the compactor, whose flags override the retention of the file.
#[derive(Clone, Copy, Debug)]
enum CompactorFlags<'a> {
    /// This process runs it, with these flags.
    Known(&'a RetentionFlags),
    /// A command checks the file for a process whose flags it cannot see.
    Unknown,
    /// This process runs none, so it need not stop for an error in the retention.
    Absent,
}

/// Checks a configuration for a process whose flags are not known, and returns its warnings beyond those of the parser.
///
/// # Errors
/// One line with the key that would keep a process from starting.
pub fn validate_file(config: &Config) -> Result<Vec<String>, FatalError> {
    validate(config, CompactorFlags::Unknown)
}

/// Checks the configuration of this process like [`validate_file`]. `compactor_flags` is `None` if it runs no compactor.
pub(crate) fn validate_own(
    config: &Config,
    compactor_flags: Option<&RetentionFlags>,
) -> Result<Vec<String>, FatalError> {
    validate(config, compactor_flags.map_or(CompactorFlags::Absent, CompactorFlags::Known))
}

fn validate(config: &Config, compactor: CompactorFlags<'_>) -> Result<Vec<String>, FatalError> {
    let mut warnings = Vec::new();
    warnings.extend(validate_retention(config, compactor)?);
    for (index, block) in config.norn.blocked_queries.iter().flatten().enumerate() {
        let cause = find_why_nothing_matches(block, config);
        warnings.extend(cause.map(|cause| format!("norn.blocked_queries[{index}] blocks nothing: {cause}")));
    }
    Ok(warnings)
}

/// Checks the retention as the compactor does when it starts; may return a warning.
fn validate_retention(config: &Config, compactor: CompactorFlags<'_>) -> Result<Option<String>, FatalError> {
    let flags = match compactor {
        CompactorFlags::Known(flags) => flags,
        CompactorFlags::Unknown => &RetentionFlags::default(),
        CompactorFlags::Absent => return Ok(None),
    };
    let retention = RetentionSettings::new(flags, config, None).configured;
    match compactor::check_retention(&retention, &selector_rules(&config.norn)?) {
        Ok(()) => Ok(None),
        // A file without any retention usually belongs to a process that gets it by a flag, as Prometheus does.
        Err(error @ CompactorError::RuleTooLong { .. })
            if matches!(compactor, CompactorFlags::Unknown) && retention.raw_ms.is_none() =>
        {
            Ok(Some(format!(
                "unless --storage.tsdb.retention.time raises the retention, Norn will not start: {error}"
            )))
        }
        Err(error) => Err(FatalError::from_error("compactor", &error)),
    }
}

/// Returns why an entry can match no query, with the remedy.
fn find_why_nothing_matches(block: &BlockedQuery, config: &Config) -> Option<&'static str> {
    if block.regex.is_none() && promql::parse_with(&block.pattern, ParserOptions::everything()).is_err() {
        return Some("its pattern is not a query; add regex: true if it is a regular expression");
    }
    let lacks_tenants = block.tenant.is_some() && config.norn.access_file.is_none();
    lacks_tenants.then_some(
        "it names a tenant, and there are no tenants without norn.access_file; remove the key tenant",
    )
}

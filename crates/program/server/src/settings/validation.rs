//! The checks of a configuration that go beyond its syntax. A start, a reload, `norn check config` and `norn doctor` all run
//! them, so that a file which passes a check also starts. They have no side effects.
//!
//! The files that a configuration names are opened by the roles that use them. [`validate_named_files`] calls the same functions.

use std::path::Path;

use compactor::CompactorError;
use config::NornConfig;
use config::norn::BlockedQuery;
use config::objstore::ObjstoreSource;
use discovery::Config;
use notifier::NotifierSetup;
use promql::ParserOptions;
use querier::ClusterList;
use remote_write_client::ReceiverClient;

use super::objstore;
use super::retention::{RetentionSettings, selector_rules};
use crate::cli::RetentionFlags;
use crate::fatal::FatalError;
use crate::{access, other_ports};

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
    if matches!(config.norn.objstore, Some(ObjstoreSource::Inline(_))) {
        objstore(None, &config.norn)?;
    }
    ReceiverClient::for_all(&config.remote_write, &Default::default())
        .map_err(|error| FatalError::usage(format!("remote_write: {error}")))?;
    if config.norn.access_file.is_some() {
        other_ports::check_file(&config.norn)?;
    }
    validate(config, CompactorFlags::Unknown, config.norn.alertmanager_file.as_deref())
}

/// Reads the files that the section `norn` names: bucket, keys, certificates, other clusters and Alertmanager.
///
/// # Errors
/// One line with the first file that would keep a process from starting.
pub fn validate_named_files(norn: &NornConfig) -> Result<(), FatalError> {
    objstore(None, norn)?;
    access::open(norn)?;
    access::open_acceptor(norn)?;
    ClusterList::check(&norn.global).map_err(FatalError::usage)?;
    if let Some(file) = &norn.alertmanager_file {
        let setup = NotifierSetup::read(file, &|name| std::env::var(name).ok());
        setup.map_err(|error| FatalError::usage(format!("norn.alertmanager.config_file: {error}")))?;
    }
    Ok(())
}

/// Checks the configuration of this process like [`validate_file`]. `compactor_flags` is `None` if it runs no compactor,
/// and `alertmanager_file` if it knows of no built-in Alertmanager.
pub(crate) fn validate_own(
    config: &Config,
    compactor_flags: Option<&RetentionFlags>,
    alertmanager_file: Option<&Path>,
) -> Result<Vec<String>, FatalError> {
    validate(config, compactor_flags.map_or(CompactorFlags::Absent, CompactorFlags::Known), alertmanager_file)
}

fn validate(
    config: &Config,
    compactor: CompactorFlags<'_>,
    alertmanager_file: Option<&Path>,
) -> Result<Vec<String>, FatalError> {
    let mut warnings = Vec::new();
    warnings.extend(validate_retention(config, compactor)?);
    super::dropped_series::parse(config)?;
    for (index, block) in config.norn.blocked_queries.iter().flatten().enumerate() {
        let cause = find_why_nothing_matches(block, config);
        warnings.extend(cause.map(|cause| format!("norn.blocked_queries[{index}] blocks nothing: {cause}")));
    }
    let alerting = &config.alerting;
    if !alerting.alert_relabel.is_empty()
        && (alertmanager_file.is_some() || alerting.alertmanagers.is_empty())
    {
        warnings.push(
            "alerting.alert_relabel_configs: has no effect on the built-in Alertmanager, only on those in \
             alerting.alertmanagers: drop alerts by a route, and change labels in their rules"
                .to_owned(),
        );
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
    // The pages of cardinality and usage are blocked by their paths.
    let is_page = matches!(block.pattern.trim(), "/api/v1/status/tsdb" | "/api/v1/status/usage");
    if block.regex.is_none()
        && !is_page
        && !block.pattern.is_empty()
        && promql::parse_with(&block.pattern, ParserOptions::everything()).is_err()
    {
        return Some("its pattern is not a query; add regex: true if it is a regular expression");
    }
    let lacks_tenants = block.tenant.is_some() && config.norn.access_file.is_none();
    lacks_tenants.then_some(
        "it names a tenant, and there are no tenants without norn.access_file; remove the key tenant",
    )
}

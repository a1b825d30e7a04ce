//! Lets a process start although its configuration has an error in a part that only other roles use.
//!
//! All roles usually share one file. Without this, a typo in a scrape job would end each ingester at its next restart.

use std::path::Path;

use cluster::MemberRole::{self, Querier, Ruler, Scraper};
use config::ValueSources;
use discovery::Config;

use crate::fatal::FatalError;

/// The keys that only some roles use.
const USERS: [(&str, &[MemberRole]); 11] = [
    ("scrape_configs", &[Scraper]),
    ("scrape_config_files", &[Scraper]),
    ("global.scrape_timeout", &[Scraper]),
    ("global.scrape_protocols", &[Scraper]),
    ("global.body_size_limit", &[Scraper]),
    ("global.metric_name_escaping_scheme", &[Scraper]),
    ("global.rule_query_offset", &[Ruler]),
    ("rule_files", &[Ruler]),
    ("alerting", &[Ruler]),
    // Ingesters send, but an error here must not keep them from storing. The shards keep the backlog until it is corrected.
    ("remote_write", &[Scraper, Ruler]),
    ("remote_read", &[Querier]),
];

/// Reads a configuration file for a role, or for a command if `role` is `None`. Also returns the error that was ignored.
///
/// # Errors
/// Those of [`super::read`], if there is an error in a part that the caller uses.
pub fn read_for(role: Option<MemberRole>, file: &Path) -> Result<(Config, Option<String>), FatalError> {
    read_using(file, |_, users| role.is_some_and(|role| users.contains(&role)))
}

/// Reads as [`read_for`] does for a querier without a cluster, which sends its own alarms. It keeps `alerting` if that is valid,
/// and still answers queries if not.
pub(super) fn read_for_hub(file: &Path) -> Result<(Config, Option<String>), FatalError> {
    read_using(file, |key, users| key == "alerting" || users.contains(&Querier))
        .or_else(|_| read_for(Some(Querier), file))
}

fn read_using(
    file: &Path,
    is_used: impl Fn(&str, &[MemberRole]) -> bool,
) -> Result<(Config, Option<String>), FatalError> {
    let error = match super::read(file) {
        Ok(config) => return Ok((config, None)),
        Err(error) => error,
    };
    let unused = USERS.iter().filter(|(key, users)| !is_used(key, users));
    let unused: Vec<&str> = unused.map(|(key, _)| *key).collect();
    let parse = |text: &str, sources: ValueSources<'_>| config::parse_without(text, sources, &unused);
    match super::read_with(file, &parse) {
        Ok(config) => Ok((config, Some(error.to_string()))),
        Err(_) => Err(error),
    }
}

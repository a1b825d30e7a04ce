//! Makes a reload fail if it cannot put `norn.access_file` into force, so that nobody takes an open server for a protected one.
//!
//! The process follows the file's content by itself, but can begin to use a file only at its start.

use std::collections::BTreeMap;
use std::path::PathBuf;

use access::AccessPolicy;
use anyhow::{Context as _, anyhow};
use discovery::Config;
use service::files::FollowedFiles;

use super::ReloadResult;

/// The access file that the process started with.
pub(super) struct AccessFileInForce {
    file: Option<PathBuf>,
    external_labels: BTreeMap<String, String>,
}

impl AccessFileInForce {
    pub(super) fn from_config(started: &Config) -> Self {
        Self {
            file: started.norn.access_file.clone(),
            external_labels: started.global.external_labels.clone(),
        }
    }

    /// Refuses a configuration that names another file. One that names none is accepted, and the file stays in force.
    pub(super) fn check_name(&self, config: &Config) -> ReloadResult {
        match &config.norn.access_file {
            Some(named) if self.file.as_ref() != Some(named) => Err(anyhow!(
                "norn.access_file: {} is not in force, and a reload cannot change that: restart this process",
                named.display()
            )),
            _ => Ok(()),
        }
    }

    /// Returns the errors of the file's present content. The worker that follows the file logs and counts them.
    pub(super) fn check_content(&self) -> ReloadResult {
        let Some(file) = &self.file else { return Ok(()) };
        let policy = AccessPolicy::read(file, &self.external_labels, &mut FollowedFiles::default());
        policy.map(drop).context("norn.access_file")
    }
}

//! Makes a reload fail if it cannot put `norn.access_file` into force, so that nobody takes an open server for a protected one. It
//! also fails for a configuration that would open another port, with which the process could not start again.
//!
//! The process follows the file's content by itself, but can begin to use a file only at its start.

use std::collections::BTreeMap;
use std::path::PathBuf;

use access::AccessPolicy;
use anyhow::{Context as _, anyhow};
use discovery::Config;
use service::files::FollowedFiles;
use service::http::HttpAccess;

use super::ReloadResult;
use crate::other_ports::OtherPorts;
use crate::settings::ProcessSettings;

/// The access file that the process started with.
pub(super) struct AccessFileInForce {
    file: Option<PathBuf>,
    external_labels: BTreeMap<String, String>,
    http: HttpAccess,
    ports: OtherPorts,
}

impl AccessFileInForce {
    pub(super) fn new(settings: &ProcessSettings, http: HttpAccess) -> Self {
        let started = &settings.config;
        Self {
            file: started.norn.access_file.clone(),
            external_labels: started.global.external_labels.clone(),
            http,
            ports: OtherPorts::from_settings(settings),
        }
    }

    pub(super) fn check_ports(&self, config: &Config) -> ReloadResult {
        if self.http.needs_credentials() || config.norn.access_file.is_some() {
            self.ports.check(&config.norn)?;
        }
        Ok(())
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

//! Reads the `alertmanager.yml` of this process again, with its templates.

use std::path::PathBuf;
use std::sync::Arc;

use notifier::{NotifierRole, NotifierSetup};
use tracing::{error, info};

use super::ReloadResult;
use super::report::SettingsReport;

/// The file, and the notifier that uses it.
pub(super) struct AlertmanagerFile {
    pub(super) file: PathBuf,
    pub(super) notifier: Arc<NotifierRole>,
    pub(super) report: Arc<SettingsReport>,
    /// The last error, which is logged once unless a reload is requested.
    pub(super) error: Option<String>,
}

impl AlertmanagerFile {
    /// Applies the file if it has changed, or if a reload was requested. An invalid file changes nothing.
    pub(super) fn reload(&mut self, is_asked: bool) -> ReloadResult {
        match NotifierSetup::read(&self.file, &|name| std::env::var(name).ok()) {
            Ok(setup) => {
                if self.error.take().is_some() || is_asked || !self.notifier.has(&setup) {
                    self.notifier.replace(setup);
                    self.report.set_alertmanager_error(None);
                    info!(file = %self.file.display(), "Completed loading of configuration file");
                }
                Ok(())
            }
            Err(error) => {
                let message = service::chain(&error);
                self.notifier.reload_failed();
                if is_asked || self.error.as_ref() != Some(&message) {
                    error!(error = message, "invalid Alertmanager configuration; keeping the previous one");
                }
                self.report.set_alertmanager_error(Some(message.clone()));
                self.error = Some(message);
                Err(error.into())
            }
        }
    }
}

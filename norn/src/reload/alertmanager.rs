//! Reads the `alertmanager.yml` of this process again, with its templates.

use std::path::PathBuf;
use std::sync::Arc;

use notifier::{NotifierRole, NotifierSetup};
use tracing::{error, info};

use super::ReloadResult;

/// That file, and who works by it.
pub(super) struct AlertmanagerFile {
    pub(super) file: PathBuf,
    pub(super) notifier: Arc<NotifierRole>,
    /// The last fault, which is logged once unless somebody asks.
    pub(super) fault: Option<String>,
}

impl AlertmanagerFile {
    /// Takes the file up if it says something else, or if somebody asked for that. One that is not valid changes nothing.
    pub(super) fn reload(&mut self, is_asked: bool) -> ReloadResult {
        match NotifierSetup::read(&self.file, &|name| std::env::var(name).ok()) {
            Ok(setup) => {
                if self.fault.take().is_some() || is_asked || !self.notifier.has(&setup) {
                    self.notifier.replace(setup);
                    info!(file = %self.file.display(), "Completed loading of configuration file");
                }
                Ok(())
            }
            Err(fault) => {
                let fault = fault.to_string();
                self.notifier.reload_failed();
                if is_asked || self.fault.as_ref() != Some(&fault) {
                    error!(
                        fault,
                        "the Alertmanager's configuration is not valid, the last one stays in force"
                    );
                }
                self.fault = Some(fault.clone());
                Err(fault)
            }
        }
    }
}

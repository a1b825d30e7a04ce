//! The setup in force: `alertmanager.yml` together with the `AlertmanagerConfig` resources of prometheus-operator.
//!
//! Either may change at any time. A new file is merged with the resources as they were last seen, so a reload never waits for
//! the API server.

use std::sync::Arc;

use operator::{AlertmanagerResources, OperatorFollower};
use parking_lot::Mutex;
use tokio::sync::watch;
use tracing::info;

use crate::setup::NotifierSetup;

/// Looks up a variable of the environment.
pub(crate) type VariableLookup = fn(&str) -> Option<String>;

/// The file, the resources, and the result of merging them.
pub(crate) struct MergedSetup {
    file: watch::Sender<Arc<NotifierSetup>>,
    /// `None` unless resources are followed. Locked during a merge, so that the newest result is published last.
    resources: Mutex<Option<(AlertmanagerResources, VariableLookup)>>,
    merged: watch::Sender<Arc<NotifierSetup>>,
}

impl MergedSetup {
    pub(crate) fn new(file: NotifierSetup) -> Self {
        let file = Arc::new(file);
        Self {
            merged: watch::Sender::new(Arc::clone(&file)),
            file: watch::Sender::new(file),
            resources: Mutex::default(),
        }
    }

    /// Follows the setup in force.
    pub(crate) fn subscribe(&self) -> watch::Receiver<Arc<NotifierSetup>> {
        self.merged.subscribe()
    }

    /// Returns the setup of the file alone.
    pub(crate) fn file(&self) -> Arc<NotifierSetup> {
        Arc::clone(&self.file.borrow())
    }

    pub(crate) fn replace_file(&self, file: NotifierSetup) {
        let resources = self.resources.lock();
        let file = Arc::new(file);
        self.file.send_replace(Arc::clone(&file));
        self.merged.send_replace(match &*resources {
            Some((resources, variable)) => Arc::new(file.with_resources(resources, variable)),
            None => file,
        });
    }

    /// Merges the resources whenever they change, until it is dropped. Calls `on_merge` after each time.
    pub(crate) async fn follow(
        &self,
        operator: OperatorFollower,
        variable: VariableLookup,
        on_merge: impl Fn(),
    ) {
        let problems = vec!["AlertmanagerConfig resources have not been listed yet".to_owned()];
        self.replace_resources(AlertmanagerResources { problems, ..Default::default() }, variable);
        let check = move |file: &Arc<NotifierSetup>, text: &str| {
            file.read_part(text, &variable).map(|part| part.warnings)
        };
        let (sender, mut seen) = watch::channel(None);
        let watching = Box::pin(operator.run_alertmanager_configs(self.file.subscribe(), check, sender));
        let merging = async move {
            while seen.changed().await.is_ok() {
                let resources = seen.borrow_and_update().clone().unwrap_or_default();
                info!(resources = resources.parts.len(), "merging AlertmanagerConfig resources");
                self.replace_resources(resources, variable);
                on_merge();
            }
        };
        tokio::join!(watching, merging);
    }

    fn replace_resources(&self, resources: AlertmanagerResources, variable: VariableLookup) {
        let mut known = self.resources.lock();
        self.merged.send_replace(Arc::new(self.file().with_resources(&resources, &variable)));
        *known = Some((resources, variable));
    }
}

//! The check that a bucket in GCS or Azure must pass before a process writes to it.
//!
//! Both services have conditional writes, which keep two clusters from owning one bucket. So an endpoint that ignores them is a
//! proxy or an imitation, and is refused.
//!
//! The check's object stays in the bucket. All processes can therefore check at once, and none needs the right to delete.

use std::sync::atomic::{AtomicBool, Ordering};

use object_store::path::Path;
use object_store::{Error, ObjectStore, ObjectStoreExt as _, PutMode, PutPayload, PutResult, Result};

use crate::bucket::unconfirmed_conflict;
use crate::config::AzureContainer;

const CHECKED_OBJECT: &str = "probe/conditional-write";

/// Remembers that a store has passed. The default creates no bucket.
#[derive(Default)]
pub(crate) struct FirstWriteCheck {
    /// Created if the check finds it missing, and never afterwards.
    container: Option<AzureContainer>,
    has_passed: AtomicBool,
}

impl FirstWriteCheck {
    pub(crate) fn creating(container: AzureContainer) -> Self {
        Self { container: Some(container), has_passed: AtomicBool::new(false) }
    }

    /// Returns once the store has refused to create an object that exists. After an error, the next call checks again.
    pub(crate) async fn pass(&self, store: &dyn ObjectStore) -> Result<()> {
        if self.has_passed.load(Ordering::Relaxed) {
            return Ok(());
        }
        let path = Path::from(CHECKED_OBJECT);
        let mut outcome = create(store, &path).await;
        if let Some(container) = &self.container
            && matches!(outcome, Err(Error::NotFound { .. }))
        {
            container.create().await?;
            outcome = create(store, &path).await;
        }
        if outcome.is_ok() {
            outcome = create(store, &path).await;
        }
        match outcome {
            Err(exists @ Error::AlreadyExists { .. }) => {
                // Azure has other reasons for status 409, such as a container that is being deleted.
                store.head(&path).await.map_err(|error| unconfirmed_conflict(exists, &error))?;
                self.has_passed.store(true, Ordering::Relaxed);
                Ok(())
            }
            Err(error) => Err(error),
            Ok(_) => {
                let reason =
                    "the store ignores conditional writes, so two clusters could overwrite one another";
                Err(Error::Generic { store: "bucket", source: reason.into() })
            }
        }
    }
}

async fn create(store: &dyn ObjectStore, path: &Path) -> Result<PutResult> {
    let text = PutPayload::from_static(b"Norn checks that this object cannot be created twice.\n");
    store.put_opts(path, text, PutMode::Create.into()).await
}

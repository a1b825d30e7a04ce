//! A manifest with many blocks is a small root and immutable pages, so that a change uploads little. See `docs/formats/control-state.md`.
//!
//! A writer takes over only pages that the newest manifest names, and uploads all others under its own version. So a name that no
//! manifest has is never used again, and may be deleted while others write.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use cluster::{BlockPage, ControlState};
use futures::{StreamExt, TryStreamExt, stream};
use model::{ErrorCause, ErrorReason};
use object_store::path::Path;
use object_store::{ObjectMeta, ObjectStore, ObjectStoreExt, PutPayload};
use serde::{Deserialize, Serialize};

use super::verified::VerifiedObjects;

/// The prefix of pages.
pub(crate) const PAGES: &str = "pages";
/// A manifest with at most this many blocks is one object, of about half a megabyte.
const WHOLE_BLOCKS_MAX: usize = 512;
/// How many pages are read or written at a time.
const TRANSFERS_MAX: usize = 16;
/// How a root begins; a whole state begins with its version.
const ROOT_START: &[u8] = b"{\"pages\":";

#[derive(Serialize, Deserialize)]
struct ManifestRoot {
    /// `<version>-<digest>` of each page, in order.
    pages: Vec<String>,
    /// The state without its blocks.
    state: Box<serde_json::value::RawValue>,
}

/// A manifest that was read.
#[derive(Clone)]
pub(crate) struct StoredManifest {
    pub(crate) state: Arc<ControlState>,
    /// The names of its catalogue's pages; none if it is one object.
    pub(crate) pages: Arc<[String]>,
}

/// Why a manifest cannot be read.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ManifestError {
    #[error("{0}")]
    Damaged(#[source] ErrorReason),
    #[error(transparent)]
    Store(object_store::Error),
}

impl From<object_store::Error> for ManifestError {
    fn from(error: object_store::Error) -> Self {
        // No retry would read an archived object, so it is written again like a damaged one.
        if super::refusals::is_archived(&error) { damaged(error) } else { Self::Store(error) }
    }
}

fn damaged(cause: impl Into<ErrorCause>) -> ManifestError {
    ManifestError::Damaged(ErrorReason::from_cause(cause))
}

pub(super) fn page_path(name: &str) -> Path {
    Path::from(format!("{PAGES}/{name}.json"))
}

fn digest_of(name: &str) -> Option<u128> {
    u128::from_str_radix(name.split_once('-')?.1, 16).ok()
}

/// Runs on another thread: a large state takes longer than Raft waits for a heartbeat.
async fn off_thread<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    service::blocking(work).await.expect("encoding and decoding do not panic")
}

async fn digested(state: &Arc<ControlState>) -> Vec<(u128, Arc<BlockPage>)> {
    let state = Arc::clone(state);
    off_thread(move || state.catalogue.pages().map(|page| (page.digest(), Arc::clone(page))).collect()).await
}

pub(super) async fn put_page(
    objects: &dyn ObjectStore,
    name: String,
    page: Arc<BlockPage>,
) -> object_store::Result<()> {
    objects.put(&page_path(&name), off_thread(move || page.encode()).await.into()).await.map(drop)
}

/// Encodes a manifest as one object, whatever its size.
pub(crate) async fn encode_whole(state: Arc<ControlState>) -> PutPayload {
    off_thread(move || state.encode()).await.into()
}

/// Uploads the pages of a state that the newest manifest lacks, and returns the object of its manifest.
pub(crate) async fn prepare(
    objects: &dyn ObjectStore,
    state: &Arc<ControlState>,
    newest: Option<&StoredManifest>,
) -> object_store::Result<PutPayload> {
    if state.catalogue.block_count() <= WHOLE_BLOCKS_MAX {
        return Ok(encode_whole(Arc::clone(state)).await);
    }
    let stored = newest.iter().flat_map(|manifest| manifest.pages.iter());
    let stored: BTreeMap<u128, &String> = stored.filter_map(|name| Some((digest_of(name)?, name))).collect();
    let mut pages = Vec::new();
    let mut uploads = Vec::new();
    for (digest, page) in digested(state).await {
        pages.push(stored.get(&digest).map_or_else(
            || {
                let name = format!("{}-{digest:032x}", state.version);
                uploads.push(put_page(objects, name.clone(), page));
                name
            },
            |name| (*name).clone(),
        ));
    }
    stream::iter(uploads).buffer_unordered(TRANSFERS_MAX).try_collect::<()>().await?;
    let mut rest = ControlState::clone(state);
    rest.catalogue =
        Arc::new(rest.catalogue.with_pages(Vec::new()).expect("no pages are those of no blocks"));
    let encode = move || {
        let state = serde_json::value::to_raw_value(&rest).expect("a state encodes");
        serde_json::to_vec(&ManifestRoot { pages, state }).expect("texts encode")
    };
    Ok(off_thread(encode).await.into())
}

/// Returns the names of a manifest's pages, and the encoded state without them.
async fn read_root(objects: &dyn ObjectStore, path: &Path) -> Result<(Vec<String>, Bytes), ManifestError> {
    let bytes = objects.get(path).await?.bytes().await?;
    if !bytes.starts_with(ROOT_START) {
        return Ok((Vec::new(), bytes));
    }
    let root: ManifestRoot = serde_json::from_slice(&bytes).map_err(damaged)?;
    Ok((root.pages, Bytes::copy_from_slice(root.state.get().as_bytes())))
}

/// Reads a manifest. Pages that `known` has too are shared with it, and not downloaded.
pub(crate) async fn read(
    objects: &dyn ObjectStore,
    path: &Path,
    known: &Arc<ControlState>,
) -> Result<StoredManifest, ManifestError> {
    let (names, bytes) = read_root(objects, path).await?;
    let mut state = off_thread(move || ControlState::decode(&bytes)).await.map_err(damaged)?;
    if !names.is_empty() {
        let known: BTreeMap<u128, Arc<BlockPage>> = digested(known).await.into_iter().collect();
        let reads: Vec<_> = names.iter().map(|name| read_page(objects, name, &known)).collect();
        let pages = stream::iter(reads).buffered(TRANSFERS_MAX).try_collect().await?;
        let catalogue =
            state.catalogue.with_pages(pages).ok_or_else(|| damaged("its pages are out of order"))?;
        state.catalogue = Arc::new(catalogue);
    }
    Ok(StoredManifest { state: Arc::new(state), pages: names.into() })
}

async fn read_page(
    objects: &dyn ObjectStore,
    name: &str,
    known: &BTreeMap<u128, Arc<BlockPage>>,
) -> Result<Arc<BlockPage>, ManifestError> {
    let path = page_path(name);
    let digest = digest_of(name).ok_or_else(|| damaged(format!("{name:?} names no page")))?;
    if let Some(page) = known.get(&digest) {
        return Ok(Arc::clone(page));
    }
    let bytes = match objects.get(&path).await {
        Err(object_store::Error::NotFound { .. }) => return Err(damaged(format!("{path} is missing"))),
        found => found?.bytes().await?,
    };
    let page = off_thread(move || BlockPage::decode(&bytes, digest)).await;
    let page = page.map_err(|error| ManifestError::Damaged(ErrorReason::with_context(&path, error)))?;
    page.map(Arc::new).ok_or_else(|| damaged(format!("{path} is damaged")))
}

/// A page of a manifest that a recovery could not read.
pub(super) struct DamagedPage {
    pub(super) name: String,
    /// What it should hold.
    pub(super) page: Arc<BlockPage>,
    pub(super) reason: ErrorReason,
}

/// Returns the pages of a manifest that are missing or damaged. Downloads only those that are not in `verified`.
pub(super) async fn find_damaged(
    objects: &dyn ObjectStore,
    manifest: &StoredManifest,
    verified: &mut VerifiedObjects,
) -> object_store::Result<Vec<DamagedPage>> {
    if manifest.pages.is_empty() {
        return Ok(Vec::new());
    }
    verified.expire();
    let listed = objects.list(Some(&Path::from(PAGES))).map_ok(|object| (object.location.clone(), object));
    let mut stored: BTreeMap<Path, ObjectMeta> = listed.try_collect().await?;
    let pages: Vec<Arc<BlockPage>> = manifest.state.catalogue.pages().cloned().collect();
    let mut found = Vec::new();
    for (name, page) in manifest.pages.iter().zip(pages) {
        let object = stored.remove(&page_path(name));
        if object.as_ref().is_some_and(|object| verified.contains(object)) {
            continue;
        }
        match (read_page(objects, name, &BTreeMap::new()).await, object) {
            (Ok(_), Some(object)) => verified.insert(object),
            // Another ingester has just repaired it.
            (Ok(_), None) => {}
            (Err(ManifestError::Damaged(reason)), _) => {
                found.push(DamagedPage { name: name.clone(), page, reason })
            }
            (Err(ManifestError::Store(error)), _) => return Err(error),
        }
    }
    Ok(found)
}

/// Deletes the pages that no manifest needs.
#[derive(Default)]
pub(crate) struct PageSweeper {
    /// The pages that the last sweep found in no manifest. Their manifest may have been on its way then.
    unneeded: BTreeSet<Path>,
}

impl PageSweeper {
    /// Deletes what the last sweep found unneeded too. `manifests` are all that the bucket has.
    pub(crate) async fn sweep(
        &mut self,
        objects: &dyn ObjectStore,
        manifests: &[Path],
    ) -> Result<(), ManifestError> {
        let prefix = Path::from(PAGES);
        let mut stored: BTreeSet<Path> =
            objects.list(Some(&prefix)).map_ok(|page| page.location).try_collect().await?;
        for manifest in manifests.iter().rev() {
            if stored.is_empty() {
                break;
            }
            match read_root(objects, manifest).await {
                // Newer manifests have replaced it meanwhile.
                Err(ManifestError::Store(object_store::Error::NotFound { .. })) => {}
                root => {
                    for name in root?.0 {
                        stored.remove(&page_path(&name));
                    }
                }
            }
        }
        for page in std::mem::replace(&mut self.unneeded, stored.clone()) {
            if stored.contains(&page) {
                objects.delete(&page).await?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
pub(super) mod tests;

//! Manifests in pages are written, read, swept and damaged.

use std::ops::Range;

use cluster::ControlCommand;
use model::{BlockId, BlockMeta, BlockRange, ShardId};
use object_store::memory::InMemory;

use super::*;
use crate::bucket::bootstrap::manifest_path;
use crate::bucket::bootstrap::tests::bootstrapped;

fn publish(state: &mut Arc<ControlState>, windows: Range<i64>) {
    for window in windows {
        let range = BlockRange::from_ms(window, window + 1);
        let meta =
            BlockMeta { id: BlockId(window as u128 + 1), shard: ShardId(1), range, ..BlockMeta::default() };
        let response = Arc::make_mut(state).apply(ControlCommand::PublishBlock { meta: Box::new(meta) });
        assert!(!matches!(response, cluster::ControlResponse::Refused(_)), "{response:?}");
    }
}

pub(crate) fn large_state() -> Arc<ControlState> {
    let mut state = Arc::new(bootstrapped("own"));
    publish(&mut state, 0..2000);
    state
}

/// Writes a manifest, and reads it back as a recovery would.
async fn write(
    objects: &InMemory,
    state: &Arc<ControlState>,
    newest: Option<&StoredManifest>,
) -> StoredManifest {
    let path = manifest_path(state.version);
    objects.put(&path, prepare(objects, state, newest).await.unwrap()).await.unwrap();
    let stored = read(objects, &path, &Arc::default()).await.unwrap();
    assert!(stored.state == *state);
    stored
}

async fn page_count(objects: &InMemory) -> usize {
    objects.list(Some(&Path::from(PAGES))).count().await
}

#[tokio::test]
async fn a_publication_uploads_one_page_and_the_old_one_goes_after_its_manifest() {
    let objects = InMemory::new();
    let mut state = large_state();
    let first = write(&objects, &state, None).await;
    let pages = page_count(&objects).await;
    assert!(pages > 10, "{pages}");
    publish(&mut state, 2000..2001);
    write(&objects, &state, Some(&first)).await;
    assert_eq!(page_count(&objects).await, pages + 1);

    let both = [manifest_path(first.state.version), manifest_path(state.version)];
    let mut sweeper = PageSweeper::default();
    for (manifests, left) in [(&both[..], 1), (&both, 1), (&both[1..], 1), (&both[1..], 0)] {
        sweeper.sweep(&objects, manifests).await.unwrap();
        assert_eq!(page_count(&objects).await, pages + left);
    }
    assert!(read(&objects, &both[1], &Arc::default()).await.unwrap().state == state);
}

#[tokio::test]
async fn a_lost_or_damaged_page_is_named() {
    let objects = InMemory::new();
    let state = large_state();
    let stored = write(&objects, &state, None).await;
    let manifest = [manifest_path(state.version)];
    let make_error =
        async || read(&objects, &manifest[0], &Arc::default()).await.err().map(|error| error.to_string());
    let page = page_path(&stored.pages[3]);
    objects.put(&page, PutPayload::from_static(b"{}")).await.unwrap();
    assert_eq!(make_error().await, Some(format!("{page} is damaged")));
    objects.delete(&page).await.unwrap();
    assert_eq!(make_error().await, Some(format!("{page} is missing")));
}

#[tokio::test]
async fn a_small_state_is_one_object_and_no_reader_takes_a_root_for_a_state() {
    let objects = InMemory::new();
    let root = Bytes::from(prepare(&objects, &large_state(), None).await.unwrap());
    assert!(ControlState::decode(&root).is_err());
    let state = Arc::new(bootstrapped("own"));
    assert_eq!(Bytes::from(prepare(&objects, &state, None).await.unwrap()), state.encode());
}

#[tokio::test]
async fn golden_pages_are_read_and_would_be_written_again() {
    let directory = concat!(env!("CARGO_MANIFEST_DIR"), "/src/bucket/pages/golden");
    let objects = object_store::local::LocalFileSystem::new_with_prefix(directory).unwrap();
    let manifest = crate::bucket::bootstrap::list_manifests(&objects).await.unwrap().remove(0);
    let stored = read(&objects, &manifest.location, &Arc::default()).await.unwrap();
    assert_eq!(stored.state.catalogue.active().count(), 32);
    let digests = stored.state.catalogue.pages().map(|page| Some(page.digest()));
    assert!(digests.eq(stored.pages.iter().map(|name| digest_of(name))));
}

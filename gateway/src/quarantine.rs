//! Remembers damaged parts of blocks until they are intact again or the block is gone.
//!
//! 1. A read finds bytes that do not match their checksum, even after a second read from the object store. The damaged
//!    part is recorded: counted, and logged once.
//! 2. If it is a page or a value, only queries that need it fail, with its name. Otherwise all queries of the block
//!    fail at once with the original error, and nothing is read.
//! 3. A worker reads every damaged part again each minute. It releases intact parts, and blocks that queries no longer
//!    read.
//!
//! Damaged parts are never omitted from a response: the query fails instead.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use block::{BlockError, ObjectLocation};
use cluster::{BlockState, ControlState};
use model::{BlockId, BlockMeta, ErrorKind};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::blocks::OpenBlocks;
use crate::metrics::{DamageLabel, DamageMetrics};

/// Pause between two checks of the damaged parts.
const RECHECK_PAUSE: Duration = Duration::from_secs(60);
/// Maximum number of remembered parts. Further damage is only counted, and fails its query.
const PLACES_MAX: usize = 10_000;

/// A damaged part of a block's object.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct DamagedPlace {
    block: BlockId,
    object: String,
    pub(crate) location: ObjectLocation,
}

/// Details of a damaged part.
struct KnownDamage {
    meta: BlockMeta,
    error: Arc<BlockError>,
}

/// The damaged parts.
pub(crate) struct DamageQuarantine {
    catalogue: watch::Receiver<Arc<ControlState>>,
    places: Mutex<BTreeMap<DamagedPlace, KnownDamage>>,
    metrics: DamageMetrics,
}

impl DamageQuarantine {
    pub(crate) fn new(catalogue: watch::Receiver<Arc<ControlState>>, metrics: DamageMetrics) -> Self {
        Self { catalogue, places: Mutex::default(), metrics }
    }

    /// Fails if a block is damaged as a whole.
    ///
    /// # Errors
    /// The error of the read that found the damage.
    pub(crate) fn admit(&self, block: BlockId) -> Result<(), BlockError> {
        let places = self.places.lock();
        let first = DamagedPlace { block, object: String::new(), location: ObjectLocation::Object };
        let of_block = places.range(first..).take_while(|(place, _)| place.block == block);
        match of_block.into_iter().find(|(place, _)| !place.location.is_contained()) {
            Some((_, held)) => Err(BlockError::Shared(Arc::clone(&held.error))),
            None => Ok(()),
        }
    }

    /// Returns a result unchanged, and records any damage it reports. A missing object counts as damage only while
    /// queries read its block.
    pub(crate) fn note<T>(&self, meta: &BlockMeta, result: Result<T, BlockError>) -> Result<T, BlockError> {
        let error = match result {
            Err(error) if error.damage().is_some() => error,
            other => return other,
        };
        if error.kind() == ErrorKind::NotFound && !self.is_active(meta.id) {
            return Err(error);
        }
        let error = Arc::new(error);
        if let Some((object, place)) = error.damage() {
            let file = if object == meta.series_object.key { "series" } else { "chunks" };
            self.metrics.found.get_or_create(&DamageLabel { file, part: place.part() }).inc();
            let place = DamagedPlace { block: meta.id, object: object.to_owned(), location: place.clone() };
            self.hold(place, meta, &error);
        }
        Err(BlockError::Shared(error))
    }

    fn hold(&self, place: DamagedPlace, meta: &BlockMeta, error: &Arc<BlockError>) {
        let mut places = self.places.lock();
        if places.len() >= PLACES_MAX || places.contains_key(&place) {
            return;
        }
        let lost = if place.location.is_contained() {
            "queries that need these rows fail"
        } else {
            "queries of this block fail"
        };
        tracing::error!(
            block = %place.block, object = place.object, place = %place.location, error = service::chain(&**error),
            "a block is damaged, {lost}: put the object back from the bucket's older versions or from a copy; \
             'norn bucket verify {}' lists all that is damaged", place.block
        );
        places.insert(place, KnownDamage { meta: meta.clone(), error: Arc::clone(error) });
        self.gauge(&places);
    }

    fn gauge(&self, places: &BTreeMap<DamagedPlace, KnownDamage>) {
        let mut blocks: Vec<BlockId> = places.keys().map(|place| place.block).collect();
        blocks.dedup();
        self.metrics.blocks.set(blocks.len() as i64);
    }

    fn is_active(&self, block: BlockId) -> bool {
        let state = self.catalogue.borrow();
        state.catalogue.get(block).is_some_and(|entry| entry.state == BlockState::Active)
    }

    /// Releases the parts of blocks that queries no longer read; returns the others.
    fn take_stock(&self) -> Vec<(DamagedPlace, BlockMeta)> {
        let mut places = self.places.lock();
        places.retain(|place, _| self.is_active(place.block));
        self.gauge(&places);
        places.iter().map(|(place, held)| (place.clone(), held.meta.clone())).collect()
    }

    fn release(&self, place: &DamagedPlace) {
        let mut places = self.places.lock();
        if places.remove(place).is_some() {
            tracing::info!(block = %place.block, object = place.object, place = %place.location, "damage repaired");
        }
        self.gauge(&places);
    }
}

/// Checks the damaged parts periodically until shutdown.
pub(crate) async fn run(blocks: Arc<OpenBlocks>, shutdown: CancellationToken) -> Result<(), Infallible> {
    let looks = async {
        loop {
            tokio::time::sleep(RECHECK_PAUSE).await;
            recheck(&blocks).await;
        }
    };
    // The loop only ends by cancellation.
    let _: Option<()> = shutdown.run_until_cancelled(looks).await;
    Ok(())
}

/// Reads every damaged part again, one after the other, and releases intact ones.
pub(crate) async fn recheck(blocks: &OpenBlocks) {
    let places = blocks.quarantine.take_stock();
    // A series that cannot be decoded although all checksums match was written that way: reading it again does not
    // help.
    for (place, meta) in
        places.into_iter().filter(|(place, _)| !matches!(place.location, ObjectLocation::Series(_)))
    {
        // If it cannot be read now, nothing new is known.
        if blocks.check(&meta, &place.location).await.is_ok() {
            blocks.quarantine.release(&place);
        }
    }
}

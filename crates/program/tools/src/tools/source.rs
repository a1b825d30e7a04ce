//! Where blocks are, as flags say: an object store, a running cluster's catalogue, or both.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use block::{ObjectStoreConfig, ObjectStoreReader};
use cluster::{BlockState, ControlState};
use futures::TryStreamExt;
use ingester::bucket_content::{self, BLOCKS};
use model::{BlockId, BlockMeta};
use object_store::{ObjectMeta, ObjectStore};
use server::fatal::FatalError;

use super::EarlyStop;
use super::inventory::needed;
use crate::cli::{BlockSourceFlags, ClusterAddressFlags};
use crate::contact::{ClusterContact, find_config};

/// The opened object store and catalogue.
pub(super) struct BlockStore {
    objects: Option<Arc<dyn ObjectStore>>,
    catalogue: Option<ControlState>,
}

/// A block that was found.
#[derive(Clone, Debug)]
pub(super) struct FoundBlock {
    pub(super) id: BlockId,
    /// Absent if there is no catalogue and the block's own metadata cannot be read.
    pub(super) meta: Option<BlockMeta>,
    /// `active`, `tombstoned`, `set aside: ...` as the catalogue says; `stored`, `incomplete: ...` or `damaged: ...` as the
    /// bucket shows.
    pub(super) state: String,
}

/// The sizes of a block's two objects, as far as they are there.
type Sizes = [Option<u64>; 2];

/// Opens the object store that the flags name, if they name one.
///
/// # Errors
/// One line that says which flag to correct.
pub(crate) fn open_objects(flags: &BlockSourceFlags) -> Result<Option<Arc<dyn ObjectStore>>, EarlyStop> {
    let config = match (&flags.objstore_dir, &flags.objstore_file) {
        (Some(dir), _) if dir.is_dir() => Some(ObjectStoreConfig::Local { dir: dir.clone() }),
        (Some(dir), _) => {
            return Err(
                FatalError::usage(format!("--objstore.dir {} is not a directory", dir.display())).into()
            );
        }
        (None, Some(file)) => Some(config_of(file)?),
        (None, None) => None,
    };
    let objects = config.map(|config| block::open_store(&config)).transpose();
    Ok(objects.map_err(|error| FatalError::usage(format!("object store: {error}")))?)
}

impl BlockStore {
    /// Opens what the flags name.
    ///
    /// # Errors
    /// One line that says which flag to give or correct.
    pub(super) async fn open(flags: &BlockSourceFlags) -> Result<Self, EarlyStop> {
        let objects = open_objects(flags)?;
        let catalogue = match &flags.addresses[..] {
            [] => None,
            addresses => {
                let cluster = ClusterAddressFlags {
                    addresses: addresses.to_vec(),
                    key_file: flags.key_file.clone(),
                    ..ClusterAddressFlags::default()
                };
                Some(ClusterContact::from_flags(&cluster)?.state_at_any_level().await?)
            }
        };
        if objects.is_none() && catalogue.is_none() {
            return Self::open_found_cluster().await;
        }
        Ok(Self { objects, catalogue })
    }

    /// Opens the catalogue and the bucket of the cluster whose configuration the other commands would find.
    async fn open_found_cluster() -> Result<Self, EarlyStop> {
        let advice = "missing block source: give --objstore.dir, --objstore.config-file or --cluster.address";
        let config = find_config(None, &[])?.ok_or_else(|| FatalError::usage(advice))?;
        let objects = server::settings::objstore(None, &config.norn)?
            .map(|store| block::open_store(&store))
            .transpose();
        let objects = objects.map_err(|error| FatalError::usage(format!("object store: {error}")))?;
        let state = ClusterContact::from_flags(&ClusterAddressFlags::default())?.state_at_any_level().await?;
        Ok(Self { objects, catalogue: Some(state) })
    }

    /// Returns a reader of objects.
    ///
    /// # Errors
    /// One line when only a catalogue was given.
    pub(super) fn reader(&self) -> Result<Arc<ObjectStoreReader>, EarlyStop> {
        Ok(Arc::new(ObjectStoreReader::new(Arc::clone(self.objects()?))))
    }

    pub(super) fn objects(&self) -> Result<&Arc<dyn ObjectStore>, EarlyStop> {
        let advice = "this reads objects: give --objstore.dir or --objstore.config-file, too";
        Ok(self.objects.as_ref().ok_or_else(|| FatalError::usage(advice))?)
    }

    /// Returns one block.
    ///
    /// # Errors
    /// One line when the block is missing or its metadata cannot be read.
    pub(super) async fn block(&self, id: BlockId) -> Result<BlockMeta, EarlyStop> {
        if let Some(state) = &self.catalogue {
            let entry = state.catalogue.get(id);
            let gone = || FatalError::failed(format!("block {id} is not in the catalogue"));
            return Ok(entry.ok_or_else(gone)?.meta.clone());
        }
        let (series, chunks) = block::object_keys(id);
        let folder = series.rsplit_once('/').map_or("", |(folder, _)| folder);
        let found = self.list(folder).await?;
        let sizes =
            found.get(&id).ok_or_else(|| FatalError::failed(format!("block {id} is not in the bucket")))?;
        let [Some(series_bytes), Some(_)] = *sizes else {
            return Err(FatalError::failed(format!("block {id} is {}", incomplete(*sizes))).into());
        };
        Ok(block::describe(&*self.reader()?, &series, &chunks, series_bytes).await?)
    }

    /// Returns all blocks, in the order of their ids.
    ///
    /// # Errors
    /// One line when the bucket cannot be read.
    pub(super) async fn blocks(&self) -> Result<Vec<FoundBlock>, EarlyStop> {
        if let Some(state) = &self.catalogue {
            let entries = state.catalogue.iter().map(|entry| FoundBlock {
                id: entry.meta.id,
                meta: Some(entry.meta.clone()),
                state: match (&entry.state, &entry.quarantined) {
                    (BlockState::Tombstoned { reason, .. }, _) => format!("tombstoned: {reason}"),
                    // Scripts read this value, so it keeps its released name.
                    (BlockState::Active, Some(reason)) => format!("set aside: {reason}"),
                    (BlockState::Active, None) => "active".to_owned(),
                },
            });
            return Ok(entries.collect());
        }
        let reader = self.reader()?;
        let mut blocks = Vec::new();
        for (id, sizes) in self.list(BLOCKS).await? {
            let (series, chunks) = block::object_keys(id);
            let (meta, state) = match sizes {
                [Some(series_bytes), Some(_)] => {
                    match block::describe(&*reader, &series, &chunks, series_bytes).await {
                        Ok(meta) => (Some(meta), "stored".to_owned()),
                        Err(error) if error.damage().is_some() => (None, format!("damaged: {error}")),
                        Err(error) => return Err(error.into()),
                    }
                }
                sizes => (None, incomplete(sizes)),
            };
            blocks.push(FoundBlock { id, meta, state });
        }
        Ok(blocks)
    }

    /// Returns the blocks that must be whole: those that the catalogue or the newest manifest needs, and without either all
    /// that the bucket has.
    ///
    /// # Errors
    /// One line when the bucket or its manifest cannot be read.
    pub(super) async fn expected_blocks(&self) -> Result<Vec<FoundBlock>, EarlyStop> {
        let of_state = |state: &ControlState| {
            let found =
                |meta: &BlockMeta| FoundBlock { id: meta.id, meta: Some(meta.clone()), state: String::new() };
            needed(&state.catalogue).map(found).collect()
        };
        if let Some(state) = &self.catalogue {
            return Ok(of_state(state));
        }
        let manifest = bucket_content::newest_manifest(&**self.objects()?).await;
        match manifest.map_err(|error| FatalError::from_error("reading the manifest", &error))? {
            Some(state) => Ok(of_state(&state)),
            None => {
                let blocks = self.blocks().await?;
                if blocks.is_empty() {
                    let line = "the bucket has neither a manifest nor a block, so nothing was verified: check its name and its prefix";
                    return Err(FatalError::failed(line).into());
                }
                eprintln!("the bucket has no manifest, so missing blocks cannot be noticed");
                Ok(blocks)
            }
        }
    }

    /// Lists the objects of blocks below a folder.
    async fn list(&self, folder: &str) -> Result<BTreeMap<BlockId, Sizes>, EarlyStop> {
        let folder = object_store::path::Path::from(folder);
        let failed = |error| FatalError::failed(format!("listing {folder}: {}", service::chain(&error)));
        let objects: Vec<ObjectMeta> =
            self.objects()?.list(Some(&folder)).try_collect().await.map_err(failed)?;
        let mut blocks: BTreeMap<BlockId, Sizes> = BTreeMap::new();
        for object in objects {
            let key = object.location.as_ref();
            let Some(id) = key.rsplit('/').nth(1).and_then(|id| id.parse().ok()) else { continue };
            let (series, chunks) = block::object_keys(id);
            let keys = [series, chunks];
            if let Some(which) = keys.iter().position(|own| own == key) {
                blocks.entry(id).or_default()[which] = Some(object.size);
            }
        }
        Ok(blocks)
    }
}

fn incomplete(sizes: Sizes) -> String {
    let missing = if sizes[0].is_none() { "series.parquet" } else { "chunks.parquet" };
    format!("incomplete: {missing} is missing")
}

fn config_of(file: &Path) -> Result<ObjectStoreConfig, FatalError> {
    let cannot = |error: &dyn std::fmt::Display| FatalError::usage(format!("{}: {error}", file.display()));
    let text = config::read_text(file).map_err(|error| cannot(&error))?;
    Ok(ObjectStoreConfig::from_thanos_yaml(&text).map_err(|error| cannot(&error))?.with_source_file(file))
}

//! `norn import tsdb`: blocks of Prometheus or Thanos become blocks of a running cluster.
//!
//! 1. [`source`] finds blocks, [`plan`] leaves out those that others contain, and [`units`] cuts the rest into units.
//! 2. [`work`] says what becomes of each unit, and refuses what [`retention`] would delete.
//! 3. [`control`] makes this process the one importer of the cluster, unless it is a dry run.
//! 4. [`transfer`], for each unit: read what is [`stored`] in its time; claim it; [`make`] its blocks without that [`coverage`],
//!    downsampled ones from [`aggregates`]; upload them; commit them all in one command.
//! 5. [`gaps`] reports the times that neither the source nor the cluster has.
//!
//! The catalogue records which units are done, so an import may be killed at any point and repeated: finished units
//! are skipped, and unfinished ones are redone under other names. A block that cannot be read stops no other unit. The reasons
//! are in `docs/design/blocks.md#import` and `docs/design/blocks.md#downsampled-blocks-of-thanos`.
//!
//! A [`backfill`] imports the results of recording rules in the same way.

mod aggregates;
pub(crate) mod backfill;
mod control;
mod coverage;
mod gaps;
mod make;
mod outputs;
mod plan;
mod retention;
mod scratch;
mod source;
mod stored;
mod transfer;
mod units;
mod work;

use std::path::Path;
use std::sync::Arc;

use cluster::{ClusterRetention, ControlState};
use object_store::{ObjectStore, ObjectStoreExt as _};
use server::fatal::FatalError;
use server::{access, settings};
use tokio::runtime::Runtime;
use tsdb::TsdbMeta;

use crate::cli::{ImportFlags, ImportTargetFlags};
use crate::contact::{find_addresses, find_config};
use crate::tools::ownership;
use control::ImportCluster;
use retention::KeptFor;
use source::{BlockSource, SourceListing};
use stored::StoredSamples;
use transfer::{Destination, PastDeletes, UnitTransfer};
use work::ImportWork;
pub(crate) use work::USUAL_REPLICA_LABELS;

/// Imports what the flags name.
///
/// # Errors
/// One line, when it cannot begin, or not everything could be imported.
pub(crate) fn run(flags: &ImportFlags) -> Result<(), FatalError> {
    start_runtime()?.block_on(import(flags))
}

fn start_runtime() -> Result<Runtime, FatalError> {
    service::logs::init("warn", "logfmt").map_err(FatalError::usage)?;
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build();
    runtime.map_err(|error| FatalError::failed(format!("cannot start the runtime: {error}")))
}

/// Explains an error after which the work can be resumed.
fn stop(what: &str, error: &dyn std::error::Error) -> FatalError {
    FatalError::failed(format!(
        "{what}: {}: run the same command again, it continues where it stopped",
        service::chain(error)
    ))
}

async fn import(flags: &ImportFlags) -> Result<(), FatalError> {
    let target = ImportTarget::from_flags(&flags.target)?;
    let state = target.cluster.state().await?;
    let source = BlockSource::open(&flags.source)?;
    let work = ImportWork::plan(&state, list(&source, flags).await?, flags, target.kept_for(&state))?;
    work.print(&state.catalogue);
    work.check(flags)?;
    target.check_bucket(&state).await?;
    let stored = StoredSamples::new(target.cluster.contact(), Arc::clone(&target.objects));
    let mut failed_units = 0;
    if work.open_units().next().is_some() {
        let deletes = if flags.again { PastDeletes::Ignored } else { PastDeletes::Applied };
        let transfer = UnitTransfer::new(&source, &work, (!flags.interleave).then_some(&stored), deletes);
        failed_units = Box::pin(target.run(transfer, &state, flags)).await?;
    } else if work.is_done() {
        println!("everything is imported already; --again imports it once more");
    }
    // The import is done whatever this finds, so a failure does not change the exit status.
    if let Err(error) = Box::pin(gaps::report(&work.times(), &state, &stored)).await {
        eprintln!("warning: cannot look for gaps: {}", service::chain(&error));
    }
    match (work.refused.len(), failed_units) {
        (0, 0) => Ok(()),
        (blocks, 0) => Err(FatalError::failed(format!("{blocks} blocks cannot be imported, see above"))),
        (blocks, parts) => Err(FatalError::failed(format!(
            "{parts} parts and {blocks} other blocks were not imported, see above"
        ))),
    }
}

/// Lists the blocks of the source that the flags choose.
async fn list(source: &BlockSource, flags: &ImportFlags) -> Result<SourceListing, FatalError> {
    if flags.start_ms.zip(flags.end_ms).is_some_and(|(start_ms, end_ms)| start_ms >= end_ms) {
        return Err(FatalError::usage("--start is not before --end: there is nothing between them"));
    }
    let mut listing = source.list().await?;
    let location = flags.source.display();
    if listing.found.is_empty() && listing.refused.is_empty() {
        return Err(FatalError::usage(format!("{location}: there is no block")));
    }
    let others = listing.found.extract_if(.., |found| !plan::is_of(&found.meta, &flags.block_labels));
    let others: Vec<TsdbMeta> = others.map(|found| found.meta).collect();
    if listing.found.is_empty() && !others.is_empty() {
        let sets = plan::sets_of_labels(&others);
        return Err(FatalError::usage(format!(
            "{location}: no block has all labels of --block-label; the external labels there: {sets}"
        )));
    }
    for found in &listing.found {
        plan::check_tenant(&found.meta, &flags.labels).map_err(FatalError::usage)?;
    }
    Ok(listing)
}

/// The destination of an import.
struct ImportTarget {
    cluster: ImportCluster,
    objects: Arc<dyn ObjectStore>,
    config: discovery::Config,
}

impl ImportTarget {
    fn from_flags(flags: &ImportTargetFlags) -> Result<Self, FatalError> {
        let addresses = &flags.cluster_addresses;
        // An error in any part of a named file counts, since its retention and its interval may be used.
        let config = match &flags.config_file {
            Some(file) => settings::read(file)?,
            None => find_config(None, addresses)?.unwrap_or_default(),
        };
        let data_dir = flags.data_dir.as_deref().or(config.norn.storage.path.as_deref());
        scratch::choose(data_dir)?;
        let addresses = find_addresses(addresses, &config);
        let name = flags.cluster_name.clone().or_else(|| config.norn.cluster.name.clone());
        let objects = settings::objstore(flags.objstore_file.as_deref(), &config.norn)?;
        let in_data_dir = || {
            let dir = data_dir.unwrap_or(Path::new(settings::DATA_DIR)).join(settings::OBJECTS_DIR);
            (flags.data_dir.is_some() || dir.is_dir()).then_some(block::ObjectStoreConfig::Local { dir })
        };
        let objects = objects.or_else(in_data_dir).ok_or_else(|| {
            FatalError::usage("missing object store: give --objstore.config-file, --data.dir of norn standalone, or --config.file with norn.objstore")
        })?;
        let objects = block::open_store(&objects);
        let name = name.unwrap_or_else(|| settings::CLUSTER_NAME.to_owned());
        let credentials = access::command_credentials(flags.key_file.as_deref(), &config.norn)?;
        Ok(Self {
            config,
            cluster: ImportCluster { name, addresses, credentials },
            objects: objects.map_err(|error| FatalError::usage(format!("object store: {error}")))?,
        })
    }

    /// Returns the retention in force, or that of the configuration file if the control state has none.
    fn kept_for(&self, state: &ControlState) -> KeptFor {
        if let Some(ClusterRetention { rules, .. }) = state.retention {
            return [rules.raw_ms, rules.five_minutes_ms, rules.hour_ms];
        }
        let storage = &self.config.norn.storage;
        let raw_ms = storage.retention_ms.or(self.config.tsdb.retention_ms);
        let stated = [raw_ms, storage.retention_5m_ms.or(raw_ms), storage.retention_1h_ms.or(raw_ms)];
        stated.map(|kept_ms| kept_ms.and_then(|ms| i64::try_from(ms).ok()).filter(|ms| *ms > 0))
    }

    /// Imports the units, or in a dry run only compares them; returns how many failed.
    async fn run(
        &self,
        mut transfer: UnitTransfer<'_>,
        state: &ControlState,
        flags: &ImportFlags,
    ) -> Result<usize, FatalError> {
        if flags.dry_run {
            return transfer.all(Destination::DryRun(state)).await;
        }
        let importer = self.cluster.join().await?;
        let outcome = async {
            if flags.again {
                transfer.forget(&importer).await?;
            }
            transfer.all(Destination::Cluster(&importer, &self.objects)).await
        };
        let outcome = outcome.await;
        let summary = transfer.summary();
        importer.leave().await;
        outcome.inspect(|_| println!("{summary}"))
    }

    /// Checks that the bucket is the cluster's: the cluster would not find blocks imported into another bucket.
    async fn check_bucket(&self, state: &ControlState) -> Result<(), FatalError> {
        self.check_newest_block(state).await?;
        ownership::check(&self.objects, state).await
    }

    async fn check_newest_block(&self, state: &ControlState) -> Result<(), FatalError> {
        let Some(newest) = state.catalogue.active().max_by_key(|meta| meta.id) else { return Ok(()) };
        let key = object_store::path::Path::from(newest.series_object.key.as_str());
        match self.objects.head(&key).await {
            Ok(_) => Ok(()),
            Err(object_store::Error::NotFound { .. }) => Err(FatalError::usage(format!(
                "the object store does not hold the cluster's block {}: give the cluster's own object store",
                newest.id
            ))),
            Err(error) => Err(FatalError::from_error("the object store", &error)),
        }
    }
}

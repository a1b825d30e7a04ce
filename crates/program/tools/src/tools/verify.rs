//! `norn bucket verify`: checks blocks for damage, and that those of the catalogue are there.

use std::io::Write;

use block::BlockVerification;
use model::{BlockId, BlockMeta};
use serde::Serialize;
use server::fatal::FatalError;

use super::inventory::{BucketInventory, objects_of};
use super::source::{BlockStore, FoundBlock};
use super::{EarlyStop, print_json};
use crate::cli::{OutputFormat, VerifyFlags};
use crate::progress::Progress;

/// The result of verifying one block.
#[derive(Serialize)]
struct VerifiedBlock {
    block: String,
    series: u64,
    samples: u64,
    bytes: u64,
    #[serde(rename = "faults")]
    errors: Vec<ErrorLine>,
}

/// An error of a block, as it is printed.
#[derive(Serialize)]
struct ErrorLine {
    object: String,
    #[serde(rename = "place")]
    location: String,
    #[serde(rename = "fault")]
    error: String,
}

pub(super) async fn run(flags: &VerifyFlags, out: &mut dyn Write) -> Result<(), EarlyStop> {
    let source = BlockStore::open(&flags.source).await?;
    let reader = source.reader()?;
    let found = match flags.all {
        true => source.expected_blocks().await?,
        false => named(&source, &flags.blocks).await?,
    };
    let size = |meta: &BlockMeta| meta.series_object.size_bytes + meta.chunks_object.size_bytes;
    let progress = Progress::for_bytes(found.iter().filter_map(|found| found.meta.as_ref()).map(size).sum());
    let inventory =
        if flags.quick { Some(BucketInventory::from_store(&**source.objects()?).await?) } else { None };
    let mut damaged = 0;
    let mut all = Vec::new();
    for FoundBlock { id, meta, state } in &found {
        let verified = match (meta, &inventory) {
            (Some(meta), Some(inventory)) => VerifiedBlock::listed(meta, inventory),
            (Some(meta), None) => {
                let verified = block::verify(&*reader, meta, &|bytes| progress.add(bytes, "verifying")).await;
                VerifiedBlock::new(*id, &verified?)
            }
            (None, _) => VerifiedBlock::unreadable(*id, state),
        };
        damaged += usize::from(!verified.errors.is_empty());
        if flags.output == OutputFormat::Table {
            progress.suspend(|| print_lines(&verified, out))?;
        }
        all.push(verified);
    }
    progress.finish();
    if flags.output == OutputFormat::Json {
        print_json(out, &all)?;
    }
    match damaged {
        0 => Ok(()),
        damaged => Err(FatalError::failed(format!("{damaged} of {} blocks are damaged", found.len())).into()),
    }
}

async fn named(source: &BlockStore, ids: &[String]) -> Result<Vec<FoundBlock>, EarlyStop> {
    let mut found = Vec::new();
    for id in ids {
        let id: BlockId = id.parse().map_err(FatalError::usage)?;
        found.push(FoundBlock { id, meta: Some(source.block(id).await?), state: String::new() });
    }
    Ok(found)
}

fn print_lines(verified: &VerifiedBlock, out: &mut dyn Write) -> Result<(), EarlyStop> {
    let VerifiedBlock { block, series, samples, bytes, errors } = verified;
    if errors.is_empty() {
        writeln!(out, "{block}  whole: {series} series, {samples} samples, {bytes} bytes")?;
    }
    for ErrorLine { object, location, error } in errors {
        writeln!(out, "{block}  DAMAGED: {object}: {location}: {error}")?;
    }
    // Each block takes a while, and its lines are worth seeing before the next.
    Ok(out.flush()?)
}

impl VerifiedBlock {
    fn new(id: BlockId, found: &BlockVerification) -> Self {
        let line = |error: &block::BlockError| {
            let text = service::chain(error);
            let (object, location) = error.damage().map_or_else(Default::default, |(object, location)| {
                (object.to_owned(), location.to_string())
            });
            let reason = text.split_once(&format!("{location}: ")).map(|(_, reason)| reason.to_owned());
            ErrorLine { object, location, error: reason.unwrap_or(text) }
        };
        Self {
            block: id.to_string(),
            series: found.series,
            samples: found.samples,
            bytes: found.bytes,
            errors: found.errors.iter().map(line).collect(),
        }
    }

    /// Returns the result for a block of which only the objects' names and sizes are compared.
    fn listed(meta: &BlockMeta, inventory: &BucketInventory) -> Self {
        let objects = objects_of(meta);
        let line = |object: &model::ObjectMeta| {
            Some(ErrorLine {
                object: object.key.clone(),
                location: "object".to_owned(),
                error: inventory.error(object)?,
            })
        };
        Self {
            block: meta.id.to_string(),
            series: meta.series,
            samples: meta.samples,
            bytes: objects.iter().map(|object| object.size_bytes).sum(),
            errors: objects.into_iter().filter_map(line).collect(),
        }
    }

    /// Returns the result for a block whose metadata cannot be read.
    fn unreadable(id: BlockId, state: &str) -> Self {
        let error = ErrorLine {
            object: block::object_keys(id).0,
            location: "object".to_owned(),
            error: state.to_owned(),
        };
        Self { block: id.to_string(), series: 0, samples: 0, bytes: 0, errors: vec![error] }
    }
}

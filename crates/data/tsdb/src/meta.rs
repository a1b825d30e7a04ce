//! `meta.json`: the description of a block, with Thanos's section when there is one.

use std::collections::BTreeMap;
use std::fs;
use std::io::Write as _;
use std::path::Path;

use model::{ErrorReason, TimestampMs};
use serde::{Deserialize, Serialize};

use crate::error::TsdbError;

/// The file's name in a block's directory.
pub const META_FILE: &str = "meta.json";
/// The only version there is.
const VERSION: u32 = 1;
/// Maximum file size: a block compacted from thousands of others names all of them.
const META_BYTES_MAX: u64 = 64 << 20;

/// The content of `meta.json`. Fields that nothing here depends on are not read.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct TsdbMeta {
    /// The block's name.
    pub ulid: String,
    /// First millisecond, inclusive.
    pub min_time: TimestampMs,
    /// First millisecond after the block, exclusive.
    pub max_time: TimestampMs,
    /// Version of the directory format.
    pub version: u32,
    /// Counts of series, chunks and samples.
    #[serde(default)]
    pub stats: TsdbStats,
    /// Compaction history of the block.
    #[serde(default)]
    pub compaction: TsdbCompaction,
    /// The section that Thanos adds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub thanos: Option<ThanosMeta>,
}

/// Counts of a block; all of them may be missing.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct TsdbStats {
    /// How many samples the block has.
    pub num_samples: u64,
    /// How many series the block has.
    pub num_series: u64,
    /// How many chunks the block has.
    pub num_chunks: u64,
    /// How many deleted ranges the block has.
    #[serde(skip_serializing_if = "is_zero")]
    pub num_tombstones: u64,
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes a reference")]
fn is_zero(number: &u64) -> bool {
    *number == 0
}

/// The ancestry of a block.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TsdbCompaction {
    /// 1 as cut from a head.
    pub level: u32,
    /// The blocks cut from heads that it holds.
    pub sources: Vec<String>,
    /// Whether compacting it failed before.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub failed: bool,
}

/// The section that Thanos adds to `meta.json`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ThanosMeta {
    /// External labels of the sender.
    #[serde(deserialize_with = "read_labels")]
    pub labels: BTreeMap<String, String>,
    /// How coarse the samples are.
    pub downsample: ThanosDownsample,
    /// The files that were uploaded; old releases list none.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub files: Vec<ThanosFile>,
}

/// Go writes a map that was never filled as `null`.
fn read_labels<'de, D: serde::Deserializer<'de>>(input: D) -> Result<BTreeMap<String, String>, D::Error> {
    Ok(Option::deserialize(input)?.unwrap_or_default())
}

/// One file of a block.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ThanosFile {
    /// The path within the block's directory.
    pub rel_path: String,
    /// Absent for `meta.json`.
    pub size_bytes: Option<u64>,
}

/// The resolution of a block.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ThanosDownsample {
    /// In ms; 0 for raw samples.
    pub resolution: i64,
}

impl TsdbMeta {
    /// Reads the file of a block's directory.
    ///
    /// # Errors
    /// [`TsdbError::Io`]; as [`TsdbMeta::parse`].
    pub fn read(dir: &Path) -> Result<Self, TsdbError> {
        let path = dir.join(META_FILE);
        let size = fs::metadata(&path).map_err(TsdbError::io("cannot read", &path))?.len();
        if size > META_BYTES_MAX {
            return Err(TsdbError::corrupt(
                &path,
                0,
                format!("{size} bytes are too large for a block's metadata"),
            ));
        }
        let bytes = fs::read(&path).map_err(TsdbError::io("cannot read", &path))?;
        Self::parse(&path, &bytes)
    }

    /// Reads the bytes of a file; `path` is for errors.
    ///
    /// # Errors
    /// [`TsdbError::Corrupt`] when they are not a block's description; [`TsdbError::Unsupported`] for another version.
    pub fn parse(path: &Path, bytes: &[u8]) -> Result<Self, TsdbError> {
        let meta: Self = serde_json::from_slice(bytes).map_err(|error| {
            let position = format!("line {} column {}", error.line(), error.column());
            TsdbError::corrupt(path, 0, ErrorReason::with_context(position, error))
        })?;
        if meta.version != VERSION {
            let what = format!("block version {} is not supported, only {VERSION}", meta.version);
            return Err(TsdbError::Unsupported { path: path.to_owned(), what });
        }
        if meta.min_time >= meta.max_time {
            let what = format!("the block's time range, {} to {}, is empty", meta.min_time, meta.max_time);
            return Err(TsdbError::corrupt(path, 0, what));
        }
        Ok(meta)
    }

    /// Returns the resolution in ms, 0 for raw samples.
    pub fn resolution_ms(&self) -> i64 {
        self.thanos.as_ref().map_or(0, |thanos| thanos.downsample.resolution)
    }

    /// Writes the file into a block's directory, as the last one: a directory without it is not a block.
    ///
    /// # Errors
    /// [`TsdbError::Io`].
    pub(crate) fn write(&self, dir: &Path) -> Result<(), TsdbError> {
        let path = dir.join(META_FILE);
        let text = serde_json::to_vec_pretty(self).expect("all keys are text");
        let write = || {
            let mut file = fs::File::create(&path)?;
            file.write_all(&text)?;
            file.sync_all()
        };
        write().map_err(TsdbError::io("cannot write", &path))
    }
}

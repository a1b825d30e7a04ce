//! Where foreign blocks are: a directory of them, one of them, or a bucket in Thanos's layout.
//!
//! Blocks of a bucket are fetched into a temporary directory, for as long as units need them.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::Context as _;
use futures::{StreamExt as _, TryStreamExt as _};
use object_store::path::Path as Key;
use object_store::{GetOptions, ObjectMeta, ObjectStore, ObjectStoreExt as _};
use server::fatal::FatalError;
use storage::DownsampledSpan;
use tempfile::TempDir;
use tokio::io::AsyncWriteExt as _;
use tsdb::{META_FILE, TOMBSTONES_FILE, TsdbMeta};

/// The file by which Thanos marks a block for deletion.
const DELETION_MARK: &str = "deletion-mark.json";
/// The length of a block's name.
const ULID_LENGTH: usize = 26;
/// How many blocks' metadata files are read at the same time.
const METAS_IN_FLIGHT: usize = 16;
/// How many files of a block are downloaded at the same time. One connection to S3 carries about 80 MB/s.
const FILES_IN_FLIGHT: usize = 8;
/// How much of a file one request asks for. Retries and hedges are counted for each request, and a hedge reads it from its start.
const REQUEST_BYTES_MAX: u64 = 32 << 20;

/// Where foreign blocks are read from.
pub(super) enum BlockSource {
    /// Directories, by the name of the block.
    Dirs(Vec<PathBuf>),
    /// An object store with blocks.
    Bucket(Arc<dyn ObjectStore>),
}

/// One foreign block that was found.
pub(super) struct ForeignBlock {
    pub(super) meta: TsdbMeta,
    /// `None` in a bucket.
    dir: Option<PathBuf>,
}

/// What a source holds.
#[derive(Default)]
pub(super) struct SourceListing {
    /// Oldest first.
    pub(super) found: Vec<ForeignBlock>,
    /// One line for each block that Thanos would not read either.
    pub(super) left_out: Vec<String>,
    /// One line for each block that cannot be read.
    pub(super) refused: Vec<String>,
}

/// What a directory or a prefix turned out to be.
enum ListedBlock {
    NoBlock,
    LeftOut(String),
    Refused(String),
    Found(ForeignBlock),
}

/// A block's directory, for as long as it is needed.
pub(super) struct OpenedBlock {
    pub(super) dir: PathBuf,
    _fetched: Option<TempDir>,
}

impl BlockSource {
    /// Opens what the command line names: a directory, or the file that configures a bucket.
    pub(super) fn open(location: &Path) -> Result<Self, FatalError> {
        let cannot =
            |error: std::io::Error| FatalError::usage(format!("cannot read {}: {error}", location.display()));
        if fs::metadata(location).map_err(cannot)?.is_file() {
            let text = config::read_text(location).map_err(cannot)?;
            let config = block::ObjectStoreConfig::from_thanos_yaml(&text)
                .map(|config| config.with_source_file(location));
            let to_error =
                |error: block::BlockError| FatalError::usage(format!("{}: {error}", location.display()));
            return Ok(Self::Bucket(block::open_store(&config.map_err(to_error)?).map_err(to_error)?));
        }
        if location.join(META_FILE).is_file() {
            return Ok(Self::Dirs(vec![location.to_owned()]));
        }
        let entries =
            fs::read_dir(location).map_err(cannot)?.collect::<Result<Vec<_>, _>>().map_err(cannot)?;
        let mut dirs: Vec<PathBuf> =
            entries.iter().map(fs::DirEntry::path).filter(|dir| dir.join(META_FILE).is_file()).collect();
        dirs.sort();
        Ok(Self::Dirs(dirs))
    }

    /// Reads the metadata of all blocks, and checks that their files are there.
    pub(super) async fn list(&self) -> Result<SourceListing, FatalError> {
        let listed: Vec<ListedBlock> = match self {
            Self::Dirs(dirs) => dirs.iter().map(|dir| look_in_dir(dir)).collect(),
            Self::Bucket(store) => {
                let to_error =
                    |error: object_store::Error| FatalError::from_error("the source's bucket", &error);
                let prefixes = store.list_with_delimiter(None).await.map_err(to_error)?.common_prefixes;
                let read = prefixes.into_iter().map(|prefix| look_in_bucket(store.as_ref(), prefix));
                futures::stream::iter(read).buffered(METAS_IN_FLIGHT).try_collect().await.map_err(to_error)?
            }
        };
        let mut listing = SourceListing::default();
        for block in listed {
            match block {
                ListedBlock::NoBlock => {}
                ListedBlock::LeftOut(line) => listing.left_out.push(line),
                ListedBlock::Refused(line) => listing.refused.push(line),
                ListedBlock::Found(block) => listing.found.push(block),
            }
        }
        listing.found.sort_by(|a, b| (a.meta.min_time, &a.meta.ulid).cmp(&(b.meta.min_time, &b.meta.ulid)));
        Ok(listing)
    }

    /// Returns a block's directory, fetching it when it is in a bucket.
    pub(super) async fn open_block(&self, found: &ForeignBlock) -> anyhow::Result<OpenedBlock> {
        match (self, &found.dir) {
            (Self::Bucket(store), _) => {
                let ulid = &found.meta.ulid;
                fetch(store.as_ref(), ulid).await.with_context(|| format!("cannot fetch block {ulid}"))
            }
            (_, Some(dir)) => Ok(OpenedBlock { dir: dir.clone(), _fetched: None }),
            (Self::Dirs(_), None) => unreachable!("blocks of directories have one"),
        }
    }
}

fn look_in_dir(dir: &Path) -> ListedBlock {
    let size_of = |name: &str| fs::metadata(dir.join(name)).ok().map(|file| file.len());
    match TsdbMeta::read(dir) {
        Ok(meta) => checked(ForeignBlock { meta, dir: Some(dir.to_owned()) }, size_of),
        Err(error) => ListedBlock::Refused(service::chain(&error)),
    }
}

async fn look_in_bucket(store: &dyn ObjectStore, prefix: Key) -> Result<ListedBlock, object_store::Error> {
    let name = prefix.as_ref();
    // Such as `debug`, which may hold many objects.
    if name.len() != ULID_LENGTH {
        return Ok(ListedBlock::NoBlock);
    }
    let sized = |object: ObjectMeta| {
        let file = object.location.as_ref().get(name.len() + 1..).unwrap_or_default();
        (file.to_owned(), object.size)
    };
    let sizes: BTreeMap<String, u64> = store.list(Some(&prefix)).map_ok(sized).try_collect().await?;
    // Some stores keep the folder of a deleted block.
    if sizes.is_empty() {
        return Ok(ListedBlock::NoBlock);
    }
    if sizes.contains_key(DELETION_MARK) {
        return Ok(ListedBlock::LeftOut(format!("block {name}: left out, it is marked for deletion")));
    }
    if !sizes.contains_key(META_FILE) {
        return Ok(ListedBlock::LeftOut(format!(
            "block {name}: left out, its upload has not finished: it has no {META_FILE}"
        )));
    }
    let key = prefix.clone().join(META_FILE);
    let bytes = store.get(&key).await?.bytes().await?;
    Ok(match TsdbMeta::parse(Path::new(key.as_ref()), &bytes) {
        Ok(meta) => checked(ForeignBlock { meta, dir: None }, |file| sizes.get(file).copied()),
        Err(error) => ListedBlock::Refused(service::chain(&error)),
    })
}

/// Refuses a block that lacks a file or has an unknown resolution.
fn checked(block: ForeignBlock, size_of: impl Fn(&str) -> Option<u64>) -> ListedBlock {
    let meta = &block.meta;
    let listed = meta
        .thanos
        .iter()
        .flat_map(|thanos| &thanos.files)
        .map(|file| (file.rel_path.as_str(), file.size_bytes));
    let first_segment = (meta.stats.num_chunks > 0).then_some(("chunks/000001", None));
    let is_broken = |(name, size_bytes): &(&str, Option<u64>)| {
        size_of(name).is_none_or(|found| *name != META_FILE && size_bytes.is_some_and(|size| size != found))
    };
    let resolution_ms = meta.resolution_ms();
    if let Some((name, _)) = listed.chain([("index", None)]).chain(first_segment).find(is_broken) {
        return ListedBlock::Refused(format!("block {}: {name} is missing or has the wrong size", meta.ulid));
    }
    if ![0, DownsampledSpan::FINE_MS, DownsampledSpan::COARSE_MS].contains(&resolution_ms) {
        return ListedBlock::Refused(format!(
            "block {}: its resolution is {resolution_ms} ms, not 5m or 1h",
            meta.ulid
        ));
    }
    ListedBlock::Found(block)
}

/// Copies a block of a bucket into a directory.
async fn fetch(store: &dyn ObjectStore, ulid: &str) -> anyhow::Result<OpenedBlock> {
    let dir = tempfile::tempdir()?;
    let prefix = Key::from(ulid);
    let objects: Vec<_> = store.list(Some(&prefix)).try_collect().await?;
    let mut downloads = Vec::new();
    for object in objects {
        let name = object.location.as_ref().strip_prefix(&format!("{ulid}/")).unwrap_or_default().to_owned();
        let is_segment = name.strip_prefix("chunks/").is_some_and(|rest| !rest.contains('/'));
        if !is_segment && ![META_FILE, "index", TOMBSTONES_FILE].contains(&name.as_str()) {
            continue;
        }
        let path = dir.path().join(&name);
        path.parent().map_or(Ok(()), fs::create_dir_all)?;
        downloads.push(download(store, object, path));
    }
    futures::stream::iter(downloads).buffer_unordered(FILES_IN_FLIGHT).try_collect::<()>().await?;
    Ok(OpenedBlock { dir: dir.path().to_owned(), _fetched: Some(dir) })
}

async fn download(store: &dyn ObjectStore, object: ObjectMeta, path: PathBuf) -> anyhow::Result<()> {
    let mut file = tokio::fs::File::create(&path).await?;
    for start in (0..object.size).step_by(REQUEST_BYTES_MAX as usize) {
        let range = start..object.size.min(start + REQUEST_BYTES_MAX);
        let options = GetOptions::default().with_range(Some(range));
        let mut pieces = store.get_opts(&object.location, options).await?.into_stream();
        while let Some(piece) = pieces.try_next().await? {
            file.write_all(&piece).await?;
        }
    }
    Ok(file.flush().await?)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use model::{BlockId, BlockRange, LabelSet, Samples, TimestampMs};
    use object_store::memory::InMemory;
    use object_store::throttle::{ThrottleConfig, ThrottledStore};
    use tsdb::{BlockWriter, TsdbBlock};

    use super::*;

    /// Writes a block of one sample below a directory; returns its name.
    fn write(parent: &Path, number: u128, end_ms: i64) -> String {
        let range = BlockRange::from_ms(end_ms - 1000, end_ms);
        let mut writer = BlockWriter::create(parent, BlockId(number), range).expect("writable");
        let mut samples = Samples::default();
        samples.push(TimestampMs(end_ms - 1), 1.0);
        writer.add(&LabelSet::from_pairs([("__name__", "up")]), &samples).expect("writable");
        writer.finish().expect("writable").meta.ulid
    }

    /// Puts Thanos's section into a block's metadata.
    fn edit(dir: &Path, thanos: &str) {
        let path = dir.join(META_FILE);
        let mut meta: serde_json::Value =
            serde_json::from_slice(&fs::read(&path).expect("written")).expect("JSON");
        meta["thanos"] = serde_json::from_str(thanos).expect("JSON");
        fs::write(&path, meta.to_string()).expect("writable");
    }

    async fn check(source: &BlockSource, expected: &[&str], left_out: usize, refused: usize) {
        let SourceListing { found, left_out: left, refused: bad } =
            source.list().await.unwrap_or_else(|error| panic!("{error}"));
        let ulids: Vec<&str> = found.iter().map(|found| found.meta.ulid.as_str()).collect();
        assert_eq!(
            (ulids.as_slice(), left.len(), bad.len()),
            (expected, left_out, refused),
            "{left:?} {bad:?}"
        );
        for found in &found {
            let opened = source.open_block(found).await.expect("it is there");
            let block = TsdbBlock::open(&opened.dir).expect("undamaged");
            let mut cursor = block.series();
            let entry = cursor.next_series().expect("undamaged").expect("a series");
            let mut samples = Samples::default();
            cursor.read(&entry, model::TimeRange::ALL, &mut samples).expect("undamaged");
            assert_eq!(samples.len(), 1);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_limited_number_of_files_is_downloaded_at_once() {
        let wait_get_per_call = Duration::from_secs(60);
        let config = ThrottleConfig { wait_get_per_call, ..ThrottleConfig::default() };
        let store = ThrottledStore::new(InMemory::new(), config);
        let mut files: Vec<(String, Vec<u8>)> = (0..2 * FILES_IN_FLIGHT)
            .map(|number| (format!("chunks/{number:06}"), vec![7; number + 1]))
            .collect();
        // This one begins in the third round, and takes two requests.
        let large = [vec![1; REQUEST_BYTES_MAX as usize], vec![2; 3]].concat();
        files.extend([("index".to_owned(), large), (TOMBSTONES_FILE.to_owned(), Vec::new())]);
        for (name, bytes) in &files {
            store.put(&Key::from(format!("block/{name}")), bytes.clone().into()).await.expect("memory");
        }
        let began = tokio::time::Instant::now();
        let opened = fetch(&store, "block").await.expect("it is there");
        assert_eq!(began.elapsed().as_secs() / wait_get_per_call.as_secs(), 4);
        for (name, bytes) in &files {
            assert!(fs::read(opened.dir.join(name)).expect("downloaded") == *bytes, "{name}");
        }
    }

    #[tokio::test]
    async fn blocks_are_found_in_directories_and_buckets() {
        let dir = tempfile::tempdir().expect("a directory");
        let bucket = dir.path().join("bucket");
        let late = write(&bucket, 1, 9000);
        let early = write(&bucket, 2, 5000);
        let marked = write(&bucket, 3, 7000);
        fs::write(bucket.join(&marked).join(DELETION_MARK), "{}").expect("writable");
        edit(
            &bucket.join(&late),
            r#"{"labels": {"site": "x"}, "downsample": {"resolution": 0}, "source": "sidecar"}"#,
        );
        let broken = write(&bucket, 4, 8000);
        fs::write(bucket.join(&broken).join(META_FILE), "{").expect("writable");
        let unfinished = write(&bucket, 5, 8000);
        fs::remove_file(bucket.join(unfinished).join(META_FILE)).expect("written");
        let cut_off = write(&bucket, 6, 8000);
        edit(&bucket.join(cut_off), r#"{"files": [{"rel_path": "index", "size_bytes": 99999}]}"#);
        fs::create_dir_all(bucket.join("debug/metas")).expect("writable");
        let config = dir.path().join("bucket.yml");
        let text = format!("type: FILESYSTEM\nconfig:\n  directory: {}\n", bucket.display());
        fs::write(&config, text).expect("writable");
        let open = |location: &Path| BlockSource::open(location).unwrap_or_else(|error| panic!("{error}"));
        check(&open(&config), &[&early, &late], 2, 2).await;
        // Deletion marks are ignored in a directory: they belong to Thanos.
        check(&open(&bucket), &[&early, &marked, &late], 0, 2).await;
        check(&open(&bucket.join(&late)), &[&late], 0, 0).await;
        assert!(BlockSource::open(&dir.path().join("nothing")).is_err());
    }
}

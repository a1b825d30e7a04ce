//! The format does not change by accident: schema, metadata and bytes of a small block are pinned.

use super::support::{PlainSeries, build_plain, cluster_series, labels, spec};
use model::{BlockRange, LabelSet};
use parquet::file::reader::{FileReader, SerializedFileReader};
use parquet::record::RowAccessor;

const RANGE: BlockRange =
    BlockRange { start: model::TimestampMs(7_200_000), end: model::TimestampMs(14_400_000) };

pub(super) fn small_series() -> [PlainSeries; 3] {
    let sample = |time: i64, value: f64| (time, value.to_bits());
    [
        PlainSeries {
            labels: labels(&[("__name__", "up"), ("job", "node"), ("instance", "b:9100")]),
            samples: vec![sample(7_200_000, 1.0), (7_215_000, model::STALE_NAN_BITS)],
        },
        PlainSeries {
            labels: labels(&[("__name__", "up"), ("job", "node"), ("instance", "a:9100")]),
            samples: vec![sample(7_200_500, 1.0), sample(7_215_500, 0.0), sample(7_230_500, 1.0)],
        },
        PlainSeries {
            labels: labels(&[("__name__", "http"), ("job", "web"), ("code", "200")]),
            samples: vec![sample(14_399_999, 0.1)],
        },
    ]
}

pub(super) fn small_block() -> crate::BuiltBlock {
    build_plain(&spec(RANGE), &small_series()).expect("valid input")
}

fn open(bytes: &bytes::Bytes) -> SerializedFileReader<bytes::Bytes> {
    SerializedFileReader::new(bytes.clone()).expect("a Parquet file")
}

fn schema(file: &SerializedFileReader<bytes::Bytes>) -> String {
    let mut text = Vec::new();
    parquet::schema::printer::print_schema(&mut text, file.metadata().file_metadata().schema());
    String::from_utf8(text).expect("text")
}

fn key_values(file: &SerializedFileReader<bytes::Bytes>) -> Vec<String> {
    let entries = file.metadata().file_metadata().key_value_metadata().expect("present");
    entries
        .iter()
        .map(|entry| format!("{}={}", entry.key, entry.value.as_deref().unwrap_or_default()))
        .collect()
}

#[test]
fn the_schema_of_both_files() {
    let built = small_block();
    assert_eq!(
        schema(&open(&built.series_bytes)),
        "message series {\n  OPTIONAL BYTE_ARRAY l___name__ (STRING);\n  OPTIONAL BYTE_ARRAY l_code (STRING);\n  \
         OPTIONAL BYTE_ARRAY l_instance (STRING);\n  OPTIONAL BYTE_ARRAY l_job (STRING);\n  \
         REQUIRED INT32 s_kinds;\n  REQUIRED INT64 s_mint;\n  REQUIRED INT64 s_maxt;\n  \
         REQUIRED INT32 s_samples;\n}\n"
    );
    assert_eq!(schema(&open(&built.chunks_bytes)), "message chunks {\n  REQUIRED BYTE_ARRAY c0;\n}\n");
}

#[test]
fn the_metadata_of_both_files() {
    let built = small_block();
    let both = [
        "norn.format=1",
        "norn.block=000006VQ80000000000000001A",
        "norn.shard=3",
        "norn.level=0",
        "norn.mint=7200000",
        "norn.maxt=14400000",
        "norn.cut_index=99",
        r#"norn.ext_labels={"cluster":"eu"}"#,
        "norn.windows=[7200000,14400000]",
        r#"norn.stats={"series":3,"samples":6}"#,
        "norn.rows_xxh3=036e653cbd5e4ffbc2d6a6a36f4beae2",
    ];
    assert_eq!(key_values(&open(&built.chunks_bytes)), both);
    let of_series = [
        r#"norn.sort_labels=["__name__","code","instance","job"]"#,
        r#"norn.chunks={"size_bytes":583,"tail_bytes":448,"crc32c":2823800596,"tail_crc32c":2812084935}"#,
        r#"norn.index={"offset":503,"length":116,"version":2}"#,
        r#"norn.meta={"offset":619,"length":107,"version":1}"#,
        r#"norn.pages={"offset":726,"length":27,"version":1}"#,
    ];
    let expected: Vec<&str> = both.iter().chain(&of_series).copied().collect();
    assert_eq!(key_values(&open(&built.series_bytes)), expected);
}

/// Bytes may change only with the format's version, or with a release of the Parquet or zstd library: then deliberately.
/// Two releases that run side by side must write the same `chunks.parquet`, or neither can publish a window that the other has uploaded.
#[test]
fn the_bytes_of_both_files() {
    let built = small_block();
    let metadata = [&built.meta.series_object, &built.meta.chunks_object]
        .map(|o| (o.size_bytes, o.tail_bytes, o.crc32c));
    assert_eq!(metadata, [(2394, 1641, 1_427_248_925), (583, 448, 2_823_800_596)]);
}

#[test]
fn other_readers_find_labels_and_times_in_row_order() {
    let file = open(&small_block().series_bytes);
    let rows = file.get_row_iter(None).expect("readable");
    let rows: Vec<String> = rows.map(|row| row.expect("readable").to_string()).collect();
    assert_eq!(
        rows,
        [
            r#"{l___name__: "http", l_code: "200", l_instance: null, l_job: "web", s_kinds: 1, s_mint: 14399999, s_maxt: 14399999, s_samples: 1}"#,
            r#"{l___name__: "up", l_code: null, l_instance: "a:9100", l_job: "node", s_kinds: 1, s_mint: 7200500, s_maxt: 7230500, s_samples: 3}"#,
            r#"{l___name__: "up", l_code: null, l_instance: "b:9100", l_job: "node", s_kinds: 33, s_mint: 7200000, s_maxt: 7215000, s_samples: 2}"#,
        ]
    );
    let group = &file.metadata().row_groups()[0];
    let sorting: Vec<i32> =
        group.sorting_columns().expect("declared").iter().map(|column| column.column_idx).collect();
    assert_eq!(sorting, [0, 1, 2, 3]);
}

#[test]
fn labels_without_a_column_are_in_the_overflow_column() {
    let mut series = cluster_series(1, 1, BlockRange::from_ms(7_200_000, 7_215_000));
    let many: Vec<(String, String)> = (0..600).map(|i| (format!("label_{i:03}"), format!("v{i}"))).collect();
    series[0].labels = LabelSet::from_pairs(many);
    let file = open(&build_plain(&spec(RANGE), &series).expect("valid input").series_bytes);
    let row = file.get_row_iter(None).expect("readable").next().expect("one row").expect("readable");
    assert_eq!(row.get_string(511).expect("a label"), "v511");
    let rest =
        LabelSet::from_bytes(row.get_bytes(512).expect("the overflow column").data()).expect("a label set");
    assert_eq!(rest.len(), 88);
    assert_eq!(rest.get("label_599"), "v599");
}

#[tokio::test]
async fn labels_that_are_spooled_give_the_bytes_of_a_build_in_memory() {
    let mut samples = model::Samples::default();
    samples.push(RANGE.start, 1.0);
    let statement = |number: u64| -> String {
        let words = (0..64u64).map(|word| xxhash_rust::xxh3::xxh3_64(&(number << 8 | word).to_le_bytes()));
        words.map(|word| format!("{word:016x}")).collect()
    };
    let series: Vec<LabelSet> = (0..9000)
        .map(|number| labels(&[("__name__", "queries"), ("statement", &statement(number))]))
        .collect();
    let inputs = || series.iter().map(|labels| crate::BlockInput { labels, samples: &samples });
    let in_memory = crate::build(&spec(RANGE), inputs()).expect("valid input");
    assert!(in_memory.series_bytes.len() > 8 << 20, "every part is large enough for a file");
    let dir = tempfile::tempdir().expect("a directory");
    let spooled = crate::build_in_files(&spec(RANGE), inputs().rev(), dir.path()).expect("valid input");
    assert_eq!(spooled.meta, in_memory.meta);
    let store = object_store::memory::InMemory::new();
    crate::upload(&store, &in_memory).await.expect("the store is empty");
    crate::upload_merged(&store, &spooled).await.expect("the same bytes are there");
}

#[tokio::test]
async fn a_block_of_a_later_format_is_not_taken_for_a_damaged_one() {
    let mut built = small_block();
    let mut bytes = built.series_bytes.to_vec();
    let key = b"norn.format";
    // In Thrift, the value follows its key after the header of its field and its length.
    let value_at =
        bytes.windows(key.len()).position(|word| word == key).expect("it has a format") + key.len() + 2;
    assert_eq!(bytes[value_at], b'1');
    bytes[value_at] = b'9';
    built.series_bytes = bytes.into();
    let series = &built.meta.series_object;
    let reader = super::support::MemoryReader::from_block(&built);
    let described =
        crate::describe(&reader, &series.key, &built.meta.chunks_object.key, series.size_bytes).await;
    let error = described.expect_err("the format is unknown");
    assert!(error.damage().is_none() && error.to_string().contains("use a newer release"), "{error}");
}

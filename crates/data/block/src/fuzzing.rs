//! Runs the decoders below the checksums on arbitrary bytes: for the fuzz targets, and for the smoke tests
//! below. In production, only a faulty writer's bytes get that far.
//!
//! Each function accepts any bytes and returns; it uses the decoded data as a reader would.

use model::varint::{ByteCursor, ReadError};
use model::{MatchOp, Matcher, Samples, TimeRange, TimestampMs};
use parquet::file::metadata::KeyValue;

use crate::chunks::{decode_value, join_value};
use crate::describe::entry;
use crate::index::{self, IndexVersion, LabelIndex};
use crate::section::{self, SectionKind};
use crate::spool::BlockSpool;

/// Rows of an index that a few bytes may claim; a reader accepts as many as the catalogue says.
const ROWS_MAX: u32 = 1000;

/// A value of `chunks.parquet` without its checksum: decoding, encoding and decoding again must give the same chunks.
///
/// # Panics
/// When the round trip changes them.
pub fn value(body: &[u8]) {
    let mut bytes = body.to_vec();
    bytes.extend_from_slice(&crc32c::crc32c(body).to_le_bytes());
    let Ok(chunks) = decode_value(TimestampMs::ZERO, &bytes, &TimeRange::ALL) else { return };
    let again = decode_value(TimestampMs::ZERO, &join_value(TimestampMs::ZERO, &chunks), &TimeRange::ALL);
    assert_eq!(again.as_ref(), Ok(&chunks), "what was written is read");
    for chunk in chunks {
        let mut samples = Samples::default();
        let _ = chunk::decode(&chunk.data, &mut samples);
    }
}

/// Gives the values of each name the checksum that their library expects, as far as the bytes are an index.
fn fix_value_checksums(raw: &mut [u8]) -> Result<(), ReadError> {
    let original = raw.to_vec();
    let mut cursor = ByteCursor::new(&original);
    cursor.u32()?;
    for _ in 0..cursor.u32()? {
        cursor.text()?;
        cursor.u32()?;
        if let Some((values, _)) = cursor.bytes()?.split_last_chunk::<4>() {
            let masked = crc32c::crc32c(values).rotate_right(15).wrapping_add(0xa282_ead8);
            raw[cursor.offset() - 4..cursor.offset()].copy_from_slice(&masked.to_le_bytes());
        }
        cursor.bytes()?;
    }
    Ok(())
}

/// The content of the index section, with any checksums.
///
/// # Panics
/// When rows beyond the last are found.
pub fn index(raw: &[u8]) {
    use_index(raw, IndexVersion::SortedList);
    let raw = &mut raw.to_vec();
    let _ = fix_value_checksums(raw);
    use_index(raw, IndexVersion::Fst);
}

fn use_index(raw: &[u8], version: IndexVersion) {
    let _ = index::sizes(raw);
    let Ok(rows) = ByteCursor::new(raw).u32() else { return };
    let Ok(index) = LabelIndex::decode(raw, version, rows.min(ROWS_MAX), &BlockSpool::default()) else {
        return;
    };
    let mut labels = index.row_labels();
    for row in 0..index.rows() {
        let _ = labels.for_row(row);
    }
    let names: Vec<String> = index.names().map(str::to_owned).collect();
    for name in names {
        for (op, value) in [(MatchOp::Regex, "a.*|b"), (MatchOp::NotEqual, ""), (MatchOp::NotRegex, "x?")] {
            let matcher = Matcher::new(op, name.as_str(), value).expect("a valid pattern");
            let selected = index.select(&[matcher]);
            assert!(selected.is_err() || selected.is_ok_and(|rows| rows.max() < Some(index.rows())));
        }
    }
}

/// A framed section without its checksum.
///
/// # Panics
/// Never on purpose.
pub fn framed(body: &[u8]) {
    let mut bytes = body.to_vec();
    bytes.extend_from_slice(&crc32c::crc32c(body).to_le_bytes());
    let indexes = [IndexVersion::Fst, IndexVersion::SortedList].map(SectionKind::Index);
    for kind in indexes.into_iter().chain([SectionKind::Metadata, SectionKind::Pages]) {
        let Ok(raw) = section::decode(kind, &bytes, &BlockSpool::default()) else { continue };
        match kind {
            SectionKind::Index(_) => index(&raw),
            SectionKind::Metadata => drop(serde_json::from_slice::<Vec<model::MetricMetadata>>(&raw)),
            SectionKind::Pages => drop(crate::series::decode_page_crcs(&raw)),
        }
    }
}

/// Key-value metadata, as lines of a key, an equals sign and a value.
///
/// # Panics
/// Never on purpose.
pub fn key_values(text: &[u8]) {
    let text = String::from_utf8_lossy(text);
    let lines = text.lines().filter_map(|line| line.split_once('='));
    let entries: Vec<KeyValue> =
        lines.map(|(key, value)| crate::layout::key_value(key, value.to_owned())).collect();
    if let Ok(meta) = entry(&entries, "series.parquet", "chunks.parquet", 1 << 20) {
        assert!(meta.series_object.tail_bytes <= 1 << 20);
    }
}

#[cfg(test)]
mod tests {
    use model::LabelSet;
    use proptest::prelude::*;

    use super::*;
    use crate::order::LabelTable;
    use crate::spool::BlockSpool;

    fn good_value() -> Vec<u8> {
        let chunks = [
            chunk::encode(&[TimestampMs(5), TimestampMs(9), TimestampMs(17)], &[1.0, 2.5, -0.0]),
            chunk::encode(&[TimestampMs(20)], &[f64::NAN]),
        ];
        let value = join_value(TimestampMs(3), &chunks);
        value[..value.len() - 4].to_vec()
    }

    fn good_index() -> Vec<u8> {
        let series = [
            LabelSet::from_pairs([("__name__", "up"), ("job", "a")]),
            LabelSet::from_pairs([("__name__", "up"), ("job", "b")]),
            LabelSet::from_pairs([("__name__", "x")]),
        ];
        let table = LabelTable::new(series.iter());
        index::encode(&table, &[0, 1, 2]).expect("valid").to_vec()
    }

    fn good_frame() -> Vec<u8> {
        let framed = section::encode(
            SectionKind::Index(IndexVersion::SortedList),
            &good_index(),
            &BlockSpool::default(),
        )
        .expect("small");
        framed[..framed.len() - 4].to_vec()
    }

    /// [`good_index`] in version 1, which nothing writes.
    const FST_INDEX: &str = "0302085f5f6e616d655f5f022f0300000000000000000000000000000000108903000001787511020200000000000000\
             1a00000000000000f59d6d0e050101000104036a6f62022c030000000000000000000000000000000200000062611102\
             02000000000000001700000000000000d7e3da0f0401000102";
    /// That index as a framed section, without its checksum.
    const FST_FRAME: &str = "4e424958017900000028b52ffd20796d020094030302085f5f6e616d655f5f022f03001089030000017875110202001a\
             00f59d6d0e050101000104036a6f62022c626117d7e3da0f04010001020700208bad16a7b202afd002038321e9401d";

    const GOOD_METADATA: &str = "norn.format=1\nnorn.block=000006VQ80000000000000001A\nnorn.shard=3\nnorn.level=0\n\
        norn.mint=7200000\nnorn.maxt=14400000\nnorn.cut_index=99\nnorn.ext_labels={\"cluster\":\"eu\"}\n\
        norn.stats={\"series\":3,\"samples\":6}\nnorn.pages={\"offset\":784,\"length\":27,\"version\":1}\n\
        norn.chunks={\"size_bytes\":583,\"tail_bytes\":448,\"crc32c\":2823800596,\"tail_crc32c\":2812084935}";

    fn hex(bytes: &[u8]) -> String {
        bytes.iter().map(|byte| format!("{byte:02x}")).collect()
    }

    fn from_hex(text: &str) -> Vec<u8> {
        let byte_at = |at| u8::from_str_radix(&text[at..at + 2], 16).expect("two hexadecimal digits");
        (0..text.len()).step_by(2).map(byte_at).collect()
    }

    type Decoder = fn(&[u8]);

    /// Returns valid bytes of each kind, with their decoder.
    fn seeds() -> [(Vec<u8>, Decoder); 6] {
        [
            (good_value(), value),
            (good_index(), index),
            (from_hex(FST_INDEX), index),
            (good_frame(), framed),
            (from_hex(FST_FRAME), framed),
            (GOOD_METADATA.as_bytes().to_vec(), key_values),
        ]
    }

    #[test]
    fn bytes_never_change() {
        let golden = [
            "040c03190203060a08081106141e1d0102000000000000008087999297220001110201042800000000000000f87fd087c914",
            "0302085f5f6e616d655f5f0209000002757003000178050101000104036a6f62020800000161020001620401000102",
            "4e424958022f00000028b52ffd202f7901000302085f5f6e616d655f5f0209000002757003000178050101000104036a6f62\
             020800000161020001620401000102",
        ];
        assert_eq!([hex(&good_value()), hex(&good_index()), hex(&good_frame())], golden);
    }

    #[test]
    fn every_flipped_bit_and_every_cut_is_survived() {
        for (seed, decode) in &seeds() {
            decode(seed);
            for bit in 0..seed.len() * 8 {
                let mut flipped = seed.clone();
                flipped[bit / 8] ^= 1 << (bit % 8);
                decode(&flipped);
            }
            (0..seed.len()).for_each(|length| decode(&seed[..length]));
        }
    }

    #[test]
    fn values_that_are_malformed_under_their_checksum_are_an_error() {
        let mut values = fst::Map::from_iter([("a", 0)]).expect("sorted").into_fst().into_inner();
        let root_address = values.len() - 12..values.len() - 4;
        values[root_address].copy_from_slice(&1_000_000u64.to_le_bytes());
        let mut bytes = vec![1, 1, 1, b'x', 1];
        model::varint::push_bytes(&mut bytes, &values);
        model::varint::push_bytes(&mut bytes, &[1, 0]);
        fix_value_checksums(&mut bytes).expect("an index");
        let refusal = LabelIndex::decode(&bytes, IndexVersion::Fst, 1, &BlockSpool::default())
            .err()
            .map(|error| error.to_string());
        assert_eq!(refusal.as_deref(), Some("index of label \"x\": its values are malformed"));
    }

    proptest! {
        #[test]
        fn any_bytes_are_survived(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
            value(&bytes);
            index(&bytes);
            framed(&bytes);
            key_values(&bytes);
        }

        #[test]
        fn seeds_with_other_bytes_are_survived(
            changes in prop::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 1..6),
        ) {
            for (seed, decode) in seeds() {
                let mut bytes = seed;
                for (position, byte) in &changes {
                    let position = position.index(bytes.len());
                    bytes[position] = *byte;
                }
                decode(&bytes);
            }
        }
    }
}

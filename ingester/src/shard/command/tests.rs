//! Golden bytes and round trips of the entries of a shard's log.

use batch::AppendBatch;
use head::{Head, HeadConfig};

use super::*;
use crate::shard::outcomes::{decode_misplaced, encode_misplaced};

fn empty_head() -> Head {
    Head::new(HeadConfig { out_of_order_window_ms: 0, future_ms_max: 0, series_max: 0, exemplars_max: 0 })
}

fn decode(bytes: &[u8]) -> Option<ShardCommand> {
    ShardCommand::decode(bytes).ok()
}

#[test]
fn entries_round_trip_and_have_golden_bytes() {
    let batches = vec![Bytes::from_static(b"ab"), Bytes::new()];
    let append = ShardCommand::Append { stamp_ms: TimestampMs(-2), batches, newest: ShardId(5) };
    let golden = [
        1, 1, 254, 255, 255, 255, 255, 255, 255, 255, 2, 0, 0, 0, 2, 0, 0, 0, 97, 98, 0, 0, 0, 0, 5, 0, 0, 0,
    ];
    assert_eq!(append.encode().as_ref(), golden);
    assert_eq!(ShardCommand::appended_at(&golden), Some(TimestampMs(-2)));
    let older = decode(&golden[..golden.len() - 4]);
    assert!(matches!(older, Some(ShardCommand::Append { newest: ShardId(0), .. })));
    let hand_over = ShardCommand::HandOver { from_ms: TimestampMs(3), to: ShardId(9) };
    assert_eq!(hand_over.encode().as_ref(), [1, 6, 3, 0, 0, 0, 0, 0, 0, 0, 9, 0, 0, 0]);
    assert_eq!(decode(&hand_over.encode()), Some(hand_over));
    assert_eq!(decode_misplaced(&encode_misplaced(ShardId(9))), Some(ShardId(9)));
    let delete = ShardCommand::Delete { stamp_ms: TimestampMs(3), order: Bytes::from_static(b"{}") };
    assert_eq!(delete.encode().as_ref(), [1, 4, 3, 0, 0, 0, 0, 0, 0, 0, b'{', b'}']);
    let digest = ShardCommand::Digest { stamp_ms: TimestampMs(5) };
    assert_eq!(digest.encode().as_ref(), [1, 5, 5, 0, 0, 0, 0, 0, 0, 0]);
    let cut = ShardCommand::Cut { end_ms: TimestampMs(7_200_000), stamp_ms: TimestampMs(9) };
    let drop = ShardCommand::Drop { end_ms: TimestampMs(4), keep_from_ms: TimestampMs(4) };
    assert_eq!(drop.encode().as_ref(), [1, 3, 4, 0, 0, 0, 0, 0, 0, 0]);
    let keep = ShardCommand::Drop { end_ms: TimestampMs(4), keep_from_ms: TimestampMs(3) };
    let golden = [1, 3, 4, 0, 0, 0, 0, 0, 0, 0, 3, 0, 0, 0, 0, 0, 0, 0];
    assert_eq!(keep.encode().as_ref(), golden);
    let limits = ShardLimits { slots: 7, ..ShardLimits::default() };
    let limit = ShardCommand::Limit { stamp_ms: TimestampMs(2), limits };
    let golden = b"\x01\x07\x02\0\0\0\0\0\0\0{\"series\":0,\"total\":0,\"slots\":7}";
    assert_eq!(limit.encode().as_ref(), golden);
    let removal = ShardCommand::RemoveDeleted { stamp_ms: TimestampMs(5) };
    assert_eq!(removal.encode().as_ref(), [1, 11, 5, 0, 0, 0, 0, 0, 0, 0]);
    for command in [append, cut, drop, keep, delete, digest, limit, removal] {
        assert_eq!(decode(&command.encode_packed(&empty_head())), Some(command));
    }
}

#[test]
fn every_truncation_is_refused() {
    let batches = vec![Bytes::from_static(b"abc")];
    let whole = ShardCommand::Append { stamp_ms: TimestampMs(1), batches, newest: ShardId(1) }.encode();
    let older = whole.len() - 4;
    for length in (0..whole.len()).filter(|length| *length != older) {
        assert_eq!(decode(&whole[..length]), None, "{length} bytes");
    }
    let mut longer = whole.to_vec();
    longer.push(0);
    assert_eq!(decode(&longer), None);
}

#[test]
fn a_large_append_is_packed() {
    let mut batch = batch::BatchBuilder::new();
    for series in 0..1000 {
        batch.push_ref(model::SeriesRef(series), TimestampMs(5), (series * 7919 % 60_000) as f64 / 100.0);
    }
    let batch = batch.finish();
    let append =
        ShardCommand::Append { stamp_ms: TimestampMs(77), batches: vec![batch.clone()], newest: ShardId(3) };
    let packed = append.encode_packed(&empty_head());
    assert_eq!(packed[0], FORMAT_PACKED);
    assert!(packed.len() < batch.len(), "{} of {} bytes", packed.len(), batch.len());
    assert_eq!(ShardCommand::uncompressed_bytes(&packed), batch.len());
    let unpack = |entry: &[u8]| {
        let ShardCommand::PackedAppend { stamp_ms, newest, packed, .. } = decode(entry)? else {
            return None;
        };
        Some((stamp_ms, newest, batch::unpack_entry(&packed, BATCHES_MAX, &empty_head()).ok()?))
    };
    let batches = vec![AppendBatch::decode(&batch).expect("a batch")];
    assert_eq!(unpack(&packed), Some((TimestampMs(77), ShardId(3), batches)));
    for length in 0..packed.len() {
        assert_eq!(unpack(&packed[..length]), None, "{length} bytes");
    }
}

#[test]
fn a_stored_append_of_version_2_is_decompressed() {
    let entry = b"\x02\x01\x4d\0\0\0\0\0\0\0\x0e\0\0\0\
        \x28\xb5\x2f\xfd\x20\x0e\x71\0\0\x01\0\0\0\x02\0\0\0ab\x03\0\0\0";
    let batches = vec![Bytes::from_static(b"ab")];
    let append = ShardCommand::Append { stamp_ms: TimestampMs(77), batches, newest: ShardId(3) };
    assert_eq!(ShardCommand::uncompressed_bytes(entry), append.encode().len() - APPEND_HEAD_BYTES);
    assert_eq!((ShardCommand::appended_at(entry), decode(entry)), (Some(TimestampMs(77)), Some(append)));
    for length in 0..entry.len() {
        assert_eq!(decode(&entry[..length]), None, "{length} bytes");
    }
    let mut bomb = entry.to_vec();
    bomb[10..14].copy_from_slice(&u32::MAX.to_le_bytes());
    assert_eq!(decode(&bomb), None, "a length beyond the limit");
}

#[test]
fn a_removal_of_metadata_has_fixed_bytes() {
    let removal = ShardCommand::RemoveMetadata { stamp_ms: TimestampMs(5), fingerprints: vec![258] };
    let golden = [1, 12, 5, 0, 0, 0, 0, 0, 0, 0, 2, 1, 0, 0, 0, 0, 0, 0];
    assert_eq!(removal.encode().as_ref(), golden);
    assert_eq!(decode(&golden), Some(removal));
    assert_eq!(decode(&golden[..17]), None);
}

#[test]
fn an_entry_of_a_newer_release_is_refused_with_the_remedy() {
    for entry in [[4, KIND_APPEND, 0, 0, 0, 0, 0, 0, 0, 0], [FORMAT, 99, 0, 0, 0, 0, 0, 0, 0, 0]] {
        let refusal = ShardCommand::decode(&entry).expect_err("unknown").to_string();
        assert!(refusal.ends_with("start the release that wrote it"), "{refusal}");
    }
}

//! Golden bytes and round trips of the entries of a shard's log.

use batch::AppendBatch;
use head::{Head, HeadConfig};

use super::*;
use crate::shard::outcomes::{decode_misplaced, encode_misplaced};

fn encode_at(command: &ShardCommand, level: ClusterLevel) -> Bytes {
    command.encode_at(level, &empty_head())
}

fn empty_head() -> Head {
    Head::new(HeadConfig { out_of_order_window_ms: 0, future_ms_max: 0, series_max: 0, exemplars_max: 0 })
}

fn decode(bytes: &[u8]) -> Option<ShardCommand> {
    ShardCommand::decode(bytes, ClusterLevel::NEWEST).ok()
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
    let refusal = ShardCommand::decode(&golden, LEVEL_COMPRESSED).expect_err("too new").to_string();
    assert!(refusal.ends_with("start norn 0.2.0 or newer"), "{refusal}");
    let limits = ShardLimits { slots: 7, ..ShardLimits::default() };
    let limit = ShardCommand::Limit { stamp_ms: TimestampMs(2), limits };
    let golden = b"\x01\x07\x02\0\0\0\0\0\0\0{\"series\":0,\"total\":0,\"slots\":7}";
    assert_eq!(limit.encode().as_ref(), golden);
    let refusal = ShardCommand::decode(golden, LEVEL_COMPRESSED).expect_err("too new").to_string();
    assert!(refusal.ends_with("start norn 0.2.0 or newer"), "{refusal}");
    let removal = ShardCommand::RemoveDeleted { stamp_ms: TimestampMs(5) };
    assert_eq!(removal.encode().as_ref(), [1, 11, 5, 0, 0, 0, 0, 0, 0, 0]);
    let refusal = ShardCommand::decode(&removal.encode(), ClusterLevel(5)).expect_err("too new").to_string();
    assert!(refusal.ends_with("start norn 0.5.0 or newer"), "{refusal}");
    for command in [append, cut, drop, keep, delete, digest, limit, removal] {
        assert_eq!(decode(&encode_at(&command, ClusterLevel::NEWEST)), Some(command));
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
fn appends_are_packed_where_all_members_can_read_that() {
    let mut batch = batch::BatchBuilder::new();
    for series in 0..1000 {
        batch.push_ref(model::SeriesRef(series), TimestampMs(5), (series * 7919 % 60_000) as f64 / 100.0);
    }
    let batch = batch.finish();
    let append =
        ShardCommand::Append { stamp_ms: TimestampMs(77), batches: vec![batch.clone()], newest: ShardId(3) };
    let before = ClusterLevel(ClusterLevel::PACKED_APPENDS.0 - 1);
    let compressed = encode_at(&append, before);
    let packed = encode_at(&append, ClusterLevel::PACKED_APPENDS);
    assert_eq!([compressed[0], packed[0]], [FORMAT_COMPRESSED, FORMAT_PACKED]);
    assert!(packed.len() < compressed.len(), "{} of {} bytes", packed.len(), compressed.len());
    assert_eq!(ShardCommand::uncompressed_bytes(&packed), batch.len());
    assert_eq!(ShardCommand::uncompressed_bytes(&compressed), append.encode().len() - APPEND_HEAD_BYTES);
    let unpack = |entry: &[u8]| {
        let ShardCommand::PackedAppend { stamp_ms, newest, packed, .. } = decode(entry)? else {
            return None;
        };
        Some((stamp_ms, newest, batch::unpack_entry(&packed, BATCHES_MAX, &empty_head()).ok()?))
    };
    let batches = vec![AppendBatch::decode(&batch).expect("a batch")];
    assert_eq!(unpack(&packed), Some((TimestampMs(77), ShardId(3), batches)));
    let refusal = ShardCommand::decode(&packed, before).expect_err("too new").to_string();
    assert!(refusal.starts_with("a packed append needs cluster level 3"), "{refusal}");
    for length in 0..packed.len() {
        assert_eq!(unpack(&packed[..length]), None, "{length} bytes");
    }
}

#[test]
fn appends_are_compressed_where_all_members_can_read_that() {
    let batch: Bytes = (0..4000u32).flat_map(|number| (number / 7).to_le_bytes()).collect::<Vec<u8>>().into();
    let append =
        ShardCommand::Append { stamp_ms: TimestampMs(77), batches: vec![batch; 2], newest: ShardId(3) };
    let plain = encode_at(&append, ClusterLevel::FIRST);
    assert_eq!(plain, append.encode(), "the first release reads it");
    let packed = encode_at(&append, LEVEL_COMPRESSED);
    assert!(packed.len() * 4 < plain.len(), "{} of {} bytes", packed.len(), plain.len());
    assert_eq!((ShardCommand::appended_at(&packed), decode(&packed)), (Some(TimestampMs(77)), Some(append)));
    let refusal = ShardCommand::decode(&packed, ClusterLevel::FIRST).expect_err("too new").to_string();
    assert!(refusal.ends_with("start norn 0.2.0 or newer"), "{refusal}");
    for length in 0..packed.len() {
        assert_eq!(decode(&packed[..length]), None, "{length} bytes");
    }
    let mut bomb = packed.to_vec();
    bomb[10..14].copy_from_slice(&u32::MAX.to_le_bytes());
    assert_eq!(decode(&bomb), None, "a length beyond the limit");
}

#[test]
fn a_removal_of_metadata_has_fixed_bytes_and_needs_its_level() {
    let removal = ShardCommand::RemoveMetadata { stamp_ms: TimestampMs(5), fingerprints: vec![258] };
    let golden = [1, 12, 5, 0, 0, 0, 0, 0, 0, 0, 2, 1, 0, 0, 0, 0, 0, 0];
    assert_eq!(removal.encode().as_ref(), golden);
    assert_eq!(decode(&golden), Some(removal));
    assert_eq!(decode(&golden[..17]), None);
    let refusal = ShardCommand::decode(&golden, ClusterLevel(6)).expect_err("too new").to_string();
    assert!(refusal.ends_with("start norn 0.6.0 or newer"), "{refusal}");
}

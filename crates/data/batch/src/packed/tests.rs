//! Packed batches: their bytes, and that every bit comes back.

use std::collections::BTreeMap;

use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;

use super::*;
use crate::BatchBuilder;

/// The time of the samples in a batch.
const NOW: TimestampMs = TimestampMs(20);

/// One sample for each series.
#[derive(Default)]
struct OneSampleEach(BTreeMap<u64, (TimestampMs, f64)>);

impl BaseSamples for OneSampleEach {
    fn newest(&self, samples: &[BatchSample]) -> Vec<Option<(TimestampMs, f64)>> {
        let newest = |sample: &BatchSample| match sample.series {
            SeriesSlot::Ref(series) => self.0.get(&series.0).copied(),
            SeriesSlot::Declared(_) => None,
        };
        samples.iter().map(newest).collect()
    }

    fn values_at(&self, wanted: &[(SeriesRef, TimestampMs)]) -> Vec<Option<f64>> {
        let value = |(series, time_ms): &(SeriesRef, TimestampMs)| {
            self.0.get(&series.0).filter(|sample| sample.0 == *time_ms).map(|sample| sample.1)
        };
        wanted.iter().map(value).collect()
    }
}

/// Returns a batch with one sample for each of the series 0, 1, 2 and so on.
fn batch(values: &[f64]) -> Bytes {
    let mut builder = BatchBuilder::new();
    (0..).zip(values).for_each(|(series, value)| builder.push_ref(SeriesRef(series), NOW, *value));
    builder.finish()
}

fn shard(values: &[f64]) -> OneSampleEach {
    OneSampleEach((0..).zip(values).map(|(series, value)| (series, (TimestampMs(5), *value))).collect())
}

fn bits(batch: &AppendBatch) -> Vec<(SeriesSlot, TimestampMs, u64)> {
    batch.samples().iter().map(|sample| (sample.series, sample.time_ms, sample.value.to_bits())).collect()
}

#[test]
fn golden_bytes() {
    let third = 1.0f64 / 3.0;
    let before = shard(&[7.5, 900.0, 1000.0, 0.5, third]);
    let batches = [batch(&[7.5, 1200.0, 1303.0, -0.25, third.next_up(), 1000.0, -0.0])];
    let streams = BatchStreams::decompress(&pack_entry(&batches, &before)).unwrap();
    let front = [16, 1, 0, 0, 7, 1, 7, 14, 0, 2, 2, 2, 2, 2, 2, 0, 40];
    let ages = [4, 5, 15, 2, 0];
    let tags = [7, 0xc0, 0x02, 0x11, 0x49, 0xc1, 0x02, 0xff];
    assert_eq!(streams.structure, [&front[..], &ages, &tags].concat());
    assert_eq!(streams.numbers, [0x2c, 0x01, 3, 75, 1, 0xe8, 0x03, 0, 0, 0, 0, 0, 0, 0, 0x80]);
}

#[test]
fn a_sample_whose_base_is_gone_names_no_series_and_spoils_no_other() {
    let mut held = shard(&[100.0, 1000.0, 2000.0]);
    let packed = pack_entry(&[batch(&[101.0, 1300.0, 2301.0])], &held);
    held.0.remove(&1);
    let unpacked = bits(&unpack_entry(&packed, 1, &held).unwrap()[0]);
    let sample = |series, value: f64| (SeriesSlot::Ref(SeriesRef(series)), NOW, value.to_bits());
    assert_eq!([unpacked[0], unpacked[2]], [sample(0, 101.0), sample(2, 2301.0)]);
    assert_eq!(unpacked[1].0, SeriesSlot::Ref(UNKNOWN_SERIES));
}

#[test]
fn batches_that_were_packed_together_come_back_in_their_number() {
    let batches = [batch(&[1.5, 2.0]), batch(&[]), batch(&[-0.0])];
    let packed = pack_all(batches.iter().map(AsRef::as_ref));
    assert_eq!(unpack_all(&packed, 3).unwrap(), batches);
    assert!(unpack_all(&packed, 2).is_err() && unpack_all(&packed, 4).is_err());
}

#[test]
fn a_writer_cannot_name_bases() {
    assert!(unpack(&pack_entry(&[batch(&[2.0])], &shard(&[1.0]))).is_err());
}

#[test]
fn what_is_past_a_limit_is_refused() {
    let mut long_stream = Vec::new();
    push_unsigned(&mut long_stream, BATCH_BYTES_MAX as u64 + 1);
    assert!(matches!(unpack(&long_stream), Err(BatchError::TooLarge { .. })));
    let mut many_tags = BatchStreams::default();
    for part in [&[][..], &[], &vec![0; BATCH_BYTES_MAX / VALUE_BYTES + 1]] {
        push_bytes(&mut many_tags.structure, part);
    }
    assert!(matches!(unpack(&many_tags.compress()), Err(BatchError::TooLarge { .. })));
    let empty = OneSampleEach::default();
    let two = pack_entry(&[batch(&[1.0]), batch(&[2.0])], &empty);
    assert!(unpack_entry(&two, 2, &empty).is_ok() && unpack_entry(&two, 1, &empty).is_err());
}

fn any_value() -> impl Strategy<Value = f64> {
    let decimal = (any::<i64>(), 0..64, 0..11)
        .prop_map(|(digits, shift, power): (i64, i32, i32)| (digits >> shift) as f64 / 10f64.powi(power));
    let special = prop::sample::select(vec![0.0, -0.0, 1.0, f64::INFINITY, model::stale_nan()]);
    let close = (0..1u64 << 57).prop_map(|bits| f64::from_bits(0.1f64.to_bits() + bits));
    prop_oneof![decimal, any::<u64>().prop_map(f64::from_bits), special, close]
}

fn any_shard() -> impl Strategy<Value = BTreeMap<u64, (TimestampMs, f64)>> {
    let time_ms = prop::sample::select(vec![i64::MIN, 5, 19, 20, 21]).prop_map(TimestampMs);
    vec(option::weighted(0.8, (time_ms, any_value())), 50).prop_map(|samples| {
        (0..).zip(samples).filter_map(|(series, sample)| Some((series, sample?))).collect()
    })
}

proptest! {
    #[test]
    fn any_bytes_come_back(
        bytes in prop_oneof![
            vec(any_value(), 0..50).prop_map(|values| batch(&values)),
            vec(0u8..5, 0..40).prop_map(Bytes::from),
        ],
    ) {
        prop_assert_eq!(unpack(&pack(&bytes))?, bytes);
    }

    #[test]
    fn every_bit_of_an_entry_comes_back(values in vec(vec(any_value(), 0..50), 0..4), held in any_shard()) {
        let held = OneSampleEach(held);
        let batches: Vec<Bytes> = values.iter().map(|values| batch(values)).collect();
        let unpacked = unpack_entry(&pack_entry(&batches, &held), 4, &held)?;
        let expected = batches.iter().map(|bytes| bits(&AppendBatch::decode(bytes).unwrap()));
        prop_assert_eq!(unpacked.iter().map(bits).collect::<Vec<_>>(), expected.collect::<Vec<_>>());
    }

    #[test]
    fn damage_is_refused_or_adds_no_samples(
        values in vec(any_value(), 0..50),
        held in any_shard(),
        at: prop::sample::Index,
        byte: u8,
    ) {
        let held = OneSampleEach(held);
        let mut streams = BatchStreams::decompress(&pack_entry(&[batch(&values)], &held))?;
        *at.get_mut(&mut streams.structure) = byte;
        let batches = unpack_entry(&streams.compress(), 4, &held).unwrap_or_default();
        prop_assert!(batches.iter().map(|batch| batch.samples().len()).sum::<usize>() <= values.len());
    }
}

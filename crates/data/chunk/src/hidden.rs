//! Samples that stand for more than themselves, as those of downsampled blocks may: a sealed chunk with a count next to
//! each sample. See "Hidden" in `docs/formats/chunk.md`.

use bytes::Bytes;
use model::Samples;
use model::varint::{ByteCursor, push_bytes};

use crate::container::{ChunkEncoding, EncodedChunk, finish, open_container};
use crate::{ChunkError, decode, ints};

/// Wraps a sealed chunk with the hidden count of each sample.
pub(crate) fn wrap(chunk: EncodedChunk, hidden: &[u32]) -> EncodedChunk {
    let mut data = vec![ChunkEncoding::Hidden as u8];
    push_bytes(&mut data, &chunk.data);
    let hidden: Vec<i64> = hidden.iter().map(|hidden| i64::from(*hidden)).collect();
    ints::write(&hidden, &mut data);
    finish(&mut data, 0);
    EncodedChunk { data: Bytes::from(data), ..chunk }
}

/// Appends the samples of a payload, whose checksum was checked.
pub(crate) fn read_samples(body: &[u8], out: &mut Samples) -> Result<(), ChunkError> {
    let mut cursor = ByteCursor::new(body);
    // The encoding is known already.
    cursor.byte()?;
    let visible = cursor.bytes()?;
    let (encoding, _) = open_container(visible)?;
    if !matches!(encoding, ChunkEncoding::Sealed | ChunkEncoding::SealedWide) {
        return Err(cursor.malformed("the wrapped chunk is not sealed").into());
    }
    let before = out.len();
    decode(visible, out)?;
    let mut hidden: Vec<i64> = Vec::new();
    ints::read(&mut cursor, out.len() - before, &mut hidden)?;
    let range = cursor.malformed("more is hidden than 32 bits hold");
    cursor.finish()?;
    let hidden: Vec<u32> =
        hidden.into_iter().map(u32::try_from).collect::<Result<_, _>>().map_err(|_| range)?;
    if hidden.iter().any(|count| *count != 0) || !out.hidden.is_empty() {
        out.hidden.resize(before, 0);
        out.hidden.extend(hidden);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use model::TimestampMs;

    use super::*;
    use crate::{encode_run, read_merged};

    fn samples() -> Samples {
        let mut samples = Samples::default();
        for (time_ms, hidden) in [(10, 19), (20, 0), (30, u32::MAX)] {
            samples.push(TimestampMs(time_ms), time_ms as f64);
            samples.hide_last(hidden);
        }
        samples
    }

    #[test]
    fn what_is_hidden_comes_back() {
        let chunk = encode_run(&samples(), 0..3);
        assert_eq!(chunk.data[0], ChunkEncoding::Hidden as u8);
        let mut read = Samples::default();
        read.push(TimestampMs(1), 1.0);
        decode(&chunk.data, &mut read).expect("undamaged");
        assert_eq!(read.hidden, [0, 19, 0, u32::MAX]);
        assert_eq!(encode_run(&samples(), 1..2).data[0], ChunkEncoding::Sealed as u8);
        let mut read = Samples::default();
        read_merged(
            &[chunk, crate::encode(&[TimestampMs(40)], &[4.0])],
            TimestampMs(20),
            TimestampMs(40),
            &mut read,
        )
        .expect("undamaged");
        assert_eq!(
            (read.timestamps.as_slice(), read.hidden.as_slice()),
            (&[20, 30, 40].map(TimestampMs)[..], &[0, u32::MAX, 0][..])
        );
    }

    #[test]
    fn every_flipped_byte_and_every_cut_is_refused() {
        let good = encode_run(&samples(), 0..3).data;
        for position in 0..good.len() {
            let mut damaged = good.to_vec();
            damaged[position] ^= 0x40;
            let mut read = samples();
            assert!(decode(&damaged, &mut read).is_err(), "byte {position}");
            assert!(decode(&good[..position], &mut read).is_err(), "cut at {position}");
            assert_eq!(read, samples());
        }
    }

    #[test]
    fn a_chunk_that_hides_nothing_reads_like_a_raw_one() {
        let raw = crate::encode(&[TimestampMs(40)], &[4.0]);
        let wrapped = wrap(raw.clone(), &[0]);
        for before in [Samples::default(), samples()] {
            let (mut read, mut expected) = (before.clone(), before);
            decode(&wrapped.data, &mut read).expect("undamaged");
            decode(&raw.data, &mut expected).expect("undamaged");
            assert_eq!(read, expected);
        }
    }

    #[test]
    fn a_chunk_wrapped_twice_is_refused() {
        let twice = wrap(encode_run(&samples(), 0..3), &[1, 1, 1]);
        assert!(matches!(decode(&twice.data, &mut Samples::default()), Err(ChunkError::Malformed { .. })));
    }
}

//! Any frames are refused as a snapshot of a head or restored; what is restored writes a snapshot that restores to the same.
//! Magic, lengths and checksums are put on here: the input is a choice of version, and frames of a kind, a length (u16) and a payload.
//! There are no files, so all chunks lie in the segment that is being filled.

#![no_main]

use std::io::{self, Write};
use std::sync::{Arc, Mutex};

use head::{Head, HeadConfig, HeadDigest, HeadError};
use libfuzzer_sys::fuzz_target;

const VERSIONS: [u32; 2] = [5, 6];
const CONFIG: HeadConfig =
    HeadConfig { out_of_order_window_ms: 1000, future_ms_max: 1000, series_max: 1000, exemplars_max: 100 };

fn framed(version: u32, mut input: &[u8]) -> Vec<u8> {
    let mut out = b"NORNHEAD".to_vec();
    out.extend_from_slice(&version.to_le_bytes());
    while let Some(([kind, low, high], rest)) = input.split_first_chunk::<3>() {
        let length = usize::from(u16::from_le_bytes([*low, *high])).min(rest.len());
        let (payload, rest) = rest.split_at(length);
        let mut frame = vec![*kind];
        frame.extend_from_slice(&(length as u32).to_le_bytes());
        frame.extend_from_slice(payload);
        out.extend_from_slice(&frame);
        out.extend_from_slice(&crc32c::crc32c(&frame).to_le_bytes());
        input = rest;
    }
    out
}

#[derive(Clone, Default)]
struct Memory(Arc<Mutex<Vec<u8>>>);

impl Write for Memory {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().expect("nobody panics with it").extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn written(head: Head) -> Vec<u8> {
    let memory = Memory::default();
    let mut frozen = Arc::new(head).freeze(Box::new(memory.clone()));
    while frozen.step().expect("memory takes all bytes") {}
    memory.0.lock().expect("nobody panics with it").clone()
}

fn read(bytes: &[u8]) -> Result<Head, HeadError> {
    Head::read_snapshot(CONFIG, None, &mut &*bytes, &|_| Err(io::ErrorKind::NotFound.into()))
}

fuzz_target!(|input: (bool, &[u8])| {
    let (is_newer, frames) = input;
    let bytes = framed(VERSIONS[usize::from(is_newer)], frames);
    // Chunks that do not decode are an error here.
    let _ = HeadDigest::from_snapshot(&mut &*bytes, &|_| Err(io::ErrorKind::NotFound.into()));
    let Ok(head) = read(&bytes) else { return };
    let bytes = written(head);
    let again = read(&bytes).expect("what was written can be read");
    assert_eq!(written(again), bytes);
});

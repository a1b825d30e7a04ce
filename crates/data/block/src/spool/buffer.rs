//! Buffers for opening a block, which move to a mapped file when they become large.
//!
//! They cannot fail: without a usable disk they stay on the heap, since a full cache disk must not make blocks unreadable.

use std::ops::{Deref, DerefMut};

use memmap2::MmapMut;

use super::{BlockSpool, map_zeros};

/// A buffer of up to this size stays on the heap.
const HEAP_BYTES_MAX: usize = 8 << 20;
/// One in this many mapped bytes counts as memory, so that a limit on open blocks bounds their files too.
const MAPPED_SHARE: usize = 8;

/// Bytes on the heap or in a mapped file.
pub(crate) enum SpooledBuffer {
    Heap(Vec<u8>),
    Mapped(MmapMut),
}

impl BlockSpool {
    /// Returns a buffer of so many zeros.
    pub(crate) fn allocate(&self, bytes: usize) -> SpooledBuffer {
        if let Some(directory) = self.directory.as_deref().filter(|_| bytes > HEAP_BYTES_MAX) {
            match map_zeros(directory, bytes) {
                Ok(map) => return SpooledBuffer::Mapped(map),
                Err(error) => {
                    let path = directory.display();
                    tracing::warn!(%path, bytes, %error, "cannot write a temporary file; opening the block in memory");
                    if let Some(on_failure) = &self.on_failure {
                        on_failure();
                    }
                }
            }
        }
        SpooledBuffer::Heap(vec![0; bytes])
    }
}

impl Deref for SpooledBuffer {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        match self {
            Self::Heap(bytes) => bytes,
            Self::Mapped(map) => map,
        }
    }
}

impl DerefMut for SpooledBuffer {
    fn deref_mut(&mut self) -> &mut [u8] {
        match self {
            Self::Heap(bytes) => bytes,
            Self::Mapped(map) => map,
        }
    }
}

impl AsRef<[u8]> for SpooledBuffer {
    fn as_ref(&self) -> &[u8] {
        self
    }
}

/// A string that grows in a [`SpooledBuffer`].
pub(crate) struct SpooledText {
    spool: BlockSpool,
    buffer: SpooledBuffer,
    len: usize,
}

impl SpooledText {
    pub(crate) fn new(spool: BlockSpool) -> Self {
        Self { spool, buffer: SpooledBuffer::Heap(Vec::new()), len: 0 }
    }

    pub(crate) fn push_str(&mut self, text: &str) {
        let end = self.len + text.len();
        if end > self.buffer.len() {
            let mut larger = self.spool.allocate(end.next_power_of_two());
            larger[..self.len].copy_from_slice(&self.buffer[..self.len]);
            self.buffer = larger;
        }
        self.buffer[self.len..end].copy_from_slice(text.as_bytes());
        self.len = end;
    }

    /// Frees the heap memory after the end of the text.
    pub(crate) fn shrink_to_fit(&mut self) {
        if let SpooledBuffer::Heap(bytes) = &mut self.buffer {
            bytes.truncate(self.len);
            bytes.shrink_to_fit();
        }
    }

    /// Returns how much memory it counts as.
    pub(crate) fn memory_bytes(&self) -> usize {
        match &self.buffer {
            SpooledBuffer::Heap(bytes) => bytes.len(),
            SpooledBuffer::Mapped(map) => map.len() / MAPPED_SHARE,
        }
    }
}

impl Deref for SpooledText {
    type Target = str;

    fn deref(&self) -> &str {
        // SAFETY: only `push_str` writes these bytes, and it appends whole strings.
        unsafe { std::str::from_utf8_unchecked(&self.buffer[..self.len]) }
    }
}

//! The different label values of a block that is being built, each stored once, in segments of a [`BlockSpool`].

use std::io::{self, Write};

use bytes::Bytes;
use hashbrown::HashTable;
use xxhash_rust::xxh3::xxh3_64;

use crate::spool::{BlockSpool, SPOOLED_BYTES_MIN};

/// The location of a text in a [`TextStore`].
#[derive(Clone, Copy, Debug)]
pub(crate) struct StoredText {
    segment: u32,
    start: u32,
    end: u32,
}

/// Texts, of which only the last segment is on the heap.
#[derive(Default)]
pub(crate) struct TextStore {
    pub(crate) spool: BlockSpool,
    sealed: Vec<Bytes>,
    open: Vec<u8>,
}

impl TextStore {
    /// Returns an empty store.
    pub(crate) fn new(spool: BlockSpool) -> Self {
        Self { spool, ..Self::default() }
    }

    /// Appends a text.
    pub(crate) fn push(&mut self, text: &[u8]) -> io::Result<StoredText> {
        if self.open.len() >= SPOOLED_BYTES_MIN {
            self.seal()?;
        }
        let start = self.open.len() as u32;
        self.open.extend_from_slice(text);
        let end = u32::try_from(self.open.len()).map_err(io::Error::other)?;
        Ok(StoredText { segment: self.sealed.len() as u32, start, end })
    }

    fn seal(&mut self) -> io::Result<()> {
        let mut segment = self.spool.writer();
        segment.write_all(&self.open)?;
        self.sealed.push(segment.finish()?);
        self.open.clear();
        Ok(())
    }

    /// Makes the texts so far available to [`TextStore::share`].
    pub(crate) fn finish(&mut self) {
        self.sealed.push(std::mem::take(&mut self.open).into());
    }

    /// Returns the bytes of a text.
    pub(crate) fn get(&self, text: StoredText) -> &[u8] {
        let segment = self.sealed.get(text.segment as usize).map_or(&self.open[..], |sealed| &sealed[..]);
        &segment[text.start as usize..text.end as usize]
    }

    /// Returns the bytes of a text without copying them.
    ///
    /// # Panics
    /// Before [`TextStore::finish`].
    pub(crate) fn share(&self, text: StoredText) -> Bytes {
        self.sealed[text.segment as usize].slice(text.start as usize..text.end as usize)
    }
}

/// Numbers texts in the order of their first appearance.
#[derive(Default)]
pub(crate) struct TextInterner {
    numbers: HashTable<u32>,
    /// By number. Kept so that the table can grow without reading the spool.
    hashes: Vec<u64>,
    texts: Vec<StoredText>,
}

impl TextInterner {
    /// Returns the number of a text, which is added to the store if it is new.
    pub(crate) fn number(&mut self, store: &mut TextStore, text: &str) -> io::Result<u32> {
        let hash = xxh3_64(text.as_bytes());
        if let Some(number) = self.numbers.find(hash, |number| self.get(store, *number) == text.as_bytes()) {
            return Ok(*number);
        }
        let number = self.texts.len() as u32;
        self.texts.push(store.push(text.as_bytes())?);
        self.hashes.push(hash);
        self.numbers.insert_unique(hash, number, |number| self.hashes[*number as usize]);
        Ok(number)
    }

    /// Returns the bytes of the text with a number.
    pub(crate) fn get<'a>(&self, store: &'a TextStore, number: u32) -> &'a [u8] {
        store.get(self.texts[number as usize])
    }

    /// Returns the texts ascending, and for each number by appearance the number by order.
    pub(crate) fn sort(self, store: &TextStore) -> (Vec<StoredText>, Vec<u32>) {
        let mut by_text: Vec<u32> = (0..self.texts.len() as u32).collect();
        by_text.sort_unstable_by(|a, b| self.get(store, *a).cmp(self.get(store, *b)));
        let mut ranks = vec![0; by_text.len()];
        for (rank, number) in by_text.iter().enumerate() {
            ranks[*number as usize] = rank as u32;
        }
        (by_text.iter().map(|number| self.texts[*number as usize]).collect(), ranks)
    }
}

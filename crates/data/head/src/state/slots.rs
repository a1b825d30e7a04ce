//! The table of series: slots are reused, refs are not.
//!
//! A ref is a slot (low 32 bits) and the slot's generation (high 32 bits), which counts the series it held
//! before. So a look-up is an index and a comparison, postings are sets of small numbers, and memory stays at
//! the peak number of series. The lowest free slot is taken first: a function of the state alone, so that
//! replicas and restored snapshots assign the same refs.

use model::SeriesRef;
use roaring::RoaringBitmap;

use crate::series::MemSeries;

/// Slots per segment; a table grows by segments, so that it never moves.
const SEGMENT_SLOTS: usize = 1024;

#[derive(Debug)]
struct SlotEntry {
    generation: u32,
    series: Option<MemSeries>,
}

const _: () = assert!(size_of::<SlotEntry>() <= 128, "a slot is two cache lines");

/// The series of a head, by slot and by ref.
#[derive(Debug, Default)]
pub(crate) struct SeriesSlots {
    segments: Vec<Vec<SlotEntry>>,
    len: u32,
    free: RoaringBitmap,
}

impl SeriesSlots {
    /// Puts a series into the lowest free slot and returns the slot.
    pub(crate) fn insert(&mut self, series: MemSeries) -> u32 {
        let Some(slot) = self.free.min() else { return self.push(0, Some(series)) };
        self.free.remove(slot);
        self.slot_mut(slot).expect("a free slot exists").series = Some(series);
        slot
    }

    /// Appends a slot after all others.
    ///
    /// # Panics
    /// When there are 2^32 slots already, which is far beyond what memory holds.
    fn push(&mut self, generation: u32, series: Option<MemSeries>) -> u32 {
        let slot = self.len;
        self.len = slot.checked_add(1).expect("there are fewer than 2^32 series");
        if self.segments.last().is_none_or(|segment| segment.len() == SEGMENT_SLOTS) {
            self.segments.push(Vec::with_capacity(SEGMENT_SLOTS));
        }
        let segment = self.segments.last_mut().expect("there is a segment with room");
        segment.push(SlotEntry { generation, series });
        slot
    }

    /// Restores a slot of a snapshot. The caller restores every slot once, in any order.
    pub(crate) fn restore(&mut self, slot: u32, generation: u32, series: Option<MemSeries>) {
        let number = slot as usize / SEGMENT_SLOTS;
        let at = slot as usize % SEGMENT_SLOTS;
        if self.segments.len() <= number {
            self.segments.resize_with(number + 1, Vec::new);
        }
        let segment = &mut self.segments[number];
        if segment.len() <= at {
            segment.reserve_exact(SEGMENT_SLOTS - segment.len());
            segment.resize_with(at + 1, || SlotEntry { generation: 0, series: None });
        }
        if series.is_none() && generation < u32::MAX {
            self.free.insert(slot);
        }
        segment[at] = SlotEntry { generation, series };
        self.len = self.len.max(slot + 1);
    }

    /// Removes the series of a slot; its ref is never given out again.
    pub(crate) fn remove(&mut self, slot: u32) -> Option<MemSeries> {
        let entry = self.slot_mut(slot)?;
        let series = entry.series.take()?;
        entry.generation = entry.generation.saturating_add(1);
        // A slot whose generations are used up stays empty forever.
        if entry.generation < u32::MAX {
            self.free.insert(slot);
        }
        Some(series)
    }

    fn slot(&self, slot: u32) -> Option<&SlotEntry> {
        self.segments.get(slot as usize / SEGMENT_SLOTS)?.get(slot as usize % SEGMENT_SLOTS)
    }

    fn slot_mut(&mut self, slot: u32) -> Option<&mut SlotEntry> {
        self.segments.get_mut(slot as usize / SEGMENT_SLOTS)?.get_mut(slot as usize % SEGMENT_SLOTS)
    }

    /// Starts loading the slot of a ref into the processor's cache.
    pub(crate) fn prefetch(&self, series: SeriesRef) {
        model::prefetch(self.slot(series.0 as u32).map_or(&[], std::slice::from_ref));
    }

    /// Returns the series that a ref names, if it is still there.
    pub(crate) fn by_ref(&self, series: SeriesRef) -> Option<&MemSeries> {
        let slot = self.slot(series.0 as u32)?;
        slot.series.as_ref().filter(|_| u64::from(slot.generation) == series.0 >> 32)
    }

    /// Returns the series that a ref names, if it is still there.
    pub(crate) fn by_ref_mut(&mut self, series: SeriesRef) -> Option<&mut MemSeries> {
        let slot = self.slot_mut(series.0 as u32)?;
        slot.series.as_mut().filter(|_| u64::from(slot.generation) == series.0 >> 32)
    }

    /// Returns the series in a slot.
    pub(crate) fn get(&self, slot: u32) -> Option<&MemSeries> {
        self.slot(slot)?.series.as_ref()
    }

    /// Returns the ref of the series in a slot.
    pub(crate) fn series_ref(&self, slot: u32) -> Option<SeriesRef> {
        let entry = self.slot(slot).filter(|entry| entry.series.is_some())?;
        Some(SeriesRef(u64::from(entry.generation) << 32 | u64::from(slot)))
    }

    /// Returns the generation and the series of a slot; `None` when there is no such slot.
    pub(crate) fn entry(&self, slot: u32) -> Option<(u32, Option<&MemSeries>)> {
        self.slot(slot).map(|entry| (entry.generation, entry.series.as_ref()))
    }

    /// Iterates over the series there are, with their slots.
    pub(crate) fn series_mut(&mut self) -> impl Iterator<Item = (u32, &mut MemSeries)> {
        let slots = self.segments.iter_mut().flatten();
        (0..).zip(slots).filter_map(|(slot, entry)| Some((slot, entry.series.as_mut()?)))
    }

    /// Returns how many slots there are, free ones included.
    pub(crate) fn len(&self) -> u32 {
        self.len
    }

    /// Returns how much memory the slots of this many series take.
    pub(crate) fn series_bytes(&self, series: u64) -> usize {
        series as usize * size_of::<SlotEntry>()
    }

    /// Returns how much memory the slots take.
    pub(crate) fn size_bytes(&self) -> usize {
        self.segments.len() * SEGMENT_SLOTS * size_of::<SlotEntry>()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slots_are_used_again_and_refs_are_not() {
        let mut slots = SeriesSlots::default();
        let series = || MemSeries::new(0, Box::new([]));
        let insert = |slots: &mut SeriesSlots| {
            let slot = slots.insert(series());
            slots.series_ref(slot).expect("it was just put there")
        };
        let refs: Vec<SeriesRef> = (0..3).map(|_| insert(&mut slots)).collect();
        assert_eq!(refs, [SeriesRef(0), SeriesRef(1), SeriesRef(2)]);
        assert!(slots.remove(2).is_some() && slots.remove(1).is_some() && slots.remove(1).is_none());
        assert!(slots.by_ref(refs[1]).is_none());
        assert_eq!(insert(&mut slots), SeriesRef(1 << 32 | 1), "the lowest slot, a new generation");
        assert!(slots.by_ref(refs[1]).is_none() && slots.by_ref(refs[0]).is_some());
        assert!(slots.by_ref(SeriesRef(u64::MAX)).is_none());
    }
}

//! Rebuilds a catalogue from the blocks in a bucket.
//!
//! When in doubt a block stays: the merge of overlapping blocks removes duplicates, while a block that is left out is lost.

use super::*;

impl Catalogue {
    pub(crate) fn from_blocks(metas: &[BlockMeta], at_ms: TimestampMs) -> Self {
        let mut catalogue = Self::default();
        for meta in metas {
            catalogue.blocks.insert(meta.id, Arc::new(BlockEntry::active(meta.clone())));
            let raise = |times: &mut BTreeMap<ShardId, TimestampMs>| {
                let until_ms = times.entry(meta.shard).or_insert(TimestampMs::MIN);
                *until_ms = meta.range.end.max(*until_ms);
            };
            if meta.resolution_ms > 0 {
                // The samples behind these intervals may be gone, so an import must not end them.
                raise(&mut catalogue.retired_until_ms);
            } else if meta.cut_index > 0 {
                raise(&mut catalogue.published_until_ms);
            }
        }
        for meta in metas {
            let is_replaced = |id: &BlockId| {
                let parent = catalogue.get(*id).map(|entry| &entry.meta);
                parent.is_some_and(|parent| {
                    // What a rewrite removed may have been brought back since, which only the lost catalogue knew.
                    parent.resolution_ms == meta.resolution_ms
                        && parent.samples <= meta.samples
                        && meta.sort_range.hull(&parent.sort_range) == meta.sort_range
                })
            };
            let replaced: Vec<BlockId> = meta.parents.iter().copied().filter(is_replaced).collect();
            catalogue.tombstone(&replaced, at_ms, &format!("merged into block {}", meta.id), 0);
        }
        // Imported and late samples may have come after the intervals of their time.
        let late = catalogue.active().filter(|meta| {
            (meta.cut_index == 0 || meta.late_cut_ms().is_some()) && catalogue.has_coarser(meta)
        });
        let late: Vec<BlockId> = late.map(|meta| meta.id).collect();
        catalogue.set_late(&late, true);
        catalogue
    }
}

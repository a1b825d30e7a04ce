//! The inverted index inside `series.parquet`: for each label name its values, for each value the rows that have it.
//!
//! On disk each name has its `values` with the offsets of their postings, which are runs of rows; all of it is one
//! [`crate::section`]. Since every label of every row is in it, the index alone also rebuilds label sets: the label
//! columns of the Parquet file are for other readers.
//!
//! In memory values are stored in one arena, ascending, so that an equality or a prefix is a binary search; postings
//! stay encoded until a matcher asks for them; and each row has the list of its (name, value) pairs.

mod postings;
mod read;
mod row_labels;
mod row_pairs;
mod select;
mod sizes;
mod values;
mod write;

pub(crate) use read::LabelIndex;
pub use sizes::LabelLayout;
pub(crate) use sizes::sizes;
pub(crate) use values::IndexVersion;
pub(crate) use write::encode;

#[cfg(test)]
mod tests {
    use model::{LabelSet, MatchOp, Matcher};
    use proptest::prelude::*;
    use roaring::RoaringBitmap;

    use super::*;
    use crate::order::LabelTable;

    fn build(series: &[LabelSet]) -> (Vec<LabelSet>, LabelIndex) {
        let mut table = LabelTable::new(series.iter());
        let (rows, _) = table.rows(&table.sort_labels());
        let bytes = encode(&table, &rows).expect("valid");
        let index = LabelIndex::decode(
            &bytes,
            IndexVersion::SortedList,
            rows.len() as u32,
            &crate::spool::BlockSpool::default(),
        )
        .expect("just encoded");
        (rows.iter().map(|row| series[*row as usize].clone()).collect(), index)
    }

    fn label_sets() -> impl Strategy<Value = Vec<LabelSet>> {
        let pair = ("[abc]|__name__", "[xyz]{0,2}|w é");
        let set = prop::collection::vec(pair, 0..5).prop_map(LabelSet::from_pairs);
        prop::collection::btree_set(set, 0..40).prop_map(|sets| sets.into_iter().collect())
    }

    fn matchers() -> impl Strategy<Value = Vec<Matcher>> {
        let op =
            prop::sample::select(vec![MatchOp::Equal, MatchOp::NotEqual, MatchOp::Regex, MatchOp::NotRegex]);
        let values =
            ["", "x", "xy", "zz", "w é", "x|y", "x|", "x.*", ".+", ".*", "[xy]z", "z?", "w .", "nope"];
        let one = (
            op,
            prop::sample::select(vec!["a", "b", "c", "__name__", "d"]),
            prop::sample::select(values.to_vec()),
        );
        let one = one.prop_map(|(op, name, value)| Matcher::new(op, name, value).expect("valid pattern"));
        prop::collection::vec(one, 0..4)
    }

    /// A bitmap has a container for each 65,536 rows, which changes its form above 4,096 of them.
    #[test]
    fn selects_across_the_containers_of_a_bitmap() {
        let to_labels = |number: u32| {
            LabelSet::from_pairs([
                ("a", format!("{:04x}", number / 32)),
                ("b", format!("{:02}", number % 32)),
            ])
        };
        for count in [65_536, 65_545] {
            let (rows, index) = build(&(0..count).map(to_labels).collect::<Vec<_>>());
            for pattern in ["0[01]", "0[0-2]", "31", ".+"] {
                let matcher = Matcher::new(MatchOp::Regex, "b", pattern).expect("valid pattern");
                let expected = (0..count).filter(|row| matcher.matches(rows[*row as usize].get("b")));
                let found = index.select(std::slice::from_ref(&matcher)).expect("valid");
                assert!(found.iter().eq(expected), "{pattern} in {count} rows");
            }
        }
    }

    proptest! {
        #[test]
        fn answers_like_a_scan_over_all_rows(series in label_sets(), matchers in matchers()) {
            let (rows, index) = build(&series);
            let matches = |labels: &LabelSet| matchers.iter().all(|m| m.matches(labels.get(&m.name)));
            let expected: RoaringBitmap =
                rows.iter().enumerate().filter(|(_, labels)| matches(labels)).map(|(row, _)| row as u32).collect();
            prop_assert_eq!(index.select(&matchers).expect("valid"), expected);
        }

        #[test]
        fn gives_every_row_its_labels_back(series in label_sets(), picks: Vec<prop::sample::Index>) {
            let (rows, index) = build(&series);
            let picked = picks.iter().filter(|_| !rows.is_empty()).map(|pick| pick.index(rows.len()));
            let mut labels = index.row_labels();
            for row in (0..rows.len()).chain(picked) {
                prop_assert_eq!(&labels.for_row(row as u32).expect("valid"), &rows[row]);
            }
            let mut names: Vec<&str> = rows.iter().flatten().map(|(name, _)| name).collect();
            names.sort_unstable();
            names.dedup();
            let found: Vec<&str> = index.name_pairs().map(|pairs| index.name_of(pairs.start)).collect();
            prop_assert_eq!(found, names);
        }

        #[test]
        fn damaged_bytes_never_panic(series in label_sets(), position: prop::sample::Index, bits in 1u8..) {
            let mut table = LabelTable::new(series.iter());
            let (rows, _) = table.rows(&table.sort_labels());
            // Damage below the section's checksum, which a faulty writer could leave behind.
            let mut bytes = encode(&table, &rows).expect("valid").to_vec();
            let position = position.index(bytes.len());
            bytes[position] ^= bits;
            if let Ok(index) = LabelIndex::decode(&bytes, IndexVersion::SortedList, rows.len() as u32, &crate::spool::BlockSpool::default()) {
                let mut labels = index.row_labels();
                for row in 0..rows.len() as u32 {
                    let _ = labels.for_row(row);
                }
                let _ = index.select(&[Matcher::new(MatchOp::Regex, "a", "x.*").expect("valid")]);
            }
        }
    }
}

//! Label sets: how they print and sort, their bytes and their hashes.

use proptest::prelude::*;

use super::*;

#[test]
fn prints_like_prometheus() {
    let cases: [(&[(&str, &str)], &str); 5] = [
        (&[], "{}"),
        (&[("__name__", "up")], "up"),
        (&[("__name__", "up"), ("job", "a\"b\n"), ("instance", "x")], r#"up{instance="x", job="a\"b\n"}"#),
        (&[("job", "x")], r#"{job="x"}"#),
        (&[("__name__", "http.status"), ("a.b", "c")], r#"{"http.status", "a.b"="c"}"#),
    ];
    for (pairs, text) in cases {
        assert_eq!(LabelSet::from_pairs(pairs.iter().copied()).to_string(), text);
    }
}

#[test]
fn order_is_label_by_label_not_byte_by_byte() {
    let short = LabelSet::from_pairs([("a", "zz")]);
    let long_value = LabelSet::from_pairs([("a", "b"), ("c", "d")]);
    assert!(long_value < short, "the varint length must not take part in the order");
    assert!(LabelSet::from_pairs([("a", "b")]) < long_value);
}

#[test]
fn refuses_malformed_bytes() {
    for bytes in [&[1u8][..], &[1, b'a'], &[1, b'a', 0], &[0, 1, b'x'], &[1, 0xff, 1, b'a'], &[0xff; 8]] {
        assert!(LabelSet::from_bytes(bytes).is_err(), "{bytes:?}");
    }
    assert!(LabelSet::from_bytes(&[0x81, 0, b'a', 1, b'x']).is_err(), "a length has one form");
    assert_eq!(
        LabelSet::from_bytes(&[1, b'b', 1, b'x', 1, b'a', 1, b'x']),
        Err(LabelError::Unordered { name: "a".into() })
    );
}

#[test]
fn a_long_value_is_checked_quickly_and_wholly() {
    let labels = LabelSet::from_pairs([("id", "x".repeat(200)), ("pod", "a".to_owned())]);
    assert!(stored::is_valid_ascii(labels.as_bytes()));
    for at in 0..labels.as_bytes().len() {
        let mut bytes = labels.as_bytes().to_vec();
        bytes[at] ^= 0x80;
        assert!(LabelSet::from_bytes(&bytes).is_err(), "{at}");
    }
}

#[test]
fn the_hash_never_changes() {
    let labels = LabelSet::from_pairs([("__name__", "up"), ("job", "node")]);
    assert_eq!(labels.stable_hash(), 10_531_563_476_587_396_253);
}

#[test]
fn the_sampling_hash_is_over_length_prefixed_texts() {
    let long = "x".repeat(300);
    let labels = LabelSet::from_pairs([("a", "bc"), ("d", &long)]);
    let mut bytes = b"\x01a\x02bc\x01d\xff\x2c\x01\x00".to_vec();
    bytes.extend(long.bytes());
    assert_eq!(labels.sampling_hash(), xxhash_rust::xxh64::xxh64(&bytes, 0));
    assert_eq!(LabelSet::empty().sampling_hash(), 0xef46_db37_51d8_e999, "XXH64 of nothing");
}

proptest! {
    #[test]
    fn bytes_round_trip(pairs in prop::collection::vec(("[a-z]{1,3}", ".{0,200}"), 0..12)) {
        let labels = LabelSet::from_pairs(pairs.clone());
        prop_assert_eq!(LabelSet::from_bytes(labels.as_bytes()), Ok(labels.clone()));
        let expected: std::collections::BTreeMap<_, _> = pairs.into_iter().collect();
        let kept: Vec<_> = expected.iter().filter(|(_, v)| !v.is_empty()).map(|(n, v)| (n.as_str(), v.as_str())).collect();
        prop_assert_eq!(labels.iter().collect::<Vec<_>>(), kept);
    }

    #[test]
    fn order_is_that_of_the_pairs(
        a in prop::collection::btree_map("[ab]{1,2}", "[ab]{1,3}|[ab]{60,70}", 0..4),
        b in prop::collection::btree_map("[ab]{1,2}", "[ab]{1,3}|[ab]{60,70}", 0..4),
    ) {
        let left = LabelSet::from_pairs(a.clone());
        let right = LabelSet::from_pairs(b.clone());
        prop_assert_eq!(left.cmp(&right), a.into_iter().cmp(b));
    }

    #[test]
    fn any_bytes_are_refused_or_round_trip(bytes in prop::collection::vec(any::<u8>(), 0..64)) {
        if let Ok(labels) = LabelSet::from_bytes(&bytes) {
            let again = LabelSet::from_sorted(labels.iter()).expect("was valid");
            prop_assert_eq!(again, labels);
        }
    }
}

/// Sets with shared prefixes, and with texts on both sides of the length that takes a second byte.
fn similar_sets() -> impl proptest::strategy::Strategy<Value = std::collections::BTreeMap<String, String>> {
    let text = "(a{126})?[abé]{1,3}";
    proptest::collection::btree_map("[ab]|a{127,129}", text, 0..4)
}

proptest::proptest! {
    #[test]
    fn order_and_defaults_are_those_of_sorted_maps(a in similar_sets(), b in similar_sets()) {
        let own = LabelSet::from_pairs(&a);
        let defaults = LabelSet::from_pairs(&b);
        proptest::prop_assert_eq!(LabelSet::from_bytes(own.as_bytes()), Ok(own.clone()));
        proptest::prop_assert!(own.iter().eq(a.keys().map(|name| (name.as_str(), own.get(name)))));
        proptest::prop_assert!(own.iter().map(|(_, value)| value).eq(a.values()));
        proptest::prop_assert_eq!(own.cmp(&defaults), a.cmp(&b));
        proptest::prop_assert_eq!(own.with_defaults(&defaults), LabelSet::from_pairs(b.iter().chain(&a)));
    }
}

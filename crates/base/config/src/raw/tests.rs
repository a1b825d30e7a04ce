//! Checks that every key is documented and says when it takes effect.

use std::collections::BTreeSet;

use super::*;
use crate::discovery::NoKeys;
use crate::schema::Section;

#[test]
fn each_key_says_when_it_takes_effect() {
    let keys: Vec<String> =
        File::<NoKeys>::paths("").iter().map(|key| key.trim_start_matches('.').to_owned()).collect();
    let covers = |row: &str, key: &str| {
        key.strip_prefix(row).is_some_and(|below| below.is_empty() || below.starts_with(['.', '[']))
    };
    let rows = || crate::SETTING_EFFECTS.iter().map(|(row, _)| *row);
    let missing: Vec<&String> =
        keys.iter().filter(|key| rows().filter(|row| covers(row, key)).count() != 1).collect();
    let unknown: Vec<&str> = rows().filter(|row| !keys.iter().any(|key| covers(row, key))).collect();
    assert!(
        missing.is_empty() && unknown.is_empty(),
        "SETTING_EFFECTS needs one row for each of {missing:?}, and names {unknown:?}"
    );
}

#[test]
fn each_key_of_norn_is_documented() {
    let page = include_str!("../../../../../docs/configuration.md");
    let cell = |line: &'static str| line.strip_prefix("| `norn.")?.split('`').next();
    let documented: BTreeSet<String> =
        page.lines().filter_map(cell).map(|key| format!("norn.{key}")).collect();
    // The page names those of an HTTP client together: they are Prometheus's.
    let of_clients = HttpKeys::paths("norn.operator");
    let known: BTreeSet<String> =
        NornKeys::paths("norn").into_iter().filter(|key| !of_clients.contains(key)).collect();
    let missing: Vec<&String> = known.difference(&documented).collect();
    let unknown: Vec<&String> = documented.difference(&known).collect();
    assert!(
        missing.is_empty() && unknown.is_empty(),
        "docs/configuration.md lacks {missing:?}, and names {unknown:?}"
    );
}

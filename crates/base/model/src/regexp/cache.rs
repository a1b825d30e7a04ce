//! Keeps recently compiled patterns. Dashboards and rules repeat theirs, every process that evaluates a part of a query compiles
//! them, and that takes longer than a small query.

use std::sync::{LazyLock, Mutex, MutexGuard};

use regex_automata::meta::Regex;

use crate::lru::LruMap;

/// The maximum size of all kept patterns of a process.
const BYTES_MAX: u64 = 8 << 20;
/// The maximum size of one kept pattern, so that it does not evict all others.
const PATTERN_BYTES_MAX: u64 = BYTES_MAX / 32;
/// The size of an entry besides its text and its automata.
const ENTRY_OVERHEAD_BYTES: usize = 8 << 10;

/// A pattern's text, and the number of groups that were compiled.
type PatternKey = (String, usize);

static COMPILED: LazyLock<Mutex<LruMap<PatternKey, Regex>>> =
    LazyLock::new(|| Mutex::new(LruMap::new(BYTES_MAX)));

/// Returns a pattern that was compiled before, or else compiles it.
///
/// Callers get a clone, which shares the automata but not the memory of searches. So a kept pattern does not grow.
pub(super) fn get_or_compile(
    pattern: &str,
    groups: usize,
    compile: impl FnOnce() -> Option<Regex>,
) -> Option<Regex> {
    let key = (pattern.to_owned(), groups);
    if let Some(program) = lock().get(&key) {
        return Some(program.clone());
    }
    let program = compile()?;
    let bytes = (program.memory_usage() + 2 * pattern.len() + ENTRY_OVERHEAD_BYTES) as u64;
    if bytes <= PATTERN_BYTES_MAX {
        lock().insert(key, program.clone(), bytes);
    }
    Some(program)
}

fn lock() -> MutexGuard<'static, LruMap<PatternKey, Regex>> {
    COMPILED.lock().expect("no code panics under this lock")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_is_compiled_once_unless_it_is_large() {
        let compilations = |pattern: &str, groups: [usize; 3]| {
            let mut count = 0;
            for groups in groups {
                let program = get_or_compile(pattern, groups, || {
                    count += 1;
                    Regex::new(pattern).ok()
                });
                assert!(program.unwrap().is_match(&"kept".repeat(10)));
            }
            count
        };
        assert_eq!(compilations("(kept)+", [0, 0, 0]), 1);
        assert_eq!(compilations("(kept)+?", [0, 2, 0]), 2);
        assert_eq!(compilations(r"\pL{40}", [0, 0, 0]), 3);
    }
}

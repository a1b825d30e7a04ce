//! Regular expressions in the dialect of Go's `regexp` (RE2): for a whole text, `^(?s:PATTERN)$`, or within one ([`SearchPattern`]).
//!
//! 1. `parse` reads the pattern, refuses what Go refuses, with Go's messages, and gives the syntax that Rust's engine
//!    compiles.
//! 2. `shape` recognises patterns that need no engine: a few literals, literals with anything between, and a long `list` of those.
//! 3. `regex-automata` compiles the rest. Matching is linear in the text; the compiled form has a limit, and `cache` keeps it.
//!
//! Differences from Go: large character classes count with their size in this engine, so a pattern of thousands
//! of `\pL` is too large; so is one with very many groups, when they may be asked for;
//! and the tables are those of a newer Unicode.

mod cache;
mod class;
mod error;
mod escape;
mod fold;
mod group;
mod list;
mod measure;
mod parse;
mod search;
mod shape;
mod template;

use std::fmt;
use std::sync::Arc;

use regex_automata::meta::Regex;
use regex_automata::nfa::thompson::{NFA, WhichCaptures};
use regex_syntax::hir::{Hir, Look};

pub use self::error::{PatternErrorKind, RegexpError};
use self::parse::PatternFlags;
pub use self::search::SearchPattern;
use self::shape::PatternShape;
pub use self::template::RegexpMatch;

/// How much memory one compiled pattern may take; a larger one is refused as too large.
const COMPILED_BYTES_MAX: usize = 10 << 20;
/// Maximum memory per thread for a pattern's lazily built automaton.
const CACHE_BYTES_MAX: usize = 2 << 20;
/// Maximum of a pattern's groups times its states. A search keeps 32 bytes for each pair, so this is 64 MiB per thread.
const GROUP_STATES_MAX: usize = 1 << 21;

/// Returns a pattern that matches this text and nothing else. Notifications show it, so it is exactly Go's
/// `regexp.QuoteMeta`; `regex_syntax::escape` also escapes `-`, `#`, `&` and `~`.
pub fn escape(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for c in text.chars() {
        if r"\.+*?()|[]{}^$".contains(c) {
            escaped.push('\\');
        }
        escaped.push(c);
    }
    escaped
}

/// A compiled pattern. Clones share it.
#[derive(Clone)]
pub struct Regexp(Arc<RegexpInner>);

struct RegexpInner {
    source: Box<str>,
    shape: PatternShape,
    /// Literal text at the start of every match.
    prefix: String,
    /// `None` if the shape decides every match and groups are not needed.
    program: Option<Regex>,
    /// Names of the groups, by number.
    names: Vec<Option<String>>,
}

/// Returns whether patterns, or queries with patterns, may take too long to compile on an async thread.
///
/// They do if they are long together, or may compile to much more than their text: by counted repetitions, Unicode classes,
/// flags that fold case, or escapes that hide one of these in a query's string.
pub fn may_compile_slowly<'a>(texts: impl IntoIterator<Item = &'a str>) -> bool {
    const QUICK_BYTES_MAX: usize = 4096;
    let grows = |pair: &[u8]| {
        matches!(
            pair,
            [b'{', b'0'..=b'9'] | [b'(', b'?'] | [b'\\', b'p' | b'P' | b'x' | b'u' | b'U' | b'0' | b'1']
        )
    };
    let mut bytes = 0;
    texts.into_iter().any(|text| {
        bytes += text.len();
        bytes > QUICK_BYTES_MAX || text.as_bytes().windows(2).any(grows)
    })
}

impl Regexp {
    /// Compiles a pattern whose groups may be asked for.
    ///
    /// # Errors
    /// [`RegexpError`] with Go's message.
    pub fn new(pattern: &str) -> Result<Self, RegexpError> {
        Self::build(pattern, true)
    }

    /// Compiles a pattern that is only to be matched; [`Regexp::captures`] finds nothing.
    ///
    /// # Errors
    /// [`RegexpError`] with Go's message.
    pub fn for_matching(pattern: &str) -> Result<Self, RegexpError> {
        Self::build(pattern, false)
    }

    fn build(pattern: &str, with_groups: bool) -> Result<Self, RegexpError> {
        let parsed = parse::parse(pattern, PatternFlags::WHOLE)?;
        let shape = PatternShape::from_hir(&parsed.hir, pattern.len());
        let prefix = shape::prefix(&parsed.hir);
        let names = if with_groups { parsed.names } else { Vec::new() };
        let program =
            if with_groups || !shape.is_complete() {
                let anchored = Hir::concat(vec![Hir::look(Look::Start), parsed.hir, Hir::look(Look::End)]);
                let program = cache::get_or_compile(pattern, names.len(), || compile(&anchored, names.len()));
                Some(program.ok_or_else(|| RegexpError {
                    kind: PatternErrorKind::TooLarge,
                    part: pattern.to_owned(),
                })?)
            } else {
                None
            };
        Ok(Self(Arc::new(RegexpInner { source: pattern.into(), shape, prefix, program, names })))
    }

    /// Returns the pattern as written.
    pub fn as_str(&self) -> &str {
        &self.0.source
    }

    /// Returns whether the whole text matches.
    pub fn is_match(&self, text: &str) -> bool {
        let inner = &*self.0;
        let engine = || inner.program.as_ref().is_some_and(|program| program.is_match(text));
        match inner.shape.matches(text) {
            Some(known) => known,
            None => text.starts_with(&inner.prefix) && engine(),
        }
    }

    /// Matches the whole text; the result fills templates.
    pub fn captures<'t>(&'t self, text: &'t str) -> Option<RegexpMatch<'t>> {
        let program = self.0.program.as_ref()?;
        let mut captures = program.create_captures();
        program.captures(text, &mut captures);
        captures.is_match().then(|| RegexpMatch::new(text, captures, &self.0.names))
    }

    /// Returns all texts that match, sorted and each once, when they are few enough to be looked up one by one.
    pub fn set_matches(&self) -> Option<&[String]> {
        match &self.0.shape {
            PatternShape::Set(set) => Some(set),
            _ => None,
        }
    }

    /// Returns about how many bytes the compiled pattern takes.
    pub fn size_bytes(&self) -> usize {
        let RegexpInner { source, shape, prefix, program, .. } = &*self.0;
        let program = program.as_ref().map_or(0, Regex::memory_usage);
        size_of::<RegexpInner>() + source.len() + prefix.len() + shape.size_bytes() + program
    }

    /// Returns the prefix of every match; may be empty.
    pub fn prefix(&self) -> &str {
        &self.0.prefix
    }
}

/// Compiles a pattern, unless it is too large. `groups` is the number of its groups, or 0 to leave them all out.
fn compile(hir: &Hir, groups: usize) -> Option<Regex> {
    // A group under `{0}` has no states, but templates still search its name.
    if groups > 0 && groups.saturating_mul(count_states(hir)?.max(groups)) > GROUP_STATES_MAX {
        return None;
    }
    let config = Regex::config()
        .which_captures(if groups > 0 { WhichCaptures::All } else { WhichCaptures::Implicit })
        .nfa_size_limit(Some(COMPILED_BYTES_MAX))
        .hybrid_cache_capacity(CACHE_BYTES_MAX)
        .utf8_empty(true);
    // A parsed pattern can only fail to compile because of its size.
    Regex::builder().configure(config).build_from_hir(hir).ok()
}

/// Returns how many states a pattern compiles to, which [`Regex`] does not tell; `None` when it is too large.
fn count_states(hir: &Hir) -> Option<usize> {
    let config = NFA::config().nfa_size_limit(Some(COMPILED_BYTES_MAX));
    let automaton = NFA::compiler().configure(config).build_from_hir(hir).ok()?;
    Some(automaton.states().len())
}

impl PartialEq for Regexp {
    fn eq(&self, other: &Self) -> bool {
        self.0.source == other.0.source
    }
}

impl Eq for Regexp {}

impl fmt::Debug for Regexp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.0.source, f)
    }
}

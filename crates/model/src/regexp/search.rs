//! Patterns that are looked for within a text, as Go's `MatchString` and `ReplaceAllString` do.

use regex_automata::meta::Regex;

use super::parse::{PatternFlags, parse};
use super::template::RegexpMatch;
use super::{PatternFault, RegexpError, compile};

/// A compiled pattern that may match any part of a text.
pub struct SearchPattern {
    program: Regex,
    /// Names of the groups, by number.
    names: Vec<Option<String>>,
}

impl SearchPattern {
    /// Compiles a pattern.
    ///
    /// # Errors
    /// [`RegexpError`] with Go's message.
    pub fn new(pattern: &str) -> Result<Self, RegexpError> {
        let parsed = parse(pattern, PatternFlags::WITHIN)?;
        let too_large = || RegexpError { fault: PatternFault::TooLarge, part: pattern.to_owned() };
        let program = compile(&parsed.hir, parsed.names.len()).ok_or_else(too_large)?;
        Ok(Self { program, names: parsed.names })
    }

    /// Returns whether a part of the text matches.
    pub fn is_match(&self, text: &str) -> bool {
        self.program.is_match(text)
    }

    /// Replaces each match by a template ([`RegexpMatch::expand`]); returns `None` when the result would be longer than this.
    pub fn replace_all(&self, text: &str, template: &str, bytes_max: usize) -> Option<String> {
        let mut replaced = String::new();
        let mut copied = 0;
        for captures in self.program.captures_iter(text) {
            let span = captures.get_match().expect("an iterator gives matches only").range();
            replaced.push_str(&text[copied..span.start]);
            let found = RegexpMatch::new(text, captures, &self.names);
            if replaced.len().saturating_add(found.expanded_bytes(template)) > bytes_max {
                return None;
            }
            replaced.push_str(&found.expand(template));
            copied = span.end;
        }
        replaced.push_str(&text[copied..]);
        (replaced.len() <= bytes_max).then_some(replaced)
    }
}

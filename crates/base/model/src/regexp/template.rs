//! Expands `$1`, `$name`, `${name}` and `$$` in templates, like Go's `regexp.Expand`.
//!
//! A name is the longest run of letters, digits and underscores, so `$1x` names the group `1x`; an unknown name
//! expands to nothing, and a dollar sign before anything else stands for itself.

use regex_automata::util::captures::Captures;

use crate::unicode::is_letter_or_digit;

/// Group numbers from this value on count as names.
const GROUP_NUMBER_MAX: usize = 100_000_000;

/// A match of a pattern, with its groups.
pub struct RegexpMatch<'t> {
    text: &'t str,
    captures: Captures,
    names: &'t [Option<String>],
}

impl<'t> RegexpMatch<'t> {
    pub(super) fn new(text: &'t str, captures: Captures, names: &'t [Option<String>]) -> Self {
        Self { text, captures, names }
    }

    /// Fills a template. The result may be as long as the text times the template: see [`RegexpMatch::expanded_bytes`].
    pub fn expand(&self, template: &str) -> String {
        let mut expanded = String::new();
        self.for_each_piece(template, |piece| expanded.push_str(piece));
        expanded
    }

    /// Returns the length of what [`RegexpMatch::expand`] would return, without allocating it.
    pub fn expanded_bytes(&self, template: &str) -> usize {
        let mut bytes: usize = 0;
        self.for_each_piece(template, |piece| bytes = bytes.saturating_add(piece.len()));
        bytes
    }

    fn for_each_piece(&self, template: &str, mut visit: impl FnMut(&str)) {
        let mut rest = template;
        while let Some(dollar) = rest.find('$') {
            visit(&rest[..dollar]);
            rest = &rest[dollar + 1..];
            if let Some(after) = rest.strip_prefix('$') {
                visit("$");
                rest = after;
            } else if let Some((name, length)) = group_name(rest) {
                visit(self.group(name));
                rest = &rest[length..];
            } else {
                visit("$");
            }
        }
        visit(rest);
    }

    /// Returns the text of a group, or of the first of several with one name that took part in the match.
    fn group(&self, name: &str) -> &'t str {
        let span = match group_number(name) {
            Some(number) => self.captures.get_group(number),
            None => {
                let numbers = self.names.iter().zip(1..).filter(|(known, _)| known.as_deref() == Some(name));
                let mut spans = numbers.filter_map(|(_, number)| self.captures.get_group(number));
                spans.next()
            }
        };
        span.map_or("", |span| &self.text[span.range()])
    }
}

/// Parses a name as a group number: digits without a leading zero.
fn group_number(name: &str) -> Option<usize> {
    let plain = name == "0" || !name.starts_with('0');
    let digits = plain && name.bytes().all(|byte| byte.is_ascii_digit());
    name.parse().ok().filter(|number| digits && *number < GROUP_NUMBER_MAX)
}

/// Returns the group that a template names right after a dollar sign, and how many bytes the reference takes.
fn group_name(text: &str) -> Option<(&str, usize)> {
    let braced = text.strip_prefix('{');
    let body = braced.unwrap_or(text);
    let length = body.find(|c: char| !(c == '_' || is_letter_or_digit(c))).unwrap_or(body.len());
    if length == 0 || (braced.is_some() && !body[length..].starts_with('}')) {
        return None;
    }
    Some((&body[..length], length + if braced.is_some() { 2 } else { 0 }))
}

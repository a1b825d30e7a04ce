//! The parser: text in Go's dialect to the form that `regex-automata` compiles.
//!
//! One pass over the text with a stack of finished parts, as Go's own parser works, so that errors come in the same order
//! and name the same part of the text. No recursion: the depth of a pattern is a number that is checked.

use regex_syntax::hir::{Capture, ClassUnicode, ClassUnicodeRange, Hir, Look, Repetition};

use super::error::{PatternErrorKind, RegexpError};
use super::fold::fold;
use super::measure::{CLASS_RANGES_MAX, COPIES_MAX, PartKind, PatternSize, REPEAT_MAX, width};

/// Flags that `(?ismU)` changes.
#[derive(Clone, Copy, Debug)]
pub(super) struct PatternFlags {
    /// Ignore case (`i`).
    pub(super) fold_case: bool,
    /// `^` and `$` match at lines (`m`).
    pub(super) multi_line: bool,
    /// `.` matches a newline (`s`).
    pub(super) dot_newline: bool,
    /// Swap greedy and lazy repetition (`U`).
    pub(super) lazy: bool,
}

impl PatternFlags {
    /// Flags of matchers and relabelling, where `.` also matches a newline.
    pub(super) const WHOLE: Self =
        Self { fold_case: false, multi_line: false, dot_newline: true, lazy: false };
    /// Go's default flags, for patterns searched within a text.
    pub(super) const WITHIN: Self = Self { dot_newline: false, ..Self::WHOLE };
}

/// An element of the parser's stack.
enum StackItem {
    /// A single character, kept separate so that neighbours become one literal.
    Char(char),
    Part(Hir, PatternSize),
    /// `(`: the flags outside, and the number of the group.
    Open(PatternFlags, Option<u32>),
    /// A bar between alternatives.
    Bar,
}

/// A parsed pattern and its group names.
pub(super) struct ParsedPattern {
    pub(super) hir: Hir,
    /// Names of the groups, by number, without the group of the whole match.
    pub(super) names: Vec<Option<String>>,
}

/// State of the parser.
pub(super) struct PatternParser<'p> {
    pattern: &'p str,
    /// Part of the pattern that is not parsed yet.
    pub(super) rest: &'p str,
    pub(super) flags: PatternFlags,
    /// Length of the pattern from its last `:]` on.
    pub(super) last_name_end: Option<usize>,
    stack: Vec<StackItem>,
    names: Vec<Option<String>>,
    class_ranges: usize,
    /// Sum of the widths of the groups without a number that joined several parts.
    copied: usize,
}

/// Parses a pattern that begins with these flags.
pub(super) fn parse(pattern: &str, flags: PatternFlags) -> Result<ParsedPattern, RegexpError> {
    let mut parser = PatternParser {
        pattern,
        rest: pattern,
        flags,
        last_name_end: pattern.rfind(":]").map(|at| pattern.len() - at),
        stack: Vec::new(),
        names: Vec::new(),
        class_ranges: 0,
        copied: 0,
    };
    // The text from the last repetition on, when the part before ended with one.
    let mut repetition: Option<&str> = None;
    while let Some(first) = parser.peek() {
        repetition = parser.step(first, repetition)?;
    }
    let (hir, measure) = parser.alternatives();
    parser.push(hir, measure)?;
    if parser.stack.len() > 1 {
        return Err(parser.error(PatternErrorKind::MissingParen, pattern));
    }
    if measure.anchored().is_too_deep() {
        return Err(parser.error(PatternErrorKind::NestingDepth, &format!("^(?s:{pattern})$")));
    }
    match parser.stack.pop() {
        Some(StackItem::Part(hir, _)) => Ok(ParsedPattern { hir, names: parser.names }),
        _ => unreachable!("a part was pushed"),
    }
}

impl<'p> PatternParser<'p> {
    pub(super) fn error(&self, kind: PatternErrorKind, part: &str) -> RegexpError {
        RegexpError { kind, part: part.to_owned() }
    }

    pub(super) fn peek(&self) -> Option<char> {
        self.rest.chars().next()
    }

    /// Consumes the next character.
    pub(super) fn bump(&mut self) -> Option<char> {
        let mut chars = self.rest.chars();
        let next = chars.next();
        self.rest = chars.as_str();
        next
    }

    /// Returns the text read since `start`, an earlier value of `rest`.
    pub(super) fn since(&self, start: &'p str) -> &'p str {
        &start[..start.len() - self.rest.len()]
    }

    /// Reads one element; returns the text from it on when it was a repetition.
    fn step(&mut self, first: char, repetition: Option<&'p str>) -> Result<Option<&'p str>, RegexpError> {
        let start = self.rest;
        match first {
            '(' if start.starts_with("(?") => self.perl_group()?,
            '(' => {
                self.bump();
                self.open(Some(None));
            }
            '|' => {
                self.bump();
                let (hir, measure) = self.sequence();
                self.push(hir, measure)?;
                self.stack.push(StackItem::Bar);
            }
            ')' => self.close()?,
            '^' => self.push_assertion(if self.flags.multi_line { Look::StartLF } else { Look::Start }, 1)?,
            '$' => self.push_assertion(if self.flags.multi_line { Look::EndLF } else { Look::End }, 1)?,
            '.' => {
                self.bump();
                let excluded = (!self.flags.dot_newline).then(|| ClassUnicodeRange::new('\n', '\n'));
                let mut class = ClassUnicode::new(excluded);
                class.negate();
                self.push_class(class)?;
            }
            '[' => self.bracket_class()?,
            '*' | '+' | '?' => {
                self.bump();
                let (least, most) = match first {
                    '*' => (0, None),
                    '+' => (1, None),
                    _ => (0, Some(1)),
                };
                self.repeat(start, repetition, least, most, |measure| measure.starred(first == '*'))?;
                return Ok(Some(start));
            }
            '{' => match self.counts() {
                Some((least, most)) => {
                    let (least, most) = self.checked_counts(start, least, most)?;
                    self.repeat(start, repetition, least, most, |measure| measure.repeated(least, most))?;
                    return Ok(Some(start));
                }
                None => {
                    self.bump();
                    self.char('{')?;
                }
            },
            '\\' => self.backslash()?,
            other => {
                self.bump();
                self.char(other)?;
            }
        }
        Ok(None)
    }

    /// Pushes a character; under `i`, with all its case variants.
    pub(super) fn char(&mut self, c: char) -> Result<(), RegexpError> {
        if self.flags.fold_case {
            let mut class = ClassUnicode::new([ClassUnicodeRange::new(c, c)]);
            fold(&mut class);
            if class.ranges().len() > 1 || class.ranges()[0].len() > 1 {
                return self.push_class(class);
            }
        }
        self.stack.push(StackItem::Char(c));
        Ok(())
    }

    pub(super) fn push_class(&mut self, class: ClassUnicode) -> Result<(), RegexpError> {
        self.class_ranges += class.ranges().len();
        if self.class_ranges > CLASS_RANGES_MAX {
            return Err(self.error(PatternErrorKind::TooLarge, self.pattern));
        }
        let hir = Hir::class(regex_syntax::hir::Class::Unicode(class));
        self.push(hir, PatternSize::ATOM)
    }

    /// Pushes an anchor or boundary assertion that is `length` bytes long in the pattern.
    pub(super) fn push_assertion(&mut self, look: Look, length: usize) -> Result<(), RegexpError> {
        self.rest = &self.rest[length..];
        self.push(Hir::look(look), PatternSize::ATOM)
    }

    fn push(&mut self, hir: Hir, measure: PatternSize) -> Result<(), RegexpError> {
        if measure.is_too_large() {
            return Err(self.error(PatternErrorKind::TooLarge, self.pattern));
        }
        if measure.is_too_deep() {
            return Err(self.error(PatternErrorKind::NestingDepth, self.pattern));
        }
        self.stack.push(StackItem::Part(hir, measure));
        Ok(())
    }

    /// Opens a group: one without number, or a numbered one with or without a name.
    pub(super) fn open(&mut self, group: Option<Option<&str>>) {
        let number = group.map(|name| {
            self.names.push(name.map(str::to_owned));
            self.names.len() as u32
        });
        self.stack.push(StackItem::Open(self.flags, number));
    }

    fn close(&mut self) -> Result<(), RegexpError> {
        self.bump();
        let has_one_part = matches!(self.stack.as_slice(), [.., StackItem::Open(..), _]);
        let (hir, measure) = self.alternatives();
        let Some(StackItem::Open(flags, number)) = self.stack.pop() else {
            return Err(self.error(PatternErrorKind::UnexpectedParen, self.pattern));
        };
        self.flags = flags;
        match number {
            None if has_one_part => self.push(hir, measure),
            None => {
                self.copied += width(&hir);
                if self.copied > COPIES_MAX * (self.pattern.len() + self.class_ranges) {
                    return Err(self.error(PatternErrorKind::NestingDepth, self.pattern));
                }
                self.push(hir, measure)
            }
            Some(index) => {
                let group = Hir::capture(Capture { index, name: None, sub: Box::new(hir) });
                self.push(group, measure.captured())
            }
        }
    }

    /// Pops everything above the last `(` or `|` as one sequence.
    fn sequence(&mut self) -> (Hir, PatternSize) {
        let is_mark = |item: &StackItem| matches!(item, StackItem::Open(..) | StackItem::Bar);
        let from = self.stack.iter().rposition(is_mark).map_or(0, |mark| mark + 1);
        let mut parts = Vec::new();
        let mut measures = Vec::new();
        let mut text = String::new();
        let literal = |text: &mut String, parts: &mut Vec<Hir>, measures: &mut Vec<PatternSize>| {
            if !text.is_empty() {
                measures.push(PatternSize::literal(text.chars().count()));
                parts.push(Hir::literal(std::mem::take(text).into_bytes()));
            }
        };
        for item in self.stack.drain(from..) {
            match item {
                StackItem::Char(c) => text.push(c),
                StackItem::Part(hir, measure) => {
                    literal(&mut text, &mut parts, &mut measures);
                    parts.push(hir);
                    measures.push(measure);
                }
                StackItem::Open(..) | StackItem::Bar => {
                    unreachable!("the search stopped at the last of them")
                }
            }
        }
        literal(&mut text, &mut parts, &mut measures);
        match measures.as_slice() {
            [] => (Hir::empty(), PatternSize::ATOM),
            [one] => (parts.pop().expect("there is one part for each measure"), *one),
            _ => (Hir::concat(parts), PatternSize::from_parts(PartKind::Sequence, &measures)),
        }
    }

    /// Pops everything above the last `(` as alternatives.
    fn alternatives(&mut self) -> (Hir, PatternSize) {
        let (hir, measure) = self.sequence();
        let mut parts = vec![hir];
        let mut measures = vec![measure];
        while matches!(self.stack.last(), Some(StackItem::Bar)) {
            self.stack.pop();
            let Some(StackItem::Part(hir, measure)) = self.stack.pop() else {
                unreachable!("a sequence is pushed before each bar")
            };
            parts.push(hir);
            measures.push(measure);
        }
        if parts.len() == 1 {
            return (parts.pop().expect("there is one"), measure);
        }
        parts.reverse();
        (Hir::alternation(parts), PatternSize::from_parts(PartKind::Alternatives, &measures))
    }

    /// Repeats the last part. `start` is the text from the operator on, `repetition` the text from the operator just
    /// before it.
    fn repeat(
        &mut self,
        start: &'p str,
        repetition: Option<&'p str>,
        least: u32,
        most: Option<u32>,
        measured: impl Fn(PatternSize) -> PatternSize,
    ) -> Result<(), RegexpError> {
        let lazy = self.rest.starts_with('?');
        if lazy {
            self.bump();
        }
        if let Some(before) = repetition {
            return Err(self.error(PatternErrorKind::NestedRepetition, self.since(before)));
        }
        let (sub, measure) = match self.stack.pop() {
            Some(StackItem::Char(c)) => (Hir::literal(c.to_string().into_bytes()), PatternSize::ATOM),
            Some(StackItem::Part(hir, measure)) => (hir, measure),
            _ => return Err(self.error(PatternErrorKind::MissingRepeatArgument, self.since(start))),
        };
        let greedy = lazy == self.flags.lazy;
        let measure = measured(measure);
        self.push(
            Hir::repetition(Repetition { min: least, max: most, greedy, sub: Box::new(sub) }),
            measure,
        )?;
        if start.starts_with('{') && (least >= 2 || most >= Some(2)) && measure.repeats_too_often() {
            return Err(self.error(PatternErrorKind::RepeatCount, self.since(start)));
        }
        Ok(())
    }

    /// Reads `{least}`, `{least,}` or `{least,most}`; nothing when the text is none of these, and a brace then stands for
    /// itself.
    fn counts(&mut self) -> Option<(u64, Option<u64>)> {
        let body = self.rest.strip_prefix('{')?;
        let (least, after) = number(body)?;
        let (most, after) = match after.strip_prefix(',') {
            None => (Some(least), after),
            Some(after) if after.starts_with('}') => (None, after),
            Some(after) => number(after).map(|(most, after)| (Some(most), after))?,
        };
        self.rest = after.strip_prefix('}')?;
        Some((least, most))
    }

    fn checked_counts(
        &self,
        start: &'p str,
        least: u64,
        most: Option<u64>,
    ) -> Result<(u32, Option<u32>), RegexpError> {
        let max = u64::from(REPEAT_MAX);
        if least > max || most.is_some_and(|most| most > max || most < least) {
            return Err(self.error(PatternErrorKind::RepeatCount, self.since(start)));
        }
        Ok((least as u32, most.map(|most| most as u32)))
    }
}

/// Reads a number without leading zeros; a number that overflows stays above every limit.
fn number(text: &str) -> Option<(u64, &str)> {
    let length = text.bytes().take_while(u8::is_ascii_digit).count();
    let (digits, rest) = text.split_at(length);
    if digits.is_empty() || (length > 1 && digits.starts_with('0')) {
        return None;
    }
    Some((digits.parse().unwrap_or(u64::MAX), rest))
}

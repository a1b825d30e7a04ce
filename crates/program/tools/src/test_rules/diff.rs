//! Missing and unexpected alerts, in colours: the output of `--diff`.
//!
//! Alerts are compared as JSON, position by position (Source: `github.com/nsf/jsondiff` with its options for consoles).

use std::collections::{BTreeMap, BTreeSet};

use model::labels::quote;

use super::displayed::DisplayedAlert;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum DiffColour {
    None,
    Added,
    Removed,
    Changed,
}

impl DiffColour {
    fn begin(self) -> &'static str {
        match self {
            Self::None => "",
            Self::Added => "\x1b[0;32m",
            Self::Removed => "\x1b[0;31m",
            Self::Changed => "\x1b[0;33m",
        }
    }

    fn end(self) -> &'static str {
        if self == Self::None { "" } else { "\x1b[0m" }
    }
}

/// Returns how alerts differ from those expected; `None` when they do not.
pub(super) fn alerts(expected: &[DisplayedAlert], got: &[DisplayedAlert]) -> Option<String> {
    let mut page = DiffPage::default();
    // An empty list is shown as one empty alert.
    let or_empty = |alerts: &[DisplayedAlert]| {
        if alerts.is_empty() { vec![DisplayedAlert::default()] } else { alerts.to_vec() }
    };
    let expected = or_empty(expected);
    let got = or_empty(got);
    let count = expected.len().max(got.len());
    page.open("[");
    for index in 0..count {
        match (expected.get(index), got.get(index)) {
            (Some(expected), Some(got)) => page.alert(expected, got),
            (Some(missing), None) => page.coloured(DiffColour::Removed, |page| page.whole(missing)),
            (None, Some(extra)) => page.coloured(DiffColour::Added, |page| page.whole(extra)),
            (None, None) => {}
        }
        page.next(index + 1 == count);
    }
    page.text.push(']');
    page.differs.then_some(page.text)
}

#[derive(Default)]
struct DiffPage {
    text: String,
    depth: usize,
    colour: Option<DiffColour>,
    differs: bool,
}

impl DiffPage {
    fn open(&mut self, bracket: &str) {
        self.depth += 1;
        self.line(bracket);
    }

    /// Ends an item: with a comma, or for the last one with less indentation.
    fn next(&mut self, is_last: bool) {
        if is_last {
            self.depth -= 1;
        }
        self.line(if is_last { "" } else { "," });
    }

    /// Ends a line; colours do not reach over its end.
    fn line(&mut self, end: &str) {
        let colour = self.colour.unwrap_or(DiffColour::None);
        self.text.push_str(end);
        self.text.push_str(colour.end());
        self.text.push('\n');
        self.text.push_str(&"    ".repeat(self.depth));
        self.text.push_str(colour.begin());
    }

    fn coloured(&mut self, colour: DiffColour, write: impl FnOnce(&mut Self)) {
        self.differs = true;
        self.colour = Some(colour);
        self.text.push_str(colour.begin());
        write(self);
        self.text.push_str(colour.end());
        self.colour = None;
    }

    fn alert(&mut self, expected: &DisplayedAlert, got: &DisplayedAlert) {
        self.open("{");
        self.text.push_str("\"Annotations\": ");
        self.texts(&expected.annotations, &got.annotations);
        self.next(false);
        self.text.push_str("\"Labels\": ");
        self.texts(&expected.labels, &got.labels);
        self.next(true);
        self.text.push('}');
    }

    fn texts(&mut self, expected: &BTreeMap<String, String>, got: &BTreeMap<String, String>) {
        let names: BTreeSet<&String> = expected.keys().chain(got.keys()).collect();
        if names.is_empty() {
            self.text.push_str("{}");
            return;
        }
        self.open("{");
        for (index, name) in names.iter().enumerate() {
            let key = format!("{}: ", quote(name));
            match (expected.get(*name), got.get(*name)) {
                (Some(a), Some(b)) if a == b => self.text.push_str(&format!("{key}{}", quote(a))),
                (Some(a), Some(b)) => {
                    self.text.push_str(&key);
                    let change = format!("{} => {}", quote(a), quote(b));
                    self.coloured(DiffColour::Changed, |page| page.text.push_str(&change));
                }
                (a, b) => {
                    let colour = if a.is_some() { DiffColour::Removed } else { DiffColour::Added };
                    let text = format!("{key}{}", quote(a.or(b).map_or("", |text| text)));
                    self.coloured(colour, |page| page.text.push_str(&text));
                }
            }
            self.next(index + 1 == names.len());
        }
        self.text.push('}');
    }

    fn whole(&mut self, alert: &DisplayedAlert) {
        self.open("{");
        for (index, (name, texts)) in
            [("Annotations", &alert.annotations), ("Labels", &alert.labels)].iter().enumerate()
        {
            self.text.push_str(&format!("\"{name}\": {{"));
            if !texts.is_empty() {
                self.open("");
            }
            for (position, (name, text)) in texts.iter().enumerate() {
                self.text.push_str(&format!("{}: {}", quote(name), quote(text)));
                self.next(position + 1 == texts.len());
            }
            self.text.push('}');
            self.next(index == 1);
        }
        self.text.push('}');
    }
}

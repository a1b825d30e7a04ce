//! Writes YAML in the block style, mappings in the order given.

use crate::alertmanager::YamlTree;

/// A YAML value to be written.
pub(super) enum YamlOutput {
    Scalar(String),
    List(Vec<YamlOutput>),
    Map(Vec<(String, YamlOutput)>),
}

impl YamlOutput {
    /// Creates a value that is written verbatim.
    pub(super) fn scalar(written: &str) -> Self {
        Self::Scalar(written.to_owned())
    }

    /// Creates a text, which is quoted unless it is a plain word.
    pub(super) fn text(text: &str) -> Self {
        let is_word = text.starts_with(|c: char| c.is_ascii_alphabetic())
            && text.bytes().all(|b| b.is_ascii_alphanumeric() || b"_-./@".contains(&b))
            && !["true", "false", "null", "yes", "no", "on", "off", "y", "n"]
                .contains(&&*text.to_lowercase());
        Self::Scalar(if is_word { text.to_owned() } else { quoted(text) })
    }

    /// Appends the value, whose lines begin with `indentation` spaces.
    pub(super) fn write(&self, indentation: usize, out: &mut String) {
        match self {
            Self::Scalar(text) => {
                out.push_str(text);
                out.push('\n');
            }
            Self::List(items) => {
                for item in items {
                    out.push_str(&" ".repeat(indentation));
                    out.push_str("- ");
                    let mut written = String::new();
                    item.write(indentation + 2, &mut written);
                    out.push_str(written.trim_start());
                }
            }
            Self::Map(entries) => {
                for (key, value) in entries {
                    out.push_str(&" ".repeat(indentation));
                    if let Self::Scalar(key) = Self::text(key) {
                        out.push_str(&key);
                    }
                    out.push(':');
                    match value {
                        Self::Scalar(_) => out.push(' '),
                        Self::List(items) if items.is_empty() => out.push_str(" []"),
                        Self::Map(entries) if entries.is_empty() => out.push_str(" {}"),
                        _ => {}
                    }
                    if !matches!(value, Self::Scalar(_)) {
                        out.push('\n');
                    }
                    let depth = if matches!(value, Self::Map(_)) { 2 } else { 0 };
                    value.write(indentation + depth, out);
                }
            }
        }
    }
}

impl From<&YamlTree> for YamlOutput {
    fn from(tree: &YamlTree) -> Self {
        match tree {
            YamlTree::Null => Self::scalar("null"),
            YamlTree::Bool(value) => Self::Scalar(value.to_string()),
            YamlTree::Integer(value) => Self::Scalar(value.to_string()),
            YamlTree::Float(value) => Self::Scalar(value.to_string()),
            YamlTree::Text(text) => Self::text(text),
            YamlTree::List(items) => Self::List(items.iter().map(Self::from).collect()),
            YamlTree::Map(entries) => {
                Self::Map(entries.iter().map(|(key, value)| (key.clone(), Self::from(value))).collect())
            }
        }
    }
}

/// Writes a text in double quotes, in which all characters can be escaped.
fn quoted(text: &str) -> String {
    let mut quoted = String::from("\"");
    for c in text.chars() {
        match c {
            '"' => quoted.push_str("\\\""),
            '\\' => quoted.push_str("\\\\"),
            '\n' => quoted.push_str("\\n"),
            c if c.is_control() || ('\u{2028}'..='\u{2029}').contains(&c) || c == '\u{feff}' => {
                quoted.push_str(&format!("\\u{:04x}", c as u32));
            }
            c => quoted.push(c),
        }
    }
    quoted + "\""
}

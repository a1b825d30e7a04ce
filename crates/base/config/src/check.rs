//! Collects errors with their key paths while raw structs are converted to validated ones.

use model::{ErrorCause, ErrorReason};
use serde_saphyr::Spanned;

use crate::Secret;
use crate::error::{ConfigError, KeyError, TextPosition};
use crate::nearest::nearest;
use crate::schema::OpaqueValue;
use crate::secrets::hide_in_message;
use crate::units::parse_size_bytes;

/// Text with its position in the file.
pub type SpannedText = Spanned<String>;

/// The type of every key whose value must not be shown.
pub type SecretText = Spanned<Secret>;

/// A key that its section does not know.
#[derive(Clone, Debug)]
pub struct UnknownKey {
    pub(crate) text: SpannedText,
    pub(crate) has_value: bool,
}

/// Returns a text unless it is blank.
pub fn given(text: Option<SpannedText>) -> Option<String> {
    text.map(|text| text.value).filter(|text| !text.is_empty())
}

/// Returns the texts of a list without their positions.
pub fn texts(list: Option<Vec<SpannedText>>) -> Vec<String> {
    list.into_iter().flatten().map(|text| text.value).collect()
}

/// Path of the key that is being checked.
#[derive(Clone, Debug)]
pub struct KeyPath(String);

impl std::fmt::Display for KeyPath {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0)
    }
}

impl KeyPath {
    /// Returns the path of the whole file.
    pub fn root() -> Self {
        Self(String::new())
    }

    /// Returns the path of a key in this section.
    pub fn key(&self, key: &str) -> Self {
        Self(if self.0.is_empty() { key.to_owned() } else { format!("{}.{key}", self.0) })
    }

    /// Returns the path of an item in this list.
    pub fn index(&self, index: usize) -> Self {
        Self(format!("{}[{index}]", self.0))
    }
}

/// The errors and warnings found so far.
#[derive(Debug, Default)]
pub struct ConfigErrors {
    /// Whether unknown keys are ignored.
    ignores_unknown_keys: bool,
    /// How many lines of the file precede the document that is checked.
    lines_before: u64,
    errors: Vec<KeyError>,
    warnings: Vec<String>,
}

impl ConfigErrors {
    /// Creates a collector that ignores unknown keys, for a file that may have keys for other programs.
    pub(crate) fn ignoring_unknown_keys() -> Self {
        Self { ignores_unknown_keys: true, ..Self::default() }
    }

    /// Creates a collector for a document that begins after some lines of its file.
    pub(crate) fn below(lines_before: u64) -> Self {
        Self { lines_before, ..Self::default() }
    }

    /// Notes an error without a position in the file.
    pub fn add(&mut self, path: &KeyPath, message: impl Into<String>) {
        let message = hide_in_message(&message.into());
        self.errors.push(KeyError { path: path.0.clone(), position: None, message: message.into() });
    }

    /// Notes an error of a value.
    pub fn at<T>(&mut self, path: &KeyPath, value: &Spanned<T>, message: impl Into<String>) {
        let message: String = message.into();
        self.add_reason(path, value, message.into());
    }

    fn add_reason<T>(&mut self, path: &KeyPath, value: &Spanned<T>, message: ErrorReason) {
        let position = Some(TextPosition::from(value.referenced).below(self.lines_before));
        let shown = hide_in_message(&message.to_string());
        let message = if shown == message.to_string() { message } else { shown.into() };
        self.errors.push(KeyError { path: path.0.clone(), position, message });
    }

    /// Notes an unknown key, with the one that was probably meant.
    pub fn unknown(&mut self, path: &KeyPath, key: &UnknownKey, known: &[&'static str]) {
        if self.ignores_unknown_keys {
            return;
        }
        let UnknownKey { text: key, has_value } = key;
        // YAML takes `password:abc` for one key, and its end must not be shown.
        let name = key.value.split([':', '=']).next().unwrap_or_default();
        let message = match nearest(name, known) {
            _ if name != key.value && known.contains(&name) => {
                "a colon and a space must follow the key".to_owned()
            }
            Some(meant) => format!("unknown key, did you mean {meant:?}?"),
            // In `{password: ab,cd}`, the end of the password is such a key.
            None if !has_value => {
                let message = "unknown key without a value: remove it, or quote a value that has a comma";
                return self.at(path, key, message);
            }
            None => {
                // Prometheus's many discovery keys would make the list too long.
                let usual = known.iter().copied().filter(|known| !known.ends_with("_sd_configs"));
                format!("unknown key, expected one of {}", usual.collect::<Vec<_>>().join(", "))
            }
        };
        self.at(&path.key(name), key, message);
    }

    /// Returns the items of a list with their key paths. A blank item is an error: ignoring it would hide a mistake from the
    /// file's author.
    pub fn items<T>(
        &mut self,
        path: &KeyPath,
        list: Option<Vec<Option<T>>>,
        what: &str,
    ) -> Vec<(KeyPath, T)> {
        let mut items = Vec::new();
        for (index, item) in list.into_iter().flatten().enumerate() {
            let path = path.index(index);
            match item {
                Some(item) => items.push((path, item)),
                None => self.add(
                    &path,
                    format!("empty or null {what}: remove the dash, or write what belongs behind it"),
                ),
            }
        }
        items
    }

    /// Notes a key that Prometheus knows and Norn does not support yet, unless its value changes nothing.
    pub fn unsupported(&mut self, path: &KeyPath, key: &str, value: Option<&Spanned<OpaqueValue>>) {
        if let Some(value) = value.filter(|value| !value.value.is_harmless()) {
            self.at(&path.key(key), value, "not supported yet");
        }
    }

    /// Notes a key that is accepted without having an effect.
    pub fn ignored(&mut self, path: &KeyPath, key: &str, value: Option<&Spanned<OpaqueValue>>) {
        if let Some(value) = value.filter(|value| !value.value.is_harmless()) {
            let position = TextPosition::from(value.referenced).below(self.lines_before);
            self.warn(format!("{}: has no effect in Norn ({position})", path.key(key).0));
        }
    }

    /// Notes something that is accepted and should be logged.
    pub fn warn(&mut self, warning: impl Into<String>) {
        self.warnings.push(hide_in_message(&warning.into()));
    }

    /// Removes and returns the warnings.
    pub fn take_warnings(&mut self) -> Vec<String> {
        std::mem::take(&mut self.warnings)
    }

    /// Runs a conversion on a value that is given, and notes its error at the value.
    pub fn convert<T, E: Into<ErrorCause>>(
        &mut self,
        path: &KeyPath,
        value: Option<&SpannedText>,
        convert: impl FnOnce(&str) -> Result<T, E>,
    ) -> Option<T> {
        let value = value?;
        convert(&value.value)
            .map_err(|error| self.add_reason(path, value, ErrorReason::from_cause(error)))
            .ok()
    }

    /// Runs a conversion on a value, treating a blank one as absent.
    pub fn convert_given<T, E: Into<ErrorCause>>(
        &mut self,
        path: &KeyPath,
        value: Option<&SpannedText>,
        convert: impl FnOnce(&str) -> Result<T, E>,
    ) -> Option<T> {
        self.convert(path, value.filter(|value| !value.value.is_empty()), convert)
    }

    /// Reads a duration in milliseconds; a blank one counts as absent.
    pub fn duration(&mut self, path: &KeyPath, value: Option<&SpannedText>) -> Option<u64> {
        let parse = |text: &str| {
            model::time::parse_duration_ms(text).map_err(|error| match text.parse::<f64>() {
                Ok(_) => format!("{error}, write the unit as well, like {text}s"),
                Err(_) => format!("{error}, expected numbers with units, like 30s, 5m or 1h30m"),
            })
        };
        self.convert_given(path, value, parse)
    }

    /// Reads a size in bytes; a blank one counts as absent.
    pub fn size(&mut self, path: &KeyPath, value: Option<&SpannedText>) -> Option<u64> {
        self.convert_given(path, value, parse_size_bytes)
    }

    /// Returns the value if there is no error.
    ///
    /// # Errors
    /// [`ConfigError::Invalid`] with all errors.
    pub fn into_result<T>(self, value: T) -> Result<T, ConfigError> {
        if self.errors.is_empty() { Ok(value) } else { Err(ConfigError::Invalid(self.errors)) }
    }
}

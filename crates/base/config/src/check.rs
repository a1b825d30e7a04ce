//! Collects errors with their key paths while raw structs are converted to validated ones.

use serde_saphyr::Spanned;

use crate::error::{ConfigError, ConfigFault, TextPosition};
use crate::nearest::nearest;
use crate::raw::{OpaqueValue, name_of};
use crate::units::parse_size_bytes;

/// Text with its position in the file.
pub(crate) type SpannedText = Spanned<String>;

/// Path of the key that is being checked.
#[derive(Clone, Debug)]
pub(crate) struct KeyPath(String);

impl std::fmt::Display for KeyPath {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0)
    }
}

impl KeyPath {
    pub(crate) fn root() -> Self {
        Self(String::new())
    }

    pub(crate) fn key(&self, key: &str) -> Self {
        Self(if self.0.is_empty() { key.to_owned() } else { format!("{}.{key}", self.0) })
    }

    pub(crate) fn index(&self, index: usize) -> Self {
        Self(format!("{}[{index}]", self.0))
    }
}

/// The errors and warnings found so far.
#[derive(Debug, Default)]
pub(crate) struct ConfigFaults {
    /// Whether unknown keys are ignored.
    ignores_unknown_keys: bool,
    faults: Vec<ConfigFault>,
    warnings: Vec<String>,
}

impl ConfigFaults {
    /// Creates a collector that ignores unknown keys, for a file that may have keys for other programs.
    pub(crate) fn ignoring_unknown_keys() -> Self {
        Self { ignores_unknown_keys: true, ..Self::default() }
    }

    /// Notes a fault without a position in the file.
    pub(crate) fn add(&mut self, place: &KeyPath, message: impl Into<String>) {
        self.faults.push(ConfigFault { path: place.0.clone(), position: None, message: message.into() });
    }

    /// Notes a fault of a value.
    pub(crate) fn at<T>(&mut self, place: &KeyPath, value: &Spanned<T>, message: impl Into<String>) {
        let position = Some(TextPosition::from(value.referenced));
        self.faults.push(ConfigFault { path: place.0.clone(), position, message: message.into() });
    }

    /// Notes an unknown key, with the one that was probably meant.
    pub(crate) fn unknown(&mut self, place: &KeyPath, key: &SpannedText, known: &'static [&'static str]) {
        if self.ignores_unknown_keys {
            return;
        }
        let known: Vec<&str> = known.iter().map(|known| name_of(known)).collect();
        let message = match nearest(&key.value, &known) {
            Some(meant) => format!("unknown key, did you mean {meant:?}?"),
            None => {
                // Prometheus's many discovery keys would make the list too long.
                let usual = known.into_iter().filter(|known| !known.ends_with("_sd_configs"));
                format!("unknown key, expected one of {}", usual.collect::<Vec<_>>().join(", "))
            }
        };
        self.at(&place.key(&key.value), key, message);
    }

    /// Returns the items of a list with their key paths. A blank item is a fault: ignoring it would hide a mistake from the
    /// file's author.
    pub(crate) fn items<T>(
        &mut self,
        place: &KeyPath,
        list: Option<Vec<Option<T>>>,
        what: &str,
    ) -> Vec<(KeyPath, T)> {
        let mut items = Vec::new();
        for (index, item) in list.into_iter().flatten().enumerate() {
            let place = place.index(index);
            match item {
                Some(item) => items.push((place, item)),
                None => self.add(
                    &place,
                    format!("empty or null {what}: remove the dash, or write what belongs behind it"),
                ),
            }
        }
        items
    }

    /// Notes a key that Prometheus knows and Norn does not support yet, unless its value changes nothing.
    pub(crate) fn unsupported(&mut self, place: &KeyPath, key: &str, value: Option<&Spanned<OpaqueValue>>) {
        if let Some(value) = value.filter(|value| !value.value.is_harmless()) {
            self.at(&place.key(key), value, "not supported yet");
        }
    }

    /// Notes a key that is accepted without having an effect.
    pub(crate) fn ignored(&mut self, place: &KeyPath, key: &str, value: Option<&Spanned<OpaqueValue>>) {
        if let Some(value) = value.filter(|value| !value.value.is_harmless()) {
            let position = TextPosition::from(value.referenced);
            self.warn(format!("{}: has no effect in Norn ({position})", place.key(key).0));
        }
    }

    pub(crate) fn warn(&mut self, warning: String) {
        self.warnings.push(warning);
    }

    pub(crate) fn take_warnings(&mut self) -> Vec<String> {
        std::mem::take(&mut self.warnings)
    }

    /// Runs a conversion on a value that is given, and notes its error as a fault of the value.
    pub(crate) fn convert<T, E: ToString>(
        &mut self,
        place: &KeyPath,
        value: Option<&SpannedText>,
        convert: impl FnOnce(&str) -> Result<T, E>,
    ) -> Option<T> {
        let value = value?;
        convert(&value.value).map_err(|error| self.at(place, value, error.to_string())).ok()
    }

    /// Runs a conversion on a value, treating a blank one as absent.
    pub(crate) fn convert_given<T, E: ToString>(
        &mut self,
        place: &KeyPath,
        value: Option<&SpannedText>,
        convert: impl FnOnce(&str) -> Result<T, E>,
    ) -> Option<T> {
        self.convert(place, value.filter(|value| !value.value.is_empty()), convert)
    }

    /// Reads a duration in milliseconds; a blank one counts as absent.
    pub(crate) fn duration(&mut self, place: &KeyPath, value: Option<&SpannedText>) -> Option<u64> {
        let parse = |text: &str| {
            model::time::parse_duration_ms(text).map_err(|error| match text.parse::<f64>() {
                Ok(_) => format!("{error}, write the unit as well, like {text}s"),
                Err(_) => format!("{error}, expected numbers with units, like 30s, 5m or 1h30m"),
            })
        };
        self.convert_given(place, value, parse)
    }

    /// Reads a size in bytes; a blank one counts as absent.
    pub(crate) fn size(&mut self, place: &KeyPath, value: Option<&SpannedText>) -> Option<u64> {
        self.convert_given(place, value, parse_size_bytes)
    }

    pub(crate) fn into_result<T>(self, value: T) -> Result<T, ConfigError> {
        if self.faults.is_empty() { Ok(value) } else { Err(ConfigError::Invalid(self.faults)) }
    }
}

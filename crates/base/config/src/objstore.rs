//! The object store's settings in the form of Thanos: `type`, `config`, `prefix`.
//!
//! Only the crate that opens the store knows which settings a type has. It parses the text of such a file, so the section is
//! turned back into that text.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use model::labels::quote;
use serde::Deserialize;
use serde::de::{Deserializer, MapAccess, Visitor};

use crate::check::{ConfigErrors, KeyPath, SpannedText};
use crate::schema::{Redact, RedactedValue, Section, ValueReader, YamlValue};
use crate::section;

section! {
    /// `norn.objstore`, as Thanos writes it.
    ObjstoreKeys { r#type: SpannedText, config: StoreSettings, prefix: SpannedText, }
}

/// Location of the settings.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ObjstoreSource {
    /// In the configuration itself.
    Inline(ObjstoreConfig),
    /// In a file of their own.
    File(PathBuf),
}

/// Settings of the object store.
#[derive(Clone, PartialEq, Eq)]
pub struct ObjstoreConfig {
    /// `S3`, `GCS`, `AZURE` or `FILESYSTEM`, in upper case.
    pub kind: String,
    /// Its settings; may hold secrets.
    pub settings: StoreSettings,
    /// The prefix of all object keys.
    pub prefix: String,
}

impl std::fmt::Debug for ObjstoreConfig {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "ObjstoreConfig({} with {:?})", self.kind, self.settings.0.keys().collect::<Vec<_>>())
    }
}

/// Settings by name, as far as they are set.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct StoreSettings(BTreeMap<String, StoreSetting>);

#[derive(Clone, PartialEq, Eq)]
enum StoreSetting {
    Value(String),
    Group(StoreSettings),
}

impl std::fmt::Debug for StoreSettings {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Settings(<secret>)")
    }
}

/// Settings that contain other settings. A value keeps its original text only if it is read as text, so these must be known in
/// advance.
const GROUPS: [&str; 8] = [
    "http_config",
    "kms_encryption_context",
    "pipeline_config",
    "put_user_metadata",
    "reader_config",
    "sse_config",
    "tls_config",
    "trace",
];
/// How the names of secret settings end. Their types are known only to the client of the store.
const SECRET_ENDINGS: [&str; 8] =
    ["connection_string", "credential", "header", "key", "password", "secret", "service_account", "token"];

impl<'de> Deserialize<'de> for StoreSettings {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(SettingsVisitor)
    }
}

impl YamlValue for StoreSettings {
    fn read(value: &mut dyn ValueReader) -> Option<Self> {
        value.store_settings()
    }
}

impl Redact for StoreSettings {
    fn redacted(&self) -> RedactedValue {
        let mut redacted = self.0.redacted();
        if let RedactedValue::Mapping(settings) = &mut redacted {
            for (name, value) in settings {
                let name = name.to_ascii_lowercase();
                if SECRET_ENDINGS.iter().any(|ending| name.trim_end_matches('s').ends_with(ending)) {
                    value.hide();
                }
            }
        }
        redacted
    }
}

impl Redact for StoreSetting {
    fn redacted(&self) -> RedactedValue {
        match self {
            Self::Value(value) => value.redacted(),
            Self::Group(settings) => settings.redacted(),
        }
    }
}

struct SettingsVisitor;

impl<'de> Visitor<'de> for SettingsVisitor {
    type Value = StoreSettings;

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("a mapping of settings to values")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<StoreSettings, A::Error> {
        let mut settings = BTreeMap::new();
        while let Some(name) = entries.next_key::<String>()? {
            let setting = if GROUPS.contains(&name.as_str()) {
                entries.next_value::<Option<StoreSettings>>()?.map(StoreSetting::Group)
            } else {
                entries.next_value::<Option<String>>()?.map(StoreSetting::Value)
            };
            settings.extend(setting.map(|setting| (name, setting)));
        }
        Ok(StoreSettings(settings))
    }
}

impl ObjstoreConfig {
    /// Returns the settings as the text of a Thanos object store file.
    pub fn thanos_yaml(&self) -> String {
        let mut text = format!("type: {}\nconfig:", self.kind);
        self.settings.write(&mut text, 1);
        text.push_str(&format!("\nprefix: {}\n", quote(&self.prefix)));
        text
    }
}

impl StoreSettings {
    fn write(&self, text: &mut String, depth: usize) {
        if self.0.is_empty() {
            text.push_str(" {}");
        }
        for (name, setting) in &self.0 {
            text.push_str(&format!("\n{}{name}:", "  ".repeat(depth)));
            match setting {
                StoreSetting::Value(value) => text.push_str(&format!(" {}", scalar(value))),
                StoreSetting::Group(settings) => settings.write(text, depth + 1),
            }
        }
    }
}

/// Booleans and numbers stay unquoted; everything else is quoted.
fn scalar(value: &str) -> String {
    let plain =
        matches!(value, "true" | "false") || (!value.is_empty() && value.bytes().all(|b| b.is_ascii_digit()));
    if plain { value.to_owned() } else { quote(value) }
}

pub(crate) fn build(
    inline: Option<ObjstoreKeys>,
    file: Option<SpannedText>,
    key_path: &KeyPath,
    base_dir: &Path,
    errors: &mut ConfigErrors,
) -> Option<ObjstoreSource> {
    match (inline, file) {
        (Some(_), Some(file)) => {
            errors.at(
                &key_path.key("objstore_file"),
                &file,
                "at most one of objstore & objstore_file must be given",
            );
            None
        }
        (Some(inline), None) => {
            Some(ObjstoreSource::Inline(check(inline, &key_path.key("objstore"), errors)))
        }
        (None, file) => {
            let path = crate::norn::text(file)?;
            Some(ObjstoreSource::File(base_dir.join(path)))
        }
    }
}

fn check(raw: ObjstoreKeys, path: &KeyPath, errors: &mut ConfigErrors) -> ObjstoreConfig {
    raw.report(path, errors);
    let kind = raw.r#type.as_ref().map(|kind| kind.value.to_ascii_uppercase()).unwrap_or_default();
    match &raw.r#type {
        None => errors.add(&path.key("type"), "missing: write S3, GCS, AZURE or FILESYSTEM"),
        Some(_) if matches!(kind.as_str(), "S3" | "GCS" | "AZURE" | "FILESYSTEM") => {}
        Some(given) => {
            let name = quote(&given.value);
            let message =
                format!("object store {name} is not supported, expected S3, GCS, AZURE or FILESYSTEM");
            errors.at(&path.key("type"), given, message);
        }
    }
    ObjstoreConfig {
        kind,
        settings: raw.config.unwrap_or_default(),
        prefix: crate::norn::text(raw.prefix).unwrap_or_default(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_secrets_of_gcs_and_azure_are_not_shown() {
        let text = "{service_account: hidden, storage_connection_string: hidden, storage_account_key: hidden, \
                    client_secret: hidden, storage_account: shown, pipeline_config: {max_tries: 3}}";
        let settings: StoreSettings = crate::read_yaml(text).unwrap().unwrap();
        let shown = settings.redacted().to_yaml();
        assert!(shown.contains("shown") && !shown.contains("hidden"), "{shown}");
    }
}

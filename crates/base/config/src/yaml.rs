//! Reads YAML text into raw structs, with errors that name the position and say what to write.

mod anchors;
mod document;
mod number;
mod quoted;
mod reader;
mod tree;

use serde::de::{Deserialize, DeserializeOwned, DeserializeSeed};
use serde_saphyr::{Deserializer, Error};

use crate::check::ConfigErrors;
use crate::error::{ConfigError, TextPosition};
use crate::schema::YamlValue;
pub(crate) use anchors::anchored_scalars;
pub(crate) use document::{YamlDocument, split_documents};
pub use reader::ValueReader;
use reader::ValueSeed;
pub use tree::YamlTree;

/// Other kinds of files that users pass by mistake, each recognized by a key that a configuration does not have.
const NO_CONFIGURATIONS: [(&str, &str); 3] = [
    ("groups", "this is a rule file: name it under rule_files, and check it with `norn check rules`"),
    ("route", "this is a file for Alertmanager: name it under norn.alertmanager as config_file"),
    ("services", "this is a Compose file: check the file that it mounts as prometheus.yml"),
];

/// Returns an error that names the kind of a file passed by mistake; `None` if it may be the wanted kind.
pub(crate) fn misplaced(text: &str, wanted: FileKind) -> Option<ConfigError> {
    let keys: Vec<(usize, &str)> = text.lines().enumerate().filter_map(top_level_key).collect();
    let line_of = |wanted: &str| keys.iter().find(|(_, key)| *key == wanted).map(|(line, _)| *line);
    let resource = line_of("apiVersion").filter(|_| line_of("kind").is_some());
    let (line, message) = match wanted {
        _ if resource.is_some() => (
            resource,
            "this is a Kubernetes resource, not the file in it: move the content of data or spec into a file of its own",
        ),
        FileKind::Configuration if is_list_of_targets(text) => {
            (Some(1), "this is a list of targets: name it under file_sd_configs of a scrape job")
        }
        FileKind::Configuration => {
            let other = NO_CONFIGURATIONS.iter().find_map(|(key, message)| Some((line_of(key)?, *message)));
            let other = other.filter(|_| line_of("scrape_configs").is_none());
            (other.map(|(line, _)| line), other.map_or("", |(_, message)| message))
        }
        FileKind::Other => (None, ""),
        FileKind::Rules => (
            line_of("scrape_configs").or_else(|| line_of("global")),
            "this is a configuration file, not a rule file: check it with `norn check config`",
        ),
        FileKind::Alertmanager => (
            line_of("scrape_configs").or_else(|| line_of("groups")),
            "this is a file for Prometheus, not one for Alertmanager, which begins with global, route or receivers",
        ),
    };
    let line = u64::try_from(line?).ok()?;
    Some(ConfigError::Syntax { position: TextPosition { line, column: 1 }, message: message.to_owned() })
}

fn is_list_of_targets(text: &str) -> bool {
    let first =
        text.lines().map(str::trim_start).find(|line| !line.is_empty() && !line.starts_with(['#', '%']));
    first.is_some_and(|line| line.starts_with("- ") || line.starts_with('[')) && text.contains("targets")
}

/// Kind of file to read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileKind {
    /// `prometheus.yml`.
    Configuration,
    /// Groups of rules.
    Rules,
    /// `alertmanager.yml`.
    Alertmanager,
    /// A file that is not mistaken for one of those.
    Other,
}

fn top_level_key((index, line): (usize, &str)) -> Option<(usize, &str)> {
    let (key, _) = line.split_once(':')?;
    key.starts_with(|c: char| c.is_ascii_alphabetic()).then_some((index + 1, key.trim_end()))
}

/// The maximum number of YAML events (values, and starts and ends of lists and mappings) per file, with aliases resolved.
const EVENTS_MAX: usize = 50_000_000;

/// Reads a document. Empty text and a document of comments read as an empty mapping.
pub(crate) fn read<T: YamlValue + Default>(text: &str) -> Result<T, ConfigError> {
    let mut read = None;
    read_value(text, &mut |value| read = T::read(value))?;
    Ok(read.unwrap_or_default())
}

/// Not generic, so that the library is compiled for it here, and not in each crate that reads a file.
fn read_value(text: &str, read: &mut dyn FnMut(&mut dyn ValueReader)) -> Result<(), ConfigError> {
    read_text(text, &mut |deserializer| ValueSeed(read).deserialize(deserializer))
}

/// Reads a whole document from the library's deserializer.
type ReadDocument<'a> = &'a mut dyn FnMut(Deserializer<'_, '_>) -> Result<(), Error>;

/// Reads the text, and describes an error in the words of its file.
fn read_text(text: &str, read: ReadDocument<'_>) -> Result<(), ConfigError> {
    deserialize(text, read).map_err(|error| describe(&error, text))
}

/// Reads the first document of a file, and returns it with a collector for its errors.
///
/// # Errors
/// [`ConfigError::Syntax`] when the text is not YAML, is another kind of file, or has a value of the wrong type.
pub fn read_file<T: YamlValue + Default>(
    text: &str,
    kind: FileKind,
) -> Result<(T, ConfigErrors), ConfigError> {
    let document = YamlDocument::first(text);
    misplaced(&document.text, kind).map_or(Ok(()), Err)?;
    let mut errors = ConfigErrors::default();
    document.warning().into_iter().for_each(|warning| errors.warn(warning));
    Ok((read(&document.text)?, errors))
}

/// Reads a file into a type that derives `Deserialize`, with the leniency and the hints of all other files; `None` if it is empty.
///
/// # Errors
/// [`ConfigError::Syntax`] when the text is not YAML, or does not fit the type.
pub fn read_yaml<T: DeserializeOwned>(text: &str) -> Result<Option<T>, ConfigError> {
    let document = YamlDocument::first(text);
    misplaced(&document.text, FileKind::Other).map_or(Ok(()), Err)?;
    read_document(&document.text)
}

/// Reads all documents of a file that are not empty, which may be Kubernetes resources.
///
/// # Errors
/// As [`read_yaml`].
pub fn read_yaml_documents<T: DeserializeOwned>(text: &str) -> Result<Vec<T>, ConfigError> {
    let mut values = Vec::new();
    for document in split_documents(text) {
        values.extend(read_document(document.text).map_err(|error| error.below(document.lines_before))?);
    }
    Ok(values)
}

fn read_document<T: DeserializeOwned>(text: &str) -> Result<Option<T>, ConfigError> {
    let mut file = None;
    read_text(text, &mut |deserializer| {
        file = Option::deserialize(deserializer)?;
        Ok(())
    })?;
    Ok(file)
}

fn deserialize(text: &str, read: ReadDocument<'_>) -> Result<(), Error> {
    // Real files are large: hundreds of jobs with one anchor, a hundred thousand targets.
    let limits = serde_saphyr::budget! {
        max_events: EVENTS_MAX,
        max_nodes: EVENTS_MAX,
        enforce_alias_anchor_ratio: false,
    };
    let options = serde_saphyr::options! {
        with_snippet: false,
        // Comments are counted where they are read, and pages of them would be too many.
        emit_comments: false,
        // Templates often quote every value, also numbers and flags.
        coerce_quoted_scalars: true,
        // A tag before a key has no effect, so it is no reason to refuse a file.
        reject_tagged_field_names: false,
        budget: limits,
    };
    serde_saphyr::with_deserializer_from_str_with_options(text, options, read)
}

/// The prefix of errors whose position the library does not know.
const MISFIT: &str = "misfit at ";

/// Makes the error of a value at a position that is not what was expected.
fn misfit<E: serde::de::Error>(position: TextPosition, expected: &str) -> E {
    E::custom(format_args!("{MISFIT}{} {} {expected}", position.line, position.column))
}

/// Returns what [`misfit`] was given.
fn read_misfit(error: &Error) -> Option<(TextPosition, String)> {
    let text = first_line(&error.render_with_formatter(&serde_saphyr::DefaultMessageFormatter));
    let mut parts = text.strip_prefix(MISFIT)?.splitn(3, ' ');
    let position = TextPosition { line: parts.next()?.parse().ok()?, column: parts.next()?.parse().ok()? };
    Some((position, parts.next()?.to_owned()))
}

fn describe(error: &Error, text: &str) -> ConfigError {
    if let Some(position) = quoted::find_open_quote(text) {
        let message = "a quoted text goes on here: close its quote above, or indent this line".to_owned();
        return ConfigError::Syntax { position, message };
    }
    let misfit = read_misfit(error);
    let known = misfit.as_ref().map(|(position, _)| *position);
    let position = known.or_else(|| error.location().map(TextPosition::from)).unwrap_or_default();
    let of_key = |expected: &str| match key_before(text, position) {
        Some(key) => format!("{key}: expected {expected}"),
        None => format!("expected {expected}"),
    };
    let message = match error {
        _ if let Some((_, expected)) = &misfit => of_key(expected),
        // The library wraps this error in those of the aliases that led to it.
        _ if error.to_string().contains("budget breached: RecordedAnchor") => {
            "YAML aliases expand too far".to_owned()
        }
        Error::DuplicateMappingKey { key: Some(key), .. } => format!("key {key:?} is given twice"),
        Error::Unexpected { expected: "sequence start", .. } => of_key("a list, each item behind a dash"),
        Error::Unexpected { expected: "mapping start", .. } => of_key("a mapping of keys to values"),
        Error::Unexpected { expected: "string scalar" | "scalar", .. } => of_key("a single value"),
        Error::InvalidScalar { ty: "boolean", .. } => of_key("true or false"),
        Error::SerdeInvalidType { expected, .. } | Error::SerdeInvalidValue { expected, .. } => {
            of_key(expected)
        }
        other => first_line(&other.render_with_formatter(&serde_saphyr::DefaultMessageFormatter)),
    };
    let message = unseen(text, position).map_or(message, str::to_owned);
    ConfigError::Syntax { position, message }
}

/// Explains a character at a position that is invisible in an editor, or came with copied text.
fn unseen(text: &str, position: TextPosition) -> Option<&'static str> {
    let index = usize::try_from(position.line).ok()?.checked_sub(1)?;
    let line = text.lines().nth(index)?;
    let before = text.lines().nth(index.wrapping_sub(1)).unwrap_or_default();
    if line.trim_start().starts_with("```") {
        Some("a line of ``` frames code on a web page: remove it")
    } else if line.contains('\u{a0}') || before.ends_with('\u{a0}') {
        Some("there is a no-break space, which looks like a space and is none: type it again")
    } else if line.trim_start_matches(' ').starts_with('\t') {
        Some("indented with a tab: use spaces")
    } else {
        None
    }
}

/// Returns the key whose value is at a position, when both are on one line, or the value on the line after its key.
fn key_before(text: &str, position: TextPosition) -> Option<&str> {
    let line_index = usize::try_from(position.line).ok()?.checked_sub(1)?;
    let column = usize::try_from(position.column).ok()?.checked_sub(1)?;
    let line = text.lines().nth(line_index)?;
    let end = line.char_indices().nth(column).map_or(line.len(), |(at, _)| at);
    let own = line[..end].rfind(':').map(|colon| &line[..colon]);
    let key = own.or_else(|| text.lines().nth(line_index.checked_sub(1)?)?.trim_end().strip_suffix(':'))?;
    let name = key.rsplit(|c: char| !(c.is_ascii_alphanumeric() || c == '_')).next()?;
    Some(name).filter(|name| !name.is_empty())
}

/// The library appends its own position, which the caller prints already.
fn first_line(text: &str) -> String {
    let line = text.lines().next().unwrap_or_default();
    let end = line.rfind(" at line ").unwrap_or(line.len());
    line[..end].trim_start_matches("error: ").to_owned()
}

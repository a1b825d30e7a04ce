//! Files of earlier releases keep working: each key that one knew is still known.

use std::fs;
use std::path::Path;

use config::{ConfigError, ValueSources};

/// Writes a document that has a key without a value. `[]` follows lists, and `*` stands for a name that users choose.
fn document(path: &str) -> String {
    let mut text = String::new();
    let mut end = String::new();
    let mut parts = path.split('.').peekable();
    while let Some(part) = parts.next() {
        let (name, brackets) = match part.strip_suffix("[]") {
            Some(name) => (name, ("[{", "}]")),
            None => (part, ("{", "}")),
        };
        text.push_str(&format!("{}: ", name.replace('*', "x")));
        if parts.peek().is_some() {
            text.push_str(brackets.0);
            end.insert_str(0, brackets.1);
        }
    }
    text + &end
}

fn is_known(path: &str) -> bool {
    let text = document(path);
    let sources = ValueSources { base_dir: Path::new("/"), variable: &|_| None };
    let read = match path.starts_with("groups") {
        true => config::rules::parse(&text).map(drop),
        false => discovery::Config::parse(&text, sources).map(drop),
    };
    match read {
        Ok(()) => true,
        // A missing sibling key says nothing about this key.
        Err(ConfigError::Invalid(errors)) => {
            !errors.iter().any(|error| error.message.contains("unknown key"))
        }
        Err(ConfigError::Syntax { .. }) => false,
    }
}

#[test]
fn keys_of_every_release_are_known() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../tests/surface");
    let mut gone = Vec::new();
    for release in fs::read_dir(folder).expect("it is there") {
        let list = release.expect("an entry").path().join("configuration.txt");
        let keys = fs::read_to_string(list).expect("each release has each list");
        gone.extend(keys.lines().filter(|key| !is_known(key)).map(str::to_owned));
    }
    assert!(gone.is_empty(), "a release had these, and people's files have them: {gone:#?}");
    assert!(!is_known("global.scrape_intervall") && !is_known("groups[].rules[].exprs"));
}

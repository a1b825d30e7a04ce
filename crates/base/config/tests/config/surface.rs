//! Files of the last release keep working: each key that it knew is still known. The manual says when each takes effect.

use std::fs;
use std::path::Path;

use config::{ConfigError, SETTING_EFFECTS, SettingEffect, ValueSources};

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
fn keys_of_the_last_release_are_known() {
    let list = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../tests/surface/configuration.txt");
    let keys = fs::read_to_string(list).expect("it is there");
    let gone: Vec<&str> = keys.lines().filter(|key| !is_known(key)).collect();
    assert!(gone.is_empty(), "a release had these, and people's files have them: {gone:#?}");
    assert!(!is_known("global.scrape_intervall") && !is_known("groups[].rules[].exprs"));
}

#[test]
fn the_manual_says_when_each_key_takes_effect() {
    const HEADING: &str = "| take effect | keys |\n|---|---|\n";
    let mut rows: Vec<(String, Vec<String>)> = Vec::new();
    for (key, effect) in SETTING_EFFECTS {
        let when = describe(*effect);
        match rows.iter_mut().find(|(known, _)| *known == when) {
            Some((_, keys)) => keys.push(format!("`{key}`")),
            None => rows.push((when, vec![format!("`{key}`")])),
        }
    }
    rows.sort();
    let table: String =
        rows.iter().map(|(when, keys)| format!("| {when} | {} |\n", keys.join(", "))).collect();
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../docs/operations/change-settings.md");
    let page = fs::read_to_string(&file).expect("the page exists");
    let (before, rest) = page.split_once(HEADING).expect("it has the table");
    let after = rest.split_once("\n\n").expect("text follows the table").1;
    let current = format!("{before}{HEADING}{table}\n{after}");
    if std::env::var_os("NORN_UPDATE_DOCS").is_some() {
        fs::write(file, current).expect("the page is writable");
    } else {
        assert!(page == current, "change-settings.md is outdated: run this test with NORN_UPDATE_DOCS=1");
    }
}

fn describe(effect: SettingEffect) -> String {
    match effect {
        SettingEffect::Reload => "at a reload".to_owned(),
        SettingEffect::ReloadInPart(rest) => {
            format!("at a reload, except for {rest}: that waits until ingesters and queriers restart")
        }
        SettingEffect::Restart => "when the process restarts".to_owned(),
        SettingEffect::Cluster => "in the whole cluster at once".to_owned(),
        SettingEffect::Bootstrap(reason) => format!("only when the cluster is created, since {reason}"),
    }
}

//! Any text is refused as an `alertmanager.yml`, or read; what is shown of it is YAML.

#![no_main]

use std::path::Path;

use alertmanager::file::parse;
use config::{ValueSources, YamlTree};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|text: &str| {
    let sources = ValueSources { base_dir: Path::new(""), variable: &|_| None };
    if let Ok(config) = parse(text, sources) {
        assert!(YamlTree::from_yaml(&config.redacted).is_some(), "{}", config.redacted);
    }
});

//! Any text is refused as a file of configuration, or read; whatever relabeling rules it has can be applied.

#![no_main]

use std::path::Path;

use config::ValueSources;
use libfuzzer_sys::fuzz_target;
use model::LabelSetBuilder;

fuzz_target!(|text: &str| {
    let base_dir = Path::new("");
    let _ =
        (config::web::parse(text, base_dir), config::rules::parse(text), config::parse_target_groups(text));
    let Ok(config) = discovery::Config::parse(text, ValueSources { base_dir, variable: &|_| None }) else {
        return;
    };
    for job in config.scrape_configs {
        let mut labels = LabelSetBuilder::default();
        for (name, value) in [("__name__", "up"), ("__address__", "a:1"), ("job", "b"), ("c", "\u{1f9e}")] {
            labels.set(name, value);
        }
        let steps = scrape::relabel_steps(labels.clone(), &job.relabel);
        let verdict = scrape::relabel(&mut labels, &job.relabel);
        assert!(steps.last().is_none_or(|last| last.verdict == verdict));
    }
});

//! Checks one `Cargo.toml`: versions and features of dependencies, and lints, come from the workspace, and no test is switched off.
//!
//! Reads lines, not TOML: the manifests are ours, and `cargo metadata` does not say where a version came from.

use std::fs;
use std::path::Path;

/// Returns every breach, one sentence each.
pub(crate) fn check(name: &str, text: &str) -> Vec<String> {
    let mut errors = Vec::new();
    let mut section = "";
    let mut lints = false;
    for (index, line) in text.lines().enumerate() {
        let line = line.trim();
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        if line.starts_with('[') {
            section = line.trim_matches(['[', ']']);
            continue;
        }
        let inherited = line.contains("workspace = true");
        if section == "lints" {
            lints |= inherited;
        }
        // The package of tests is nobody's library, so it stands in no workspace table.
        if section.ends_with("dependencies") && !inherited && !line.contains(r#"../tests""#) {
            errors.push(format!("{name}:{}: not taken from the workspace: {line}", index + 1));
        }
    }
    if !lints {
        errors.push(format!("{name}: lints are not taken from the workspace"));
    }
    errors
}

/// Returns the files with tests that would never run, because the manifest says that the library has none.
pub(crate) fn check_disabled_tests(dir: &Path, manifest: &str) -> Vec<String> {
    let Some((_, rest)) = manifest.split_once("\n[lib]\n") else { return Vec::new() };
    let settings: Vec<&str> = rest.lines().take_while(|line| !line.starts_with('[')).collect();
    let mut errors = Vec::new();
    for path in super::sizes::source_files(&dir.join("src")) {
        let source = fs::read_to_string(&path).expect("a source file is readable text");
        let found =
            [("test = false", source.contains("#[cfg(test)]")), ("doctest = false", has_doctest(&source))];
        for (setting, has_tests) in found {
            if has_tests && settings.contains(&setting) {
                errors.push(format!(
                    "{}: its tests never run: remove `{setting}` from Cargo.toml",
                    path.display()
                ));
            }
        }
    }
    errors
}

/// Returns whether a doc comment has a fenced block of Rust.
fn has_doctest(source: &str) -> bool {
    let mut in_block = false;
    for line in source.lines().map(str::trim_start) {
        let comment = line.strip_prefix("///").or_else(|| line.strip_prefix("//!")).unwrap_or_default();
        if let Some(language) = comment.trim().strip_prefix("```") {
            if !in_block && !["text", "sh", "yaml", "json"].contains(&language) {
                return true;
            }
            in_block = !in_block;
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_tests_that_are_switched_off() {
        let dir = tempfile::tempdir().expect("a directory");
        fs::create_dir(dir.path().join("src")).expect("a new folder");
        for (setting, source, expected) in [
            ("doctest = false", "//! ```text\n//! a\n//! ```\n#[cfg(test)]\n", 0),
            ("doctest = false", "/// ```\n/// a();\n/// ```\n", 1),
            ("test = false", "/// ```\n/// a();\n/// ```\n", 0),
            ("test = false", "#[cfg(test)]\n", 1),
        ] {
            fs::write(dir.path().join("src/lib.rs"), source).expect("a new file");
            let errors = check_disabled_tests(dir.path(), &format!("[package]\n[lib]\n{setting}\n"));
            assert_eq!(errors.len(), expected, "{setting}: {source}");
        }
    }

    #[test]
    fn takes_only_what_the_workspace_gives() {
        let good = "[lints]\nworkspace = true\n[dependencies]\n# why\nserde = { workspace = true }\nmodel.workspace = true\n\
                    [dev-dependencies]\ntests = { path = \"../tests\" }\n";
        assert_eq!(check("x", good), Vec::<String>::new());
        let own_version = good.replace("serde = { workspace = true }", "serde = \"1\"");
        assert_eq!(check("x", &own_version), ["x:5: not taken from the workspace: serde = \"1\""]);
        let dev = format!("{good}rand = \"1\"\n");
        assert_eq!(check("x", &dev), ["x:9: not taken from the workspace: rand = \"1\""]);
        let no_lints = good.replace("[lints]", "[package]");
        assert_eq!(check("x", &no_lints), ["x: lints are not taken from the workspace"]);
    }
}

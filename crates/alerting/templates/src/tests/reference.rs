//! Compares templates with the results of the real engines, which are in `cases/`.
//!
//! In those files `? ` begins a template, `= ` the text that Go's engine makes of it and `! ` its message; `~ ` follows where
//! this crate says something else on purpose. `⏎` is a newline, and `␠` a space at the end of a line. `@alerts` puts the
//! templates below it into a rule, `@notifications` into a notification, and `@html` into one of HTML.
//!
//! After a change of the cases, fill in the results with Go:
//!
//! ```sh
//! cases=$PWD/crates/alerting/templates/tests/engine/cases; cp crates/alerting/templates/tests/engine/go/main.go $(mktemp -d)/; cd $_
//! go mod init answers; go get github.com/prometheus/prometheus@v0.316.0; go mod tidy; TZ=Asia/Tokyo go run . $cases/*.txt
//! ```

use std::fs;
use std::path::Path;

use crate::tests::sample;
use crate::{EscapeMode, LocalZone, TemplateSet, TemplateValue, ZonedTime};

/// Expands a template under a heading of a file.
fn expand(heading: &str, text: &str) -> Result<String, String> {
    let (kind, group) = heading.split_once(' ').unwrap_or((heading, ""));
    let mode = match kind {
        "alerts" => return sample::alert(text).map_err(|error| error.to_string()),
        "html" => EscapeMode::Html,
        "notifications" => EscapeMode::Text,
        _ => panic!("no cases stand below @{heading}"),
    };
    let data = TemplateValue::from(&sample::notification(group));
    let now = ZonedTime::from_unix_ms(0).in_local_zone(&LocalZone::by_name("Asia/Tokyo").expect("a zone"));
    TemplateSet::with_defaults().expand("", text, mode, &data, &now).map_err(|error| error.to_string())
}

/// Removes the column from a message, where Go names only the line.
fn without_column(message: &str) -> String {
    let parts: Vec<_> = message.splitn(5, ':').collect();
    match parts.as_slice() {
        [template, name, line, _, cause] => [template, name, line, cause].map(|part| *part).join(":"),
        _ => message.to_owned(),
    }
}

fn displayed(text: &str) -> String {
    let text = text.replace('\n', "⏎");
    let kept = text.trim_end_matches(' ').len();
    format!("{}{}", &text[..kept], "␠".repeat(text.len() - kept))
}

fn check(file: &str) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/engine/cases").join(file);
    let content = fs::read_to_string(path).expect("the file lies beside the test");
    let lines: Vec<_> = content.lines().collect();
    let mut heading = "";
    let mut count = 0;
    let mut errors = Vec::new();
    for (number, line) in lines.iter().enumerate() {
        if let Some(name) = line.strip_prefix('@') {
            heading = name;
        }
        let Some(text) = line.strip_prefix("? ") else { continue };
        let own = lines.get(number + 2).and_then(|line| line.strip_prefix("~ "));
        let expected = own.map_or(lines[number + 1], |own| own);
        let got = match expand(heading, &text.replace('⏎', "\n")) {
            Ok(text) => format!("= {}", displayed(&text)),
            Err(message) => format!("! {}", displayed(&message)),
        };
        let got = got.trim_end();
        count += 1;
        if got != expected && !(got.starts_with('!') && without_column(got) == expected) {
            errors.push(format!("{file}:{}: {text}\n  expected {expected}\n  got      {got}", number + 1));
        }
    }
    assert!(count > 20, "{file} has cases");
    assert!(errors.is_empty(), "{} of {count} differ:\n{}", errors.len(), errors.join("\n"));
}

#[test]
fn language() {
    check("language.txt");
}

#[test]
fn verbs_of_printf() {
    check("printf.txt");
}

#[test]
fn functions_of_rules() {
    check("prometheus.txt");
}

#[test]
fn functions_of_notifications() {
    check("alertmanager.txt");
}

#[test]
fn methods_of_times() {
    check("time.txt");
}

#[test]
fn html() {
    check("html.txt");
}

#[test]
fn default_templates() {
    check("defaults.txt");
}

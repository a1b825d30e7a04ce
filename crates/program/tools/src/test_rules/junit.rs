//! Results in JUnit's XML format (Prometheus `util/junitxml`).

use std::fmt;

use jiff::Timestamp;

/// The results of all files.
#[derive(Debug, Default)]
pub(super) struct JunitReport(Vec<JunitSuite>);

/// The tests of one file.
#[derive(Debug)]
pub(super) struct JunitSuite {
    name: String,
    /// The start time; empty if the suite did not start.
    began: String,
    /// Why nothing was tested.
    error: Option<String>,
    /// Tests by name, with what failed.
    cases: Vec<(String, Vec<String>)>,
}

impl JunitReport {
    pub(super) fn add(&mut self, suite: JunitSuite) {
        self.0.push(suite);
    }

    pub(super) fn has_failures(&self) -> bool {
        self.0.iter().any(|suite| suite.error.is_some() || suite.failures() > 0)
    }
}

impl JunitSuite {
    pub(super) fn new(name: String) -> Self {
        let began = Timestamp::from(model::TimestampMs::now()).strftime("%Y-%m-%dT%H:%M:%S").to_string();
        Self { name, began, error: None, cases: Vec::new() }
    }

    pub(super) fn add(&mut self, name: String, failures: Vec<String>) {
        self.cases.push((name, failures));
    }

    /// Notes why there are no tests.
    pub(super) fn abort(&mut self, error: String) {
        self.cases.push(("unknown".to_owned(), Vec::new()));
        self.error = Some(error);
    }

    fn failures(&self) -> usize {
        self.cases.iter().map(|(_, failures)| failures.len()).sum()
    }
}

impl fmt::Display for JunitReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("<testsuites>")?;
        self.0.iter().try_for_each(|suite| suite.fmt(f))?;
        f.write_str("</testsuites>")
    }
}

impl fmt::Display for JunitSuite {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = escape(&self.name);
        let tests = self.cases.len();
        let failures = self.failures();
        let errors = usize::from(self.error.is_some());
        let began = &self.began;
        write!(
            f,
            "<testsuite name=\"{name}\" tests=\"{tests}\" failures=\"{failures}\" errors=\"{errors}\" skipped=\"0\" timestamp=\"{began}\">"
        )?;
        for (name, failures) in &self.cases {
            write!(f, "<testcase name=\"{}\">", escape(name))?;
            for failure in failures {
                write!(f, "<failure>{}</failure>", escape(failure))?;
            }
            if let Some(error) = &self.error {
                write!(f, "<error>{}</error>", escape(error))?;
            }
            f.write_str("</testcase>")?;
        }
        f.write_str("</testsuite>")
    }
}

/// Escapes a text for any position in XML, as Go does.
fn escape(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for c in text.chars() {
        match c {
            '"' => escaped.push_str("&#34;"),
            '\'' => escaped.push_str("&#39;"),
            '&' => escaped.push_str("&amp;"),
            '<' => escaped.push_str("&lt;"),
            '>' => escaped.push_str("&gt;"),
            '\t' => escaped.push_str("&#x9;"),
            '\n' => escaped.push_str("&#xA;"),
            '\r' => escaped.push_str("&#xD;"),
            '\0'..' ' | '\u{fffe}' | '\u{ffff}' => escaped.push('\u{fffd}'),
            c => escaped.push(c),
        }
    }
    escaped
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn results_are_written() {
        let mut good = JunitSuite::new("a.yml".to_owned());
        good.add("x".to_owned(), Vec::new());
        let mut report = JunitReport::default();
        report.add(good);
        assert!(!report.has_failures());
        let mut bad = JunitSuite::new("b".to_owned());
        bad.add("y".to_owned(), vec!["<\n\">".to_owned()]);
        report.add(bad);
        let mut aborted = JunitSuite::new("c".to_owned());
        aborted.abort("no file".to_owned());
        report.add(aborted);
        assert!(report.has_failures());
        let text = report.to_string();
        for expected in [
            "<testsuites><testsuite name=\"a.yml\" tests=\"1\" failures=\"0\" errors=\"0\" skipped=\"0\" timestamp=\"2",
            "<testcase name=\"x\"></testcase></testsuite>",
            "<testcase name=\"y\"><failure>&lt;&#xA;&#34;&gt;</failure></testcase>",
            "<testcase name=\"unknown\"><error>no file</error></testcase></testsuite></testsuites>",
        ] {
            assert!(text.contains(expected), "{text}");
        }
    }
}

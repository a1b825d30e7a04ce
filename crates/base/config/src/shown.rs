//! The text of a configuration file for display: without secrets, and without comments, which may contain secrets.

use std::collections::BTreeMap;
use std::ops::Range;

use granit_parser::{Event, Parser};

/// The keys whose values are secret, including everything nested in them.
const SECRETS: [&str; 16] = [
    "application_credential_secret",
    "auth_token",
    "bearer_token",
    "client_certificate_key",
    "client_secret",
    "credentials",
    "encryption_key",
    "headers",
    "key",
    "password",
    "proxy_connect_header",
    "sas_token",
    "secret_key",
    "secrets",
    "session_token",
    "token",
];
/// Below these, the keys are labels, or the names of labels.
const LABELS: [&str; 4] = ["external_labels", "labels", "matchExpressions", "matchLabels"];
/// The text shown in place of a secret, as in Prometheus.
const HIDDEN: &str = "<secret>";

/// A configuration for display.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RedactedConfig {
    /// The file, as YAML.
    pub yaml: String,
    /// Each scrape job by its name, as YAML; also those of further files.
    pub jobs: BTreeMap<String, String>,
}

/// Replacements of text ranges, in ascending order.
struct TextEdits(Vec<(Range<usize>, &'static str)>);

/// A list or mapping that contains the current event.
enum OpenCollection {
    List,
    /// With the key whose value comes next.
    Mapping(Option<String>),
}

impl RedactedConfig {
    /// Redacts the text of a file that has been validated.
    pub(crate) fn new(text: &str) -> Self {
        // Text that cannot be parsed cannot be searched for secrets.
        Self::read(text).unwrap_or_default()
    }

    fn read(text: &str) -> Option<Self> {
        let mut edits = TextEdits(Vec::new());
        let mut found = Vec::new();
        let mut around: Vec<OpenCollection> = Vec::new();
        let mut job = (0, None);
        for event in Parser::new_from_str(text) {
            let (event, span) = event.ok()?;
            let range = span.byte_range()?;
            match event {
                Event::Comment(..) => edits.0.push((with_space(text, range), "")),
                Event::SequenceStart(..) => around.push(OpenCollection::List),
                Event::MappingStart(..) => {
                    around.push(OpenCollection::Mapping(None));
                    if is_job(&around) {
                        job = (range.start, None);
                    }
                }
                Event::SequenceEnd | Event::MappingEnd => {
                    if is_job(&around) {
                        found.push((job.1.take()?, job.0..range.end));
                    }
                    around.pop();
                    ended(&mut around);
                }
                Event::Scalar(value, ..) => {
                    if let Some(OpenCollection::Mapping(key @ None)) = around.last_mut() {
                        *key = Some(value.into_owned());
                        continue;
                    }
                    if is_job(&around) && around.last().and_then(OpenCollection::key) == Some("job_name") {
                        job.1 = Some(value.into_owned());
                    } else if is_secret(&around) {
                        let range = range.start..range.start + span.slice(text)?.trim_end().len();
                        edits.0.push((range.clone(), if range.is_empty() { "" } else { HIDDEN }));
                    } else if let Some(password) = password(span.slice(text)?) {
                        edits.0.push((range.start + password.start..range.start + password.end, HIDDEN));
                    }
                    ended(&mut around);
                }
                // A key that is an alias could be any key.
                Event::Alias(..) if matches!(around.last(), Some(OpenCollection::Mapping(None))) => {
                    return None;
                }
                Event::Alias(..) => ended(&mut around),
                _ => {}
            }
        }
        let jobs = found.into_iter().map(|(name, range)| (name, edits.apart(text, range))).collect();
        Some(Self { yaml: edits.applied(text, 0..text.len()), jobs })
    }
}

impl OpenCollection {
    fn key(&self) -> Option<&str> {
        match self {
            Self::List => None,
            Self::Mapping(key) => key.as_deref(),
        }
    }
}

/// Returns whether the innermost mapping is a scrape job.
fn is_job(around: &[OpenCollection]) -> bool {
    matches!(around, [file, OpenCollection::List, OpenCollection::Mapping(_)] if file.key() == Some("scrape_configs"))
}

/// Returns whether the current value is a secret, or a part of one.
fn is_secret(around: &[OpenCollection]) -> bool {
    let keys = || around.iter().filter_map(OpenCollection::key);
    // A header may have any name, including one of those keys.
    let has_labels = !keys().any(|key| key == "http_headers");
    let above = std::iter::once("").chain(keys());
    above.zip(keys()).any(|(above, key)| SECRETS.contains(&key) && !(has_labels && LABELS.contains(&above)))
}

/// Advances to the next key after a value.
fn ended(around: &mut [OpenCollection]) {
    if let Some(OpenCollection::Mapping(key)) = around.last_mut() {
        *key = None;
    }
}

/// Returns the position of the password in a URL, if it has one.
pub(crate) fn password(url: &str) -> Option<Range<usize>> {
    let start = url.find("://")? + 3;
    let authority = url[start..].split(['/', '?', '#']).next()?;
    let user = &authority[..authority.rfind('@')?];
    Some(start + user.find(':')? + 1..start + user.len())
}

/// Returns a URL without its password.
pub(crate) fn without_password(url: &str) -> String {
    match password(url) {
        Some(range) => format!("{}{HIDDEN}{}", &url[..range.start], &url[range.end..]),
        None => url.to_owned(),
    }
}

/// Widens the range of a comment by the space before it, or by its line when nothing else is there.
fn with_space(text: &str, comment: Range<usize>) -> Range<usize> {
    let start = text[..comment.start].trim_end_matches([' ', '\t']).len();
    let is_alone = start == 0 || text[..start].ends_with('\n');
    start..if is_alone { (comment.end + 1).min(text.len()) } else { comment.end }
}

impl TextEdits {
    /// Returns a part of the text with its edits.
    fn applied(&self, text: &str, part: Range<usize>) -> String {
        let mut shown = String::with_capacity(part.len());
        let mut at = part.start;
        for (range, new) in
            self.0.iter().filter(|(range, _)| range.start >= part.start && range.end <= part.end)
        {
            shown.push_str(&text[at..range.start]);
            shown.push_str(new);
            at = range.end;
        }
        shown.push_str(&text[at..part.end]);
        shown
    }

    /// Returns a part of the text with its edits, without its indentation.
    fn apart(&self, text: &str, part: Range<usize>) -> String {
        let line = text[..part.start].rfind('\n').map_or(0, |newline| newline + 1);
        let indentation = " ".repeat(text[line..part.start].chars().count());
        let shown = self.applied(text, part);
        let lines = shown.trim_end().lines();
        lines.flat_map(|line| [line.strip_prefix(&indentation).unwrap_or(line), "\n"]).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_but_secrets_and_comments_is_shown() {
        let text = r#"# Who is to be asked when this breaks.
global: {scrape_interval: 15s} # often

scrape_configs:
  - job_name: "with ü"
    # password: old
    basic_auth:
      username: norn
      password: "what: #it is" # new
      password_file:
    http_headers: {X-Key: {secrets: [one, two], values: [shown]}, labels: {secrets: [three]}}
    static_configs: [{targets: ["a:1"], labels: {version: 1.10, key: a}}]
  - authorization:
      credentials: |
        line
    job_name: other

remote_write:
  - url: https://norn:to@day@example.com/write?a@b
    headers: {X-Token: four}
  - url: https://example.com/norn:to@day
"#;
        let shown = RedactedConfig::new(text);
        assert_eq!(
            shown.yaml,
            r#"global: {scrape_interval: 15s}

scrape_configs:
  - job_name: "with ü"
    basic_auth:
      username: norn
      password: <secret>
      password_file:
    http_headers: {X-Key: {secrets: [<secret>, <secret>], values: [shown]}, labels: {secrets: [<secret>]}}
    static_configs: [{targets: ["a:1"], labels: {version: 1.10, key: a}}]
  - authorization:
      credentials: |
        <secret>
    job_name: other

remote_write:
  - url: https://norn:<secret>@example.com/write?a@b
    headers: {X-Token: <secret>}
  - url: https://example.com/norn:to@day
"#
        );
        assert_eq!(shown.jobs.keys().collect::<Vec<_>>(), ["other", "with ü"]);
        assert_eq!(shown.jobs["other"], "authorization:\n  credentials: |\n    <secret>\njob_name: other\n");
        assert!(shown.jobs["with ü"].starts_with("job_name: \"with ü\"\nbasic_auth:\n  username: norn\n"));
    }

    #[test]
    fn no_key_shows_its_secret() {
        let text = "
scrape_configs:
  - job_name: a
    bearer_token: MARKER
    basic_auth: {password: MARKER}
    authorization: {credentials: MARKER}
    oauth2: {client_secret: MARKER, client_certificate_key: MARKER, token_url: 'http://u:MARKER@a'}
    tls_config: {key: MARKER}
    proxy_url: http://u:MARKER@a
    proxy_connect_header: {a: [MARKER]}
    http_headers: {a: {secrets: [MARKER]}}
    azure_sd_configs: [{client_secret: MARKER}]
    consul_sd_configs: [{token: MARKER, password: MARKER}]
    ec2_sd_configs: [{secret_key: MARKER}]
    marathon_sd_configs: [{auth_token: MARKER, servers: ['http://u:MARKER@a']}]
    openstack_sd_configs: [{password: MARKER, application_credential_secret: MARKER}]
remote_write: [{headers: {a: MARKER}}]
remote_read: [{headers: {a: MARKER}}]
tracing: {headers: {a: MARKER}}
norn:
  objstore:
    config: {secret_key: MARKER, session_token: MARKER, sse_config: {encryption_key: MARKER}}
";
        let shown = RedactedConfig::new(text);
        assert_eq!(shown.yaml, text.replace("MARKER", HIDDEN));
        assert!(!shown.jobs["a"].contains("MARKER"), "{}", shown.jobs["a"]);
    }
}

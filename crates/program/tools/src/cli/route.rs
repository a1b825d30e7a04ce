//! The flags of `norn check route`.

use std::path::PathBuf;

use clap::Args;
use model::TimestampMs;
use server::cli::{HttpFlags, time_ms};

/// Flags of `norn check route`.
#[derive(Args, Clone, Debug)]
pub struct CheckRouteFlags {
    /// File for --alertmanager.config-file
    #[arg(value_name = "ALERTMANAGER-CONFIG-FILE")]
    pub(crate) file: PathBuf,
    /// Labels of the alert, including the cluster's external labels
    #[arg(value_name = "NAME=VALUE", required = true, value_parser = parse_label)]
    pub(crate) labels: Vec<(String, String)>,
    /// An annotation of the alert; may be given several times
    #[arg(long = "annotation", value_name = "NAME=VALUE", value_parser = parse_pair)]
    pub(crate) annotations: Vec<(String, String)>,
    /// Time for which time intervals and silences are checked
    #[arg(long = "time", value_name = "TIME", value_parser = time_ms, default_value = "now")]
    pub(crate) time_ms: TimestampMs,
    /// Try the message about the alert's end; with --send, it closes the incident of an earlier test
    #[arg(long = "resolved")]
    pub(crate) resolved: bool,
    /// Send each message, marked as a test, even if the alert would be muted
    #[arg(long = "send")]
    pub(crate) send: bool,
    /// URL of a running Norn or Alertmanager, whose silences and firing alerts are checked too
    #[arg(long = "url", value_name = "URL")]
    pub(crate) url: Option<String>,
    /// URL with which the links in messages begin
    #[arg(long = "web.external-url", value_name = "URL", default_value = "http://localhost:9090")]
    pub(crate) external_url: String,
    #[command(flatten)]
    pub(crate) http: HttpFlags,
}

/// Reads `name=value`, with any spaces around both. Either may be in double quotes, as amtool takes it and the web page shows it.
fn parse_pair(text: &str) -> Result<(String, String), &'static str> {
    let is_plain =
        |(name, value): &(&str, &str)| !name.is_empty() && !name.ends_with('!') && !value.starts_with('~');
    let pair = text.split_once('=').map(|(name, value)| (name.trim(), value.trim()));
    let (name, value) = pair.filter(is_plain).ok_or("expected NAME=VALUE, such as severity=page")?;
    let plain = |text: &str| unquote(text).unwrap_or_else(|| text.to_owned());
    Ok((plain(name), plain(value)))
}

fn unquote(text: &str) -> Option<String> {
    serde_json::from_str(text.trim()).ok()
}

/// Reads a pair, unless it is part of a pasted set of labels. That would become one strange label, and match no route.
fn parse_label(text: &str) -> Result<(String, String), &'static str> {
    let pair = parse_pair(text)?;
    let (name, value) = &pair;
    let is_bare = |part: &str| unquote(part).is_none();
    let (has_bare_name, has_bare_value) =
        text.split_once('=').map_or((true, true), |(name, value)| (is_bare(name), is_bare(value)));
    let has_second_pair =
        value.split(|sign: char| sign == ',' || sign.is_whitespace()).skip(1).any(|word| word.contains('='));
    let has_loose_end = value.starts_with(['"', '\'', '='])
        || value.ends_with(',')
        || value.ends_with('}') && !value.contains('{');
    if has_bare_name && name.contains(['{', '}', ',', ' ', '"'])
        || has_bare_value && (has_second_pair || has_loose_end)
    {
        return Err(
            r#"expected one NAME=VALUE in each argument, without braces or commas; if this is one value, write 'NAME="VALUE"'"#,
        );
    }
    Ok(pair)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_annotation_may_have_any_text() {
        assert_eq!(
            parse_pair("summary=full, used=99%,"),
            Ok(("summary".to_owned(), "full, used=99%,".to_owned()))
        );
    }

    #[test]
    fn a_pair_is_no_matcher() {
        for (text, expected) in [
            ("a=b=c d", Some("b=c d")),
            (r#"a="~b""#, Some("~b")),
            ("a=1", Some("1")),
            ("a = b", Some("b")),
            (r#""a b"=c"#, Some("c")),
            (r#"{a="b", c="d"}"#, None),
            ("{a=b,", None),
            (r#"a="b","#, None),
            ("a=b,c=d", None),
            ("a=b}", None),
            ("a='b'", None),
            ("a=b\nc=d", None),
            ("a==b", None),
            (r#"a="b, c=d""#, Some("b, c=d")),
            ("a=/b,c/{id}", Some("/b,c/{id}")),
            ("a", None),
            ("=b", None),
            ("a!=b", None),
            ("a=~b", None),
        ] {
            assert_eq!(parse_label(text).ok().map(|(_, value)| value).as_deref(), expected, "{text}");
        }
    }
}

//! Rewrites the heads of HTTP/1 requests, so that hyper accepts what Go's servers accept:
//!
//! 1. characters that clients leave unescaped in a URL (`"`, `<`, `>`, `#`, letters beyond ASCII) are escaped;
//! 2. a header value that continues on the next line is joined to one line;
//! 3. a query too long for a URL of the `http` crate becomes a form in the body, where handlers look for parameters as well.
//!
//! Everything else passes unchanged: hyper refuses malformed heads.
//!
//! Source: Go's `net/http` (`readRequest`), `net/url` (`ParseRequestURI`), `net/textproto` (`ReadMIMEHeader`).

use std::borrow::Cow;

use percent_encoding::{AsciiSet, percent_encode};

use super::framing::BodyFraming;

/// Longer request targets do not fit into the `http` crate's URLs, which have 16 bits for their length.
const TARGET_BYTES_MAX: usize = u16::MAX as usize - 1;

/// A request head, and what follows it.
pub(super) struct RewrittenHead {
    /// The head, and the body when that was made from the query.
    pub(super) bytes: Vec<u8>,
    /// Framing of the body that the client sends.
    pub(super) body: BodyFraming,
}

/// Returns how many bytes the head at the start of `bytes` has, its empty line included; `from` bytes were searched before.
/// The caller has skipped the empty lines before it.
pub(super) fn length(bytes: &[u8], from: usize) -> Option<usize> {
    // The terminator may begin up to three bytes before the new data.
    let start = from.saturating_sub(3);
    let mut line_starts = bytes[start..].iter().enumerate().filter(|(_, byte)| **byte == b'\n');
    line_starts.find_map(|(at, _)| {
        let next = start + at + 1;
        let rest = &bytes[next..];
        let has_empty_line = rest.starts_with(b"\n") || rest.starts_with(b"\r\n");
        has_empty_line.then(|| next + if rest[0] == b'\n' { 1 } else { 2 })
    })
}

/// Rewrites a whole head.
pub(super) fn rewrite(head: &[u8]) -> RewrittenHead {
    let lines = unfold(head);
    let body = BodyFraming::from_headers(&lines);
    let unchanged = |body| RewrittenHead { bytes: head.to_vec(), body };
    let request: Vec<&[u8]> = lines[0].splitn(3, |byte| *byte == b' ').collect();
    let [method, target, version] = request[..] else { return unchanged(BodyFraming::Unknown) };
    if matches!(body, BodyFraming::Unknown) {
        return unchanged(body);
    }
    let target = escape(target);
    let (target, form) = match target.iter().position(|byte| *byte == b'?') {
        Some(at) if target.len() > TARGET_BYTES_MAX && matches!(body, BodyFraming::Head) => {
            (&target[..at], Some(&target[at + 1..]))
        }
        _ => (&*target, None),
    };
    let mut bytes = Vec::with_capacity(head.len() + target.len() / 8 + 96);
    bytes.extend_from_slice(&[method, target, version].join(&b' '));
    bytes.extend_from_slice(b"\r\n");
    let is_replaced = |line: &[u8]| form.is_some() && name(line).eq_ignore_ascii_case(b"content-type");
    for line in lines[1..].iter().filter(|line| !is_replaced(line)) {
        bytes.extend_from_slice(line);
        bytes.extend_from_slice(b"\r\n");
    }
    if let Some(form) = form {
        let type_and_length =
            format!("content-type: application/x-www-form-urlencoded\r\ncontent-length: {}\r\n", form.len());
        bytes.extend_from_slice(type_and_length.as_bytes());
    }
    bytes.extend_from_slice(b"\r\n");
    bytes.extend_from_slice(form.unwrap_or_default());
    RewrittenHead { bytes, body }
}

/// Returns the name of a header line.
pub(super) fn name(line: &[u8]) -> &[u8] {
    &line[..line.iter().position(|byte| *byte == b':').unwrap_or(line.len())]
}

/// Splits a head into lines without their ends; lines that begin with a blank continue the one before.
fn unfold(head: &[u8]) -> Vec<Cow<'_, [u8]>> {
    let mut lines: Vec<Cow<'_, [u8]>> = Vec::new();
    for line in head.split(|byte| *byte == b'\n') {
        let line = line.strip_suffix(b"\r").unwrap_or(line);
        match lines.len() {
            // A continuation of the request line is malformed.
            2.. if line.starts_with(b" ") || line.starts_with(b"\t") => {
                let before = lines.last_mut().expect("there are two").to_mut();
                before.push(b' ');
                before.extend_from_slice(line.trim_ascii());
            }
            _ if line.is_empty() && !lines.is_empty() => {}
            _ => lines.push(Cow::Borrowed(line)),
        }
    }
    lines
}

/// Escapes the characters that a URL of the `http` crate may not hold, except control characters: Go refuses those too.
fn escape(target: &[u8]) -> Cow<'_, [u8]> {
    const ESCAPED: &AsciiSet = &AsciiSet::EMPTY.add(b'"').add(b'#').add(b'<').add(b'>').add(b'`');
    match Cow::from(percent_encode(target, ESCAPED)) {
        Cow::Borrowed(same) if same.len() == target.len() => Cow::Borrowed(target),
        escaped => Cow::Owned(escaped.into_owned().into_bytes()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(head: &str, expected: &str) {
        assert_eq!(length(head.as_bytes(), 0), Some(head.len()), "{head:?}");
        assert_eq!(String::from_utf8_lossy(&rewrite(head.as_bytes()).bytes), expected, "{head:?}");
    }

    #[test]
    fn heads_become_what_hyper_takes() {
        for (head, expected) in [
            ("GET / HTTP/1.1\r\nHost: a\r\n\r\n", "GET / HTTP/1.1\r\nHost: a\r\n\r\n"),
            ("GET /q?a={b=\"c\"}>1 HTTP/1.1\r\n\r\n", "GET /q?a={b=%22c%22}%3E1 HTTP/1.1\r\n\r\n"),
            ("GET /q?a=b#c<`é HTTP/1.1\r\n\r\n", "GET /q?a=b%23c%3C%60%C3%A9 HTTP/1.1\r\n\r\n"),
            ("GET http://h:1/\"?a=\"b HTTP/1.1\r\n\r\n", "GET http://h:1/%22?a=%22b HTTP/1.1\r\n\r\n"),
            // Line ends as some clients send them.
            ("GET / HTTP/1.1\nA: b\n\n", "GET / HTTP/1.1\r\nA: b\r\n\r\n"),
            (
                "GET / HTTP/1.1\r\nA: b,\r\n  c\r\n\td\r\nE: f\r\n\r\n",
                "GET / HTTP/1.1\r\nA: b, c d\r\nE: f\r\n\r\n",
            ),
            // Requests that Go refuses are left to hyper.
            ("GET /a b HTTP/1.1\r\n\r\n", "GET /a b HTTP/1.1\r\n\r\n"),
            ("nonsense\r\n\r\n", "nonsense\r\n\r\n"),
            ("GET / HTTP/1.1\r\n A: b\r\n\r\n", "GET / HTTP/1.1\r\n A: b\r\n\r\n"),
        ] {
            check(head, expected);
        }
    }

    #[test]
    fn a_long_query_becomes_a_form() {
        let query = format!("query={}", "a".repeat(1 << 20));
        let length = query.len();
        let form = format!(
            "content-type: application/x-www-form-urlencoded\r\ncontent-length: {length}\r\n\r\n{query}"
        );
        check(
            &format!("GET /q?{query} HTTP/1.1\r\nContent-Type: text/plain\r\nA: b\r\n\r\n"),
            &format!("GET /q HTTP/1.1\r\nA: b\r\n{form}"),
        );
        // A request with a body already carries its long parameters there.
        let with_body = format!("POST /q?{query} HTTP/1.1\r\nContent-Length: 1\r\n\r\n");
        check(&with_body, &with_body);
    }

    #[test]
    fn a_head_ends_with_its_first_empty_line() {
        for (bytes, from, expected) in [
            ("GET / HTTP/1.1\r\n", 0, None),
            ("GET / HTTP/1.1\r\n\r", 0, None),
            ("GET / HTTP/1.1\r\n\r\nrest\r\n\r\n", 0, Some(18)),
            ("GET / HTTP/1.1\r\n\r\n", 17, Some(18)),
            ("GET / HTTP/1.1\n\nrest", 15, Some(16)),
        ] {
            assert_eq!(length(bytes.as_bytes(), from), expected, "{bytes:?} from {from}");
        }
    }
}

//! Finds the end of HTTP/1 request bodies, where the next head starts.
//!
//! Source: RFC 9112, sections 6 and 7.1.

use std::borrow::Cow;

use super::head::name;

/// What follows on a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum BodyFraming {
    /// The head of a request.
    Head,
    /// This many bytes of a body.
    Length(u64),
    /// A body in chunks.
    Chunked(ChunkState),
    /// Unknown: HTTP/2, or a malformed request. Stays so until the connection ends.
    Unknown,
}

/// Position within a chunked body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ChunkState {
    /// Digits of the next chunk's size; contains the value so far.
    Size(u64),
    /// The rest of the line with the size.
    Extension(u64),
    /// This many bytes of a chunk.
    Data(u64),
    /// The line end after a chunk.
    DataEnd,
    /// Trailer lines after the last chunk; contains whether the current line is empty so far.
    Trailer { is_empty: bool },
}

impl BodyFraming {
    /// Reads from the lines of a head how its body is framed.
    pub(super) fn from_headers(lines: &[Cow<'_, [u8]>]) -> Self {
        if [&b"PRI "[..], b"CONNECT "].iter().any(|method| lines[0].starts_with(method)) {
            return Self::Unknown;
        }
        let values = |wanted: &'static [u8]| {
            let found = lines[1..].iter().filter(move |line| name(line).eq_ignore_ascii_case(wanted));
            found.map(move |line| line.get(wanted.len() + 1..).unwrap_or_default().trim_ascii())
        };
        let mut codings = values(b"transfer-encoding");
        let mut lengths = values(b"content-length");
        match (codings.next(), lengths.next()) {
            (None, None) => Self::Head,
            (Some(coding), None) if coding.eq_ignore_ascii_case(b"chunked") && codings.next().is_none() => {
                Self::Chunked(ChunkState::Size(0))
            }
            (None, Some(length)) if lengths.all(|other| other == length) => {
                let length = std::str::from_utf8(length).ok().and_then(|length| length.parse().ok());
                length.map_or(Self::Unknown, Self::body)
            }
            _ => Self::Unknown,
        }
    }

    fn body(length: u64) -> Self {
        if length == 0 { Self::Head } else { Self::Length(length) }
    }

    /// Consumes the part of `bytes` that belongs to the current body, and returns its length.
    pub(super) fn take(&mut self, bytes: &[u8]) -> usize {
        let mut taken = 0;
        while taken < bytes.len() {
            let rest = &bytes[taken..];
            taken += match self {
                Self::Head => break,
                Self::Unknown => rest.len(),
                Self::Length(left) => {
                    let count = rest.len().min(usize::try_from(*left).unwrap_or(usize::MAX));
                    *self = Self::body(*left - count as u64);
                    count
                }
                Self::Chunked(chunk) => {
                    let (count, next) = chunk.take(rest);
                    *self = next;
                    count
                }
            };
        }
        taken
    }
}

impl ChunkState {
    /// Consumes a byte, or the data of a chunk; returns how many bytes, and what comes next. `bytes` is not empty.
    fn take(self, bytes: &[u8]) -> (usize, BodyFraming) {
        let next = match (self, bytes[0]) {
            (Self::Data(left), _) => {
                let count = bytes.len().min(usize::try_from(left).unwrap_or(usize::MAX));
                let left = left - count as u64;
                let next = if left == 0 { Self::DataEnd } else { Self::Data(left) };
                return (count, BodyFraming::Chunked(next));
            }
            (Self::Size(0) | Self::Extension(0), b'\n') => Self::Trailer { is_empty: true },
            (Self::Size(size) | Self::Extension(size), b'\n') => Self::Data(size),
            (Self::Size(size), digit) if digit.is_ascii_hexdigit() => {
                let digit = char::from(digit).to_digit(16).unwrap_or_default();
                match size.checked_mul(16) {
                    Some(size) => Self::Size(size + u64::from(digit)),
                    None => return (1, BodyFraming::Unknown),
                }
            }
            (Self::Size(size) | Self::Extension(size), _) => Self::Extension(size),
            (Self::DataEnd, b'\r') => Self::DataEnd,
            (Self::DataEnd, b'\n') => Self::Size(0),
            (Self::DataEnd, _) => return (1, BodyFraming::Unknown),
            (Self::Trailer { is_empty: true }, b'\n') => return (1, BodyFraming::Head),
            (Self::Trailer { .. }, b'\n') => Self::Trailer { is_empty: true },
            (Self::Trailer { is_empty }, b'\r') => Self::Trailer { is_empty },
            (Self::Trailer { .. }, _) => Self::Trailer { is_empty: false },
        };
        (1, BodyFraming::Chunked(next))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_head_says_how_its_body_is_framed() {
        for (headers, expected) in [
            (&["Host: a"][..], BodyFraming::Head),
            (&["content-length: 0"], BodyFraming::Head),
            (&["Content-Length: 12", "content-length:12"], BodyFraming::Length(12)),
            (&["Transfer-Encoding: Chunked"], BodyFraming::Chunked(ChunkState::Size(0))),
            (&["Content-Length: 1", "Content-Length: 2"], BodyFraming::Unknown),
            (&["Content-Length: x"], BodyFraming::Unknown),
            (&["Content-Length: 1", "Transfer-Encoding: chunked"], BodyFraming::Unknown),
            (&["Transfer-Encoding: gzip, chunked"], BodyFraming::Unknown),
        ] {
            let lines = [&["POST / HTTP/1.1"][..], headers].concat();
            let lines: Vec<Cow<'_, [u8]>> = lines.iter().map(|line| line.as_bytes().into()).collect();
            assert_eq!(BodyFraming::from_headers(&lines), expected, "{headers:?}");
        }
        assert_eq!(BodyFraming::from_headers(&[Cow::Borrowed(b"PRI * HTTP/2.0")]), BodyFraming::Unknown);
    }

    #[test]
    fn a_body_ends_where_the_next_head_begins() {
        for (framing, body) in [
            (BodyFraming::Length(3), "abc"),
            (BodyFraming::Chunked(ChunkState::Size(0)), "3\r\nabc\r\n0\r\n\r\n"),
            (BodyFraming::Chunked(ChunkState::Size(0)), "0a;x=y\r\n0123456789\r\n1\na\n0\r\nA: b\r\n\r\n"),
        ] {
            let bytes = format!("{body}GET / HTTP/1.1\r\n");
            // The result is the same wherever the body is split.
            for cut in 0..=body.len() {
                let mut left = framing;
                assert_eq!(left.take(&bytes.as_bytes()[..cut]), cut, "{body:?} cut at {cut}");
                assert_eq!(left.take(&bytes.as_bytes()[cut..]), body.len() - cut, "{body:?} cut at {cut}");
                assert_eq!(left, BodyFraming::Head, "{body:?}");
            }
        }
    }
}

//! The cluster key, with which the processes of a cluster authenticate each other.
//!
//! Its file has one key per line. Calls carry the first one, and any of them is accepted, so a key can be replaced
//! without an interruption: add the new one as the last line everywhere, then make it the first, then remove the old
//! one. Without TLS, the key can be read on the network.

use std::path::Path;

use http::HeaderValue;
use service::files::FollowedValue;
use subtle::{Choice, ConstantTimeEq};

use crate::credentials::{CredentialsError, in_file};

/// Minimum length of a key. Shorter ones can be guessed.
const KEY_LENGTH_MIN: usize = 16;
/// Maximum number of keys in a file: replacing one needs two.
const KEYS_MAX: usize = 16;

/// The keys of a file.
pub struct ClusterKeys(Vec<HeaderValue>);

/// Why a file of keys is refused. No variant holds a key, since errors are logged.
#[derive(Debug, thiserror::Error)]
enum KeyFileError {
    #[error("it is not text")]
    NotText(#[from] std::str::Utf8Error),
    #[error("it has no key")]
    Empty,
    #[error("it has {0} keys, more than the {KEYS_MAX} allowed")]
    TooMany(usize),
    #[error("the key in line {line} is too short, expected at least {KEY_LENGTH_MIN} characters")]
    TooShort { line: usize },
    #[error("the key in line {line} has a space or a character beyond ASCII")]
    NotAscii { line: usize },
}

impl ClusterKeys {
    /// Reads a file, and reloads it when it changes.
    ///
    /// # Errors
    /// An explanation that names the file but no key.
    pub fn open(file: &Path) -> Result<FollowedValue<Self>, CredentialsError> {
        let path = file.to_owned();
        FollowedValue::new("cluster key", move |files| {
            let text = files.read(&path).map_err(|error| in_file(&path, error))?;
            Self::read(&text).map_err(|error| in_file(&path, error))
        })
    }

    fn read(text: &[u8]) -> Result<Self, KeyFileError> {
        let text = str::from_utf8(text)?;
        let lines = (1..).zip(text.lines().map(str::trim)).filter(|(_, line)| !line.is_empty());
        let keys: Vec<HeaderValue> =
            lines.map(|(number, line)| key(number, line)).collect::<Result<_, _>>()?;
        match keys.len() {
            0 => Err(KeyFileError::Empty),
            1..=KEYS_MAX => Ok(Self(keys)),
            count => Err(KeyFileError::TooMany(count)),
        }
    }

    /// Returns the key that calls carry.
    pub(crate) fn first(&self) -> HeaderValue {
        self.0[0].clone()
    }

    /// Returns whether a call carries one of the keys, in constant time.
    pub(crate) fn accept(&self, presented: &HeaderValue) -> bool {
        let equal = |key: &HeaderValue| key.as_bytes().ct_eq(presented.as_bytes());
        self.0.iter().fold(Choice::from(0), |found, key| found | equal(key)).into()
    }
}

fn key(number: usize, line: &str) -> Result<HeaderValue, KeyFileError> {
    if line.len() < KEY_LENGTH_MIN {
        return Err(KeyFileError::TooShort { line: number });
    }
    let is_plain = line.bytes().all(|byte| byte.is_ascii_graphic());
    let key = HeaderValue::from_str(line).ok().filter(|_| is_plain);
    let mut key = key.ok_or(KeyFileError::NotAscii { line: number })?;
    // Excluded from debug output and from HTTP/2 header tables.
    key.set_sensitive(true);
    Ok(key)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_key_is_sent_and_each_is_accepted() {
        let keys = ClusterKeys::read(b"\n0123456789abcdef\r\n  fedcba9876543210 \n").expect("two keys");
        assert_eq!(keys.first(), "0123456789abcdef");
        for (presented, is_accepted) in
            [("0123456789abcdef", true), ("fedcba9876543210", true), ("0123456789abcde", false), ("", false)]
        {
            assert_eq!(keys.accept(&HeaderValue::from_static(presented)), is_accepted, "{presented}");
        }
        assert!(!format!("{:?}", keys.first()).contains("0123"), "it is not shown");
    }

    #[test]
    fn errors_name_the_line_and_not_the_key() {
        let many = "0123456789abcdef\n".repeat(17);
        for (text, expected) in [
            ("\n\n", "it has no key"),
            ("secret", "the key in line 1 is too short, expected at least 16 characters"),
            (
                "0123456789abcdef\na secret with spaces",
                "the key in line 2 has a space or a character beyond ASCII",
            ),
            (&many, "it has 17 keys, more than the 16 allowed"),
        ] {
            assert_eq!(ClusterKeys::read(text.as_bytes()).err().expect(expected).to_string(), expected);
        }
    }
}

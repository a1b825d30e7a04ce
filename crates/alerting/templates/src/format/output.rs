//! Text that grows up to a limit.

/// How long a template, a text that it makes, and its result may be.
pub(crate) const TEXT_BYTES_MAX: usize = 1 << 20;

/// A text has outgrown [`TEXT_BYTES_MAX`].
#[derive(Debug, thiserror::Error)]
#[error("more than {TEXT_BYTES_MAX} bytes of text")]
pub(crate) struct TextTooLong;

/// A text with a maximum length, so that its writer can stop early.
#[derive(Debug, Default)]
pub(crate) struct LimitedText {
    text: String,
    is_full: bool,
}

impl LimitedText {
    pub(crate) fn is_full(&self) -> bool {
        self.is_full
    }

    pub(crate) fn push_str(&mut self, text: &str) {
        self.is_full |= self.text.len() + text.len() > TEXT_BYTES_MAX;
        if !self.is_full {
            self.text.push_str(text);
        }
    }

    pub(crate) fn push(&mut self, c: char) {
        self.push_str(c.encode_utf8(&mut [0; 4]));
    }

    /// Appends an ASCII character this many times.
    pub(crate) fn repeat(&mut self, c: char, times: usize) {
        self.is_full |= self.text.len() + times > TEXT_BYTES_MAX;
        if !self.is_full {
            self.text.extend(std::iter::repeat_n(c, times));
        }
    }

    /// Returns the text, or an error if it became too long.
    pub(crate) fn finish(self) -> Result<String, TextTooLong> {
        if self.is_full { Err(TextTooLong) } else { Ok(self.text) }
    }
}

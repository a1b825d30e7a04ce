//! Mails: their senders and recipients, and their bytes (RFC 5322, RFC 2045 to 2047).

use config::alertmanager::receivers::{EmailConfig, EmailThread};
use jiff::Timestamp;
use jiff::fmt::strtime;

use super::size::{SizeLimit, TextMarkup};
use super::{DEFAULT_BODY, DEFAULT_TITLE, ReceiverInput, addresses};

/// A little below the most that a template may write.
const PART_SIZE: SizeLimit = SizeLimit::Bytes(900_000);
const DEFAULT_HTML: &str = r#"{{ template "email.default.html" . }}"#;
/// The longest line of an encoded body, and of an encoded word.
const LINE_BYTES_MAX: usize = 75;
/// How much of the group's hash names a thread.
const THREAD_CHARACTERS: usize = 16;

/// A mail, ready to be handed over.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EmailMessage {
    /// Address of the sender.
    pub from: String,
    /// Addresses of the recipients.
    pub to: Vec<String>,
    /// Headers and body; lines end with CR and LF.
    pub message: Vec<u8>,
}

pub(super) fn build(email: &EmailConfig, letter: &ReceiverInput<'_>) -> Result<EmailMessage, String> {
    // Readers show the last part that they understand.
    let parts = [
        ("plain", letter.body(&email.text, DEFAULT_BODY, PART_SIZE)),
        ("html", letter.fitted(&email.html, DEFAULT_HTML, PART_SIZE, TextMarkup::Html).text),
    ];
    let mut headers = Vec::new();
    for (name, template) in &email.headers {
        let value = match name.as_str() {
            "Subject" => Ok(letter.text_or(template, DEFAULT_TITLE)),
            "From" => letter.text(template).or_else(|_| letter.text(&email.from)),
            "To" => letter.text(template).or_else(|_| letter.text(&email.to)),
            _ => letter.text(template),
        };
        headers.extend(value.ok().map(|value| (name.as_str(), header_value(&value))));
    }
    let from = addresses::parse(&letter.text(&email.from)?)?;
    let [from] = from.as_slice() else {
        return Err(format!("must be exactly one 'from' address (got: {})", from.len()));
    };
    let to = addresses::parse(&letter.text(&email.to)?)?;
    if headers.iter().all(|(name, _)| *name != "Message-Id") {
        let (_, domain) = from.rsplit_once('@').expect("an address has a domain");
        // Lets a server recognize a mail that it gets twice.
        headers.push(("Message-Id", format!("<{}@{domain}>", letter.idempotency_key)));
    }
    let time = Timestamp::from_millisecond(letter.sent_at.0).unwrap_or_default();
    let date = |format: &str| strtime::format(format, time).map_err(|error| error.to_string());
    let by_day = match email.thread {
        EmailThread::Off => None,
        EmailThread::All => Some(String::new()),
        EmailThread::Daily => Some(date("%Y-%m-%d")?),
    };
    if let Some(day) = by_day {
        let group = &letter.incident_key()[..THREAD_CHARACTERS];
        let root = format!("<alert-{group}-{day}@alertmanager>");
        headers.push(("References", root.clone()));
        headers.push(("In-Reply-To", root));
    }
    let boundary = format!("norn-{}", letter.idempotency_key);
    headers.push(("Date", date("%a, %d %b %Y %H:%M:%S +0000")?));
    headers.push(("Content-Type", format!("multipart/alternative; boundary=\"{boundary}\"")));
    headers.push(("MIME-Version", "1.0".to_owned()));
    let mut message: String = headers.iter().map(|(name, value)| format!("{name}: {value}\r\n")).collect();
    message.push_str("\r\n");
    for (kind, body) in parts.iter().filter(|(_, body)| !body.is_empty()) {
        message.push_str(&format!(
            "--{boundary}\r\nContent-Transfer-Encoding: quoted-printable\r\nContent-Type: text/{kind}; charset=UTF-8\r\n\r\n"
        ));
        message.push_str(&quoted_printable(body));
        message.push_str("\r\n");
    }
    message.push_str(&format!("--{boundary}--\r\n"));
    Ok(EmailMessage { from: from.clone(), to, message: message.into_bytes() })
}

/// Encodes the value of a header where it is more than ASCII text, so that no text can begin a header of its own.
fn header_value(value: &str) -> String {
    if value.bytes().all(|b| b == b' ' || b == b'\t' || b.is_ascii_graphic()) {
        return value.to_owned();
    }
    let begin = "=?utf-8?q?";
    let end = "?=";
    let mut words = vec![String::from(begin)];
    for c in value.chars() {
        let mut encoded = String::new();
        for byte in c.encode_utf8(&mut [0; 4]).bytes() {
            match byte {
                b' ' => encoded.push('_'),
                b'=' | b'?' | b'_' => encoded.push_str(&format!("={byte:02X}")),
                b if b.is_ascii_graphic() => encoded.push(char::from(b)),
                b => encoded.push_str(&format!("={b:02X}")),
            }
        }
        if words.last().is_some_and(|word| word.len() + encoded.len() + end.len() > LINE_BYTES_MAX) {
            words.push(String::from(begin));
        }
        words.last_mut().expect("there is always one").push_str(&encoded);
    }
    words.iter().map(|word| format!("{word}{end}")).collect::<Vec<_>>().join("\r\n ")
}

/// Encodes a text so that every server passes it on unchanged.
fn quoted_printable(text: &str) -> String {
    let mut encoded = String::with_capacity(text.len());
    for (index, line) in text.split('\n').enumerate() {
        if index > 0 {
            encoded.push_str("\r\n");
        }
        let line = line.strip_suffix('\r').unwrap_or(line).as_bytes();
        let mut length = 0;
        for (at, byte) in line.iter().enumerate() {
            let is_last = at + 1 == line.len();
            let unit = match byte {
                b' ' | b'\t' if !is_last => char::from(*byte).to_string(),
                b'=' => "=3D".to_owned(),
                b if b.is_ascii_graphic() => char::from(*b).to_string(),
                b => format!("={b:02X}"),
            };
            if length + unit.len() > LINE_BYTES_MAX {
                encoded.push_str("=\r\n");
                length = 0;
            }
            length += unit.len();
            encoded.push_str(&unit);
        }
    }
    encoded
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn texts_are_encoded() {
        assert_eq!(header_value("plain text"), "plain text");
        assert_eq!(header_value("Übersicht 1=1"), "=?utf-8?q?=C3=9Cbersicht_1=3D1?=");
        assert_eq!(header_value("a\r\nBcc: b"), "=?utf-8?q?a=0D=0ABcc:_b?=");
        assert!(header_value(&"ü".repeat(100)).split("\r\n ").all(|word| word.len() <= LINE_BYTES_MAX));
        assert_eq!(quoted_printable("a = ü \nb\r\n"), "a =3D =C3=BC=20\r\nb\r\n");
        let long = quoted_printable(&"x=".repeat(100));
        assert!(long.split("\r\n").all(|line| line.len() <= 76));
        assert_eq!(long.replace("=\r\n", ""), "x=3D".repeat(100));
    }
}

//! Mails: their senders and recipients, and their bytes (RFC 5322, RFC 2045 to 2047).

use jiff::Timestamp;
use jiff::fmt::strtime;
use lettre::message::header::{
    ContentTransferEncoding, ContentType, HeaderName, HeaderValue, MIME_VERSION_1_0,
};
use lettre::message::{MultiPart, SinglePart};

use super::{Email, EmailThread, SmtpConfig};
use crate::MessageError;
use crate::receivers::size::{SizeLimit, TextMarkup};
use crate::receivers::{DEFAULT_BODY, ReceiverInput, addresses};

/// A little below the most that a template may write.
const PART_SIZE: SizeLimit = SizeLimit::Bytes(900_000);
const DEFAULT_HTML: &str = r#"{{ template "email.default.html" . }}"#;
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
    /// The server that takes it.
    pub smtp: SmtpConfig,
}

pub(super) fn build(email: &Email, input: &ReceiverInput<'_>) -> Result<EmailMessage, MessageError> {
    // Readers show the last part that they understand.
    let parts = [
        (ContentType::TEXT_PLAIN, input.body(&email.text, DEFAULT_BODY, PART_SIZE)),
        (ContentType::TEXT_HTML, input.fitted(&email.html, DEFAULT_HTML, PART_SIZE, TextMarkup::Html).text),
    ];
    let mut headers = Vec::new();
    for (name, template) in &email.headers {
        let value = match name.as_str() {
            "Subject" => Ok(input.title(template)),
            "From" => input.text(template).or_else(|_| input.text(&email.from)),
            "To" => input.text(template).or_else(|_| input.text(&email.to)),
            _ => input.text(template),
        };
        headers.extend(value.ok().map(|value| (name.as_str(), value)));
    }
    let from = addresses::parse(&input.text(&email.from)?)?;
    let [from] = from.as_slice() else {
        return Err(MessageError::Senders(from.len()));
    };
    let to = addresses::parse(&input.text(&email.to)?)?;
    if headers.iter().all(|(name, _)| *name != "Message-Id") {
        let (_, domain) = from.rsplit_once('@').expect("an address has a domain");
        // Lets a server recognize a mail that it gets twice.
        headers.push(("Message-Id", format!("<{}@{domain}>", input.idempotency_key)));
    }
    let time = Timestamp::from_millisecond(input.sent_at.0).unwrap_or_default();
    let date = |format: &str| strtime::format(format, time).expect("the formats are constants");
    let by_day = match email.thread {
        EmailThread::Off => None,
        EmailThread::All => Some(String::new()),
        EmailThread::Daily => Some(date("%Y-%m-%d")),
    };
    if let Some(day) = by_day {
        let group = &input.incident_key()[..THREAD_CHARACTERS];
        let root = format!("<alert-{group}-{day}@alertmanager>");
        headers.push(("References", root.clone()));
        headers.push(("In-Reply-To", root));
    }
    headers.push(("Date", date("%a, %d %b %Y %H:%M:%S +0000")));
    Ok(EmailMessage {
        from: from.clone(),
        to,
        message: mime(headers, parts, input.idempotency_key),
        smtp: email.smtp.clone(),
    })
}

/// The headers go on the outer part: lettre's `Message` refuses some senders that Alertmanager accepts.
fn mime(headers: Vec<(&str, String)>, parts: [(ContentType, String); 2], key: &str) -> Vec<u8> {
    let mut mail = MultiPart::alternative().boundary(format!("norn-{key}")).header(MIME_VERSION_1_0).build();
    // The boundary is kept in `Content-Type`, so a user's header must not replace it.
    for (name, value) in headers.into_iter().filter(|(name, _)| *name != "Content-Type") {
        let name =
            HeaderName::new_from_ascii(name.to_owned()).expect("names are checked when the file is read");
        mail.headers_mut().insert_raw(HeaderValue::new(name, value));
    }
    for (kind, body) in parts.into_iter().filter(|(_, body)| !body.is_empty()) {
        mail = mail.singlepart(
            SinglePart::builder().header(ContentTransferEncoding::QuotedPrintable).header(kind).body(body),
        );
    }
    mail.formatted()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_text_breaks_the_structure() {
        let headers = vec![("Subject", "a\r\nBcc: b".to_owned()), ("Content-Type", "text/html".to_owned())];
        let parts = [(ContentType::TEXT_PLAIN, "x=ü\0".repeat(500)), (ContentType::TEXT_HTML, String::new())];
        let mail = String::from_utf8(mime(headers, parts, "k")).expect("ASCII");
        assert!(
            mail.lines().all(|line| line.is_ascii() && line.len() <= 78 && !line.starts_with("Bcc")),
            "{mail}"
        );
        assert!(!mail.contains("text/html") && mail.ends_with("--norn-k--\r\n"), "{mail}");
    }
}

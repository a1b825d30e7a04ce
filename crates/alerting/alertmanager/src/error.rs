//! Why a message was not built.

use std::path::PathBuf;

/// Why no message can be built for a notification.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MessageError {
    /// A template failed, with the renderer's message.
    #[error("{0}")]
    Template(String),
    /// The caller did not pass the content of this file.
    #[error("{} was not read", .0.display())]
    NotRead(PathBuf),
    /// The named URL is malformed.
    #[error("{0} is not valid: {1}")]
    Url(&'static str, config::UrlError),
    /// The named destination is empty.
    #[error("{0} is empty after its template was rendered")]
    Empty(&'static str),
    /// The key of the named service is empty.
    #[error("the key of {0} is empty")]
    NoKey(&'static str),
    /// A mail address is malformed.
    #[error("{} is not a mail address", model::labels::quote(.0))]
    Address(String),
    /// A list of mail addresses is malformed, for this reason.
    #[error("{list} is not a list of mail addresses: {1}", list = model::labels::quote(.0))]
    AddressList(String, &'static str),
    /// A mail has this many senders.
    #[error("must be exactly one 'from' address (got: {0})")]
    Senders(usize),
}

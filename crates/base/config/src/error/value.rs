//! Why the text of one key is refused. `ConfigErrors` adds the key and its position.

use model::RegexpError;
use model::labels::quote;

use super::UnknownName;

/// A value that its key does not accept.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ValueError {
    #[error("expected Alertmanager api version to be one of [{expected}] but got {text}")]
    ApiVersion { expected: &'static str, text: String },
    #[error("{} is not a name of AWS, expected letters, digits and dashes", quote(.name))]
    AwsName { name: String },
    #[error("{text} is not supported, it is no longer safe: write TLS12 or TLS13")]
    UnsafeTlsVersion { text: String },
    #[error("unknown TLS version: {text}")]
    TlsVersion { text: String },
    #[error("{} is not a strategy, expected OnNamespace, OnNamespaceExceptForAlertmanagerNamespace or None", quote(.name))]
    MatcherStrategy { name: String },
    #[error("not a number: {text:?}")]
    Number { text: String },
    #[error("cannot parse {text:?} to a valid timestamp")]
    Timestamp { text: String },
    #[error("invalid fallback_scrape_protocol: {source}")]
    FallbackProtocol { source: UnknownName },
    #[error("unknown scheme {}, expected http or https", quote(.text))]
    Scheme { text: String },
    #[error("invalid ClientAuth: {text}")]
    ClientAuth { text: String },
    #[error("not a duration: {text:?}, expected one like 100ms, 1s or 1m30s")]
    Duration { text: String },
    #[error("unknown relabel action {}", quote(.text))]
    RelabelAction { text: String },
    #[error("{error}: write the pattern without a look-around, and use action drop for what must not match")]
    LookAround { error: RegexpError },
    #[error("{error}: at most 1000 repetitions can be asked for")]
    RepeatCount { error: RegexpError },
    #[error(transparent)]
    Pattern(RegexpError),
}

//! The section `tracing` as serde reads it.

use std::collections::BTreeMap;

use super::{TlsConfig, section};
use crate::check::{SecretText, SpannedText};

section! {
    /// Keys of `tracing`.
    Tracing {
        client_type: SpannedText,
        endpoint: SpannedText,
        sampling_fraction: f64,
        insecure: bool,
        tls_config: TlsConfig,
        headers: BTreeMap<String, SecretText>,
        compression: SpannedText,
        timeout: SpannedText,
    }
}

//! One entry of `remote_read`.

use std::collections::BTreeMap;

use super::{HttpKeys, section};
use crate::check::{SecretText, SpannedText};

section! {
    /// A server that is asked for samples.
    RemoteRead {
        read {
            url: SpannedText,
            name: SpannedText,
            remote_timeout: SpannedText,
            chunked_read_limit: u64,
            headers: BTreeMap<String, SecretText>,
            read_recent: bool,
            required_matchers: BTreeMap<String, SpannedText>,
            filter_external_labels: bool,
        }
        shared { http: HttpKeys, }
    }
}

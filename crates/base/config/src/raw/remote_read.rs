//! One entry of `remote_read`.

use std::collections::BTreeMap;

use super::section;
use crate::check::SpannedText;

section! {
    /// A server that is asked for samples.
    RemoteRead {
        read, with an http client {
            url: SpannedText,
            name: SpannedText,
            remote_timeout: SpannedText,
            chunked_read_limit: u64,
            headers: BTreeMap<String, SpannedText>,
            read_recent: bool,
            required_matchers: BTreeMap<String, SpannedText>,
            filter_external_labels: bool,
        }
        unsupported { }
        ignored { }
    }
}

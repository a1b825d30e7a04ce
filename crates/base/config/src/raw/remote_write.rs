//! One entry of `remote_write`.

use std::collections::BTreeMap;

use super::{HttpKeys, Relabel, Sigv4, section};
use crate::check::{SecretText, SpannedText};

section! {
    /// Keys of a receiver.
    RemoteWrite {
        read {
            url: SpannedText,
            name: SpannedText,
            protobuf_message: SpannedText,
            remote_timeout: SpannedText,
            headers: BTreeMap<String, SecretText>,
            write_relabel_configs: Vec<Option<Relabel>>,
            send_exemplars: bool,
            from_storage: bool,
            send_native_histograms: bool,
            queue_config: Queue,
            metadata_config: Metadata,
            sigv4: Sigv4,
        }
        shared { http: HttpKeys, }
        unsupported { azuread, google_iam, convert_nhcb_to_classic, }
        ignored { round_robin_dns, failed_request_logging, }
    }
}

section! {
    /// Keys of `queue_config`.
    Queue {
        read {
            max_shards: u64,
            max_samples_per_send: u64,
            batch_send_deadline: SpannedText,
            min_backoff: SpannedText,
            max_backoff: SpannedText,
            sample_age_limit: SpannedText,
        }
        ignored { capacity, min_shards, retry_on_http_429, }
    }
}

section! {
    /// Keys of `metadata_config`.
    Metadata {
        read { send: bool, send_interval: SpannedText, }
        ignored { max_samples_per_send, }
    }
}

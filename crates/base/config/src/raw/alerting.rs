//! `alerting`: the Alertmanagers that receive alerts.

use super::{Relabel, Sigv4, section};
use crate::check::SpannedText;

section! {
    /// Keys of `alerting`.
    Alerting {
        alert_relabel_configs: Vec<Option<Relabel>>,
        alertmanagers: Vec<Option<Alertmanagers>>,
    }
}

section! {
    /// One entry of `alertmanagers`.
    Alertmanagers {
        read, with all discoveries, an http client {
            scheme: SpannedText,
            path_prefix: SpannedText,
            timeout: SpannedText,
            api_version: SpannedText,
            relabel_configs: Vec<Option<Relabel>>,
            alert_relabel_configs: Vec<Option<Relabel>>,
            sigv4: Sigv4,
        }
        unsupported, with the discoveries of others { }
        ignored { }
    }
}

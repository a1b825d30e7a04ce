//! `alerting`: the Alertmanagers that receive alerts.

use super::{HttpKeys, Relabel, Sigv4, StaticGroup, section};
use crate::check::SpannedText;

section! {
    /// Keys of `alerting`.
    Alerting<D> {
        alert_relabel_configs: Vec<Option<Relabel>>,
        alertmanagers: Vec<Option<Alertmanagers<D>>>,
    }
}

section! {
    /// One entry of `alertmanagers`.
    Alertmanagers<D> {
        read {
            scheme: SpannedText,
            path_prefix: SpannedText,
            timeout: SpannedText,
            api_version: SpannedText,
            relabel_configs: Vec<Option<Relabel>>,
            alert_relabel_configs: Vec<Option<Relabel>>,
            sigv4: Sigv4,
            static_configs: Vec<Option<StaticGroup>>,
        }
        shared { discoveries: D, http: HttpKeys, }
    }
}

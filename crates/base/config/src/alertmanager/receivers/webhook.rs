//! `webhook_configs`: receivers that post JSON to a URL.

use super::{IntegrationConfig, IntegrationContext, IntegrationTarget, check_url};
use crate::alertmanager::YamlTree;
use crate::check::KeyPath;
use crate::{SecretSource, raw};

/// A server that accepts Alertmanager's webhook messages.
#[derive(Clone, Debug, PartialEq)]
pub struct WebhookConfig {
    /// The URL; a template, even when read from a file.
    pub url: SecretSource,
    /// The maximum number of alerts per message; 0 for all.
    pub alerts_max: u64,
    /// A custom body in place of the usual message; its texts are templates.
    pub payload: Option<YamlTree>,
}

impl IntegrationContext<'_, '_> {
    pub(super) fn webhook(
        &mut self,
        raw: raw::WebhookReceiver,
        place: &KeyPath,
    ) -> Option<IntegrationConfig> {
        raw.report(place, self.faults);
        let http = self.http(raw.http_config, place);
        let fixed = raw.url.as_ref().filter(|url| !url.value.contains("{{"));
        self.faults.convert_given(&place.key("url"), fixed, check_url);
        let url = self.secret(raw.url, raw.url_file, "url", place);
        let url = self.required(url, place, "one of url or url_file must be configured");
        let timeout_ms = self.timeout(raw.timeout.as_ref(), place);
        Some(IntegrationConfig {
            index: 0,
            sends_resolved: raw.send_resolved.flatten().unwrap_or(true),
            http,
            timeout_ms,
            target: IntegrationTarget::Webhook(WebhookConfig {
                url: url?,
                alerts_max: raw.max_alerts.unwrap_or(0),
                payload: raw.payload,
            }),
        })
    }
}

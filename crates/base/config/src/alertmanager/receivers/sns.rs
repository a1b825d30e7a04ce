//! `sns_configs`: receivers that publish to Amazon SNS.

use std::collections::BTreeMap;

use super::{IntegrationConfig, IntegrationContext, IntegrationTarget, check_url, text, text_or};
use crate::check::KeyPath;
use crate::http_client::sigv4;
use crate::raw;

/// SNS as signatures name it.
const SERVICE: &str = "sns";

/// What is published, and where. All texts are templates; the signature is part of the integration's HTTP client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnsConfig {
    /// Empty for the endpoint of the region.
    pub api_url: String,
    /// What `destination` names.
    pub destination_kind: SnsDestination,
    /// An ARN or a phone number.
    pub destination: String,
    /// The subject for subscribers by mail.
    pub subject: String,
    /// The text for all subscribers.
    pub message: String,
    /// Message attributes, by which subscriptions filter.
    pub attributes: BTreeMap<String, String>,
}

/// The kinds of destinations.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SnsDestination {
    /// `topic_arn`.
    Topic,
    /// `phone_number`, which gets an SMS.
    Phone,
    /// `target_arn`: an endpoint of a mobile platform.
    Target,
}

impl SnsConfig {
    /// The default of `subject`.
    pub const SUBJECT: &str = r#"{{ template "sns.default.subject" . }}"#;
    /// The default of `message`.
    pub const MESSAGE: &str = r#"{{ template "sns.default.message" . }}"#;

    /// Returns all templates, each with its key.
    pub fn templates(&self) -> Vec<(&'static str, &str)> {
        let own = [
            ("api_url", &self.api_url),
            (self.destination_kind.key(), &self.destination),
            ("subject", &self.subject),
            ("message", &self.message),
        ];
        let attributes = self.attributes.iter().flat_map(|(name, value)| [name, value]);
        let all = own.into_iter().chain(attributes.map(|text| ("attributes", text)));
        all.map(|(key, text)| (key, text.as_str())).collect()
    }
}

impl SnsDestination {
    /// Returns the key in the configuration.
    pub fn key(self) -> &'static str {
        match self {
            Self::Topic => "topic_arn",
            Self::Phone => "phone_number",
            Self::Target => "target_arn",
        }
    }
}

impl IntegrationContext<'_, '_> {
    pub(super) fn sns(&mut self, raw: raw::SnsReceiver, place: &KeyPath) -> Option<IntegrationConfig> {
        raw.report(place, self.faults);
        let http = self.http(raw.http_config, place);
        let signature =
            sigv4::build(raw.sigv4.unwrap_or_default(), SERVICE, &http, &place.key("sigv4"), self.faults);
        let fixed = raw.api_url.as_ref().filter(|url| !url.value.contains("{{"));
        self.faults.convert_given(&place.key("api_url"), fixed, check_url);
        let destinations = [
            (SnsDestination::Topic, text(raw.topic_arn)),
            (SnsDestination::Phone, text(raw.phone_number)),
            (SnsDestination::Target, text(raw.target_arn)),
        ];
        let mut given = destinations.into_iter().filter(|(_, destination)| !destination.is_empty());
        let only = given.next().filter(|_| given.next().is_none());
        let message = "exactly one of topic_arn, phone_number and target_arn must be configured";
        let (destination_kind, destination) = self.required(only, place, message)?;
        let attributes = raw.attributes.into_iter().flatten();
        Some(IntegrationConfig {
            index: 0,
            sends_resolved: raw.send_resolved.flatten().unwrap_or(true),
            http: signature.sign(&http),
            timeout_ms: None,
            target: IntegrationTarget::Sns(SnsConfig {
                api_url: text(raw.api_url),
                destination_kind,
                destination,
                subject: text_or(raw.subject, SnsConfig::SUBJECT),
                message: text_or(raw.message, SnsConfig::MESSAGE),
                attributes: attributes.map(|(name, value)| (name, value.value)).collect(),
            }),
        })
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use crate::alertmanager::{AlertmanagerConfig, parse};
    use crate::{HttpAuthentication, ValueSources};

    fn read(sns: &str) -> Result<AlertmanagerConfig, String> {
        let text = format!("{{route: {{receiver: r}}, receivers: [{{name: r, sns_configs: [{{{sns}}}]}}]}}");
        parse(&text, ValueSources { base_dir: Path::new(""), variable: &|_| None }).map_err(|e| e.to_string())
    }

    #[test]
    fn requests_are_signed_for_sns_and_the_key_is_not_shown() {
        let config = read("topic_arn: t, sigv4: {access_key: a, secret_key: MARKER}").expect("a valid file");
        let integration = &config.receivers[0].integrations[0];
        assert!(integration.sends_resolved);
        let signature = &integration.http.authentication;
        assert!(matches!(signature, Some(HttpAuthentication::Sigv4(sigv4)) if sigv4.service == "sns"));
        assert!(
            config.shown.contains("topic_arn: t") && !config.shown.contains("MARKER"),
            "{}",
            config.shown
        );
    }

    #[test]
    fn faults_name_their_key() {
        for (sns, expected) in [
            ("subject: a", "sns_configs[0]: exactly one of topic_arn"),
            ("topic_arn: t, phone_number: '+1'", "sns_configs[0]: exactly one of topic_arn"),
            ("topic_arn: t, api_url: 'ftp://a'", "sns_configs[0].api_url: URL scheme"),
            ("topic_arn: t, sigv4: {access_key: a}", "sns_configs[0].sigv4: access_key and secret_key"),
        ] {
            let error = read(sns).expect_err(sns);
            assert!(error.contains(expected), "{error}");
        }
    }
}

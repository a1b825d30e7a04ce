//! Renders the templates of every receiver for made-up alerts, to find errors before a real notification does.

use std::collections::HashMap;

use alertmanager::MessageError;
use alertmanager::message::NotificationMessage;
use alertmanager::receivers::{IntegrationConfig, ReceiverInput};
use model::TimestampMs;
use templates::TemplateError;

use crate::rendering::{MessageRenderer, TemplateErrors};
use crate::setup::NotifierSetup;

/// Stands for the content of a secret's file, which need not exist where a configuration is checked.
const SAMPLE_SECRET: &str = "http://sample.invalid/";

/// What went wrong with the samples; each line names its integration.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct SampleFindings {
    /// Real alerts would meet these too.
    pub errors: Vec<String>,
    /// These may come from the labels that the samples lack.
    pub warnings: Vec<String>,
}

impl NotifierSetup {
    /// Builds a firing notification for each integration, and a resolved one if it sends those. Nothing is sent.
    pub fn render_samples(&self) -> SampleFindings {
        let mut findings = SampleFindings::default();
        for receiver in &self.config.receivers {
            for integration in &receiver.integrations {
                let kind = integration.kind;
                let location = format!("{}.{kind}_configs[{}]", receiver.name, integration.index);
                let (errors, refusal) = self.render_sample(&receiver.name, integration);
                findings.errors.extend(refusal.map(|refusal| format!("{location}: {refusal}")));
                for error in errors {
                    if error.depends_on_data() {
                        findings.warnings.push(format!("{location} fails for a sample alert: {error}"));
                    } else {
                        findings.errors.push(format!("{location}: {error}"));
                    }
                }
            }
        }
        findings
    }

    /// Returns the errors of templates, and why no notification can ever be built, if that is so.
    fn render_sample(
        &self,
        receiver: &str,
        integration: &IntegrationConfig,
    ) -> (Vec<TemplateError>, Option<MessageError>) {
        let now = TimestampMs::now();
        let sources = integration.target.sources().into_iter();
        let secrets: HashMap<_, _> =
            sources.map(|source| (source.clone(), SAMPLE_SECRET.to_owned())).collect();
        let errors = TemplateErrors::default();
        let mut refusal = None;
        for ends_at in std::iter::once(None).chain(integration.sends_resolved.then_some(Some(now))) {
            let message = NotificationMessage::sample(receiver, now, ends_at);
            let input = ReceiverInput {
                message: &message,
                group_key: "{}:{}",
                idempotency_key: "sample",
                sent_at: now,
                renderer: &MessageRenderer::new(&self.templates, receiver, &message, now)
                    .reporting_to(&errors),
                secrets: &secrets,
                is_test: false,
            };
            refusal = refusal.or(integration.target.build(&input).err());
        }
        (errors.into_inner(), refusal.filter(|_| integration.target.has_fixed_destination()))
    }
}

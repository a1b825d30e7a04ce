//! Any text is refused as a template or runs to its end, over any labels and value, in a rule and in a notification.

#![no_main]

use std::sync::Arc;

use libfuzzer_sys::fuzz_target;
use model::LabelSet;
use templates::{
    AlertData, AlertTemplate, EscapeMode, ExpandOutcome, NotificationData, NotifiedAlert, QueryResults,
    QuerySample, TemplateSet, TemplateValue, ZonedTime,
};

fuzz_target!(|input: (f64, &str)| {
    let (value, text) = input;
    let mut parts = text.splitn(3, '\0');
    let [text, name, label] = ["", "a", "1"].map(|usual| parts.next().unwrap_or(usual));
    let labels = [(name.to_owned(), label.to_owned())];
    let data = AlertData { labels: &labels, external_labels: &labels, external_url: label, value, now_ms: 0 };
    let mut results = QueryResults::new();
    let template = AlertTemplate::parse("fuzz", text);
    while let Ok(template) = &template {
        match template.expand(&data, &results) {
            Ok(ExpandOutcome::Asks(query)) => {
                let result = Ok(vec![QuerySample { labels: labels.to_vec(), value }]);
                assert!(results.insert(query, result).is_none(), "{text:?} asks twice");
            }
            Ok(ExpandOutcome::Text(_)) | Err(_) => break,
        }
    }
    let alert = |is_firing| NotifiedAlert {
        is_firing,
        labels: LabelSet::from_pairs([(name, label)]),
        annotations: Arc::new(labels.clone().into()),
        starts_at: ZonedTime::from_unix_ms(value as i64),
        ends_at: ZonedTime::default(),
        generator_url: label.into(),
        fingerprint: String::new(),
    };
    let alerts = vec![Arc::new(alert(true)), Arc::new(alert(false))];
    let notification =
        NotificationData { alerts, group_labels: labels.into(), ..NotificationData::default() };
    for mode in [EscapeMode::Text, EscapeMode::Html] {
        let data = TemplateValue::from(&notification);
        let _ = TemplateSet::with_defaults().expand("fuzz", text, mode, &data, &ZonedTime::default());
    }
});

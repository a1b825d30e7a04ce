//! Any text is refused as a template or runs to its end, over any labels and value, in a rule and in a notification.

#![no_main]

use libfuzzer_sys::fuzz_target;
use templates::{
    AlertData, AlertTemplate, EscapeMode, ExpandOutcome, NotificationData, QueryAnswers, QuerySample,
    TemplateSet, TemplateValue, ZonedTime,
};

fuzz_target!(|input: (&str, &str, &str, f64)| {
    let (text, name, label, value) = input;
    let labels = [(name.to_owned(), label.to_owned())];
    let data = AlertData { labels: &labels, external_labels: &labels, external_url: label, value, now_ms: 0 };
    let mut answers = QueryAnswers::new();
    let template = AlertTemplate::parse("fuzz", text);
    while let Ok(template) = &template {
        match template.expand(&data, &answers) {
            Ok(ExpandOutcome::Asks(query)) => {
                let answer = Ok(vec![QuerySample { labels: labels.to_vec(), value }]);
                assert!(answers.insert(query, answer).is_none(), "{text:?} asks twice");
            }
            Ok(ExpandOutcome::Text(_)) | Err(_) => break,
        }
    }
    let notification =
        NotificationData { group_labels: labels.into_iter().collect(), ..NotificationData::default() };
    for mode in [EscapeMode::Text, EscapeMode::Html] {
        let data = TemplateValue::from(&notification);
        let _ = TemplateSet::with_defaults().expand("fuzz", text, mode, &data, &ZonedTime::default());
    }
});

//! Where HTML texts may have actions, and the default email.

use crate::tests::sample;
use crate::{EscapeMode, TemplateSet, TemplateValue, ZonedTime};

fn check_refused(text: &str, cause: &str) {
    let error = TemplateSet::default()
        .check("mail", text, EscapeMode::Html)
        .expect_err("the place is unsafe")
        .to_string();
    assert!(error.contains(cause), "{text}: {error}");
    TemplateSet::default().check("mail", text, EscapeMode::Text).expect("as plain text it is no problem");
}

#[test]
fn actions_at_unsafe_places_are_refused() {
    let script = "in a script";
    let code = "in an attribute that holds a script or a page";
    let bare = "in an attribute without quotes";
    let tag = "in a tag, outside of attributes' values";
    for (text, cause) in [
        ("<script>{{ 1 }}</script>", script),
        ("<style>a { b: url({{ if 1 }}?{{ end }}{{ 1 }}) }</style>", "depends on a condition"),
        ("<a onclick=\"{{ 1 }}\">", code),
        ("<a style=color:{{ 1 }}>", bare),
        ("<img srcset=\"{{ 1 }}\">", code),
        ("<meta content=\"{{ 1 }}\">", code),
        ("<a title={{ 1 }}>", bare),
        ("<a title=a{{ 1 }}>", bare),
        ("<a {{ 1 }}>", tag),
        ("<a{{ 1 }}>", tag),
        ("<a b{{ 1 }}=\"\">", tag),
        (
            "<a href=\"{{ if 1 }}/a{{ else }}?a{{ end }}{{ 1 }}\">",
            "in a URL whose part depends on a condition",
        ),
        ("{{ if 1 }}<a {{ end }}", "branches end at different places"),
        ("{{ range 2 }}<a title=\"{{ end }}", "branches end at different places"),
        ("{{ range 2 }}{{ if . }}<b {{ break }}{{ end }}{{ end }}", "branches end at different places"),
        ("<a title=\"x", "ends within a tag, comment or element"),
        ("{{ define \"x\" }}{{ 1 }}{{ end }}<script>{{ template \"x\" }}</script>", script),
        ("<a \"b\">", "in attribute name"),
        ("{{ template \"nosuch\" }}", "no such template \"nosuch\""),
    ] {
        check_refused(text, cause);
    }
}

#[test]
fn a_template_is_escaped_for_where_it_is_called() {
    let text = r#"{{ define "x" }}{{ . }}{{ end }}<a href="/?q={{ template "x" "a b<" }}">{{ template "x" "a b<" }}</a>"#;
    let set = TemplateSet::default();
    let html = set
        .expand("mail", text, EscapeMode::Html, &TemplateValue::Nil, &ZonedTime::default())
        .expect("it is safe");
    assert_eq!(html, r#"<a href="/?q=a%20b%3c">a b&lt;</a>"#);
}

#[test]
fn later_files_replace_templates() {
    let mut set = TemplateSet::with_defaults();
    let text = r#"{{ template "slack.default.title" . }}"#;
    set.add("own.tmpl", r#"{{ define "__subject" }}{{ .Status }}!{{ end }}"#).expect("it is a template");
    let data = TemplateValue::from(&sample::notification(""));
    assert_eq!(
        set.expand("", text, EscapeMode::Text, &data, &ZonedTime::default()).expect("it runs"),
        "firing!"
    );
    let error = set.add("broken.tmpl", r#"{{ define "__subject" }}{{ end }}{{"#).expect_err("it is broken");
    assert_eq!(error.name, "broken.tmpl");
    assert_eq!(
        set.expand("", text, EscapeMode::Text, &data, &ZonedTime::default()).expect("it runs"),
        "firing!"
    );
}

#[test]
fn the_default_email_names_all_alerts() {
    let set = TemplateSet::with_defaults();
    let text = r#"{{ template "email.default.html" . }}"#;
    set.check("mail", text, EscapeMode::Html).expect("it is safe");
    for group in ["", "firing", "resolved"] {
        let notification = sample::notification(group);
        let data = TemplateValue::from(&notification);
        let html = set.expand("mail", text, EscapeMode::Html, &data, &ZonedTime::default()).expect("it runs");
        assert!(html.starts_with("<!DOCTYPE html>") && html.trim_end().ends_with("</html>"), "{html}");
        assert!(!html.contains("<down>") && !html.contains("r&d"), "{html}");
        assert!(
            html.contains(r#"<a href="https://alerts.example.org/am/#/alerts?receiver=team%5C.x""#),
            "{html}"
        );
        for alert in &notification.alerts {
            assert!(html.contains(&format!("instance = {}<br>", alert.labels.get("instance"))), "{html}");
        }
    }
}

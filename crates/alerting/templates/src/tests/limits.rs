//! No template panics, and none runs on without end.

use proptest::prelude::*;

use crate::tests::sample;
use crate::{
    AlertData, AlertTemplate, EscapeMode, ExpandOutcome, QueryResults, QuerySample, TemplateError,
    TemplateSet, TemplateValue, ZonedTime, check_alert_template,
};

fn expand(text: &str, results: &QueryResults) -> Result<ExpandOutcome, TemplateError> {
    let data = AlertData { labels: &[], external_labels: &[], external_url: "", value: 0.0, now_ms: 0 };
    AlertTemplate::parse("t", text)?.expand(&data, results)
}

fn check_refused(text: &str, cause: &str) {
    let error = sample::alert(text).expect_err("it goes past a limit").to_string();
    assert!(error.contains(cause), "{text:.100}: {error:.300}");
}

#[test]
fn what_takes_too_much_is_refused() {
    let steps = "more than 1000000 steps";
    let bytes = "more than 1048576 bytes of text";
    let doubled = r#"{{ $x := "0123456789" }}{{ range 40 }}{{ $x = print $x $x }}{{ end }}"#;
    check_refused("{{ range 9999999999 }}{{ end }}", steps);
    check_refused("{{ range 99999 }}{{ range 99999 }}{{ end }}{{ end }}", steps);
    check_refused("{{ range 99999 }}0123456789ab{{ end }}", bytes);
    check_refused(doubled, bytes);
    check_refused(r#"{{ range 99 }}{{ $x := printf "%999999d" 1 }}{{ end }}"#, steps);
    check_refused(r#"{{ printf "%999999d%999999d" 1 1 }}"#, bytes);
    check_refused(r#"{{ printf "%.999999f%.999999e" 1.0 1.0 }}"#, bytes);
    check_refused(r#"{{ reReplaceAll "" (printf "%9999d" 1) (printf "%9999d" 1) }}"#, bytes);
    check_refused(
        "{{ $x := args }}{{ range 99 }}{{ $x = args $x $x }}{{ end }}",
        "more than 50 values in one another",
    );
    check_refused(&" ".repeat(2 << 20), bytes);
    let values = "{{ $x := args 1 }}{{ range 45 }}{{ $x = args $x $x }}{{ end }}{{ $x }}";
    check_refused(values, bytes);
}

/// Spends nine tenths of the steps in little time, so that tests need not run through them.
const MOST_STEPS: &str = r#"{{ $long := printf "%64000d" 1 }}{{ range 900 }}{{ $n := len $long }}{{ end }}"#;

#[test]
fn a_call_of_a_template_is_a_step() {
    let mut text = r#"{{ define "0" }}{{ end }}"#.to_owned();
    for level in 1..=25 {
        let calls = format!(r#"{{{{ template "{}" }}}}"#, level - 1).repeat(3);
        text.push_str(&format!(r#"{{{{ define "{level}" }}}}{calls}{{{{ end }}}}"#));
    }
    check_refused(&format!(r#"{text}{MOST_STEPS}{{{{ template "25" }}}}"#), "more than 1000000 steps");
}

#[test]
fn arguments_and_texts_are_steps() {
    assert_eq!(sample::alert(MOST_STEPS).expect("it is within the limits"), "");
    for body in [
        format!("if and{} }}}}{{{{ end", " 1".repeat(1000)),
        format!("$x := eq 0{}", " 1".repeat(1000)),
        format!("$x := \"{}\"", "x".repeat(64_000)),
        r#"$x := match "y" $long"#.to_owned(),
    ] {
        let text = format!("{MOST_STEPS}{{{{ range 200 }}}}{{{{ {body} }}}}{{{{ end }}}}");
        check_refused(&text, "more than 1000000 steps");
    }
}

#[test]
fn compiling_and_searching_are_steps() {
    for costly in [
        r#"{{ range 2000 }}{{ $x := match (printf "a%d" .) "" }}{{ end }}"#,
        r#"{{ match (printf "%20000d" 1) "" }}"#,
        r#"{{ match "a{1000}b" $long }}"#,
        // Each search reads to the end of the text, and then matches one blank.
        r#"{{ reReplaceAll " *x{100}| " "" $long }}"#,
    ] {
        check_refused(&format!("{MOST_STEPS}{costly}"), "more than 1000000 steps");
    }
}

#[test]
fn ordinary_patterns_take_few_steps() {
    for cheap in [
        r#"{{ range 2000 }}{{ $x := reReplaceAll "(.*):.*" "$1" "host:9100" }}{{ end }}"#,
        r#"{{ $x := reReplaceAll " " "_" (printf "%10000d" 1) }}"#,
    ] {
        assert_eq!(sample::alert(&format!("{MOST_STEPS}{cheap}")).expect(cheap), "");
    }
}

#[test]
fn the_labels_in_the_answer_to_a_query_are_steps() {
    let series = QuerySample { labels: vec![("a".to_owned(), "x".repeat(100_000))], value: 1.0 };
    let results = QueryResults::from([("q".to_owned(), Ok(vec![series]))]);
    let error = expand(r#"{{ range 1000 }}{{ $x := query "q" }}{{ end }}"#, &results).expect_err("100 MB");
    assert!(error.to_string().contains("more than 1000000 steps"), "{error}");
}

#[test]
fn what_is_nested_too_deeply_is_refused() {
    let nested = |open: &str, close: &str| format!("{}1{}", open.repeat(100_000), close.repeat(100_000));
    let too_deep = "more than 50 blocks and parentheses in one another";
    check_refused(&format!("{{{{ {} }}}}", nested("(", ")")), too_deep);
    check_refused(&nested("{{if 1}}", "{{end}}")[..1_000_000], too_deep);
    check_refused(
        r#"{{ define "x" }}{{ if true }}{{ template "x" . }}{{ end }}{{ end }}{{ template "x" }}"#,
        "more than 100 blocks and templates in one another",
    );
    let parens = format!("{}1{}", "(print ".repeat(45), ")".repeat(45));
    let deep = format!(r#"{{{{ define "x" }}}}{{{{ print {parens} }}}}{{{{ end }}}}{{{{ template "x" }}}}"#);
    assert_eq!(sample::alert(&deep).expect("it is within the limits"), "1");
}

#[test]
fn a_template_asks_ten_queries() {
    let ask = |count: usize| {
        format!(
            r#"{{{{ range {count} }}}}{{{{ len (query (print "none" . | reReplaceAll "x" "")) }}}}{{{{ end }}}}"#
        )
    };
    assert!(sample::alert(&ask(1)).is_err(), "the metric does not exist");
    let many: String =
        (0..11).map(|number| format!("{{{{ $x{number} := or (eq 1 1) (query \"q{number}\") }}}}")).collect();
    assert_eq!(sample::alert(&many).expect("none of them is asked"), "");
}

#[test]
fn only_its_own_queries_count_against_a_template() {
    let results: QueryResults = (0..20).map(|number| (format!("q{number}"), Ok(Vec::new()))).collect();
    let ask = |count: usize| {
        let known = format!(r#"{{{{ range {count} }}}}{{{{ $x := query (printf "q%d" .) }}}}{{{{ end }}}}"#);
        expand(&format!(r#"{known}{known}{{{{ query "new" }}}}"#), &results)
    };
    assert_eq!(ask(9).expect("it is the tenth"), ExpandOutcome::Asks("new".to_owned()));
    let error = ask(10).expect_err("it is the eleventh");
    assert!(error.to_string().contains("more than 10 queries"), "{error}");
}

#[test]
fn an_error_names_line_and_column() {
    let error =
        check_alert_template("summary", "a\nb {{ $labels.x }} {{ nosuch }}").expect_err("no such function");
    assert_eq!((error.line, error.column), (2, 21));
    assert_eq!(error.to_string(), r#"template: summary:2:21: function "nosuch" not defined"#);
}

/// Pieces of templates, which make valid ones often enough.
fn piece() -> impl Strategy<Value = String> {
    let words = [
        "{{",
        "}}",
        "{{-",
        "-}}",
        " ",
        "if",
        "else",
        "end",
        "range",
        "with",
        "define",
        "template",
        "block",
        "break",
        "continue",
        "\"x\"",
        "`y`",
        "'a'",
        "1",
        "-2",
        "1.5",
        "0x1F",
        "true",
        "nil",
        ".",
        ".Labels",
        ".Alerts",
        "$labels.job",
        "$x",
        ":=",
        "=",
        "|",
        ",",
        "(",
        ")",
        "print",
        "printf",
        "\"%5.2f %d %s %v\"",
        "index",
        "slice",
        "len",
        "eq",
        "lt",
        "and",
        "or",
        "not",
        "html",
        "js",
        "urlquery",
        "query",
        "first",
        "value",
        "humanize",
        "humanizeDuration",
        "toTime",
        ".Format",
        "\"2006 Jan\"",
        "reReplaceAll",
        "args",
        "list",
        "dict",
        "toJson",
        "/*",
        "*/",
        "<a href=\"",
        "\">",
        "<b>",
        "<!--",
        "-->",
        "<script>",
        "é",
        "\n",
        "title",
        "date",
        "toDate",
        "now",
    ];
    let known = proptest::sample::select(words.map(str::to_owned).to_vec());
    prop_oneof![12 => known, 1 => "\\PC{0,6}"]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2_000))]

    #[test]
    fn no_text_panics(pieces in proptest::collection::vec(piece(), 0..24), joint in prop_oneof!["", " "]) {
        let text = pieces.join(&joint);
        let _ = sample::alert(&text);
        let data = TemplateValue::from(&sample::notification(""));
        for mode in [EscapeMode::Text, EscapeMode::Html] {
            let _ = TemplateSet::default().expand("t", &text, mode, &data, &ZonedTime::default());
        }
    }

    #[test]
    fn no_call_panics(
        name in proptest::sample::select(vec![
            "print", "printf", "index", "slice", "len", "eq", "lt", "html", "js", "urlquery", "humanize", "humanize1024",
            "humanizePercentage", "humanizeDuration", "humanizeTimestamp", "toTime", "toDuration", "parseDuration",
            "title", "toUpper", "toLower", "match", "reReplaceAll", "stripPort", "stripDomain", "graphLink", "args",
        ]),
        texts in proptest::collection::vec("[%a-f0-9.:\\[\\]*+# -]{0,12}", 0..4),
        number in any::<f64>(),
        whole in any::<i64>(),
    ) {
        let texts: Vec<_> = texts.iter().map(|text| format!("{text:?}")).collect();
        let texts = texts.join(" ");
        for args in [texts.clone(), format!("{texts} {number:e}"), format!("{texts} {whole}"), format!("{whole}")] {
            let _ = sample::alert(&format!("{{{{ {name} {args} }}}}"));
        }
        let time = format!("{{{{ with toTime {number:e} }}}}{{{{ .AddDate {whole} 0 {whole} }}}}{{{{ .Add {whole} }}}}{{{{ .Round {whole} }}}}{{{{ end }}}}");
        let _ = sample::alert(&time);
    }
}

//! The protobuf format: messages put together here, field by field, and what is read of them.

use model::protobuf::FieldValue;
use model::varint::{push_bytes, push_unsigned, zigzag};
use proptest::prelude::*;

use crate::{ExpositionFormat, HistogramForm, ParseError};

/// Writes a field.
fn field(number: u64, value: FieldValue<'_>) -> Vec<u8> {
    let mut out = Vec::new();
    match value {
        FieldValue::Varint(varint) => {
            push_unsigned(&mut out, number << 3);
            push_unsigned(&mut out, varint);
        }
        FieldValue::Fixed64(bits) => {
            push_unsigned(&mut out, number << 3 | 1);
            out.extend_from_slice(&bits.to_le_bytes());
        }
        FieldValue::Bytes(bytes) => {
            push_unsigned(&mut out, number << 3 | 2);
            push_bytes(&mut out, bytes);
        }
        FieldValue::Fixed32 => panic!("no field has this type"),
    }
    out
}

fn message(number: u64, fields: &[Vec<u8>]) -> Vec<u8> {
    field(number, FieldValue::Bytes(&fields.concat()))
}

fn text(number: u64, text: &str) -> Vec<u8> {
    field(number, FieldValue::Bytes(text.as_bytes()))
}

fn double(number: u64, value: f64) -> Vec<u8> {
    field(number, FieldValue::Fixed64(value.to_bits()))
}

fn integer(number: u64, value: u64) -> Vec<u8> {
    field(number, FieldValue::Varint(value))
}

fn label(name: &str, value: &str) -> Vec<u8> {
    message(1, &[text(1, name), text(2, value)])
}

fn timestamp(number: u64, seconds: u64, nanos: u64) -> Vec<u8> {
    message(number, &[integer(1, seconds), integer(2, nanos)])
}

fn exemplar(number: u64, id: &str, value: f64, time: Option<u64>) -> Vec<u8> {
    let time = time.map(|seconds| timestamp(3, seconds, 0)).unwrap_or_default();
    message(number, &[label("id", id), double(2, value), time])
}

/// Writes a family; name, help and type come before its metrics.
fn family(name: &str, kind: u64, rest: &[Vec<u8>]) -> Vec<u8> {
    let fields = [text(1, name), text(2, "Help."), integer(3, kind), rest.concat()].concat();
    let mut out = Vec::new();
    push_bytes(&mut out, &fields);
    out
}

fn read(histograms: HistogramForm, body: &[u8]) -> Result<Vec<String>, ParseError> {
    crate::tests::printed::entries(ExpositionFormat::Protobuf, histograms, body)
}

fn check(histograms: HistogramForm, body: &[u8], expected: &[&str]) {
    let expected: Vec<String> = expected.iter().map(|line| (*line).to_owned()).collect();
    assert_eq!(read(histograms, body).map_err(|error| error.to_string()), Ok(expected), "{histograms:?}");
}

#[test]
fn numbers() {
    let counter =
        message(3, &[double(1, 17.5), exemplar(2, "x", 0.5, Some(3)), timestamp(3, 2, 500_000_000)]);
    let unit_behind = text(5, "seconds");
    let body = [
        family("a_seconds_total", 0, &[message(4, &[label("b", "c"), counter, integer(6, 9)]), unit_behind]),
        family("empty", 1, &[]),
        family(
            "g.x",
            1,
            &[
                message(4, &[label("z", "1"), label("a", ""), message(2, &[double(1, -0.5)])]),
                message(4, &[label("z", "2")]),
            ],
        ),
        family("u", 3, &[message(4, &[message(5, &[double(1, f64::NAN)])])]),
    ];
    check(
        HistogramForm::Classic,
        &body.concat(),
        &[
            "HELP a_seconds_total Help.",
            "UNIT a_seconds_total seconds",
            "TYPE a_seconds_total counter",
            r#"a_seconds_total{b="c"} 17.5 @9 ^2500 # {id="x"} 0.5 @3000"#,
            "HELP g.x Help.",
            "TYPE g.x gauge",
            r#"{"g.x", z="1"} -0.5"#,
            r#"{"g.x", z="2"} 0"#,
            "HELP u Help.",
            "TYPE u unknown",
            "u NaN",
        ],
    );
    check(HistogramForm::Classic, b"", &[]);
}

fn span(number: u64, offset: i64, length: u64) -> Vec<u8> {
    message(number, &[integer(1, zigzag(offset)), integer(2, length)])
}

#[test]
fn summaries_and_histograms() {
    let quantile = |quantile, value| message(3, &[double(1, quantile), double(2, value)]);
    let summary = message(4, &[integer(1, 3), double(2, 1.5), quantile(0.5, 0.25), quantile(1.0, 1.0)]);
    let bucket = |bound, count, rest: Vec<u8>| message(3, &[integer(1, count), double(2, bound), rest]);
    let buckets =
        [bucket(0.5, 2, exemplar(3, "x", 0.25, Some(4))), bucket(1.0, 3, exemplar(3, "y", 0.75, None))];
    let classic = [integer(1, 4), double(2, 7.0), buckets.concat()].concat();
    let native = [
        integer(5, zigzag(0)),
        double(6, 0.001),
        integer(7, 1),
        span(12, 0, 1),
        span(12, 1, 1),
        integer(13, zigzag(2)),
        integer(13, zigzag(-1)),
        timestamp(15, 1, 0),
    ];
    let both = message(7, &[classic.clone(), native.concat()]);
    let body = [
        family("s", 2, &[message(4, &[summary]), message(4, &[message(4, &[integer(1, 1)])])]),
        family("h", 4, &[message(4, &[label("a", "b"), message(7, &[classic])])]),
        family("n", 4, &[message(4, &[both])]),
    ]
    .concat();
    let first = [
        "HELP s Help.",
        "TYPE s summary",
        "s_count 3",
        "s_sum 1.5",
        r#"s{quantile="0.5"} 0.25"#,
        r#"s{quantile="1.0"} 1"#,
        "s_count 1",
        "s_sum 0",
        "HELP h Help.",
        "TYPE h histogram",
        r#"h_count{a="b"} 4"#,
        r#"h_sum{a="b"} 7"#,
        r#"h_bucket{a="b", le="0.5"} 2 # {id="x"} 0.25 @4000"#,
        r#"h_bucket{a="b", le="1.0"} 3 # {id="y"} 0.75"#,
        r#"h_bucket{a="b", le="+Inf"} 4"#,
        "HELP n Help.",
        "TYPE n histogram",
    ];
    let native = ["n {count:4, sum:7, [-0.001,0.001]:1, (0.5,1]:2, (2,4]:1} ^1000 # {id=\"x\"} 0.25 @4000"];
    let classic = [
        "n_count 4 ^1000",
        "n_sum 7 ^1000",
        r#"n_bucket{le="0.5"} 2 ^1000 # {id="x"} 0.25 @4000"#,
        r#"n_bucket{le="1.0"} 3 ^1000 # {id="y"} 0.75"#,
        r#"n_bucket{le="+Inf"} 4 ^1000"#,
    ];
    check(HistogramForm::Classic, &body, &[&first[..], &classic].concat());
    check(HistogramForm::Native, &body, &[&first[..], &native].concat());
    check(HistogramForm::Both, &body, &[&first[..], &native, &classic].concat());
}

#[test]
fn float_and_gauge_histograms_and_their_own_exemplars() {
    let counts = [1.5f64, 2.0].map(f64::to_le_bytes).concat();
    let histogram = [
        double(2, 3.0),
        double(4, 4.0),
        integer(5, zigzag(-1)),
        double(8, 0.5),
        span(9, 1, 2),
        field(11, FieldValue::Bytes(&counts)),
        exemplar(16, "b", 2.0, Some(9)),
        exemplar(16, "none", 2.0, None),
        exemplar(16, "a", 1.0, Some(8)),
    ];
    let body = family("g", 5, &[message(4, &[message(7, &histogram)])]);
    let expected =
        "g {count:4, sum:3, [-16,-4):2, [-4,-1):1.5, [-0,0]:0.5} # {id=\"a\"} 1 @8000 # {id=\"b\"} 2 @9000";
    check(HistogramForm::Native, &body, &["HELP g Help.", "TYPE g gaugehistogram", expected]);
}

#[test]
fn exemplars_that_are_nan_come_last() {
    let value = |at: u32| if at.is_multiple_of(3) { f64::NAN } else { f64::from(at * 37 % 100) };
    let exemplars: Vec<Vec<u8>> = (0..100).map(|at| exemplar(16, "x", value(at), Some(1))).collect();
    let body = family("h", 4, &[message(4, &[message(7, &[double(6, 0.001), exemplars.concat()])])]);
    let lines = read(HistogramForm::Native, &body).expect("a sound body");
    let found: Vec<&str> = lines[2].split(" # ").skip(1).filter_map(|text| text.split(' ').nth(1)).collect();
    let mut expected: Vec<f64> = (0..100).map(value).collect();
    expected.sort_by(f64::total_cmp);
    assert_eq!(found, expected.iter().map(f64::to_string).collect::<Vec<_>>());
}

#[test]
fn a_float_histogram_may_be_empty() {
    let zeros = [0f64, 0.0].map(f64::to_le_bytes).concat();
    let histogram = [span(12, 0, 2), field(14, FieldValue::Bytes(&zeros))];
    let body = family("h", 4, &[message(4, &[message(7, &histogram)])]);
    check(HistogramForm::Native, &body, &["HELP h Help.", "TYPE h histogram", "h {count:0, sum:0}"]);
}

#[test]
fn what_is_malformed_is_named() {
    let gauge = |labels: Vec<u8>| message(4, &[labels, message(2, &[double(1, 1.0)])]);
    let cut = family("a", 1, &[gauge(Vec::new())]);
    let native = message(4, &[message(7, &[integer(1, 3), span(12, 0, 2), integer(13, zigzag(1))])]);
    let cases = [
        (
            cut[..cut.len() - 1].to_vec(),
            "not a protobuf of io.prometheus.client.MetricFamily: the body has a length past its end, 24 bytes before its end (byte 0)",
        ),
        (family("", 1, &[gauge(Vec::new())]), "invalid metric name: \"\" (byte 0)"),
        (family("a", 9, &[gauge(Vec::new())]), "unknown metric type for metric \"a\": 9 (byte 0)"),
        (
            family("a", 1, &[gauge(Vec::new()), field(5, FieldValue::Bytes(b"\xff"))]),
            "invalid unit for metric \"a\": \"\\xff\" (byte 0)",
        ),
        (
            family("a", 1, &[gauge(label("", "x")), text(5, "is_no_suffix_and_no_error")]),
            "invalid label name: \"\" (byte 0)",
        ),
        (family("a", 1, &[gauge(label("", "x"))]), "invalid label name: \"\" (byte 0)"),
        (
            family("a", 1, &[gauge(message(1, &[text(1, "x"), field(2, FieldValue::Bytes(b"\xff"))]))]),
            "invalid label value: \"\\xff\" (byte 0)",
        ),
        (
            [family("ok", 1, &[gauge(Vec::new())]), family("h", 4, &[native])].concat(),
            "positive side: spans need 2 buckets, have 1 buckets: histogram spans specify different number of buckets than provided (byte 27)",
        ),
    ];
    for (body, expected) in cases {
        let error = read(HistogramForm::Native, &body).expect_err(expected);
        assert_eq!(error.to_string(), expected);
    }
}

#[test]
fn a_long_name_is_not_repeated_for_many_buckets() {
    let first_sample = |name_bytes: usize, buckets: usize| {
        let histogram = message(7, &[message(3, &[]).repeat(buckets)]);
        let body = family(&"h".repeat(name_bytes), 4, &[message(4, &[histogram])]);
        let mut parser =
            crate::ExpositionParser::new(ExpositionFormat::Protobuf, HistogramForm::Classic, &body);
        // Help and type come first.
        (0..3).try_for_each(|_| parser.next_entry().map(drop))
    };
    assert_eq!(first_sample(1100, 65_536), Ok(()));
    let error = first_sample(100_000, 2000).expect_err("it expands to 200 MB");
    assert!(error.message.contains("the 2003 series of a metric take more"), "{error}");
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2000))]

    #[test]
    fn no_bytes_panic(body in prop::collection::vec(any::<u8>(), 0..200), at in 0usize..200, odd in any::<u8>()) {
        let bucket = message(3, &[integer(1, 2), double(2, 0.5), exemplar(3, "x", 0.25, Some(4))]);
        let histogram = message(7, &[integer(1, 4), bucket, span(12, 0, 1), integer(13, zigzag(4))]);
        let mut damaged = family("h", 4, &[message(4, &[label("a", "b"), histogram])]);
        let at = at % damaged.len();
        damaged[at] = odd;
        for histograms in [HistogramForm::Classic, HistogramForm::Native, HistogramForm::Both] {
            let _ = read(histograms, &body);
            let _ = read(histograms, &damaged);
        }
    }
}

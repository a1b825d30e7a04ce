//! OpenMetrics 2.0: the samples that its lines expand to, and which lines are refused.

use proptest::prelude::*;

use crate::{ExpositionFormat, HistogramForm};

fn check(histograms: HistogramForm, body: &str, expected: &[&str]) {
    let read = crate::tests::printed::entries(ExpositionFormat::OpenMetrics2, histograms, body.as_bytes());
    let expected: Vec<String> = expected.iter().map(|line| (*line).to_owned()).collect();
    assert_eq!(read.map_err(|error| error.to_string()), Ok(expected), "{histograms:?} {body}");
}

const HISTOGRAM: &str = "# TYPE h histogram\n\
    h{a=\"b\"} {count:3,sum:2.5,schema:1,zero_threshold:0.01,zero_count:0,positive_spans:[0:2],positive_buckets:[2,1],\
    bucket:[1:2,+Inf:3]} 5 st@2.5 # {id=\"x\"} 0.5 4 # {id=\"y\"} 7 4.5\n# EOF\n";

#[test]
fn plain_samples() {
    check(
        HistogramForm::Classic,
        "# HELP requests_seconds Helpful \\\"text\\\"\n\
         # TYPE requests_seconds counter\n\
         # UNIT requests_seconds seconds\n\
         requests_seconds{a=\"b\",\"c.d\"=\"\"} 17 1520879607.789 st@1520879000 # {id=\"x\"} 5 1520879607 # {} 6 7\n\
         {\"http.size\",a=\"\\n\"} NaN\n\
         # TYPE build_info info\n\
         build_info{v=\"1\"} 1\n\
         # TYPE state stateset\n\
         state{state=\"on\"} 0 st@3\n\
         # EOF\n",
        &[
            "HELP requests_seconds Helpful \"text\"",
            "TYPE requests_seconds counter",
            "UNIT requests_seconds seconds",
            "requests_seconds{a=\"b\"} 17 @1520879607789 ^1520879000000 # {id=\"x\"} 5 @1520879607000 # {} 6 @7000",
            "{\"http.size\", a=\"\\n\"} NaN",
            "TYPE build_info info",
            "build_info{v=\"1\"} 1",
            "TYPE state stateset",
            "state{state=\"on\"} 0 ^3000",
        ],
    );
    check(HistogramForm::Classic, "# EOF", &[]);
}

#[test]
fn a_histogram_is_native_classic_or_both() {
    let native = "h{a=\"b\"} {count:3, sum:2.5, (0.7071067811865475,1]:2, (1,1.414213562373095]:1} @5000 ^2500 \
                  # {id=\"x\"} 0.5 @4000 # {id=\"y\"} 7 @4500";
    let classic = [
        "h_count{a=\"b\"} 3 @5000 ^2500",
        "h_sum{a=\"b\"} 2.5 @5000 ^2500",
        "h_bucket{a=\"b\", le=\"1.0\"} 2 @5000 ^2500 # {id=\"x\"} 0.5 @4000",
        "h_bucket{a=\"b\", le=\"+Inf\"} 3 @5000 ^2500 # {id=\"y\"} 7 @4500",
    ];
    let head = ["TYPE h histogram"];
    check(HistogramForm::Native, HISTOGRAM, &[&head[..], &[native]].concat());
    check(HistogramForm::Classic, HISTOGRAM, &[&head[..], &classic].concat());
    check(HistogramForm::Both, HISTOGRAM, &[&head[..], &[native], &classic].concat());
    let only_native = "# TYPE g gaugehistogram\n\
        g {gcount:1.5,gsum:-1,schema:0,zero_threshold:0,zero_count:0,negative_spans:[1:1],negative_buckets:[1.5]}\n# EOF\n";
    let head = "TYPE g gaugehistogram";
    let classic = ["g_gcount 1.5", "g_gsum -1", "g_bucket{le=\"+Inf\"} 1.5"];
    check(HistogramForm::Classic, only_native, &[&[head][..], &classic].concat());
    for histograms in [HistogramForm::Native, HistogramForm::Both] {
        check(histograms, only_native, &[head, "g {count:1.5, sum:-1, [-2,-1):1.5}"]);
    }
}

#[test]
fn a_summary_has_quantiles() {
    let body = "# TYPE s summary\ns {count:2,sum:3,quantile:[0.5:1,0.9:NaN]}\ns{a=\"b\"} {count:0,sum:0,quantile:[]}\n# EOF\n";
    let expected = [
        "TYPE s summary",
        "s_count 2",
        "s_sum 3",
        "s{quantile=\"0.5\"} 1",
        "s{quantile=\"0.9\"} NaN",
        "s_count{a=\"b\"} 0",
        "s_sum{a=\"b\"} 0",
    ];
    check(HistogramForm::Native, body, &expected);
}

#[test]
fn what_is_malformed_is_named() {
    let cases = [
        ("", "data does not end with # EOF (line 1)"),
        ("a 1\n", "data does not end with # EOF (line 2)"),
        ("a 1\n# EOF\na 1\n", "unexpected data after # EOF (line 2)"),
        ("a 1\r\n", r#"strconv.ParseFloat: parsing "1\r": invalid syntax while parsing: "a 1\r" (line 1)"#),
        ("# HELP a x\r\n", "a line ends with a carriage return (line 1)"),
        ("#HELP a x\n", "expected HELP, TYPE, UNIT or EOF behind \"# \" (line 1)"),
        ("# TYPE a untyped\n", "invalid metric type \"untyped\" (line 1)"),
        ("# TYPE a info\n", "the name of a family of type info ends with _info (line 1)"),
        ("# UNIT a_info s\n# TYPE a_info info\n", "a family of type info has no unit (line 2)"),
        ("{a=\"b\"} 1\n", r#"metric name not set while parsing: "{a=\"b\"}" (line 1)"#),
        (
            "{a=\"b\",\"c\"} 1\n",
            r#"expected an equals sign, got "}" while parsing: "{a=\"b\",\"c\"" (line 1)"#,
        ),
        ("{\"\"} 1\n", r#"empty label name while parsing: "{\"\"" (line 1)"#),
        ("a 1 2 3\n", r#"expected the end of the line, got " " while parsing: "a 1 2" (line 1)"#),
        ("a 1 st@2 3\n", r#"expected the end of the line, got " " while parsing: "a 1 st@2" (line 1)"#),
        ("a 1 NaN\n", "invalid timestamp NaN (line 1)"),
        (
            "a 1 # {} 1\n",
            r#"expected an exemplar's timestamp, got "\n" while parsing: "a 1 # {} 1" (line 1)"#,
        ),
        ("# TYPE a counter\na NaN\n", r#"the value of a counter is NaN while parsing: "a NaN" (line 2)"#),
        (
            "# TYPE a stateset\na{b=\"c\"} 1\n",
            r#"a state has no label with the name of its family while parsing: "a{b=\"c\"} 1" (line 2)"#,
        ),
        (
            "# TYPE h histogram\nh 1\n",
            r#"composite value required for metric type "histogram" while parsing: "h 1" (line 2)"#,
        ),
        (
            "a {count:1}\n",
            r#"no field "count" in a value of type unknown while parsing: "a {count:1" (line 1)"#,
        ),
        (
            "# TYPE h histogram\nh {count:1,count:1}\n",
            r#"field "count" appears twice while parsing: "h {count:1,count:1" (line 2)"#,
        ),
        ("# TYPE h histogram\nh {count:1,sum:1}\n", "missing field: bucket (line 2)"),
        (
            "# TYPE h histogram\nh {count:1,sum:1,bucket:[1:1]}\n",
            r#"the last bucket is not that of +Inf while parsing: "h {count:1,sum:1,bucket:[1:1]" (line 2)"#,
        ),
        (
            "# TYPE h histogram\nh {count:1,sum:1,schema:0,zero_threshold:0,zero_count:0}\n",
            "0 observations found in buckets, but the Count field is 1: histogram's observation count should equal the number of observations found in the buckets (in absence of NaN) (line 2)",
        ),
    ];
    for (body, expected) in cases {
        let error = crate::tests::printed::entries(
            ExpositionFormat::OpenMetrics2,
            HistogramForm::Native,
            body.as_bytes(),
        );
        assert_eq!(error.expect_err(body).to_string(), expected, "{body:?}");
    }
}

#[test]
fn long_labels_are_not_repeated_for_many_buckets() {
    let value = "x".repeat(100_000);
    let buckets = (0..2000).map(|bound| format!("{bound}:0")).collect::<Vec<_>>().join(",");
    let body = format!(
        "# TYPE h histogram\nh{{a=\"{value}\"}} {{count:0,sum:0,bucket:[{buckets},+Inf:0]}}\n# EOF\n"
    );
    let read = crate::tests::printed::entries(
        ExpositionFormat::OpenMetrics2,
        HistogramForm::Classic,
        body.as_bytes(),
    );
    let error = read.map(drop).expect_err("it expands to 200 MB");
    assert!(error.message.contains("the 2003 series of a metric take more"), "{error}");
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(4000))]

    #[test]
    fn no_bytes_panic(body in prop::collection::vec(any::<u8>(), 0..60), at in 0usize..400, odd in any::<u8>()) {
        let mut damaged = HISTOGRAM.as_bytes().to_vec();
        let at = at % damaged.len();
        damaged[at] = odd;
        for histograms in [HistogramForm::Classic, HistogramForm::Native, HistogramForm::Both] {
            let _ = crate::tests::printed::entries(ExpositionFormat::OpenMetrics2, histograms, &body);
            let _ = crate::tests::printed::entries(ExpositionFormat::OpenMetrics2, histograms, &damaged);
        }
    }
}

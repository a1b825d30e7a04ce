//! A file of unit tests for rules, as `promtool` defines it.

use serde_saphyr::Spanned;

use super::section;
use crate::check::SpannedText;
use crate::labels::RawLabels;

section! {
    /// The whole file.
    RuleTestFile {
        rule_files: Vec<SpannedText>,
        evaluation_interval: SpannedText,
        group_eval_order: Vec<SpannedText>,
        tests: Vec<Spanned<RuleTest>>,
        fuzzy_compare: bool,
    }
}

section! {
    /// Series, and what rules and queries make of them.
    RuleTest {
        name: SpannedText,
        interval: SpannedText,
        input_series: Vec<Spanned<InputSeries>>,
        alert_rule_test: Vec<Spanned<AlertCase>>,
        promql_expr_test: Vec<Spanned<QueryCase>>,
        external_labels: RawLabels,
        external_url: SpannedText,
        start_timestamp: SpannedText,
    }
}

section! {
    /// A series in the notation of tests.
    InputSeries {
        series: SpannedText,
        values: SpannedText,
    }
}

section! {
    /// Which alerts of a name fire at a time.
    AlertCase {
        eval_time: SpannedText,
        alertname: SpannedText,
        exp_alerts: Vec<Spanned<ExpectedAlert>>,
    }
}

section! {
    /// One expected alert.
    ExpectedAlert {
        exp_labels: RawLabels,
        exp_annotations: RawLabels,
    }
}

section! {
    /// What a query returns at a time.
    QueryCase {
        expr: SpannedText,
        eval_time: SpannedText,
        exp_samples: Vec<Spanned<ExpectedSample>>,
    }
}

section! {
    /// One expected sample of the result.
    ExpectedSample {
        labels: SpannedText,
        value: SpannedText,
        histogram: SpannedText,
    }
}

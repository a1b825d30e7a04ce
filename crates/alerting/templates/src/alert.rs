//! Templates in rule files: the labels and annotations of an alert.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;

use crate::error::TemplateError;
use crate::functions::{FunctionContext, alerts};
use crate::run::{EscapeMode, RunContext, RunStop, Templates, run};
use crate::syntax::{self, ParsedText, Template};
use crate::time::ZonedTime;
use crate::value::{ContainerType, ElementKind, TemplateValue};

/// The data that a template of an alert can use.
#[derive(Clone, Copy, Debug)]
pub struct AlertData<'a> {
    /// `$labels`: the labels of the series that the rule's expression returned, with its name.
    pub labels: &'a [(String, String)],
    /// `$externalLabels`: the external labels of the cluster.
    pub external_labels: &'a [(String, String)],
    /// `$externalURL`: where people reach the web page.
    pub external_url: &'a str,
    /// `$value`: the sample's value.
    pub value: f64,
    /// When the rule is evaluated, in milliseconds since the Unix epoch.
    pub now_ms: i64,
}

/// One series of the result of a template's query.
#[derive(Clone, Debug, PartialEq)]
pub struct QuerySample {
    /// All labels of the series, with its name.
    pub labels: Vec<(String, String)>,
    /// The sample's value.
    pub value: f64,
}

/// The queries that were asked so far, with their results: series, or the reason why there are none.
pub type QueryResults = BTreeMap<String, Result<Vec<QuerySample>, String>>;

/// The outcome of one run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ExpandOutcome {
    /// The finished text.
    Text(String),
    /// A query that has no result yet: add its result, and run the template again.
    Asks(String),
}

/// The variables of an alert's template besides `$`, which has the same data under `.Labels` and so on.
const VARIABLES: [&str; 4] = ["$labels", "$externalLabels", "$externalURL", "$value"];

/// The type of `$`.
static DATA: ContainerType = ContainerType::plain(
    "struct { Labels map[string]string; ExternalLabels map[string]string; ExternalURL string; Value interface {} }",
    ElementKind::Anything,
);

/// Checks a template of a rule file, with the variables that alerts have; the error names line and column.
///
/// # Errors
/// When the text is not a valid template, or names a function or variable that does not exist.
pub fn check_alert_template(name: &str, text: &str) -> Result<(), TemplateError> {
    parse(name, text).map(drop)
}

/// A template of a rule file, parsed once for all alerts of its rule.
///
/// ```
/// use templates::{AlertData, AlertTemplate, ExpandOutcome, QueryResults, QuerySample};
///
/// let labels = [("instance".to_owned(), "db1:9100".to_owned())];
/// let url = "https://norn.example.org";
/// let data = AlertData { labels: &labels, external_labels: &[], external_url: url, value: 0.93, now_ms: 0 };
/// let text = r#"{{ $labels.instance }} is {{ $value | humanizePercentage }} full, of {{ query "disks" | first | value }}"#;
/// let template = AlertTemplate::parse("summary", text)?;
///
/// let mut results = QueryResults::new();
/// let expanded = loop {
///     match template.expand(&data, &results)? {
///         ExpandOutcome::Text(text) => break text,
///         ExpandOutcome::Asks(query) => {
///             assert_eq!(query, "disks");
///             results.insert(query, Ok(vec![QuerySample { labels: Vec::new(), value: 4.0 }]));
///         }
///     }
/// };
/// assert_eq!(expanded, "db1:9100 is 93% full, of 4");
/// # Ok::<(), templates::TemplateError>(())
/// ```
#[derive(Debug)]
pub struct AlertTemplate {
    main: Template,
    /// The templates that it defines by name.
    defined: Templates,
}

impl AlertTemplate {
    /// Parses a template.
    ///
    /// # Errors
    /// The errors of [`check_alert_template`].
    pub fn parse(name: &str, text: &str) -> Result<Self, TemplateError> {
        let ParsedText { main, defined } = parse(name, text)?;
        let defined =
            defined.into_iter().map(|template| (template.name.clone(), Arc::new(template))).collect();
        Ok(Self { main, defined })
    }

    /// Expands the template once; [`ExpandOutcome::Asks`] names a query whose result is missing. A template may ask 10 different queries.
    ///
    /// # Errors
    /// Any error while the template runs.
    pub fn expand(
        &self,
        data: &AlertData<'_>,
        results: &QueryResults,
    ) -> Result<ExpandOutcome, TemplateError> {
        let surroundings = FunctionContext {
            requested: RefCell::default(),
            now: ZonedTime::from_unix_ms(data.now_ms),
            external_url: data.external_url,
            results,
            route_labels: TemplateValue::Nil,
        };
        let values =
            [labels(data.labels), labels(data.external_labels), data.external_url.into(), data.value.into()];
        let fields = ["Labels", "ExternalLabels", "ExternalURL", "Value"].into_iter().zip(values.clone());
        let dot = TemplateValue::record_of(&DATA, fields.collect());
        let setting = RunContext {
            templates: &self.defined,
            library: alerts::LIBRARY,
            surroundings: &surroundings,
            variables: VARIABLES.into_iter().zip(values).collect(),
        };
        match run(&self.main, setting, EscapeMode::Text, dot) {
            Ok(text) => Ok(ExpandOutcome::Text(text)),
            Err(RunStop::Asks(query)) => Ok(ExpandOutcome::Asks(query)),
            Err(RunStop::Failed(error)) => Err(error),
        }
    }

    /// Expands the template for a made-up alert, and returns an error that real alerts would meet as well.
    pub fn error_on_sample(&self) -> Option<TemplateError> {
        let data = AlertData { labels: &[], external_labels: &[], external_url: "", value: 1.0, now_ms: 0 };
        let mut results = QueryResults::new();
        // The limit on a template's queries ends this loop.
        loop {
            match self.expand(&data, &results) {
                Ok(ExpandOutcome::Text(_)) => return None,
                Ok(ExpandOutcome::Asks(query)) => {
                    results.insert(query, Ok(vec![QuerySample { labels: Vec::new(), value: 1.0 }]));
                }
                Err(error) => return Some(error).filter(|error| !error.depends_on_data()),
            }
        }
    }
}

/// Parses a template with the variables that alerts have.
pub(crate) fn parse(name: &str, text: &str) -> Result<ParsedText, TemplateError> {
    syntax::parse(name, text, &VARIABLES, alerts::LIBRARY)
}

fn labels(labels: &[(String, String)]) -> TemplateValue {
    TemplateValue::string_map(labels.iter().map(|(name, value)| (name.as_str(), value.as_str())))
}

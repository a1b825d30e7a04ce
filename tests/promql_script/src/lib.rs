//! Reads test scripts in the notation of Prometheus's `promqltest`. The tests of the engine and of the HTTP API run them.

mod nhcb;
mod starts;

use promql::notation::{LoadedSeries, SeriesLine, parse_series, unquote};

use crate::nhcb::convert;
use crate::starts::parse_starts;

/// One block of a script.
pub enum ScriptCommand {
    /// Removes all series.
    Clear,
    /// Stores these series for the queries that follow, beside those that are already loaded.
    Load(Vec<LoadedSeries>),
    /// Evaluates a query.
    Eval(Box<EvalCase>),
}

/// The times at which a query is evaluated.
#[derive(Clone, Copy)]
#[allow(missing_docs, reason = "these are the parameters of the HTTP API")]
pub enum EvalKind {
    Instant { time_ms: i64 },
    Range { start_ms: i64, end_ms: i64, step_ms: i64 },
}

/// A text to be compared with an error or an annotation.
#[derive(Debug)]
pub enum TextMatch {
    /// Every text matches.
    Any,
    /// Only this text matches.
    Exactly(String),
    /// A regular expression.
    Pattern(String),
}

/// What is expected of a level of annotations.
#[derive(Debug, Default)]
pub struct ExpectedAnnotations {
    /// Whether the script forbids annotations of this level.
    pub none: bool,
    /// Each must match an annotation.
    pub expected: Vec<TextMatch>,
}

/// A query and what is expected of it.
#[allow(missing_docs, reason = "the fields are named after the words of a script")]
pub struct EvalCase {
    pub line: usize,
    pub query: String,
    pub kind: EvalKind,
    pub ordered: bool,
    pub fail: Option<TextMatch>,
    pub warnings: ExpectedAnnotations,
    pub infos: ExpectedAnnotations,
    pub scalar: Option<f64>,
    pub text: Option<String>,
    /// Grid of an expected range vector: start and step.
    pub range_vector: Option<(i64, i64)>,
    pub series: Vec<SeriesLine>,
}

impl EvalCase {
    /// Returns whether the middle of a range query around the time must equal the instant result.
    pub fn repeats_as_range(&self) -> bool {
        let fixed = ["start()", "end()", "step()", "range()"];
        let special = self.ordered || self.range_vector.is_some() || self.text.is_some();
        !special && self.fail.is_none() && !fixed.iter().any(|text| self.query.contains(text))
    }
}

/// Parses a script.
pub fn parse(text: &str) -> Result<Vec<ScriptCommand>, String> {
    let mut commands = Vec::new();
    let mut lines = text.split('\n').map(str::trim).enumerate().peekable();
    while let Some((index, head)) = lines.next() {
        if head.is_empty() || head.starts_with('#') {
            continue;
        }
        // `clear` stands alone, whatever follows it.
        if head.eq_ignore_ascii_case("clear") {
            commands.push(ScriptCommand::Clear);
            continue;
        }
        let mut body = Vec::new();
        while let Some((_, line)) = lines.next_if(|(_, line)| !line.is_empty() && !line.starts_with('#')) {
            body.push(line);
        }
        let command = command(head, &body, index + 1);
        commands.push(command.map_err(|problem| format!("line {}: {problem}", index + 1))?);
    }
    Ok(commands)
}

fn command(head: &str, body: &[&str], line: usize) -> Result<ScriptCommand, String> {
    let word = head.split_whitespace().next().unwrap_or("").to_lowercase();
    if word.starts_with("load") {
        return load(head, body, word == "load_with_nhcb");
    }
    if word.starts_with("eval") {
        return Ok(ScriptCommand::Eval(Box::new(eval(head, &word, body, line)?)));
    }
    Err(format!("unknown command {word:?}"))
}

fn load(head: &str, body: &[&str], nhcb: bool) -> Result<ScriptCommand, String> {
    let interval = head.split_whitespace().nth(1).ok_or("no interval")?;
    let interval_ms = time(interval)?;
    let mut series = Vec::new();
    let mut starts = Vec::new();
    for text in body {
        let Some(line) = parse_series(text).map_err(|error| error.to_string())? else {
            starts = parse_starts(text)?;
            continue;
        };
        let starts = std::mem::take(&mut starts);
        if !starts.is_empty() && starts.len() != line.points.len() {
            return Err(format!(
                "{} start timestamps and {} points: {text}",
                starts.len(),
                line.points.len()
            ));
        }
        series.push(LoadedSeries { line, interval_ms, starts });
    }
    if nhcb {
        series.extend(convert(&series)?);
    }
    Ok(ScriptCommand::Load(series))
}

/// Parses a time or duration; a bare number is seconds.
fn time(text: &str) -> Result<i64, String> {
    let (sign, digits) = text.strip_prefix('-').map_or((1, text), |digits| (-1, digits));
    if let Ok(seconds) = digits.parse::<f64>() {
        return Ok(sign * (seconds * 1000.0) as i64);
    }
    Ok(sign * model::time::parse_duration_ms(digits).map_err(|error| error.to_string())? as i64)
}

fn eval(head: &str, word: &str, body: &[&str], line: usize) -> Result<EvalCase, String> {
    let mut rest = head[word.len()..].trim_start();
    let mut next = |expected: Option<&str>| -> Result<&str, String> {
        let end = rest.find(char::is_whitespace).unwrap_or(rest.len());
        let found = &rest[..end];
        let after = rest[end..].trim_start();
        rest = after;
        match expected {
            Some(expected) if expected != found => Err(format!("expected {expected:?}, found {found:?}")),
            _ => Ok(found),
        }
    };
    let kind = if next(None)? == "instant" {
        next(Some("at"))?;
        EvalKind::Instant { time_ms: time(next(None)?)? }
    } else {
        next(Some("from"))?;
        let start_ms = time(next(None)?)?;
        next(Some("to"))?;
        let end_ms = time(next(None)?)?;
        next(Some("step"))?;
        EvalKind::Range { start_ms, end_ms, step_ms: time(next(None)?)? }
    };
    let mut eval = EvalCase {
        line,
        query: rest.to_owned(),
        kind,
        ordered: word == "eval_ordered",
        fail: (word == "eval_fail").then_some(TextMatch::Any),
        warnings: ExpectedAnnotations::default(),
        infos: ExpectedAnnotations::default(),
        scalar: None,
        text: None,
        range_vector: None,
        series: Vec::new(),
    };
    if word == "eval_warn" {
        eval.warnings.expected.push(TextMatch::Any);
    }
    if word == "eval_info" {
        eval.infos.expected.push(TextMatch::Any);
    }
    for line in body {
        if !body_line(&mut eval, line)? {
            break;
        }
    }
    Ok(eval)
}

/// Takes one line of a case's body; false when the block ends with it.
fn body_line(eval: &mut EvalCase, line: &str) -> Result<bool, String> {
    if let Some(message) = line.strip_prefix("expected_fail_message ") {
        eval.fail = Some(TextMatch::Exactly(message.to_owned()));
        return Ok(false);
    }
    if let Some(pattern) = line.strip_prefix("expected_fail_regexp ") {
        eval.fail = Some(TextMatch::Pattern(pattern.to_owned()));
        return Ok(false);
    }
    if let Some(directive) = line.strip_prefix("expect ") {
        expect(eval, directive.trim())?;
        return Ok(true);
    }
    if let Some(value) = model::float::parse(line) {
        eval.scalar = Some(value);
        return Ok(false);
    }
    eval.series.extend(parse_series(line).map_err(|error| error.to_string())?);
    Ok(true)
}

fn expect(eval: &mut EvalCase, directive: &str) -> Result<(), String> {
    let (word, rest) = directive.split_once(char::is_whitespace).unwrap_or((directive, ""));
    let rest = rest.trim();
    match word {
        "fail" => eval.fail = Some(text_match(rest)?),
        "warn" => eval.warnings.expected.push(text_match(rest)?),
        "info" => eval.infos.expected.push(text_match(rest)?),
        "no_warn" => eval.warnings.none = true,
        "no_info" => eval.infos.none = true,
        "ordered" => eval.ordered = true,
        "string" => eval.text = Some(unquote(rest).map_err(|error| error.to_string())?),
        "range" => {
            let words: Vec<&str> = rest.split_whitespace().collect();
            let ["vector", "from", start, "to", _, "step", step] = words[..] else {
                return Err(format!("not a range vector: {rest:?}"));
            };
            eval.range_vector = Some((time(start)?, time(step)?));
        }
        other => return Err(format!("unknown expectation {other:?}")),
    }
    Ok(())
}

fn text_match(text: &str) -> Result<TextMatch, String> {
    Ok(match text.split_once(':') {
        None => TextMatch::Any,
        Some(("msg", message)) => TextMatch::Exactly(message.trim().to_owned()),
        Some(("regex", pattern)) => TextMatch::Pattern(pattern.trim().to_owned()),
        Some((other, _)) => return Err(format!("unknown comparison {other:?}")),
    })
}

//! Results as tables for people and as CSV for spreadsheets.

use std::collections::BTreeSet;
use std::io::{self, Write};

use model::TimestampMs;

use super::response::ResultSeries;
use crate::tools::table::{TextTable, time};

/// Prints one line per series with its only value.
pub(super) fn values(series: &[ResultSeries], out: &mut dyn Write) -> io::Result<()> {
    let mut table = TextTable::new(&["SERIES", "VALUE"]);
    for one in series {
        // A range selector returns several samples, which all go on this line.
        let samples: Vec<String> = match &one.samples[..] {
            [(_, value)] => vec![value.clone()],
            many => many.iter().map(|(time_ms, value)| format!("{value} @{}", seconds(*time_ms))).collect(),
        };
        table.row([one.labels.to_string(), samples.join("  ")]);
    }
    table.print(out)
}

/// Prints one line per sample, below the name of its series.
pub(super) fn samples(series: &[ResultSeries], out: &mut dyn Write) -> io::Result<()> {
    for one in series {
        writeln!(out, "{}", one.labels)?;
        for (time_ms, value) in &one.samples {
            writeln!(out, "  {}  {value}", time(*time_ms))?;
        }
    }
    Ok(())
}

/// Prints one line per sample, with a column for each label that any series has.
pub(super) fn csv(series: &[ResultSeries], out: &mut dyn Write) -> io::Result<()> {
    let names: BTreeSet<&str> =
        series.iter().flat_map(|one| one.labels.iter().map(|(name, _)| name)).collect();
    let heading = ["time"].into_iter().chain(names.iter().copied()).chain(["value"]);
    writeln!(out, "{}", heading.map(text_cell).collect::<Vec<_>>().join(","))?;
    for one in series {
        let labels: Vec<String> = names.iter().map(|name| text_cell(one.labels.get(name))).collect();
        for (time_ms, value) in &one.samples {
            let cells = [&[seconds(*time_ms)], &labels[..], &[cell(value)]].concat();
            writeln!(out, "{}", cells.join(","))?;
        }
    }
    Ok(())
}

fn seconds(time_ms: TimestampMs) -> String {
    (time_ms.seconds()).to_string()
}

/// Puts an apostrophe before a text that a spreadsheet would run as a formula. Whoever writes a series chooses its labels.
fn text_cell(text: &str) -> String {
    // Bucket bounds, such as `-0.5` and `+Inf`, stay numbers for programs.
    let is_formula = text.starts_with(['=', '+', '-', '@', '\t', '\r']) && text.parse::<f64>().is_err();
    if is_formula { cell(&format!("'{text}")) } else { cell(text) }
}

/// Quotes a cell that has a comma, a quote or a line end, as RFC 4180 says.
fn cell(text: &str) -> String {
    if text.contains([',', '"', '\n', '\r']) {
        format!("\"{}\"", text.replace('"', "\"\""))
    } else {
        text.to_owned()
    }
}

#[cfg(test)]
mod tests {
    use model::LabelSet;

    use super::*;

    fn printed(print: fn(&[ResultSeries], &mut dyn Write) -> io::Result<()>) -> String {
        let of = |pairs: &[(&str, &str)], samples: &[(i64, &str)]| ResultSeries {
            labels: LabelSet::from_pairs(pairs.iter().copied()),
            samples: samples
                .iter()
                .map(|(time_ms, value)| (TimestampMs(*time_ms), (*value).to_owned()))
                .collect(),
        };
        let series = [
            of(&[("__name__", "up"), ("job", "a,b")], &[(1500, "1")]),
            of(&[("__name__", "up"), ("zone", "x")], &[(1000, "0"), (2000, "NaN")]),
        ];
        let mut out = Vec::new();
        print(&series, &mut out).expect("memory");
        String::from_utf8(out).expect("text")
    }

    #[test]
    fn a_label_is_never_a_formula() {
        let cells = ["=1+1", "@SUM(A1,B1)", "-1+1", "-0.5", "+Inf", "a=b"].map(text_cell);
        assert_eq!(cells, ["'=1+1", "\"'@SUM(A1,B1)\"", "'-1+1", "-0.5", "+Inf", "a=b"]);
    }

    #[test]
    fn a_result_has_three_forms() {
        assert_eq!(printed(csv), "time,__name__,job,zone,value\n1.5,up,\"a,b\",,1\n1,up,,x,0\n2,up,,x,NaN\n");
        assert_eq!(
            printed(values),
            "SERIES         VALUE\nup{job=\"a,b\"}  1\nup{zone=\"x\"}   0 @1  NaN @2\n"
        );
        assert!(printed(samples).ends_with("  1970-01-01T00:00:01Z  0\n  1970-01-01T00:00:02Z  NaN\n"));
    }
}

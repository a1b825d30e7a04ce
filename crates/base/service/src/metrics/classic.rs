//! From OpenMetrics to Prometheus's classic text format.
//!
//! A family has the name of its samples, units and exemplars are left out, and types that only OpenMetrics has become the
//! nearest of the classic ones.
//!
//! Source: Prometheus `docs/instrumenting/exposition_formats.md`, the OpenMetrics specification.

/// Rewrites a whole page, as the metrics library writes it.
pub(super) fn from_open_metrics(page: &str) -> String {
    let mut text = String::with_capacity(page.len());
    let mut push = |parts: &[&str]| {
        text.extend(parts.iter().copied());
        text.push('\n');
    };
    // Help comes before the type, which says what the family is called.
    let mut help = None;
    for line in page.lines() {
        let comment = line.strip_prefix("# ").and_then(|comment| comment.split_once(' '));
        match comment {
            None if line.starts_with('#') => {}
            None => push(&[without_exemplar(line)]),
            Some(("HELP", named)) => help = named.split_once(' ').map(|(_, help)| help),
            Some(("TYPE", named)) => {
                let (family, open_type) = named.split_once(' ').unwrap_or((named, ""));
                let (suffix, classic_type) = match open_type {
                    "counter" => ("_total", open_type),
                    "info" => ("_info", "gauge"),
                    "stateset" => ("", "gauge"),
                    "gauge" | "histogram" | "summary" => ("", open_type),
                    _ => ("", "untyped"),
                };
                if let Some(help) = help.take() {
                    push(&["# HELP ", family, suffix, " ", help]);
                }
                push(&["# TYPE ", family, suffix, " ", classic_type]);
            }
            Some(_) => {}
        }
    }
    text
}

fn without_exemplar(sample: &str) -> &str {
    let mut is_quoted = false;
    let mut is_escaped = false;
    let end = sample.bytes().position(|byte| {
        let was_escaped = is_escaped;
        is_escaped = byte == b'\\' && !was_escaped;
        is_quoted ^= byte == b'"' && !was_escaped;
        byte == b'#' && !is_quoted
    });
    sample[..end.unwrap_or(sample.len())].trim_end()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn open_metrics_becomes_classic_text() {
        let page = "# HELP norn_build What this is.\n# TYPE norn_build info\nnorn_build_info{version=\"1\"} 1\n\
                    # HELP a_bytes Sent.\n# TYPE a_bytes counter\n# UNIT a_bytes bytes\n\
                    a_bytes_total{b=\"x # \\\" #\"} 2 # {id=\"3\"} 0.5\n# TYPE c unknown\nc 1\n\
                    # TYPE d histogram\nd_bucket{le=\"+Inf\"} 1 # {id=\"#\"} 3 4.5\nd_sum 3\nd_count 1\n# EOF\n";
        let expected = "# HELP norn_build_info What this is.\n# TYPE norn_build_info gauge\nnorn_build_info{version=\"1\"} 1\n\
                        # HELP a_bytes_total Sent.\n# TYPE a_bytes_total counter\na_bytes_total{b=\"x # \\\" #\"} 2\n\
                        # TYPE c untyped\nc 1\n# TYPE d histogram\nd_bucket{le=\"+Inf\"} 1\nd_sum 3\nd_count 1\n";
        assert_eq!(from_open_metrics(page), expected);
    }
}

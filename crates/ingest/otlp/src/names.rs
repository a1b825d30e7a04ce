//! Names of metrics and units: from OpenTelemetry's to Prometheus's.
//!
//! Source: Prometheus's library `otlptranslator` (`metric_namer.go`, `unit_namer.go`).

use config::otlp::NameTranslation;

use crate::error::NameError;

/// Metric type as far as it affects the name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NameKind {
    /// Gets the suffix `_total`.
    Counter,
    /// Goes up and down.
    Gauge,
    /// Neither shows in the name.
    Other,
}

/// Units with names of their own; `1` has none.
const UNITS: [(&str, &str); 25] = [
    ("d", "days"),
    ("h", "hours"),
    ("min", "minutes"),
    ("s", "seconds"),
    ("ms", "milliseconds"),
    ("us", "microseconds"),
    ("ns", "nanoseconds"),
    ("By", "bytes"),
    ("KiBy", "kibibytes"),
    ("MiBy", "mebibytes"),
    ("GiBy", "gibibytes"),
    ("TiBy", "tibibytes"),
    ("KBy", "kilobytes"),
    ("MBy", "megabytes"),
    ("GBy", "gigabytes"),
    ("TBy", "terabytes"),
    ("m", "meters"),
    ("V", "volts"),
    ("A", "amperes"),
    ("J", "joules"),
    ("W", "watts"),
    ("g", "grams"),
    ("Cel", "celsius"),
    ("Hz", "hertz"),
    ("%", "percent"),
];

/// The units that may follow the slash of a unit.
const RATES: [(&str, &str); 7] = [
    ("s", "second"),
    ("m", "minute"),
    ("h", "hour"),
    ("d", "day"),
    ("w", "week"),
    ("mo", "month"),
    ("y", "year"),
];

fn look_up(table: &[(&str, &str)], unit: &str) -> String {
    table.iter().find(|(short, _)| *short == unit).map_or(unit, |(_, long)| long).to_owned()
}

/// Splits a unit into its name and its rate, such as `bytes` and `per_second`; either may be empty.
fn unit_parts(unit: &str) -> (String, String) {
    let (main, per) = unit.split_once('/').unwrap_or((unit, ""));
    // Braces hold a comment.
    let named = |part: &str| {
        Some(part.trim().to_owned()).filter(|part| !part.is_empty() && !part.contains(['{', '}']))
    };
    let main = named(main).filter(|main| main != "1").map(|main| look_up(&UNITS, &main));
    let per = named(per).map(|per| format!("per_{}", look_up(&RATES, &per)));
    (main.unwrap_or_default(), per.unwrap_or_default())
}

/// Returns a unit as metadata shows it.
pub(crate) fn unit_name(unit: &str, strategy: NameTranslation) -> String {
    let (mut main, mut per) = unit_parts(unit);
    if strategy.escapes() {
        (main, per) = (escape_unit(&main), escape_unit(&per));
    }
    let parts = [main, per].into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join("_");
    let parts = parts.strip_prefix('_').unwrap_or(&parts);
    parts.strip_suffix('_').unwrap_or(parts).to_owned()
}

fn is_name_char(char: char) -> bool {
    char.is_ascii_alphanumeric() || char == ':'
}

/// Replaces characters that a name does not allow; runs of underscores become one, and leading ones are removed.
fn escape_unit(unit: &str) -> String {
    let mut escaped = String::with_capacity(unit.len());
    for char in unit.chars() {
        match is_name_char(char) {
            true => escaped.push(char),
            false if escaped.ends_with('_') => {}
            false => escaped.push('_'),
        }
    }
    escaped.strip_prefix('_').map(str::to_owned).unwrap_or(escaped)
}

/// Returns the name of a metric's family.
///
/// # Errors
/// Fails when there is no valid name.
pub(crate) fn metric_name(
    name: &str,
    unit: &str,
    kind: NameKind,
    strategy: NameTranslation,
) -> Result<String, NameError> {
    let named = match (strategy.escapes(), strategy.adds_suffixes()) {
        (true, true) => escaped_with_suffixes(name, unit, kind),
        (true, false) => escaped(name),
        (false, true) => with_suffixes(name, unit, kind),
        (false, false) => name.to_owned(),
    };
    if named.is_empty() {
        return Err(NameError::EmptyMetric { name: name.to_owned() });
    }
    if strategy.escapes() && named != name && named.chars().all(|char| char == '_') {
        return Err(NameError::InvalidMetric { name: name.to_owned(), normalized: named });
    }
    Ok(named)
}

/// Puts an underscore before a name that begins with a digit.
fn with_sound_start(name: String) -> String {
    if name.starts_with(|char: char| char.is_ascii_digit()) { format!("_{name}") } else { name }
}

fn escaped(name: &str) -> String {
    let tokens = name.split(|char| !is_name_char(char) && char != '_').filter(|token| !token.is_empty());
    with_sound_start(tokens.collect::<Vec<_>>().join("_"))
}

fn escaped_with_suffixes(name: &str, unit: &str, kind: NameKind) -> String {
    let mut tokens: Vec<String> =
        name.split(|char| !is_name_char(char)).filter(|token| !token.is_empty()).map(str::to_owned).collect();
    let (main, per) = unit_parts(unit);
    let mut main = escape_unit(&main);
    let per = escape_unit(&per);
    if tokens.contains(&main) {
        main.clear();
    }
    let per = per.strip_suffix('_').unwrap_or(&per).to_owned();
    let per = if per == "per" || tokens.contains(&per) { String::new() } else { per };
    if !per.is_empty() && main.ends_with('_') {
        main.pop();
    }
    tokens.extend([main, per].into_iter().filter(|suffix| !suffix.is_empty()));
    if let Some(suffix) = type_suffix(unit, kind) {
        tokens.retain(|token| token != suffix);
        tokens.push(suffix.to_owned());
    }
    with_sound_start(tokens.join("_"))
}

/// Counters are totals, and gauges without a unit are ratios.
fn type_suffix(unit: &str, kind: NameKind) -> Option<&'static str> {
    match kind {
        NameKind::Counter => Some("total"),
        NameKind::Gauge if unit == "1" => Some("ratio"),
        NameKind::Gauge | NameKind::Other => None,
    }
}

/// Adds the suffixes that a name of any characters lacks.
fn with_suffixes(name: &str, unit: &str, kind: NameKind) -> String {
    let type_suffix = type_suffix(unit, kind);
    let (main, per) = unit_parts(unit);
    let mut name = without_suffix(name, type_suffix.unwrap_or_default());
    name = without_suffix(name, &per);
    let mut named = name.to_owned();
    if !main.is_empty() && !name.ends_with(&main) {
        named = format!("{named}_{main}");
    }
    for suffix in [per.as_str(), type_suffix.unwrap_or_default()] {
        if !suffix.is_empty() {
            named = format!("{named}_{suffix}");
        }
    }
    named
}

/// Removes a suffix, and the character before it.
fn without_suffix<'a>(name: &'a str, suffix: &str) -> &'a str {
    let rest = name.strip_suffix(suffix).filter(|_| !suffix.is_empty());
    let mut chars = rest.unwrap_or_default().chars();
    match chars.next_back() {
        Some(_) if !chars.as_str().is_empty() => chars.as_str(),
        _ => name,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ESCAPED: NameTranslation = NameTranslation::UnderscoreEscapingWithoutSuffixes;
    const FULL: NameTranslation = NameTranslation::UnderscoreEscapingWithSuffixes;
    const SUFFIXED: NameTranslation = NameTranslation::NoUtf8EscapingWithSuffixes;

    #[test]
    fn names_of_metrics() {
        for (name, unit, kind, strategy, expected) in [
            ("http.server.duration", "s", NameKind::Other, FULL, "http_server_duration_seconds"),
            ("http.server.duration", "s", NameKind::Other, ESCAPED, "http_server_duration"),
            ("http.server.duration", "s", NameKind::Other, SUFFIXED, "http.server.duration_seconds"),
            (
                "http.server.duration",
                "s",
                NameKind::Other,
                NameTranslation::NoTranslation,
                "http.server.duration",
            ),
            ("requests", "1", NameKind::Counter, FULL, "requests_total"),
            ("requests.total.seen", "{request}", NameKind::Counter, FULL, "requests_seen_total"),
            ("memory.usage", "By", NameKind::Gauge, FULL, "memory_usage_bytes"),
            ("memory_bytes_used", "By", NameKind::Gauge, FULL, "memory_bytes_used"),
            ("cpu.usage", "1", NameKind::Gauge, FULL, "cpu_usage_ratio"),
            ("cpu_ratio", "1", NameKind::Gauge, SUFFIXED, "cpu_ratio"),
            ("disk.io", "By/s", NameKind::Gauge, FULL, "disk_io_bytes_per_second"),
            ("disk.io", "By/s", NameKind::Counter, SUFFIXED, "disk.io_bytes_per_second_total"),
            ("visits", "1/mo", NameKind::Gauge, FULL, "visits_per_month"),
            ("a__b  c", "x@@y", NameKind::Gauge, FULL, "a_b_c_x_y"),
            ("3rd", "", NameKind::Gauge, FULL, "_3rd"),
            ("a__b", "", NameKind::Gauge, ESCAPED, "a__b"),
            ("größe", "%", NameKind::Gauge, SUFFIXED, "größe_percent"),
            ("size_total", "By", NameKind::Counter, SUFFIXED, "size_bytes_total"),
        ] {
            assert_eq!(
                metric_name(name, unit, kind, strategy).as_deref(),
                Ok(expected),
                "{name} {unit} {strategy:?}"
            );
        }
    }

    #[test]
    fn names_of_nothing_are_refused() {
        for (name, reason) in [
            ("", "normalization for metric \"\" resulted in empty name"),
            ("#$", "normalization for metric \"#$\" resulted in empty name"),
            ("_#_", "normalization for metric \"_#_\" resulted in invalid name \"___\""),
        ] {
            assert_eq!(metric_name(name, "", NameKind::Gauge, ESCAPED).unwrap_err().to_string(), reason);
        }
    }

    #[test]
    fn units_of_metadata() {
        for (unit, expected) in
            [("s", "seconds"), ("1", ""), ("By/s", "bytes_per_second"), ("{x}", ""), ("a b", "a_b")]
        {
            assert_eq!(unit_name(unit, FULL), expected);
        }
    }
}

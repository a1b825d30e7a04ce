//! Megabytes per second and nanoseconds per sample of reading expositions, beside a scan that knows no grammar.
//!
//!     cargo bench -p scrape
//!
//! The scan finds lines, splits off the last word and reads it as a number: what any reader of text has to do at least.
//! `new` reads every line as if it came for the first time, without putting labels together; `known` has seen the same series
//! in the same order before, as a scraper nearly always has. Absolute numbers mean little on a shared machine.

use std::fmt::Write;
use std::hint::black_box;
use std::time::Instant;

use scrape::{ExpositionEntry, ExpositionFormat, ExpositionParser, HistogramForm};

const FAMILIES: usize = 400;
/// Each figure is the best of this many.
const ROUNDS: usize = 40;

/// Makes a page like an exporter's: gauges with labels, and a histogram now and then.
fn page() -> String {
    let mut text = String::new();
    for family in 0..FAMILIES {
        let name = format!("node_{}_total", ["cpu_seconds", "filesystem_avail_bytes", "load"][family % 3]);
        let kind = if family % 8 == 0 { "histogram" } else { "gauge" };
        writeln!(text, "# HELP {name}_{family} What the machine says of itself, number {family}.")
            .expect("memory");
        writeln!(text, "# TYPE {name}_{family} {kind}").expect("memory");
        for series in 0..8 {
            let value = (family * 7919 + series * 104_729) as f64 / 64.0;
            let line = match family % 8 {
                0 => format!(
                    "{name}_{family}_bucket{{handler=\"/api/v1/query\",le=\"{series}\"}} {}",
                    value as u64
                ),
                1 => format!("{name}_{family} {value}"),
                _ => format!(
                    "{name}_{family}{{cpu=\"{series}\",device=\"/dev/nvme{series}n1p1\",mode=\"idle\"}} {value}"
                ),
            };
            writeln!(text, "{line}").expect("memory");
        }
    }
    text
}

/// Finds lines and numbers, nothing else.
fn scan(body: &[u8]) -> usize {
    let mut samples = 0;
    for line in body.split(|b| *b == b'\n').filter(|line| !line.is_empty() && line[0] != b'#') {
        let at = line.iter().rposition(|b| *b == b' ').expect("a value");
        let text = std::str::from_utf8(&line[at + 1..]).expect("digits");
        black_box(text.parse::<f64>().expect("a number"));
        samples += 1;
    }
    samples
}

/// Reads a body; with keys, each series is expected in their order.
fn read(format: ExpositionFormat, body: &[u8], keys: &[Vec<u8>]) -> usize {
    let mut parser = ExpositionParser::new(format, HistogramForm::Native, body);
    let mut samples = 0;
    loop {
        if let Some(sample) = keys.get(samples).and_then(|key| parser.next_sample_of(key)) {
            black_box(sample);
            samples += 1;
            continue;
        }
        match parser.next_entry().expect("a valid body") {
            None => return samples,
            Some(ExpositionEntry::Sample(sample)) => {
                black_box((sample, parser.series()));
                samples += 1;
            }
            Some(entry) => {
                black_box(entry);
            }
        }
    }
}

fn measure(what: &str, body: &[u8], read: impl Fn(&[u8]) -> usize) {
    let mut best = f64::INFINITY;
    let mut samples = 0;
    for _ in 0..ROUNDS {
        let begin = Instant::now();
        samples = read(black_box(body));
        best = best.min(begin.elapsed().as_secs_f64());
    }
    let speed = body.len() as f64 / best / 1e6;
    let each = best * 1e9 / samples as f64;
    println!("{what:<20} {speed:>6.0} MB/s {each:>6.1} ns a sample");
}

fn keys(format: ExpositionFormat, body: &[u8]) -> Vec<Vec<u8>> {
    let mut parser = ExpositionParser::new(format, HistogramForm::Native, body);
    let mut keys = Vec::new();
    while let Some(entry) = parser.next_entry().expect("a valid body") {
        if matches!(entry, ExpositionEntry::Sample(_)) {
            keys.push(parser.series().to_vec());
        }
    }
    keys
}

/// Writes the page's samples as protobuf, each family with its metrics.
fn protobuf(text: &str) -> Vec<u8> {
    use model::varint::push_bytes;
    let field = |number: u8, bytes: &[u8]| {
        let mut out = vec![number << 3 | 2];
        push_bytes(&mut out, bytes);
        out
    };
    let mut body = Vec::new();
    let mut family = Vec::new();
    let mut parser = ExpositionParser::new(ExpositionFormat::Text, HistogramForm::Native, text.as_bytes());
    while let Some(entry) = parser.next_entry().expect("a valid body") {
        match entry {
            ExpositionEntry::Help { family: name, help } => {
                if !family.is_empty() {
                    push_bytes(&mut body, &std::mem::take(&mut family));
                }
                family = [field(1, name.as_bytes()), field(2, help.as_bytes()), vec![3 << 3, 1]].concat();
            }
            ExpositionEntry::Sample(sample) => {
                let labels = parser.labels().expect("text").build();
                let pairs = labels.iter().filter(|(name, _)| *name != "__name__");
                let pairs = pairs
                    .flat_map(|(n, v)| field(1, &[field(1, n.as_bytes()), field(2, v.as_bytes())].concat()));
                let mut metric: Vec<u8> = pairs.collect();
                let model::samples::SampleValue::Float(value) = sample.value else { continue };
                metric.extend(field(2, &[&[1 << 3 | 1][..], &value.to_le_bytes()].concat()));
                family.extend(field(4, &metric));
            }
            _ => {}
        }
    }
    push_bytes(&mut body, &family);
    body
}

fn main() {
    let text = page();
    let openmetrics = format!("{text}# EOF\n");
    let protobuf = protobuf(&text);
    println!("{} bytes of text, {} of protobuf", text.len(), protobuf.len());
    measure("scan", text.as_bytes(), scan);
    for (what, format, body) in [
        ("text", ExpositionFormat::Text, text.as_bytes()),
        ("openmetrics", ExpositionFormat::OpenMetrics, openmetrics.as_bytes()),
        ("protobuf", ExpositionFormat::Protobuf, &protobuf),
    ] {
        let keys = keys(format, body);
        measure(&format!("{what}, new"), body, |body| read(format, body, &[]));
        if format != ExpositionFormat::Protobuf {
            measure(&format!("{what}, known"), body, |body| read(format, body, &keys));
        }
    }
}

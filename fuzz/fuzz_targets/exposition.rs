//! Any body gives entries or an error, and a second reading that knows the series gives the same samples. A classic text
//! reads alike line by line and token by token: a byte behind it that is no UTF-8 makes the reader careful.
#![no_main]

use libfuzzer_sys::fuzz_target;
use scrape::{ExpositionEntry, ExpositionFormat, ExpositionParser, HistogramForm};

/// Returns each sample's key, labels and value as text, and whether the body is valid.
fn read(
    format: ExpositionFormat,
    histograms: HistogramForm,
    body: &[u8],
    keys: &[Vec<u8>],
) -> (Vec<Vec<u8>>, Vec<String>, bool) {
    let mut parser = ExpositionParser::new(format, histograms, body);
    let mut series = Vec::new();
    let mut samples = Vec::new();
    loop {
        if let Some(sample) = keys.get(series.len()).and_then(|key| parser.next_sample_of(key)) {
            series.push(parser.series().to_vec());
            samples.push(format!("{sample:?}"));
            continue;
        }
        match parser.next_entry() {
            Ok(Some(ExpositionEntry::Sample(sample))) => {
                let _ = (
                    parser.labels().map(|labels| labels.build()),
                    parser.repeated_label(),
                    parser.exemplars(),
                );
                series.push(parser.series().to_vec());
                samples.push(format!("{sample:?}"));
            }
            Ok(Some(_)) => {}
            Ok(None) => return (series, samples, true),
            Err(error) => {
                assert!(!error.to_string().is_empty());
                return (series, samples, false);
            }
        }
    }
}

fuzz_target!(|input: (u8, &[u8])| {
    let (choice, body) = input;
    let format = [
        ExpositionFormat::Text,
        ExpositionFormat::OpenMetrics,
        ExpositionFormat::OpenMetrics2,
        ExpositionFormat::Protobuf,
    ][usize::from(choice % 4)];
    let histograms =
        [HistogramForm::Classic, HistogramForm::Native, HistogramForm::Both][usize::from(choice / 4 % 3)];
    let new = read(format, histograms, body, &[]);
    let known = read(format, histograms, body, &new.0);
    assert_eq!(new, known);
    if format == ExpositionFormat::Text {
        let careful = read(format, histograms, &[body, b"\n#\xff"].concat(), &[]);
        if new.2 {
            assert_eq!(new, careful);
        }
    }
});

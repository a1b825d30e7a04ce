//! `limit_ratio`: a share of the series, chosen by their labels alone.
//!
//! A series has a fixed position in `0..1`, its hash over 2^64; a ratio r keeps the positions below r, and -r the
//! positions from 1 - r on. So r and r - 1 are complements, and a series that is kept stays kept as the ratio grows.

use model::float::format_general;

use crate::ast::PositionRange;
use crate::error::QueryError;
use crate::exec::meter::Meter;
use crate::exec::vector::VectorRows;

/// Returns the position of a hash in `0..=1`.
fn position(hash: u64) -> f64 {
    hash as f64 / u64::MAX as f64
}

/// Returns whether a ratio of -1 to 1 keeps a position.
fn keeps(ratio: f64, position: f64) -> bool {
    if ratio < 0.0 { position >= 1.0 + ratio } else { position < ratio }
}

/// Evaluates `limit_ratio`; `span` is the position of the ratio.
pub(super) fn evaluate(
    ratios: &[f64],
    span: PositionRange,
    mut input: VectorRows,
    meter: &Meter<'_>,
) -> Result<VectorRows, QueryError> {
    if ratios.iter().any(|ratio| ratio.is_nan()) {
        return Err(QueryError::Execution("Ratio value is NaN".to_owned()));
    }
    let most = ratios.iter().copied().fold(f64::NEG_INFINITY, f64::max);
    let least = ratios.iter().copied().fold(f64::INFINITY, f64::min);
    for (value, bound) in [(most, 1.0), (least, -1.0)] {
        if value * bound > 1.0 {
            let value = format_general(value);
            let text = format!("ratio value should be between -1 and 1, got {value}, capping to {bound}");
            meter.warn(span, text);
        }
    }
    let positions: Vec<f64> =
        input.series.iter().map(|series| position(series.labels.sampling_hash())).collect();
    input.retain_samples(|row, step| keeps(ratios[step].clamp(-1.0, 1.0), positions[row]));
    Ok(input)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ratios_and_their_complements_share_the_places() {
        for position in [0.0, 0.2, 0.5, 0.999] {
            for ratio in [0.1, 0.2, 0.5, 0.9] {
                assert_ne!(keeps(ratio, position), keeps(ratio - 1.0, position), "{ratio} at {position}");
            }
            assert!(keeps(1.0, position) && keeps(-1.0, position) && !keeps(0.0, position));
        }
    }
}

//! Histograms and regular expressions, as other crates use them.

mod histograms;
mod regexp;

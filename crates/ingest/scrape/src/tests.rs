//! Exposition formats and relabeling.

mod exposition;
mod openmetrics2;
mod printed;
mod protobuf;
mod relabeling;

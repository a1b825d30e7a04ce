//! Blocks, as other crates write, read, merge and upload them.

mod damage;
mod downsample;
mod fst_index;
mod golden;
mod long_labels;
mod merge;
mod model;
mod reading;
mod summaries;
mod support;
mod upload;
mod verify;

//! Any frames with which another process answers a part of a query are refused, or merged into a result.

#![no_main]

use fuzz::queries::{DamagedMessage, evaluate};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|input: &[u8]| evaluate(input, DamagedMessage::Response));

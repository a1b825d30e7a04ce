//! Any query gets a result or a refusal, and so does any part of one that another process sends.

#![no_main]

use fuzz::queries::{DamagedMessage, evaluate};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|input: &[u8]| evaluate(input, DamagedMessage::Fragment));

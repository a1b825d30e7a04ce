//! Any bytes on an HTTP connection reach the server alike, however the network cuts them.

#![no_main]

use futures::executor::block_on;
use libfuzzer_sys::fuzz_target;
use service::http::rewritten;

fuzz_target!(|input: (u8, &[u8])| {
    let (piece, sent) = input;
    assert_eq!(block_on(rewritten(sent, usize::from(piece) + 1)), block_on(rewritten(sent, 1 << 16)));
});

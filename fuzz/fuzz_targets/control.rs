//! Any bytes are refused as a command of the control group, or decoded to what encodes to the same; and whatever commands are applied, the
//! state is written and read to the same.

#![no_main]

use cluster::{ClusterLevel, ControlCommand, ControlState};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|text: &str| {
    let mut state = ControlState::default();
    // One command a line.
    for line in text.lines() {
        if let Ok(command) = ControlCommand::decode_at(line.as_bytes(), ClusterLevel::NEWEST) {
            let encoded = command.encode();
            assert_eq!(ControlCommand::decode(&encoded).map(|again| again.encode()), Ok(encoded));
            // A refusal is a response as well.
            let _ = state.apply(command);
        }
    }
    let encoded = state.encode();
    let again = ControlState::decode(&encoded).expect("what was written is read");
    assert_eq!(again.encode(), encoded);
});

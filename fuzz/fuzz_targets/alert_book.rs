//! Any bytes are refused as a command of the alert state, or decoded to what encodes to the same command; and whatever commands
//! are applied, the state's snapshot makes an equal state.

#![no_main]

use alerts::{AlertCommand, AlertingState};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| {
    let mut state = AlertingState::default();
    for command in fuzz::records(bytes) {
        if let Ok(command) = AlertCommand::decode(command) {
            assert_eq!(AlertCommand::decode(&command.encode()).as_ref(), Ok(&command));
            // A refusal is a response as well.
            let _ = state.apply(command);
        }
    }
    let mut copy = AlertingState::default();
    for (name, group) in state.groups() {
        let mut last = None;
        while let Some(command) = group.command_after(name, last.as_ref()) {
            assert_eq!(copy.apply(command.clone()), Ok(()));
            last = Some(command);
        }
    }
    assert_eq!(copy, state);
});

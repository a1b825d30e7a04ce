//! Any bytes are refused as a command of the alert book, or decoded to what encodes to the same command; and whatever commands
//! are applied, the book's snapshot makes an equal book.

#![no_main]

use alerts::{AlertCommand, AlertingState};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| {
    let mut book = AlertingState::default();
    for command in fuzz::records(bytes) {
        if let Ok(command) = AlertCommand::decode(command) {
            assert_eq!(AlertCommand::decode(&command.encode()).as_ref(), Ok(&command));
            // A refusal is an answer as well.
            let _ = book.apply(command);
        }
    }
    let mut copy = AlertingState::default();
    for (name, group) in book.groups() {
        let mut last = None;
        while let Some(command) = group.command_after(name, last.as_ref()) {
            assert_eq!(copy.apply(command.clone()), Ok(()));
            last = Some(command);
        }
    }
    assert_eq!(copy, book);
});

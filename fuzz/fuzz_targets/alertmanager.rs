//! Any bytes are refused as a command of the Alertmanager, or decoded to what encodes to the same; and whatever commands are applied,
//! the snapshot makes an equal state. Any text is refused as matchers, or read; what is read prints as text that reads the same.

#![no_main]

use alertmanager_state::{AlertMatcher, AlertmanagerCommand, AlertmanagerState, parse_matchers};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| {
    let mut state = AlertmanagerState::default();
    for command in fuzz::records(bytes).flat_map(AlertmanagerCommand::decode) {
        assert_eq!(AlertmanagerCommand::decode(&command.encode()).as_ref(), Ok(&command));
        // A refusal is a response as well.
        let _ = state.apply(command);
    }
    let mut copy = AlertmanagerState::default();
    for bytes in std::sync::Arc::new(state.clone()).snapshot() {
        let command = AlertmanagerCommand::decode(&bytes).expect("a snapshot is made of commands");
        copy.apply(command).expect("a snapshot is not refused");
    }
    assert_eq!(copy, state);
    if let Ok(text) = std::str::from_utf8(bytes)
        && let Ok(parsed) = parse_matchers(text)
    {
        let again =
            parse_matchers(&AlertMatcher::join(&parsed.matchers)).expect("matchers print as they are read");
        assert_eq!(again.matchers, parsed.matchers);
    }
});

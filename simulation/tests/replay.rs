//! A seed determines everything: two runs are equal, event by event.

use std::process::Command;

/// Runs a seed and returns its output without the real duration.
fn run(arguments: &[&str]) -> String {
    let output = Command::new(env!("CARGO_BIN_EXE_simulation")).args(arguments).output();
    let output = output.expect("the simulation can be started");
    let text = String::from_utf8(output.stdout).expect("it prints text");
    let (verdict, rest) = text.split_once(" in ").expect("it says how long it took");
    let (_, rest) = rest.split_once(" of ").expect("it says how long that was");
    format!("{verdict} {rest}")
}

#[test]
fn a_seed_replays_exactly() {
    for arguments in [&["--seed", "2"][..], &["--seed", "2", "--lasting"]] {
        let (first, again) = std::thread::scope(|scope| {
            let again = scope.spawn(|| run(arguments));
            (run(arguments), again.join().expect("it does not panic"))
        });
        assert_eq!(first, again);
    }
}

//! Measures replication: three nodes in this process, real gRPC, real disk. `bench/README.md` says how to read it.
//!
//! `cargo run --profile dist -p peers -F examples --example replication -- proposals|many [DIRECTORY]`

mod many;
mod nodes;
mod proposals;

use std::path::PathBuf;

#[tokio::main]
async fn main() {
    let mut arguments = std::env::args().skip(1);
    let what = arguments.next().unwrap_or_default();
    let parent = arguments.next().map_or_else(|| PathBuf::from("."), PathBuf::from);
    let directory = tempfile::tempdir_in(parent).expect("the directory can be written");
    match what.as_str() {
        "proposals" => proposals::run(directory.path()).await,
        "many" => many::run(directory.path()).await,
        _ => eprintln!("say what to measure: proposals or many"),
    }
}

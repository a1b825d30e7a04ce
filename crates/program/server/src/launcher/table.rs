//! The launcher's output for the user.

use std::path::Path;
use std::time::Duration;

use cluster::MemberRole;

use crate::launcher::children::ChildProcesses;
use crate::launcher::plan::{ClusterPlan, PlannedProcess, shell_word};
use crate::settings::STANDALONE;
use crate::settings::launcher_jobs::JOB;

/// Prints the processes with their addresses.
pub(crate) fn print(plan: &ClusterPlan, children: &ChildProcesses) {
    let address = plan.nodes.iter().map(|node| node.http_address.len()).max().unwrap_or(0).max(15);
    let role_of = |node: &PlannedProcess| node.role.map_or(STANDALONE, |role| role.as_str());
    let role = plan.nodes.iter().map(|node| role_of(node).len()).max().unwrap_or(0);
    let name = plan.nodes.iter().map(|node| node.name.len()).max().unwrap_or(0);
    println!("{:<role$}  {:<name$}  {:>7}  {:<15}  {:<address$}  LOG", "ROLE", "NAME", "PID", "GRPC", "HTTP");
    for node in &plan.nodes {
        let pid = children.pid(&node.name).map(|pid| pid.to_string()).unwrap_or_default();
        let grpc = node.grpc_address.as_deref().unwrap_or("-");
        println!(
            "{:<role$}  {:<name$}  {pid:>7}  {grpc:<15}  {:<address$}  {}",
            role_of(node),
            node.name,
            node.http_address,
            short(&node.log)
        );
    }
}

/// Prints how to use the cluster.
pub(crate) fn print_ready(plan: &ClusterPlan, took: Duration) {
    let url = &plan.url;
    let ingester = plan.nodes.iter().find(|node| node.role == Some(MemberRole::Ingester));
    println!("ready in {:.1} s: {url}", took.as_secs_f64());
    println!(
        "  its own processes are scraped as job \"{JOB}\"{}",
        if ingester.is_some() { ", each within 15 s" } else { "" }
    );
    println!("  curl '{url}/api/v1/query?query=up'");
    if let Some(ingester) = ingester {
        let file = ingester.directory.join("norn.yml");
        println!("  norn top --config.file={}", shell_word(&file.display().to_string()));
    }
    println!("Ctrl-C stops all. Until then: kill -9 one of the pids above, and ask again.");
}

/// Returns the command that starts a node again from the current directory.
pub(crate) fn again(plan: &ClusterPlan, name: &str) -> String {
    let executable =
        std::env::current_exe().map_or_else(|_| "norn".to_owned(), |path| path.display().to_string());
    let command = plan.command_line(&executable, name).unwrap_or_default();
    let Ok(here) = std::env::current_dir() else { return command };
    let here = format!("{}/", here.display());
    // Rule groups are named after their files, so this path must stay what it was: alerts belong to their group.
    let is_kept = |word: &str| word.trim_start_matches('\'').starts_with("--config.prometheus-file=");
    let words =
        command.split(' ').map(|word| if is_kept(word) { word.to_owned() } else { word.replace(&here, "") });
    words.collect::<Vec<_>>().join(" ")
}

/// Returns a path relative to the current directory when it is below it.
fn short(path: &Path) -> String {
    let here = std::env::current_dir().ok();
    let relative = here.as_deref().and_then(|here| path.strip_prefix(here).ok());
    relative.unwrap_or(path).display().to_string()
}

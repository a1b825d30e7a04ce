//! Generates `docs/flags.md` from the parser, and checks that the page is current.

use std::collections::BTreeMap;
use std::fs;

use clap::{Arg, Command, Subcommand as _};
use server::cli::ServerCommand;

const INTRODUCTION: &str = "\
# Commands and flags

<!-- Generated from the parser: NORN_UPDATE_DOCS=1 cargo test -p norn --bin norn -->

`norn <command> --help` prints the same. A flag overrides the [configuration file](configuration.md).
A role accepts the flags of other roles, and logs a warning that it ignores them.
";

fn listed(command: &Command) -> impl Iterator<Item = &Arg> {
    command.get_arguments().filter(|flag| !flag.is_hide_set() && flag.get_id() != "help")
}

fn about(command: &Command) -> String {
    command.get_about().expect("each command has help").to_string()
}

/// Returns the two cells that describe a flag.
fn cells(flag: &Arg) -> String {
    let mut help = flag.get_help().unwrap_or_else(|| panic!("{flag} has no help")).to_string();
    if flag.get_action().takes_values() {
        let values: Vec<String> =
            flag.get_possible_values().iter().map(|value| value.get_name().to_owned()).collect();
        if !values.is_empty() {
            help += &format!(" [values: {}]", values.join(", "));
        }
        if let [default] = flag.get_default_values() {
            help += &format!(" [default: `{}`]", default.display());
        }
    }
    for alias in flag.get_all_aliases().unwrap_or_default() {
        help += &format!(" [alias: `--{alias}`]");
    }
    format!("| `{}` | {help} |", flag.to_string().replace('|', "\\|"))
}

/// Servers share most flags, so they share one table.
fn servers(commands: &[&Command]) -> String {
    let mut text = "\n## Servers\n\n| command | purpose |\n|---|---|\n".to_owned();
    let mut users: BTreeMap<String, Vec<&str>> = BTreeMap::new();
    for command in commands {
        text += &format!("| `norn {}` | {} |\n", command.get_name(), about(command));
        listed(command).for_each(|flag| users.entry(cells(flag)).or_default().push(command.get_name()));
    }
    text += "\n| flag | meaning | commands |\n|---|---|---|\n";
    for (cells, names) in users {
        let names = if names.len() == commands.len() { "all".to_owned() } else { names.join(", ") };
        text += &format!("{cells} {names} |\n");
    }
    text
}

fn tool(command: &Command, parent: &Command) -> String {
    let name = command.get_bin_name().expect("the parser is built");
    let mut text = format!("\n### {name}\n\n{}.\n", about(command));
    let own =
        listed(command).filter(|flag| listed(parent).all(|inherited| inherited.get_id() != flag.get_id()));
    let rows: Vec<String> = own.map(cells).collect();
    if !rows.is_empty() {
        text += &format!("\n| argument | meaning |\n|---|---|\n{}\n", rows.join("\n"));
    }
    text.extend(command.get_subcommands().map(|child| tool(child, command)));
    text
}

#[test]
fn the_page_of_flags_is_current() {
    let mut root = super::parser();
    root.build();
    let (of_server, tools): (Vec<_>, Vec<_>) =
        root.get_subcommands().partition(|command| ServerCommand::has_subcommand(command.get_name()));
    let mut page = INTRODUCTION.to_owned() + &servers(&of_server);
    page += "\n## Tools\n\nA subcommand also takes the flags of its parent.\n";
    page.extend(tools.into_iter().map(|command| tool(command, &root)));
    let file = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/flags.md");
    if std::env::var_os("NORN_UPDATE_DOCS").is_some() {
        fs::write(file, &page).expect("the page is writable");
    }
    let stored = fs::read_to_string(file).expect("the page exists");
    assert!(stored == page, "docs/flags.md is outdated: run this test with NORN_UPDATE_DOCS=1");
}

//! `norn rules`: lists the groups of the ruler API, and makes them equal to some rule files. It also lists `blind` rules.
//!
//! A sync checks all `files`, finds the `changes`, uploads, and deletes last. So one that fails midway has deleted no group whose
//! replacement is missing.

mod blind;
mod changes;
mod files;
mod presets;

use std::collections::BTreeMap;
use std::io::Write;

use config::http_url::escape_query;
use config::rules::{RuleGroup, uploads};
use http::header::CONTENT_TYPE;
use server::client::{ServerAddress, ServerError};
use server::fatal::FatalError;

use self::changes::{GroupChange, count_changes, find_changes};
use crate::cli::{ListRulesFlags, RulerApiFlags, RulesCommand, SyncRulesFlags};
use crate::tools::EarlyStop;
use crate::tools::table::TextTable;

const API_PATH: &str = "/prometheus/config/v1/rules";

/// Groups by their namespace.
type RuleNamespaces = BTreeMap<String, Vec<RuleGroup>>;

/// Runs the command.
///
/// # Errors
/// What is wrong with a file, or why the server refused.
pub(crate) fn run(command: &RulesCommand) -> Result<(), FatalError> {
    crate::tools::print(async |out| match command {
        RulesCommand::List(flags) => list(flags, out).await,
        RulesCommand::Print(flags) => print(flags, out).await,
        RulesCommand::Diff(flags) => diff(flags, out).await,
        RulesCommand::Sync(flags) => sync(flags, out).await,
        RulesCommand::Blind(flags) => blind::run(flags, out).await,
    })
}

async fn list(flags: &ListRulesFlags, out: &mut dyn Write) -> Result<(), EarlyStop> {
    let mut table = TextTable::new(&["NAMESPACE", "GROUP", "RULES"]);
    for (namespace, groups) in download(&connect(&flags.api)?, flags.namespace.as_deref()).await? {
        for group in groups {
            table.row([namespace.clone(), group.name, group.rules.len().to_string()]);
        }
    }
    Ok(table.print(out)?)
}

async fn print(flags: &ListRulesFlags, out: &mut dyn Write) -> Result<(), EarlyStop> {
    let namespaces = download(&connect(&flags.api)?, flags.namespace.as_deref()).await?;
    if namespaces.is_empty() {
        return Err(FatalError::failed("there are no uploaded groups to print: check --tenant").into());
    }
    for (namespace, groups) in namespaces {
        write!(out, "---\n{}", uploads::write_namespace(&namespace, &groups))?;
    }
    Ok(())
}

async fn diff(flags: &SyncRulesFlags, out: &mut dyn Write) -> Result<(), EarlyStop> {
    // As with diff(1), trouble has the exit code 2, since 1 means that there are changes.
    let changes = plan(flags, &connect(&flags.api)?).await.map_err(FatalError::usage)?;
    for change in &changes {
        writeln!(out, "{change}")?;
        change.print_difference(out)?;
    }
    let [created, updated, deleted] = count_changes(&changes);
    writeln!(out, "Groups: {created} to create, {updated} to update, {deleted} to delete.")?;
    if changes.is_empty() { Ok(()) } else { Err(FatalError::reported(1).into()) }
}

async fn sync(flags: &SyncRulesFlags, out: &mut dyn Write) -> Result<(), EarlyStop> {
    let server = connect(&flags.api)?;
    let changes = plan(flags, &server).await?;
    for change in &changes {
        apply(change, &server)
            .await
            .map_err(|error| FatalError::failed(format!("cannot {change}: {}", error.text)))?;
        // A closed pipe must not end the sync halfway with success. The last line reports other errors of the output.
        let _ = writeln!(out, "{change}").and_then(|()| out.flush());
    }
    let [created, updated, deleted] = count_changes(&changes);
    Ok(writeln!(out, "Groups: {created} created, {updated} updated, {deleted} deleted.")?)
}

async fn plan(flags: &SyncRulesFlags, server: &ServerAddress) -> Result<Vec<GroupChange>, FatalError> {
    let files::NamespaceFiles { namespaces: wanted, skipped, .. } = files::read_namespaces(&flags.paths)?;
    // A generator that has failed may leave only empty files.
    if flags.prunes && wanted.is_empty() {
        return Err(FatalError::usage(
            "all files are empty: nothing was pruned; to delete all groups, sync a file with groups: []",
        ));
    }
    let mut stored = download(server, None).await?;
    stored.retain(|namespace, _| wanted.contains_key(namespace) || !skipped.contains(namespace));
    if !flags.prunes {
        let others: Vec<_> = stored.extract_if(.., |namespace, _| !wanted.contains_key(namespace)).collect();
        if let Some((first, _)) = others.first() {
            eprintln!(
                "Namespaces that no file names stay, unless you add --prune: {}, such as {first:?}.",
                others.len()
            );
        }
    }
    Ok(find_changes(stored, wanted))
}

async fn apply(change: &GroupChange, server: &ServerAddress) -> Result<(), ServerError> {
    let path = format!("{API_PATH}/{}", escape_segment(&change.namespace));
    let Some(group) = &change.wanted else {
        return match server.delete(&format!("{path}/{}", escape_segment(&change.name))).await {
            // Another client was faster.
            Err(error) if error.status == Some(404) => Ok(()),
            deleted => deleted,
        };
    };
    let body = server
        .post(&path, &[(CONTENT_TYPE, "application/yaml")], uploads::write_group(group).into_bytes())
        .await?;
    let response: serde_json::Value = serde_json::from_slice(&body).unwrap_or_default();
    for warning in
        response["warnings"].as_array().into_iter().flatten().filter_map(|warning| warning.as_str())
    {
        eprintln!("warning: group {:?}: {warning}", change.name);
    }
    Ok(())
}

fn connect(flags: &RulerApiFlags) -> Result<ServerAddress, FatalError> {
    let server = ServerAddress::new(&flags.url, &flags.http)?.retrying_first_contact();
    match &flags.tenant {
        Some(tenant) => server.with_tenant(tenant),
        None => Ok(server),
    }
}

async fn download(server: &ServerAddress, namespace: Option<&str>) -> Result<RuleNamespaces, FatalError> {
    let path = namespace.map_or(API_PATH.to_owned(), |name| format!("{API_PATH}/{}", escape_segment(name)));
    let body = server.get(&path, &[]).await?;
    let namespaces = uploads::parse_list(&String::from_utf8_lossy(&body))
        .map_err(|error| FatalError::from_error("cannot read the server's rule groups", &error))?;
    match namespace {
        Some(name) if namespaces.is_empty() => {
            Err(FatalError::failed(format!("there is no namespace {name:?}: see norn rules list")))
        }
        _ => Ok(namespaces),
    }
}

fn escape_segment(name: &str) -> String {
    escape_query(name).replace('+', "%20")
}

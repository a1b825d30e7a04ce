//! `norn check dropped-series`: asks a running Norn what the entries of a file would save, and who would lose their series.
//!
//! It succeeds only if nobody is known to, and nothing is unknown.

use std::io::{self, Write};

use anyhow::Context as _;
use serde::Deserialize;
use serde_json::Value;
use server::client::ServerAddress;
use server::fatal::FatalError;

use crate::cli::CheckDroppedFlags;
use crate::tools::table::TextTable;

/// Where the list is: in a configuration file, and in the values of the chart and of the stack.
const LOCATIONS: [&str; 3] = [
    "/norn/dropped_series",
    "/prometheusConfig/norn/dropped_series",
    "/norn/prometheusConfig/norn/dropped_series",
];

/// An entry, as strict as a reload is.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct FileEntry {
    r#match: String,
    reason: String,
    #[serde(rename = "preview")]
    _preview: Option<bool>,
}

#[derive(Deserialize)]
struct CheckResponse {
    data: CheckReport,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct CheckReport {
    since: Option<String>,
    team_label: String,
    teams: Vec<TeamSaving>,
    rules: Vec<LosingRule>,
    readers: Vec<LosingReader>,
    unknown: Vec<String>,
    notes: Vec<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct TeamSaving {
    team: String,
    series: u64,
    samples_per_second: f64,
}

#[derive(Deserialize)]
struct LosingRule {
    file: String,
    group: String,
    name: String,
    r#type: String,
    metrics: Vec<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct LosingReader {
    reader: String,
    last_read: String,
    metrics: Vec<String>,
}

pub(super) fn run(flags: &CheckDroppedFlags) -> Result<(), FatalError> {
    let selectors = read_selectors(flags)
        .map_err(|error| FatalError::usage(format!("{}: {error:#}", flags.file.display())))?;
    if selectors.is_empty() {
        println!("The list is empty, so nothing is dropped.");
        return Ok(());
    }
    // Trouble has the exit code 2, since 1 means that somebody would lose series.
    let report = ask(flags, &selectors).map_err(FatalError::usage)?;
    // A closed pipe must not turn a finding into success.
    let _ = report.print(&mut io::stdout().lock());
    if !report.rules.is_empty() || !report.readers.is_empty() {
        Err(FatalError::reported(1))
    } else if !report.unknown.is_empty() {
        Err(FatalError::reported(2))
    } else {
        Ok(())
    }
}

fn read_selectors(flags: &CheckDroppedFlags) -> anyhow::Result<Vec<String>> {
    let documents: Vec<Value> = config::read_yaml_documents(&config::read_text(&flags.file)?)?;
    let lists = documents
        .iter()
        .flat_map(|document| LOCATIONS.iter().filter_map(|location| document.pointer(location)));
    let lists: Vec<&Value> = lists.collect();
    anyhow::ensure!(
        !lists.is_empty() && lists.iter().all(|list| list.is_array() || list.is_null()),
        "it has no list norn.dropped_series: name the configuration file or the chart's values"
    );
    let entries = lists.into_iter().filter_map(Value::as_array).flatten().enumerate();
    let read = |(index, entry): (usize, &Value)| {
        let entry = FileEntry::deserialize(entry).with_context(|| format!("norn.dropped_series[{index}]"))?;
        anyhow::ensure!(
            !entry.reason.trim().is_empty(),
            "norn.dropped_series[{index}].reason: missing: say why"
        );
        Ok(entry.r#match)
    };
    entries.map(read).collect()
}

fn ask(flags: &CheckDroppedFlags, selectors: &[String]) -> Result<CheckReport, FatalError> {
    let mut server = ServerAddress::new(&flags.url, &flags.http)?.retrying_first_contact();
    if let Some(tenant) = &flags.tenant {
        server = server.with_tenant(tenant)?;
    }
    let mut parameters: Vec<_> = selectors.iter().map(|selector| ("match[]", selector.as_str())).collect();
    parameters.extend(flags.cluster.as_deref().map(|cluster| ("clusters", cluster)));
    parameters.extend(flags.within.as_deref().map(|within| ("within", within)));
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime =
        runtime.map_err(|error| FatalError::failed(format!("cannot start the runtime: {error}")))?;
    let body = runtime.block_on(server.ask("/api/v1/status/usage/check", &parameters))?;
    let response: CheckResponse = serde_json::from_slice(&body).map_err(|error| {
        FatalError::failed(format!("the answer is not that of Norn: {error}: correct --url"))
    })?;
    Ok(response.data)
}

impl CheckReport {
    fn print(&self, out: &mut dyn Write) -> io::Result<()> {
        let clean = |text: &str| text.replace(char::is_control, " ");
        let mut table = TextTable::new(&[&self.team_label, "series saved", "samples saved a second"]);
        let total = TeamSaving {
            team: "(total)".to_owned(),
            series: self.teams.iter().map(|team| team.series).sum(),
            samples_per_second: self.teams.iter().fold(0.0, |sum, team| sum + team.samples_per_second),
        };
        for TeamSaving { team, series, samples_per_second } in self.teams.iter().chain([&total]) {
            let team = if team.is_empty() { "(none)".to_owned() } else { clean(team) };
            table.row([team, series.to_string(), format!("{samples_per_second:.2}")]);
        }
        table.print(out)?;
        let rules = self.rules.iter().map(|LosingRule { file, group, name, r#type, metrics }| {
            format!("loses: {type} rule {name:?} of group {group:?} in {file:?} reads {}", metrics.join(", "))
        });
        let readers = self.readers.iter().map(|LosingReader { reader, last_read, metrics }| {
            format!("loses: {reader} read {} at {last_read}", metrics.join(", "))
        });
        let unknown = self.unknown.iter().map(|cause| format!("unknown: {cause}"));
        for line in
            rules.chain(readers).chain(unknown).chain(self.notes.iter().map(|note| format!("note: {note}")))
        {
            writeln!(out, "{}", clean(&line))?;
        }
        let doubt = if self.unknown.is_empty() { "" } else { ", and perhaps more" };
        writeln!(
            out,
            "Rules that would lose series: {}. Other readers: {}{doubt}.",
            self.rules.len(),
            self.readers.len()
        )?;
        self.since.iter().try_for_each(|since| writeln!(out, "Readers before {since} are unknown."))
    }
}

//! `norn recover disk`: a group that lost its majority for good continues from the disk of one survivor.

use std::io::Write;

use ingester::DataDir;
use ingester::survivor::{self, SurvivingGroup};
use server::fatal::FatalError;

use crate::cli::RecoverDiskFlags;
use crate::tools::EarlyStop;
use crate::tools::table::{TextTable, time};

pub(super) async fn run(flags: &RecoverDiskFlags, out: &mut dyn Write) -> Result<(), EarlyStop> {
    if !flags.data_dir.is_dir() {
        return Err(
            FatalError::usage(format!("--data.dir {} is not a directory", flags.data_dir.display())).into()
        );
    }
    let data = DataDir::open(&flags.data_dir).map_err(FatalError::usage)?;
    let groups =
        survivor::describe(&data).await.map_err(|error| FatalError::from_error("this disk", &error))?;
    describe(&groups, out)?;
    let is_here = |group: &&u32| groups.iter().any(|known| known.group == **group);
    if let Some(missing) = flags.groups.iter().find(|group| !is_here(group)) {
        return Err(FatalError::usage(format!("{} has no replica on this disk", name(*missing))).into());
    }
    if !flags.yes {
        writeln!(
            out,
            "\nNothing was changed. Inspect all surviving disks first: the one with the highest LAST ENTRY is the most current.\n\
             --group=GROUP --yes recovers a group from this disk alone. Its other voters must never come back."
        )?;
        return Ok(());
    }
    for group in &flags.groups {
        let rebuilt = survivor::rebuild(&data, *group).await;
        rebuilt.map_err(|error| FatalError::from_error(&name(*group), &error))?;
        writeln!(out, "{} continues from this disk", name(*group))?;
    }
    writeln!(
        out,
        "Start this ingester. Its groups get new replicas where there are other ingesters: see norn admin shards."
    )?;
    Ok(())
}

fn name(group: u32) -> String {
    if group == 0 { "the control group".to_owned() } else { format!("shard {group}") }
}

fn describe(groups: &[SurvivingGroup], out: &mut dyn Write) -> Result<(), EarlyStop> {
    let mut table = TextTable::new(&["GROUP", "TERM", "LAST ENTRY", "VOTERS", "LOST AFTER"]);
    for known in groups {
        let (term, index) = known.last.unwrap_or_default();
        let voters: Vec<String> = known.voters.iter().map(ToString::to_string).collect();
        table.row([
            if known.group == 0 { "control".to_owned() } else { known.group.to_string() },
            term.to_string(),
            index.to_string(),
            voters.join(", "),
            known.samples_until_ms.map(time).unwrap_or_default(),
        ]);
    }
    table.print(out)?;
    Ok(())
}

//! The command line.

use std::time::Duration;

/// The usage text.
pub(crate) const USAGE: &str = "usage: simulation [--seeds N] [--from S] [--minutes M] [--until-broken] [--lasting | --absences | --sick | --sending]
                  | --seed S [--trace] [--logs] [--lasting | --absences | --sick | --sending | --large N] | --named
  --seeds N    runs N seeds that nobody chose, or those from --from S on
  --minutes M  runs seeds until M minutes are over
  --until-broken  ends with the first seed that breaks something
  --seed S     runs one seed; with --trace it prints everything that happens, with --logs what the product logs
  --lasting    one node, disk or link fails for long, and writes, queries and rules must go on meanwhile
  --absences   ingesters stay away until Norn has acted, another one fails, and they return in any order
  --sick       a disk hangs for good, all disks become slow, or addresses are reused, and Norn must do the right thing
  --sending    the link to a receiver of remote write is cut while ingesters fail, and it must get every sample
  --large N    with --seed: N ingesters, a multiple of 6 up to 78, grow and lose a zone
  --named      runs the seeds that found something once";

/// What a run of one seed prints besides its result.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct PrintOptions {
    pub(crate) trace: bool,
    pub(crate) logs: bool,
}

/// What happens to the cluster of a seed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Scenario {
    /// Faults come, overlap and go.
    ManyFaults,
    /// One fault lasts.
    LastingFault,
    /// Absences outlast all timers, and overlap.
    LongAbsences,
    /// Ingesters live and do not work as they should.
    Sickness,
    /// The cluster sends from storage over a link that fails.
    Sending,
    /// This many ingesters grow and lose a zone.
    Large(usize),
}

/// Seeds to run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SeedRange {
    /// First seed; `None` for a random one.
    pub(crate) first: Option<u64>,
    pub(crate) count: u64,
    pub(crate) at_most: Duration,
    /// Whether to stop at the first seed that fails.
    pub(crate) until_broken: bool,
    pub(crate) scenario: Scenario,
}

/// What the command line asks for.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum RunMode {
    /// Runs one seed in this process.
    One { seed: u64, prints: PrintOptions, scenario: Scenario },
    /// Runs many seeds, each in its own process.
    Many(SeedRange),
    /// Runs the seeds in `named.rs`.
    Named,
}

/// Parses the command line.
///
/// # Errors
/// A message that names what is wrong.
pub(crate) fn read(arguments: impl Iterator<Item = String>) -> Result<RunMode, String> {
    let mut arguments = arguments;
    let mut seed = None;
    let mut first = None;
    let mut seeds = None;
    let mut minutes = None;
    let mut prints = PrintOptions::default();
    let mut scenario = Scenario::ManyFaults;
    let mut named = false;
    let mut until_broken = false;
    while let Some(flag) = arguments.next() {
        let mut number = || {
            let value = arguments.next().ok_or_else(|| format!("{flag} needs a number"))?;
            value.parse::<u64>().map_err(|_| format!("{flag} needs a whole number, not {value:?}"))
        };
        match flag.as_str() {
            "--seed" => seed = Some(number()?),
            "--from" => first = Some(number()?),
            "--seeds" => seeds = Some(number()?),
            "--minutes" => minutes = Some(number()?),
            "--large" => {
                let ingesters =
                    Some(number()?).filter(|count| count.is_multiple_of(6) && (6..=78).contains(count));
                scenario =
                    Scenario::Large(ingesters.ok_or("--large needs a multiple of 6 up to 78")? as usize);
            }
            "--lasting" => scenario = Scenario::LastingFault,
            "--absences" => scenario = Scenario::LongAbsences,
            "--sick" => scenario = Scenario::Sickness,
            "--sending" => scenario = Scenario::Sending,
            "--trace" => prints.trace = true,
            "--logs" => prints.logs = true,
            "--named" => named = true,
            "--until-broken" => until_broken = true,
            _ => return Err(format!("{flag} is not known")),
        }
    }
    Ok(match seed {
        Some(seed) => RunMode::One { seed, prints, scenario },
        None if matches!(scenario, Scenario::Large(_)) => return Err("--large needs --seed".to_owned()),
        None if named => RunMode::Named,
        None => RunMode::Many(SeedRange {
            first,
            count: seeds.unwrap_or(if minutes.is_some() { u64::MAX } else { 10 }),
            at_most: minutes.map_or(Duration::MAX, |minutes| Duration::from_secs(minutes * 60)),
            until_broken,
            scenario,
        }),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(line: &str) -> Result<RunMode, String> {
        read(line.split_whitespace().map(str::to_owned))
    }

    #[test]
    fn says_what_is_to_be_done() {
        let prints = PrintOptions { trace: true, logs: false };
        let scenario = Scenario::LastingFault;
        assert_eq!(check("--seed 7 --trace --lasting"), Ok(RunMode::One { seed: 7, prints, scenario }));
        let many = |first, count, at_most| {
            Ok(RunMode::Many(SeedRange {
                first,
                count,
                at_most,
                until_broken: false,
                scenario: Scenario::ManyFaults,
            }))
        };
        assert_eq!(check(""), many(None, 10, Duration::MAX));
        assert_eq!(check("--seeds 3 --from 5"), many(Some(5), 3, Duration::MAX));
        assert_eq!(check("--minutes 2"), many(None, u64::MAX, Duration::from_secs(120)));
        assert_eq!(check("--seed x"), Err("--seed needs a whole number, not \"x\"".to_owned()));
        assert_eq!(check("--sed 1"), Err("--sed is not known".to_owned()));
    }
}

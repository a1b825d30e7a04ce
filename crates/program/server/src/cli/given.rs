//! The flags of `norn cluster` as they were typed, so that it can pass them on without knowing each.

use clap::parser::ValueSource;
use clap::{ArgMatches, Args, Command, FromArgMatches};

use super::ClusterFlags;

/// The flags on the command line, without defaults. It defines no flag of its own.
#[derive(Clone, Debug)]
pub(crate) struct GivenFlags(Vec<GivenFlag>);

#[derive(Clone, Debug)]
struct GivenFlag {
    /// Without dashes, and never an alias.
    name: String,
    /// `None` for a switch.
    value: Option<String>,
}

impl GivenFlags {
    /// Returns the arguments of the flags whose names pass a test.
    pub(crate) fn select(&self, is_wanted: impl Fn(&str) -> bool) -> Vec<String> {
        let wanted = self.0.iter().filter(|flag| is_wanted(&flag.name));
        let to_argument = |GivenFlag { name, value }: &GivenFlag| match value {
            Some(value) => format!("--{name}={value}"),
            None => format!("--{name}"),
        };
        wanted.map(to_argument).collect()
    }
}

impl FromArgMatches for GivenFlags {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let mut given = Vec::new();
        for flag in ClusterFlags::augment_args(Command::new("cluster")).get_arguments() {
            let id = flag.get_id().as_str();
            let is_given = matches.value_source(id) == Some(ValueSource::CommandLine);
            let Some(name) = flag.get_long().filter(|_| is_given) else { continue };
            for value in matches.get_raw(id).into_iter().flatten() {
                let value = flag.get_action().takes_values().then(|| value.to_string_lossy().into_owned());
                given.push(GivenFlag { name: name.to_owned(), value });
            }
        }
        Ok(Self(given))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

impl Args for GivenFlags {
    fn augment_args(command: Command) -> Command {
        command
    }

    fn augment_args_for_update(command: Command) -> Command {
        command
    }
}

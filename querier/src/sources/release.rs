//! Decides whether another cluster's release is new enough to be read. Pure.

use cluster::{ClusterLevel, RELEASE};

/// A querier of another cluster runs a release before the last one. The message names the step to take.
#[derive(Clone, Debug, thiserror::Error)]
#[error(
    "it runs {theirs}, and norn {RELEASE} reads only {oldest} or newer: upgrade that cluster to {oldest}",
    theirs = describe(.release),
    oldest = oldest_release()
)]
pub(super) struct OldRelease {
    /// As it was announced; empty if it was not.
    pub(super) release: String,
}

/// Checks the release that a querier has announced. One that is missing, or no version, counts as old.
pub(super) fn check_release(release: &str) -> Result<(), OldRelease> {
    let oldest = parse_version(oldest_release()).expect("the releases of levels are versions");
    match parse_version(release) {
        Some(version) if version >= oldest => Ok(()),
        _ => Err(OldRelease { release: release.to_owned() }),
    }
}

fn oldest_release() -> &'static str {
    ClusterLevel::LAST_RELEASE.first_release().expect("this release knows the level of the last one")
}

/// Returns the numbers of a version, since as text 0.10.0 comes before 0.9.0. A suffix such as `-rc.1` is ignored.
fn parse_version(release: &str) -> Option<[u64; 3]> {
    let mut numbers = release.split(['.', '-', '+']).map(|part| part.parse().ok());
    Some([numbers.next()??, numbers.next()??, numbers.next()??])
}

fn describe(release: &str) -> String {
    if release.is_empty() { "an unknown release".to_owned() } else { format!("norn {release}") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn releases_are_compared_as_numbers() {
        for release in [oldest_release(), RELEASE, "0.100.0", "1.0.0", "1.0.0-rc.1"] {
            assert!(check_release(release).is_ok(), "{release}");
        }
        for release in ["0.2.0", "0.8.0", "0.8.10", "", "1.0", "latest"] {
            assert!(check_release(release).is_err(), "{release}");
        }
    }
}

//! What operators do, by name. Each operation follows the manual, checks its own effect, and leaves the fleet as it was.
//!
//! Probes and panels go on meanwhile, and are judged as in any step.

mod disaster;
mod labels;
mod mistakes;
mod senders;

use std::fmt;
use std::time::Duration;

use crate::fault::Site;
use crate::fleet::Fleet;
use crate::harness::{now_ms, tell};
use crate::promise::PROMISE_MS;

pub(crate) use labels::ADDED_LABEL;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How requests and commands say that the cluster is unavailable for now, as it can be on a busy machine.
const UNAVAILABLE_TEXTS: [&str; 3] = [": 503 ", "its control group has no leader", "no ingester answered"];

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum OperationKind {
    LabelChange,
    Failover,
    CatchUp,
    RetentionTypo,
    WrongDelete,
    Backup,
    Recovery,
}

/// Is displayed as in `NORN_FLEET_FAULTS`, such as `backup:eu`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Operation {
    pub(crate) kind: OperationKind,
    pub(crate) site: Site,
}

impl OperationKind {
    pub(crate) const ALL: [Self; 7] = [
        Self::LabelChange,
        Self::Failover,
        Self::CatchUp,
        Self::RetentionTypo,
        Self::WrongDelete,
        Self::Backup,
        Self::Recovery,
    ];

    /// Returns whether both can run at once, in whichever clusters.
    pub(crate) fn goes_with(self, other: Self) -> bool {
        let disturbs = |kind, other| match kind {
            Self::Recovery => true,
            // The others check the history that these two remove.
            Self::RetentionTypo | Self::WrongDelete => !matches!(other, Self::Failover | Self::Backup),
            _ => kind == other,
        };
        !disturbs(self, other) && !disturbs(other, self)
    }

    fn name(self) -> &'static str {
        match self {
            Self::LabelChange => "label-change",
            Self::Failover => "failover",
            Self::CatchUp => "catch-up",
            Self::RetentionTypo => "retention-typo",
            Self::WrongDelete => "wrong-delete",
            Self::Backup => "backup",
            Self::Recovery => "recovery",
        }
    }
}

impl Operation {
    pub(crate) fn named(name: &str) -> Option<Self> {
        let mut all =
            OperationKind::ALL.into_iter().flat_map(|kind| Site::BOTH.map(|site| Self { kind, site }));
        all.find(|operation| operation.to_string() == name)
    }

    /// Does it, and returns the first check that failed.
    pub(crate) async fn run(self, fleet: &Fleet) -> Result<(), String> {
        let site = self.site;
        let result = match self.kind {
            OperationKind::LabelChange => labels::change(fleet, site).await,
            OperationKind::Failover => senders::fail_over(fleet, site).await,
            OperationKind::CatchUp => senders::catch_up(fleet, site).await,
            OperationKind::RetentionTypo => mistakes::mistype_retention(fleet, site).await,
            OperationKind::WrongDelete => mistakes::delete_and_cancel(fleet, site).await,
            OperationKind::Backup => disaster::back_up(fleet, site).await,
            OperationKind::Recovery => disaster::recover(fleet, site).await,
        };
        result.map_err(|reason| format!("{self}: {reason}"))
    }
}

impl fmt::Display for Operation {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}:{}", self.kind.name(), self.site)
    }
}

/// Looks until there is a result, for at most three minutes. Unlike `until`, it lets the run go on and report.
async fn wait_for<T>(what: &str, mut look: impl AsyncFnMut() -> Result<T, String>) -> Result<T, String> {
    let end_ms = now_ms() + PROMISE_MS;
    loop {
        match look().await {
            Err(_) if now_ms() <= end_ms => tokio::time::sleep(POLL_INTERVAL).await,
            result => return result.map_err(|reason| format!("waited three minutes for {what}: {reason}")),
        }
    }
}

/// Repeats a request or a command while the cluster is unavailable, as an operator would. Any other error is final.
async fn retry_unavailable<T>(
    what: &str,
    mut attempt: impl AsyncFnMut() -> Result<T, String>,
) -> Result<T, String> {
    let outcome = wait_for(what, async || match attempt().await {
        Err(reason) if UNAVAILABLE_TEXTS.iter().any(|text| reason.contains(text)) => {
            tell(format_args!("retrying {what}: {reason}"));
            Err(reason)
        }
        outcome => Ok(outcome),
    });
    outcome.await?
}

fn expect_equal<T: PartialEq + fmt::Debug>(what: &str, found: &T, expected: &T) -> Result<(), String> {
    if found == expected { Ok(()) } else { Err(format!("{what} gave {found:?}, not {expected:?}")) }
}

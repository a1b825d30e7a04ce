//! The kinds of steps, and the order that a seed gives them.

use super::Life;
use crate::harness::RandomNumbers;

/// The methods that carry them out say what they do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LifeStep {
    Late,
    Backlog,
    Retry,
    Resend,
    SecondValue,
    Failover,
    Delete,
    Cancel,
    WrongDelete,
    Clean,
    RetentionRule,
    WrongRetention,
    Rename,
    WrongLabel,
    Split,
    Kill,
    Tenants,
    Upgrade,
    Backup,
    Restore,
    LoseDisks,
    Rebuild,
    Verify,
}

use LifeStep as S;

/// Every seed has all of these, in an order of its own.
const SHUFFLED: [LifeStep; 28] = [
    S::Late,
    S::Late,
    S::Late,
    S::Backlog,
    S::Retry,
    S::Resend,
    S::SecondValue,
    S::Failover,
    S::Delete,
    S::Delete,
    S::Delete,
    S::Cancel,
    S::Cancel,
    S::WrongDelete,
    S::Clean,
    S::RetentionRule,
    S::RetentionRule,
    S::WrongRetention,
    S::Rename,
    S::WrongLabel,
    S::Split,
    S::Kill,
    S::Kill,
    S::Tenants,
    S::Backup,
    S::Restore,
    S::LoseDisks,
    S::Rebuild,
];

/// Returns the steps of a seed.
pub(super) fn draw(seed: u64, is_upgraded_first: bool) -> Vec<LifeStep> {
    let mut random = RandomNumbers::new(seed);
    let mut steps = vec![S::Backlog];
    if is_upgraded_first {
        steps.extend([S::Late, S::Delete, S::Upgrade]);
    }
    let mut left = SHUFFLED.to_vec();
    while !left.is_empty() {
        let step = left.swap_remove(random.below(left.len()));
        // A recovery must keep the order of two values whose blocks are not merged yet.
        if matches!(step, S::Backup | S::LoseDisks | S::Rebuild) {
            steps.push(S::SecondValue);
        }
        steps.push(step);
    }
    steps.push(S::Verify);
    steps
}

impl Life {
    pub(super) async fn take(&mut self, step: LifeStep) {
        match step {
            S::Late => self.write_late().await,
            S::Backlog => self.write_backlog().await,
            S::Retry => self.retry_writes().await,
            S::Resend => self.resend_deleted().await,
            S::SecondValue => self.write_second_values().await,
            S::Failover => self.senders.fail_over(),
            S::Delete => self.delete("m|h").await,
            S::Cancel => self.cancel_any_delete(),
            S::WrongDelete => self.delete_and_cancel().await,
            S::Clean => self.clean_tombstones().await,
            S::RetentionRule => self.switch_retention_rule().await,
            S::WrongRetention => self.correct_wrong_retention().await,
            S::Rename => self.rename().await,
            S::WrongLabel => self.correct_wrong_label().await,
            S::Split => self.add_shards().await,
            S::Kill => self.kill_one().await,
            S::Tenants => self.add_tenants().await,
            S::Upgrade => self.upgrade().await,
            S::Backup => self.back_up().await,
            S::Restore => self.restore().await,
            S::LoseDisks => self.lose_disks().await,
            S::Rebuild => self.rebuild_from_blocks().await,
            S::Verify => {
                self.must(&["admin", "verify", "CLUSTER"]);
                self.must(&["bucket", "verify", "--all", "--objstore.dir=bucket", "CLUSTER"]);
            }
        }
    }
}

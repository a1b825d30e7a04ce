//! Why pushed samples are not stored: the reasons that metrics and logs name, and the text for the sender.

use storage::{AppendOutcome, SampleRefusal};

/// Maximum number of limits reported to one sender, besides that of the first refused sample.
const LIMITS_REPORTED_MAX: usize = 5;

/// Why pushed samples are not stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum RefusalReason {
    /// Older than the out-of-order window allows.
    OutOfOrder,
    /// Older than what the head still accepts.
    TooOld,
    /// Further in the future than allowed.
    TooNew,
    /// The timestamp has another value, or relabeling made the series equal to another.
    Conflicting,
    /// Beyond a limit on series.
    OverLimit,
    /// The labels, the histogram or the OTLP point cannot be stored.
    Invalid,
    /// A whole request was refused. It counts as one sample, since its samples are not known.
    BadRequest,
    /// The series does not belong to a tenant of its sender.
    OtherTenant,
    /// The sender is a new HA pair, and there are too many.
    HaPairLimit,
    /// The metrics of batch jobs could not be stored at one of their times.
    Unavailable,
    /// The sender is the standby of an HA pair, whose samples are stored only where a series lacks others. This is the only reason that is no loss.
    HaStandby,
}

impl RefusalReason {
    /// All reasons.
    pub const ALL: [Self; 11] = [
        Self::OutOfOrder,
        Self::TooOld,
        Self::TooNew,
        Self::Conflicting,
        Self::OverLimit,
        Self::Invalid,
        Self::BadRequest,
        Self::OtherTenant,
        Self::HaPairLimit,
        Self::Unavailable,
        Self::HaStandby,
    ];

    /// Returns the name that metrics and logs use.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::OutOfOrder => "out_of_order",
            Self::TooOld => "too_old",
            Self::TooNew => "too_new",
            Self::Conflicting => "conflicting",
            Self::OverLimit => "over_limit",
            Self::Invalid => "invalid",
            Self::BadRequest => "bad_request",
            Self::OtherTenant => "other_tenant",
            Self::HaPairLimit => "ha_pair_limit",
            Self::Unavailable => "unavailable",
            Self::HaStandby => "ha_standby",
        }
    }
}

/// The samples of one push that are not stored for one reason.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PushRefusal {
    /// Why they are not stored.
    pub reason: RefusalReason,
    /// Samples and histograms; points where OTLP's translation left them out.
    pub samples: u64,
    /// A message that names one of the push's refused samples. Its length is the sender's choice.
    pub example: String,
}

/// Lists what an append of `sent` samples refused, beginning with the reason of its first refused sample.
pub(super) fn from_append(outcome: &AppendOutcome, sent: u64) -> Vec<PushRefusal> {
    let mut counts: Vec<(SampleRefusal, u64)> = outcome.refusals().collect();
    counts.sort_by_key(|(reason, _)| outcome.examples.first().is_none_or(|(first, _)| first != reason));
    let mut refusals = Vec::new();
    let mut totals = Vec::new();
    for (refusal, samples) in counts {
        let (reason, words) = match refusal {
            SampleRefusal::OutOfOrder => (RefusalReason::OutOfOrder, "out of order"),
            SampleRefusal::TooOld => (RefusalReason::TooOld, "too old"),
            SampleRefusal::TooNew => (RefusalReason::TooNew, "out of bounds"),
            SampleRefusal::Conflicting => (RefusalReason::Conflicting, "conflicting"),
            SampleRefusal::OverLimit => (RefusalReason::OverLimit, "over the limit of series"),
        };
        let example = describe(outcome, refusal).unwrap_or_else(|| format!("samples are {words}"));
        refusals.push(PushRefusal { reason, samples, example });
        totals.push(format!("{samples} {words}"));
    }
    if let Some(last) = refusals.last_mut() {
        last.example = format!("{}; samples refused: {}", last.example, totals.join(", "));
    }
    if let Some(first) = &outcome.first_invalid {
        refusals.push(PushRefusal {
            reason: RefusalReason::Invalid,
            // The samples of invalid series are in none of the outcome's counts.
            samples: sent.saturating_sub(outcome.accepted + outcome.duplicate + outcome.refused()),
            example: format!("{first} ({} series refused)", outcome.invalid_series),
        });
    }
    refusals
}

/// Returns what the sender is told about lost samples; `None` when none are lost.
pub(super) fn message(refusals: &[PushRefusal]) -> Option<String> {
    let lost = refusals.iter().filter(|refusal| refusal.reason != RefusalReason::HaStandby);
    let mut texts: Vec<&str> = lost.map(|refusal| refusal.example.as_str()).collect();
    texts.dedup();
    (!texts.is_empty()).then(|| texts.join("; "))
}

/// Describes the samples that shards refused for one reason, in Prometheus's words; `None` if no shard has named one.
fn describe(outcome: &AppendOutcome, reason: SampleRefusal) -> Option<String> {
    let example = outcome.example(reason);
    let limits = outcome.limit_refusals.iter().map(|limit| limit.reason.as_str());
    let is_unreported = |limit: &&str| {
        reason == SampleRefusal::OverLimit && example.is_none_or(|example| !example.contains(*limit))
    };
    let texts: Vec<&str> =
        example.into_iter().chain(limits.filter(is_unreported).take(LIMITS_REPORTED_MAX)).collect();
    (!texts.is_empty()).then(|| texts.join("; "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_reason_has_its_own_example_and_the_sender_gets_all() {
        let examples =
            vec![(SampleRefusal::Conflicting, "of a".into()), (SampleRefusal::TooOld, "of b".into())];
        let outcome = AppendOutcome { too_old: 2, conflicting: 1, examples, ..AppendOutcome::default() };
        let refusals = from_append(&outcome, 3);
        assert_eq!((refusals[0].reason, refusals[0].example.as_str()), (RefusalReason::Conflicting, "of a"));
        assert_eq!(
            message(&refusals).as_deref(),
            Some("of a; of b; samples refused: 1 conflicting, 2 too old")
        );
    }
}

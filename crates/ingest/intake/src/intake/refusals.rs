//! Why pushed samples are not stored: the reasons that metrics and logs name, and the text for the sender.

use storage::AppendOutcome;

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
    /// OTLP points with delta temporality, below the cluster level that stores them.
    DeltaTemporality,
    /// A whole request was refused. It counts as one sample, since its samples are not known.
    BadRequest,
    /// The series does not belong to a tenant of its sender.
    OtherTenant,
    /// The sender is a new HA pair, and there are too many.
    HaPairLimit,
    /// The sender is the standby of an HA pair, and a check has shown that the elected replica does not send its series.
    HaUnmatched,
    /// The metrics of batch jobs could not be stored at one of their times.
    Unavailable,
    /// The sender is the standby of an HA pair. This is the only reason that is no loss.
    HaStandby,
}

impl RefusalReason {
    /// All reasons.
    pub const ALL: [Self; 13] = [
        Self::OutOfOrder,
        Self::TooOld,
        Self::TooNew,
        Self::Conflicting,
        Self::OverLimit,
        Self::Invalid,
        Self::DeltaTemporality,
        Self::BadRequest,
        Self::OtherTenant,
        Self::HaPairLimit,
        Self::HaUnmatched,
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
            Self::DeltaTemporality => "delta_temporality",
            Self::BadRequest => "bad_request",
            Self::OtherTenant => "other_tenant",
            Self::HaPairLimit => "ha_pair_limit",
            Self::HaUnmatched => "ha_unmatched",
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

/// Lists what an append of `sent` samples refused. They share one example, since shards name only their first refusal.
pub(super) fn from_append(outcome: &AppendOutcome, sent: u64) -> Vec<PushRefusal> {
    let mut refusals = Vec::new();
    if let Some(example) = describe(outcome) {
        let counts = [
            (RefusalReason::OutOfOrder, outcome.out_of_order),
            (RefusalReason::TooOld, outcome.too_old),
            (RefusalReason::TooNew, outcome.too_new),
            (RefusalReason::Conflicting, outcome.conflicting),
            (RefusalReason::OverLimit, outcome.over_limit),
        ];
        let counts = counts.into_iter().filter(|(_, samples)| *samples > 0);
        refusals.extend(counts.map(|(reason, samples)| PushRefusal {
            reason,
            samples,
            example: example.clone(),
        }));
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

/// Describes the samples that shards refused, with Prometheus's message for the first one; `None` when there are none.
fn describe(outcome: &AppendOutcome) -> Option<String> {
    if outcome.refused() == 0 {
        return None;
    }
    let counts = [
        (outcome.out_of_order, "out of order"),
        (outcome.too_old, "too old"),
        (outcome.too_new, "out of bounds"),
        (outcome.conflicting, "conflicting"),
        (outcome.over_limit, "over the limit of series"),
    ];
    let counts = counts.iter().filter(|(count, _)| *count > 0);
    let counts: Vec<String> = counts.map(|(count, text)| format!("{count} {text}")).collect();
    let mut reasons: Vec<String> = outcome.first_refusal.iter().cloned().collect();
    let is_reported =
        |reason: &str| outcome.first_refusal.as_ref().is_some_and(|first| first.contains(reason));
    let limits = outcome.limit_refusals.iter().filter(|refusal| !is_reported(&refusal.reason));
    reasons.extend(limits.take(LIMITS_REPORTED_MAX).map(|refusal| refusal.reason.clone()));
    reasons.push(format!("samples refused: {}", counts.join(", ")));
    Some(reasons.join("; "))
}

//! Which value of each interval a query needs from downsampled blocks.

/// Selects a value of each interval in a downsampled block. Raw samples are returned unchanged: each is its own interval.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum IntervalAggregate {
    /// The last sample, including staleness markers: the state of the series at the end of the interval.
    #[default]
    Last,
    /// A subset of the samples with the same total increase as a counter, and at most one reset.
    Counter,
    /// Like [`IntervalAggregate::Counter`], plus the number of resets that the subset does not show.
    Resets,
    /// The number of samples: each returned sample says how many others it represents; its value has no meaning.
    Count,
    /// The sum of the values.
    Sum,
    /// The sum of the values, plus the number of other samples that it represents.
    Average,
    /// The smallest value.
    Min,
    /// The greatest value.
    Max,
    /// The last sample that is no staleness marker, so that a series which ends within an interval keeps that interval.
    LastValue,
}

impl IntervalAggregate {
    const ALL: [Self; 8] = [
        Self::Last,
        Self::Counter,
        Self::Resets,
        Self::Count,
        Self::Sum,
        Self::Average,
        Self::Min,
        Self::Max,
    ];

    /// Returns the code used in messages. [`IntervalAggregate::LastValue`] travels as `Last` with a flag, which the last release ignores.
    pub fn code(self) -> u32 {
        if self == Self::LastValue { Self::Last as u32 } else { self as u32 }
    }

    /// Returns the aggregate of a code.
    pub fn from_code(code: u32) -> Option<Self> {
        Self::ALL.get(usize::try_from(code).ok()?).copied()
    }

    /// Returns the aggregate of a code that came with the flag `skips_markers`.
    #[must_use]
    pub fn skipping_markers(self) -> Self {
        if self == Self::Last { Self::LastValue } else { self }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn codes_stand_for_what_they_always_did() {
        for (code, aggregate) in IntervalAggregate::ALL.into_iter().enumerate() {
            assert_eq!(
                (aggregate.code(), IntervalAggregate::from_code(code as u32)),
                (code as u32, Some(aggregate))
            );
        }
        assert_eq!(
            (IntervalAggregate::from_code(3), IntervalAggregate::from_code(8)),
            (Some(IntervalAggregate::Count), None)
        );
    }
}

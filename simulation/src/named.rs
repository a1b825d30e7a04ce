//! Seeds that found a bug, each with a description.
//!
//! A seed leads to the same events only as long as the code draws the same random numbers. So each bug also has a unit
//! test where possible.

/// Seed and the bug it found.
pub(crate) const NAMED: [(u64, &str); 14] = [
    (1, "a group that stopped kept the host of shards spinning, and the process from ending"),
    (2, "the same, with another disk"),
    (1001, "the control group was given two voters, one of them away, and never had a leader again"),
    (153_723_753, "a leader left by way of an unfinished change of voters, and panicked"),
    (
        997_236_633,
        "a replaced leader read entries for its followers after its log was shortened, and panicked",
    ),
    (1_145_310_530, "a refused raise of the level stayed in the log, and an older ingester was admitted"),
    (1_798_933_662, "the time of an evaluation was committed after its changes had failed, which hid a gap"),
    (1_798_933_811, "a shard's replica moved to an ingester in the round in which its membership expired"),
    (
        1_798_933_914,
        "a ruler that was paused during an evaluation sent firing alerts with an end that had passed",
    ),
    (1_798_934_315, "a vote of the control group moved to an ingester whose membership was expiring"),
    (1_798_950_461, "the check blamed the planner for a scale-in that was called off a moment later"),
    (
        2_373_003_041,
        "a node deleted its replica just after the leader had added it again, and was not refilled",
    ),
    (2_453_365_786, "the check blamed the cluster for refusing an old release with an empty disk"),
    (
        3_430_074_207,
        "the check blamed a ruler for an alert whose series went and came back between two commits",
    ),
];

//! Replicas that apply the same entries are equal, whenever one of them is restored from a snapshot.

use std::sync::Arc;

use super::support::{KnownRefs, check_equal, config, op, perform, restored};
use proptest::prelude::*;

use crate::Head;

proptest! {
    #![proptest_config(ProptestConfig::with_cases(200))]

    #[test]
    fn a_restored_replica_goes_on_like_the_others(
        ops in prop::collection::vec((op(), any::<bool>()), 1..30),
        window_ms in prop::sample::select(vec![0i64, 300, 100_000]),
    ) {
        let new = || Arc::new(Head::new(config(window_ms)));
        let steady = new();
        let mut restarted = new();
        let mut known = KnownRefs::new();
        let mut known_restarted = KnownRefs::new();
        for (op, restart) in &ops {
            let outcome = perform(&steady, op, &mut known);
            prop_assert_eq!(outcome, perform(&restarted, op, &mut known_restarted));
            prop_assert_eq!(&known, &known_restarted, "refs are the same and survive a restart");
            if *restart {
                restarted = restored(&restarted, config(window_ms));
            }
            check_equal(&steady, &restarted)?;
        }
    }
}

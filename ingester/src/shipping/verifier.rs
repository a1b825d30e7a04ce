//! Reads a shipped log back, so that damage is found while the leader can still ship it again.
//!
//! A verification runs between two rounds of shipping, so nothing deletes the objects meanwhile. If it takes long, it is spread
//! over several rounds.

use consensus::RaftGroup;
use tokio::time::Instant;
use tracing::warn;

use super::transfer::download;
use super::{LogShipper, ShippingError, encoding, list};
use crate::bucket::ClusterBucket;
use crate::bucket::verified::VerifiedObjects;

/// Verifies one log for as long as this node leads it.
pub(super) struct LogVerifier<'a> {
    bucket: &'a ClusterBucket,
    group: &'a RaftGroup,
    log: &'a str,
    verified: VerifiedObjects,
    due: Instant,
}

/// How far a verification without damage has come.
enum Verification {
    Complete,
    OutOfTime,
}

impl<'a> LogVerifier<'a> {
    /// Returns a verifier that is due at once.
    pub(super) fn new(bucket: &'a ClusterBucket, group: &'a RaftGroup, log: &'a str) -> Self {
        Self { bucket, group, log, verified: VerifiedObjects::default(), due: Instant::now() }
    }

    /// Verifies the log if that is due, and reports what is wrong. After its first download, it begins none past the deadline.
    pub(super) async fn finds_damage(&mut self, shipper: &mut dyn LogShipper, deadline: Instant) -> bool {
        if Instant::now() < self.due {
            return false;
        }
        let outcome = self.verify(shipper, deadline).await;
        match &outcome {
            Ok(Verification::OutOfTime) => return false,
            Ok(Verification::Complete) => {}
            Err(ShippingError::Damaged { object, reason }) => {
                self.bucket.metrics.report_damage(object, reason)
            }
            Err(error) => {
                self.bucket.metrics.shipping_failures.inc();
                warn!(
                    log = self.log,
                    error = service::chain(error),
                    "cannot verify the shipped log; retrying later"
                );
            }
        }
        self.due = Instant::now() + self.bucket.config.verification_interval();
        matches!(outcome, Err(ShippingError::Damaged { .. }))
    }

    async fn verify(
        &mut self,
        shipper: &mut dyn LogShipper,
        deadline: Instant,
    ) -> Result<Verification, ShippingError> {
        let ClusterBucket { objects, spool_dir, .. } = self.bucket;
        let listed = list(&**objects, self.log).await?;
        let mut unread = shipper.needed(listed)?;
        self.verified.expire();
        unread.retain(|object| !self.verified.contains(object));
        for (position, object) in unread.into_iter().enumerate() {
            if position > 0 && Instant::now() >= deadline {
                return Ok(Verification::OutOfTime);
            }
            // The copy would take the room that publishing needs.
            self.group.check_room()?;
            download(&**objects, &object, spool_dir, encoding::verify).await?;
            self.verified.insert(object);
        }
        Ok(Verification::Complete)
    }
}

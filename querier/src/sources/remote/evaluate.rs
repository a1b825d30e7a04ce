//! Has another cluster evaluate a query, or a fragment of it.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use api::QueryClass;
use api::RemoteSource;
use async_trait::async_trait;
use bytes::Bytes;
use model::labels::quote;
use model::{ErrorKind, TimeRange};
use proto::clusters::{EvaluatePart, EvaluateRequest};
use proto::error::kind_of_status;
use proto::pack::unpack_bytes;
use storage::{FragmentEvaluator, FragmentResult, QueryMemory, StorageError, WorkPool};
use tonic::{Response, Status, Streaming};

use super::{RemoteClient, RemoteQuerier};
use crate::data_nodes::CallError;
use crate::data_nodes::hedge::HedgePolicy;
use crate::data_nodes::select::in_time;
use crate::sources::connections::SilenceLimit;
use crate::sources::is_missing;

/// How many bytes of results and states one entry may send for one query. Only memory limits those for a rule, whose
/// result would be lost for good.
const STATES_BYTES_MAX: u64 = 64 << 20;

#[async_trait]
impl FragmentEvaluator for RemoteQuerier {
    fn name(&self) -> String {
        self.evaluator_name()
    }

    async fn evaluate(
        &self,
        fragment: Bytes,
        _needed: TimeRange,
        memory: &QueryMemory,
    ) -> Result<Option<FragmentResult>, StorageError> {
        let wire = EvaluateRequest { scope: Some(self.query_scope(&self.clusters)), fragment };
        let call = |mut client: RemoteClient| {
            let wire = wire.clone();
            async move { self.frames(client.evaluate(wire).await.map_err(own_error)?, memory).await }
        };
        let hedge = (HedgePolicy::WhenSilent, SilenceLimit::HEARTBEATS);
        let response = self.usage.timed(self.ask(RemoteSource::Cluster(self.name()), hedge, call)).await;
        self.has_declined.fetch_or(matches!(response, Ok(None)), Ordering::Relaxed);
        if let Err(error) = response.as_ref()
            && is_missing(error)
        {
            // The first error is kept.
            let _ = self.failed.set((error.kind, error.message.clone()));
        }
        response
    }
}

impl RemoteQuerier {
    async fn frames(
        &self,
        response: Response<Streaming<EvaluatePart>>,
        memory: &QueryMemory,
    ) -> Result<Option<FragmentResult>, CallError> {
        let mut parts = response.into_inner();
        let mut frames = Vec::new();
        let mut held = memory.empty();
        let mut received = 0;
        // Without heartbeats, the first part arrives only after the whole evaluation has finished.
        let mut next = parts.message().await.map_err(own_error)?;
        while let Some(EvaluatePart { frame: None, is_large, reads_blocks }) = next {
            self.adopt_class(QueryClass { is_large, reads_blocks })?;
            next = in_time(parts.message()).await.map_err(own_error)?;
        }
        while let Some(EvaluatePart { frame, .. }) = next {
            let packed = frame.unwrap_or_default();
            received += packed.zstd.len() as u64;
            self.usage.received(packed.zstd.len());
            if is_too_much(received, memory) {
                let text = format!(
                    "more than {} MiB of results: aggregate more, or ask for fewer steps",
                    STATES_BYTES_MAX >> 20
                );
                return Err(CallError::Local(self.error(ErrorKind::LimitExceeded, &text)));
            }
            held.grow(packed.size).map_err(|error| CallError::Local(error.into()))?;
            frames.push(unpack_bytes(&packed).map_err(|error| self.malformed(error))?.into());
            next = in_time(parts.message()).await?;
        }
        let origin = format!("cluster {}", quote(&self.entry.config.name));
        Ok((!frames.is_empty()).then(|| FragmentResult { frames, memory: Some(Arc::new(held)), origin }))
    }
}

fn is_too_much(received_bytes: u64, memory: &QueryMemory) -> bool {
    let is_for_rule = matches!(memory.work_pool(), WorkPool::Rules);
    received_bytes > STATES_BYTES_MAX && !is_for_rule
}

/// Reports an error in the query itself as a local one would read; an error for a remote limit names its cluster.
fn own_error(status: Status) -> CallError {
    match kind_of_status(&status) {
        ErrorKind::Evaluation => CallError::Local(StorageError::new(ErrorKind::Evaluation, status.message())),
        _ => CallError::Status(status),
    }
}

#[cfg(test)]
mod tests {
    use storage::{MemoryPool, ReaderClass};

    use super::*;

    #[test]
    fn only_a_rule_may_receive_more_than_the_limit() {
        for (reader, is_refused) in [(ReaderClass::Dashboard, true), (ReaderClass::Rule, false)] {
            let memory = MemoryPool::new(u64::MAX).query_for(reader, u64::MAX, None);
            assert!(!is_too_much(STATES_BYTES_MAX, &memory));
            assert_eq!(is_too_much(STATES_BYTES_MAX + 1, &memory), is_refused);
        }
    }
}

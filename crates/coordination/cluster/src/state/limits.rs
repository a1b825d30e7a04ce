//! Applies the commands about the rates of tenants and about blocked queries.

use std::collections::BTreeMap;
use std::sync::Arc;

use model::{Epoch, NodeId};

use super::{ControlState, StateError};
use crate::command::ControlResponse;
use crate::query_blocks::{QUERY_BLOCK_BYTES_MAX, QUERY_BLOCKS_MAX, QueryBlock};

impl ControlState {
    /// The maximum number of tenants in one member's report.
    pub const REPORTED_TENANTS_MAX: usize = 1000;

    pub(super) fn report_rates(
        &mut self,
        node: NodeId,
        epoch: Epoch,
        rates: BTreeMap<String, u64>,
    ) -> Result<ControlResponse, StateError> {
        self.check_membership(node, epoch)?;
        if rates.len() > Self::REPORTED_TENANTS_MAX {
            return Err(StateError::Limit(format!(
                "a member reports at most {} tenants",
                Self::REPORTED_TENANTS_MAX
            )));
        }
        if rates.is_empty() {
            self.tenant_rates.remove(&node);
        } else {
            self.tenant_rates.insert(node, Arc::new(rates));
        }
        Ok(ControlResponse::Done)
    }

    pub(super) fn block_query(&mut self, block: QueryBlock) -> Result<ControlResponse, StateError> {
        if block.text_bytes() > QUERY_BLOCK_BYTES_MAX {
            return Err(StateError::Limit(format!(
                "pattern and reason have more than {QUERY_BLOCK_BYTES_MAX} bytes: use a shorter regular expression"
            )));
        }
        let blocks = Arc::make_mut(&mut self.query_blocks);
        match blocks.iter().position(|known| known.key() == block.key()) {
            Some(index) => blocks[index] = block,
            None if blocks.len() < QUERY_BLOCKS_MAX => blocks.push(block),
            None => {
                return Err(StateError::Limit(format!(
                    "{QUERY_BLOCKS_MAX} queries are blocked already: unblock some, or move them to norn.blocked_queries"
                )));
            }
        }
        Ok(ControlResponse::Done)
    }

    pub(super) fn unblock_query(&mut self, key: [&str; 3]) -> ControlResponse {
        Arc::make_mut(&mut self.query_blocks).retain(|block| block.key() != key);
        ControlResponse::Done
    }
}

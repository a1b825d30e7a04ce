//! The refusal of a message that has reached another node than it was meant for, and how its sender recognises it.

use model::{ErrorKind, NodeId};
use proto::error::status;
use tonic::Status;
use tonic::metadata::MetadataValue;

/// Metadata key that marks the refusal.
const WRONG_NODE_KEY: &str = "norn-wrong-node";

/// Why a message is not for this node.
#[derive(Clone, Copy, Debug)]
pub(crate) enum WrongNode {
    OtherCluster,
    OtherNode { reached: NodeId, meant: NodeId },
}

impl From<WrongNode> for Status {
    fn from(wrong: WrongNode) -> Self {
        let message = match wrong {
            WrongNode::OtherCluster => "this node belongs to another cluster".to_owned(),
            WrongNode::OtherNode { reached, meant } => {
                format!("this is node {reached}, not node {meant}: the address was reassigned")
            }
        };
        let mut refusal = status(ErrorKind::Invalid, message);
        refusal.metadata_mut().insert(WRONG_NODE_KEY, MetadataValue::from_static("1"));
        refusal
    }
}

/// Returns whether a call was refused as [`WrongNode`].
pub(crate) fn is_from_wrong_node(refusal: &Status) -> bool {
    refusal.metadata().contains_key(WRONG_NODE_KEY)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_refusal_is_recognised_whatever_it_says() {
        for wrong in [WrongNode::OtherCluster, WrongNode::OtherNode { reached: NodeId(1), meant: NodeId(2) }]
        {
            let refusal = Status::from(wrong);
            let reworded = Status::with_metadata(refusal.code(), "other words", refusal.metadata().clone());
            assert!(is_from_wrong_node(&reworded), "{wrong:?}");
            assert!(!is_from_wrong_node(&status(ErrorKind::Invalid, refusal.message())), "{wrong:?}");
        }
    }
}

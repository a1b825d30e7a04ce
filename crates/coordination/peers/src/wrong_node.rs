//! The refusal of a message that has reached another node than it was meant for, and how its sender recognises it.

use model::{ErrorKind, NodeId};
use proto::error::status;
use tonic::metadata::MetadataValue;
use tonic::{Code, Status};

/// Metadata key that marks the refusal; since 0.8.0.
const WRONG_NODE_KEY: &str = "norn-wrong-node";
/// How the refusals of releases up to 0.7.0 end, which have no mark.
const UNMARKED_ENDINGS: [&str; 2] = ["this node belongs to another cluster", ": the address was reassigned"];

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

/// Returns whether a call was refused as [`WrongNode`], by this release or an earlier one.
pub(crate) fn is_from_wrong_node(refusal: &Status) -> bool {
    let is_unmarked = || UNMARKED_ENDINGS.iter().any(|words| refusal.message().ends_with(words));
    refusal.metadata().contains_key(WRONG_NODE_KEY)
        || (refusal.code() == Code::InvalidArgument && is_unmarked())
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
        }
    }

    #[test]
    fn without_the_mark_only_the_refusals_of_0_7_0_are_recognised() {
        for (kind, message, expected) in [
            (ErrorKind::Invalid, "this node belongs to another cluster", true),
            (ErrorKind::Invalid, "this is node 1, not node 2: the address was reassigned", true),
            (ErrorKind::Invalid, "the stream has no messages", false),
            (ErrorKind::Internal, "a peer said: this node belongs to another cluster", false),
        ] {
            assert_eq!(is_from_wrong_node(&status(kind, message)), expected, "{message}");
        }
    }
}

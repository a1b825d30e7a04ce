//! What callers provide and get: state machine, transport, leadership, status. Plain types and two traits.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Read, Write};
use std::path::PathBuf;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures::stream::BoxStream;
use model::NodeId;
use wal::GroupId;

/// State machine to which a group replicates commands. Runs in its own thread, so it may be slow.
pub trait StateMachine: Send + 'static {
    /// Applies the command at an index of the log and returns the response for the proposer.
    ///
    /// Must be deterministic: no clock, no random numbers, no hash map order. Indices grow but have gaps, because the
    /// log also holds entries of its own. A panic stops the group on this node as an error does.
    ///
    /// # Errors
    /// If this binary cannot read the command. The state must be unchanged; the group stops on this node and resumes
    /// here once a newer binary runs.
    fn apply(&mut self, index: u64, command: &[u8]) -> Result<Bytes, ApplyError>;

    /// Returns the size of a command before it was compressed. It approximates the time that applying it takes, and so decides
    /// when a snapshot is due.
    fn uncompressed_bytes(&self, command: &[u8]) -> usize {
        command.len()
    }

    /// Freezes the current state, to be written to `out` while more commands are applied: see [`FrozenState`]. Must be
    /// quick: nothing is applied meanwhile. A small state may be written at once; return [`WrittenState`] then.
    ///
    /// # Errors
    /// Errors of the writer; the snapshot is then abandoned and the log kept.
    fn freeze(&mut self, out: Box<dyn Write + Send>) -> io::Result<Box<dyn FrozenState>>;

    /// Replaces the state with a frozen one. The checksum of the bytes was verified. `files` finds the files that
    /// [`FrozenState::files`] returned.
    ///
    /// # Errors
    /// If the bytes are malformed or a file is damaged; the group then stops on this node. [`ApplyError`] inside
    /// `io::Error::other` says that a newer binary can read them.
    fn restore(&mut self, input: &mut dyn Read, files: &dyn SnapshotFiles) -> io::Result<()>;
}

/// Why a replica can apply nothing more: a newer binary wrote the data, apply panicked, or a disk went back in time. One line: what it is,
/// and what to do.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct ApplyError(pub String);

/// A frozen state that is being written to a snapshot. Dropping it abandons the snapshot.
pub trait FrozenState: Send {
    /// Writes the next part; returns whether there is more to write.
    ///
    /// # Errors
    /// Errors of the writer; the snapshot is then abandoned and the log kept.
    fn step(&mut self) -> io::Result<bool>;

    /// Returns the files that the stream references.
    fn files(&self) -> Vec<SharedFile>;
}

/// A frozen state that is already written completely and references no files.
#[derive(Clone, Copy, Debug)]
pub struct WrittenState;

impl FrozenState for WrittenState {
    fn step(&mut self) -> io::Result<bool> {
        Ok(false)
    }

    fn files(&self) -> Vec<SharedFile> {
        Vec::new()
    }
}

/// Immutable bytes that a snapshot's stream references by their hash. Snapshots share them, and another replica
/// receives only those it lacks.
#[derive(Clone, Debug)]
pub struct SharedFile {
    /// Hash of the bytes (xxh3, 128 bits).
    pub hash: u128,
    /// Contents of the file.
    pub bytes: Bytes,
    /// Path of a file with these bytes, which may be hard-linked while the frozen state exists.
    pub path: Option<PathBuf>,
}

/// Finds the files that a snapshot references.
pub trait SnapshotFiles {
    /// Returns the file with that hash. The caller must verify the hash.
    ///
    /// # Errors
    /// Errors of the disk; [`io::ErrorKind::NotFound`] if the snapshot has no such file.
    fn find(&self, hash: u128) -> io::Result<FoundFile>;
}

/// Location of a file's bytes.
#[derive(Clone, Debug)]
pub enum FoundFile {
    /// Path of an immutable file, which may be unlinked once this node has a newer snapshot.
    Path(PathBuf),
    /// Held in memory.
    Memory(Bytes),
}

/// Messages to a group on another node, in order.
pub type MessageStream = BoxStream<'static, Bytes>;
/// Responses in the order of the messages; an error ends the stream.
pub type ResponseStream = BoxStream<'static, Result<Bytes, TransportError>>;

/// Sends messages to other nodes.
#[async_trait]
pub trait RaftTransport: Send + Sync + 'static {
    /// Delivers a message to [`crate::RaftHost::handle`] on another node and returns the response.
    ///
    /// May be called concurrently; messages may be reordered. Dropping the future cancels the call.
    ///
    /// # Errors
    /// See [`TransportError`]; the message may have been handled nevertheless.
    async fn call(
        &self,
        to: NodeId,
        group: GroupId,
        kind: u32,
        body: Bytes,
        timeout: Duration,
    ) -> Result<Bytes, TransportError>;

    /// Delivers messages in order to [`crate::RaftHost::handle_stream`] on another node and returns the responses.
    ///
    /// The first message is available at once, others may follow at any time. Each is sent without waiting for earlier
    /// responses; few are outstanding. Fails if the other node does not accept the stream within `timeout`. Dropping
    /// the responses ends the stream.
    ///
    /// # Errors
    /// See [`TransportError`]; messages may have been handled nevertheless.
    async fn stream(
        &self,
        to: NodeId,
        group: GroupId,
        messages: MessageStream,
        timeout: Duration,
    ) -> Result<ResponseStream, TransportError>;

    /// Like [`RaftTransport::stream`], for at most one small message. It may travel with those of other groups.
    ///
    /// # Errors
    /// See [`TransportError`]; the message may have been handled nevertheless.
    async fn heartbeat(
        &self,
        to: NodeId,
        group: GroupId,
        message: MessageStream,
        timeout: Duration,
    ) -> Result<ResponseStream, TransportError> {
        self.stream(to, group, message, timeout).await
    }
}

/// Why a message got no response.
#[derive(Clone, Debug, thiserror::Error)]
pub enum TransportError {
    /// The node cannot be reached, or its address is unknown.
    #[error("node {node} cannot be reached: {reason}")]
    Unreachable {
        /// Node that was called.
        node: NodeId,
        /// Cause, for logs.
        reason: String,
    },
    /// No response within the timeout.
    #[error("node {node} did not answer in time")]
    Timeout {
        /// Node that was called.
        node: NodeId,
    },
    /// The node responded with an error.
    #[error("node {node} refused: {reason}")]
    Refused {
        /// Node that was called.
        node: NodeId,
        /// Error message of the node.
        reason: String,
    },
}

/// A committed and applied command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AppliedCommand {
    /// Index of the command in the log.
    pub index: u64,
    /// Response of the state machine.
    pub response: Bytes,
}

/// Current leader of a group, as far as this node knows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct GroupLeader {
    /// `None` while there is no leader or it is unknown.
    pub leader: Option<NodeId>,
    /// Raft term; grows with each election.
    pub term: u64,
}

/// Role of this node in a group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum GroupState {
    /// This node leads the group.
    Leader,
    /// Follows the leader and votes.
    Follower,
    /// Asks for votes.
    Candidate,
    /// Follows the leader without a vote.
    Learner,
    /// The group no longer runs here, for this reason.
    Stopped(String),
    /// The group stopped here at data written by a newer binary, or at a log that contradicts the leader's.
    Unreadable(String),
}

/// Members of a group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupMembers {
    /// Nodes that vote; during a joint membership the old and the new ones.
    pub voters: BTreeSet<NodeId>,
    /// Nodes that receive the log but do not vote.
    pub learners: BTreeSet<NodeId>,
    /// Index of the log entry with this membership; `None` before the group is bootstrapped or first heard of.
    pub index: Option<u64>,
    /// Whether a change of voters is unfinished: old and new voters must both have a majority.
    pub is_joint: bool,
    /// Whether a majority has stored that log entry.
    pub is_committed: bool,
}

impl GroupMembers {
    /// Returns whether a node is a voter or learner.
    pub fn contains(&self, node: NodeId) -> bool {
        self.voters.contains(&node) || self.learners.contains(&node)
    }
}

/// State of another member, as its leader knows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FollowerStatus {
    /// Index of the last entry that the follower confirmed; `None` before the first.
    pub matched_index: Option<u64>,
    /// Time since the leader sent the last message that was answered; `None` before the first response.
    pub silence: Option<Duration>,
    /// Whether the follower's disk is full.
    pub disk_is_full: bool,
}

/// Status of a group on this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupStatus {
    /// Current Raft term.
    pub term: u64,
    /// Current leader, if known.
    pub leader: Option<NodeId>,
    /// Index of the last log entry; `None` if the log never had one.
    pub last_log_index: Option<u64>,
    /// Index of the last applied entry.
    pub applied_index: Option<u64>,
    /// Index of the last entry covered by the newest snapshot.
    pub snapshot_index: Option<u64>,
    /// Index of the last entry removed from the log.
    pub purged_index: Option<u64>,
    /// Nodes that vote.
    pub voters: Vec<NodeId>,
    /// Other members; empty unless this node leads.
    pub followers: BTreeMap<NodeId, FollowerStatus>,
    /// Whether this node's disk is full.
    pub disk_is_full: bool,
    /// Time since this node last heard from a leader; `None` if it never did.
    pub leader_silence: Option<Duration>,
    /// Role of this node in the group.
    pub state: GroupState,
}

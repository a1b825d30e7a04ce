//! Members: the processes of the cluster.

use std::fmt;
use std::str::FromStr;

use model::{Epoch, NodeId};
use serde::{Deserialize, Serialize};

use crate::UnknownRole;

/// Function of a process in the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum MemberRole {
    /// Scrapes targets and appends their samples.
    Scraper,
    /// Hosts replicas of shards.
    Ingester,
    /// Serves blocks from object storage.
    Gateway,
    /// Answers PromQL queries.
    Querier,
    /// Merges and downsamples blocks, applies retention, collects garbage.
    Compactor,
    /// Evaluates recording and alerting rules.
    Ruler,
    /// Sends notifications of alerts.
    Alertmanager,
}

impl MemberRole {
    /// All roles, in the order in which a local cluster starts them.
    pub const ALL: [Self; 7] = [
        Self::Ingester,
        Self::Gateway,
        Self::Querier,
        Self::Scraper,
        Self::Compactor,
        Self::Ruler,
        Self::Alertmanager,
    ];

    /// Returns the name of the role, as in `norn <role>`.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Scraper => "scraper",
            Self::Ingester => "ingester",
            Self::Gateway => "gateway",
            Self::Querier => "querier",
            Self::Compactor => "compactor",
            Self::Ruler => "ruler",
            Self::Alertmanager => "alertmanager",
        }
    }
}

impl fmt::Display for MemberRole {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

impl FromStr for MemberRole {
    type Err = UnknownRole;

    fn from_str(text: &str) -> Result<Self, UnknownRole> {
        let role = Self::ALL.into_iter().find(|role| role.as_str() == text);
        role.ok_or_else(|| UnknownRole(text.to_owned()))
    }
}

/// A process that joined the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterMember {
    /// Unique id, never reused.
    pub node: NodeId,
    /// Epoch of the current membership; writes under an older one are refused.
    pub epoch: Epoch,
    /// Unique within its role.
    pub name: String,
    /// Function of the process.
    pub role: MemberRole,
    /// Availability zone; empty if unknown.
    pub zone: String,
    /// `host:port` of its gRPC services.
    pub grpc_address: String,
    /// `host:port` of its HTTP server.
    pub http_address: String,
    /// Hexadecimal id of its data directory; empty for roles without a disk and before the first join.
    pub disk_id: String,
    /// Whether its membership has not expired.
    pub live: bool,
    /// Whether its replicas move to other nodes.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub draining: bool,
    /// Whether its heads have reached their memory limit; `false` once its membership has expired.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub heads_full: bool,
}

impl ClusterMember {
    /// The name under which `norn import` is a member.
    pub const IMPORT_NAME: &str = "import";
    /// How the names begin under which `norn backup` is a member.
    pub const BACKUP_PREFIX: &str = "backup-";

    /// Returns whether it is a command that joined for one job, so that nobody expects it back.
    pub fn is_command(&self) -> bool {
        let has_reserved_name = self.name == Self::IMPORT_NAME || self.name.starts_with(Self::BACKUP_PREFIX);
        self.role == MemberRole::Compactor && self.http_address.is_empty() && has_reserved_name
    }

    /// Returns a live member without addresses. Its id and epoch are assigned when it joins.
    pub(crate) fn new(name: String, role: MemberRole) -> Self {
        Self {
            node: NodeId(0),
            epoch: Epoch(0),
            name,
            role,
            zone: String::new(),
            grpc_address: String::new(),
            http_address: String::new(),
            disk_id: String::new(),
            live: true,
            draining: false,
            heads_full: false,
        }
    }
}

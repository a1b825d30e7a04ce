//! Keeps the gRPC ports from being a way around the credentials of HTTP.
//!
//! A process whose HTTP asks for credentials does not start while one of them lets strangers in, and a running one does not begin to
//! ask. OpenTelemetry's port is not among them: it asks for the same credentials, or is not opened.

use cluster::MemberRole;
use config::NornConfig;
use querier::QuerierMode;

use crate::fatal::FatalError;
use crate::settings::{ProcessMode, ProcessSettings};

/// A port that answers callers without credentials. The text is one line with the cure.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum OpenPort {
    #[error(
        "without a cluster key, anyone could read and delete by gRPC what --web.config.file or norn.access_file protects: \
         write one with `norn key > cluster.key`, and restart every process with norn.cluster.key_file before you upgrade or add credentials"
    )]
    Members,
    #[error(
        "norn.global.listen_address would let anyone read what --web.config.file or norn.access_file protects: set \
         norn.global.tls.client_ca_file, or norn.global.allow_unauthenticated: true if a service mesh or a NetworkPolicy guards the port"
    )]
    OtherClusters,
}

/// Which gRPC ports a process depends on, as far as its flags decide that.
#[derive(Clone, Copy, Debug)]
pub(crate) struct OtherPorts {
    has_members: bool,
    serves_clusters: bool,
}

impl OtherPorts {
    pub(crate) fn from_settings(settings: &ProcessSettings) -> Self {
        // Compactors and Alertmanagers have no port themselves, but what they hold is on those of the ingesters.
        let has_members = match settings.mode {
            ProcessMode::Standalone => settings.node.grpc.is_some(),
            ProcessMode::Role(MemberRole::Querier) => settings.querier_mode != QuerierMode::Tier,
            ProcessMode::Role(_) => true,
        };
        Self { has_members, serves_clusters: settings.mode.has_querier() }
    }

    /// Checks that a configuration keeps strangers out of these ports.
    pub(crate) fn check(self, norn: &NornConfig) -> Result<(), OpenPort> {
        let members_need_certificate = norn.cluster.tls.as_ref().is_some_and(|tls| !tls.is_optional);
        if self.has_members && norn.cluster.key_file.is_none() && !members_need_certificate {
            return Err(OpenPort::Members);
        }
        let global = &norn.global;
        let clusters_need_certificate =
            global.tls.as_ref().is_some_and(|tls| tls.client_authorities_file.is_some());
        if self.serves_clusters
            && global.listen_address.is_some()
            && !clusters_need_certificate
            && !global.allows_unauthenticated
        {
            return Err(OpenPort::OtherClusters);
        }
        Ok(())
    }
}

/// Checks the file of a process whose HTTP asks for credentials, for a command that does not know the process's flags.
///
/// # Errors
/// One line with the port that would keep the process from starting.
pub fn check_file(norn: &NornConfig) -> Result<(), FatalError> {
    let ports = OtherPorts { has_members: !norn.cluster.ingesters.is_empty(), serves_clusters: true };
    ports.check(norn).map_err(FatalError::usage)
}

//! Resources whose discoveries would log in to a cloud as this process.
//!
//! A resource chooses endpoint, proxy and certificates of its discoveries, so its author could have this process's tokens sent
//! to their own server. So only the namespaces that may name files may use this process's identity.
//!
//! Kubernetes needs no rule: the account's token is sent only without `api_server`, and the configuration then refuses all
//! HTTP settings. Other credentials come from environment variables, which resources do not see.

use std::sync::Arc;

use config::discovery::{AzureMethod, ListKind};
use config::{DiscoveryConfig, ScrapeConfig};

/// Checks that the discoveries of a namespace bring their own credentials, unless it may use those of this process.
///
/// # Errors
/// With the discovery that does not.
pub(super) fn check(jobs: &[Arc<ScrapeConfig>], namespace: &str, allowed: &[String]) -> Result<(), String> {
    if allowed.iter().any(|allowed| allowed == namespace) {
        return Ok(());
    }
    for discovery in jobs.iter().flat_map(|job| &job.discoveries) {
        if let Some(remedy) = missing_credentials(discovery) {
            return Err(format!(
                "{}_sd_configs would use the scraper's cloud identity, which resources of namespace {namespace:?} may not: \
                 {remedy}, or add the namespace to norn.operator.file_namespaces",
                discovery.mechanism()
            ));
        }
    }
    Ok(())
}

/// Returns what to change if a discovery would use this process's identity.
fn missing_credentials(discovery: &DiscoveryConfig) -> Option<&'static str> {
    match discovery {
        DiscoveryConfig::Ec2(ec2) if ec2.sigv4.uses_process_identity() => {
            Some("give accessKey and secretKey and no profile")
        }
        DiscoveryConfig::List(list) => match &list.kind {
            ListKind::Azure(login) if !matches!(login.method, AzureMethod::OAuth { .. }) => {
                Some("use the authenticationMethod OAuth")
            }
            ListKind::Gce { .. } => Some("use another discovery"),
            _ => None,
        },
        _ => None,
    }
}

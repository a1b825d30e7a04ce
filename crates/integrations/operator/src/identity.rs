//! Resources whose discoveries would log in to a cloud as this process.
//!
//! A resource chooses endpoint, proxy and certificates of its discoveries, so its author could have this process's tokens sent
//! to their own server. So only the namespaces that may name files may use this process's identity.
//!
//! Kubernetes needs no rule: the account's token is sent only without `api_server`, and the configuration then refuses all
//! HTTP settings. Other credentials come from environment variables, which resources do not see.

use std::sync::Arc;

use anyhow::bail;
use discovery::ScrapeConfig;

/// Checks that the discoveries of a namespace bring their own credentials, unless it may use those of this process.
///
/// # Errors
/// With the discovery that does not.
pub(super) fn check(jobs: &[Arc<ScrapeConfig>], namespace: &str, allowed: &[String]) -> anyhow::Result<()> {
    if allowed.iter().any(|allowed| allowed == namespace) {
        return Ok(());
    }
    for discovery in jobs.iter().flat_map(|job| &job.discoveries) {
        if let Some(remedy) = discovery.missing_credentials() {
            bail!(
                "{}_sd_configs would use the scraper's cloud identity, which resources of namespace {namespace:?} may not: \
                 {remedy}, or add the namespace to norn.operator.file_namespaces (fileNamespaces in the chart)",
                discovery.mechanism()
            );
        }
    }
    Ok(())
}

//! Keeps tenants apart where there is no access file: Norn then serves one tenant, the first that writes, and refuses all others.
//!
//! Many senders name a tenant by default, so one name must work. Only a write claims the cluster, or a mistyped data source could
//! keep the real sender out. A hub takes no writes and stores nothing, so it serves the first tenant that reads since its start.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use ::access::{AccessRefusal, TENANT_HEADERS, list_named_tenants};
use axum::http::HeaderMap;
use cluster::{ClusterLevel, ControlCommand, StateError};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use service::ServiceContext;
use session::{ClusterSession, LossLog, SessionError};
use tracing::warn;

/// The label of such refusals in the metric and the log.
const REASON: &str = "second_tenant";
/// Senders retry for as long as they are refused, so the log would otherwise have little else.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

service::metrics! {
    struct SoleTenantMetrics in "norn_access" {
        /// Requests that were refused for their credentials, rights or tenant headers
        refused: Family<[(&'static str, &'static str); 1], Counter> = "refusals",
    }
}

/// Admits the requests of a process without an access file.
#[derive(Default)]
pub(crate) struct SoleTenant {
    /// Set once the roles are built; `None` within for a hub.
    session: OnceLock<Option<Arc<ClusterSession>>>,
    first_reader: OnceLock<String>,
    metrics: SoleTenantMetrics,
    log: LossLog,
}

impl SoleTenant {
    pub(crate) fn new(context: &ServiceContext) -> Self {
        let sole = Self::default();
        context.metrics().register(|registry| sole.metrics.register(registry));
        sole
    }

    /// Shares the tenant with the cluster of this session from now on.
    pub(crate) fn share(&self, session: Option<Arc<ClusterSession>>) {
        self.session.get_or_init(|| session);
    }

    /// Admits a request that names no tenant, or the one that is served.
    ///
    /// # Errors
    /// Always a refusal that senders retry.
    pub(crate) async fn admit(&self, headers: &HeaderMap, is_write: bool) -> Result<(), AccessRefusal> {
        let mut names = list_named_tenants(headers);
        let Some(name) = names.pop_first() else { return Ok(()) };
        let is_served = match self.session.get() {
            None => return Err(AccessRefusal::Unavailable("this process is starting".to_owned())),
            Some(None) => names.is_empty() && *self.first_reader.get_or_init(|| name.clone()) == name,
            Some(Some(session)) => {
                let state =
                    session.known_state().map_err(|error| AccessRefusal::Unavailable(error.to_string()))?;
                match &state.sole_tenant {
                    _ if state.level < ClusterLevel::SOLE_TENANT => true,
                    _ if !names.is_empty() => false,
                    Some(sole) => *sole == name,
                    None => !is_write || claim(session, &name).await?,
                }
            }
        };
        if is_served { Ok(()) } else { Err(self.refuse(&name)) }
    }

    /// Only the log names the other tenant, which is not the sender's to know.
    fn refuse(&self, name: &str) -> AccessRefusal {
        let message = format!(
            "without norn.access_file Norn serves only one tenant, and {name:?} would share its series with another: \
             add that file (docs/operations/from-mimir.md), or send no {} if they are meant to share, or that one is gone",
            TENANT_HEADERS[0]
        );
        self.metrics.refused.get_or_create(&[("reason", REASON)]).inc();
        if self.log.try_log("request", REASON, LOG_INTERVAL) {
            let state = self.session.get().and_then(|session| session.as_ref()?.known_state().ok());
            let served =
                state.as_ref().and_then(|state| state.sole_tenant.as_ref()).or(self.first_reader.get());
            warn!(reason = REASON, served_tenant = served, error = message, "request refused");
        }
        AccessRefusal::Unavailable(message)
    }
}

/// Returns whether the cluster is this tenant's now.
async fn claim(session: &ClusterSession, name: &str) -> Result<bool, AccessRefusal> {
    match session.propose(&ControlCommand::ClaimSoleTenant { name: name.to_owned() }).await {
        Ok(_) => Ok(true),
        Err(SessionError::Refused(StateError::Conflict(_))) => Ok(false),
        Err(error) => Err(AccessRefusal::Unavailable(format!("cannot note the tenant: {error}"))),
    }
}

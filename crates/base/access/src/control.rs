//! Follows the access file, and admits requests by it.
//!
//! Invariants: bad credentials never count as none; a header only narrows what is granted; an invalid file changes nothing.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::path::PathBuf;
use std::sync::Arc;

use http::HeaderMap;
use model::TenantScope;
use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use service::ServiceContext;
use service::files::{FollowedFiles, FollowedValue};
use sha2::{Digest as _, Sha256};
use tokio::sync::watch;
use tracing::warn;

use crate::account::{LogThrottle, TenantAccounts};
use crate::caller::KnownCaller;
use crate::grants::{AllowedTenants, Grant, GrantedTenants, Grantee};
use crate::jwt::{self, Identity};
use crate::keys::Issuer;
use crate::tenants::{NAME_RULE, is_tenant_name};
use crate::{AccessFileError, AccessPolicy, AccessRefusal, Caller, Right, TENANT_HEADERS, Tenants};

/// What the server has learned of a request's sender.
#[derive(Clone, Copy, Debug)]
pub enum Credentials<'a> {
    /// It sent none.
    None,
    /// A user of the web configuration, whose password is right.
    User(&'a str),
    /// A bearer token, not checked yet.
    Token(&'a str),
    /// The names in a verified client certificate.
    Certificate(&'a [String]),
    /// One of Norn's own processes, which may do everything.
    Process,
    /// Credentials that the server knows to be wrong.
    Wrong,
}

/// What a request needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Need {
    /// A right for at least one tenant: its handler keeps to the caller's scope.
    Some(Right),
    /// A right for all tenants.
    All(Right),
}

service::metrics! {
    /// Refusals, and the state of the file.
    struct AccessMetrics in "norn_access" {
        /// Requests that were refused for their credentials, rights or tenant headers
        refused: Family<[(&'static str, &'static str); 1], Counter> = "refusals",
        /// Whether the access file was valid when it was last read; if not, the previous one is in force
        valid: Gauge = "file_valid",
    }
}

struct PolicyInForce {
    policy: AccessPolicy,
    /// By URL.
    issuers: HashMap<String, Arc<Issuer>>,
}

/// The access file of a process.
pub struct AccessControl {
    in_force: Arc<FollowedValue<PolicyInForce>>,
    tenants: watch::Receiver<Arc<Tenants>>,
    accounts: Arc<TenantAccounts>,
    metrics: AccessMetrics,
    log: LogThrottle,
}

impl AccessControl {
    /// Reads the file, and follows it until shutdown.
    ///
    /// # Errors
    /// When the file is invalid.
    pub fn open(
        file: PathBuf,
        external_labels: BTreeMap<String, String>,
        context: &ServiceContext,
    ) -> Result<Self, AccessFileError> {
        let metrics = AccessMetrics::default();
        let valid = metrics.valid.clone();
        let (publish, tenants) = watch::channel(Arc::<Tenants>::default());
        // Fetched keys outlive a reload: their issuer may be down.
        let known = Mutex::new(HashMap::<String, Arc<Issuer>>::new());
        let accounts = Arc::<TenantAccounts>::default();
        let kept_accounts = Arc::clone(&accounts);
        let read = move |files: &mut FollowedFiles| {
            let policy = AccessPolicy::read(&file, &external_labels, files);
            valid.set(i64::from(policy.is_ok()));
            let mut policy = policy?;
            Arc::make_mut(&mut policy.tenants).accounts = Arc::clone(&kept_accounts);
            policy.warnings.iter().for_each(|warning| warn!(warning, "access file"));
            let mut known = known.lock();
            let issuers = policy.issuers.iter().map(|config| {
                let same = known.get(&config.url).filter(|issuer| issuer.config == *config).cloned();
                (config.url.clone(), same.unwrap_or_else(|| Issuer::new(config.clone())))
            });
            *known = issuers.collect();
            publish.send_if_modified(|tenants| {
                std::mem::replace(tenants, Arc::clone(&policy.tenants)) != policy.tenants
            });
            Ok(PolicyInForce { policy, issuers: known.clone() })
        };
        let in_force = Arc::new(FollowedValue::new::<AccessFileError>("access file", read)?);
        context.spawn("access file", Arc::clone(&in_force).follow(context.shutdown()));
        context.metrics().register(|registry| {
            metrics.register(registry);
            accounts.metrics.register(registry);
        });
        Ok(Self { in_force, tenants, accounts, metrics, log: LogThrottle::default() })
    }

    /// Returns the tenants, now and after each change.
    pub fn tenants(&self) -> watch::Receiver<Arc<Tenants>> {
        self.tenants.clone()
    }

    /// Admits a request with these headers. Refusals are counted and logged.
    ///
    /// # Errors
    /// See [`AccessRefusal`].
    pub async fn admit(
        &self,
        credentials: Credentials<'_>,
        need: Need,
        headers: &HeaderMap,
    ) -> Result<Caller, AccessRefusal> {
        self.decide(credentials, need, headers).await.inspect_err(|refusal| {
            let reason = refusal.reason();
            self.metrics.refused.get_or_create(&[("reason", reason)]).inc();
            if self.log.allows(reason) {
                warn!(reason, error = %refusal, "request refused");
            }
        })
    }

    async fn decide(
        &self,
        credentials: Credentials<'_>,
        need: Need,
        headers: &HeaderMap,
    ) -> Result<Caller, AccessRefusal> {
        let in_force = self.in_force.get();
        let AccessPolicy { tenants, grants, .. } = &in_force.policy;
        let Identity { name, grantees, namespace } = in_force.identify(credentials, headers).await?;
        let everything = matches!(credentials, Credentials::Process).then(|| Grant {
            name: String::new(),
            tenants: GrantedTenants::All,
            rights: Right::ALL.to_vec(),
        });
        let grants: Vec<&Grant> =
            grantees.iter().filter_map(|grantee| grants.get(grantee)).flatten().chain(&everything).collect();
        let own = namespace.as_deref().and_then(|namespace| tenants.for_namespace(namespace));
        let (Need::Some(right) | Need::All(right)) = need;
        let allowed = AllowedTenants::from_grants(&grants, right, own);
        let chosen = chosen_tenants(headers)?;
        let lacks = |whose: &str| {
            let message = format!(
                "{name} lacks the right {} for {whose}: see grants in norn.access_file",
                right.as_str()
            );
            // A browser asks for a password only after 401.
            let is_unknown = matches!(credentials, Credentials::None);
            if is_unknown {
                AccessRefusal::Unauthenticated(message)
            } else {
                AccessRefusal::Forbidden(message)
            }
        };
        let names = match (need, chosen) {
            (_, None) if allowed.is_all => {
                let is_admin = AllowedTenants::from_grants(&grants, Right::Admin, None).is_all;
                return Ok(KnownCaller { is_admin, ..KnownCaller::for_all_tenants(name) }.into());
            }
            (Need::All(_), Some(_)) if allowed.is_all => {
                let message = format!(
                    "this request concerns all tenants: send it without {}",
                    TENANT_HEADERS.join(" and ")
                );
                return Err(AccessRefusal::Forbidden(message));
            }
            (Need::All(_), _) => return Err(lacks("all tenants")),
            (_, Some(chosen)) => match chosen.iter().find(|tenant| !allowed.has(tenant)) {
                Some(other) => return Err(lacks(&format!("the tenant {other}"))),
                None => chosen,
            },
            (_, None) if !allowed.listed.is_empty() => allowed.listed,
            (_, None) if allowed.is_any_by_header => {
                return Err(AccessRefusal::BadHeader(format!(
                    "{name} must name a tenant: send the header {}",
                    TENANT_HEADERS[0]
                )));
            }
            (_, None) => return Err(lacks("any tenant")),
        };
        self.caller(name, &names, tenants)
    }

    /// `names` has at least one.
    fn caller(
        &self,
        name: String,
        names: &BTreeSet<&str>,
        tenants: &Arc<Tenants>,
    ) -> Result<Caller, AccessRefusal> {
        let mut values = Vec::new();
        for tenant in names {
            let own = tenants.values(tenant);
            if own.is_empty() {
                let message =
                    format!("{tenant} is no tenant, but a value of another: see tenants in norn.access_file");
                return Err(AccessRefusal::Forbidden(message));
            }
            values.extend(own);
        }
        let too_many = || {
            AccessRefusal::BadHeader(format!(
                "too many tenants at once: choose fewer with {}",
                TENANT_HEADERS[0]
            ))
        };
        let scope = |values| TenantScope::from_values(&tenants.label, values).ok_or_else(too_many);
        let first = names.first().expect("a caller has a tenant");
        let default_value = values.first().filter(|_| names.len() == 1).cloned();
        let own = scope(values.iter().cloned().collect())?;
        let shares_series = values.iter().any(|value| tenants.shared.contains(value));
        let readable = if tenants.shared.is_empty() {
            own.clone()
        } else {
            scope(tenants.shared.iter().cloned().chain(values).collect())?
        };
        Ok(Caller::from(KnownCaller {
            name,
            tenants: names.iter().map(|name| Arc::from(*name)).collect(),
            own,
            file: Some(Arc::clone(tenants)),
            readable,
            shares_series,
            default_value,
            is_admin: false,
            is_rule: false,
            limits: tenants.limits(first),
            account: Some(self.accounts.for_tenant(first)),
        }))
    }
}

impl PolicyInForce {
    async fn identify(
        &self,
        credentials: Credentials<'_>,
        headers: &HeaderMap,
    ) -> Result<Identity, AccessRefusal> {
        let (name, grantees) = match credentials {
            Credentials::None => ("a caller without credentials".to_owned(), vec![Grantee::Anonymous]),
            Credentials::Process => ("Norn".to_owned(), Vec::new()),
            Credentials::Wrong => {
                let message = "wrong credentials: expected a user of --web.config.file, or a bearer token";
                return Err(AccessRefusal::Unauthenticated(message.to_owned()));
            }
            Credentials::User(user) => (format!("user {user}"), vec![Grantee::User(user.to_owned())]),
            Credentials::Certificate(names) => (
                format!("certificate {}", names.join(", ")),
                names.iter().cloned().map(Grantee::Certificate).collect(),
            ),
            Credentials::Token(token) => {
                let hash: String = Sha256::digest(token).iter().map(|byte| format!("{byte:02x}")).collect();
                let grantee = Grantee::TokenHash(hash.clone());
                let Some(grants) = self.policy.grants.get(&grantee) else {
                    return jwt::verify_request(token, headers, &self.issuers).await;
                };
                let name = grants.iter().map(|grant| grant.name.as_str()).find(|name| !name.is_empty());
                (format!("token {}", name.unwrap_or(&hash[..8])), vec![grantee])
            }
        };
        Ok(Identity { name, grantees, namespace: None })
    }
}

/// Returns the tenants that the headers name; `None` without such a header.
fn chosen_tenants(headers: &HeaderMap) -> Result<Option<BTreeSet<&str>>, AccessRefusal> {
    let mut chosen = None;
    for header in TENANT_HEADERS {
        for value in headers.get_all(header) {
            let names: BTreeSet<&str> =
                value.to_str().unwrap_or_default().split('|').map(str::trim).collect();
            if !names.iter().all(|name| is_tenant_name(name)) {
                return Err(AccessRefusal::BadHeader(format!(
                    "{header} does not name tenants, {NAME_RULE}, with | between them"
                )));
            }
            if chosen.as_ref().is_some_and(|before| *before != names) {
                return Err(AccessRefusal::BadHeader(
                    "the headers name different tenants: send one".to_owned(),
                ));
            }
            chosen = Some(names);
        }
    }
    Ok(chosen)
}

//! `/api/v1/status/caller` (specific to Norn).

use std::collections::BTreeSet;
use std::sync::Arc;

use serde::Serialize;

use crate::ApiError;
use crate::query_api::QueryApi;
use crate::request::endpoint::ApiResponse;
use crate::request::params::Params;

#[derive(Serialize)]
struct CallerJson<'a> {
    admin: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    name: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    clusters: Option<Vec<ClusterName>>,
    #[serde(flatten)]
    scope: Option<ScopeJson<'a>>,
}

#[derive(Serialize)]
struct ClusterName {
    name: String,
    own: bool,
}

#[derive(Serialize)]
struct ScopeJson<'a> {
    tenants: &'a [Arc<str>],
    label: &'a str,
    values: &'a BTreeSet<String>,
}

/// Returns `admin`; with an access file `name`; and for a caller of some tenants `tenants`, `label` and the `values` that it reads.
/// A caller that is no admin cannot ask for the cluster's status, so it gets the names of the `clusters` here.
pub(crate) async fn caller(api: Arc<QueryApi>, params: Params) -> Result<ApiResponse, ApiError> {
    let caller = params.caller;
    let clusters = if caller.is_admin() { None } else { Some(cluster_names(&api).await) };
    Ok(ApiResponse::new(1, move |json| {
        let scope = caller.readable().limited().map(|scope| ScopeJson {
            tenants: caller.tenants(),
            label: scope.label(),
            values: scope.values(),
        });
        json.serialize(&CallerJson { admin: caller.is_admin(), name: caller.name(), clusters, scope });
    }))
}

/// Returns the names that the parameter `clusters` takes, and whether each is that of the own cluster.
async fn cluster_names(api: &QueryApi) -> Vec<ClusterName> {
    // The web page needs this answer also from a querier that does not know its own cluster yet.
    let own = api.cluster.cluster().await.ok().map(|status| status.name).filter(|name| !name.is_empty());
    let mut names: Vec<_> = own.into_iter().map(|name| ClusterName { name, own: true }).collect();
    for entry in api.cluster.others() {
        if entry.clusters.len() > 1 {
            names.extend(
                entry.clusters.into_iter().map(|cluster| ClusterName { name: cluster.name, own: false }),
            );
        } else {
            names.push(ClusterName { name: entry.name, own: false });
        }
    }
    names
}

//! `/api/v1/status/caller` (specific to Norn).

use std::sync::Arc;

use crate::ApiError;
use crate::endpoint::ApiResponse;
use crate::params::Params;
use crate::query_api::QueryApi;

/// Returns `admin`; with an access file `name`; and for a caller of some tenants `tenants`, `label` and the `values` that it reads.
/// A caller that is no admin cannot ask for the cluster's status, so it gets the names of the `clusters` here.
pub(crate) async fn caller(api: Arc<QueryApi>, params: Params) -> Result<ApiResponse, ApiError> {
    let caller = params.caller;
    let clusters = if caller.is_admin() { None } else { Some(cluster_names(&api).await?) };
    Ok(ApiResponse::new(1, move |json| {
        json.object(|json| {
            json.member("admin").boolean(caller.is_admin());
            if let Some(name) = caller.name() {
                json.text("name", name);
            }
            if let Some(clusters) = clusters {
                json.member("clusters").array(clusters, |json, (name, is_own)| {
                    json.object(|json| {
                        json.text("name", &name);
                        json.member("own").boolean(is_own);
                    });
                });
            }
            if let Some(scope) = caller.readable().limited() {
                json.member("tenants").array(caller.tenants(), |json, tenant| json.text(tenant));
                json.text("label", scope.label());
                json.member("values").array(scope.values(), |json, value| json.text(value));
            }
        });
    }))
}

/// Returns the names that the parameter `clusters` takes, and whether each is that of the own cluster.
async fn cluster_names(api: &QueryApi) -> Result<Vec<(String, bool)>, ApiError> {
    let own = Some(api.cluster.cluster().await?.name).filter(|name| !name.is_empty());
    let mut names: Vec<_> = own.into_iter().map(|name| (name, true)).collect();
    for entry in api.cluster.others() {
        if entry.clusters.len() > 1 {
            names.extend(entry.clusters.into_iter().map(|cluster| (cluster.name, false)));
        } else {
            names.push((entry.name, false));
        }
    }
    Ok(names)
}

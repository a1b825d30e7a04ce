//! Virtual machines of Azure, including those of scale sets.

use bytes::Bytes;
use config::discovery::{AzureLogin, AzureMethod};
use config::http_url::escape_query;
use config::{HttpUrl, SecretSource};
use http::Method;
use http::header::{AUTHORIZATION, CONTENT_TYPE, HeaderName};
use http_client::read_source;
use serde_json::Value;

use super::{ListClient, ListedTarget, PAGES_MAX, add_map, found, items, text};
use crate::group::{ADDRESS, join_host_port};

/// The versions of the APIs.
const COMPUTE: &str = "api-version=2024-07-01";
const NETWORK: &str = "api-version=2024-05-01";
/// The server that issues tokens to machines.
const MACHINE: &str = "http://169.254.169.254/metadata/identity/oauth2/token";

pub(super) async fn look(
    asker: &mut ListClient,
    login: &AzureLogin,
    port: u16,
) -> Result<Vec<ListedTarget>, String> {
    // Never send a token over an unencrypted connection.
    if asker.server.scheme == config::UrlScheme::Https {
        let token = token(asker, login).await.map_err(|error| format!("cannot get a token: {error}"))?;
        asker.set_header(AUTHORIZATION, &format!("Bearer {token}"))?;
    }
    let group = match login.resource_group.as_str() {
        "" => String::new(),
        group => format!("/resourceGroups/{}", escape_query(group)),
    };
    let compute = format!("/subscriptions/{}{group}/providers/Microsoft.Compute", login.subscription_id);
    let mut targets = Vec::new();
    for machine in all(asker, &format!("{compute}/virtualMachines?{COMPUTE}")).await? {
        targets.extend(target(asker, &machine, None, login, port).await?);
    }
    for set in all(asker, &format!("{compute}/virtualMachineScaleSets?{COMPUTE}")).await? {
        let path = format!("{}/virtualMachines?{COMPUTE}", text(&set["id"]));
        for machine in all(asker, &path).await? {
            targets.extend(target(asker, &machine, Some(text(&set["name"])), login, port).await?);
        }
    }
    Ok(targets)
}

async fn token(asker: &mut ListClient, login: &AzureLogin) -> Result<String, String> {
    let resource = format!("https://{}/", asker.server.address);
    let before = asker.headers.clone();
    let answer = match &login.method {
        AzureMethod::OAuth { tenant_id, client_id, client_secret } => {
            let secret = read_source(client_secret).await.map_err(|error| error.to_string())?;
            let proof = format!("client_secret={}", escape_query(&secret));
            exchange(asker, login, tenant_id, client_id, &resource, &proof).await
        }
        AzureMethod::WorkloadIdentity { tenant_id, client_id, token_file } => {
            if token_file.as_os_str().is_empty() {
                return Err("AZURE_FEDERATED_TOKEN_FILE is not set: is this pod given a workload identity?"
                    .to_owned());
            }
            let token = read_source(&SecretSource::File(token_file.clone()))
                .await
                .map_err(|error| error.to_string())?;
            let proof = format!(
                "client_assertion_type={}&client_assertion={}",
                escape_query("urn:ietf:params:oauth:client-assertion-type:jwt-bearer"),
                escape_query(&token)
            );
            exchange(asker, login, tenant_id, client_id, &resource, &proof).await
        }
        AzureMethod::ManagedIdentity(client_id) => {
            let id = client_id.as_ref().map(|id| format!("&client_id={}", escape_query(id)));
            let id = id.unwrap_or_default();
            let url = format!("{MACHINE}?api-version=2018-02-01&resource={}{id}", escape_query(&resource));
            asker.set_header(HeaderName::from_static("metadata"), "true")?;
            asker.send(Method::GET, &HttpUrl::parse(&url)?, Bytes::new()).await
        }
    };
    asker.headers = before;
    let answer: Value = serde_json::from_slice(&answer?).map_err(|error| error.to_string())?;
    Ok(text(&answer["access_token"]).to_owned())
}

/// Requests a token with an application's credentials.
async fn exchange(
    asker: &mut ListClient,
    login: &AzureLogin,
    tenant_id: &str,
    client_id: &str,
    resource: &str,
    proof: &str,
) -> Result<Vec<u8>, String> {
    let scope = escape_query(&format!("{resource}.default"));
    let client_id = escape_query(client_id);
    let form = format!("grant_type=client_credentials&client_id={client_id}&scope={scope}&{proof}");
    let url = format!("https://{}/{tenant_id}/oauth2/v2.0/token", login.login_host);
    asker.headers.remove(AUTHORIZATION);
    asker.set_header(CONTENT_TYPE, "application/x-www-form-urlencoded")?;
    asker.send(Method::POST, &HttpUrl::parse(&url)?, Bytes::from(form)).await
}

/// Returns the items of all pages of a list.
async fn all(asker: &mut ListClient, path_and_query: &str) -> Result<Vec<Value>, String> {
    let mut found = Vec::new();
    let mut url = asker.url(path_and_query);
    for _ in 0..PAGES_MAX {
        let mut answer: Value = asker.get_url(&url).await?;
        found.extend(answer["value"].as_array_mut().map(std::mem::take).unwrap_or_default());
        match text(&answer["nextLink"]) {
            "" => break,
            next => url = HttpUrl::parse(next)?,
        }
    }
    Ok(found)
}

/// Creates a target from a machine; `None` for one that is switched off or has no address.
async fn target(
    asker: &mut ListClient,
    machine: &Value,
    scale_set: Option<&str>,
    login: &AzureLogin,
    port: u16,
) -> Result<Option<ListedTarget>, String> {
    let mut labels = found(
        "__meta_azure_machine_",
        machine,
        &[
            ("id", "/id"),
            ("name", "/name"),
            ("location", "/location"),
            ("computer_name", "/properties/osProfile/computerName"),
            ("os_type", "/properties/storageProfile/osDisk/osType"),
            ("size", "/properties/hardwareProfile/vmSize"),
        ],
    );
    let group = text(&machine["id"]).split('/').nth(4).unwrap_or_default();
    labels.set("__meta_azure_machine_resource_group", group);
    labels.set("__meta_azure_machine_scale_set", scale_set.unwrap_or_default());
    labels.set("__meta_azure_subscription_id", &login.subscription_id);
    labels.set("__meta_azure_tenant_id", &login.tenant_id);
    add_map(&mut labels, "__meta_azure_machine_tag_", &machine["tags"]);
    for interface in items(&machine["properties"]["networkProfile"]["networkInterfaces"]) {
        let expand = "$expand=ipConfigurations/publicIPAddress";
        let interface: Value = asker.get(&format!("{}?{NETWORK}&{expand}", text(&interface["id"]))).await?;
        let properties = &interface["properties"];
        // Machines that are switched off do not say which interface is the first.
        if properties["primary"].is_null() {
            return Ok(None);
        }
        let address = items(&properties["ipConfigurations"]).next().filter(|_| properties["primary"] == true);
        let Some(address) = address else { continue };
        let public = &address["properties"]["publicIPAddress"]["properties"]["ipAddress"];
        let private = text(&address["properties"]["privateIPAddress"]);
        labels.set("__meta_azure_machine_public_ip", text(public));
        labels.set("__meta_azure_machine_private_ip", private);
        labels.set(ADDRESS, join_host_port(private, port));
        return Ok(Some(labels.build()));
    }
    Ok(None)
}

//! Discovery sections of clouds whose API needs a token from a login first.

use std::path::PathBuf;

use super::sections::{secret, server};
use super::{ListDiscovery, ListKind};
use crate::ValueSources;
use crate::check::{ConfigFaults, KeyPath, SpannedText};
use crate::discovery::refresh_interval_ms;
use crate::http_client::{self, HttpClient, SecretSource};
use crate::raw;

/// How often instances are listed by default.
const REFRESH_MS: u64 = 60_000;
/// The default refresh interval for Azure, whose API limits requests.
const AZURE_REFRESH_MS: u64 = 300_000;
/// The default port of targets.
const PORT: u16 = 80;

/// Credentials for Azure, and the subscription.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct AzureLogin {
    /// The subscription with the machines.
    pub subscription_id: String,
    /// The tenant, a label of all targets.
    pub tenant_id: String,
    /// The group of resources to look in; empty for all.
    pub resource_group: String,
    /// The host that issues tokens.
    pub login_host: &'static str,
    /// How a token is obtained.
    pub method: AzureMethod,
}

/// How to get a token for Azure.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum AzureMethod {
    /// Uses an application's id and secret.
    OAuth {
        /// The tenant that the application belongs to.
        tenant_id: String,
        /// Id of the application.
        client_id: String,
        /// Secret of the application.
        client_secret: SecretSource,
    },
    /// Uses a token that the cluster writes into a file of this pod. Values that the pod does not provide are empty.
    WorkloadIdentity {
        /// The tenant that the application belongs to.
        tenant_id: String,
        /// Id of the managed identity's application.
        client_id: String,
        /// The file with the token, which is renewed periodically.
        token_file: PathBuf,
    },
    /// Gets the token from the machine this process runs on, for the identity with this id if one is named.
    ManagedIdentity(Option<String>),
}

/// Credentials for Google's API.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum GoogleLogin {
    /// The account in a file that must be there.
    File(PathBuf),
    /// The account in the file that `gcloud` writes, if it is there, else the machine's own.
    Default(Option<PathBuf>),
}

/// Clouds of Azure by name: its resource manager, and the server that issues tokens.
const AZURE_CLOUDS: [(&str, &str, &str); 6] = [
    ("AZURECHINACLOUD", "https://management.chinacloudapi.cn", "login.chinacloudapi.cn"),
    ("AZURECLOUD", "https://management.azure.com", "login.microsoftonline.com"),
    ("AZUREGERMANCLOUD", "https://management.azure.com", "login.microsoftonline.com"),
    ("AZUREPUBLICCLOUD", "https://management.azure.com", "login.microsoftonline.com"),
    ("AZUREUSGOVERNMENT", "https://management.usgovcloudapi.net", "login.microsoftonline.us"),
    ("AZUREUSGOVERNMENTCLOUD", "https://management.usgovcloudapi.net", "login.microsoftonline.us"),
];

/// Kind of OpenStack objects that become targets.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum OpenStackRole {
    /// Instances: each of their addresses.
    Instance,
    /// The machines that instances run on.
    Hypervisor,
    /// Load balancers that offer metrics.
    LoadBalancer,
}

/// Credentials for OpenStack. Empty fields are not sent.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct OpenStackLogin {
    /// The user's name.
    pub username: String,
    /// The user's id, in place of a name.
    pub user_id: String,
    /// The user's password.
    pub password: SecretSource,
    /// The project's name.
    pub project_name: String,
    /// The project's id, in place of a name.
    pub project_id: String,
    /// The domain's name.
    pub domain_name: String,
    /// The domain's id, in place of a name.
    pub domain_id: String,
    /// The name of an application credential, which belongs to the user.
    pub credential_name: String,
    /// Its id, in place of a name.
    pub credential_id: String,
    /// Secret of the application credential.
    pub credential_secret: SecretSource,
}

fn text(text: Option<SpannedText>) -> String {
    text.map(|text| text.value).unwrap_or_default()
}

/// Reads a text that may not be missing.
fn required(given: Option<SpannedText>, key: &str, place: &KeyPath, faults: &mut ConfigFaults) -> String {
    let given = text(given);
    if given.is_empty() {
        faults.add(&place.key(key), "is missing");
    }
    given
}

pub(crate) fn gce(
    raw: raw::GceSd,
    place: &KeyPath,
    sources: ValueSources<'_>,
    faults: &mut ConfigFaults,
) -> Option<ListDiscovery> {
    let variable = |name: &str| (sources.variable)(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    let login = match variable("GOOGLE_APPLICATION_CREDENTIALS") {
        Some(file) => GoogleLogin::File(file),
        None => GoogleLogin::Default(
            variable("HOME").map(|home| home.join(".config/gcloud/application_default_credentials.json")),
        ),
    };
    let kind = ListKind::Gce {
        login,
        project: required(raw.project, "project", place, faults),
        zone: required(raw.zone, "zone", place, faults),
        filter: text(raw.filter),
        tag_separator: raw.tag_separator.map_or_else(|| ",".to_owned(), |text| text.value),
    };
    Some(ListDiscovery {
        kind,
        server: server("https://compute.googleapis.com/compute/v1", place, faults)?,
        port: raw.port.unwrap_or(PORT),
        refresh_interval_ms: refresh_interval_ms(raw.refresh_interval.as_ref(), REFRESH_MS, place, faults),
        http: HttpClient::default(),
    })
}

pub(crate) fn azure(
    mut raw: raw::AzureSd,
    place: &KeyPath,
    sources: ValueSources<'_>,
    faults: &mut ConfigFaults,
) -> Option<ListDiscovery> {
    let http = http_client::build(raw.take_http(), place, sources, faults);
    let environment = raw.environment.map_or_else(|| "AZUREPUBLICCLOUD".to_owned(), |text| text.value);
    let known = AZURE_CLOUDS.iter().find(|(name, ..)| environment.eq_ignore_ascii_case(name));
    if known.is_none() {
        let message = format!("there is no cloud configuration matching the name {environment:?}");
        faults.add(&place.key("environment"), message);
    }
    let (_, manager, login_host) = *known?;
    let subscription_id = required(raw.subscription_id, "subscription_id", place, faults);
    let variable = |name: &str| (sources.variable)(name).unwrap_or_default();
    let from_file = || AzureMethod::WorkloadIdentity {
        tenant_id: variable("AZURE_TENANT_ID"),
        client_id: variable("AZURE_CLIENT_ID"),
        token_file: PathBuf::from(variable("AZURE_FEDERATED_TOKEN_FILE")),
    };
    let of_machine =
        |client_id: String| AzureMethod::ManagedIdentity(Some(client_id).filter(|id| !id.is_empty()));
    let tenant_id = text(raw.tenant_id);
    let wanted = raw.authentication_method.map_or_else(|| "OAuth".to_owned(), |text| text.value);
    let method = match wanted.as_str() {
        "OAuth" => {
            if tenant_id.is_empty() {
                faults.add(&place.key("tenant_id"), "is missing");
            }
            let client_id = required(raw.client_id, "client_id", place, faults);
            if text(raw.client_secret.clone()).is_empty() {
                faults.add(&place.key("client_secret"), "is missing");
            }
            let client_secret = secret(raw.client_secret);
            AzureMethod::OAuth { tenant_id: tenant_id.clone(), client_id, client_secret }
        }
        "ManagedIdentity" => of_machine(text(raw.client_id)),
        "WorkloadIdentity" => from_file(),
        // Uses the first credentials that the environment has, in the order of Azure's own library.
        "SDK" if !variable("AZURE_CLIENT_SECRET").is_empty() => AzureMethod::OAuth {
            tenant_id: Some(tenant_id.clone())
                .filter(|id| !id.is_empty())
                .unwrap_or_else(|| variable("AZURE_TENANT_ID")),
            client_id: variable("AZURE_CLIENT_ID"),
            client_secret: SecretSource::Inline(http_client::Secret::new(variable("AZURE_CLIENT_SECRET"))),
        },
        "SDK" if !variable("AZURE_FEDERATED_TOKEN_FILE").is_empty() => from_file(),
        "SDK" => of_machine(variable("AZURE_CLIENT_ID")),
        other => {
            let message = format!(
                "unknown authentication_type {other:?}. Supported types are \"OAuth\", \"ManagedIdentity\", \"SDK\" or \"WorkloadIdentity\""
            );
            faults.add(&place.key("authentication_method"), message);
            return None;
        }
    };
    let refresh_interval = raw.refresh_interval.as_ref();
    Some(ListDiscovery {
        kind: ListKind::Azure(AzureLogin {
            subscription_id,
            tenant_id,
            resource_group: text(raw.resource_group),
            login_host,
            method,
        }),
        server: server(manager, place, faults)?,
        port: raw.port.unwrap_or(PORT),
        refresh_interval_ms: refresh_interval_ms(refresh_interval, AZURE_REFRESH_MS, place, faults),
        http,
    })
}

pub(crate) fn openstack(
    raw: raw::OpenStackSd,
    place: &KeyPath,
    sources: ValueSources<'_>,
    faults: &mut ConfigFaults,
) -> Option<ListDiscovery> {
    let roles = [
        ("instance", OpenStackRole::Instance),
        ("hypervisor", OpenStackRole::Hypervisor),
        ("loadbalancer", OpenStackRole::LoadBalancer),
    ];
    let role = super::sections::role(raw.role, &roles, &place.key("role"), faults);
    let availability = raw.availability.map_or_else(|| "public".to_owned(), |text| text.value);
    if !["public", "internal", "admin"].contains(&availability.as_str()) {
        let message =
            format!("unknown availability {availability}, must be one of admin, internal or public");
        faults.add(&place.key("availability"), message);
    }
    let region = required(raw.region, "region", place, faults);
    let tls = raw::HttpClient { tls_config: raw.tls_config, ..raw::HttpClient::default() };
    let http = http_client::build(tls, place, sources, faults);
    // Without an endpoint Prometheus reads what `openrc` files set.
    let from_environment = text(raw.identity_endpoint.clone()).is_empty();
    let or_variable = |given: Option<SpannedText>, names: &[&str]| {
        let variable = || names.iter().find_map(|name| (sources.variable)(name)).unwrap_or_default();
        if from_environment { variable() } else { text(given) }
    };
    let endpoint = or_variable(raw.identity_endpoint, &["OS_AUTH_URL"]);
    if endpoint.is_empty() {
        // Prometheus starts as well, and finds nothing.
        let place = place.key("identity_endpoint");
        faults.warn(format!("{place}: is missing, and OS_AUTH_URL is not set: no targets are found"));
        return None;
    }
    let source = |text: String| SecretSource::Inline(http_client::Secret::new(text));
    let login = OpenStackLogin {
        username: or_variable(raw.username, &["OS_USERNAME"]),
        user_id: or_variable(raw.userid, &["OS_USERID", "OS_USER_ID"]),
        password: source(or_variable(raw.password, &["OS_PASSWORD"])),
        project_name: or_variable(raw.project_name, &["OS_PROJECT_NAME", "OS_TENANT_NAME"]),
        project_id: or_variable(raw.project_id, &["OS_PROJECT_ID", "OS_TENANT_ID"]),
        domain_name: or_variable(raw.domain_name, &["OS_DOMAIN_NAME", "OS_USER_DOMAIN_NAME"]),
        domain_id: or_variable(raw.domain_id, &["OS_DOMAIN_ID", "OS_USER_DOMAIN_ID"]),
        credential_name: or_variable(raw.application_credential_name, &["OS_APPLICATION_CREDENTIAL_NAME"]),
        credential_id: or_variable(raw.application_credential_id, &["OS_APPLICATION_CREDENTIAL_ID"]),
        credential_secret: source(or_variable(
            raw.application_credential_secret,
            &["OS_APPLICATION_CREDENTIAL_SECRET"],
        )),
    };
    Some(ListDiscovery {
        server: server(&endpoint, &place.key("identity_endpoint"), faults)?,
        kind: ListKind::OpenStack {
            role: role?,
            region,
            availability,
            all_tenants: raw.all_tenants.unwrap_or(false),
            login: Box::new(login),
        },
        port: raw.port.unwrap_or(PORT),
        refresh_interval_ms: refresh_interval_ms(raw.refresh_interval.as_ref(), REFRESH_MS, place, faults),
        http,
    })
}

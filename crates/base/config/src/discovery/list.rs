//! Servers that list targets in a form of their own: container engines, schedulers and clouds.
//!
//! They differ in a few keys, which are in [`ListKind`]. `sections` reads what they have in common.

mod clouds;
mod sections;

pub use self::clouds::{AzureLogin, AzureMethod, GoogleLogin, OpenStackLogin, OpenStackRole};
pub(super) use self::clouds::{azure, gce, openstack};
pub(super) use self::sections::{
    digitalocean, docker, dockerswarm, eureka, hetzner, kuma, linode, marathon, nomad,
};
use crate::http_client::HttpClient;
use crate::http_url::HttpUrl;

/// A server that lists targets.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ListDiscovery {
    /// The kind of server, with its own settings.
    pub kind: ListKind,
    /// URL of the server; the path has no trailing slash.
    pub server: HttpUrl,
    /// The port of targets for which the server reports none.
    pub port: u16,
    /// Time between two refreshes, ms.
    pub refresh_interval_ms: u64,
    /// Settings of the HTTP client.
    pub http: HttpClient,
}

/// Kind of server, with its own settings.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum ListKind {
    /// A Docker engine, with its containers.
    Docker {
        /// Docker's own conditions on containers.
        filters: Vec<ListFilter>,
        /// The address of containers without a network of their own.
        host_networking_host: String,
        /// Whether a container in several networks is a target in the first alone.
        only_first_network: bool,
    },
    /// A Docker Swarm.
    DockerSwarm {
        /// Kind of objects that become targets.
        role: SwarmRole,
        /// Docker's own conditions on these.
        filters: Vec<ListFilter>,
    },
    /// Nomad, with its services.
    Nomad {
        /// Nomad namespace to search.
        namespace: String,
        /// Sent with each request; Nomad's own default is `global`.
        region: String,
        /// Whether any server may answer.
        allow_stale: bool,
        /// The separator around each tag in the label of tags.
        tag_separator: String,
    },
    /// Eureka, with its applications.
    Eureka,
    /// Linode, with its instances.
    Linode {
        /// The region, empty for all.
        region: String,
        /// The separator around each item in labels that hold lists.
        tag_separator: String,
    },
    /// DigitalOcean, with its droplets.
    DigitalOceanDroplets,
    /// DigitalOcean's managed databases.
    DigitalOceanDatabases,
    /// Hetzner's cloud, with its servers.
    HetznerCloud {
        /// Which servers, empty for all.
        label_selector: String,
    },
    /// Hetzner's dedicated servers.
    HetznerRobot,
    /// Marathon, with the tasks of its applications.
    Marathon {
        /// Further servers with the same data.
        others: Vec<HttpUrl>,
    },
    /// The control plane of a Kuma mesh.
    Kuma {
        /// The client id of this process; its host name by default.
        client_id: Option<String>,
        /// How long the control plane may wait for changes before it answers.
        fetch_timeout_ms: u64,
    },
    /// Google's compute engine, with the instances of a zone.
    Gce {
        /// Id of the project.
        project: String,
        /// Zone of the instances.
        zone: String,
        /// Google's own condition on instances, empty for none.
        filter: String,
        /// The separator around each tag in the label of tags.
        tag_separator: String,
        /// Credentials for Google's API.
        login: GoogleLogin,
    },
    /// Azure, with its virtual machines.
    Azure(AzureLogin),
    /// Cloud based on OpenStack.
    OpenStack {
        /// Kind of objects that become targets.
        role: OpenStackRole,
        /// Region whose endpoints are used.
        region: String,
        /// Which of the endpoints are asked: `public`, `internal` or `admin`.
        availability: String,
        /// Whether the instances of all projects are listed.
        all_tenants: bool,
        /// Credentials for Keystone.
        login: Box<OpenStackLogin>,
    },
}

/// A condition in the server's own syntax.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ListFilter {
    /// Attribute to filter by.
    pub name: String,
    /// The attribute must have one of these values.
    pub values: Vec<String>,
}

/// Kind of Swarm objects that become targets.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum SwarmRole {
    /// Services: their virtual addresses.
    Services,
    /// Tasks: the containers of services.
    Tasks,
    /// Nodes of the swarm.
    Nodes,
}

impl ListKind {
    /// Returns the name of the mechanism, as in the key of its section.
    pub fn mechanism(&self) -> &'static str {
        match self {
            Self::Docker { .. } => "docker",
            Self::DockerSwarm { .. } => "dockerswarm",
            Self::Nomad { .. } => "nomad",
            Self::Eureka => "eureka",
            Self::Linode { .. } => "linode",
            Self::DigitalOceanDroplets | Self::DigitalOceanDatabases => "digitalocean",
            Self::HetznerCloud { .. } | Self::HetznerRobot => "hetzner",
            Self::Marathon { .. } => "marathon",
            Self::Kuma { .. } => "kuma",
            Self::Gce { .. } => "gce",
            Self::Azure(_) => "azure",
            Self::OpenStack { .. } => "openstack",
        }
    }
}

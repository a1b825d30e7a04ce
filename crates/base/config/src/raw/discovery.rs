//! The sections `*_sd_configs` that are supported.

use std::collections::BTreeMap;

use super::{
    AzureSd, DigitalOceanSd, DockerSd, DockerSwarmSd, EurekaSd, Filter, GceSd, HetznerSd, KumaSd, LinodeSd,
    MarathonSd, NomadSd, OpenStackSd, section,
};
use crate::check::SpannedText;

/// All discovery keys of a section.
#[derive(Debug, Default)]
pub(crate) struct RawDiscoveries {
    pub(crate) file_sd_configs: Option<Vec<Option<FileSd>>>,
    pub(crate) http_sd_configs: Option<Vec<Option<HttpSd>>>,
    pub(crate) dns_sd_configs: Option<Vec<Option<DnsSd>>>,
    pub(crate) kubernetes_sd_configs: Option<Vec<Option<KubernetesSd>>>,
    pub(crate) consul_sd_configs: Option<Vec<Option<ConsulSd>>>,
    pub(crate) ec2_sd_configs: Option<Vec<Option<Ec2Sd>>>,
    pub(crate) azure_sd_configs: Option<Vec<Option<AzureSd>>>,
    pub(crate) digitalocean_sd_configs: Option<Vec<Option<DigitalOceanSd>>>,
    pub(crate) docker_sd_configs: Option<Vec<Option<DockerSd>>>,
    pub(crate) dockerswarm_sd_configs: Option<Vec<Option<DockerSwarmSd>>>,
    pub(crate) eureka_sd_configs: Option<Vec<Option<EurekaSd>>>,
    pub(crate) gce_sd_configs: Option<Vec<Option<GceSd>>>,
    pub(crate) hetzner_sd_configs: Option<Vec<Option<HetznerSd>>>,
    pub(crate) kuma_sd_configs: Option<Vec<Option<KumaSd>>>,
    pub(crate) linode_sd_configs: Option<Vec<Option<LinodeSd>>>,
    pub(crate) marathon_sd_configs: Option<Vec<Option<MarathonSd>>>,
    pub(crate) nomad_sd_configs: Option<Vec<Option<NomadSd>>>,
    pub(crate) openstack_sd_configs: Option<Vec<Option<OpenStackSd>>>,
}

section! {
    /// One of `file_sd_configs`.
    FileSd {
        read { files: Vec<SpannedText>, refresh_interval: SpannedText, }
        unsupported { }
        ignored { }
    }
}

section! {
    /// One of `http_sd_configs`.
    HttpSd {
        read, with an http client { url: SpannedText, refresh_interval: SpannedText, }
        unsupported { }
        ignored { }
    }
}

section! {
    /// One of `dns_sd_configs`.
    DnsSd {
        read { names: Vec<SpannedText>, refresh_interval: SpannedText, r#type: SpannedText, port: u16, }
        unsupported { }
        ignored { }
    }
}

section! {
    /// One of `kubernetes_sd_configs`.
    KubernetesSd {
        read, with an http client {
            api_server: SpannedText,
            role: SpannedText,
            kubeconfig_file: SpannedText,
            namespaces: Namespaces,
            selectors: Vec<Option<Selector>>,
            attach_metadata: AttachMetadata,
        }
        unsupported { }
        ignored { }
    }
}

section! {
    /// Keys of `namespaces`.
    Namespaces {
        own_namespace: bool,
        names: Vec<SpannedText>,
    }
}

section! {
    /// One of `selectors`.
    Selector {
        role: SpannedText,
        label: SpannedText,
        field: SpannedText,
    }
}

section! {
    /// Keys of `attach_metadata`.
    AttachMetadata {
        node: bool,
        namespace: bool,
        deployment: bool,
        job: bool,
        cronjob: bool,
    }
}

section! {
    /// One of `consul_sd_configs`.
    ConsulSd {
        read, with an http client {
            server: SpannedText,
            path_prefix: SpannedText,
            token: SpannedText,
            datacenter: SpannedText,
            namespace: SpannedText,
            partition: SpannedText,
            tag_separator: SpannedText,
            scheme: SpannedText,
            username: SpannedText,
            password: SpannedText,
            allow_stale: bool,
            refresh_interval: SpannedText,
            services: Vec<SpannedText>,
            tags: Vec<SpannedText>,
            node_meta: BTreeMap<String, SpannedText>,
            filter: SpannedText,
            health_filter: SpannedText,
        }
        unsupported { }
        ignored { }
    }
}

section! {
    /// One of `ec2_sd_configs`.
    Ec2Sd {
        read, with an http client {
            endpoint: SpannedText,
            region: SpannedText,
            access_key: SpannedText,
            secret_key: SpannedText,
            profile: SpannedText,
            role_arn: SpannedText,
            external_id: SpannedText,
            refresh_interval: SpannedText,
            port: u16,
            filters: Vec<Option<Filter>>,
        }
        unsupported { }
        ignored { }
    }
}

//! The sections `*_sd_configs` of servers that list targets in a form of their own.

use super::section;
use crate::check::SpannedText;

section! {
    /// One of `filters`, of EC2 and Docker.
    Filter { name: SpannedText, values: Vec<SpannedText>, }
}

section! {
    /// One of `docker_sd_configs`.
    DockerSd {
        read, with an http client {
            host: SpannedText,
            port: u16,
            filters: Vec<Option<Filter>>,
            host_networking_host: SpannedText,
            match_first_network: bool,
            refresh_interval: SpannedText,
        }
        unsupported { }
        ignored { }
    }
}

section! {
    /// One of `dockerswarm_sd_configs`.
    DockerSwarmSd {
        read, with an http client {
            host: SpannedText,
            role: SpannedText,
            port: u16,
            filters: Vec<Option<Filter>>,
            refresh_interval: SpannedText,
        }
        unsupported { }
        ignored { }
    }
}

section! {
    /// One of `nomad_sd_configs`.
    NomadSd {
        read, with an http client {
            server: SpannedText,
            region: SpannedText,
            namespace: SpannedText,
            allow_stale: bool,
            tag_separator: SpannedText,
            refresh_interval: SpannedText,
        }
        unsupported { }
        ignored { }
    }
}

section! {
    /// One of `eureka_sd_configs`.
    EurekaSd {
        read, with an http client { server: SpannedText, refresh_interval: SpannedText, }
        unsupported { }
        ignored { }
    }
}

section! {
    /// One of `linode_sd_configs`.
    LinodeSd {
        read, with an http client { port: u16, region: SpannedText, tag_separator: SpannedText, refresh_interval: SpannedText, }
        unsupported { }
        ignored { }
    }
}

section! {
    /// One of `digitalocean_sd_configs`.
    DigitalOceanSd {
        read, with an http client { port: u16, role: SpannedText, refresh_interval: SpannedText, }
        unsupported { }
        ignored { }
    }
}

section! {
    /// One of `hetzner_sd_configs`.
    HetznerSd {
        read, with an http client { port: u16, role: SpannedText, label_selector: SpannedText, refresh_interval: SpannedText, }
        unsupported { }
        ignored { }
    }
}

section! {
    /// One of `marathon_sd_configs`.
    MarathonSd {
        read, with an http client {
            servers: Vec<SpannedText>,
            auth_token: SpannedText,
            auth_token_file: SpannedText,
            refresh_interval: SpannedText,
        }
        unsupported { }
        ignored { }
    }
}

section! {
    /// One of `kuma_sd_configs`.
    KumaSd {
        read, with an http client {
            server: SpannedText,
            client_id: SpannedText,
            fetch_timeout: SpannedText,
            refresh_interval: SpannedText,
        }
        unsupported { }
        ignored { }
    }
}

section! {
    /// One of `gce_sd_configs`.
    GceSd {
        project: SpannedText,
        zone: SpannedText,
        filter: SpannedText,
        port: u16,
        tag_separator: SpannedText,
        refresh_interval: SpannedText,
    }
}

section! {
    /// One of `azure_sd_configs`.
    AzureSd {
        read, with an http client {
            environment: SpannedText,
            authentication_method: SpannedText,
            subscription_id: SpannedText,
            tenant_id: SpannedText,
            client_id: SpannedText,
            client_secret: SpannedText,
            resource_group: SpannedText,
            port: u16,
            refresh_interval: SpannedText,
        }
        unsupported { }
        ignored { }
    }
}

section! {
    /// One of `openstack_sd_configs`.
    OpenStackSd {
        identity_endpoint: SpannedText,
        username: SpannedText,
        userid: SpannedText,
        password: SpannedText,
        project_name: SpannedText,
        project_id: SpannedText,
        domain_name: SpannedText,
        domain_id: SpannedText,
        application_credential_name: SpannedText,
        application_credential_id: SpannedText,
        application_credential_secret: SpannedText,
        role: SpannedText,
        region: SpannedText,
        port: u16,
        all_tenants: bool,
        tls_config: super::TlsConfig,
        availability: SpannedText,
        refresh_interval: SpannedText,
    }
}

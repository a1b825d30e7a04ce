//! The file as serde reads it: every key of Prometheus 3.16, nothing checked beyond its type.
//!
//! A section lists three sorts of keys: those that are read, those that are not supported yet, and those without effect.
//! What sections share is added by the macro that defines them. `value` reads values, and `slot` sections.

mod alerting;
mod alertmanager;
mod discovery;
mod http_client;
mod lists;
pub(crate) mod norn;
mod opaque;
mod otlp;
mod receivers;
mod remote_read;
mod remote_write;
mod rule_tests;
mod rules;
mod scrape;
mod slot;
mod storage;
#[cfg(test)]
mod tests;
mod tracing;
mod value;
mod web;

pub(crate) use alerting::{Alerting, Alertmanagers};
pub(crate) use alertmanager::{
    AlertRoute, AlertmanagerFile, AlertmanagerGlobal, AlertmanagerPart, HttpConfig, InhibitRule,
    NamedIntervals, TimeInterval, TimesOfDay,
};
pub(crate) use discovery::{ConsulSd, DnsSd, Ec2Sd, FileSd, HttpSd, KubernetesSd, RawDiscoveries, Selector};
pub(crate) use http_client::{
    Authorization, BasicAuth, HttpClient, HttpHeader, Oauth2, RawProxy, Sigv4, TlsConfig,
};
pub(crate) use lists::{
    AzureSd, DigitalOceanSd, DockerSd, DockerSwarmSd, EurekaSd, Filter, GceSd, HetznerSd, KumaSd, LinodeSd,
    MarathonSd, NomadSd, OpenStackSd,
};
pub(crate) use norn::{
    Cluster, Gateway, GlobalQueries, ListenerTls, Node, Norn, NornStorage, Objstore, Operator, RemoteCluster,
    SeriesLimits, ServerTls, ThanosSource,
};
pub(crate) use opaque::OpaqueValue;
pub(crate) use otlp::Otlp;
pub(crate) use receivers::{
    DiscordReceiver, EmailReceiver, EmailThreading, OpsgenieReceiver, OpsgenieResponder, PagerdutyImage,
    PagerdutyLink, PagerdutyReceiver, Receiver, SlackAction, SlackField, SlackReceiver, SnsReceiver,
    TeamsReceiver, TelegramReceiver, WebhookReceiver,
};
pub(crate) use remote_read::RemoteRead;
pub(crate) use remote_write::{Queue, RemoteWrite};
pub(crate) use rule_tests::{AlertCase, QueryCase, RuleTest, RuleTestFile};
pub(crate) use rules::{Group, Rule, RuleFile};
pub(crate) use scrape::{Relabel, Scrape, StaticGroup};
pub(crate) use storage::Storage;
pub(crate) use tracing::Tracing;
pub(crate) use value::{YamlValue, name_of};
pub(crate) use web::{RateLimit, TlsServer, WebFile};

use crate::check::SpannedText;
use crate::labels::RawLabels;

/// Defines a section: a struct that refuses unknown keys, and `report`, which notes the keys it does not support.
///
/// `read, with ...` and `unsupported, with ...` add the keys that several sections have.
macro_rules! section {
    (
        $(#[$doc:meta])* $name:ident {
            read, with all discoveries, an http client $(and the $limits:tt of a scrape)? { $($read:tt)* }
            $($rest:tt)*
        }
    ) => {
        crate::raw::section! {
            $(#[$doc])* $name {
                read, with an http client $(and the $limits of a scrape)? {
                    $($read)*
                    static_configs: Vec<Option<crate::raw::StaticGroup>>,
                    file_sd_configs: Vec<Option<crate::raw::FileSd>>,
                    http_sd_configs: Vec<Option<crate::raw::HttpSd>>,
                    dns_sd_configs: Vec<Option<crate::raw::DnsSd>>,
                    kubernetes_sd_configs: Vec<Option<crate::raw::KubernetesSd>>,
                    consul_sd_configs: Vec<Option<crate::raw::ConsulSd>>,
                    ec2_sd_configs: Vec<Option<crate::raw::Ec2Sd>>,
                    azure_sd_configs: Vec<Option<crate::raw::AzureSd>>,
                    digitalocean_sd_configs: Vec<Option<crate::raw::DigitalOceanSd>>,
                    docker_sd_configs: Vec<Option<crate::raw::DockerSd>>,
                    dockerswarm_sd_configs: Vec<Option<crate::raw::DockerSwarmSd>>,
                    eureka_sd_configs: Vec<Option<crate::raw::EurekaSd>>,
                    gce_sd_configs: Vec<Option<crate::raw::GceSd>>,
                    hetzner_sd_configs: Vec<Option<crate::raw::HetznerSd>>,
                    kuma_sd_configs: Vec<Option<crate::raw::KumaSd>>,
                    linode_sd_configs: Vec<Option<crate::raw::LinodeSd>>,
                    marathon_sd_configs: Vec<Option<crate::raw::MarathonSd>>,
                    nomad_sd_configs: Vec<Option<crate::raw::NomadSd>>,
                    openstack_sd_configs: Vec<Option<crate::raw::OpenStackSd>>,
                }
                $($rest)*
            }
        }

        impl $name {
            /// Extracts the service discovery keys.
            pub(crate) fn take_discoveries(&mut self) -> crate::raw::RawDiscoveries {
                crate::raw::RawDiscoveries {
                    file_sd_configs: self.file_sd_configs.take(),
                    http_sd_configs: self.http_sd_configs.take(),
                    dns_sd_configs: self.dns_sd_configs.take(),
                    kubernetes_sd_configs: self.kubernetes_sd_configs.take(),
                    consul_sd_configs: self.consul_sd_configs.take(),
                    ec2_sd_configs: self.ec2_sd_configs.take(),
                    azure_sd_configs: self.azure_sd_configs.take(),
                    digitalocean_sd_configs: self.digitalocean_sd_configs.take(),
                    docker_sd_configs: self.docker_sd_configs.take(),
                    dockerswarm_sd_configs: self.dockerswarm_sd_configs.take(),
                    eureka_sd_configs: self.eureka_sd_configs.take(),
                    gce_sd_configs: self.gce_sd_configs.take(),
                    hetzner_sd_configs: self.hetzner_sd_configs.take(),
                    kuma_sd_configs: self.kuma_sd_configs.take(),
                    linode_sd_configs: self.linode_sd_configs.take(),
                    marathon_sd_configs: self.marathon_sd_configs.take(),
                    nomad_sd_configs: self.nomad_sd_configs.take(),
                    openstack_sd_configs: self.openstack_sd_configs.take(),
                }
            }
        }
    };
    (
        $(#[$doc:meta])* $name:ident {
            read, with an http client $(and the $limits:tt of a scrape)? { $($read:tt)* }
            $($rest:tt)*
        }
    ) => {
        crate::raw::section! {
            $(#[$doc])* $name {
                read $(, with the $limits of a scrape)? {
                    $($read)*
                    basic_auth: crate::raw::BasicAuth,
                    authorization: crate::raw::Authorization,
                    bearer_token: crate::check::SpannedText,
                    bearer_token_file: crate::check::SpannedText,
                    oauth2: crate::raw::Oauth2,
                    tls_config: crate::raw::TlsConfig,
                    follow_redirects: bool,
                    enable_http2: bool,
                    proxy_url: crate::check::SpannedText,
                    no_proxy: crate::check::SpannedText,
                    proxy_from_environment: bool,
                    proxy_connect_header: std::collections::BTreeMap<String, Vec<crate::check::SpannedText>>,
                    http_headers: std::collections::BTreeMap<String, crate::raw::HttpHeader>,
                }
                $($rest)*
            }
        }

        impl $name {
            /// Extracts the HTTP client keys.
            pub(crate) fn take_http(&mut self) -> crate::raw::HttpClient {
                // HTTP/1.1 is always used: a configuration that allows HTTP/2 allows it as well.
                let _ = self.enable_http2.take();
                crate::raw::HttpClient {
                    basic_auth: self.basic_auth.take(),
                    authorization: self.authorization.take(),
                    bearer_token: self.bearer_token.take(),
                    bearer_token_file: self.bearer_token_file.take(),
                    oauth2: self.oauth2.take(),
                    tls_config: self.tls_config.take(),
                    follow_redirects: self.follow_redirects.take(),
                    proxy: crate::raw::RawProxy {
                        url: self.proxy_url.take(),
                        no_proxy: self.no_proxy.take(),
                        from_environment: self.proxy_from_environment.take(),
                        connect_header: self.proxy_connect_header.take(),
                    },
                    http_headers: self.http_headers.take(),
                }
            }
        }
    };
    (
        $(#[$doc:meta])* $name:ident {
            read, with the limits of a scrape { $($read:tt)* }
            $($rest:tt)*
        }
    ) => {
        crate::raw::section! {
            $(#[$doc])* $name {
                read {
                    $($read)*
                    body_size_limit: crate::check::SpannedText,
                    sample_limit: u64,
                    label_limit: u64,
                    label_name_length_limit: u64,
                    label_value_length_limit: u64,
                    target_limit: u64,
                    keep_dropped_targets: u64,
                    metric_name_validation_scheme: crate::check::SpannedText,
                    metric_name_escaping_scheme: crate::check::SpannedText,
                    extra_scrape_metrics: Option<bool>,
                    scrape_native_histograms: Option<bool>,
                    always_scrape_classic_histograms: Option<bool>,
                    convert_classic_histograms_to_nhcb: Option<bool>,
                }
                $($rest)*
            }
        }
    };
    (
        $(#[$doc:meta])* $name:ident {
            read { $($read:tt)* }
            unsupported, with the discoveries of others { $($unsupported:tt)* }
            $($rest:tt)*
        }
    ) => {
        crate::raw::section! {
            $(#[$doc])* $name {
                read { $($read)* }
                unsupported {
                    $($unsupported)*
                    aws_sd_configs, ionos_sd_configs, lightsail_sd_configs, nerve_sd_configs, oci_sd_configs,
                    outscale_sd_configs, ovhcloud_sd_configs, puppetdb_sd_configs, scaleway_sd_configs,
                    serverset_sd_configs, stackit_sd_configs, triton_sd_configs, uyuni_sd_configs,
                    vultr_sd_configs,
                }
                $($rest)*
            }
        }
    };
    (
        $(#[$doc:meta])* $name:ident {
            read { $($field:ident: $type:ty,)* }
            unsupported { $($unsupported:ident,)* }
            ignored { $($ignored:ident,)* }
        }
    ) => {
        $(#[$doc])*
        #[derive(Debug, Default)]
        pub(crate) struct $name {
            $(pub(crate) $field: Option<$type>,)*
            $($unsupported: Option<serde_saphyr::Spanned<crate::raw::OpaqueValue>>,)*
            $($ignored: Option<serde_saphyr::Spanned<crate::raw::OpaqueValue>>,)*
            /// Unknown keys, kept to be reported.
            unknown: Vec<crate::check::SpannedText>,
        }

        impl $name {
            /// The keys, some with `r#` before them.
            pub(crate) const KEYS: &'static [&'static str] =
                &[$(stringify!($field),)* $(stringify!($unsupported),)* $(stringify!($ignored),)*];

            /// Notes the given keys that are unknown, not supported yet, or without effect.
            pub(crate) fn report(&self, place: &crate::check::KeyPath, faults: &mut crate::check::ConfigFaults) {
                for key in &self.unknown {
                    faults.unknown(place, key, Self::KEYS);
                }
                $(faults.unsupported(place, stringify!($unsupported), self.$unsupported.as_ref());)*
                $(faults.ignored(place, stringify!($ignored), self.$ignored.as_ref());)*
            }
        }

        impl crate::raw::slot::RawSection for $name {
            fn slot(&mut self, key: &str) -> Option<crate::raw::slot::YamlSlot<'_>> {
                $(if key == crate::raw::value::name_of(stringify!($field)) {
                    return Some(crate::raw::slot::YamlField::slot(&mut self.$field));
                })*
                $(if key == stringify!($unsupported) {
                    return Some(crate::raw::slot::YamlField::slot(&mut self.$unsupported));
                })*
                $(if key == stringify!($ignored) {
                    return Some(crate::raw::slot::YamlField::slot(&mut self.$ignored));
                })*
                None
            }

            fn keep_unknown(&mut self, key: crate::check::SpannedText) {
                self.unknown.push(key);
            }
        }

        impl<'de> serde::Deserialize<'de> for $name {
            fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                let mut section = Self::default();
                crate::raw::slot::fill(&mut section, deserializer).map(|()| section)
            }
        }

        impl crate::raw::slot::YamlField for $name {
            fn slot(value: &mut Option<Self>) -> crate::raw::slot::YamlSlot<'_> {
                crate::raw::slot::YamlSlot::Section(value)
            }

            #[cfg(test)]
            fn keys(place: &str) -> Vec<String> {
                let key = |name| format!("{place}.{}", crate::raw::value::name_of(name));
                let below: Vec<Vec<String>> =
                    vec![$(<$type as crate::raw::slot::YamlField>::keys(&key(stringify!($field))),)*];
                below.concat()
            }
        }
    };
    // A section of which all keys are read.
    ($(#[$doc:meta])* $name:ident { $($field:ident: $type:ty,)* }) => {
        crate::raw::section! { $(#[$doc])* $name { read { $($field: $type,)* } unsupported { } ignored { } } }
    };
}
pub(crate) use section;

section! {
    /// The whole file.
    File {
        read {
            global: Global,
            rule_files: Vec<SpannedText>,
            scrape_configs: Vec<Option<Scrape>>,
            scrape_config_files: Vec<SpannedText>,
            alerting: Alerting,
            storage: Storage,
            remote_write: Vec<Option<RemoteWrite>>,
            remote_read: Vec<Option<RemoteRead>>,
            tracing: Tracing,
            otlp: Otlp,
            runtime: Runtime,
            norn: Norn,
        }
        unsupported { }
        ignored { }
    }
}

section! {
    /// Keys of `runtime`.
    Runtime {
        read { log_level: SpannedText, }
        unsupported { }
        ignored { gogc, }
    }
}

section! {
    /// Keys of `global`.
    Global {
        read, with the limits of a scrape {
            scrape_interval: SpannedText,
            scrape_timeout: SpannedText,
            scrape_protocols: Vec<SpannedText>,
            evaluation_interval: SpannedText,
            rule_query_offset: SpannedText,
            scrape_failure_log_file: SpannedText,
            query_log_file: SpannedText,
            external_labels: RawLabels,
            query_max_series: u64,
            query_max_samples_read: u64,
            query_max_duration: SpannedText,
        }
        unsupported { }
        ignored { }
    }
}

section! {
    /// A file that `scrape_config_files` names.
    ScrapeFile { scrape_configs: Vec<Option<Scrape>>, }
}

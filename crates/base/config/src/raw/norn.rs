//! Norn's own section.

use std::collections::BTreeMap;

use serde_saphyr::Spanned;

use super::section;
use crate::check::SpannedText;
use crate::labels::RawLabels;
use crate::objstore::StoreSettings;
use crate::operator::{ExcludedResource, LabelSelector};

section! {
    /// Keys of `norn`.
    Norn {
        cluster: Cluster,
        node: Node,
        storage: NornStorage,
        objstore: Objstore,
        objstore_file: SpannedText,
        gateway: Gateway,
        operator: Operator,
        alertmanager: NornAlertmanager,
        global: GlobalQueries,
        limits: SeriesLimits,
        ha_pairs: HaPairs,
        rules: NornRules,
    }
}

section! {
    /// Keys of `norn.ha_pairs`.
    HaPairs { pair_labels: Vec<SpannedText>, replica_label: SpannedText, }
}

section! {
    /// Keys of `norn.rules`.
    NornRules { scope: SpannedText, partial_response_strategy: SpannedText, }
}

section! {
    /// Keys of `norn.global`.
    GlobalQueries {
        listen_address: SpannedText,
        tls: ListenerTls,
        allow_unauthenticated: bool,
        clusters: Vec<Option<RemoteCluster>>,
        cluster_files: Vec<SpannedText>,
        thanos: Vec<Option<ThanosSource>>,
        since: SpannedText,
    }
}

section! {
    /// One of `norn.global.clusters`, and of the files beside them.
    RemoteCluster {
        name: SpannedText,
        addresses: Vec<SpannedText>,
        tls: ServerTls,
        external_labels: RawLabels,
        since: SpannedText,
        mirror_of: SpannedText,
    }
}

section! {
    /// Keys below `norn.global.tls`.
    ListenerTls { cert_file: SpannedText, key_file: SpannedText, client_ca_file: SpannedText, }
}

section! {
    /// `tls` of an entry of `norn.global.clusters` or `norn.global.thanos`.
    ServerTls { ca_file: SpannedText, cert_file: SpannedText, key_file: SpannedText, server_name: SpannedText, }
}

section! {
    /// One of `norn.global.thanos`.
    ThanosSource {
        name: SpannedText,
        addresses: Vec<SpannedText>,
        tls: ServerTls,
        replica_labels: Vec<SpannedText>,
        dedup: SpannedText,
    }
}

section! {
    /// Keys of `norn.cluster`.
    Cluster {
        name: SpannedText,
        shards: Spanned<Option<u32>>,
        ingesters: Vec<Option<Ingester>>,
        replace_after: SpannedText,
        raise_level_after: SpannedText,
        split_series: Spanned<Option<u64>>,
        forget_former_labels: bool,
        key_file: SpannedText,
        tls: ClusterTls,
    }
}

section! {
    /// Keys of `norn.cluster.tls`.
    ClusterTls { cert_file: SpannedText, key_file: SpannedText, ca_file: SpannedText, optional: bool, }
}

section! {
    /// One of `norn.cluster.ingesters`.
    Ingester { name: SpannedText, address: SpannedText, }
}

section! {
    /// Keys of `norn.node`.
    Node {
        name: SpannedText,
        zone: SpannedText,
        grpc_listen_address: SpannedText,
        http_listen_address: SpannedText,
        otlp_listen_address: SpannedText,
        advertise_address: SpannedText,
        drain_on_stop: SpannedText,
    }
}

section! {
    /// Keys of `norn.storage`.
    NornStorage {
        path: SpannedText,
        block_duration: SpannedText,
        log_shipping_interval: SpannedText,
        read_only_bucket: bool,
        out_of_order_time_window: SpannedText,
        retention_time: SpannedText,
        retention_5m: SpannedText,
        retention_1h: SpannedText,
        downsample_5m_after: SpannedText,
        downsample_1h_after: SpannedText,
        retention_size: SpannedText,
        undo_window: SpannedText,
        scrub_interval: SpannedText,
        heads_memory: SpannedText,
    }
}

section! {
    /// `norn.objstore`, as Thanos writes it.
    Objstore { r#type: SpannedText, config: StoreSettings, prefix: SpannedText, }
}

section! {
    /// Keys of `norn.gateway`.
    Gateway {
        cache_path: SpannedText,
        cache_size: SpannedText,
        cache_memory: SpannedText,
        index_memory: SpannedText,
        replication_factor: Spanned<Option<u32>>,
    }
}

section! {
    /// Keys of `norn.limits`.
    SeriesLimits {
        label: SpannedText,
        series: u64,
        series_total: u64,
        overrides: BTreeMap<String, u64>,
    }
}

section! {
    /// Keys of `norn.alertmanager`.
    NornAlertmanager { config_file: SpannedText, }
}

section! {
    /// Keys of `norn.operator`.
    Operator {
        read, with an http client {
            api_server: SpannedText,
            kubeconfig_file: SpannedText,
            namespace: SpannedText,
            service_monitor_selector: LabelSelector,
            service_monitor_namespace_selector: LabelSelector,
            pod_monitor_selector: LabelSelector,
            pod_monitor_namespace_selector: LabelSelector,
            probe_selector: LabelSelector,
            probe_namespace_selector: LabelSelector,
            scrape_config_selector: LabelSelector,
            scrape_config_namespace_selector: LabelSelector,
            rule_selector: LabelSelector,
            rule_namespace_selector: LabelSelector,
            alertmanager_config_selector: LabelSelector,
            alertmanager_config_namespace_selector: LabelSelector,
            alertmanager_config_matcher_strategy: SpannedText,
            service_discovery_role: SpannedText,
            enforced_namespace_label: SpannedText,
            enforced_sample_limit: u64,
            enforced_target_limit: u64,
            excluded_from_enforcement: Vec<ExcludedResource>,
            file_namespaces: Vec<SpannedText>,
        }
        unsupported { }
        ignored { }
    }
}

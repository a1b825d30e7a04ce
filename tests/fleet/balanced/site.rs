//! One small cluster behind its load balancer: an ingester, a gateway without a cache, and two queriers.

use std::fs;
use std::path::{Path, PathBuf};

use serde_json::{Value, json};

use super::proxy::Proxy;
use crate::configuration::bucket_file;
use crate::fault::Site;
use crate::harness::{NetworkRelay, NornProcess, free_ports};
use crate::history::History;

/// All processes end when it is dropped.
pub(super) struct BalancedSite {
    pub(super) site: Site,
    pub(super) proxy: Proxy,
    pub(super) queriers: Vec<NornProcess>,
    /// They stand for two servers of the bucket.
    pub(super) bucket_links: [NetworkRelay; 2],
    dir: PathBuf,
    querier_files: Vec<Value>,
    /// The ingester and the gateway.
    storage: [NornProcess; 2],
}

impl BalancedSite {
    /// Returns once the older part of the history is in the bucket.
    pub(super) async fn start(dir: &Path, site: Site, bucket: &str, history: History) -> Self {
        let bucket_links = [NetworkRelay::start(bucket).await, NetworkRelay::start(bucket).await];
        let served = [local_address(), local_address()];
        let proxy =
            Proxy::start(dir, site, &served, &bucket_links.each_ref().map(|link| link.address.clone())).await;
        let ingester_address = local_address();
        let cluster = json!({"name": site.name(), "shards": 1, "ingesters": [{"name": format!("{site}-ingester"), "address": ingester_address}]});
        let mut files = ["ingester", "gateway", "querier-0", "querier-1"].map(|name| {
            let name = format!("{site}-{name}");
            json!({"global": {"external_labels": {"cluster": site.name()}}, "norn": {
                "cluster": cluster,
                "node": {"name": name, "http_listen_address": local_address(), "grpc_listen_address": local_address()},
                "storage": {"path": dir.join(&name)},
                "objstore": bucket_file(site, &proxy.bucket),
            }})
        });
        let [ingester, gateway, querier_files @ ..] = &mut files;
        ingester["norn"]["node"]["grpc_listen_address"] = json!(ingester_address);
        ingester["norn"]["node"]["otlp_listen_address"] = json!(local_address());
        gateway["norn"]["gateway"] = json!({"cache_size": "1B", "cache_memory": "1B"});
        for (file, address) in querier_files.iter_mut().zip(served) {
            file["norn"]["global"] = json!({"listen_address": address});
        }
        let mut storage = [start_member(dir, "ingester", ingester), start_member(dir, "gateway", gateway)];
        let mut queriers: Vec<_> =
            querier_files.iter().map(|file| start_member(dir, "querier", file)).collect();
        for process in storage.iter_mut().chain(&mut queriers) {
            process.ready().await;
        }
        history.write_to(site, &storage[0].address, 0).await;
        history.wait_until_published(&queriers[0].api()).await;
        let querier_files = querier_files.to_vec();
        Self { site, proxy, queriers, bucket_links, dir: dir.to_owned(), querier_files, storage }
    }

    /// Returns how often the gateway has read from the bucket.
    pub(super) async fn bucket_reads(&self) -> u64 {
        self.storage[1].api().own_metric("norn_gateway_store_reads_total{result=\"ok\"}").await
    }

    /// Waits for a querier to end, starts it again, and returns once the balancer sends it reads, as a rollout would.
    pub(super) async fn restart_querier(&mut self, number: usize) {
        self.queriers[number].ended().await;
        self.queriers[number] = start_member(&self.dir, "querier", &self.querier_files[number]);
        self.queriers[number].ready().await;
        // A balancer avoids a server for a while after it has failed. A reload makes it forget that, as new endpoints do.
        self.proxy.reload().await;
    }
}

pub(super) fn local_address() -> String {
    format!("127.0.0.1:{}", free_ports(1))
}

fn start_member(dir: &Path, role: &str, file: &Value) -> NornProcess {
    let node = &file["norn"]["node"];
    let [name, address] = ["name", "http_listen_address"].map(|key| node[key].as_str().expect("a text"));
    start_norn(dir, role, name, address, file)
}

pub(super) fn start_norn(dir: &Path, role: &str, name: &str, address: &str, file: &Value) -> NornProcess {
    fs::write(dir.join(format!("{name}.yml")), format!("{file:#}\n")).expect("a file");
    NornProcess::start(dir, name, address, &[role.to_owned(), format!("--config.file={name}.yml")])
}

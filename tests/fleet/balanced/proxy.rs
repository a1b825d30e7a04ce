//! Debian's nginx and HAProxy, each in front of a cluster's queriers and of the servers of its bucket.
//!
//! nginx chooses a querier for each request, as an ingress does. HAProxy chooses one for each connection, as an NLB does.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use tokio::net::TcpStream;

use super::site::local_address;
use crate::fault::Site;
use crate::harness::{NornProcess, until};

/// A running balancer; stopped when it is dropped.
pub(super) struct Proxy {
    /// Its address for other clusters.
    pub(super) clusters: String,
    /// Its address for the bucket.
    pub(super) bucket: String,
    process: NornProcess,
    reload_signal: &'static str,
    /// What it logs when a worker has started.
    started_text: &'static str,
}

impl Proxy {
    pub(super) async fn start(dir: &Path, site: Site, queriers: &[String; 2], servers: &[String; 2]) -> Self {
        let clusters = local_address();
        let bucket = local_address();
        let (name, text, arguments, reload_signal, started_text) = match site {
            Site::Eu => {
                let text = nginx_file(&clusters, queriers, &bucket, servers);
                ("nginx", text, "-p . -e stderr -c nginx.conf", "HUP", "start worker processes")
            }
            Site::Us => {
                let text = haproxy_file(&clusters, queriers, &bucket, servers);
                ("haproxy", text, "-W -db -f haproxy.conf", "USR2", "Loading success")
            }
        };
        fs::write(dir.join(format!("{name}.conf")), text).expect("a file");
        let mut command = Command::new(format!("/usr/sbin/{name}"));
        command.args(arguments.split(' '));
        let process = NornProcess::spawn(dir, name, &clusters, command);
        let proxy = Self { clusters, bucket, process, reload_signal, started_text };
        proxy.wait_for_starts(1).await;
        until("the balancer's port", async || {
            TcpStream::connect(&proxy.bucket).await.map_err(|error| error.to_string())
        })
        .await;
        proxy
    }

    /// Starts a new worker. The old one closes its connections within a second.
    pub(super) async fn reload(&self) {
        let starts = self.starts();
        self.process.signal(self.reload_signal);
        self.wait_for_starts(starts + 1).await;
    }

    fn starts(&self) -> usize {
        self.process.log_text().matches(self.started_text).count()
    }

    async fn wait_for_starts(&self, count: usize) {
        until("a worker of the balancer", async || {
            if self.starts() >= count { Ok(()) } else { Err(self.process.log_text()) }
        })
        .await;
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        // A master that is killed would leave its workers running.
        if self.process.runs() {
            self.process.signal("TERM");
        }
        while self.process.runs() {
            std::thread::sleep(Duration::from_millis(20));
        }
    }
}

fn nginx_file(
    clusters: &str,
    [querier_0, querier_1]: &[String; 2],
    bucket: &str,
    [server_0, server_1]: &[String; 2],
) -> String {
    format!(
        "daemon off; user root; pid nginx.pid; error_log stderr notice; worker_shutdown_timeout 1s;
        events {{}}
        http {{
            access_log off; keepalive_requests 100; client_max_body_size 0;
            client_body_temp_path nginx; proxy_temp_path nginx; fastcgi_temp_path nginx; uwsgi_temp_path nginx; scgi_temp_path nginx;
            upstream queriers {{ server {querier_0}; server {querier_1}; keepalive 16; }}
            upstream servers {{ server {server_0}; server {server_1}; keepalive 16; }}
            server {{ listen {clusters} http2; location / {{ grpc_pass grpc://queriers; }} }}
            server {{
                listen {bucket};
                location / {{
                    proxy_pass http://servers; proxy_http_version 1.1; proxy_read_timeout 5s;
                    proxy_set_header Host $http_host; proxy_set_header Connection '';
                }}
            }}
        }}\n"
    )
}

fn haproxy_file(
    clusters: &str,
    [querier_0, querier_1]: &[String; 2],
    bucket: &str,
    [server_0, server_1]: &[String; 2],
) -> String {
    format!(
        "global
            nbthread 1
            maxconn 400
            hard-stop-after 1s
        defaults
            balance roundrobin
            option redispatch 1
            timeout connect 5s
            timeout client 60s
            timeout server 60s
        listen queriers
            mode tcp
            bind {clusters}
            server querier-0 {querier_0}
            server querier-1 {querier_1}
        listen servers
            mode http
            bind {bucket}
            option httpchk
            http-check send meth GET uri /minio/health/live ver HTTP/1.1 hdr Host {bucket}
            server server-0 {server_0} check inter 2s fall 2
            server server-1 {server_1} check inter 2s fall 2\n"
    )
}

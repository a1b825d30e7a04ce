//! gRPC is for those who have the cluster key: every method, on every process, also while the key is replaced.

use std::collections::BTreeSet;
use std::fs;
use std::future::poll_fn;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::time::Duration;

use http::Request;
use proto::connect::{CallCredentials, Channel, Connector};
use proto::control::StatusRequest;
use proto::control::control_client::ControlClient;
use proto::key::ClusterKeys;
use tests::pki::TestAuthority;
use tokio::task::JoinHandle;
use tonic::Code;
use tonic::body::Body;
use tonic::client::GrpcService;

use crate::harness::{ListedProcess, LocalCluster, NornProcess, norn_command, now_ms, series, until};

/// The file with the key, below the directory of a test.
const KEY: &str = "data/cluster/key";
const WRONG_KEY: &str = "0123456789abcdef0123456789abcdef";
/// The pause between two writes, and between two queries.
const PAUSE: Duration = Duration::from_millis(20);

/// Creates a connector with the keys of a file.
pub(crate) fn with_keys(file: &Path) -> Connector {
    let keys = ClusterKeys::open(file).expect("a file with keys");
    Connector::new(CallCredentials { keys: Some(Arc::new(keys)), tls: None })
}

/// Calls a method without a message, and returns the code of a refusal; `Ok` when there is a response.
pub(crate) async fn call(mut channel: Channel, path: &str) -> Code {
    let request = Request::post(path).header("content-type", "application/grpc").header("te", "trailers");
    let request = request.body(Body::empty()).expect("a request");
    poll_fn(|context| GrpcService::<Body>::poll_ready(&mut channel, context)).await.expect("it listens");
    let response = GrpcService::call(&mut channel, request).await.expect("it answers");
    let code = response.headers().get("grpc-status").map(|code| Code::from_bytes(code.as_bytes()));
    code.unwrap_or(Code::Ok)
}

#[tokio::test]
async fn without_the_key_no_method_of_any_process_answers() {
    let dir = tempfile::tempdir().expect("a directory");
    let cluster = LocalCluster::start(dir.path(), &[]).await;
    let wrong = dir.path().join("wrong");
    fs::write(&wrong, WRONG_KEY).expect("a file");
    let member = with_keys(&dir.path().join(KEY));
    let keyless = Connector::default();
    let stranger = with_keys(&wrong);
    let called: Vec<&str> =
        cluster.nodes.iter().map(|node| node.grpc.as_str()).filter(|grpc| *grpc != "-").collect();
    assert_eq!(called.len(), 8, "all but the compactor have a port");
    for address in called {
        let channel = |connector: &Connector| connector.channel(address).expect("an address");
        until("the rule that all calls carry the key", async || {
            match call(channel(&keyless), proto::METHODS[0]).await {
                Code::Unauthenticated => Ok(()),
                code => Err(format!("{address}: {code:?}")),
            }
        })
        .await;
        for path in proto::METHODS.into_iter().chain(["/norn.unknown.Service/Method"]) {
            assert_eq!(call(channel(&keyless), path).await, Code::Unauthenticated, "{address}{path}");
            assert_eq!(call(channel(&stranger), path).await, Code::Unauthenticated, "{address}{path}");
            assert_ne!(call(channel(&member), path).await, Code::Unauthenticated, "{address}{path}");
        }
    }
    let address = format!("--cluster.address={}", cluster.node("ingester-0").grpc);
    let wrong = format!("--cluster.key-file={}", wrong.display());
    let refusal = NornProcess::refuses(dir.path(), &["admin", "members", &address, &wrong]).text;
    assert!(refusal.contains("the call carries another cluster key"), "{refusal}");
    let text = cluster.log_text("querier");
    assert!(text.contains("gRPC call refused") && !text.contains(WRONG_KEY), "{text}");
}

/// How often something was done, and whether it goes on.
#[derive(Default)]
struct RepeatedWork {
    done: AtomicI64,
    are_over: AtomicBool,
}

impl RepeatedWork {
    /// Does something again and again until it is told to stop, and returns what went wrong.
    async fn repeat(self: Arc<Self>, act: impl AsyncFn(i64) -> Result<(), String>) -> Vec<String> {
        let mut errors = Vec::new();
        while !self.are_over.load(Ordering::Relaxed) {
            let round = self.done.fetch_add(1, Ordering::Relaxed) + 1;
            errors.extend(act(round).await.err());
            tokio::time::sleep(PAUSE).await;
        }
        errors
    }

    /// Waits until some more turns are done.
    async fn more(&self) {
        let goal = self.done.load(Ordering::Relaxed) + 10;
        until("more requests", async || match self.done.load(Ordering::Relaxed) {
            done if done >= goal => Ok(()),
            done => Err(format!("{done} of {goal}")),
        })
        .await;
    }
}

/// Writes and queries that go on, none of which may fail.
struct SteadyLoad {
    loops: [Arc<RepeatedWork>; 2],
    running: [JoinHandle<Vec<String>>; 2],
}

impl SteadyLoad {
    async fn start(cluster: &LocalCluster) -> Self {
        let remote = cluster.remote("querier");
        let api = cluster.api();
        let start_ms = now_ms() - 600_000;
        let write =
            async move |round: i64| remote.write(&[series("load", &[], vec![(start_ms + round, 1.0)])]).await;
        until("the first write", async || write(0).await).await;
        let ask = async move |_: i64| match api.instant("count(load)", Some(start_ms + 1)).await?.len() {
            1 => Ok(()),
            count => Err(format!("{count} series")),
        };
        until("the first answer", async || ask(0).await).await;
        let loops = [Arc::<RepeatedWork>::default(), Arc::<RepeatedWork>::default()];
        let [writes, queries] = loops.clone();
        Self { loops, running: [tokio::spawn(writes.repeat(write)), tokio::spawn(queries.repeat(ask))] }
    }

    async fn more(&self) {
        for loops in &self.loops {
            loops.more().await;
        }
    }

    /// Ends it, and makes sure that nothing failed.
    async fn finish(self) {
        self.loops.iter().for_each(|loops| loops.are_over.store(true, Ordering::Relaxed));
        for errors in self.running {
            let errors = errors.await.expect("it does not panic");
            assert!(errors.is_empty(), "{} requests failed, first {}", errors.len(), errors[0]);
        }
    }
}

/// Writes a file as a whole.
fn replace(file: &Path, text: &str) {
    let next = file.with_extension("next");
    fs::write(&next, text).expect("a file");
    fs::rename(&next, file).expect("it replaces the other");
}

/// Waits until all processes have said so many times that they read something again.
async fn all_reloaded(cluster: &LocalCluster, what: &str, times: usize) {
    let line = format!("{what} reloaded");
    until("the new file to be read by all", async || {
        let reloads = |name: &str| cluster.log_text(name).matches(&line).count();
        match cluster.nodes.iter().find(|node| reloads(&node.name) < times) {
            Some(node) => Err(format!("{} has not", node.name)),
            None => Ok(()),
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_key_is_replaced_under_load_without_a_failed_request() {
    let dir = tempfile::tempdir().expect("a directory");
    let cluster = LocalCluster::start(dir.path(), &[]).await;
    let load = SteadyLoad::start(&cluster).await;
    let key = dir.path().join(KEY);
    let old = fs::read_to_string(&key).expect("norn cluster made it").trim().to_owned();
    let new = WRONG_KEY;
    for (step, keys) in (1..).zip([format!("{old}\n{new}\n"), format!("{new}\n{old}\n"), format!("{new}\n")])
    {
        replace(&key, &keys);
        all_reloaded(&cluster, "cluster key", step).await;
        load.more().await;
    }
    let old_file = dir.path().join("old");
    fs::write(&old_file, &old).expect("a file");
    let address = &cluster.node("ingester-1").grpc;
    let channel = with_keys(&old_file).channel(address).expect("an address");
    assert_eq!(call(channel, proto::METHODS[0]).await, Code::Unauthenticated, "the old key is of no use");
    load.finish().await;
}

/// Gives each role a certificate by an authority.
fn issue(authority: &TestAuthority, directory: &Path, cluster: &LocalCluster) {
    for role in cluster.nodes.iter().map(|node| &node.role).collect::<BTreeSet<_>>() {
        authority.issue(directory, role, &["local.norn", &format!("{role}.local.norn")]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn certificates_are_replaced_under_load_without_a_failed_request() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut cluster = LocalCluster::start(dir.path(), &[]).await;
    let old = TestAuthority::default();
    let new = TestAuthority::default();
    let authorities = dir.path().join("ca.pem");
    old.write(&authorities);
    issue(&old, dir.path(), &cluster);
    let nodes = cluster.nodes.clone();
    for ListedProcess { name, role, .. } in &nodes {
        cluster.kill(name).await;
        let file = cluster.configuration(name);
        let text = fs::read_to_string(&file).expect("its configuration");
        let up = "../../..";
        let tls = format!("{{cert_file: {up}/{role}.pem, key_file: {up}/{role}.key, ca_file: {up}/ca.pem}}");
        let text = text.replace("  cluster:\n", &format!("  cluster:\n    tls: {tls}\n"));
        fs::write(&file, text).expect("a file");
    }
    nodes.iter().for_each(|node| cluster.begin_again(&node.name));
    for node in &nodes {
        cluster.wait_again(&node.name).await;
    }
    let load = SteadyLoad::start(&cluster).await;
    let address = &cluster.node("ingester-0").grpc;
    let key = dir.path().join(KEY);
    let plain = with_keys(&key).channel(address).expect("an address");
    assert!(ControlClient::new(plain).status(StatusRequest {}).await.is_err(), "the key does not suffice");
    let file = format!("--config.file={}", cluster.configuration("ingester-0").display());
    let members = norn_command().args(["admin", "members", &file]).output();
    let members = members.expect("the binary starts");
    assert!(members.status.success(), "{}", String::from_utf8_lossy(&members.stderr));
    replace(&authorities, &format!("{}{}", old.pem(), new.pem()));
    all_reloaded(&cluster, "cluster certificate", 1).await;
    issue(&new, dir.path(), &cluster);
    all_reloaded(&cluster, "cluster certificate", 2).await;
    load.more().await;
    replace(&authorities, new.pem());
    all_reloaded(&cluster, "cluster certificate", 3).await;
    load.more().await;
    load.finish().await;
}

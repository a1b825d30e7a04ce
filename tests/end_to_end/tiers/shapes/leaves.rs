//! The clusters at the bottom of all fleets. Each has another power of two as its `load`, so a sum says which ones were read.

use std::fs;
use std::path::{Path, PathBuf};

use serde_json::json;

use crate::harness::{NornProcess, RemoteWriter, free_ports, now_ms, series};
use crate::tiers::choose_release;

pub(super) const LEAVES: [&str; 3] = ["eu", "us", "asia"];
/// The leaf that exists twice, as it does after a rebuild.
pub(super) const ASIA: usize = 2;
pub(super) const LOADS: [u32; 3] = [1, 2, 4];
pub(super) const REBUILT_LOAD: u32 = 8;
/// That of the spoke `edge`, which sends to `eu`.
pub(super) const SPOKE_LOAD: u32 = 64;

pub(super) struct Leaves {
    /// Those of [`LEAVES`], and last the rebuilt one.
    all: [Leaf; 4],
    dead: Option<usize>,
    /// The time of all samples, in seconds.
    pub(super) time: String,
}

struct Leaf {
    norn: NornProcess,
    home: PathBuf,
    port: u16,
    earlier: Option<PathBuf>,
}

impl Leaf {
    async fn start(home: PathBuf, name: &str, earlier: Option<&Path>, sample: (i64, u32)) -> Self {
        fs::create_dir_all(&home).expect("a directory");
        let port = free_ports(2);
        let file = json!({
            "global": {"external_labels": {"cluster": name}},
            "scrape_configs": [],
            "norn": {"global": {"listen_address": format!("127.0.0.1:{}", port + 1)}},
        });
        fs::write(home.join("norn.yml"), file.to_string()).expect("a file");
        let norn = start_process(&home, port, earlier).await;
        let leaf = Self { norn, home, port, earlier: earlier.map(Path::to_owned) };
        leaf.write(&[], sample).await;
        leaf
    }

    async fn write(&self, labels: &[(&str, &str)], (time_ms, load): (i64, u32)) {
        let sent = [series("load", labels, vec![(time_ms, f64::from(load))])];
        RemoteWriter::new(&self.norn.address).write(&sent).await.expect("acknowledged");
    }

    async fn restart(&mut self) {
        self.norn.kill();
        self.norn = start_process(&self.home, self.port, self.earlier.as_deref()).await;
    }
}

async fn start_process(home: &Path, port: u16, earlier: Option<&Path>) -> NornProcess {
    NornProcess::standalone_release(choose_release(earlier), home, port, &["--config.file=norn.yml"]).await
}

impl Leaves {
    /// `us` runs the `earlier` binary, if there is one.
    pub(super) async fn start(dir: &Path, earlier: Option<&Path>) -> Self {
        let time_ms = now_ms() / 1000 * 1000;
        let (mut eu, us, asia, rebuilt) = tokio::join!(
            Leaf::start(dir.join("eu"), "eu", None, (time_ms, LOADS[0])),
            Leaf::start(dir.join("us"), "us", earlier, (time_ms, LOADS[1])),
            Leaf::start(dir.join("asia"), "asia", None, (time_ms, LOADS[ASIA])),
            Leaf::start(dir.join("rebuilt"), "asia", None, (time_ms, REBUILT_LOAD)),
        );
        eu.write(&[("cluster", "edge")], (time_ms, SPOKE_LOAD)).await;
        // A querier scans for spokes when it starts.
        eu.restart().await;
        Self { all: [eu, us, asia, rebuilt], dead: None, time: (time_ms / 1000).to_string() }
    }

    /// Returns where hubs ask a leaf.
    pub(super) fn address(&self, leaf: usize) -> String {
        format!("127.0.0.1:{}", self.all[leaf].port + 1)
    }

    pub(super) fn rebuilt_address(&self) -> String {
        self.address(LEAVES.len())
    }

    pub(super) fn is_up(&self, leaf: usize) -> bool {
        self.dead != Some(leaf)
    }

    /// Only one may be dead at a time.
    pub(super) fn kill(&mut self, leaf: usize) {
        assert_eq!(self.dead.replace(leaf), None);
        self.all[leaf].norn.kill();
    }

    pub(super) async fn revive(&mut self) {
        if let Some(leaf) = self.dead.take() {
            self.all[leaf].restart().await;
        }
    }
}

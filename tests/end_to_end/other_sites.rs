//! In a real browser, a page of another site can neither read nor change anything, unless `--web.cors.origin` names it.

use std::fs;

use crate::browser;
use crate::harness::{NornProcess, ScrapeTarget, free_ports};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium, node, and npm ci in ui/"]
async fn only_a_named_site_reads_and_writes() {
    let dir = tempfile::tempdir().expect("a directory");
    fs::write(dir.path().join("alertmanager.yml"), "{route: {receiver: a}, receivers: [{name: a}]}")
        .expect("a file");
    let named = ScrapeTarget::html().await;
    let other = ScrapeTarget::html().await;
    let origin = format!("--web.cors.origin=http://{}", named.address);
    let mut flags = vec![
        "--alertmanager.config-file=alertmanager.yml",
        "--web.enable-admin-api",
        "--web.enable-lifecycle",
        "--web.enable-ruler-api",
    ];
    for named_url in [String::new(), format!("http://{}/metrics", named.address)] {
        let norn = NornProcess::standalone(dir.path(), free_ports(1), &flags).await;
        let variables = [
            ("NORN_URL", norn.api().url().to_owned()),
            ("OTHER_URL", format!("http://{}/metrics", other.address)),
            ("NAMED_URL", named_url),
        ];
        tokio::task::block_in_place(|| browser::run("tests/other_sites.mjs", &variables));
        flags.push(&origin);
    }
}

//! The label of tenants is no external label of the cluster.

use std::fs;

use super::{GRANTS, TenantClient};
use crate::harness::{NornProcess, free_ports, now_ms, series};

#[tokio::test]
async fn the_label_of_tenants_is_stored_again_once_it_is_no_external_one() {
    let dir = tempfile::tempdir().expect("a directory");
    let configure = |text: &str| fs::write(dir.path().join("norn.yml"), text).expect("a file");
    configure("global: {external_labels: {team: a}}");
    NornProcess::standalone(dir.path(), free_ports(1), &["--config.file=norn.yml"]).await.kill();

    fs::write(dir.path().join("access.yml"), format!("label: team\nshared: ['']{GRANTS}")).expect("a file");
    configure("{global: {}, norn: {access_file: access.yml}}");
    let address = format!("127.0.0.1:{}", free_ports(1));
    let listen = format!("--web.listen-address={address}");
    let flags =
        ["standalone", "--data.dir=data", "--config.file=norn.yml", "--web.enable-lifecycle", &listen];
    let mut norn = NornProcess::start(dir.path(), "tenants", &address, &flags.map(str::to_owned));
    norn.ready().await;
    let [a, zebra, root] = TenantClient::all(&address);
    let salary = [series("salary", &[], vec![(now_ms(), 1.0)])];
    a.writer.write(&salary).await.expect("acknowledged");
    a.until_values("salary{team=\"a\"}", &[1.0]).await;
    zebra.until_values("salary", &[]).await;

    configure("{global: {external_labels: {team: a}}, norn: {access_file: access.yml}}");
    let (status, text) = root.api.post("/-/reload", &[]).await.expect("an answer");
    assert!(status == 500 && text.contains("is the label of tenants"), "{status} {text}");
}

//! The label of tenants is no external label of the cluster, present or former.

use std::fs;

use super::{GRANTS, TenantClient};
use crate::harness::{NornProcess, free_ports, now_ms, series};
use crate::recovery::not_ready;
use crate::undo::metric;

#[tokio::test]
async fn tenants_are_refused_until_their_label_is_stored_again() {
    let dir = tempfile::tempdir().expect("a directory");
    let configure = |text: &str| fs::write(dir.path().join("norn.yml"), text).expect("a file");
    configure("global: {external_labels: {team: a}}");
    NornProcess::standalone(dir.path(), free_ports(1), &["--config.file=norn.yml"]).await.kill();

    fs::write(dir.path().join("access.yml"), format!("label: team\nshared: ['']{GRANTS}")).expect("a file");
    configure("norn: {access_file: access.yml}");
    let address = format!("127.0.0.1:{}", free_ports(1));
    let listen = format!("--web.listen-address={address}");
    let flags =
        ["standalone", "--data.dir=data", "--config.file=norn.yml", "--web.enable-lifecycle", &listen];
    let mut norn = NornProcess::start(dir.path(), "tenants", &address, &flags.map(str::to_owned));
    not_ready(&norn, "\"team\" of norn.access_file is a former external label").await;
    let [a, zebra, root] = TenantClient::all(&address);
    metric(&root.api, "norn_access_label_conflict{team=\"<platform>\"}", |value| value == 1.0).await;
    let salary = [series("salary", &[], vec![(now_ms(), 1.0)])];
    let refusal = a.writer.write(&salary).await.expect_err("it would lose its label");
    assert!(refusal.starts_with("503 ") && refusal.contains("forget_former_labels"), "{refusal}");

    configure("norn: {access_file: access.yml, cluster: {forget_former_labels: true}}");
    assert_eq!(root.api.post("/-/reload", &[]).await.expect("an answer").0, 200);
    norn.ready().await;
    a.writer.write(&salary).await.expect("acknowledged");
    a.until_values("salary{team=\"a\"}", &[1.0]).await;
    zebra.until_values("salary", &[]).await;

    configure("{global: {external_labels: {team: a}}, norn: {access_file: access.yml}}");
    let (status, text) = root.api.post("/-/reload", &[]).await.expect("an answer");
    assert!(status == 500 && text.contains("is the label of tenants"), "{status} {text}");
}

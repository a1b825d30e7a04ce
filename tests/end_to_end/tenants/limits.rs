//! A tenant's limits refuse it alone, name themselves, and follow the file.

use std::fs;

use super::{GRANTS, TenantClient, configure, start_standalone};
use crate::harness::{now_ms, series, until};

#[tokio::test]
async fn a_refusal_names_tenant_limit_and_file() {
    let dir = tempfile::tempdir().expect("a directory");
    configure(
        dir.path(),
        "",
        "",
        "tenants: {a: {limits: {query_range: 1h, samples_per_second: 1, query_memory: 100KB}}}",
    );
    let norn = start_standalone(dir.path()).await;
    let [own, other, root] = TenantClient::all(&norn.address);
    let many: Vec<_> =
        (0..2000).map(|pod| series("load", &[("pod", &pod.to_string())], vec![(now_ms(), 1.0)])).collect();
    for client in [&own, &other, &other] {
        client.writer.write(&many).await.expect("a burst passes");
    }
    let mut refusals =
        vec![("samples_per_second", "503", own.writer.write(&many).await.expect_err("beyond the rate"))];
    for (limit, query) in [("query_range", "sum(rate(none[2h]))"), ("query_memory", "load[10m:1s]")] {
        other.api.data("/api/v1/query", &[("query", query)]).await.expect("it has no limits");
        refusals.push((
            limit,
            "422",
            own.api.data("/api/v1/query", &[("query", query)]).await.expect_err(limit),
        ));
    }
    let (_, metrics) = root.api.get("/metrics").await.expect("metrics");
    for (limit, status, text) in refusals {
        let text = text.replace('\\', "");
        assert!(
            text.starts_with(status)
                && [limit, "tenant \"a\"", "norn.access_file"].iter().all(|part| text.contains(part)),
            "{text}"
        );
        assert!(
            metrics.contains(&format!("norn_tenant_refusals_total{{tenant=\"a\",limit=\"{limit}\"}} 1")),
            "{limit}"
        );
    }
    assert!(metrics.contains("norn_tenant_samples_written_total{tenant=\"a\"} 2000"), "{metrics}");

    assert_eq!(norn.api().get("/metrics").await.expect("an answer").0, 401);
    let (_, metrics) = root.api.get("/metrics").await.expect("metrics");
    let page = include_str!("../../../docs/tenants.md");
    for name in page.split('`').filter(|text| text.starts_with("norn_")) {
        assert!(metrics.contains(&format!("\n{name}")), "docs/tenants.md names {name}");
    }

    fs::write(dir.path().join("access.yml"), "grants: [{anonymous: true, tenants: all, may: [raed]}]\n")
        .expect("a file");
    until("the invalid file to show", async || {
        let (_, metrics) = root.api.get("/metrics").await?;
        if metrics.contains("norn_access_file_valid 0") { Ok(()) } else { Err(metrics) }
    })
    .await;
    assert_eq!(norn.api().get("/api/v1/labels").await.expect("an answer").0, 401);
    fs::write(dir.path().join("access.yml"), GRANTS).expect("a file");
    until("the end of the limit", async || own.writer.write(&many).await).await;
}

//! The pages of the manual that the binary serves, and their images.
//!
//! They are included here, and not in `server`, so that an edit of a page recompiles only this small crate. A build script could
//! list them, but then each edit would also recompile the package's end-to-end tests.

use server::manual::Manual;

macro_rules! include_pages {
    ($($path:literal,)*) => {
        &[$(($path, include_str!(concat!("../../docs/", $path))),)*]
    };
}

pub(crate) static MANUAL: Manual = Manual { pages: PAGES, images: IMAGES };

static IMAGES: &[(&str, &[u8])] = &[
    ("images/cluster.png", include_bytes!("../../docs/images/cluster.png")),
    ("images/clusters.png", include_bytes!("../../docs/images/clusters.png")),
    ("images/parts.svg", include_bytes!("../../docs/images/parts.svg")),
];

static PAGES: &[(&str, &str)] = include_pages![
    "SUMMARY.md",
    "alertmanager-configs.md",
    "alerts.md",
    "architecture.md",
    "aws.md",
    "blocks.md",
    "clusters.md",
    "configuration.md",
    "data-frames.md",
    "discovery.md",
    "downsampling.md",
    "earlier-changes.md",
    "flags.md",
    "gcs-and-azure.md",
    "getting-started.md",
    "gitops.md",
    "glossary.md",
    "grafana.md",
    "http-api.md",
    "known-problems.md",
    "kubernetes.md",
    "limits.md",
    "metrics.md",
    "not-supported.md",
    "prometheus.md",
    "pushing.md",
    "releasing.md",
    "retention.md",
    "ruler-api.md",
    "sending.md",
    "sizing.md",
    "stack.md",
    "tenants.md",
    "thanos.md",
    "troubleshooting.md",
    "usage.md",
    "web-page.md",
    "design/README.md",
    "design/alerting.md",
    "design/blocks.md",
    "design/commands.md",
    "design/control-state.md",
    "design/deletes.md",
    "design/downsampling.md",
    "design/ingestion.md",
    "design/limits.md",
    "design/program.md",
    "design/queries.md",
    "design/races.md",
    "design/recovery.md",
    "design/replication.md",
    "design/shards.md",
    "formats/README.md",
    "formats/alert-book.md",
    "formats/alertmanager-state.md",
    "formats/batch.md",
    "formats/block.md",
    "formats/bucket-state.md",
    "formats/chunk.md",
    "formats/control-state.md",
    "formats/data-directory.md",
    "formats/downsampled.md",
    "formats/gateway-cache.md",
    "formats/group-snapshot.md",
    "formats/head-snapshot.md",
    "formats/histogram.md",
    "formats/raft-log.md",
    "formats/shard-log.md",
    "formats/tsdb.md",
    "formats/usage.md",
    "kubernetes/eks.md",
    "kubernetes/fleet.md",
    "kubernetes/operate.md",
    "operations/README.md",
    "operations/a-node-dies.md",
    "operations/backfill.md",
    "operations/backup.md",
    "operations/behind-a-proxy.md",
    "operations/change-settings.md",
    "operations/compare.md",
    "operations/crash-loops.md",
    "operations/doctor.md",
    "operations/from-kube-prometheus-stack.md",
    "operations/from-mimir.md",
    "operations/from-one-process.md",
    "operations/from-prometheus.md",
    "operations/from-thanos.md",
    "operations/grow-and-shrink.md",
    "operations/limit-series.md",
    "operations/move-samples.md",
    "operations/older-releases.md",
    "operations/read-a-dead-cluster.md",
    "operations/recover.md",
    "operations/security.md",
    "operations/standby.md",
    "operations/stop-a-query-or-a-metric.md",
    "operations/undo.md",
    "operations/upgrade.md",
    "operations/watch-queries.md",
    "runbooks/NornBlockDamaged.md",
    "runbooks/NornBlockUploadsFail.md",
    "runbooks/NornBucketFenced.md",
    "runbooks/NornBucketHeartbeatFailing.md",
    "runbooks/NornClusterUnreachable.md",
    "runbooks/NornConfigurationRejected.md",
    "runbooks/NornControlGroupUnavailable.md",
    "runbooks/NornDeletionsFailing.md",
    "runbooks/NornDiscoveryFails.md",
    "runbooks/NornDiskAlmostFull.md",
    "runbooks/NornHeadsAlmostFull.md",
    "runbooks/NornIngesterUnhealthy.md",
    "runbooks/NornLogShippingBehind.md",
    "runbooks/NornNoBlockPublished.md",
    "runbooks/NornNotificationsFailing.md",
    "runbooks/NornProcessDown.md",
    "runbooks/NornRedundancyLost.md",
    "runbooks/NornRemoteWriteBehind.md",
    "runbooks/NornReplicaBehind.md",
    "runbooks/NornReplicasShareZone.md",
    "runbooks/NornRetentionDroppedMuch.md",
    "runbooks/NornRuleInputDropped.md",
    "runbooks/NornRulesFailing.md",
    "runbooks/NornRulesNotEvaluated.md",
    "runbooks/NornSamplesDropped.md",
    "runbooks/NornSeriesLimitClose.md",
    "runbooks/NornSeriesRefused.md",
    "runbooks/NornShardAlmostFull.md",
    "runbooks/NornShardWithoutLeader.md",
    "runbooks/NornSpokeDroppedSamples.md",
    "runbooks/NornSpokeSilent.md",
    "runbooks/NornTargetsNotScraped.md",
];

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::path::Path;

    use server::manual::WebPage;

    use super::*;

    const DOCS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs");

    fn add_pages(folder: &Path, pages: &mut BTreeSet<String>) {
        for entry in std::fs::read_dir(folder).expect("a folder of the checkout") {
            let path = entry.expect("an entry").path();
            if path.is_dir() {
                add_pages(&path, pages);
            } else if path.extension().is_some_and(|extension| extension == "md") {
                pages.insert(path.strip_prefix(DOCS).expect("it was found below").display().to_string());
            }
        }
    }

    #[test]
    fn every_page_is_served_and_is_in_the_contents_once() {
        let contents = include_str!("../../docs/SUMMARY.md");
        let mut pages = BTreeSet::new();
        add_pages(Path::new(DOCS), &mut pages);
        for page in pages {
            assert!(PAGES.iter().any(|(path, _)| *path == page), "add {page} to PAGES in norn/src/manual.rs");
            let entries = contents.matches(&format!("]({page})")).count();
            assert!(entries == 1 || page == "SUMMARY.md", "list {page} once in docs/SUMMARY.md");
        }
    }

    #[test]
    fn every_image_of_a_page_is_served() {
        for (page, _) in PAGES {
            let html = MANUAL.render(page, "../", WebPage::Served).expect(page);
            assert!(!html.contains(" (docs/images/"), "add the images of {page} to IMAGES");
        }
    }

    #[test]
    fn every_runbook_is_served_with_all_its_links() {
        for (page, _) in PAGES.iter().filter(|(page, _)| page.starts_with("runbooks/")) {
            let html = MANUAL.render(page, "../", WebPage::Served).expect(page);
            assert!(!html.contains(" in the source)"), "{page} links to a file that the binary lacks");
        }
    }
}

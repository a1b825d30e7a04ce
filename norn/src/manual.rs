//! The pages of the manual that the binary serves: all but those on formats and releasing.
//!
//! They are included here, and not in `server`, so that an edit of a page recompiles only this small crate.

use server::manual::Manual;

macro_rules! include_pages {
    ($($path:literal,)*) => {
        Manual(&[$(($path, include_str!(concat!("../../docs/", $path))),)*])
    };
}

pub(crate) static MANUAL: Manual = include_pages![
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
    "getting-started.md",
    "glossary.md",
    "grafana.md",
    "http-api.md",
    "kubernetes.md",
    "limits.md",
    "metrics.md",
    "not-supported.md",
    "prometheus.md",
    "pushing.md",
    "retention.md",
    "ruler-api.md",
    "sending.md",
    "sizing.md",
    "stack.md",
    "tenants.md",
    "thanos.md",
    "usage.md",
    "web-page.md",
    "design/README.md",
    "design/alerting.md",
    "design/blocks.md",
    "design/control-state.md",
    "design/deletes.md",
    "design/downsampling.md",
    "design/ingestion.md",
    "design/program.md",
    "design/queries.md",
    "design/races.md",
    "design/recovery.md",
    "design/replication.md",
    "design/shards.md",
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
    "runbooks/NornRulesFailing.md",
    "runbooks/NornRulesNotEvaluated.md",
    "runbooks/NornSamplesDropped.md",
    "runbooks/NornSeriesLimitClose.md",
    "runbooks/NornSeriesRefused.md",
    "runbooks/NornShardAlmostFull.md",
    "runbooks/NornShardWithoutLeader.md",
    "runbooks/NornSpokeSilent.md",
    "runbooks/NornTargetsNotScraped.md",
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn links_to_pages_that_were_merged_still_work() {
        for (page, anchor) in [
            ("costs.md", "sizes"),
            ("costs.md", "requests-to-the-bucket"),
            ("operations/a-node-is-slow.md", "what-norn-does"),
            ("operations/from-plain-manifests.md", "from-a-prometheus-with-plain-manifests"),
            ("operations/replace-a-node.md", "the-same-name-an-empty-disk"),
            ("operations/replace-a-node.md", "another-name-another-machine"),
        ] {
            let html = MANUAL.render(page, "../").expect(page);
            assert!(html.contains(&format!("id=\"{anchor}\"")), "{page}#{anchor}");
        }
    }

    #[test]
    fn every_runbook_is_served_with_all_its_links() {
        let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/runbooks");
        for entry in std::fs::read_dir(folder).expect("the folder exists") {
            let entry = entry.expect("an entry");
            let page = format!("runbooks/{}", entry.file_name().display());
            let html = MANUAL.render(&page, "../").unwrap_or_else(|| panic!("add {page} to MANUAL"));
            let links = std::fs::read_to_string(entry.path()).expect("a page").matches("](").count();
            assert_eq!(html.matches("<a href").count(), links, "{page} links to a page that MANUAL lacks");
        }
    }
}

//! Histograms of targets, as the job wants them: classic, native, or converted.

use std::collections::BTreeMap;

use crate::support::ScraperCluster;
use crate::support::target::{HttpTarget, TargetPage};

const PROTOBUF: &str =
    "application/vnd.google.protobuf; proto=io.prometheus.client.MetricFamily; encoding=delimited";

/// A protobuf field of wire type 2; everything here is shorter than 128 bytes.
fn message(number: u8, parts: &[&[u8]]) -> Vec<u8> {
    let body = parts.concat();
    [&[number << 3 | 2, body.len() as u8][..], &body].concat()
}

fn double(number: u8, value: f64) -> Vec<u8> {
    [&[number << 3 | 1][..], &value.to_le_bytes()].concat()
}

/// The histogram `h` with 3 observations in two native buckets, schema 1, and in one classic bucket.
fn page() -> TargetPage {
    let bucket = message(3, &[&[1 << 3, 2], &double(2, 1.0)]);
    let spans = message(12, &[&[1 << 3, 0, 2 << 3, 2]]);
    let native = [&[5 << 3, 2][..], &double(6, 0.5), &spans, &[13 << 3, 4, 13 << 3, 1]].concat();
    let histogram = message(7, &[&[1 << 3, 3], &double(2, 2.5), &bucket, &native]);
    let family = [message(1, &[b"h"]), vec![3 << 3, 4], message(4, &[&histogram])].concat();
    let mut page = TargetPage::new(PROTOBUF, "");
    page.body = [&[family.len() as u8][..], &family].concat();
    page
}

/// Scrapes once and returns the results of `h`: values or histograms, by series.
async fn scraped(page: TargetPage, more: &str) -> BTreeMap<String, String> {
    let cluster = ScraperCluster::with_shards(1);
    let target = HttpTarget::start(page).await;
    let config = format!(
        "scrape_configs: [{{job_name: j, scrape_interval: 1s, static_configs: [{{targets: ['{}']}}], \
         metric_relabel_configs: [{{regex: job|instance, action: labeldrop}}]{more}}}]",
        target.address
    );
    let _running = cluster.scraper("scraper-0", &config).await;
    let first = cluster.find(|record| record.series.starts_with('h')).await;
    let time_ms = first.time_ms;
    let mut found = BTreeMap::new();
    let mut next = first;
    while next.time_ms == time_ms {
        if next.series.starts_with('h') {
            found.insert(next.series, next.histogram.unwrap_or_else(|| next.value.to_string()));
        }
        next = cluster.next().await;
    }
    found
}

fn pairs<const N: usize>(pairs: [(&str, &str); N]) -> BTreeMap<String, String> {
    pairs.map(|(series, value)| (series.to_owned(), value.to_owned())).into()
}

const CLASSIC: [(&str, &str); 4] =
    [("h_bucket{le=\"+Inf\"}", "3"), ("h_bucket{le=\"1.0\"}", "2"), ("h_count", "3"), ("h_sum", "2.5")];

#[tokio::test(flavor = "multi_thread")]
async fn native_histograms_are_read_when_the_job_wants_them() {
    let native = "{count:3, sum:2.5, (0.7071067811865475,1]:2, (1,1.414213562373095]:1}";
    let custom = "{count:3, sum:2.5, [-Inf,1]:2, (1,+Inf]:1}";
    let wanted = ", scrape_native_histograms: true";
    let classic = pairs(CLASSIC);
    let only = pairs([("h", native)]);
    assert_eq!(scraped(page(), "").await, classic);
    assert_eq!(scraped(page(), wanted).await, only);
    let both = scraped(page(), &format!("{wanted}, always_scrape_classic_histograms: true")).await;
    assert_eq!(both, only.iter().chain(&classic).map(|(n, v)| (n.clone(), v.clone())).collect());
    let coarse = scraped(page(), &format!("{wanted}, native_histogram_min_bucket_factor: 4")).await;
    assert_eq!(coarse, pairs([("h", "{count:3, sum:2.5, (0.25,1]:2, (1,4]:1}")]));
    let converted = scraped(page(), ", convert_classic_histograms_to_nhcb: true").await;
    assert_eq!(converted, pairs([("h", custom)]));
}

#[tokio::test(flavor = "multi_thread")]
async fn classic_histograms_of_texts_are_converted() {
    let text = "# TYPE h histogram\nh_bucket{a=\"b\",le=\"1\"} 2\nh_bucket{a=\"b\",le=\"+Inf\"} 3\nh_sum{a=\"b\"} 2.5\n\
                h_count{a=\"b\"} 3\nh_bucket{a=\"c\",le=\"1\"} 5\nh_count{a=\"c\"} 4\n# TYPE hg gauge\nhg 1\n";
    let custom = "{count:3, sum:2.5, [-Inf,1]:2, (1,+Inf]:1}";
    let converted = scraped(TargetPage::text(text), ", convert_classic_histograms_to_nhcb: true").await;
    // A contradictory histogram is ignored.
    assert_eq!(converted, pairs([("h{a=\"b\"}", custom), ("hg", "1")]));
    let more = ", convert_classic_histograms_to_nhcb: true, always_scrape_classic_histograms: true";
    let both = scraped(TargetPage::text(text), more).await;
    assert_eq!(both.len(), 8, "{both:?}");
    assert_eq!(both["h{a=\"b\"}"], custom);
}

//! Targets that answer without end, or with more than they may: their scrape fails with a clear reason, and others continue.

use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio_util::task::AbortOnDropHandle;

use crate::support::ScraperCluster;
use crate::support::target::{HttpTarget, TargetPage};

/// More than this process should need while it refuses all of this, in kB.
const PEAK_KB_MAX: u64 = 2_000_000;

/// When a wait counts as hung.
const HUNG: Duration = Duration::from_secs(120);

/// What a target sends after the usual headers.
struct Response {
    headers: &'static str,
    /// Body that is sent once.
    body: Vec<u8>,
    /// Sent again and again after it, with a pause between.
    endless: Option<(Vec<u8>, Duration)>,
}

impl Response {
    fn whole(headers: &'static str, body: impl Into<Vec<u8>>) -> Self {
        Self { headers, body: body.into(), endless: None }
    }

    fn endless(part: impl Into<Vec<u8>>, pause: Duration) -> Self {
        Self { headers: "", body: Vec::new(), endless: Some((part.into(), pause)) }
    }

    /// Answers until the scraper hangs up.
    async fn send(&self, mut stream: TcpStream) -> std::io::Result<()> {
        let mut request = [0; 4096];
        while stream.read(&mut request).await? > 0 {
            let length = match &self.endless {
                None => format!("Content-Length: {}\r\n", self.body.len()),
                Some(_) => String::new(),
            };
            let head = format!("HTTP/1.1 200 OK\r\nContent-Type: text/plain\r\n{}{length}\r\n", self.headers);
            stream.write_all(head.as_bytes()).await?;
            stream.write_all(&self.body).await?;
            while let Some((part, pause)) = &self.endless {
                stream.write_all(part).await?;
                tokio::time::sleep(*pause).await;
            }
        }
        Ok(())
    }
}

async fn serve(response: Response) -> (String, AbortOnDropHandle<()>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let address = listener.local_addr().expect("bound").to_string();
    let server = tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            // A scraper that has seen enough ends the connection.
            drop(response.send(stream).await);
        }
    });
    (address, AbortOnDropHandle::new(server))
}

fn zeros(bytes: u64) -> Vec<u8> {
    zstd::encode_all(std::io::Read::take(std::io::repeat(0), bytes), 1).expect("memory takes it")
}

fn peak_kb() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").expect("this process lives");
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).expect("a peak");
    line.trim().trim_end_matches(" kB").parse().expect("a number")
}

#[tokio::test(flavor = "multi_thread")]
async fn each_gets_a_reason_within_little_memory() {
    let labels: String = (0..300_000).map(|at| format!("l{at}=\"v\",")).collect();
    let nothing = Duration::ZERO;
    let cases = [
        (
            "body_size_limit: 40MB",
            Response::endless(b"m 1\n".repeat(20_000), nothing),
            "body size limit exceeded",
        ),
        (
            "scrape_timeout: 1s",
            Response::endless("m", Duration::from_millis(20)),
            "context deadline exceeded",
        ),
        ("scrape_timeout: 1s", Response::whole("Content-Length: 9\r\nX: ", ""), "Get \"http"),
        (
            "body_size_limit: 40MB",
            Response::whole("Content-Encoding: zstd\r\n", zeros(200 << 20)),
            "body size limit exceeded",
        ),
        ("", Response::whole("", format!("m{{{labels}}} 1\n")), "more than the 1024 labels allowed"),
        (
            "",
            Response::whole("", format!("m{{a=\"{}\"}} 1\n", "x".repeat(50 << 20))),
            "a metric of more than the 4194304 bytes allowed",
        ),
        ("", Response::whole("", vec![b'x'; 50 << 20]), "a metric of more than the 4194304 bytes allowed"),
        ("", Response::whole("", vec![b'\"'; 50 << 20]), "expected a valid start token"),
    ];
    let cluster = ScraperCluster::start();
    let good = HttpTarget::start(TargetPage::text("good 1\n")).await;
    let mut config = format!(
        "global: {{scrape_interval: 60s}}\nscrape_configs:\n\
         - {{job_name: good, scrape_interval: 1s, static_configs: [{{targets: ['{}']}}]}}\n",
        good.address
    );
    let mut servers = Vec::new();
    let mut expected = Vec::new();
    for (at, (more, response, reason)) in cases.into_iter().enumerate() {
        let (address, server) = serve(response).await;
        let timeout = if more.contains("timeout") { "" } else { ", scrape_timeout: 10s" };
        let more = if more.is_empty() { String::new() } else { format!(", {more}") };
        config += &format!(
            "- {{job_name: case-{at}, scrape_interval: 10s, static_configs: [{{targets: ['{address}']}}]{timeout}{more}}}\n"
        );
        servers.push(server);
        expected.push((format!("case-{at}"), reason));
    }
    let running = cluster.scraper("scraper-0", &config).await;
    for (job, reason) in expected {
        let mut last = String::new();
        let reported = async {
            while !last.contains(reason) {
                // The others are scraped meanwhile.
                cluster.find(|record| record.series.starts_with("good{")).await;
                let targets = cluster.targets(&running).await.active;
                let target = targets.iter().find(|target| target.labels["job"] == job);
                last = target.map(|target| target.last_error.clone()).unwrap_or_default();
            }
        };
        let is_reported = tokio::time::timeout(HUNG, reported).await.is_ok();
        assert!(is_reported && last.len() < 2000, "{job}: {last}, expected {reason}");
    }
    let peak = peak_kb();
    assert!(peak < PEAK_KB_MAX, "{peak} kB");
}

#[tokio::test(flavor = "multi_thread")]
async fn new_series_are_left_out_when_memory_is_full() {
    let cluster = ScraperCluster::start();
    let target = HttpTarget::start(TargetPage::text("first 1\n")).await;
    let config = format!(
        "scrape_configs: [{{job_name: a, scrape_interval: 1s, static_configs: [{{targets: ['{}']}}]}}]",
        target.address
    );
    let jobs = crate::support::jobs(&config);
    let config = scraper::ScraperConfig { series_bytes_max: 1, ..scraper::ScraperConfig::new(jobs) };
    let running = cluster.scraper_with("scraper-0", config, writer::WriterConfig::default()).await;
    cluster.find(|record| record.series.starts_with("first{")).await;
    target.say(TargetPage::text("first 2\nsecond 1\n"));
    let known = cluster.find(|record| record.series.starts_with("first{") && record.value == 2.0).await;
    let added = cluster.find(|record| {
        assert!(!record.series.starts_with("second{"), "{record:?}");
        record.series.starts_with("up{") && record.time_ms > known.time_ms
    });
    assert_eq!(added.await.value, 1.0);
    let reported = &cluster.targets(&running).await.active[0];
    assert_eq!(reported.health, "up");
    assert!(reported.last_error.contains("1 samples of new series were left out"), "{}", reported.last_error);
}

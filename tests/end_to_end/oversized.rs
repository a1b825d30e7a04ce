//! Requests past every limit, to a process that may not take much memory: each gets a clear answer, and the server lives on.
//!
//! Most are small on the wire and large once they are decoded.

use std::fs;
use std::io::Write as _;
use std::process::Command;

use crate::harness::{NornProcess, free_ports, norn_binary};

/// What the process may allocate, in kB: more than it needs, and less than what any of these requests would become without a bound.
const DATA_KB_MAX: u64 = 2_500_000;
const PROTOBUF: &str = "application/x-protobuf";
const JSON: &str = "application/json";
const FORM: &str = "application/x-www-form-urlencoded";

/// A request that must be refused.
struct OversizedRequest {
    path: &'static str,
    content_type: &'static str,
    encoding: &'static str,
    body: Vec<u8>,
    status: u16,
    reason: &'static str,
}

fn oversized(
    path: &'static str,
    content_type: &'static str,
    body: Vec<u8>,
    status: u16,
    reason: &'static str,
) -> OversizedRequest {
    OversizedRequest { path, content_type, encoding: "", body, status, reason }
}

fn gzip(mebibytes: usize) -> Vec<u8> {
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    let part = vec![b' '; 1 << 20];
    (0..mebibytes).for_each(|_| encoder.write_all(&part).expect("memory takes it"));
    encoder.finish().expect("memory takes it")
}

fn requests() -> Vec<OversizedRequest> {
    let snappy = |bytes: &[u8]| snap::raw::Encoder::new().compress_vec(bytes).expect("small enough");
    let write = |body, reason| OversizedRequest {
        encoding: "snappy",
        ..oversized("/api/v1/write", PROTOBUF, body, 400, reason)
    };
    let otlp =
        |content_type, body, reason| oversized("/api/v1/otlp/v1/metrics", content_type, body, 400, reason);
    let alerts = |body, reason| oversized("/api/v2/alerts", JSON, body, 400, reason);
    let many_labels: Vec<u8> = (0..10_000)
        .flat_map(|at| [&[10, 10, 10, 5][..], format!("l{at:04}").as_bytes(), &[18, 1, b'v']].concat())
        .collect();
    let mut series = vec![10];
    let sample = [&[18, 11, 9][..], &[0; 8], &[16, 1]].concat();
    model::varint::push_bytes(&mut series, &[many_labels, sample].concat());
    vec![
        write(vec![0; 33 << 20], "length limit exceeded"),
        write(vec![0xff, 0xff, 0xff, 0xff, 0x0f, 0], "the body decompresses to 4294967295 bytes, more than"),
        write(snappy(&vec![0; 64 << 20]), "the body decompresses to 67108864 bytes, more than"),
        write(snappy(&series), "a series has 10000 labels, more than the 1024 allowed"),
        OversizedRequest { encoding: "gzip", ..otlp(PROTOBUF, gzip(400), "decompresses to more than") },
        otlp(PROTOBUF, [10, 0].repeat(15 << 20), "once it is decoded: send smaller batches"),
        otlp(
            JSON,
            format!("{{\"resourceMetrics\":[{}{{}}]}}", "{},".repeat(9 << 20)).into(),
            "send smaller batches",
        ),
        otlp(JSON, b"{\"a\":".repeat(1 << 20), "ExportMetricsServiceRequest"),
        oversized("/metrics/job/x", "", vec![b'\n'; 33 << 20], 400, "length limit exceeded"),
        OversizedRequest {
            encoding: "snappy",
            ..oversized("/api/v1/read", PROTOBUF, snappy(&[10, 0].repeat(300_000)), 400, "at most 100")
        },
        oversized("/api/v1/query", FORM, vec![b'a'; 11 << 20], 400, "length limit exceeded"),
        oversized("/api/v1/query", FORM, b"a=1&".repeat(100_000), 400, "more than 10000 parameters"),
        oversized(
            "/api/v1/query",
            FORM,
            [&b"query=1"[..], &b"%2B1".repeat(2 << 20)].concat(),
            400,
            "more than the 2097152 allowed",
        ),
        oversized(
            "/api/v1/query",
            FORM,
            [&b"query=1"[..], &b"%2B1".repeat(400_000)].concat(),
            400,
            "more than 250000 operators",
        ),
        oversized(
            "/api/v1/series",
            FORM,
            [&b"match[]="[..], &vec![b'a'; 9 << 20]].concat(),
            400,
            "more than the 2097152 allowed",
        ),
        alerts(vec![b' '; 17 << 20], ""),
        alerts(b"[".repeat(100_000), "recursion limit exceeded"),
        alerts(b"[".repeat(15 << 20), "lists, more than 300000"),
        alerts(
            format!("[{}{{}}]", "{\"labels\":{\"a\":\"b\"}},".repeat(700_000)).into(),
            "objects, more than 300000",
        ),
    ]
}

#[tokio::test]
async fn what_is_too_much_is_refused_within_little_memory() {
    let dir = tempfile::tempdir().expect("a directory");
    let file = "route: {receiver: nobody}\nreceivers: [{name: nobody}]\n";
    fs::write(dir.path().join("alertmanager.yml"), file).expect("a file");
    let address = format!("127.0.0.1:{}", free_ports(1));
    let mut command = Command::new("sh");
    let limited = format!("ulimit -d {DATA_KB_MAX} && exec \"$0\" \"$@\"");
    command.args(["-c", &limited, norn_binary(), "standalone", "--data.dir=data"]);
    command.arg(format!("--web.listen-address={address}")).arg("--alertmanager.config-file=alertmanager.yml");
    let mut norn = NornProcess::spawn(dir.path(), "standalone", &address, command);
    norn.ready().await;
    let client = reqwest::Client::new();
    for OversizedRequest { path, content_type, encoding, body, status, reason } in requests() {
        let length = body.len();
        let mut request = client.post(format!("http://{address}{path}")).body(body);
        for (name, value) in [("Content-Type", content_type), ("Content-Encoding", encoding)] {
            if !value.is_empty() {
                request = request.header(name, value);
            }
        }
        // Who sends on although the response is there may see the connection end first.
        if let Ok(response) = request.send().await {
            let found = response.status().as_u16();
            let text = response.text().await.unwrap_or_default();
            let displayed: String = text.chars().take(300).collect();
            let is_refused = found == status || (reason.is_empty() && found == 413);
            assert!(is_refused && text.contains(reason), "{path} with {length} bytes: {found} {displayed}");
        }
        assert!(norn.runs(), "it lives on after {length} bytes to {path}");
        norn.api().ready().await.expect("it answers others");
    }
}

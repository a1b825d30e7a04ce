//! Tests against servers on loopback that answer in either form.

use std::path::Path;
use std::sync::Mutex;

use axum::Router;
use axum::http::StatusCode;
use bytes::Bytes;
use model::varint::push_unsigned;
use model::{IntervalAggregate, Matcher, Samples, TimeRange};
use prost::Message as _;
use proto::prometheus::{
    Chunk, ChunkedReadResponse, ChunkedSeries, Label, QueryResult, ReadRequest, ReadResponse, Sample,
    TimeSeries,
};
use storage::{QueryMemory, ResolutionRange, SelectRequest, StorageError, WantedSamples};
use tokio::net::TcpListener;

use super::*;

fn external() -> Arc<ExternalLabels> {
    Arc::new(ExternalLabels::new(&[("site".to_owned(), "here".to_owned())].into()))
}

fn labels(instance: &str) -> Vec<Label> {
    let pairs = [("__name__", "up"), ("instance", instance), ("site", "here")];
    pairs.map(|(name, value)| Label { name: name.to_owned(), value: value.to_owned() }).to_vec()
}

fn sampled() -> Vec<u8> {
    let series = |instance: &str, times: &[i64]| TimeSeries {
        labels: labels(instance),
        samples: times.iter().map(|time| Sample { value: -1.0, timestamp: *time }).collect(),
        ..TimeSeries::default()
    };
    let timeseries = vec![series("other", &[10]), series("own", &[10, 20])];
    let response = ReadResponse { results: vec![QueryResult { timeseries }] };
    snap::raw::Encoder::new().compress_vec(&response.encode_to_vec()).expect("it is short")
}

/// Returns a chunked response of three messages; the second series has one chunk in each of two.
fn chunked() -> Vec<u8> {
    let mut body = Vec::new();
    for (instance, time) in [("other", 10), ("own", 10), ("own", 20)] {
        let mut samples = Samples::default();
        samples.push(TimestampMs(time), -1.0);
        let data = tsdb::encode(&samples, 0..1).data;
        let chunks = vec![Chunk { min_time_ms: time, max_time_ms: time, r#type: 1, data }];
        let chunked_series = vec![ChunkedSeries { labels: labels(instance), chunks }];
        let message = ChunkedReadResponse { chunked_series, query_index: 0 }.encode_to_vec();
        push_unsigned(&mut body, message.len() as u64);
        body.extend_from_slice(&crc32c::crc32c(&message).to_be_bytes());
        body.extend_from_slice(&message);
    }
    body
}

/// Starts a server with one response; each request is recorded as `START-END MATCHERS`.
async fn start(media_type: &'static str, body: Vec<u8>) -> (String, Arc<Mutex<Vec<String>>>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let url = format!("http://{}/read", listener.local_addr().expect("bound"));
    let requested = Arc::<Mutex<Vec<String>>>::default();
    let notes = Arc::clone(&requested);
    let respond = move |request: Bytes| {
        let request = snap::raw::Decoder::new().decompress_vec(&request).expect("snappy");
        let query = ReadRequest::decode(request.as_slice()).expect("a request").queries.remove(0);
        let matchers = query.matchers.iter().map(|m| format!("{}={}", m.name, m.value)).collect::<Vec<_>>();
        let start = query.start_timestamp_ms;
        let end = query.end_timestamp_ms;
        notes.lock().expect("no panic under it").push(format!("{start}-{end} {}", matchers.join(",")));
        let status = if body.is_empty() { StatusCode::BAD_GATEWAY } else { StatusCode::OK };
        let body = body.clone();
        async move { (status, [("content-type", media_type)], body) }
    };
    tokio::spawn(async move { axum::serve(listener, Router::new().fallback(respond)).await });
    (url, requested)
}

/// Selects `up` from 0 to 40 from one server; returns series with their samples, and warnings.
async fn select(section: &str, own_start_ms: i64) -> (Vec<String>, Vec<String>) {
    select_within(section, own_start_ms, QueryMemory::unlimited()).await.expect("no limit is reached")
}

/// Runs the same select with a memory limit.
async fn select_within(
    section: &str,
    own_start_ms: i64,
    memory: QueryMemory,
) -> Result<(Vec<String>, Vec<String>), StorageError> {
    let sources = config::ValueSources { base_dir: Path::new("/"), variable: &|_| None };
    let config = config::parse(&format!("remote_read: [{section}]"), sources).expect(section);
    let reads = RemoteReads::default();
    reads.set(&config.remote_read);
    let view = reads.servers(external(), Some(TimestampMs(own_start_ms)));
    let request = SelectRequest {
        matchers: vec![Matcher::equal("__name__", "up")],
        range: TimeRange::from_ms(0, 40),
        wanted: WantedSamples::All,
        steps: 1,
        aggregate: IntervalAggregate::Last,
        resolution: ResolutionRange::default(),
        series_limit: None,
        summaries: None,
    };
    let set = view.select(&request, &memory).await?;
    let display = |series: &storage::QuerySeries| {
        let mut samples = Samples::default();
        series.samples.read(TimeRange::from_ms(0, 40), &mut samples).expect("sound samples");
        let pairs: Vec<String> = samples
            .timestamps
            .iter()
            .zip(&samples.floats)
            .map(|(time, value)| format!("{value}@{time}"))
            .collect();
        format!("{} {}", series.labels.get("instance"), pairs.join(" "))
    };
    Ok((set.series.iter().map(display).collect(), set.warnings))
}

#[tokio::test]
async fn answers_that_explode_end_the_query_and_not_the_process() {
    let streamed = "application/x-streamed-protobuf; proto=prometheus.ChunkedReadResponse";
    let compressed = |bytes: &[u8]| snap::raw::Encoder::new().compress_vec(bytes).expect("it is short");
    let result = |series: Vec<u8>| {
        let mut body = vec![10];
        model::varint::push_bytes(&mut body, &series);
        body
    };
    let framed = |message: &[u8]| {
        let mut body = Vec::new();
        push_unsigned(&mut body, message.len() as u64);
        body.extend_from_slice(&crc32c::crc32c(message).to_be_bytes());
        [&body, message].concat()
    };
    // Two million series, or parts of one, of two bytes each.
    let many = [10, 0].repeat(2_000_000);
    let announced = [0xff, 0xff, 0xff, 0xff, 0x0f, 0];
    let limit = Err("bytes");
    let warning = |text| Ok(text);
    for (media_type, body, expected) in [
        ("application/x-protobuf", compressed(&result(many.clone())), limit),
        ("application/x-protobuf", compressed(&result(result(many.clone()))), limit),
        ("application/x-protobuf", announced.to_vec(), limit),
        (streamed, framed(&many), limit),
        (streamed, framed(&result([10, 0].repeat(2000))), warning("2000 labels, more than the 1024")),
        (streamed, vec![0xff; 20], warning("a message length is an unterminated varint")),
        (streamed, announced.to_vec(), warning("chunked_read_limit allows")),
    ] {
        let bytes = body.len();
        let (url, _) = start(media_type, body).await;
        let memory = storage::MemoryPool::new(u64::MAX).query(64 << 20);
        let found = select_within(&format!("{{url: '{url}', read_recent: true}}"), 20, memory).await;
        let found = found.map(|(_, warnings)| warnings.concat()).map_err(|error| error.to_string());
        let is_expected = match (&found, expected) {
            (Ok(found), Ok(expected)) | (Err(found), Err(expected)) => found.contains(expected),
            _ => false,
        };
        assert!(is_expected, "{media_type}, {bytes} bytes: {found:?}, expected {expected:?}");
    }
}

#[tokio::test]
async fn both_forms_are_read() {
    let streamed = "application/x-streamed-protobuf; proto=prometheus.ChunkedReadResponse";
    for (media_type, body) in [("application/x-protobuf", sampled()), (streamed, chunked())] {
        let (url, requested) = start(media_type, body).await;
        let (series, warnings) = select(&format!("{{url: '{url}', read_recent: true}}"), 20).await;
        assert_eq!(series, ["other -1@10", "own -1@10 -1@20"], "{media_type}");
        assert_eq!(warnings, Vec::<String>::new());
        assert_eq!(*requested.lock().expect("no panic under it"), ["0-40 __name__=up,site=here"]);
    }
}

#[tokio::test]
async fn a_series_that_is_sent_many_times_is_one() {
    let series = |at: i32| TimeSeries {
        labels: vec![Label { name: "__name__".to_owned(), value: "up".to_owned() }],
        samples: vec![Sample { value: f64::from(at), timestamp: i64::from(at % 3) }],
        ..TimeSeries::default()
    };
    let response =
        ReadResponse { results: vec![QueryResult { timeseries: (0..30_000).map(series).collect() }] };
    let body = snap::raw::Encoder::new().compress_vec(&response.encode_to_vec()).expect("it is short");
    let (url, _) = start("application/x-protobuf", body).await;
    let (mut series, warnings) = select(&format!("{{url: '{url}', read_recent: true}}"), 20).await;
    series.sort();
    assert_eq!(series, [" 0@0 1@1 2@2"], "{warnings:?}");
}

#[tokio::test]
async fn only_those_are_asked_who_may_know() {
    let (url, requested) = start("application/x-protobuf", sampled()).await;
    for (keys, own_start_ms, expected) in [
        ("", 20, Some("0-20 __name__=up,site=here")),
        ("", -1, None),
        ("read_recent: true", -1, Some("0-40 __name__=up,site=here")),
        ("filter_external_labels: false", 40, Some("0-40 __name__=up")),
        ("required_matchers: {__name__: up}", 40, Some("0-40 __name__=up,site=here")),
        ("required_matchers: {job: a}", 40, None),
    ] {
        select(&format!("{{url: '{url}', {keys}}}"), own_start_ms).await;
        let requested = std::mem::take(&mut *requested.lock().expect("no panic under it"));
        assert_eq!(requested.first().map(String::as_str), expected, "{keys}");
    }
}

#[tokio::test]
async fn who_does_not_answer_is_a_warning() {
    let streamed = "application/x-streamed-protobuf; proto=prometheus.ChunkedReadResponse";
    let mut torn = chunked();
    torn.truncate(torn.len() - 1);
    let mut damaged = chunked();
    damaged[20] ^= 1;
    for (media_type, body, keys, expected) in [
        (streamed, Vec::new(), "name: far", "remote_read far: remote server"),
        (streamed, torn, "name: far", "the response is truncated"),
        (streamed, damaged, "name: far", "its checksum is wrong"),
        (streamed, chunked(), "name: far, chunked_read_limit: 7", "chunked_read_limit allows 7"),
        ("text/html", chunked(), "name: far", "unsupported content type: text/html"),
    ] {
        let (url, _) = start(media_type, body).await;
        let (series, warnings) = select(&format!("{{url: '{url}', read_recent: true, {keys}}}"), 0).await;
        assert_eq!(series, Vec::<String>::new());
        assert!(warnings.len() == 1 && warnings[0].contains(expected), "{warnings:?}");
    }
}

#[test]
fn an_export_keeps_histograms_with_negative_counts() {
    let difference = model::FloatHistogram { count: -1.0, zero_count: -1.0, ..Default::default() };
    let histograms = vec![proto::convert::histogram_to_prometheus(7, &difference)];
    let result = QueryResult { timeseries: vec![TimeSeries { histograms, ..TimeSeries::default() }] };
    let response = ReadResponse { results: vec![QueryResult::default(), result] }.encode_to_vec();
    let body = snap::raw::Encoder::new().compress_vec(&response).expect("it is small");
    let results = decode_samples(&body, response.len()).expect("a valid response");
    assert_eq!(results[1][0].1.histograms[0].1.count, -1.0);
    assert!(decode_samples(&body, response.len() - 1).is_err());
}

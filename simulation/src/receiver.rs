//! A receiver of remote write outside the cluster, behind a link that can lose requests and responses.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use config::ValueSources;
use http_client::StreamDialer;
use model::LabelSet;
use prost::Message as _;
use proto::prometheus::WriteRequest;
use remote_write_client::ReceiverClient;
use tokio::io::{AsyncReadExt, AsyncWriteExt, BufReader, DuplexStream};

use crate::alertmanager::{RESPONSE, STREAM_BYTES, read_head};
use crate::clients::series_of;
use crate::environment::SimulationEnvironment;
use crate::history::SeriesNumber;
use crate::random::SplitMix;

/// Requests are small, so that faults hit slices that are half sent.
const CONFIG: &str = "remote_write:
  - name: far
    url: http://receiver.test/write
    queue_config: {batch_send_deadline: 500ms, max_samples_per_send: 10, max_backoff: 1s}
";

/// The receiver's samples, and the state of its link.
pub(crate) struct SimulatedReceiver {
    /// How many of a thousand requests are lost, and how many responses.
    pub(crate) lost_per_mille: u64,
    /// In order of time. The first value of a time stays.
    pub(crate) samples: BTreeMap<SeriesNumber, Vec<(i64, f64)>>,
    /// How many samples came again.
    pub(crate) repeats: u64,
    random: SplitMix,
}

impl SimulatedReceiver {
    pub(crate) fn new(seed: u64) -> Self {
        Self {
            lost_per_mille: 0,
            samples: BTreeMap::new(),
            repeats: 0,
            random: SplitMix::new(seed, "receiver"),
        }
    }

    /// Returns whether the sender gets a response.
    fn receive(&mut self, request: WriteRequest) -> bool {
        if self.random.chance(self.lost_per_mille) {
            return false;
        }
        for series in request.timeseries {
            let labels =
                LabelSet::from_pairs(series.labels.into_iter().map(|label| (label.name, label.value)));
            // The history does not know the results of rules.
            let Some(number) = series_of(&labels) else { continue };
            let known = self.samples.entry(number).or_default();
            for sample in series.samples {
                match known.binary_search_by_key(&sample.timestamp, |(time_ms, _)| *time_ms) {
                    Ok(_) => self.repeats += 1,
                    Err(position) => known.insert(position, (sample.timestamp, sample.value)),
                }
            }
        }
        !self.random.chance(self.lost_per_mille)
    }
}

/// Returns the clients by which an ingester reaches the receiver.
pub(crate) fn connect(environment: SimulationEnvironment) -> Vec<ReceiverClient> {
    let sources = ValueSources { base_dir: Path::new(""), variable: &|_| None };
    let config = discovery::Config::parse(CONFIG, sources).expect("a valid section");
    let dialer = StreamDialer::dialing(move |_| {
        let (client, server) = tokio::io::duplex(STREAM_BYTES);
        // The task ends with the connection.
        tokio::spawn(serve(environment.clone(), BufReader::new(server)));
        Ok(Box::new(client))
    });
    ReceiverClient::for_all(&config.remote_write, &dialer).expect("a valid receiver")
}

async fn serve(environment: SimulationEnvironment, mut stream: BufReader<DuplexStream>) -> io::Result<()> {
    loop {
        let mut body = vec![0; read_head(&mut stream).await?];
        stream.read_exact(&mut body).await?;
        let delay = environment.receiver.lock().random.millis(1, 30);
        tokio::time::sleep(delay).await;
        let body = snap::raw::Decoder::new().decompress_vec(&body).expect("senders compress requests");
        let request = WriteRequest::decode(body.as_slice()).expect("senders write valid requests");
        if !environment.receiver.lock().receive(request) {
            return Ok(());
        }
        stream.write_all(RESPONSE).await?;
    }
}

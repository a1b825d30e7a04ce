//! The Alertmanager to which rulers send alerts: it implements just enough HTTP, and checks every notice at once.

use std::collections::BTreeMap;
use std::io;

use alerts::Alarm;
use jiff::Timestamp;
use model::{LabelSet, TimestampMs};
use serde::Deserialize;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader, DuplexStream};

use crate::environment::SimulationEnvironment;

/// Bytes that may wait in each direction of a connection.
pub(crate) const STREAM_BYTES: usize = 64 << 10;
const LENGTH_HEADER: &str = "content-length:";
pub(crate) const RESPONSE: &[u8] = b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n";

/// An alert as it is posted to Alertmanagers.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct PostedAlert {
    labels: BTreeMap<String, String>,
    starts_at: String,
    ends_at: String,
}

/// Opens a connection to the Alertmanager; must be called within a tokio runtime.
pub(crate) fn connect(environment: SimulationEnvironment) -> DuplexStream {
    let (client, server) = tokio::io::duplex(STREAM_BYTES);
    tokio::spawn(async move {
        // The task ends with the connection.
        drop(serve(&environment, BufReader::new(server)).await);
    });
    client
}

async fn serve(environment: &SimulationEnvironment, mut stream: BufReader<DuplexStream>) -> io::Result<()> {
    loop {
        let mut body = vec![0; read_head(&mut stream).await?];
        stream.read_exact(&mut body).await?;
        let alerts: Vec<PostedAlert> = serde_json::from_slice(&body)?;
        for alert in alerts {
            check(environment, alert)?;
        }
        stream.write_all(RESPONSE).await?;
    }
}

/// Reads the head of a request; returns the length of its body.
pub(crate) async fn read_head(stream: &mut BufReader<DuplexStream>) -> io::Result<usize> {
    let mut length = 0;
    loop {
        let mut line = String::new();
        if stream.read_line(&mut line).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        let line = line.trim().to_ascii_lowercase();
        if line.is_empty() {
            return Ok(length);
        }
        if let Some(bytes) = line.strip_prefix(LENGTH_HEADER) {
            length = bytes.trim().parse().map_err(io::Error::other)?;
        }
    }
}

fn check(environment: &SimulationEnvironment, alert: PostedAlert) -> io::Result<()> {
    let now_ms = TimestampMs::now().0;
    let starts_at_ms = time_ms(&alert.starts_at)?;
    let ends_at_ms = Some(time_ms(&alert.ends_at)?).filter(|ends_at_ms| *ends_at_ms <= now_ms);
    let labels = LabelSet::from_pairs(alert.labels);
    // Alarms are not in the alert state. Only these have time to fire, and the runs with long absences check the cause of the first.
    if [Alarm::RedundancyLost, Alarm::ShardWithoutLeader].map(Alarm::name).contains(&labels.get("alertname"))
    {
        return Ok(());
    }
    let heard = environment.alerts.lock().hear(labels, starts_at_ms, ends_at_ms);
    if let Err(how) = heard {
        environment.violations.record("nobody is notified of what is not committed", &how);
    }
    Ok(())
}

fn time_ms(text: &str) -> io::Result<i64> {
    let time: Timestamp = text.parse().map_err(io::Error::other)?;
    Ok(time.as_millisecond())
}

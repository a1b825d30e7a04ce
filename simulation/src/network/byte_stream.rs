//! A connection through the network that carries bytes, like TCP. Real HTTP clients and servers speak over it.

use bytes::Bytes;
use http_body::Frame;
use hyper::server::conn::http1;
use hyper_util::rt::TokioIo;
use hyper_util::service::TowerToHyperService;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream};

use super::line::{FlowItem, FlowReceiver, FlowSender, connect, flow};
use super::{MachineNumber, SimulatedNetwork};

/// Bytes that may wait at each end of a connection, and that travel as one frame.
const BUFFER_BYTES: usize = 16 << 10;

/// Opens a connection to the HTTP server at an address. One that fails or breaks ends the stream.
pub(super) fn dial(network: SimulatedNetwork, client: MachineNumber, address: String) -> DuplexStream {
    let (stream, client_end) = tokio::io::duplex(BUFFER_BYTES);
    tokio::spawn(async move {
        let address = network.resolve(client, &address, &mut None);
        let Ok(listener) = connect(&network, client, &address).await else { return };
        let (to_server, from_client) = flow(&network, client, listener.machine);
        let (to_client, from_server) = flow(&network, listener.machine, client);
        let service = TowerToHyperService::new(listener.routes);
        listener.handle.spawn(async move {
            let (stream, server_end) = tokio::io::duplex(BUFFER_BYTES);
            let serving = http1::Builder::new().serve_connection(TokioIo::new(stream), service);
            // A broken connection is the client's to notice.
            drop(futures::future::join(serving, carry(server_end, to_client, from_client)).await);
        });
        carry(client_end, to_server, from_server).await;
    });
    stream
}

/// Moves bytes between one end of a connection and the network, until either closes.
async fn carry(end: DuplexStream, mut sender: FlowSender, mut receiver: FlowReceiver) {
    let (mut reader, mut writer) = tokio::io::split(end);
    let sending = async {
        let mut buffer = vec![0; BUFFER_BYTES];
        while let Ok(count @ 1..) = reader.read(&mut buffer).await {
            if !sender.send(FlowItem::Frame(Frame::data(Bytes::copy_from_slice(&buffer[..count])))).await {
                return;
            }
        }
        sender.send(FlowItem::End).await;
    };
    let receiving = async {
        while let Ok(FlowItem::Frame(frame)) = receiver.next().await {
            if writer.write_all(&frame.into_data().unwrap_or_default()).await.is_err() {
                return;
            }
        }
    };
    tokio::select! {
        biased;
        () = receiving => {}
        () = sending => {}
    }
}

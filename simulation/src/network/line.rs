//! A channel through the network: forwards the calls of a generated client to the services of another machine.
//!
//! Each call has two flows, one per direction. Each flow keeps its order, but calls may overtake one another. The
//! handler runs on the called machine and is dropped when its caller gives up, like a reset stream.

use std::convert::Infallible;
use std::pin::pin;
use std::sync::Arc;

use bytes::Bytes;
use futures::{FutureExt, StreamExt};
use http::{Request, Response};
use http_body::Frame;
use http_body_util::{BodyExt, Full, StreamBody};
use parking_lot::Mutex;
use proto::connect::{Channel, ChannelError};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, timeout};
use tonic::Status;
use tonic::body::Body;
use tower::util::BoxCloneSyncService;
use tower::{ServiceExt, service_fn};

use super::names::WrongConnection;
use super::{CONNECT_TIMEOUT, KEEPALIVE, MachineNumber, ServiceListener, SimulatedNetwork};
use crate::ambient::{self, sleep_until};

/// Maximum number of frames in transit per flow; further sends wait.
const FRAMES_MAX: usize = 64;
/// Calls that may be lost or duplicated, which Raft tolerates.
const RAFT_PATH: &str = "/norn.raft.v1.Raft/Call";

/// An item in transit.
pub(super) enum FlowItem {
    Head(Box<http::response::Parts>),
    Frame(Frame<Bytes>),
    End,
}

/// The sending end of a flow between two machines.
pub(super) struct FlowSender {
    network: SimulatedNetwork,
    from: MachineNumber,
    to: MachineNumber,
    cargo: mpsc::Sender<(Instant, FlowItem)>,
    last: Instant,
}

pub(super) struct FlowReceiver {
    cargo: mpsc::Receiver<(Instant, FlowItem)>,
    /// Cut times of the flow's link and of the reverse link.
    links: [watch::Receiver<Option<Instant>>; 2],
}

/// Returns a channel to an address. Each call looks up the current listener, unless the channel is connected to a wrong one.
pub(super) fn channel(network: SimulatedNetwork, from: MachineNumber, address: String) -> Channel {
    let wrong_connection = Arc::new(Mutex::new(None::<WrongConnection>));
    BoxCloneSyncService::new(service_fn(move |request: Request<Body>| {
        let reached = network.resolve(from, &address, &mut wrong_connection.lock());
        call(network.clone(), from, reached, request)
    }))
}

fn broken(reason: &str) -> Status {
    Status::unavailable(reason)
}

async fn call(
    network: SimulatedNetwork,
    client: MachineNumber,
    address: String,
    request: Request<Body>,
) -> Result<Response<Body>, ChannelError> {
    let listener = connect(&network, client, &address).await.map_err(ChannelError::new)?;
    let server = listener.machine;
    let response = if request.uri().path() == RAFT_PATH {
        call_raft(&network, client, &listener, request).await
    } else {
        let (parts, body) = request.into_parts();
        let (sender, receiver) = flow(&network, client, server);
        tokio::spawn(sender.send_all(body));
        dispatch(&network, client, &listener, Request::from_parts(parts, receiver.into_body())).await
    };
    if response.is_err() {
        network.set_connected(client, server, false);
    }
    response.map_err(ChannelError::new)
}

/// Finds the listener and ensures a connection.
pub(super) async fn connect(
    network: &SimulatedNetwork,
    client: MachineNumber,
    address: &str,
) -> Result<ServiceListener, Status> {
    let refused = || broken("connection refused");
    let Some(listener) = network.listener(address) else {
        sleep_until(network.arrival(client, client)).await;
        return Err(refused());
    };
    let server = listener.machine;
    if !network.is_connected(client, server) {
        let opened = async {
            for (from, to) in [(client, server), (server, client)] {
                sleep_until(network.arrival(from, to)).await;
                // The network outlives its machines.
                drop(network.cut_since(from, to).wait_for(Option::is_none).await);
            }
        };
        timeout(CONNECT_TIMEOUT, opened).await.map_err(|_| broken("connection timeout"))?;
        if network.listener(address).is_none_or(|now| now.machine != server) {
            return Err(refused());
        }
        network.set_connected(client, server, true);
    }
    network.listener(address).ok_or_else(refused)
}

/// Forwards a Raft message, which is complete before it is sent, and may be lost or duplicated.
async fn call_raft(
    network: &SimulatedNetwork,
    client: MachineNumber,
    listener: &ServiceListener,
    request: Request<Body>,
) -> Result<Response<Body>, Status> {
    let server = listener.machine;
    let (parts, body) = request.into_parts();
    let message = body.collect().await?.to_bytes();
    let copy = || {
        let (sender, receiver) = flow(network, client, server);
        tokio::spawn(sender.send_all(Body::new(Full::new(message.clone()))));
        Request::from_parts(parts.clone(), receiver.into_body())
    };
    if network.is_affected(client, server) {
        network.note("lost", client, server, &[]);
        return std::future::pending().await;
    }
    if network.is_affected(client, server) {
        network.note("twice", client, server, &[]);
        let network = network.clone();
        let listener = listener.clone();
        let copy = copy();
        // The response to the duplicate is ignored.
        tokio::spawn(async move { drop(dispatch(&network, client, &listener, copy).await) });
    }
    let response = dispatch(network, client, listener, copy()).await;
    if network.is_affected(server, client) {
        network.note("answer lost", server, client, &[]);
        return std::future::pending().await;
    }
    response
}

/// Passes a request to the services of the called machine, and waits for the head of the response.
async fn dispatch(
    network: &SimulatedNetwork,
    client: MachineNumber,
    listener: &ServiceListener,
    request: Request<Body>,
) -> Result<Response<Body>, Status> {
    let (sender, mut response) = flow(network, listener.machine, client);
    network.note(request.uri().path(), client, listener.machine, &[]);
    let routes = listener.routes.clone();
    let arrives = network.arrival(client, listener.machine);
    let mut cut_since = network.cut_since(client, listener.machine);
    listener.handle.spawn(async move {
        sleep_until(arrives).await;
        // A handler that reads no body would otherwise answer across a cut link.
        tokio::select! {
            biased;
            () = cut_since.wait_for(Option::is_none).map(drop) => {}
            () = sender.cargo.closed() => return,
        }
        serve(routes, request, sender).await;
    });
    match response.next().await? {
        FlowItem::Head(head) => Ok(Response::from_parts(*head, response.into_body())),
        _ => Err(broken("the answer has no head")),
    }
}

/// Handles a request on the called machine.
async fn serve(routes: tonic::service::Routes, request: Request<Body>, mut sender: FlowSender) {
    let cargo = sender.cargo.clone();
    let handle = async {
        let response: Result<_, Infallible> = routes.oneshot(request).await;
        let Ok(response) = response;
        let (head, body) = response.into_parts();
        if sender.send(FlowItem::Head(Box::new(head))).await {
            sender.send_all(body).await;
        }
    };
    tokio::select! {
        biased;
        () = handle => {}
        () = cargo.closed() => {}
    }
}

pub(super) fn flow(
    network: &SimulatedNetwork,
    from: MachineNumber,
    to: MachineNumber,
) -> (FlowSender, FlowReceiver) {
    let (cargo, received) = mpsc::channel(FRAMES_MAX);
    let links = [network.cut_since(from, to), network.cut_since(to, from)];
    let sender = FlowSender { network: network.clone(), from, to, cargo, last: ambient::true_now() };
    (sender, FlowReceiver { cargo: received, links })
}

impl FlowSender {
    /// Sends the frames of a body. A broken body gets no end marker, so the receiver notices.
    async fn send_all(mut self, body: Body) {
        let mut body = pin!(body);
        while let Some(frame) = body.frame().await {
            let Ok(frame) = frame else { return };
            if !self.send(FlowItem::Frame(frame)).await {
                return;
            }
        }
        self.send(FlowItem::End).await;
    }

    /// Sends one item; returns whether the receiver still exists.
    pub(super) async fn send(&mut self, cargo: FlowItem) -> bool {
        self.last = self.network.arrival(self.from, self.to).max(self.last);
        if let FlowItem::Frame(frame) = &cargo {
            let data = frame.data_ref().map(Bytes::as_ref).unwrap_or_default();
            self.network.note("frame", self.from, self.to, data);
            *self.network.0.lock().frames.entry(self.from).or_default() += 1;
        }
        self.cargo.send((self.last, cargo)).await.is_ok()
    }
}

impl FlowReceiver {
    /// Returns the next item.
    pub(super) async fn next(&mut self) -> Result<FlowItem, Status> {
        let Self { cargo, links } = self;
        let [there, back] = links;
        let mut open = there.clone();
        let arrived = async {
            let Some((at, cargo)) = cargo.recv().await else {
                return Err(broken("connection reset"));
            };
            sleep_until(at).await;
            // The network outlives its machines.
            drop(open.wait_for(Option::is_none).await);
            Ok(cargo)
        };
        tokio::select! {
            biased;
            arrived = arrived => arrived,
            () = given_up(there) => Err(broken("keep-alive timed out")),
            () = given_up(back) => Err(broken("keep-alive timed out")),
        }
    }

    /// Returns the rest of the flow as a body.
    fn into_body(self) -> Body {
        let frames = futures::stream::unfold(Some(self), |receiver| async move {
            let mut receiver = receiver?;
            match receiver.next().await {
                Ok(FlowItem::Frame(frame)) => Some((Ok(frame), Some(receiver))),
                Ok(FlowItem::End) => None,
                Ok(FlowItem::Head(_)) => Some((Err(broken("a second head")), None)),
                Err(status) => Some((Err(status), None)),
            }
        });
        Body::new(StreamBody::new(frames.boxed()))
    }
}

/// Returns once a link has been cut for so long that its connections break.
async fn given_up(cut_since: &mut watch::Receiver<Option<Instant>>) {
    loop {
        let since = *cut_since.borrow_and_update();
        let long_enough = async {
            match since {
                Some(since) => sleep_until(since + KEEPALIVE).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            biased;
            () = long_enough => return,
            changed = cut_since.changed() => if changed.is_err() { std::future::pending().await },
        }
    }
}

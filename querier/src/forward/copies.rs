//! Decides how many members get a forwarded request (`docs/design/ingestion.md#forwarding`).
//!
//! Sending the same samples, alerts or silence twice changes nothing, but every copy of a write waits for the same shards. So a
//! second member is asked only when the first one is lost, or has kept the request for longer than a slow shard explains: a
//! process that answers its probes may still be cut off from all shards.

use std::pin::pin;
use std::time::Duration;

use axum::response::Response;
use cluster::{ControlState, MemberRole};
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use http::StatusCode;
use tokio::sync::{Notify, watch};
use tokio::time::{sleep, timeout};

use super::{ForwardedRequest, PushForwarder, SILENT_FOR, STUCK_FOR, later};

/// How many members may work on one request.
const COPIES_MAX: usize = 2;
/// How long a member may take to confirm that it has a request, or to answer a probe.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a member may work on a request before another gets it too: longer than an election, or than finding a relay.
const RESPONSE_WAIT: Duration = Duration::from_secs(6);
/// The pause before each probe of a member that works on a request.
const PROBE_PAUSE: Duration = Duration::from_millis(500);
/// Any response to this shows that the process runs.
pub(super) const PROBE_PATH: &str = "/-/healthy";

/// How asking one member ended.
struct ForwardAttempt {
    response: Result<Response, String>,
    /// Whether the member may have worked on the request, or still may.
    is_copy: bool,
}

impl PushForwarder {
    /// Tries members in order, starting the next when one fails or falls silent. If all fail, a member's own reason says more
    /// than a broken connection.
    pub(super) async fn send(&self, addresses: &[String], push: &ForwardedRequest) -> Response {
        let mut others = addresses.iter();
        let mut refusal = None;
        let mut failure = format!("no {} is live", self.role);
        let mut ended_copies = 0;
        let silence = Notify::new();
        let mut running = FuturesUnordered::new();
        loop {
            if ended_copies + running.len() < COPIES_MAX {
                running.extend(others.next().map(|address| self.attempt(address, push, &silence)));
            }
            let attempt = tokio::select! {
                attempt = running.next() => attempt,
                () = silence.notified() => continue,
            };
            let Some(ForwardAttempt { response, is_copy }) = attempt else {
                return refusal.unwrap_or_else(|| later(&failure));
            };
            ended_copies += usize::from(is_copy);
            match response {
                Ok(response) if response.status() != StatusCode::SERVICE_UNAVAILABLE => return response,
                // Another ingester would wait for the same shard.
                Ok(response) if is_copy && self.role == MemberRole::Ingester && !push.body.is_empty() => {
                    return response;
                }
                Ok(response) => refusal = Some(response),
                Err(reason) => failure = reason,
            }
        }
    }

    /// Asks one member. If it falls silent or is stuck, notifies `silence` and goes on waiting while it is a member.
    async fn attempt(&self, address: &str, push: &ForwardedRequest, silence: &Notify) -> ForwardAttempt {
        let (receipt, received) = watch::channel(false);
        let mut response = pin!(self.ask(address, push, receipt));
        tokio::select! {
            biased;
            response = &mut response => {
                // A request without a body gets no receipt.
                let is_copy = *received.borrow() || (response.is_ok() && push.body.is_empty());
                return ForwardAttempt { response, is_copy };
            }
            () = self.falls_silent(address, received.clone()) => self.ask_last(address, SILENT_FOR),
            () = sleep(RESPONSE_WAIT) => self.ask_last(address, STUCK_FOR),
        }
        silence.notify_one();
        let mut states = self.session.watch();
        let response = tokio::select! {
            response = response => response,
            _ = states.wait_for(|state| has_left(state, address)) => Err(format!("{address} is not responding")),
        };
        ForwardAttempt { response, is_copy: true }
    }

    /// Returns when a member does not confirm a request, or is lost afterwards.
    async fn falls_silent(&self, address: &str, mut received: watch::Receiver<bool>) {
        let mut is_alive = timeout(CONFIRM_TIMEOUT, received.changed()).await.is_ok();
        while is_alive {
            sleep(PROBE_PAUSE).await;
            let probe =
                ForwardedRequest { path_and_query: PROBE_PATH.to_owned(), ..ForwardedRequest::default() };
            let response =
                timeout(CONFIRM_TIMEOUT, self.ask(address, &probe, watch::Sender::new(false))).await;
            is_alive = matches!(response, Ok(Ok(_))) && !has_left(&self.session.state(), address);
        }
    }
}

/// Returns whether the membership of the process at an address has ended, as when it is cut off from the others.
fn has_left(state: &ControlState, address: &str) -> bool {
    let mut there = state.members.values().filter(|member| member.http_address == address).peekable();
    there.peek().is_some() && there.all(|member| !member.live)
}

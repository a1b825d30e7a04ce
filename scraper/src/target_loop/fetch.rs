//! Requests the metrics of one target, over a connection that is kept open between scrapes, within its limits.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use config::secrets::SecretTexts;
use http::Method;
use http::header::{
    ACCEPT, ACCEPT_ENCODING, CONTENT_ENCODING, CONTENT_TYPE, HeaderMap, HeaderValue, USER_AGENT,
};
use http_client::{HttpClientSettings, HttpRequestHead, HttpSession};
use scrape::{CreatedLines, accept_header};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::ScraperError;
use crate::role::ScraperShared;
use crate::target::ScrapeTarget;
use crate::target_loop::body::{BodyEncoding, limit_of};

/// The buffer for a body is 1/32 larger than the last body. Otherwise one more digit in the body would make the buffer
/// double and be copied.
const SPARE_SHARE: usize = 32;

/// A response before decoding.
#[derive(Debug)]
pub(crate) struct ScrapeResponse {
    pub(crate) body: Vec<u8>,
    pub(crate) encoding: BodyEncoding,
    pub(crate) content_type: String,
    pub(crate) created: CreatedLines,
    /// Reserves its part of the space for all bodies.
    _room: OwnedSemaphorePermit,
    /// Memory for decompressed bodies.
    pub(crate) decoded_room: Arc<Semaphore>,
}

/// HTTP client of one target.
pub(crate) struct TargetClient {
    /// Space for bodies being received, in bytes, shared by all targets. If it is full, a body waits, up to the scrape
    /// timeout.
    room: Arc<Semaphore>,
    room_bytes: usize,
    /// Room for decoded bodies; see [`ScraperShared::decoded_bodies`].
    decoded_room: Arc<Semaphore>,
    session: HttpSession,
    /// Constant headers of each request.
    headers: HeaderMap,
    created: CreatedLines,
    /// Size of the last body: the next one is probably similar.
    expected_bytes: usize,
}

impl TargetClient {
    pub(crate) fn new(target: &ScrapeTarget, shared: &ScraperShared) -> Self {
        let accept = accept_header(&target.job.scrape_protocols, target.job.escaping);
        let timeout_seconds = (target.timeout_ms as f64 / 1000.0).to_string();
        let encoding = match (target.job.enable_compression, shared.asks_for_zstd) {
            (false, _) => "identity",
            (true, false) => "gzip",
            (true, true) => "zstd,gzip",
        };
        let mut headers = HeaderMap::new();
        let text = |text: &str| HeaderValue::from_str(text).expect("made of ASCII constants and numbers");
        headers.insert(ACCEPT, text(&accept));
        headers.insert(ACCEPT_ENCODING, text(encoding));
        headers.insert(USER_AGENT, text(concat!("Norn/", env!("CARGO_PKG_VERSION"))));
        headers.insert("x-prometheus-scrape-timeout-seconds", text(&timeout_seconds));
        let client = match &shared.dialer {
            Some(dialer) => HttpClientSettings::dialing(&target.job.http, dialer.clone()),
            None => target.client.clone(),
        };
        Self {
            room: shared.bodies.clone(),
            room_bytes: shared.bodies_bytes_max,
            decoded_room: shared.decoded_bodies.clone(),
            session: HttpSession::new(client),
            headers,
            created: if shared.reads_starts { CreatedLines::Starts } else { CreatedLines::Series },
            expected_bytes: 0,
        }
    }

    /// Requests the metrics once, within the timeout. Cancel-safe: the next call opens a new connection.
    ///
    /// # Errors
    /// [`ScraperError`] when there is no response with status 200 within timeout and size.
    pub(crate) async fn fetch(&mut self, target: &ScrapeTarget) -> Result<ScrapeResponse, ScraperError> {
        let timeout = Duration::from_millis(target.timeout_ms);
        let response = tokio::time::timeout(timeout, self.ask(target)).await;
        response.unwrap_or_else(|_| Err(ScraperError::Timeout { url: target.url.to_string() }))
    }

    /// Returns the secrets of the last request.
    pub(crate) fn secrets(&self) -> SecretTexts {
        self.session.secrets()
    }

    async fn ask(&mut self, target: &ScrapeTarget) -> Result<ScrapeResponse, ScraperError> {
        let request = HttpRequestHead {
            method: Method::GET,
            url: &target.url,
            headers: &self.headers,
            body: Bytes::new(),
        };
        let mut response = self.session.send(request).await?;
        if response.status() != http::StatusCode::OK {
            return Err(ScraperError::Status(response.status()));
        }
        let encoding = BodyEncoding::parse(response.header(CONTENT_ENCODING));
        let content_type = response.header(CONTENT_TYPE).to_owned();
        let limit = limit_of(target.job.limits.body_size_bytes);
        let mut body = Vec::with_capacity(self.expected_bytes + self.expected_bytes / SPARE_SHARE);
        let mut room = self.take_room(0).await;
        while let Some(data) = response.chunk().await? {
            // No encoding makes a body larger than its limit by much; the exact check follows after decoding.
            if (body.len() + data.len()) as u64 > limit {
                return Err(ScraperError::BodyTooLarge);
            }
            if body.len() + data.len() > self.room_bytes {
                return Err(ScraperError::BodyExceedsMemory(self.room_bytes));
            }
            room.merge(self.take_room(data.len()).await);
            body.extend_from_slice(&data);
        }
        self.expected_bytes = body.len();
        self.session.keep(response);
        Ok(ScrapeResponse {
            body,
            encoding,
            content_type,
            created: self.created,
            _room: room,
            decoded_room: self.decoded_room.clone(),
        })
    }

    async fn take_room(&self, bytes: usize) -> OwnedSemaphorePermit {
        // One frame is far below 4 GiB.
        let room = self.room.clone().acquire_many_owned(bytes as u32).await;
        room.expect("the semaphore is never closed")
    }
}

//! Pushgateway's API: `PUT`, `POST` and `DELETE` under `/metrics/job/<job>{/<label>/<value>}`, and `GET /api/v1/metrics`.
//!
//! A push is read, its series get the group's labels, and it is kept as a whole or refused as a whole; a
//! refused one shows as `push_failure_time_seconds`. Names and labels follow the original, and so do error
//! texts. Only the classic part of a native histogram is kept. Not here: the storage of the groups.
//!
//! Source: Pushgateway `handler/push.go`, `storage/diskmetricstore.go`, `api/v1/api.go`.

mod json;
mod read;

use std::collections::BTreeMap;
use std::sync::Arc;

use access::Caller;
use async_trait::async_trait;
use axum::body::Bytes;
use axum::extract::{Request, State};
use axum::response::{IntoResponse, Response};
use http::{HeaderMap, Method, StatusCode, header};
use model::ErrorKind;
use model::pushed::{GROUPS_BYTES_MAX, GROUPS_MAX, GroupLabels, OtherFamilies, PushedFamily, PushedGroup};
use request_body::{BodyError, decompress, read_body, request_memory};
use route_table::{Access, Endpoint, RouteTable, get, on};
use storage::{RequestMemory, StorageError};
use tokio::task::{JoinError, spawn_blocking};

use crate::body_error;
use crate::intake::{Intake, Protocol, add_retry_after, respond_with};

/// Maximum body size; the stored part is smaller still.
const BODY_BYTES_MAX: usize = 4 << 20;
/// The memory for each byte of a body once it is parsed: a line of 12 bytes can declare a family.
const PARSED_BYTES_PER_BYTE: usize = 16;

/// Storage of pushed groups.
#[async_trait]
pub trait PushedGroups: Send + Sync {
    /// Returns all groups, in the order of their labels, with every change that was answered before.
    ///
    /// # Errors
    /// Kind `Unavailable` when the same may succeed later.
    async fn groups(&self) -> Result<Vec<Arc<PushedGroup>>, StorageError>;

    /// Stores families of a group, with the current time as their push time.
    ///
    /// # Errors
    /// Kind `LimitExceeded` when there is no room; `Unavailable` when the same push may succeed later.
    async fn push(
        &self,
        labels: GroupLabels,
        families: BTreeMap<String, PushedFamily>,
        others: OtherFamilies,
    ) -> Result<(), StorageError>;

    /// Records the current time as that of a refused push.
    ///
    /// # Errors
    /// Fails like [`PushedGroups::push`].
    async fn note_failure(&self, labels: GroupLabels) -> Result<(), StorageError>;

    /// Deletes a group.
    ///
    /// # Errors
    /// Kind `Unavailable` when the same may succeed later.
    async fn delete(&self, labels: GroupLabels) -> Result<(), StorageError>;
}

type Groups = Arc<dyn PushedGroups>;

/// Served by ingesters, and forwarded by queriers.
pub const PUSH_GROUP_ENDPOINT: Endpoint =
    Endpoint::new(Access::Write, "/metrics/{*group}", "Pushgateway: replace, update or delete a group");
/// Served by ingesters, and forwarded by queriers.
pub const PUSHED_GROUPS_ENDPOINT: Endpoint =
    Endpoint::new(Access::Read, "/api/v1/metrics", "Pushgateway: list groups");

/// Returns the routes.
pub(crate) fn routes(groups: Groups, intake: Arc<Intake>) -> RouteTable {
    let change = PUSH_GROUP_ENDPOINT.serve(on(&[Method::PUT, Method::POST, Method::DELETE], change));
    RouteTable::with_state((Arc::clone(&groups), intake), [change])
        .merge(RouteTable::with_state(groups, [PUSHED_GROUPS_ENDPOINT.serve(get(show))]))
}

/// Why a change was not made.
struct Refusal(StatusCode, String);

impl From<StorageError> for Refusal {
    fn from(error: StorageError) -> Self {
        let status = match error.kind {
            // There is no room, and there will not be soon.
            ErrorKind::LimitExceeded | ErrorKind::Invalid => StatusCode::BAD_REQUEST,
            kind if proto::error::row_of(kind).retry => StatusCode::SERVICE_UNAVAILABLE,
            _ => StatusCode::INTERNAL_SERVER_ERROR,
        };
        Self(status, error.to_string())
    }
}

impl Refusal {
    fn bad_request(reason: impl std::fmt::Display) -> Self {
        Self(StatusCode::BAD_REQUEST, reason.to_string())
    }
}

impl From<JoinError> for Refusal {
    fn from(error: JoinError) -> Self {
        Self(StatusCode::INTERNAL_SERVER_ERROR, format!("the push could not be read: {error}"))
    }
}

impl IntoResponse for Refusal {
    fn into_response(self) -> Response {
        let Self(status, reason) = self;
        add_retry_after(respond_with(status, &reason))
    }
}

async fn own_groups(groups: &Groups, caller: &Caller) -> Result<Vec<Arc<PushedGroup>>, StorageError> {
    let mut found = groups.groups().await?;
    found.retain(|group| caller.own().contains(|label| group.labels.get(label).map(String::as_str)));
    Ok(found)
}

/// Refuses a push of so many bytes if the tenant's other groups leave no room for it.
fn check_share(
    caller: &Caller,
    own: &[Arc<PushedGroup>],
    labels: &GroupLabels,
    bytes: usize,
) -> Result<(), Refusal> {
    let others = || own.iter().filter(|group| group.labels != *labels);
    if caller.tenant().is_none() {
        return Ok(());
    }
    let bytes = bytes + others().map(|group| group.bytes()).sum::<usize>();
    let refusal = caller.exceeds_share("pushed_groups", others().count() + 1, GROUPS_MAX);
    match refusal.or_else(|| caller.exceeds_share("pushed_bytes", bytes, GROUPS_BYTES_MAX)) {
        Some(reason) => Err(Refusal::bad_request(reason)),
        None => Ok(()),
    }
}

async fn show(State(groups): State<Groups>, request: Request) -> Response {
    let caller = Caller::from_request(request.extensions());
    match own_groups(&groups, &caller).await {
        Ok(groups) => json::respond(&groups),
        Err(error) => Refusal::from(error).into_response(),
    }
}

async fn change(State((groups, intake)): State<(Groups, Arc<Intake>)>, request: Request) -> Response {
    let is_push = request.method() != Method::DELETE;
    let uri = request.uri().clone();
    match try_change(&groups, request).await {
        Ok(status) => status.into_response(),
        Err(refusal) => {
            if is_push && refusal.0 == StatusCode::BAD_REQUEST {
                intake.count_bad_request(Protocol::Pushgateway, &format!("{}: {}", uri.path(), refusal.1));
            }
            refusal.into_response()
        }
    }
}

async fn try_change(groups: &Groups, request: Request) -> Result<StatusCode, Refusal> {
    let (parts, body) = request.into_parts();
    let Some(mut labels) = read::group_labels(parts.uri.path()).map_err(Refusal::bad_request)? else {
        return Err(Refusal(StatusCode::NOT_FOUND, "404 page not found".to_owned()));
    };
    let caller = Caller::from_request(&parts.extensions);
    // All series of the group get the label from its key.
    caller.label(&mut labels).map_err(Refusal::bad_request)?;
    if parts.method == Method::DELETE {
        groups.delete(labels).await?;
        return Ok(StatusCode::ACCEPTED);
    }
    let memory = request_memory(&parts.extensions);
    let body = read_body(body, BODY_BYTES_MAX, &memory).await.map_err(body_error)?;
    let headers = parts.headers;
    let group = labels.clone();
    let families = spawn_blocking(move || {
        let content_type = headers.get(header::CONTENT_TYPE).and_then(|value| value.to_str().ok());
        let format = read::format(content_type.unwrap_or_default());
        let body = decompressed(&headers, body, &memory).map_err(body_error)?;
        memory.reserve(PARSED_BYTES_PER_BYTE * body.len()).map_err(StorageError::from)?;
        read::families(format, &body, &group).map_err(Refusal::bad_request)
    });
    let families = families.await??;
    let known = own_groups(groups, &caller).await?;
    let bytes =
        families.iter().flatten().map(|(name, family)| name.len() + family.help.len() + family.samples.len());
    check_share(&caller, &known, &labels, bytes.sum())?;
    let checked = match families {
        Ok(families) => {
            let group = labels.clone();
            spawn_blocking(move || read::check_types(&families, &group, &known).map(|()| families)).await?
        }
        Err(reason) => Err(reason),
    };
    match checked {
        Ok(families) => {
            let others =
                if parts.method == Method::PUT { OtherFamilies::Dropped } else { OtherFamilies::Kept };
            groups.push(labels, families, others).await?;
            Ok(StatusCode::OK)
        }
        Err(reason) => {
            groups.note_failure(labels).await?;
            let text = format!("pushed metrics are invalid or inconsistent with existing metrics: {reason}");
            Err(Refusal::bad_request(text))
        }
    }
}

fn decompressed(headers: &HeaderMap, body: Bytes, memory: &RequestMemory) -> Result<Bytes, BodyError> {
    let encoding =
        headers.get(header::CONTENT_ENCODING).map_or("", |value| value.to_str().unwrap_or("unreadable"));
    match encoding {
        "" | "identity" => Ok(body),
        "gzip" => decompress(flate2::read::MultiGzDecoder::new(&*body), BODY_BYTES_MAX, memory),
        "snappy" => decompress(snap::read::FrameDecoder::new(&*body), BODY_BYTES_MAX, memory),
        other => {
            Err(BodyError::Unreadable(format!("unsupported compression: {other}, supported: [gzip, snappy]")))
        }
    }
}

//! Waits for the report of one member. A member that gives none becomes a warning, and does not fail the page.

use std::time::Duration;

use cluster::ClusterMember;
use proto::connect::{AddressError, ResponseReservation, keep_reserved};
use session::ClusterSession;
use tonic::{Response, Status};

/// How long a scraper or ruler may take to report its targets or rules.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

/// Why a member gave no report.
#[derive(Debug, thiserror::Error)]
pub(super) enum ReportError {
    #[error("{}", service::chain(.0))]
    Address(#[from] AddressError),
    /// A scraper or ruler was too slow.
    #[error("no answer within {} seconds", RESPONSE_TIMEOUT.as_secs())]
    Timeout,
    /// An ingester was too slow for the overview, which waits only this long.
    #[error("no answer within {} s", .0.as_secs())]
    OverviewTimeout(Duration),
    #[error("{}", .0.message())]
    Status(#[from] Status),
}

/// Waits for the response of a scraper or ruler.
pub(super) async fn await_report<T>(
    call: impl Future<Output = Result<Response<T>, Status>>,
) -> Result<T, ReportError> {
    Ok(await_list(call).await?.0)
}

/// Waits for a response that may be long, and returns it with the memory that its channel has reserved for passing it on.
pub(super) async fn await_list<T>(
    call: impl Future<Output = Result<Response<T>, Status>>,
) -> Result<(T, ResponseReservation), ReportError> {
    let response = tokio::time::timeout(RESPONSE_TIMEOUT, call).await.map_err(|_| ReportError::Timeout)?;
    Ok(keep_reserved(response?))
}

/// Returns the warning that a member's part of a response is missing.
pub(super) fn describe_missing(member: &ClusterMember, error: &ReportError) -> String {
    let location = format!("{} {} at {}", member.role, member.name, member.grpc_address);
    format!("partial result: {location} does not answer: {error}")
}

/// Returns a warning unless the control state is known to be current. An old state may lack members, blocks and limits.
pub(super) fn describe_outdated_state(session: &ClusterSession) -> Option<String> {
    session.membership().is_none().then(|| {
        "this querier cannot reach a majority of the ingesters, so this answer may be incomplete or out of date".to_owned()
    })
}

//! `norn admin resend`, `skip` and `acknowledge`: give the leader of each shard an order about a span, and follow a resend.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;
use std::time::Duration;

use anyhow::{Context as _, anyhow};
use api::{ClusterStatus, ReceiverStatus};
use cluster::ControlState;
use model::{ErrorKind, ShardId, TimestampMs};
use proto::control::SpanRequest;
use proto::control::sending_client::SendingClient;
use proto::error::kind_of_status;
use server::fatal::FatalError;
use tokio::time::{Instant, sleep, timeout};

use super::tables::{self, format_span, newest_report};
use super::{AdminClient, EXPLAIN_INTERVAL, LEAD_TIMEOUT, ROUND};
use crate::cli::{ResendFlags, SpanFlags};
use crate::tools::EarlyStop;

/// How long one replica may take to commit or refuse an order.
const CALL_TIMEOUT: Duration = Duration::from_secs(10);

/// No stored sample is further ahead of the clock, so a later time is a mistake, such as a wrong time zone.
const FUTURE_MS_MAX: i64 = 600_000;

#[derive(Clone, Copy)]
enum SpanOrder {
    Resend,
    Skip,
    Acknowledge,
}

/// The log index of an order, by the number of its shard.
type OrderIndexes = BTreeMap<u32, u64>;

pub(super) async fn skip(
    admin: &AdminClient<'_>,
    span: &SpanFlags,
    out: &mut dyn Write,
) -> Result<(), EarlyStop> {
    order_all_shards(admin, SpanOrder::Skip, span).await?;
    let times = format_span(Some((span.start.ms, span.end.ms)));
    writeln!(
        out,
        "{}: unsent samples from {times} will be skipped; norn admin resend can still send them",
        span.receiver
    )?;
    Ok(())
}

pub(super) async fn acknowledge(
    admin: &AdminClient<'_>,
    span: &SpanFlags,
    out: &mut dyn Write,
) -> Result<(), EarlyStop> {
    order_all_shards(admin, SpanOrder::Acknowledge, span).await?;
    let times = format_span(Some((span.start.ms, span.end.ms)));
    writeln!(
        out,
        "{}: skipped samples from {times} are no longer reported; norn admin resend can still send them",
        span.receiver
    )?;
    Ok(())
}

pub(super) async fn resend(
    admin: &AdminClient<'_>,
    flags: &ResendFlags,
    out: &mut dyn Write,
) -> Result<(), EarlyStop> {
    let span = &flags.span;
    let indexes = order_all_shards(admin, SpanOrder::Resend, span).await?;
    if flags.no_wait {
        return admin.show(out, tables::receivers).await;
    }
    eprintln!(
        "the resend goes on if you interrupt this command: norn admin receivers shows it, and norn admin skip ends it"
    );
    let receivers = wait_for_resend(admin, span, &indexes).await?;
    admin.show(out, tables::receivers).await?;
    let mut skipped = receivers.iter().flat_map(|receiver| &receiver.skipped_spans);
    if skipped.any(|&(from_ms, until_ms)| from_ms <= span.end.ms && until_ms >= span.start.ms) {
        let text = format!(
            "the resend has ended, but {} may lack samples of this span: \
             the ingesters log new refusals as \"stored samples skipped\"; if there are none, send the whole skipped span",
            span.receiver
        );
        return Err(FatalError::failed(text).into());
    }
    Ok(())
}

/// Prints the progress until no shard has anything left, and returns their last reports.
async fn wait_for_resend(
    admin: &AdminClient<'_>,
    span: &SpanFlags,
    indexes: &OrderIndexes,
) -> Result<Vec<ReceiverStatus>, EarlyStop> {
    let name = &span.receiver;
    let mut shown = Vec::new();
    let mut explain_at = Instant::now() + EXPLAIN_INTERVAL;
    loop {
        if let Some(receivers) = collect_reports(&admin.status().await?, name, indexes) {
            if receivers.len() < indexes.len() {
                return Err(
                    FatalError::failed(format!("the receiver {name} was removed during the resend")).into()
                );
            }
            let rests: Vec<_> = receivers.iter().filter_map(|receiver| receiver.resending).collect();
            if rests.is_empty() {
                return Ok(receivers);
            }
            if rests != shown {
                let rest = format_span(rests.iter().min().copied());
                eprintln!(
                    "{name}: {} of {} shards done, {rest} left",
                    indexes.len() - rests.len(),
                    indexes.len()
                );
                shown = rests;
                explain_at = Instant::now() + EXPLAIN_INTERVAL;
            }
        }
        if Instant::now() >= explain_at {
            eprintln!(
                "{name}: still waiting; the ingesters log any failure as \"cannot send stored samples\""
            );
            explain_at = Instant::now() + EXPLAIN_INTERVAL;
        }
        sleep(ROUND).await;
    }
}

/// Returns what the shards report about a receiver; `None` if a shard has not reported since it got its order.
fn collect_reports(
    status: &ClusterStatus,
    name: &str,
    indexes: &OrderIndexes,
) -> Option<Vec<ReceiverStatus>> {
    let mut receivers = Vec::new();
    for (number, index) in indexes {
        let shard = status.shards.iter().find(|shard| shard.shard == *number)?;
        let report = newest_report(shard).filter(|report| report.applied_index >= *index)?;
        receivers.extend(report.receivers.iter().find(|receiver| receiver.name == name).cloned());
    }
    Some(receivers)
}

async fn order_all_shards(
    admin: &AdminClient<'_>,
    order: SpanOrder,
    span: &SpanFlags,
) -> Result<OrderIndexes, EarlyStop> {
    if span.start.ms > span.end.ms {
        return Err(FatalError::usage("--start is after --end").into());
    }
    if span.end.is_date && span.start.ms == span.end.ms {
        let text = "a date means its midnight, so this span is one millisecond: give the next day as --end";
        return Err(FatalError::usage(text).into());
    }
    if span.end.ms > TimestampMs::now() + FUTURE_MS_MAX {
        return Err(FatalError::usage("--end is in the future: give a time that has passed").into());
    }
    let state = admin.contact.state().await?;
    check_name(&admin.status().await?, &span.receiver)?;
    let mut indexes = OrderIndexes::new();
    for shard in state.shard_ids() {
        indexes.insert(shard.0, order_shard(admin, &state, shard, order, span).await?);
    }
    Ok(indexes)
}

fn check_name(status: &ClusterStatus, name: &str) -> Result<(), FatalError> {
    let receivers = status.shards.iter().filter_map(newest_report).flat_map(|report| &report.receivers);
    let names: BTreeSet<&str> = receivers.map(|receiver| receiver.name.as_str()).collect();
    if names.contains(name) {
        return Ok(());
    }
    let known = if names.is_empty() { "none".to_owned() } else { Vec::from_iter(names).join(", ") };
    Err(FatalError::usage(format!("there is no receiver {name:?}: the ingesters know {known}")))
}

/// Tries the replicas of a shard until one leads it.
async fn order_shard(
    admin: &AdminClient<'_>,
    state: &ControlState,
    shard: ShardId,
    order: SpanOrder,
    span: &SpanFlags,
) -> Result<u64, FatalError> {
    let request = SpanRequest {
        shard: shard.0,
        receiver: span.receiver.clone(),
        start_ms: span.start.ms.0,
        end_ms: span.end.ms.0,
    };
    let mut failure = "it has no leader".to_owned();
    let deadline = Instant::now() + LEAD_TIMEOUT;
    while Instant::now() < deadline {
        for address in state.shard_map.shards[&shard].hosts().filter_map(|node| state.grpc_address(node)) {
            match call(admin, address, order, request.clone()).await {
                Ok(Some(index)) => return Ok(index),
                Ok(None) => {}
                Err(error) => failure = service::chain(&*error),
            }
        }
        sleep(ROUND).await;
    }
    Err(FatalError::failed(format!(
        "shard {shard} and those after it have not taken the order ({failure}): run the command again"
    )))
}

/// Returns the order's log index; `None` if this replica does not lead.
async fn call(
    admin: &AdminClient<'_>,
    address: &str,
    order: SpanOrder,
    request: SpanRequest,
) -> anyhow::Result<Option<u64>> {
    let mut client = SendingClient::new(admin.contact.connector.channel(address)?);
    let response = match order {
        SpanOrder::Resend => timeout(CALL_TIMEOUT, client.resend(request)).await,
        SpanOrder::Skip => timeout(CALL_TIMEOUT, client.skip(request)).await,
        SpanOrder::Acknowledge => timeout(CALL_TIMEOUT, client.acknowledge(request)).await,
    };
    match response.with_context(|| format!("{address} does not answer"))? {
        Ok(response) => Ok(Some(response.get_ref().index)),
        Err(status) if kind_of_status(&status) == ErrorKind::NotLeader => Ok(None),
        Err(status) => Err(anyhow!("{}", status.message())),
    }
}

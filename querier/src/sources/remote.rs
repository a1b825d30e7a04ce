//! One entry as a query sees it: the requests sent to it, and which of its queriers gets them.

mod evaluate;
mod list;

use std::collections::HashMap;
use std::future::Future;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use api::{Completeness, OtherCluster, QueryClass, ReadCluster, RemoteSource};
use cluster::RELEASE;
use futures::future::BoxFuture;
use model::labels::quote;
use model::{ErrorKind, TimestampMs};
use parking_lot::Mutex;
use proto::clusters::clusters_client::ClustersClient;
use proto::clusters::scope::Completeness as WireCompleteness;
use proto::clusters::{
    ChangesRequest, ChangesResponse, ListResponse, Packed, Scope, SelectPart,
    SelectRequest as WireSelectRequest,
};
use proto::connect::Channel;
use proto::convert::matchers_to_wire;
use proto::error::is_unreachable;
use proto::pack::{PackableMessage, UnpackError, unpack};
use proto::store;
use storage::{
    ClusterRead, DownsampledSpan, MemoryError, QueryMemory, SelectRequest, StorageError, WantedSamples,
};
use tonic::{Response, Status, Streaming};

use self::list::unpack_list;
use super::SourceOptions;
use super::asked::query_to_wire;
use super::connections::{FailedRead, LastHeard, SilenceLimit};
use super::known::KnownCluster;
use super::usage::ClusterUsage;
use super::watch::{EntryHealth, FollowedEntry, WatchedStatus as EntryStatus, client};
use crate::data_nodes::hedge::HedgePolicy;
use crate::data_nodes::select::{decode_frame, in_time, size_bytes};
use crate::data_nodes::{CallError, kind_of};
use crate::local::queryable::PartSet;

/// How many bytes of samples one entry may send for one query.
const SAMPLES_BYTES_MAX: u64 = 256 << 20;

/// The gRPC client for one remote querier.
pub(crate) type RemoteClient = ClustersClient<Channel>;
/// A list request in flight.
pub(crate) type PendingList = BoxFuture<'static, Result<Response<ListResponse>, Status>>;

/// A configured cluster, as one query reads it.
pub(crate) struct RemoteQuerier {
    entry: Arc<FollowedEntry>,
    status: EntryStatus,
    /// The clusters that are read through this entry.
    pub(crate) clusters: Vec<KnownCluster>,
    pub(crate) options: Arc<SourceOptions>,
    /// By uuid: the versions that the query's change marks are from. Another querier of the cluster may not have them yet.
    marked_versions: Mutex<HashMap<String, u64>>,
    /// Bytes of samples received for the query.
    received: AtomicU64,
    /// Why the entry was given up, or failed to evaluate the query. Once this is set, the query asks it nothing more.
    failed: OnceLock<(ErrorKind, String)>,
    /// Whether the entry declined to evaluate the query.
    has_declined: AtomicBool,
    usage: ClusterUsage,
}

/// What one attempt has added to the bytes of its query. An attempt that fails or is overtaken takes them back.
struct ReceivedBytes<'a> {
    total: &'a AtomicU64,
    bytes: u64,
}

impl ReceivedBytes<'_> {
    /// Returns the new total.
    fn add(&mut self, bytes: u64) -> u64 {
        self.bytes += bytes;
        self.total.fetch_add(bytes, Ordering::Relaxed) + bytes
    }

    fn keep(mut self) {
        self.bytes = 0;
    }
}

impl Drop for ReceivedBytes<'_> {
    fn drop(&mut self) {
        self.total.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

/// Returns a select as other clusters get it.
pub(crate) fn select_to_wire(request: &SelectRequest) -> store::SelectRequest {
    store::SelectRequest {
        scope: None,
        matchers: matchers_to_wire(&request.matchers),
        start_ms: request.range.start.0,
        end_ms: request.range.end.0,
        series_limit: request.series_limit.unwrap_or_default() as u64,
        newest_only: request.wanted == WantedSamples::Newest,
        aggregate: request.aggregate.code(),
        skips_markers: request.aggregate == model::IntervalAggregate::LastValue,
        resolution_wish_ms: request.resolution.preferred_ms,
        resolution_most_ms: request.resolution.coarsest_ms,
        summaries: None,
    }
}

impl RemoteQuerier {
    pub(crate) fn new(
        entry: Arc<FollowedEntry>,
        status: EntryStatus,
        clusters: Vec<KnownCluster>,
        options: Arc<SourceOptions>,
    ) -> Self {
        // An unknown list may contain no cluster at all. So the query fails only if its caller cannot pass on a
        // warning.
        let options = if entry.is_unknown_list() && options.completeness == Completeness::Strict {
            Arc::new(SourceOptions { completeness: Completeness::Partial, ..SourceOptions::clone(&options) })
        } else {
            options
        };
        let received = AtomicU64::default();
        let failed = OnceLock::new();
        Self {
            entry,
            status,
            clusters,
            options,
            marked_versions: Mutex::default(),
            received,
            failed,
            has_declined: AtomicBool::new(false),
            usage: ClusterUsage::default(),
        }
    }

    /// Returns a copy of the entry that reads the given clusters instead.
    pub(crate) fn with(&self, clusters: Vec<KnownCluster>) -> Self {
        let entry = Arc::clone(&self.entry);
        let status = self.status.clone();
        Self::new(entry, status, clusters, Arc::clone(&self.options))
    }

    /// Returns the time from which the entry's samples are used, if Thanos stores have older ones.
    pub(crate) fn since_ms(&self) -> Option<TimestampMs> {
        self.entry.config.since_ms
    }

    fn error(&self, kind: ErrorKind, text: &str) -> StorageError {
        StorageError::new(kind, format!("cluster {}: {text}", quote(&self.entry.config.name)))
    }

    fn unreachable(&self, reason: &str) -> StorageError {
        self.error(ErrorKind::Unavailable, &format!("it cannot be reached: {reason}"))
    }

    /// Returns why the query does not ask the entry: it is away, or the query accepts a partial result and the entry has announced
    /// that this cluster is away. Other queries still try, since another of its queriers may reach the cluster.
    pub(super) fn absence_error(&self) -> Option<StorageError> {
        // This querier has made up its id, so the entry would not know it.
        if let Some((_, reason)) = self.problems_behind().find(|(known, _)| known.path.is_empty()) {
            return Some(self.error(ErrorKind::Unavailable, &reason));
        }
        match (&self.status.health, self.clusters.as_slice()) {
            (EntryHealth::Away { reason }, _) => Some(self.unreachable(reason)),
            (EntryHealth::Live, [known]) if self.options.completeness == Completeness::Partial => {
                let text =
                    format!("cluster {}: it cannot be reached: {}", known.quote_title(), known.absence()?);
                Some(self.error(ErrorKind::Unavailable, &text))
            }
            _ => None,
        }
    }

    /// Gives the entry up for this query if it has announced a problem of one of these clusters.
    pub(crate) fn give_up_for(&self, problem: fn(&KnownCluster) -> Option<&str>) {
        let describe = |known: &KnownCluster| match problem(known)? {
            reason if known.is_announced_by_member() => Some(reason.to_owned()),
            reason => Some(format!("cluster {}: {reason}", known.quote_title())),
        };
        // An entry that is away fails at once anyway, and a new one may be about to answer.
        if matches!(self.status.health, EntryHealth::Live)
            && let Some(reason) = self.clusters.iter().find_map(describe)
        {
            let error = self.error(ErrorKind::Unavailable, &reason);
            self.failed.get_or_init(|| (error.kind, error.message));
        }
    }

    fn malformed(&self, error: UnpackError) -> CallError {
        let text = format!("malformed response: {error}");
        CallError::Local(self.error(ErrorKind::Corrupt, &text))
    }

    /// Returns the entry's name in the configuration.
    pub(crate) fn name(&self) -> &str {
        &self.entry.config.name
    }

    /// Returns whether the entry stands for an empty file.
    pub(crate) fn is_unknown_list(&self) -> bool {
        self.entry.is_unknown_list()
    }

    /// Returns why the entry does not answer, or its own cluster cannot be read in full; `None` if all is well.
    pub(crate) fn problem(&self) -> Option<String> {
        let mixed = || Some(Arc::clone(&self.status.mixed.as_ref()?.message));
        match self.status.health.absence().or_else(mixed) {
            Some(reason) => Some(reason.to_string()),
            None => self.status.own_cluster()?.outage.clone(),
        }
    }

    /// Returns each cluster that the entry's querier cannot read in full, and that has no better route, with the reason. Returns none
    /// while the entry itself is away.
    pub(crate) fn problems_behind(&self) -> impl Iterator<Item = (&KnownCluster, String)> {
        let is_live = matches!(self.status.health, EntryHealth::Live);
        let behind = self.clusters.iter().filter(move |known| is_live && !known.is_announced_by_member());
        behind.filter_map(|known| {
            Some((known, format!("cluster {}: {}", known.quote_title(), known.problem()?)))
        })
    }

    /// Returns the entry's status, for display.
    pub(crate) fn displayed(&self, error: String) -> OtherCluster {
        OtherCluster {
            name: self.name().to_owned(),
            error,
            clusters: self.clusters.iter().map(ReadCluster::from).collect(),
            release: self.status.release.clone(),
            silent_for: self.status.heard_at.map(|heard_at| heard_at.elapsed()),
            round_trip: self.status.round_trip,
        }
    }

    /// Reports the entry's part in a query with these selects.
    pub(crate) fn read_for(&self, selects: &[SelectRequest]) -> ClusterRead {
        let reasons: Option<Vec<String>> =
            self.clusters.iter().map(|known| known.left_out(selects)).collect();
        ClusterRead {
            name: self.name().to_owned(),
            evaluator: self.evaluator_name(),
            left_out: reasons.and_then(|reasons| reasons.into_iter().next()),
            missing: None,
            bytes: self.usage.bytes(),
            took: self.usage.took(),
        }
    }

    fn evaluator_name(&self) -> String {
        let address = self.status.addresses.first().map_or("an unknown address", String::as_str);
        format!("cluster {} at {address}", quote(self.name()))
    }

    /// Returns a remote warning as this querier reports it.
    fn named(&self, warning: &str) -> String {
        format!("cluster {}: {warning}", quote(&self.entry.config.name))
    }

    /// Returns the scope of a request to all its clusters.
    pub(crate) fn scope(&self) -> Scope {
        self.scope_of(&self.clusters)
    }

    fn scope_of(&self, clusters: &[KnownCluster]) -> Scope {
        let completeness = match self.options.completeness {
            Completeness::Exact => WireCompleteness::Exact,
            Completeness::Strict => WireCompleteness::Strict,
            Completeness::Partial => WireCompleteness::Partial,
        };
        let marked = self.marked_versions.lock();
        let version = |known: &KnownCluster| {
            let version = marked.get(&known.uuid).or_else(|| self.options.versions.get(&known.uuid))?;
            Some((known.uuid.clone(), *version))
        };
        Scope {
            clusters: clusters.iter().map(|known| known.uuid.clone()).collect(),
            completeness: completeness.into(),
            series_max: self.options.series_max as u64,
            versions: clusters.iter().filter_map(version).collect(),
            wants_heartbeats: true,
            query: None,
            path: self.options.path.clone(),
            timeout_ms: if self.options.completeness == Completeness::Partial {
                (self.options.timeout.limit().as_millis() as u64).max(1)
            } else {
                0
            },
            names: clusters.iter().map(|known| (known.uuid.clone(), known.title().to_owned())).collect(),
        }
    }

    /// Returns the scope of a request for samples or results, which the cluster lists among its queries.
    fn query_scope(&self, clusters: &[KnownCluster]) -> Scope {
        Scope { query: self.options.admission.query().map(query_to_wire), ..self.scope_of(clusters) }
    }

    fn failure(&self, FailedRead { address, error }: FailedRead) -> StorageError {
        match error {
            CallError::Local(error) => error,
            CallError::Status(status) if is_unreachable(&status) => {
                self.unreachable(&format!("{address}: {}", status.message()))
            }
            CallError::Status(status) => self.error(kind_of(&status), status.message()),
        }
    }

    /// Returns the warning for an entry whose addresses lead to different clusters.
    pub(super) fn mixed_warning(&self) -> Option<String> {
        self.status.mixed.as_ref().map(|mixed| self.named(&mixed.message))
    }

    /// Asks one of the entry's queriers. Asks others too if it is or seems unreachable or, where `hedge` allows, is slow.
    async fn ask<T, F, Fut>(
        &self,
        source: RemoteSource<'_>,
        hedge: (HedgePolicy, SilenceLimit),
        call: F,
    ) -> Result<T, StorageError>
    where
        T: Send,
        F: Fn(RemoteClient) -> Fut + Sync,
        Fut: Future<Output = Result<T, CallError>> + Send,
    {
        if let Some((kind, message)) = self.failed.get() {
            return Err(StorageError::new(*kind, message.clone()));
        }
        if let Some(error) = self.absence_error() {
            return Err(error);
        }
        // Such a caller cannot pass on the warning.
        if let Some(mixed) = &self.status.mixed
            && self.options.completeness == Completeness::Exact
        {
            return Err(self.error(ErrorKind::Unavailable, &mixed.message));
        }
        if self.status.addresses.is_empty() {
            return Err(self.unreachable("none of its queriers is known yet"));
        }
        self.options.admission.before_remote_read(source)?;
        let heard = LastHeard::now();
        let call = |channel| call(client(heard.observing(channel)));
        let read = self.entry.connections.read(&self.status.addresses, hedge, self.entry.lost(), call);
        let response = async {
            tokio::select! {
                response = read => response.map_err(|failed| self.failure(failed)),
                reason = self.entry.away() => Err(self.unreachable(&reason)),
            }
        };
        if self.options.completeness != Completeness::Partial {
            return response.await;
        }
        // Lists and requests for changes have no heartbeats, so the entry's keepalives count too.
        let heard_at = || self.entry.heard_at().map_or(heard.get(), |keepalive| keepalive.max(heard.get()));
        let reason = tokio::select! {
            biased;
            response = response => return response,
            reason = self.options.timeout.expire(heard_at) => reason,
        };
        let error = self.error(ErrorKind::Timeout, &reason);
        // Give up the entry, so that the query's next request does not wait for it again. The first error is kept.
        let _ = self.failed.set((error.kind, error.message.clone()));
        Err(error)
    }

    /// Moves the query to the lane of the class that a heartbeat has named.
    fn adopt_class(&self, class: QueryClass) -> Result<(), CallError> {
        self.options.admission.adopt_class(class).map_err(CallError::Local)
    }

    /// Asks what has changed; `None` if the entry is missing. It waits as long as a read would.
    pub(crate) async fn ask_for_changes(&self, request: ChangesRequest) -> Option<ChangesResponse> {
        let call = |mut client: RemoteClient| {
            let request = request.clone();
            async move { Ok::<_, CallError>(client.changes(request).await?.into_inner()) }
        };
        let hedge = (HedgePolicy::WhenLost, SilenceLimit::CHANGES);
        let pending = self.usage.timed(self.ask(RemoteSource::Cluster(self.name()), hedge, call));
        let response = match pending.await {
            Ok(response) => response,
            Err(error) => {
                if error.kind == ErrorKind::Timeout {
                    // Give up the entry, so that the evaluation does not wait for it again. The first error is kept.
                    let _ = self.failed.set((error.kind, error.message));
                }
                return None;
            }
        };
        self.marked_versions.lock().extend(response.now.iter().map(|mark| (mark.uuid.clone(), mark.version)));
        Some(response)
    }

    /// Selects from some of the entry's clusters.
    pub(crate) async fn select_from(
        &self,
        clusters: &[KnownCluster],
        request: &SelectRequest,
        memory: &QueryMemory,
    ) -> Result<PartSet, StorageError> {
        let wire = WireSelectRequest {
            scope: Some(self.query_scope(clusters)),
            select: Some(select_to_wire(request)),
        };
        let call = |mut client: RemoteClient| {
            let wire = wire.clone();
            async move { self.read(client.select(wire).await?, request, memory).await }
        };
        let hedge = (HedgePolicy::WhenLost, SilenceLimit::HEARTBEATS);
        self.usage.timed(self.ask(RemoteSource::Cluster(self.name()), hedge, call)).await
    }

    async fn read(
        &self,
        response: Response<Streaming<SelectPart>>,
        request: &SelectRequest,
        memory: &QueryMemory,
    ) -> Result<PartSet, CallError> {
        let mut parts = response.into_inner();
        let warnings = self.release_warning().into_iter().collect();
        let mut set = PartSet { series: Vec::new(), warnings, memory: memory.empty(), coarse: None };
        let refused = |error: MemoryError| CallError::Local(error.into());
        let mut received = ReceivedBytes { total: &self.received, bytes: 0 };
        // Silence before the first part is left to the hedges.
        let mut next = parts.message().await?;
        while let Some(part) = next {
            self.adopt_class(QueryClass { is_large: part.is_large, reads_blocks: part.reads_blocks })?;
            set.warnings.extend(part.warnings.iter().map(|warning| self.named(warning)));
            if part.resolution_ms > 0 {
                set.coarse =
                    Some(DownsampledSpan::new(part.resolution_ms, TimestampMs(part.coarse_until_ms)));
            }
            if let Some(packed) = part.frame {
                self.count(&mut received, &packed, request)?;
                let _text = memory.reserve(packed.size).map_err(refused)?;
                let frame = unpack::<store::SelectFrame>(&packed).map_err(|error| self.malformed(error))?;
                set.memory.grow(size_bytes(&frame)).map_err(refused)?;
                set.memory.make_room(&mut set.series, frame.labels_sizes.len()).map_err(refused)?;
                set.series.extend(decode_frame(frame).map_err(CallError::Local)?);
            }
            next = in_time(parts.message()).await?;
        }
        received.keep();
        Ok(set)
    }

    /// Returns why samples are read, if it is because the entry runs another release.
    fn release_warning(&self) -> Option<String> {
        let theirs = &self.status.release;
        (self.has_declined.load(Ordering::Relaxed) && theirs != RELEASE).then(|| {
            self.named(&format!(
                "its norn {theirs} cannot evaluate this query for norn {RELEASE}, so it sent samples: upgrade the older one"
            ))
        })
    }

    fn count(
        &self,
        received: &mut ReceivedBytes<'_>,
        packed: &Packed,
        request: &SelectRequest,
    ) -> Result<(), CallError> {
        self.usage.received(packed.zstd.len());
        if received.add(packed.zstd.len() as u64) <= SAMPLES_BYTES_MAX {
            return Ok(());
        }
        let matchers: Vec<String> = request.matchers.iter().map(ToString::to_string).collect();
        let text = format!(
            "more than {} MiB of samples, the last of {{{}}}: select less, or aggregate by the cluster's labels",
            SAMPLES_BYTES_MAX >> 20,
            matchers.join(",")
        );
        Err(CallError::Local(self.error(ErrorKind::LimitExceeded, &text)))
    }

    /// Requests a list; returns it with its warnings.
    pub(crate) async fn list<W: Clone + Sync, M: PackableMessage>(
        &self,
        request: W,
        call: fn(RemoteClient, W) -> PendingList,
    ) -> Result<(M, Vec<String>), StorageError> {
        let call = |client: RemoteClient| {
            let listing = call(client, request.clone());
            async move {
                let ListResponse { list, warnings } = in_time(listing).await?.into_inner();
                let packed = list.unwrap_or_default();
                self.usage.received(packed.zstd.len());
                let list = unpack_list::<M>(packed).await;
                let list = list.map_err(|(kind, text)| CallError::Local(self.error(kind, &text)))?;
                Ok((
                    list,
                    warnings.iter().map(|warning| self.named(warning)).chain(self.mixed_warning()).collect(),
                ))
            }
        };
        self.ask(
            RemoteSource::ClusterLists(self.name()),
            (HedgePolicy::WhenSilent, SilenceLimit::LISTS),
            call,
        )
        .await
    }
}

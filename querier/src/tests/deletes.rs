//! A delete of series in a cluster in this process: which peers receive it, in which order, and when it is acknowledged.

use std::pin::Pin;
use std::sync::{Arc, Mutex};

use cluster::{DeleteOrder, MemberRole};
use futures::Stream;
use proto::error::not_leader;
use proto::ingest::ingest_server::{Ingest, IngestServer};
use proto::ingest::{AppendRequest, AppendResponse, DeleteRequest, DeleteResponse};
use proto::query::query_server::{Query, QueryServer};
use proto::query::{InstantRequest, InstantResponse, ReachRequest, ReachResponse};
use tokio::sync::watch;
use tonic::service::Routes;
use tonic::{Request, Response, Status, Streaming};

use crate::tests::support::{TestCluster, block};
use crate::{AdminApi, QuerierConfig};

const DELETE: &str = "admin/tsdb/delete_series?match[]=up&start=1&end=90";

/// Accepts deletes, or names another leader.
#[derive(Default)]
struct TestIngester {
    taken: Mutex<Vec<(u32, DeleteOrder)>>,
    leader: Option<&'static str>,
    asked: watch::Sender<bool>,
}

#[tonic::async_trait]
impl Ingest for TestIngester {
    type AppendStream = Pin<Box<dyn Stream<Item = Result<AppendResponse, Status>> + Send>>;

    async fn append(
        &self,
        _: Request<Streaming<AppendRequest>>,
    ) -> Result<Response<Self::AppendStream>, Status> {
        Err(Status::unimplemented("nobody writes"))
    }

    async fn delete(&self, request: Request<DeleteRequest>) -> Result<Response<DeleteResponse>, Status> {
        self.asked.send_replace(true);
        if self.leader.is_some() {
            return Err(not_leader(self.leader));
        }
        let DeleteRequest { shard, order, .. } = request.into_inner();
        let order = DeleteOrder::decode(&order).expect("an order");
        self.taken.lock().expect("not poisoned").push((shard, order));
        Ok(Response::new(DeleteResponse { index: 50, frozen_until_ms: None }))
    }
}

/// Another querier, which has reached every version once it is let go.
struct OtherQuerier {
    requested: watch::Sender<Option<u64>>,
    lets_go: watch::Receiver<bool>,
}

#[tonic::async_trait]
impl Query for OtherQuerier {
    async fn instant(&self, _: Request<InstantRequest>) -> Result<Response<InstantResponse>, Status> {
        Err(Status::unimplemented("nobody asks"))
    }

    async fn reach(&self, request: Request<ReachRequest>) -> Result<Response<ReachResponse>, Status> {
        self.requested.send_replace(Some(request.into_inner().version));
        let mut lets_go = self.lets_go.clone();
        lets_go.wait_for(|go| *go).await.expect("the test lives");
        Ok(Response::new(ReachResponse {}))
    }
}

async fn found(admin_api: AdminApi) -> TestCluster {
    TestCluster::found(QuerierConfig { admin_api, ..QuerierConfig::default() }, &[]).await
}

#[tokio::test]
async fn a_delete_is_acknowledged_when_all_know_of_it() {
    let cluster = found(AdminApi::On).await;
    let leader = Arc::new(TestIngester::default());
    let follower = TestIngester { leader: Some("ingester-2"), ..TestIngester::default() };
    cluster.connector.serve_in_process("ingester-1", Routes::new(IngestServer::new(follower)));
    cluster
        .connector
        .serve_in_process("ingester-2", Routes::new(IngestServer::from_arc(Arc::clone(&leader))));
    let (requested, mut was_requested) = watch::channel(None);
    let (go, lets_go) = watch::channel(false);
    cluster
        .connector
        .serve_in_process("querier-1", Routes::new(QueryServer::new(OtherQuerier { requested, lets_go })));
    cluster.control.add_member(MemberRole::Querier, "querier-1", "querier-1");
    cluster.control.apply(block(7, 1, 0, 100_000));
    cluster.settle().await;
    let (response, ()) = tokio::join!(cluster.post(DELETE), async {
        let version = *was_requested.wait_for(Option::is_some).await.expect("it is asked");
        let state = cluster.session.state();
        let noted: Vec<String> =
            state.catalogue.deletes().map(|request| request.order.id.to_string()).collect();
        assert_eq!(noted.len(), 1, "the catalogue has it by then");
        assert!(version >= Some(state.version), "{version:?}");
        go.send_replace(true);
    });
    assert_eq!(response, (204, String::new()));
    let taken = leader.taken.lock().expect("not poisoned").clone();
    let mut shards: Vec<u32> = taken.iter().map(|(shard, _)| *shard).collect();
    shards.sort_unstable();
    assert_eq!(shards, [1, 2], "every shard took it once");
    assert_eq!(taken[0].1, taken[1].1);
    assert_eq!((taken[0].1.start_ms.0, taken[0].1.end_ms.0), (1000, 90_000));
    let state = cluster.session.state();
    assert_eq!(state.catalogue.deletes_of(model::BlockId(7)).collect::<Vec<_>>(), [&taken[0].1]);
}

#[tokio::test]
async fn a_shard_without_a_leader_is_named() {
    let cluster = found(AdminApi::On).await;
    let (asked, mut is_asked) = watch::channel(false);
    let nobody =
        || TestIngester { leader: Some("ingester-1"), asked: asked.clone(), ..TestIngester::default() };
    for name in ["ingester-1", "ingester-2"] {
        cluster.connector.serve_in_process(name, Routes::new(IngestServer::new(nobody())));
    }
    let ((status, text), ()) = tokio::join!(cluster.post(DELETE), async {
        // The control group commits on a thread of its own, and a paused clock would not wait for that.
        is_asked.wait_for(|is_asked| *is_asked).await.expect("the ingesters live");
        tokio::time::pause();
    });
    assert_eq!(status, 503, "{text}");
    assert!(text.contains("has no leader that answers"), "{text}");
    let is_open: Vec<_> = cluster.session.state().catalogue.deletes().map(|delete| delete.is_open).collect();
    assert_eq!(is_open, [true], "the delete can be listed and cancelled");
}

#[tokio::test]
async fn nothing_is_deleted_unless_it_is_switched_on() {
    let (status, text) = found(AdminApi::Off).await.post(DELETE).await;
    assert_eq!(status, 500);
    assert!(text.contains("admin APIs disabled"), "{text}");
}

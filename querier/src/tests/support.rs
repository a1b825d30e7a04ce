//! A cluster around one querier, in this process: a control group, ingesters and gateways that serve what they are given
//! over the real protocols, and a session that joined.

pub(crate) mod peer;

use std::sync::Arc;

use axum::Router;
use axum::body::Body;
use cluster::{ClusterSettings, ControlCommand, MemberRole, ShardMap};
use http::Request;
use model::{BlockId, BlockMeta, BlockRange, NodeId, ShardId};
use proto::connect::Connector;
use proto::scrape::scrape_server::ScrapeServer;
use proto::store::store_server::StoreServer;
use service::ServiceContext;
use session::{ClusterSession, KnownSession, SessionConfig};
use tests::control::{CONTROL_ADDRESS, LONG_LEASE, MemControl};
use tonic::service::Routes;
use tower::ServiceExt;

use peer::TestPeer;

use crate::{QuerierConfig, QuerierRole};

/// The cluster and the querier under test.
pub(crate) struct TestCluster {
    pub(crate) control: MemControl,
    pub(crate) connector: Connector,
    pub(crate) context: ServiceContext,
    pub(crate) session: KnownSession,
    pub(crate) querier: QuerierRole,
    routes: Router,
}

impl TestCluster {
    /// Bootstraps a cluster with two shards, both replicated on `ingester-1` and `ingester-2`.
    pub(crate) async fn found(config: QuerierConfig, external_labels: &[(&str, &str)]) -> Self {
        let connector = Connector::default();
        let control = MemControl::new(&connector, LONG_LEASE);
        control.apply(ControlCommand::Establish {
            settings: ClusterSettings {
                name: "test".into(),
                uuid: "00".into(),
                external_labels: external_labels.iter().map(|(n, v)| ((*n).into(), (*v).into())).collect(),
                block_duration_ms: 100_000,
                out_of_order_window_ms: 0,
                shards: 2,
                replicas: 2,
                exemplars_max: 0,
                bootstrap_level: cluster::ClusterLevel::NEWEST,
                out_of_order_is_set: false,
                earlier_labels: None,
            },
            ingesters: Vec::new(),
        });
        control.raise_level();
        let replicas =
            ["ingester-1", "ingester-2"].map(|name| control.add_member(MemberRole::Ingester, name, name));
        control.apply(ControlCommand::PlaceShards { map: ShardMap::even(vec![replicas.to_vec(); 2]) });
        let context = ServiceContext::new("test");
        let session = ClusterSession::new(
            SessionConfig {
                cluster: "test".into(),
                seeds: vec![CONTROL_ADDRESS.into()],
                role: MemberRole::Querier,
                name: "querier-0".into(),
                zone: String::new(),
                grpc_address: "querier-0".into(),
                http_address: String::new(),
                disk_id: None,
                claimed: None,
                software: cluster::MemberRelease::own(),
            },
            connector.clone(),
        );
        let querier =
            QuerierRole::build(config, &context, Arc::clone(&session)).await.expect("the limits are sound");
        querier.start();
        context.spawn("session", Arc::clone(&session).run(context.shutdown()));
        let session = session.wait_joined().await;
        let routes = querier.http_routes().into_router();
        Self { control, connector, context, session, querier, routes }
    }

    /// Puts a peer behind the address of that name; it then says that it is that node.
    pub(crate) fn serve(&self, name: &str, peer: &Arc<TestPeer>) {
        let state = self.control.state();
        let member = state.members.values().find(|member| member.name == name);
        peer.status.lock().node = member.map_or(0, |member| member.node.0);
        self.connector.serve_in_process(name, Routes::new(StoreServer::from_arc(Arc::clone(peer))));
    }

    /// Adds a gateway.
    pub(crate) fn add_gateway(&self, name: &str, peer: &Arc<TestPeer>) -> NodeId {
        self.serve(name, peer);
        self.control.add_member(MemberRole::Gateway, name, name)
    }

    /// Adds a scraper that reports the given targets.
    pub(crate) fn add_scraper(&self, name: &str, scraper: impl proto::scrape::scrape_server::Scrape) {
        self.connector.serve_in_process(name, Routes::new(ScrapeServer::new(scraper)));
        self.control.add_member(MemberRole::Scraper, name, name);
    }

    /// Waits until the querier knows everything that was applied.
    pub(crate) async fn settle(&self) {
        let version = self.control.state().version;
        self.session.watch().wait_for(|state| state.version >= version).await.expect("the session lives");
    }

    /// Fetches a path below `/api/v1/`; returns the status and the body.
    pub(crate) async fn fetch(&self, path: &str) -> (u16, serde_json::Value) {
        self.fetch_with(path, &[]).await
    }

    /// Like [`Self::fetch`], with headers.
    pub(crate) async fn fetch_with(&self, path: &str, headers: &[(&str, &str)]) -> (u16, serde_json::Value) {
        let mut request = Request::get(format!("/api/v1/{path}"));
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let request = request.body(Body::empty()).expect("a sound request");
        let response = self.routes.clone().oneshot(request).await.expect("routers do not fail");
        let status = response.status().as_u16();
        let body =
            axum::body::to_bytes(response.into_body(), usize::MAX).await.expect("the body is in memory");
        (status, serde_json::from_slice(&body).expect("the API speaks JSON"))
    }

    /// Posts to a path below `/api/v1/`; returns the status and the body.
    pub(crate) async fn post(&self, path: &str) -> (u16, String) {
        let request = Request::post(format!("/api/v1/{path}")).body(Body::empty()).expect("a sound request");
        let response = self.routes.clone().oneshot(request).await.expect("routers do not fail");
        let status = response.status().as_u16();
        let body = axum::body::to_bytes(response.into_body(), usize::MAX).await.expect("in memory");
        (status, String::from_utf8(body.to_vec()).expect("the API speaks UTF-8"))
    }

    /// Fetches a path that must succeed without warnings; returns its data.
    pub(crate) async fn data(&self, path: &str) -> serde_json::Value {
        let (status, body) = self.fetch(path).await;
        assert_eq!(status, 200, "{path}: {body}");
        assert!(body.get("warnings").is_none(), "{path}: {body}");
        body["data"].clone()
    }
}

/// A block of a shard, as the catalogue has it.
pub(crate) fn block(id: u128, shard: u32, start_ms: i64, end_ms: i64) -> ControlCommand {
    ControlCommand::PublishBlock {
        meta: Box::new(BlockMeta {
            id: BlockId(id),
            shard: ShardId(shard),
            range: BlockRange::from_ms(start_ms, end_ms),
            cut_index: 1,
            series: 1,
            samples: 1,
            ..BlockMeta::default()
        }),
    }
}

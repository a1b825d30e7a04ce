//! OpenTelemetry's metrics by gRPC.

use std::sync::Arc;

use api::{OtlpReceiver, PushVerdict};
use bytes::Bytes;
use otlp::wire::ExportMetricsServiceResponse;
use otlp::wire::metrics_service_server::MetricsService;
use storage::RequestPool;
use tonic::{Request, Response, Status};

/// gRPC service to which OpenTelemetry exporters send metrics.
pub(crate) struct OtlpService {
    pub(crate) receiver: OtlpReceiver,
    pub(crate) pool: Arc<RequestPool>,
}

#[tonic::async_trait]
impl MetricsService for OtlpService {
    async fn export(
        &self,
        request: Request<Bytes>,
    ) -> Result<Response<ExportMetricsServiceResponse>, Status> {
        api::warn_of_tenant(|name| request.metadata().contains_key(name));
        let received = self.receiver.receive_protobuf(request.into_inner(), &self.pool.request()).await;
        received.map(Response::new).map_err(|pushed| match pushed.fate {
            // Exporters retry on this status.
            PushVerdict::Later(reason) => Status::unavailable(reason),
            PushVerdict::Refused(reason) => Status::invalid_argument(reason),
            PushVerdict::Stored | PushVerdict::PassedOver(_) | PushVerdict::Failed(_) => {
                Status::internal(format!("{:?}", pushed.fate))
            }
        })
    }
}

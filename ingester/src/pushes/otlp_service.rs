//! OpenTelemetry's metrics by gRPC.

use api::{OtlpReceiver, PushVerdict};
use otlp::wire::metrics_service_server::MetricsService;
use otlp::wire::{ExportMetricsServiceRequest, ExportMetricsServiceResponse};
use tonic::{Request, Response, Status};

/// gRPC service to which OpenTelemetry exporters send metrics.
pub(crate) struct OtlpService(pub(crate) OtlpReceiver);

#[tonic::async_trait]
impl MetricsService for OtlpService {
    async fn export(
        &self,
        request: Request<ExportMetricsServiceRequest>,
    ) -> Result<Response<ExportMetricsServiceResponse>, Status> {
        api::warn_of_tenant(|name| request.metadata().contains_key(name));
        self.0.receive(request.into_inner()).await.map(Response::new).map_err(|pushed| match pushed.fate {
            // Exporters retry on this status.
            PushVerdict::Later(reason) => Status::unavailable(reason),
            PushVerdict::Stored
            | PushVerdict::PassedOver(_)
            | PushVerdict::Refused(_)
            | PushVerdict::Failed(_) => Status::internal(format!("{:?}", pushed.fate)),
        })
    }
}

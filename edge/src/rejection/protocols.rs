//! Renders a rejection for KServe, gRPC and the mesh. The first two have no field for the error code, so clients read it
//! from the header.

use base::Code;
use dialect::ClientApi;
use http::Response;
use tonic::metadata::MetadataMap;
use tonic::{Code as Grpc, Status};
use wire::call::CallFailure;

use super::Rejection;
use crate::ingress::ResponseBody;

impl Rejection {
    pub(crate) fn into_kserve(self) -> Response<ResponseBody> {
        let body = serde_json::json!({"error": self.0.message});
        self.response(ClientApi::Openai).map(|_other| ResponseBody::buffered(body.to_string().into()))
    }

    /// Maps statuses as in `google/rpc/code.proto`. An exhausted budget gets a code that clients do not retry.
    pub(crate) fn into_grpc(self) -> Status {
        let code = match self.0.code.status() {
            _any if self.0.code == Code::UpstreamError => match self.0.upstream_status {
                Some(dialect::kserve::grpc::UNKNOWN_STATUS) => Grpc::Unknown,
                Some(501) => Grpc::Unimplemented,
                Some(_) | None => Grpc::Internal,
            },
            _any if self.0.code == Code::UpstreamInvalid => Grpc::Internal,
            401 => Grpc::Unauthenticated,
            402 => Grpc::FailedPrecondition,
            403 => Grpc::PermissionDenied,
            404 => Grpc::NotFound,
            408 | 504 => Grpc::DeadlineExceeded,
            409 => Grpc::Aborted,
            413 | 429 => Grpc::ResourceExhausted,
            400..500 => Grpc::InvalidArgument,
            502 | 503 => Grpc::Unavailable,
            _other => Grpc::Internal,
        };
        // Clients refuse more than 8 KiB of metadata.
        let message: String = self.0.message.chars().take(500).collect();
        Status::with_metadata(
            code,
            message,
            MetadataMap::from_headers(self.into_kserve().into_parts().0.headers),
        )
    }

    /// The form that is sent to the edge that forwarded a client's request.
    pub(crate) fn into_failure(self) -> CallFailure {
        let retry_after_ms = self.0.retry_after.and_then(|wait| wait.as_millis().try_into().ok());
        CallFailure {
            code: self.0.code,
            message: self.0.message.into_owned(),
            upstream_status: None,
            body: None,
            retry_after_ms,
        }
    }

    /// The time after which a retry may succeed, if known.
    pub(crate) fn retry_delay(&self) -> Option<std::time::Duration> {
        self.0.retry_after
    }
}

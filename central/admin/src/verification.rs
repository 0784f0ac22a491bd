//! The admin handler that verifies a model.

use axum::extract::State;
use central_api::{self as api, routes};
use central_core::access::Permission;
use central_services::verification::{Verifier, VerifyError};

use super::http::error::AdminError;
use super::http::extract::JsonBody;
use super::http::routes::RouteTable;
use super::members::audit;
use super::{ActorExtension, AdminState, ApiResult, Json, SharedState};

pub(super) fn routes(table: &mut RouteTable) {
    table.add(routes::VERIFY_MODEL, verify, Permission::Operate);
}

async fn verify(
    State(admin): SharedState,
    axum::Extension(by): ActorExtension,
    JsonBody(request): JsonBody<api::VerifyRequest>,
) -> ApiResult<api::VerifyResponse> {
    admin.consensus.read_index().await?;
    // No error has status 503, at which a client would spend again at another node.
    let done = Box::pin(admin.verifier().verify(&request)).await.map_err(|error| match error {
        VerifyError::NotFound(why) => AdminError::not_found(why),
        VerifyError::Refused(why) | VerifyError::Interrupted(why) => AdminError::conflict(why),
    });
    audit(&by, "verify model", request.model.as_str(), &done);
    done.map(Json)
}

impl AdminState {
    pub fn verifier(&self) -> Verifier {
        Verifier {
            host: self.host.clone(),
            consensus: self.consensus.clone(),
            links: self.overview.links.clone(),
            metrics: self.metrics.verification(),
        }
    }
}

//! Request extractors that reject bad input in the admin API's own error format.

use axum::extract::rejection::{BytesRejection, PathRejection, QueryRejection};
use axum::extract::{FromRequest, FromRequestParts, Path, Query, Request};
use bytes::Bytes;
use http::StatusCode;
use http::request::Parts;
use serde::de::DeserializeOwned;

use super::error::AdminError;
use crate::{MAX_BODY_BYTES, MAX_FILES_BODY_BYTES, parse_json};

/// The fully buffered request body.
#[derive(Debug)]
pub(crate) struct BufferedBody(pub(crate) Bytes);

/// The request body, parsed as JSON whatever its `Content-Type`.
pub(crate) struct JsonBody<T>(pub(crate) T);

/// As [`JsonBody`], but an empty body is the default value.
pub(crate) struct OptionalJsonBody<T>(pub(crate) T);

/// The query parameters, in order.
#[derive(Debug)]
pub(crate) struct QueryParams(pub(crate) Vec<(String, String)>);

/// The path parameters.
#[derive(Debug)]
pub(crate) struct PathParams<T>(pub(crate) T);

impl<S: Send + Sync> FromRequest<S> for BufferedBody {
    type Rejection = AdminError;

    async fn from_request(request: Request, state: &S) -> Result<Self, AdminError> {
        let body = Bytes::from_request(request, state).await;
        body.map(Self).map_err(|error: BytesRejection| {
            let why = if error.status() == StatusCode::PAYLOAD_TOO_LARGE {
                format!(
                    "the request is too large: the limit is {} MiB for the files of one `plan` or `apply`, and {} MiB for \
                     other requests ({} MiB for all with roles only in tenants); split the files and apply them one after the other",
                    MAX_FILES_BODY_BYTES >> 20,
                    MAX_BODY_BYTES >> 20,
                    crate::auth::actor::MAX_TENANT_BODY_BYTES >> 20
                )
            } else {
                error.body_text()
            };
            AdminError::unreadable(error.status(), why)
        })
    }
}

impl<S: Send + Sync, T: DeserializeOwned> FromRequest<S> for JsonBody<T> {
    type Rejection = AdminError;

    async fn from_request(request: Request, state: &S) -> Result<Self, AdminError> {
        let BufferedBody(body) = BufferedBody::from_request(request, state).await?;
        parse_json(&body).map(Self)
    }
}

impl<S: Send + Sync, T: DeserializeOwned + Default> FromRequest<S> for OptionalJsonBody<T> {
    type Rejection = AdminError;

    async fn from_request(request: Request, state: &S) -> Result<Self, AdminError> {
        let BufferedBody(body) = BufferedBody::from_request(request, state).await?;
        if body.is_empty() { Ok(Self(T::default())) } else { parse_json(&body).map(Self) }
    }
}

impl<S: Send + Sync> FromRequestParts<S> for QueryParams {
    type Rejection = AdminError;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, AdminError> {
        let query = Query::from_request_parts(parts, state).await;
        query
            .map(|Query(parameters)| Self(parameters))
            .map_err(|error: QueryRejection| AdminError::unreadable(error.status(), error.body_text()))
    }
}

impl<S: Send + Sync, T: DeserializeOwned + Send> FromRequestParts<S> for PathParams<T> {
    type Rejection = AdminError;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, AdminError> {
        let params = Path::from_request_parts(parts, state).await;
        params
            .map(|Path(params)| Self(params))
            .map_err(|error: PathRejection| AdminError::unreadable(error.status(), error.body_text()))
    }
}

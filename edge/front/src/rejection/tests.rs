//! Tests of client-facing error messages.

use http_body_util::BodyExt as _;

use super::*;
use crate::identity::AuthError;

#[tokio::test]
async fn an_error_is_openais_shape_with_a_code_and_advice() {
    let response = Rejection::from(AuthError::Missing).response(ClientApi::Openai);
    assert_eq!(response.status(), 401);
    assert_eq!(response.headers()[WWW_AUTHENTICATE], "Bearer");
    let body = response.into_body().collect().await.unwrap().to_bytes();
    let error: serde_json::Value = serde_json::from_slice(&body).unwrap();
    assert_eq!(error["error"]["code"], "missing_api_key");
    assert!(error["error"]["message"].as_str().unwrap().contains("Authorization: Bearer"));
}

#[test]
fn the_callers_own_fault_is_told_in_the_upstreams_words_and_no_other() {
    let failure = |status| CallFailure {
        code: Code::InvalidRequest,
        message: "m".to_owned(),
        upstream_status: Some(status),
        body: Some(b"{\"error\":1}".to_vec()),
        retry_after_ms: None,
    };
    assert_eq!(Rejection::from(failure(422)).response(ClientApi::Openai).status(), 422);
    assert_eq!(Rejection::from(failure(500)).response(ClientApi::Openai).status(), 400);
}

#[test]
fn times_of_advice_are_whole_seconds_and_never_none() {
    assert_eq!([0, 1, 1_000, 1_001].map(|ms| seconds(Duration::from_millis(ms))), [1, 1, 1, 2]);
}

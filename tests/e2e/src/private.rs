//! A mock of the private API in `deploy/examples/private-api.yaml`. It echoes the last turn word by word. `busy`
//! returns an error with status 200, `wrong` returns a client error with status 500, and `cut` ends a stream without a
//! finish reason. Paths under `/open` need no token.

use runtime::Host;
use serde_json::{Value, json};
use test_kit::{Handler, TestServer, body, response};

const TOKEN: &str = "issued-token";

/// Starts the mock on a free loopback port.
pub async fn start() -> TestServer {
    let handler = Handler::immediate(|request| {
        let bearer = request
            .headers()
            .get("authorization")
            .and_then(|value| value.to_str().ok()?.strip_prefix("Bearer "));
        let (status, text) = match (request.uri().to_string().as_str(), bearer) {
            ("/oauth/token", _) => (200, json!({"access_token": TOKEN}).to_string()),
            ("/engines/pythia/ask", Some(TOKEN)) | ("/open/engines/near/ask", None) => {
                answer(&serde_json::from_slice(request.body()).unwrap())
            }
            _other => (401, String::new()),
        };
        response(status, "text/plain", body::full(text))
    });
    TestServer::start(&Host::real(), handler).await
}

fn answer(call: &Value) -> (u16, String) {
    let said = call["dialog"].as_array().unwrap().last().unwrap()["says"].as_str().unwrap();
    let meter = json!({"read": 3, "wrote": 2});
    let bits = said.split_inclusive(' ').map(|bit| json!({"bit": bit}).to_string() + "\n");
    match said {
        "busy" => (200, json!({"errno": 5, "errmsg": "an inner part is down"}).to_string()),
        "wrong" => (500, json!({"errno": 22, "errmsg": "heat is too high"}).to_string()),
        "cut" => (200, bits.collect()),
        _any if call["drip"] == true => {
            (200, bits.chain([json!({"why": "DONE", "meter": meter}).to_string()]).collect())
        }
        _any => (
            200,
            json!({"errno": 0, "result": {"utterance": said, "why": "DONE"}, "meter": meter}).to_string(),
        ),
    }
}

//! A mock of the private API in `deploy/examples/private-api.yaml`. It echoes the last turn word by word. `busy`
//! returns an error with status 200, `wrong` returns a client error with status 500, and `cut` ends a stream without a
//! finish reason. Paths under `/open` need no token.

use std::io;

use bytes::BytesMut;
use serde_json::{Value, json};
use tokio::io::AsyncWriteExt as _;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

use crate::http1::{self, BodyReader};

const TOKEN: &str = "issued-token";

/// Starts it on a free loopback port, for as long as `tasks` lives; its base address.
pub async fn start(tasks: &mut JoinSet<()>) -> String {
    let listener = TcpListener::bind(("127.0.0.1", 0)).await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tasks.spawn(async move {
        let mut connections = JoinSet::new();
        while let Ok((stream, _from)) = listener.accept().await {
            connections.spawn(serve(stream));
        }
    });
    url
}

async fn serve(mut stream: TcpStream) -> io::Result<()> {
    let mut buffer = BytesMut::new();
    while let Some(head) = http1::read_head(&mut stream, &mut buffer).await? {
        let (mut body, mut text) = (BodyReader::new(head.framing), BytesMut::new());
        while body.read(&mut stream, &mut buffer, &mut text).await? {}
        let (status, body) = match (head.line.split(' ').nth(1), head.bearer.as_deref()) {
            (Some("/oauth/token"), _) => (200, json!({"access_token": TOKEN}).to_string()),
            (Some("/engines/pythia/ask"), Some(TOKEN)) | (Some("/open/engines/near/ask"), None) => {
                answer(&serde_json::from_slice(&text)?)
            }
            _other => (401, String::new()),
        };
        let answer = format!(
            "HTTP/1.1 {status} -\r\ncontent-type: text/plain\r\ncontent-length: {}\r\n\r\n{body}",
            body.len()
        );
        stream.write_all(answer.as_bytes()).await?;
    }
    Ok(())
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

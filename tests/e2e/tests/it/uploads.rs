//! Tests with real processes: memory use during a 100 MB upload, and the failures that a batch survives.

use std::io::Write as _;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

use runtime::Host;
use serde_json::{Value, json};
use test_kit::{Handler, TestResponse, TestServer, body};
use tests::client::{get, post};
use tests::configure::TenantConfig;
use tests::mesh::{self, Mesh};
use tests::until::until;
use tokio::sync::watch;

static RESTARTED: AtomicBool = AtomicBool::new(false);

#[tokio::test]
async fn uploads_pass_at_constant_memory_and_a_batch_outlives_its_edge() {
    let mut mesh = Mesh::start(env!("CARGO_BIN_EXE_node"));
    let (url, asked, _server) = serve().await;
    let story = TenantConfig::new("media").with(&format!("providers: [{{name: far, base_url: '{url}'}}]
models:
  - {{name: peer, operations: [transcriptions, moderations], replicas: [{{name: a, region: us, url: '{url}'}}]}}
  - {{name: relayed, operations: [transcriptions], provider: far}}"));
    story.apply(&mesh);
    for model in ["peer", "relayed"] {
        large_upload(&mesh, &story.key(), model).await;
    }
    killed_batch(&mut mesh, &story.key(), asked).await;
}

/// `tests/bench/uploads.sh` measures; this bound is one that only holding the upload breaks.
async fn large_upload(mesh: &Mesh, key: &str, model: &str) {
    let send = async |bytes| {
        upload(mesh, "/v1/audio/transcriptions", key, ("model", model), &vec![b'x'; bytes]).await
    };
    until("the model is served", async || (send(2_000_000).await.status == 200).then_some(())).await;
    let peaks = || mesh.facts.nodes.iter().map(|node| peak_kib(node.pid)).collect::<Vec<_>>();
    let before = peaks();
    let told = send(100_000_000).await;
    assert!(told.json().get("bytes").and_then(Value::as_u64) > Some(100_000_000), "{told:?}");
    let grown: Vec<_> =
        peaks().iter().zip(before).map(|(after, before)| after.saturating_sub(before)).collect();
    assert!(grown.iter().all(|kib| *kib < 20_000), "{grown:?}");
}

async fn killed_batch(mesh: &mut Mesh, key: &str, asked: watch::Receiver<Vec<String>>) {
    let inputs: Vec<_> = (0..30)
        .map(|nth| format!("{}-{nth:02}", if (5..13).contains(&nth) { "hang" } else { "say" }))
        .collect();
    let line = |input| {
        json!({"custom_id": input, "method": "POST", "url": "/v1/moderations", "body": {"model": "peer", "input": input}}).to_string() + "\n"
    };
    let file = upload(
        mesh,
        "/v1/files",
        key,
        ("purpose", "batch"),
        inputs.iter().map(line).collect::<String>().as_bytes(),
    )
    .await
    .json();
    let client = mesh.client();
    let other = mesh.plain("us");
    let order =
        json!({"input_file_id": file["id"], "endpoint": "/v1/moderations", "completion_window": "24h"});
    let batch = client.post(&other, "/v1/batches", key, order.to_string()).await.unwrap().json();
    let path = format!("/v1/batches/{}", batch["id"].as_str().unwrap());
    let fetch = async |path: &str| client.send(&other, get(path, key)).await.unwrap();
    until("five are answered and some hang", async || {
        (fetch(&path).await.json()["request_counts"]["completed"] == 5 && asked.borrow().len() > 5)
            .then_some(())
    })
    .await;
    mesh::kill(mesh.edge("eu").pid);
    RESTARTED.store(true, Ordering::Relaxed);
    mesh.restart("edge-eu");

    let over = until("it is over", async || {
        Some(fetch(&path).await.json()).filter(|told| told["status"] == "completed")
    })
    .await;
    let mut told = Vec::new();
    for (name, error) in [("output_file_id", Value::Null), ("error_file_id", json!("batch_interrupted"))] {
        for result in serde_json::Deserializer::from_slice(
            &fetch(&format!("/v1/files/{}/content", over[name].as_str().unwrap())).await.body,
        )
        .into_iter::<Value>()
        .flatten()
        {
            assert_eq!(result["error"]["code"], error, "{result}");
            told.push(result["custom_id"].as_str().unwrap().to_owned());
        }
    }
    for input in inputs {
        let times = |all: &[String]| all.iter().filter(|one| **one == input).count();
        assert!(times(&told) == 1 && times(&asked.borrow()) <= 1, "{input}");
    }
}

async fn upload(
    mesh: &Mesh,
    path: &str,
    key: &str,
    (name, value): (&str, &str),
    file: &[u8],
) -> TestResponse {
    let mut body = [b"--B0\r\ncontent-disposition: form-data; name=file; filename=a\r\n\r\n", file].concat();
    write!(body, "\r\n--B0\r\ncontent-disposition: form-data; name={name}\r\n\r\n{value}\r\n--B0--").unwrap();
    let mut request = post(path, key, body);
    request.headers_mut().insert("content-type", "multipart/form-data; boundary=B0".parse().unwrap());
    mesh.client().send(&mesh.plain("eu"), request).await.unwrap()
}

/// Says how many bytes it was sent, and notes inputs. Those that begin with `hang` get no answer before the restart.
async fn serve() -> (String, watch::Receiver<Vec<String>>, TestServer) {
    let (noting, noted) = watch::channel(Vec::new());
    let handler = Handler::new(move |request| {
        let noting = noting.clone();
        let sent = request.into_body();
        async move {
            if let Some(Value::String(input)) =
                serde_json::from_slice::<Value>(&sent).unwrap_or_default().get("input")
            {
                noting.send_modify(|inputs| inputs.push(input.clone()));
                if input.starts_with("hang") && !RESTARTED.load(Ordering::Relaxed) {
                    std::future::pending::<()>().await;
                }
            }
            let answer = json!({"text": "", "results": [{}], "bytes": sent.len()});
            Ok(http::Response::new(body::full(answer.to_string())))
        }
    });
    let server = TestServer::start(&Host::real(), handler).await;
    (server.url(), noted, server)
}

fn peak_kib(pid: u32) -> u64 {
    let status = mesh::text(Path::new(&format!("/proc/{pid}/status")));
    status.split("VmHWM:").nth(1).unwrap().split_whitespace().next().unwrap().parse().unwrap()
}

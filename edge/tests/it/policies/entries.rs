//! The entry points, and how each sends a text.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use dialect::ClientApi;
use dialect::framing::prefixed::LengthPrefix;
use dialect::kserve::{InferDirection, grpc, rest};
use edge::{CallKind, Endpoint};
use egress::transport::websocket::{self, Message, Role, UpgradedSocket};
use futures_util::{SinkExt as _, StreamExt as _};
use http::{Method, Request};
use http_body_util::Full;
use serde_json::{Value, json};
use test_kit::TestResponse;
use wire::catalog::Operation;

use super::mesh::PolicyEdge;
use super::rows::{Path, Policy};
use super::upstream::CUT;
use crate::caller::Transport;
use crate::stage::{soon, until, with};

pub(super) const CHAT: &str = "/v1/chat/completions";

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Entry {
    /// An operation at its path in OpenAI's API.
    Openai(Operation),
    Messages,
    Responses,
    Compact,
    GeminiStream,
    GeminiEmbed,
    CountTokens,
    Batch,
    /// This and the next are opened before the policy is applied.
    ChatSocket,
    OpenSession,
    Kserve,
    Grpc,
    GrpcStream,
    MappedInfer,
    Mcp,
    Passthrough,
    Background,
}

/// The API of the models that an entry point needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Family {
    Openai,
    Responses,
    Tensors,
    Mcp,
    Passthrough,
}

impl Entry {
    pub(super) fn all() -> BTreeSet<Self> {
        use Operation::*;
        let rows = [
            variants!(Operation {
                Chat | Completions | Embeddings => [Chat, Completions, Embeddings].map(Self::Openai),
                Moderations | Rerank | Speech => [Moderations, Rerank, Speech].map(Self::Openai),
                Images | ImageEdits => [Images, ImageEdits].map(Self::Openai),
                Transcriptions | Translations => [Transcriptions, Translations].map(Self::Openai),
                Realtime => [Self::Openai(Realtime)],
                Infer => [Self::Kserve],
                Extension => [Self::Openai(Extension)],
                Mcp => [Self::Mcp],
                Passthrough => [Self::Passthrough],
            }),
            variants!(ClientApi {
                ClientApi::Openai => [Self::Openai(Chat)],
                ClientApi::Anthropic => [Self::Messages],
                ClientApi::Responses => [Self::Responses, Self::Background],
                ClientApi::Gemini => [Self::GeminiStream],
            }),
            variants!(CallKind {
                CallKind::Chat | CallKind::Embed | CallKind::Other(_) => [Chat, Embeddings].map(Self::Openai),
                CallKind::ChatStream => [Self::GeminiStream],
                CallKind::CountTokens => [Self::CountTokens],
                CallKind::Extension(_) => [Self::Openai(Extension)],
                CallKind::Compact => [Self::Compact],
                CallKind::EmbedBatch => [Self::GeminiEmbed],
                CallKind::Grpc => [Self::Grpc],
                CallKind::GrpcStream => [Self::GrpcStream],
                CallKind::MappedInfer => [Self::MappedInfer],
            }),
            variants!(Endpoint {
                Endpoint::ChatSocket => [Self::ChatSocket],
                Endpoint::Realtime => [Self::OpenSession],
                Endpoint::Kserve => [Self::Kserve],
                Endpoint::Grpc => [Self::Grpc],
                Endpoint::Files | Endpoint::Batches => [Self::Batch],
                Endpoint::Mcp => [Self::Mcp],
                Endpoint::Passthrough => [Self::Passthrough],
                // These send nothing to a model. `cases` covers resumed streams.
                Endpoint::Resume | Endpoint::StoredResponses | Endpoint::Feedback => [],
                Endpoint::Registration | Endpoint::KeyInfo | Endpoint::McpMetadata => [],
            }),
        ];
        rows.into_iter().flatten().collect()
    }

    pub(super) const fn operation(self) -> Operation {
        match self {
            Self::Openai(operation) => operation,
            Self::Messages
            | Self::Responses
            | Self::Compact
            | Self::Background
            | Self::GeminiStream
            | Self::CountTokens
            | Self::Batch
            | Self::ChatSocket => Operation::Chat,
            Self::GeminiEmbed => Operation::Embeddings,
            Self::OpenSession => Operation::Realtime,
            Self::Kserve | Self::Grpc | Self::GrpcStream | Self::MappedInfer => Operation::Infer,
            Self::Mcp => Operation::Mcp,
            Self::Passthrough => Operation::Passthrough,
        }
    }

    pub(super) const fn family(self) -> Family {
        match (self, self.operation()) {
            (Self::Responses | Self::Compact | Self::Background, _) => Family::Responses,
            (Self::Passthrough, _) => Family::Passthrough,
            (_, Operation::Infer) => Family::Tensors,
            (_, Operation::Mcp) => Family::Mcp,
            _other => Family::Openai,
        }
    }

    fn path(self, model: &str) -> String {
        match self {
            Self::OpenSession | Self::Openai(Operation::Realtime) => format!("/v1/realtime?model={model}"),
            Self::Openai(Operation::Extension) => "/score".into(),
            Self::Openai(operation) => operation.openai_path().unwrap().into(),
            Self::Batch | Self::ChatSocket => CHAT.into(),
            Self::Messages => "/v1/messages".into(),
            Self::CountTokens => "/v1/messages/count_tokens".into(),
            Self::Responses | Self::Background => "/v1/responses".into(),
            Self::Passthrough => format!("/passthrough/{model}/v1/ocr"),
            Self::Compact => "/v1/responses/compact".into(),
            Self::GeminiStream => format!("/v1beta/models/{model}:streamGenerateContent?alt=sse"),
            Self::GeminiEmbed => format!("/v1beta/models/{model}:batchEmbedContents"),
            Self::Kserve => format!("/v2/models/{model}/infer"),
            Self::Grpc => format!("{}ModelInfer", grpc::SERVICE_PREFIX),
            Self::GrpcStream => format!("{}ModelStreamInfer", grpc::SERVICE_PREFIX),
            Self::MappedInfer => "/v1/infer".into(),
            Self::Mcp => "/mcp".into(),
        }
    }

    pub(super) fn body(self, model: &str, text: &str) -> Value {
        use Operation::*;
        let parts = json!({"parts": [{"text": text}]});
        match (self, self.operation()) {
            (Self::Responses, _) => json!({"model": model, "input": text, "store": false}),
            (Self::Background, _) => {
                json!({"model": model, "input": text, "background": true, "stream": true})
            }
            (_, Passthrough) => json!({"document": text}),
            (Self::GeminiStream, _) => json!({"contents": [parts]}),
            (Self::GeminiEmbed, _) => {
                json!({"requests": [{"model": format!("models/{model}"), "content": parts}]})
            }
            (Self::MappedInfer, _) => json!({"model": model, "parameters": {"text": text}}),
            (Self::Compact, _) | (_, Embeddings | Moderations | Speech) => {
                json!({"model": model, "input": text})
            }
            (_, Chat) => {
                json!({"model": model, "max_tokens": 9, "messages": [{"role": "user", "content": text}]})
            }
            (_, Completions | Images | ImageEdits | Transcriptions | Translations) => {
                json!({"model": model, "prompt": text})
            }
            (_, Extension) => json!({"model": model, "text_1": text, "text_2": ["a"]}),
            (_, Rerank) => json!({"model": model, "query": text, "documents": ["a"]}),
            (_, Realtime) => json!({"instructions": text}),
            (_, Infer) => {
                json!({"model_name": model, "inputs": [{"name": "IN", "datatype": "BYTES", "shape": [1], "data": [text]}]})
            }
            (_, Mcp) => json!({"jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": {
                "name": "other__run",
                "arguments": {"text": text},
                "_meta": {"io.modelcontextprotocol/protocolVersion": "2026-07-28", "io.modelcontextprotocol/clientCapabilities": {}},
            }}),
        }
    }
}

impl PolicyEdge {
    /// Opens and uses the sockets among `entries` while no policy applies.
    pub(super) async fn open_sockets(&self, entries: &BTreeSet<Entry>) -> BTreeMap<Entry, UpgradedSocket> {
        let mut sockets = BTreeMap::new();
        for entry in
            [Entry::ChatSocket, Entry::OpenSession].into_iter().filter(|entry| entries.contains(entry))
        {
            if sockets.is_empty() {
                self.apply(Policy::None, |_config| {}).await;
            }
            let mut socket = self.connect(entry).await.unwrap();
            if entry == Entry::OpenSession {
                assert_eq!(turn(&mut socket, json!({"type": "response.create"})).await, "response.done");
            }
            sockets.insert(entry, socket);
        }
        sockets
    }

    /// Sends `text` and waits for the result, which it describes.
    pub(super) async fn send_text(
        &self,
        entry: Entry,
        policy: Policy,
        text: &str,
        socket: Option<UpgradedSocket>,
    ) -> String {
        let model = self.path.requested_name();
        let operation = entry.operation();
        let path = entry.path(model);
        let mut body = entry.body(model, text);
        if self.path == Path::Continuation {
            body = entry.body(model, &format!("{text} {CUT}"));
            if entry != Entry::GeminiStream {
                body["stream"] = json!(true);
            }
        }
        if policy == Policy::ProviderTools && matches!(operation, Operation::Chat | Operation::Realtime) {
            body["tools"] =
                json!([{"type": "mcp", "server_label": "x", "server_url": "https://tools.example"}]);
        }
        if operation == Operation::Realtime {
            body = json!({"type": "response.create", "response": body});
        }
        let request = match (entry, socket) {
            (_, Some(mut socket)) => return turn(&mut socket, body).await,
            (Entry::Openai(Operation::Realtime), None) => match self.connect(entry).await {
                Ok(mut socket) => return turn(&mut socket, body).await,
                Err(refusal) => return refusal,
            },
            (Entry::Batch, None) => return self.run_batch(&body, "").await,
            (Entry::Grpc | Entry::GrpcStream, None) => {
                let message = rest::read(
                    InferDirection::Request,
                    &body.to_string().into(),
                    None,
                    &mut ClientApi::Openai.losses(),
                );
                let message = grpc::write(InferDirection::Request, &message.unwrap()).concat();
                let request = with(
                    self.post(&path, LengthPrefix::Grpc.frame(&message)),
                    "content-type",
                    grpc::FRAMED_MEDIA_TYPE,
                );
                return format!("{:?}", soon(self.world.caller().over(Transport::Plain2, request)).await);
            }
            (Entry::Mcp, None) => [
                ("mcp-protocol-version", "2026-07-28"),
                ("mcp-method", "tools/call"),
                ("mcp-name", "other__run"),
            ]
            .into_iter()
            .fold(self.post(&path, body.to_string()), |request, (name, value)| with(request, name, value)),
            _form if operation.is_multipart() => {
                let file =
                    if operation.takes_audio() { "file; filename=a.ogg" } else { "image; filename=a.png" };
                self.form(&path, &[("model", model), ("prompt", text), (file, "bytes")])
            }
            _json => self.post(&path, body.to_string()),
        };
        self.send(request).await.text()
    }

    /// A request with the headers that the policies' rules and scenarios read.
    pub(super) fn post(&self, path: &str, body: impl Into<Bytes>) -> Request<Full<Bytes>> {
        let request = self.caller.authenticate(self.world.caller().post(path, body));
        with(with(request, "x-class", "secret"), "x-portolan-scenario", "work")
    }

    pub(super) async fn send(&self, request: Request<Full<Bytes>>) -> TestResponse {
        soon(self.world.caller().over(Transport::Plain1, request)).await
    }

    fn form(&self, path: &str, parts: &[(&str, &str)]) -> Request<Full<Bytes>> {
        let part = |(name, content): &(&str, &str)| {
            format!("--B\r\ncontent-disposition: form-data; name={name}\r\n\r\n{content}\r\n")
        };
        let body = parts.iter().map(part).collect::<Vec<_>>().concat() + "--B--\r\n";
        with(self.post(path, body), "content-type", "multipart/form-data; boundary=B")
    }

    pub(super) async fn connect(&self, entry: Entry) -> Result<UpgradedSocket, String> {
        let upgrade = [
            ("connection", "Upgrade"),
            ("upgrade", "websocket"),
            ("sec-websocket-version", "13"),
            ("sec-websocket-key", "dGhlIHNhbXBsZSBub25jZQ=="),
        ];
        let request = self.post(&entry.path(self.path.requested_name()), "");
        let mut request =
            upgrade.into_iter().fold(request, |request, (name, value)| with(request, name, value));
        *request.method_mut() = Method::GET;
        let response = soon(self.world.caller().open(Transport::Plain1, request)).await;
        if response.status() != 101 {
            return Err(TestResponse::read(response).await.unwrap().text());
        }
        Ok(websocket::socket(hyper::upgrade::on(response).await.unwrap(), Role::Client, 1 << 20).await)
    }

    /// Runs a batch until its line has been tried once. A refused line would be tried again, so the batch is cancelled.
    pub(super) async fn run_batch(&self, body: &Value, query: &str) -> String {
        let line = json!({"custom_id": "a", "method": "POST", "url": CHAT, "body": body}).to_string();
        let file =
            self.send(self.form("/v1/files", &[("file; filename=a", &line), ("purpose", "batch")])).await;
        if file.status != 200 {
            return file.text();
        }
        let order = json!({"input_file_id": file.json()["id"], "endpoint": CHAT, "completion_window": "24h"});
        let before = self.batch_calls().await;
        let batch = self.send(self.post(&format!("/v1/batches{query}"), order.to_string())).await.json();
        if batch["id"].is_null() {
            return batch.to_string();
        }
        until(async || (self.batch_calls().await > before).then_some(())).await;
        // A retry that has begun must end under this policy, and not under the next.
        let cancel = format!("/v1/batches/{}/cancel", batch["id"].as_str().unwrap());
        until(async || {
            let reply = self.send(self.post(&cancel, "")).await;
            (reply.json()["status"] != "cancelling").then(|| reply.text())
        })
        .await
    }

    /// The number of batches' lines that have a record.
    async fn batch_calls(&self) -> usize {
        let records = self.world.host.disk().read(&self.world.dir.path().join("calls/calls-0.jsonl")).await;
        String::from_utf8_lossy(&records.unwrap_or_default())
            .lines()
            .filter(|line| line.contains(r#""http":"batch""#) && line.contains("acme"))
            .count()
    }
}

/// Sends a message, and returns the type of the one that ends the turn, or the code of an error.
pub(super) async fn turn(socket: &mut UpgradedSocket, message: Value) -> String {
    // The edge may have closed the socket already, after an error that is still to be read.
    drop(socket.send(message.to_string().into()).await);
    while let Some(Ok(message)) = soon(socket.next()).await {
        let Message::Text(event) = message else { continue };
        let event: Value = event.parse().unwrap();
        if let Some(end) = event["error"]["code"]
            .as_str()
            .or_else(|| event["type"].as_str().filter(|kind| kind.ends_with("done")))
        {
            return end.to_owned();
        }
    }
    "closed".to_owned()
}

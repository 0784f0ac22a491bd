//! The imaginary customers of `--traffic`: their configuration and their requests.

use bytes::Bytes;
use http::Request;
use http::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE};
use serde_json::{Value, json};

use crate::up::layout::{LocalMeshLayout, PROVIDER};

/// The only key whose tenant has a residency. Its clients are all in the first region.
const RESIDENT_KEY: &str = "globex-assistant";
/// The number of end users per key.
const USERS: u64 = 40;
/// The revision of MCP that needs no session.
const MCP_REVISION: &str = "2026-07-28";

const QUESTIONS: [&str; 6] = [
    "Where is my order? I placed it as ann@example.com.",
    "Summarize this thread in two sentences for someone who was not in the meeting.",
    "Why does this test fail only when it runs after the others?",
    "Translate the release notes into French and keep the product names as they are.",
    "Which of these three contracts ends first?",
    "Draft a short, friendly reply that explains the refund policy and offers an exchange instead.",
];

/// The type of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RequestKind {
    Chat,
    Stream,
    Embedding,
    /// A chat without an end user, so that it repeats exactly.
    Repeated,
    /// A call of an MCP server's tool.
    Tool,
    /// A stream whose attempts fail half of the time, so that most succeed when retried. More than a few would be an incident.
    Flaky,
}

/// Weight, key, model, type, and the most sentences in the system prompt.
const WORKLOADS: [(u64, &str, &str, RequestKind, u64); 16] = [
    (100, "acme-support", "demo-small", RequestKind::Stream, 30),
    (140, "acme-support", "demo-chat", RequestKind::Stream, 30),
    (70, "acme-support", "demo-large", RequestKind::Stream, 60),
    (40, "acme-support", "demo-faq", RequestKind::Repeated, 0),
    (30, "northwind-research", "demo-wiki", RequestKind::Tool, 0),
    (150, "acme-search", "demo-embedding", RequestKind::Embedding, 0),
    (40, "acme-search", "demo-mini", RequestKind::Chat, 20),
    (130, RESIDENT_KEY, "demo-small", RequestKind::Chat, 10),
    (80, RESIDENT_KEY, "demo-mini", RequestKind::Stream, 40),
    (190, "northwind-coding", "demo-code", RequestKind::Stream, 200),
    (80, "northwind-research", "demo-smart", RequestKind::Stream, 120),
    (2, "northwind-research", "demo-smart", RequestKind::Flaky, 120),
    (18, "northwind-research", "demo-reasoner", RequestKind::Stream, 20),
    (15, "initech-cron", "demo-small", RequestKind::Chat, 5),
    (12, "initech-trial", "demo-large", RequestKind::Chat, 5),
    (2, "initech-trial", "demo-retired", RequestKind::Chat, 0),
];

/// The customers' configuration, as a YAML document that follows the demo's own.
pub(in crate::up) fn catalog(layout: &LocalMeshLayout, key: &str, provider_key: &str) -> String {
    let (behind, regional): (Vec<_>, Vec<_>) = layout.demos.iter().partition(|demo| demo.region == PROVIDER);
    let (Some(provider), Some(first), Some(last)) = (behind.first(), regional.first(), regional.last())
    else {
        return String::new();
    };
    include_str!("customers.yaml.in")
        .replace("$REGIONS", &json!(layout.regions).to_string())
        .replace("$FIRST_REGION", &first.region)
        .replace("$LAST_REGION", &last.region)
        .replace("$FIRST_URL", &format!("http://{}", first.listen))
        .replace("$LAST_URL", &format!("http://{}", last.listen))
        .replace("$PROVIDER_URL", &format!("http://{}", provider.listen))
        .replace("$CONTEXT", &demo::CONTEXT_TOKENS.to_string())
        .replace("$PROVIDER_KEY", provider_key)
        .replace("$KEY", key)
}

/// Draws a request of a client in the region with this index.
pub(super) fn request(region: usize, key: &str, mut random: impl FnMut() -> u64) -> Option<Request<Bytes>> {
    let mut workloads = WORKLOADS.iter().filter(|(_, name, ..)| region == 0 || *name != RESIDENT_KEY);
    let drawn = random() % workloads.clone().map(|(weight, ..)| weight).sum::<u64>();
    let mut passed = 0_u64;
    let &(_, name, model, kind, sentences) = workloads.find(|(weight, ..)| {
        passed += weight;
        drawn < passed
    })?;
    let question = QUESTIONS.get(usize::try_from(random() % QUESTIONS.len() as u64).ok()?)?;
    let user = format!("user-{}", random() % USERS);
    let (head, body) = if kind == RequestKind::Tool {
        tool_call(model, if random().is_multiple_of(3) { "search" } else { "get_page" })
    } else if kind == RequestKind::Repeated {
        let messages = json!([{"role": "user", "content": question}]);
        (
            Request::post("/v1/chat/completions"),
            json!({"model": model, "messages": messages, "max_tokens": 64}),
        )
    } else if kind == RequestKind::Embedding {
        (Request::post("/v1/embeddings"), json!({"model": model, "input": question, "user": user}))
    } else {
        let messages = json!([
            {"role": "system", "content": system_prompt(kind, sentences, random())},
            {"role": "user", "content": question},
        ]);
        let stream = matches!(kind, RequestKind::Stream | RequestKind::Flaky);
        let body =
            json!({"model": model, "messages": messages, "stream": stream, "max_tokens": 64, "user": user});
        (Request::post("/v1/chat/completions"), body)
    };
    head.header(AUTHORIZATION, format!("Bearer {key}-{name}"))
        .header(CONTENT_TYPE, "application/json")
        .body(body.to_string().into())
        .ok()
}

fn tool_call(server: &str, tool: &str) -> (http::request::Builder, Value) {
    let head = Request::post(format!("/mcp/{server}"))
        .header(ACCEPT, "application/json, text/event-stream")
        .header("mcp-protocol-version", MCP_REVISION)
        .header("mcp-method", "tools/call")
        .header("mcp-name", tool);
    let meta = json!({
        "io.modelcontextprotocol/protocolVersion": MCP_REVISION,
        "io.modelcontextprotocol/clientCapabilities": {},
    });
    let params = json!({"name": tool, "arguments": {"topic": "Refunds"}, "_meta": meta});
    (head, json!({"jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": params}))
}

/// A system prompt of up to `sentences` sentences. Long ones count as cached.
fn system_prompt(kind: RequestKind, sentences: u64, random: u64) -> String {
    let length = random % (sentences + 1);
    let marker = match kind {
        RequestKind::Flaky => demo::FLAKY_MARKER,
        _other if length * 2 > sentences => demo::CACHED_MARKER,
        _other => "",
    };
    let rules = " Answer from the documents above, and say when you are not sure.";
    format!(
        "You are a helpful assistant.{}{marker}",
        rules.repeat(usize::try_from(length).unwrap_or_default())
    )
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use base::KeyHash;
    use central_core::yaml::{self, SourceFile};
    use runtime::Host;
    use wire::catalog::{Catalog, Change};

    use super::*;

    /// The keys that the clients of a region use.
    fn keys(region: usize) -> BTreeSet<String> {
        let key = |drawn| {
            let request = request(region, "sk", || drawn).unwrap();
            request.headers()[AUTHORIZATION].to_str().unwrap().replace("Bearer sk-", "")
        };
        (0..1_100).map(key).collect()
    }

    /// The configuration that `up --traffic` applies in the default regions.
    async fn demo_catalog() -> Catalog {
        let host = Host::real();
        let home = tempfile::tempdir().unwrap();
        let layout = LocalMeshLayout::choose(&host, home.path(), Some(0), &[]).await.unwrap();
        let mesh = crate::up::files::write(&host, &layout, None, None, None).unwrap();
        let text = format!("{}{}", mesh.catalog, catalog(&layout, &mesh.key, &mesh.provider_key));
        let hash =
            |secret: &[u8]| KeyHash::of_digest(ring::digest::digest(&ring::digest::SHA256, secret).as_ref());
        let mut applied = Catalog::default();
        let file = SourceFile { name: String::new(), text };
        let parsed = yaml::read(&[file], &applied, &BTreeSet::<KeyHash>::new(), &hash).unwrap();
        for object in parsed.objects {
            applied.apply(Change::Put(object));
        }
        applied
    }

    #[tokio::test]
    async fn no_workload_depends_on_the_replicas_of_one_region() {
        let applied = demo_catalog().await;
        for (_, _, asked, ..) in WORKLOADS.into_iter().filter(|(_, _, asked, ..)| *asked != "demo-retired") {
            let names: Vec<&str> = applied.routes.get(asked).map_or_else(
                || vec![asked],
                |route| route.targets.iter().map(|target| target.model.as_str()).collect(),
            );
            let models: Vec<_> = names.into_iter().map(|name| applied.models.get(name).unwrap()).collect();
            let replicas = models.iter().flat_map(|model| &model.replicas);
            let regions: BTreeSet<_> = replicas.map(|replica| &replica.region).collect();
            assert!(regions.len() > 1 || models.iter().any(|model| model.provider.is_some()), "{asked}");
        }
    }

    #[test]
    fn every_configured_key_is_used_and_a_resident_tenant_only_in_its_region() {
        let lines = include_str!("customers.yaml.in").lines();
        let secrets = lines.filter_map(|line| line.split_once("secret: $KEY-")?.1.split([',', '}']).next());
        let mut configured: BTreeSet<String> = secrets.map(str::to_owned).collect();
        assert_eq!(keys(0), configured);
        assert!(configured.remove(RESIDENT_KEY));
        assert_eq!(keys(1), configured);
    }
}

//! Sends the turns of conversations through two edges to a distant region with two edges and three central nodes, whose
//! chunks are evicted, lost in restarts and overwritten with wrong bytes. The invariants:
//!
//! - `identical`: each turn is answered, the model gets its bytes exactly once, and the client gets the model's.
//! - `deduplicated`: without a fault, at most a quarter of a turn's bytes leave its region, at either edge.
//! - `private`: the turn of another tenant, or of one without retention, crosses in full.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use base::mutant::Mutant;
use base::{Role, TenantId, base64};
use bytes::Bytes;
use delta::{BodyEncoder, ChunkScope};
use http::Request;
use mesh::{ConnectionPurpose, ExpectedPeer, MeshEndpoint, NodeCredentials};
use runtime::{Host, Lock};
use serde_json::json;
use simulation_hooks::Random;
use test_kit::Handler;
use wire::blocks::BlocksAck;
use wire::call::CallHead;
use wire::control::StreamPurpose;
use wire::frame::FrameKind;

use super::stored_objects::drill::{StepResult, serve};
use crate::caller::SimClient;
use crate::deployment::{CALLS, Deployment, DeploymentPlan, MESH, NodeLocation, configs};
use crate::engine::{CutMode, Machine, World};
use crate::invariants::Violation;

const SENDERS: [&str; 2] = ["edge-1-ap", "edge-2-ap"];
const PEERS: [&str; 2] = ["edge-1-eu", "edge-2-eu"];
const CENTRALS: [&str; 3] = ["central-1-eu", "central-2-eu", "central-3-eu"];
/// The first is served by the peers, and the second relayed by central.
const MODELS: [&str; 2] = ["hosted", "vendor"];
/// A peer has room for the chunks of two conversations.
const SMALL_MEMORY: &str = "[guard]\nbody_bytes = 500000\nheld_bytes = 1800000\n";
/// More than one block.
const HISTORY_BYTES: usize = 160_000;
/// The place of the first chunk's id in a block.
const FIRST_ID: std::ops::Range<usize> = 46..54;
const SECOND: Duration = Duration::from_secs(1);

/// The bytes that a turn may send across the link.
#[derive(Clone, Copy, Debug)]
enum Cost {
    Any,
    NewOnly,
    Full,
}

struct Drill {
    world: World,
    mesh: Deployment,
    clients: Host,
    random: Random,
    /// The bodies that the model has got during the current turn.
    received: Arc<Lock<Vec<Bytes>>>,
    history: String,
    cache_control: &'static str,
    senders: [&'static str; 2],
    violations: Vec<Violation>,
}

/// Plays one seed, and returns the violations.
pub(super) fn play(seed: u64, mutant: Option<Mutant>) -> Vec<Violation> {
    super::play_drill(seed, mutant, perform)
}

async fn perform(world: World) -> StepResult<Vec<Violation>> {
    let mut drill = Drill::new(world).await?;
    for (model, receivers) in MODELS.into_iter().zip([&PEERS[..], &CENTRALS[..]]) {
        drill.recover("the start", model).await?;
        drill.corrupt(receivers).await?;
        drill.recover("corruption", model).await?;
        for receiver in receivers {
            drill.restart(receiver);
        }
        drill.world.sleep(10 * SECOND).await;
        drill.recover("a restart", model).await?;
        drill.turn("another tenant's turn", "globex", model, Cost::Full).await?;
    }
    let [model, _relayed] = MODELS;
    let evicted = drill.history.clone();
    for _conversation in 0..4 {
        drill.history = drill.text(HISTORY_BYTES);
        drill.turn("a new conversation", "acme", model, Cost::Any).await?;
    }
    drill.history = evicted;
    drill.recover("eviction", model).await?;
    forbid_retention(&mut drill, model).await?;
    drill.world.partition(&drill.machines(&SENDERS), &drill.machines(&PEERS), CutMode::Drop);
    drill.world.sleep(12 * SECOND).await;
    for _sender in SENDERS {
        drill.turn("a detour", "acme", model, Cost::Any).await?;
    }
    drill.turn("a detour", "acme", model, Cost::NewOnly).await?;
    Ok(drill.violations)
}

/// Forbids retention for the tenant and then for one request. The turn after each must find nothing to refer to.
async fn forbid_retention(drill: &mut Drill, model: &str) -> StepResult {
    for retains in [false, true] {
        drill.configure(Some(retains)).await?;
        drill.turn("a change of retention", "acme", model, Cost::Full).await?;
    }
    drill.history = drill.text(HISTORY_BYTES);
    for directive in ["no-store", "no-cache"] {
        drill.cache_control = directive;
        drill.turn("`no-store`", "acme", model, Cost::Full).await?;
    }
    Ok(())
}

impl Drill {
    async fn new(world: World) -> StepResult<Self> {
        let at =
            |name: &str| NodeLocation { name: name.to_owned(), region: name.rsplit('-').take(1).collect() };
        let plan = DeploymentPlan {
            centrals: CENTRALS.map(at).into(),
            edges: [SENDERS.map(at), PEERS.map(at)].concat(),
            later: SENDERS.into_iter().chain(PEERS).map(str::to_owned).collect(),
            ..DeploymentPlan::default()
        };
        let mesh = Deployment::planned(&world, &plan).await?;
        let random = world.random("turns");
        let [model, clients] = ["model", "clients"].map(|name| world.machine(name).start());
        let received = Arc::default();
        let history = String::new();
        let violations = Vec::new();
        serve(&model, recording_model(Arc::clone(&received)));
        let mut drill = Self {
            world,
            mesh,
            clients,
            random,
            received,
            history,
            cache_control: "no-cache",
            senders: SENDERS,
            violations,
        };
        drill.history = drill.text(HISTORY_BYTES);
        for (near, far) in drill.distant_pairs() {
            let delay = Duration::from_millis(50 + drill.random.below(5));
            drill.world.change_link(&near, &far, |link| link.delay = delay);
            drill.world.change_link(&far, &near, |link| link.delay = delay);
        }
        for edge in SENDERS.into_iter().chain(PEERS) {
            drill.restart(edge);
        }
        drill.configure(None).await?;
        drill.world.sleep(4 * SECOND).await;
        Ok(drill)
    }

    fn machines(&self, names: &[&str]) -> Vec<Machine> {
        names.iter().filter_map(|name| self.mesh.machine(name).cloned()).collect()
    }

    fn distant_pairs(&self) -> Vec<(Machine, Machine)> {
        let mut pairs = Vec::new();
        for far in [self.machines(&PEERS), self.machines(&CENTRALS)].concat() {
            pairs.extend(self.machines(&SENDERS).into_iter().map(|near| (near, far.clone())));
        }
        pairs
    }

    /// The bytes that have left the senders' region, and those that have entered it.
    fn crossed(&self) -> (usize, usize) {
        self.distant_pairs().iter().fold((0, 0), |(out, back), (near, far)| {
            (out + self.world.bytes_sent(near, far), back + self.world.bytes_sent(far, near))
        })
    }

    fn restart(&self, node: &str) {
        if PEERS.contains(&node) {
            self.mesh.start_edge_with(node, SMALL_MEMORY);
        } else {
            self.mesh.start(node);
        }
    }

    /// Text that compresses to three quarters.
    fn text(&mut self, len: usize) -> String {
        let mut bytes = vec![0; len / 4 * 3];
        self.random.fill(&mut bytes);
        base64::encode(&bytes)
    }

    async fn configure(&self, retains: Option<bool>) -> StepResult {
        let acme = retains
            .map_or_else(|| json!({"name": "acme"}), |on| json!({"name": "acme", "retain_prompts": on}));
        let apps = ["acme", "globex"].map(|tenant| json!({"tenant": tenant, "name": "app"}));
        let keys = ["acme", "globex"]
            .map(|name| json!({"name": name, "tenant": name, "app": "app", "secret": secret(name)}));
        let ([hosted, vendor], [central, ..]) = (MODELS, CENTRALS);
        let replica = json!({"name": "eu", "region": "eu", "url": "http://model:80"});
        let catalog = json!({
            "tenants": [acme, {"name": "globex"}],
            "apps": apps,
            "keys": keys,
            "providers": [{"name": "cloud", "base_url": "http://model:80", "credential": "sk-of-the-cloud"}],
            "models": [
                {"name": hosted, "serving": {"probe": false}, "replicas": [replica]},
                {"name": vendor, "provider": "cloud"},
            ],
        });
        self.mesh.apply(central, &catalog.to_string()).await?;
        self.world.sleep(SECOND).await;
        Ok(())
    }

    /// One turn at any cost, and then one at each edge that costs only what is new.
    async fn recover(&mut self, after: &str, model: &str) -> StepResult {
        for cost in [Cost::Any, Cost::NewOnly, Cost::NewOnly] {
            self.turn(after, "acme", model, cost).await?;
        }
        Ok(())
    }

    /// Sends the next turn to the edge that did not get the last.
    async fn turn(&mut self, after: &str, tenant: &str, model: &str, cost: Cost) -> StepResult {
        let added = self.text(1_000);
        self.history += &added;
        self.senders.reverse();
        self.received.lock().clear();
        let body =
            json!({"model": model, "max_tokens": 9, "messages": [{"role": "user", "content": self.history}]})
                .to_string();
        let [edge, _other] = self.senders;
        let before = self.crossed();
        let client = SimClient::new(self.clients.clone(), &secret(tenant));
        let request = Request::post("/v1/chat/completions")
            .header("content-type", "application/json")
            .header("cache-control", self.cache_control);
        let response = client.send(edge, CALLS, request, body.clone().into()).await?;
        let out = self.crossed().0 - before.0;
        let back = self.crossed().1 - before.1;
        let (calls, is_identical) = {
            let received = self.received.lock();
            (
                received.len(),
                received.iter().all(|got| without_salt(got) == body) && *response.body() == answer(),
            )
        };
        let invariant = match cost {
            _any if calls != 1 || !is_identical => Some("identical"),
            Cost::NewOnly if out.max(back) > body.len() / 4 => Some("deduplicated"),
            Cost::Full if out < body.len() * 3 / 4 => Some("private"),
            Cost::Any | Cost::NewOnly | Cost::Full => None,
        };
        let what = format!(
            "{model} at {edge} after {after}: {}, {calls} calls, {out} bytes out, {back} back",
            response.status()
        );
        self.violations.extend(invariant.map(|invariant| Violation { invariant, at_ms: None, what }));
        self.world.sleep(SECOND / 20).await;
        Ok(())
    }

    /// Lets a faulty edge store wrong bytes under the id of the last turn's first chunk.
    async fn corrupt(&self, receivers: &[&str]) -> StepResult {
        let body =
            self.received.lock().pop().ok_or_else(|| format!("no turn arrived: {:?}", self.violations))?;
        for receiver in self.machines(receivers) {
            let faulty =
                self.mesh.add_edge_identity(&self.world, &format!("faulty-{}", receiver.name())).await?;
            let role = if PEERS.contains(&receiver.name()) { Role::Edge } else { Role::Central };
            let sending = send_wrong_chunk(faulty.start(), receiver.at(MESH), role, body.slice(..20_000));
            faulty.run("corrupt", sending).await.map_err(|_ended| "the faulty edge ended")??;
        }
        Ok(())
    }
}

/// The call names no model that exists, so it has no other effect.
async fn send_wrong_chunk(host: Host, to: std::net::SocketAddr, role: Role, body: Bytes) -> StepResult {
    let call = CallHead { key: "acme".parse()?, may_retain: true, ..test_kit::fixtures::call_head() };
    let len = body.len();
    let block = wrong_block(&call, body).ok_or("the body is too short")?;
    let credentials = NodeCredentials::load(&host, Path::new(configs::CREDENTIALS)).await?;
    let endpoint = MeshEndpoint::bind(&host, ([0, 0, 0, 0], MESH).into(), credentials)?;
    let connection = endpoint.connect(to, &ExpectedPeer::role(role), ConnectionPurpose::Calls).await?;
    let (mut sender, mut receiver) = connection.open(StreamPurpose::Call).await?;
    sender.send(FrameKind::CALL_HEAD, &call).await?;
    sender.send(FrameKind::BLOCKS, &len).await?;
    sender.send_frame(FrameKind::BLOCK, block.into()).await?;
    sender.end(FrameKind::MESSAGE_END).await?;
    let ack: BlocksAck = receiver.expect(FrameKind::BLOCKS_ACK).await?;
    if ack.resend.is_empty() && ack.horizon.is_some() {
        Ok(())
    } else {
        Err(format!("no chunk was kept: {ack:?}").into())
    }
}

/// A body without the `cache_salt` that the serving node appends.
fn without_salt(body: &[u8]) -> String {
    let text = String::from_utf8_lossy(body);
    text.rsplit_once(r#","cache_salt":"#)
        .map_or_else(|| text.to_string(), |(fields, _salt)| format!("{fields}}}"))
}

/// A valid block with one changed byte in its first chunk, and that chunk's former id.
fn wrong_block(call: &CallHead, body: Bytes) -> Option<Vec<u8>> {
    let scope = Some(ChunkScope::new(&TenantId::from(call.tenant.clone()), &call.key));
    let encode = |body: Bytes| Some(BodyEncoder::new(&[body], scope).block_at(0)?.encode());
    let mut changed = body.to_vec();
    *changed.get_mut(1_000)? = b'!';
    let mut block = encode(changed.into())?.to_vec();
    block.get_mut(FIRST_ID)?.copy_from_slice(encode(body)?.get(FIRST_ID)?);
    Some(block)
}

pub(super) fn secret(tenant: &str) -> String {
    format!("sk-{tenant:-<48}")
}

/// A response of two frames that compress well.
fn answer() -> String {
    let content = "word ".repeat(54_000);
    format!(
        r#"{{"choices":[{{"index":0,"message":{{"role":"assistant","content":"{content}"}},"finish_reason":"stop"}}],"usage":{{"prompt_tokens":40000,"completion_tokens":9}}}}"#
    )
}

fn recording_model(received: Arc<Lock<Vec<Bytes>>>) -> Handler {
    Handler::immediate(move |request| {
        received.lock().extend(Some(request.into_body()).filter(|body| body.len() > HISTORY_BYTES));
        test_kit::response(200, "application/json", test_kit::body::full(answer()))
    })
    .without_polls()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn distant_models_get_identical_bytes_under_eviction_restarts_and_corrupt_references() {
        assert_eq!(play(0, None), []);
    }

    #[test]
    #[ignore = "long; `.ci/full slow` runs it"]
    fn distant_links_hold_their_invariants_for_many_seeds() {
        for seed in 1..8 {
            assert_eq!(play(seed, None), [], "seed {seed}");
        }
    }
}

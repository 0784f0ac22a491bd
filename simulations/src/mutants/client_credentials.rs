//! Sends clients' own credentials through a direct edge and a relayed one, while their provider fails or changes to the
//! company's account, and after the budget is spent. The invariants:
//!
//! - `confined`: a client's credential reaches only the route's first provider, and the gateway's key reaches none.
//! - `charged`: budgets in dollars and in tokens count exactly the calls that the company's credential served.
//! - `served`: a valid credential is served whatever happens to other clients' credentials and to the budget.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use base::mutant::Mutant;
use bytes::Bytes;
use futures_util::future::{join, join_all};
use http::Request;
use runtime::{Host, Lock};
use serde_json::{Value, json};
use test_kit::Handler;

use super::distant_links::secret;
use super::stored_objects::drill::{StepResult, serve};
use crate::caller::SimClient;
use crate::deployment::{CALLS, Deployment, DeploymentPlan, NodeLocation};
use crate::engine::World;
use crate::invariants::Violation;

const CENTRAL: &str = "central-eu";
const EDGES: [&str; 2] = ["edge-eu", "edge-us"];
const COMPANY_KEY: &str = "sk-of-the-company";
/// The credentials of the clients. The last client has none.
const CREDENTIALS: [&str; 4] = ["personal-valid", "personal-limited", "personal-revoked", ""];
const CALLS_PER_CLIENT: usize = 6;
const PROMPT: &str = "Who pays?";
const SECOND: Duration = Duration::from_secs(1);
const ANSWER: &str = r#"{"choices":[{"index":0,"message":{"role":"assistant","content":"Here."},"finish_reason":"stop"}],"usage":{"prompt_tokens":9,"completion_tokens":2}}"#;
/// Each budget with the amount of one call.
const CHARGES: [(&str, u64); 2] = [("usd", 1_000_000_000), ("tokens", 11)];

/// The requests that the providers have seen.
#[derive(Default)]
struct ProviderLog {
    company_calls: u64,
    /// The providers that got a secret which is not for them.
    leaks: BTreeSet<&'static str>,
}

struct Drill {
    world: World,
    mesh: Deployment,
    clients: Host,
    log: Arc<Lock<ProviderLog>>,
    violations: Vec<Violation>,
}

/// Plays one seed, and returns the violations.
pub(super) fn play(seed: u64, mutant: Option<Mutant>) -> Vec<Violation> {
    super::play_drill(seed, mutant, perform)
}

async fn perform(world: World) -> StepResult<Vec<Violation>> {
    let mut drill = Box::pin(Drill::new(world)).await?;
    let own = drill.world.machine("own");
    serve(&own.start(), provider("own", &drill.log));
    drill.apply(&catalog()).await?;
    drill.expect("at first", [200, 200, 401, 200]).await?;

    own.crash();
    drill.expect("without the provider", [200; 4]).await?;
    serve(&own.start(), provider("own", &drill.log));
    drill.world.sleep(60 * SECOND).await;

    // The edges and the relay disagree for a moment on whose account the provider is.
    let of_company = json!({"providers": [own_provider("credential", &json!(COMPANY_KEY))]});
    for change in [of_company, catalog()] {
        let (statuses, applied) = Box::pin(join(drill.round(), drill.apply(&change))).await;
        statuses.and(applied)?;
        drill.check("during a change of the account").await?;
    }

    drill.apply(&json!({"budgets": [budget("usd", 1)]})).await?;
    drill.expect("with a spent budget", [200, 429, 401, 402]).await?;
    Ok(drill.violations)
}

impl Drill {
    async fn new(world: World) -> StepResult<Self> {
        let at =
            |name: &str| NodeLocation { name: name.to_owned(), region: name.rsplit('-').take(1).collect() };
        let plan = DeploymentPlan {
            centrals: vec![at(CENTRAL)],
            edges: EDGES.map(at).into(),
            ..DeploymentPlan::default()
        };
        let mesh = Deployment::planned(&world, &plan).await?;
        let log = Arc::default();
        for name in ["second", "company"] {
            serve(&world.machine(name).start(), provider(name, &log));
        }
        let clients = world.machine("clients").start();
        Ok(Self { world, mesh, clients, log, violations: Vec::new() })
    }

    async fn apply(&self, objects: &Value) -> StepResult {
        self.mesh.apply(CENTRAL, &objects.to_string()).await?;
        self.world.sleep(5 * SECOND).await;
        Ok(())
    }

    fn require(&mut self, invariant: &'static str, holds: bool, what: String) {
        self.violations.extend((!holds).then_some(Violation { invariant, at_ms: None, what }));
    }

    /// Runs a round in which each client must get only its status.
    async fn expect(&mut self, case: &str, statuses: [u16; 4]) -> StepResult {
        let got = self.round().await?;
        self.check(case).await?;
        let expected = statuses.map(|status| BTreeSet::from([status]));
        self.require("served", got == expected, format!("{case}: the clients got {got:?}"));
        Ok(())
    }

    /// Runs all clients at once, and returns the statuses of each.
    async fn round(&self) -> StepResult<Vec<BTreeSet<u16>>> {
        join_all(CREDENTIALS.map(|credential| self.run_client(credential))).await.into_iter().collect()
    }

    async fn run_client(&self, credential: &str) -> StepResult<BTreeSet<u16>> {
        let client = SimClient::new(self.clients.clone(), credential);
        let body =
            json!({"model": "coder", "max_tokens": 4, "messages": [{"role": "user", "content": PROMPT}]});
        let mut statuses = BTreeSet::new();
        for edge in EDGES.into_iter().cycle().take(CALLS_PER_CLIENT) {
            self.world.sleep(Duration::from_millis(self.clients.random_u64() % 10)).await;
            let head = Request::post("/v1/chat/completions")
                .header("content-type", "application/json")
                .header("x-portolan-api-key", secret("acme"));
            statuses.insert(client.send(edge, CALLS, head, body.to_string().into()).await?.status().as_u16());
        }
        Ok(statuses)
    }

    /// Waits for the receipts, and compares the ledger with the providers' log.
    async fn check(&mut self, case: &str) -> StepResult {
        self.world.sleep(5 * SECOND).await;
        let leaks = std::mem::take(&mut self.log.lock().leaks);
        self.require("confined", leaks.is_empty(), format!("{case}: a secret reached {leaks:?}"));
        let ledger = self.mesh.operator().ledger(CENTRAL).await?;
        let calls = self.log.lock().company_calls;
        for (budget, amount) in CHARGES {
            let rows = ledger.rows.iter().filter(|row| row.budget.as_str() == budget);
            let charged: u64 = rows.map(|row| row.receipts.0).sum();
            let holds = calls > 0 && charged == calls * amount;
            self.require("charged", holds, format!("{case}: {charged} of {budget} for {calls} calls"));
        }
        Ok(())
    }
}

fn provider(name: &'static str, log: &Arc<Lock<ProviderLog>>) -> Handler {
    let log = Arc::clone(log);
    let respond = move |request: Request<Bytes>| {
        let seen = format!("{request:?}");
        let mut log = log.lock();
        if seen.contains(&secret("acme")) || (name != "own" && seen.contains("personal-")) {
            log.leaks.insert(name);
        }
        log.company_calls += u64::from(seen.contains(COMPANY_KEY) && seen.contains(PROMPT));
        let refusals = [("personal-limited", 429), ("personal-revoked", 401)];
        let (status, body) =
            match refusals.into_iter().find(|(credential, _status)| seen.contains(credential)) {
                Some((_credential, status)) => (status, r#"{"error":{"message":"Refused."}}"#),
                None => (200, ANSWER),
            };
        test_kit::response(status, "application/json", test_kit::body::full(body))
    };
    Handler::immediate(respond).without_polls()
}

fn own_provider(field: &str, value: &Value) -> Value {
    json!({"name": "own", "base_url": "http://own:80", "direct": ["eu"], field: value})
}

fn budget(unit: &str, limit: u64) -> Value {
    json!({"name": unit, "tenant": "acme", "unit": unit, "limit": limit, "window": "total"})
}

fn catalog() -> Value {
    let names = ["own", "second", "company"];
    let price = json!({"input": 0, "output": 0, "call": 1});
    let auth = json!({"scheme": "client"});
    json!({
        "tenants": [{"name": "acme"}],
        "apps": [{"tenant": "acme", "name": "app"}],
        "keys": [{"name": "acme", "tenant": "acme", "app": "app", "secret": secret("acme")}],
        "providers": [
            own_provider("auth", &auth),
            {"name": "second", "base_url": "http://second:80", "auth": auth},
            {"name": "company", "base_url": "http://company:80", "credential": COMPANY_KEY},
        ],
        "models": names.map(|name| json!({"name": name, "provider": name, "price": price, "output_cap": 100})),
        "routes": [{"name": "coder", "targets": names}],
        "budgets": CHARGES.map(|(unit, _amount)| budget(unit, 1_000_000)),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clients_credential_reaches_one_provider_and_budgets_pay_only_for_fallbacks() {
        assert_eq!(play(0, None), []);
    }

    #[test]
    #[ignore = "long; `.ci/full slow` runs it"]
    fn clients_credentials_hold_their_invariants_for_many_seeds() {
        for seed in 1..12 {
            assert_eq!(play(seed, None), [], "seed {seed}");
        }
    }
}

//! Plain values of the large structs: a catalog and its objects, a call's head and a receipt. A test sets the fields
//! that it is about with struct update syntax.

use base::{
    Amount, BudgetId, KeyHash, Name, Priority, RequestId, TenantName, Tokens, Unit, UserHash, WallMs,
};
use ring::digest::{SHA256, digest};
use wire::calendar::BudgetTimeZone;
use wire::call::{CallHead, ServeAt};
use wire::catalog::{
    App, Budget, BudgetMode, BudgetScope, Catalog, Dialect, Key, Limits, Model, Operation, Replica, Tenant,
    Timeouts, Window,
};
use wire::ledger::{Outcome, Receipt, ReceiptKind};

/// The hash under which a key is known.
pub fn hash(secret: &str) -> KeyHash {
    KeyHash::of_digest(digest(&SHA256, secret.as_bytes()).as_ref())
}

/// The hash under which an end user is known.
pub fn user_hash(name: &str) -> UserHash {
    UserHash::of_digest(digest(&SHA256, name.as_bytes()).as_ref())
}

/// Tenant `acme` with the key `sk-test` (it may debug) and the revoked key `sk-revoked`; model `tiny` in region `here`.
pub fn catalog() -> Catalog {
    let mut catalog = Catalog::default();
    let tenant: TenantName = "acme".parse().unwrap();
    let limits = Limits::default();
    catalog.tenants.insert(
        tenant.clone(),
        Tenant {
            name: tenant.clone(),
            limits,
            max_stale_s: 3_600,
            idempotency_fallback: wire::idempotency::IdempotencyFallback::Refuse,
            weight: 1,
            priority: Priority::Interactive,
            steering: std::sync::Arc::default(),
            storage: Default::default(),
            policy: Default::default(),
        },
    );
    let app = App {
        tenant: tenant.clone(),
        name: "web".parse().unwrap(),
        limits,
        policy: Default::default(),
        generation: 0,
        personal_keys: None,
    };
    catalog.apps.insert((tenant.clone(), app.name.clone()), app);
    for (name, secret, revoked) in [("k1", "sk-test", false), ("k2", "sk-revoked", true)] {
        let name: Name = name.parse().unwrap();
        let key = Key {
            name: name.clone(),
            tenant: tenant.clone(),
            app: "web".parse().unwrap(),
            hash: hash(secret),
            limits,
            models: None,
            debug: true,
            revoked,
            priority: Priority::Interactive,
            policy: Default::default(),
            lifecycle: Default::default(),
        };
        catalog.keys.insert(name, key);
    }
    let tiny = model("tiny", "http://127.0.0.1:1");
    catalog.models.insert(tiny.name.clone(), tiny);
    catalog
}

/// A byte-level BPE of 295 tokens that composes characters first.
pub const TINY_TOKENIZER: &str = include_str!("../../../shared/tokens/fixtures/tiny.json");

/// A model with one replica at `url` in region `here`.
pub fn model(name: &str, url: &str) -> Model {
    Model {
        name: name.parse().unwrap(),
        upstream_model: None,
        dialect: Dialect::Openai,
        request: Box::default(),
        mapping: None,
        schema: std::sync::Arc::default(),
        operations: vec![Operation::Chat, Operation::Embeddings],
        price: None,
        context: None,
        output_cap: Some(Tokens(64)),
        tokenizer: None,
        image_tokens: None,
        audio: None,
        file_tokens: None,
        replicas: vec![Replica {
            name: format!("{name}-1").parse().unwrap(),
            region: "here".parse().unwrap(),
            url: url.to_owned(),
            concurrency: None,
            requests_per_s: None,
            requests_per_min: None,
            tokens_per_min: None,
            authenticated: false,
            policy: Default::default(),
        }],
        provider: None,
        timeouts: Timeouts::default(),
        limits: Limits::default(),
        serving: std::sync::Arc::default(),
        profile: Default::default(),
        policy: Default::default(),
    }
}

/// A strict daily budget of tenant `acme`.
pub fn budget(name: &str, unit: Unit) -> Budget {
    Budget {
        id: BudgetId(1),
        name: name.parse().unwrap(),
        scope: BudgetScope::Tenant("acme".parse().unwrap()),
        unit,
        window: Window::Day,
        zone: BudgetTimeZone::default(),
        limit: Amount(1_000),
        mode: BudgetMode::Strict,
        thresholds: Vec::new(),
        horizon_ms: 60_000,
        credit: Default::default(),
        user_limits: Default::default(),
    }
}

/// The first attempt of a chat call of tenant `acme` to the replicas of model `m`.
pub fn call_head() -> CallHead {
    CallHead {
        request: RequestId(7),
        attempt: 1,
        tenant: "acme".parse().unwrap(),
        key: "key".parse().unwrap(),
        model: "m".parse().unwrap(),
        operation: Operation::Chat,
        serve_at: ServeAt::Replicas,
        stream: false,
        hide_usage: true,
        timeouts: Timeouts::default(),
        queue_timeout_ms: 0,
        headers: Vec::new(),
        traceparent: None,
        tokens: 100,
        priority: Priority::Interactive,
        weight: 1,
        dialect: Dialect::Openai,
        residency: wire::catalog::Residency::default(),
        input: Tokens(1),
        session: None,
        prompt: Default::default(),
        keys: Default::default(),
        native_responses: false,
        is_compaction: false,
        batch_line: None,
        wildcard_match: None,
        retries: None,
        batch: None,
        replica_tags: Default::default(),
        shortened: Default::default(),
        may_retain: Default::default(),
        credential: Default::default(),
        purpose: Default::default(),
    }
}

/// The receipt of a complete call of tenant `acme` in region `eu`, without usage or cost.
pub fn receipt(request: u128) -> Receipt {
    Receipt {
        tenant: "acme".parse().unwrap(),
        app: "app".parse().unwrap(),
        key: "key".parse().unwrap(),
        attempts: 1,
        estimated: false,
        outcome: Outcome::Complete,
        ..Receipt::blank(ReceiptKind::Call, RequestId(request), WallMs::from_millis(0), "eu".parse().unwrap())
    }
}

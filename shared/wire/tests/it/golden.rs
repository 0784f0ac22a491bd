//! Golden bytes of messages. A released encoding never changes: when one of these tests fails, add a new type or variant
//! beside the old one instead of editing it. Each encoding also seeds a fuzz test of its decoder.

#![expect(clippy::unwrap_used, reason = "a helper's failure is the test's failure")]

use std::fmt::Debug;

use base::{
    Amount, BudgetId, Code, Epoch, Era, Incarnation, KeyHash, LongInputTier, NanoUsd, Price, PriceVersion,
    Priority, Rates, RequestId, Revision, Stamp, Tokens, Unit, UserHash, WallMs, WindowId,
};
use serde::Serialize;
use serde::de::DeserializeOwned;
use wire::calendar::BudgetTimeZone;
use wire::call::{CallFailure, CallHead, CallTail, Hop, ReplyHead, ServeAt};
use wire::catalog::{
    App, AudioBounds, Auth, Budget, BudgetMode, BudgetScope, CallFeature, CatalogObject, Change, Dialect,
    GroupScoring, Key, Limits, Model, ModelGroup, ModelRating, ObjectId, Operation, Provider, ProviderKey,
    Replica, RequestOverrides, Route, RouteStrategy, RouteTarget, ScoreTerm, Tenant, Threshold,
    ThresholdAction, Timeouts, Window,
};
use wire::control::{
    EdgeHealth, Hello, MissingTokenizer, NodeAddr, StreamPurpose, ToCentral, ToEdge, Welcome,
};
use wire::ledger::{
    Charge, CreditGrants, CreditReport, CreditReportRow, FinalReport, GrantRow, Outcome, Receipt,
    ReceiptBatch, ReceiptKind, Usage, WindowState,
};
use wire::refusal::{BudgetAtRefusal, LastGrantInfo, RefusalRecord};

#[test]
fn missing_tokenizers() {
    let missing = MissingTokenizer {
        name: "qwen3".to_owned(),
        error: "it cannot be read".to_owned(),
        hint: "put it there".to_owned(),
    };
    golden("missing-tokenizers", &vec![missing]);
}

#[test]
fn target_report() {
    use wire::regions::{
        FailureSample, OutcomeCounts, OutcomeSubject, ReplicaDelay, SilentModel, TargetReport,
        UpstreamFailure,
    };

    let provider = || "p".parse().unwrap();
    let model = || "m".parse().unwrap();
    let upstream = Some(UpstreamFailure { status: Some(500), message: "x".to_owned(), is_of_key: true });
    let sample = Some(FailureSample {
        code: Code::InvalidRequest,
        tenant: "t".parse().ok(),
        model: Some(model()),
        upstream,
    });
    let counts = OutcomeCounts { answered: 1, failed: 2, refused: 3, sample };
    let report = TargetReport {
        outcomes: vec![(OutcomeSubject::Hosted { provider: provider(), model: model() }, counts)],
        silent: vec![SilentModel { provider: provider(), model: model(), silent_s: 4, has_failover: false }],
        delays: vec![ReplicaDelay {
            model: model(),
            replica: "r".parse().unwrap(),
            delay_ms: 5,
            is_silent: true,
        }],
        queued: [(model(), 6)].into(),
    };
    golden("target-report", &report);
}

#[test]
fn key_pauses() {
    let provider = "p".parse().unwrap();
    let key = "k".parse().unwrap();
    let pause = wire::control::KeyPause { provider, key, model: "m".parse().ok(), wait_ms: 50_000 };
    golden("key-pauses", &(StreamPurpose::KeyPauses(()), pause));
}

#[test]
fn detours_and_credentials() {
    use wire::credentials::{CredentialSet, KeySecret, UpstreamCredentials, UpstreamId};

    let secret = KeySecret { version: [7; 12], secret: Some("s".to_owned()) };
    let issued = |keys| UpstreamCredentials { url: "u".to_owned(), auth: Auth::Dialect, keys };
    let upstreams = [
        (UpstreamId::Provider("p".parse().unwrap()), issued([("k".parse().unwrap(), secret)].into())),
        (UpstreamId::Replica("m".parse().unwrap(), "r".parse().unwrap()), issued([].into())),
    ];
    let openings = (StreamPurpose::Credentials(()), StreamPurpose::Detour(()), StreamPurpose::Ping(()));
    let detour = wire::control::Detour { to: "e".parse().unwrap(), opening: StreamPurpose::Call };
    let set = CredentialSet { stamp: stamp(), upstreams: upstreams.into() };
    golden("detours-and-credentials", &(openings, detour, set));
}

#[test]
fn stored_responses() {
    use wire::responses::BucketRecord::{Alias, Record};
    use wire::responses::{StoreQuery, StoreRecord, StoreReply, StoreRequest, StoredTurn};
    use wire::stored::HandoverMessage::{Accepted, Commit, Content, Objects, Records};

    let turn = StoredTurn {
        previous: Some("p".to_owned()),
        input: vec!["1".into()],
        response: "2".into(),
        held_by: Some("m".parse().unwrap()),
        sealed: None,
    };
    let record = StoreRecord {
        tenant: "t".parse().unwrap(),
        residency: ["r".parse().unwrap()].into_iter().collect(),
        created: WallMs::from_millis(7),
        ids: vec!["i".to_owned()],
        turn: Some(turn),
        owner: None,
        confinements: Vec::new(),
        runner: None,
        copy: None,
    };
    let id = || "i".to_owned();
    let used = WallMs::from_millis(8);
    let ancestors = vec!["p".to_owned()];
    let saved = [Record { record: Box::new(record.clone()), used, ancestors }, Alias(id())];
    golden("bucket-and-handover", &(saved, [Accepted, Records(5), Objects(6), Content(7), Commit]));
    let queries = [
        StoreQuery::Find(vec![id()]),
        StoreQuery::Chain(id()),
        StoreQuery::Foreign(vec![id()]),
        StoreQuery::Delete(id()),
    ];
    let requests = queries.map(|query| StoreRequest {
        tenant: record.tenant.clone(),
        query,
        caller: None,
        has_bucket: false,
    });
    golden(
        "stored-responses",
        &(requests, StoreReply { records: vec![record], matched: Some(id()), bucket_answered: None }),
    );
}

#[test]
fn owners_of_stored_objects() {
    let owner = |tenant: &str, user| wire::stored::ObjectOwner {
        tenant: tenant.parse().unwrap(),
        app: "a".parse().unwrap(),
        user,
    };
    let owners = vec![owner("t", None), owner("t@7", Some((5, UserHash(6))))];
    #[derive(Debug, PartialEq, serde::Serialize, serde::Deserialize)]
    struct Owners(#[serde(with = "base::Since::<3>")] Vec<wire::stored::ObjectOwner>);
    golden("object-owners", &Some(Owners(owners)));
}

#[test]
fn acknowledgements_of_blocks() {
    use wire::blocks::{BlocksAck, ChunkNote};

    let receiver = "e".parse().unwrap();
    let tenant = "t".parse().unwrap();
    let horizon = std::time::Duration::from_secs(9);
    let ack = BlocksAck { resend: vec![0], horizon: Some(horizon) };
    golden("blocks-ack", &(ack, ChunkNote { receiver, tenant, horizon, ids: vec![7] }));
}

#[test]
fn choices_of_level_3() {
    use wire::catalog::policy::ProviderTool::{Mcp, Web};
    use wire::catalog::policy::discovery::DnsRecords::{A, Aaaa, Ip, Srv};
    use wire::catalog::policy::rule::RuleException::{Canaries, LastResort, NextRule, Shadow, Substitutes};

    let exceptions = [NextRule, LastResort, Substitutes, Canaries, Shadow];
    golden("level-3-choices", &([A, Aaaa, Ip, Srv], [Mcp, Web], exceptions));
}

#[test]
fn the_forwarding_to_mcp_servers_keeps_its_bytes() {
    use wire::catalog::policy::mcp::McpForwarding;
    use wire::catalog::policy::mcp::McpTokenUse::{Exchange, OnBehalfOf, Unchanged};

    let pair = ("a".to_owned(), "b".to_owned());
    let settings = McpForwarding {
        identity: true,
        claims: [pair.clone()].into(),
        token: Some(Unchanged),
        ..McpForwarding::default()
    };
    let caller = wire::call::McpCaller { headers: vec![pair], token: Some((OnBehalfOf, "t".to_owned())) };
    golden("level-3-mcp", &(settings, caller, Exchange));
}

#[test]
fn a_clients_credential_keeps_its_bytes_and_reaches_no_older_node() {
    use wire::client_credential::CredentialHeader::{Azure, Bearer, Dialect};
    use wire::client_credential::{ClientCredential, ForwardedCredential};

    let account = vec![("a".to_owned(), "b".to_owned())];
    let credential = ClientCredential { header: Bearer, secret: "s".to_owned(), account };
    let sent = ForwardedCredential { provider: "p".parse().unwrap(), credential };
    let auth = Auth::Client(());
    assert!(wire::codec::encode_at(&auth, 3).is_err());
    golden("level-4-client-credential", &(auth, sent.clone(), Dialect, Azure));
    let head = CallHead { credential: Some(Box::new(sent)), ..call_head() };
    assert_eq!(wire::codec::encode_at(&head, 3).unwrap(), wire::codec::encode_at(&call_head(), 3).unwrap());
}

#[test]
fn personal_keys_keep_their_bytes() {
    let terms = wire::catalog::PersonalKeys {
        issuer: "i".parse().unwrap(),
        everyone: true,
        groups: vec!["g".to_owned()],
        claims: [("c".to_owned(), vec!["v".to_owned()])].into(),
        models: vec!["m".parse().unwrap()],
        lifetime_s: 7,
        paused: false,
        removed: ["r".to_owned()].into(),
    };
    let person = wire::catalog::Person {
        issuer: "i".parse().unwrap(),
        subject: "s".to_owned(),
        user: UserHash(5),
        name: Some("n".to_owned()),
        email: Some("e".to_owned()),
        lapses: WallMs::from_millis(9),
    };
    golden("level-4-personal-keys", &(terms, person));
}

#[test]
fn hosted_tools() {
    let mut uses = base::ToolUses::NONE;
    uses.set(base::HostedTool::Maps, 3);
    let prices = base::ExtraPrices {
        is_estimate: false,
        tools: [(base::HostedTool::Other, NanoUsd(7))].into(),
        reported_cost: Some(true),
    };
    golden("hosted-tools", &(base::HostedTool::ALL, uses, prices));
}

#[test]
fn catalogue_facts() {
    use wire::catalog::policy::listing::{CatalogueUse, ModelFacts, StoredFacts};
    let facts = ModelFacts { context: Some(Tokens(9)), is_current: true, ..ModelFacts::default() };
    let selector = "s".to_owned();
    let date = "d".to_owned();
    let filled = vec!["f".to_owned()];
    let stored = StoredFacts {
        kept: Default::default(),
        selector,
        date,
        rank: 2,
        filled,
        models: [("m".to_owned(), facts)].into(),
    };
    let usage = CatalogueUse { entry: Some("a".to_owned()), short_names: true, stored: Some(stored.into()) };
    golden("catalogue-facts", &usage);
}

#[test]
fn regions() {
    use wire::regions::{
        EdgeObservations, Fleet, LoadDatagram, LoadSignal, PlanMetadata, PlanUpdate, PoolId, PoolLoadReport,
        PoolObservations, TableUpdate, TrafficTable, replica_key,
    };

    let load = PoolLoadReport { sequence: 1, age_ms: 2, replicas: 3, calls: 4, waits_ms: [5, 6, 7, 8] };
    let replica = replica_key(&"m".parse().unwrap(), &"r".parse().unwrap());
    let beacon = LoadDatagram {
        prefixes: Default::default(),
        sequence: 9,
        receives_nothing: true,
        signals: vec![
            LoadSignal::Load(PoolId(1), load),
            LoadSignal::InFlight { replica, calls: 1, prefill_us: 2 },
        ],
    };
    let digest = EdgeObservations {
        pools: [(PoolId(1), PoolObservations { load: Some(load), ..PoolObservations::default() })].into(),
        fleet: Some(Fleet::default()),
        ..EdgeObservations::default()
    };
    let mut notice = PlanMetadata::default();
    notice.ids.reassign(&wire::catalog::Catalog::default(), ["eu".parse().unwrap()].iter(), 1);
    golden(
        "regions",
        &(
            StreamPurpose::Regions,
            beacon,
            digest,
            PlanUpdate {
                metadata: Some(notice),
                update: TableUpdate::Full(TrafficTable::default()),
                age_ms: 3,
            },
        ),
    );
}

#[test]
fn dialects() {
    golden("dialects", Dialect::ALL.first_chunk::<12>().unwrap());
}

#[test]
fn idempotency() {
    use wire::idempotency::{
        ClaimConclusion, ClaimHolder, ClaimRequest, ClaimResponse, IdempotencyKey, KeyClaim, ReplayRequest,
        ReplayedResponse, ShortDigest,
    };

    let request = RequestId(7);
    let fingerprint = ShortDigest([2; 16]);
    let claim = KeyClaim {
        key: IdempotencyKey { hash: ShortDigest([1; 16]), tenant: "acme".parse().unwrap() },
        fingerprint,
        request,
    };
    let ends =
        [ClaimConclusion::Release, ClaimConclusion::Keep(Outcome::Cut)].map(|end| (claim.clone(), end));
    let holder =
        ClaimHolder { request, fingerprint, edge: "e1".parse().unwrap(), outcome: Some(Outcome::Lost) };
    let verdicts =
        [ClaimResponse::Granted, ClaimResponse::Taken(holder), ClaimResponse::Full, ClaimResponse::Concluded];
    golden(
        "claims",
        &(StreamPurpose::Claims, ClaimRequest::Claim(claim), ClaimRequest::Conclude(ends.into()), verdicts),
    );
    let head =
        ReplayedResponse { status: 200, headers: vec![("a".to_owned(), vec![1])], body: bytes::Bytes::new() };
    golden("replay", &(StreamPurpose::Replay, ReplayRequest { request, api_key: KeyHash([3; 32]) }, head));
}

#[test]
fn kept() {
    use wire::stored::{StoredOperation, StoredRequest};
    let id = || "x".to_owned();
    let asks = [
        StoredOperation::Files,
        StoredOperation::File(id()),
        StoredOperation::Content(id()),
        StoredOperation::Delete(id()),
        StoredOperation::Batches,
        StoredOperation::Batch(id()),
        StoredOperation::Cancel(id()),
    ];
    golden(
        "kept",
        &(
            StreamPurpose::Stored,
            asks,
            StoredRequest {
                api_key: KeyHash([3; 32]),
                operation: StoredOperation::Submit("{}".into(), Vec::new()),
            },
        ),
    );
}

#[test]
fn openings() {
    golden("openings", &[StreamPurpose::Control, StreamPurpose::Call, StreamPurpose::Rpc]);
    golden("opening-status", &StreamPurpose::Status);
    golden("opening-usage", &StreamPurpose::Usage);
    golden("opening-refusal", &StreamPurpose::Refusal);
    golden("vitals", &(StreamPurpose::Health, wire::health::HealthReport::new(true, 750)));
}

#[test]
fn openings_of_level_2() {
    let purposes: [fn(()) -> StreamPurpose; 15] = [
        StreamPurpose::Credentials,
        StreamPurpose::Detour,
        StreamPurpose::Ping,
        StreamPurpose::KeyPauses,
        StreamPurpose::Responses,
        StreamPurpose::Identity,
        StreamPurpose::Acme,
        StreamPurpose::Registration,
        StreamPurpose::Verification,
        StreamPurpose::Feedback,
        StreamPurpose::RouteQuery,
        StreamPurpose::Spend,
        StreamPurpose::Playground,
        StreamPurpose::Requests,
        StreamPurpose::Capture,
    ];
    golden("openings-2", &Vec::from(purposes.map(|purpose| purpose(()))));
    golden("opening-edge-query", &StreamPurpose::EdgeQuery(()));
}

#[test]
fn refusals() {
    let said =
        LastGrantInfo { limit: Amount(1_000), spent: Amount(990), remaining: Amount(2), ms_before: 40 };
    let budget = BudgetAtRefusal {
        account: BudgetId(7),
        name: "b".parse().unwrap(),
        needed: Amount(11),
        free: Amount(8),
        held: Amount(3),
        last_grant: Some(said),
    };
    let refusal = RefusalRecord {
        request: RequestId(1),
        at: WallMs::from_millis(5),
        tenant: "acme".parse().unwrap(),
        app: "chat".parse().unwrap(),
        key: "k1".parse().unwrap(),
        requested_model: Some("m".parse().unwrap()),
        code: Code::BudgetExceeded,
        message: "no".into(),
        limit: Some("key.streams".into()),
        budget: Some("b".parse().unwrap()),
        attached: true,
        budgets: vec![budget],
    };
    golden("refusal", &refusal);
}

#[test]
fn messages_to_central() {
    golden("to-central", &to_central());
}

#[test]
fn messages_to_edges() {
    golden("to-edge", &to_edge());
}

#[test]
fn calls() {
    golden("call-head", &call_head());
    golden(
        "reply-head",
        &ReplyHead {
            status: 200,
            headers: vec![("a".into(), b"b".to_vec())],
            provider_key: Some("team-a".parse().unwrap()),
            replica: None,
        },
    );
    golden(
        "failure",
        &CallFailure {
            code: Code::ModelOverloaded,
            message: "busy".into(),
            upstream_status: Some(503),
            body: Some(b"{}".to_vec()),
            retry_after_ms: Some(300),
        },
    );
    golden("tail", &tail());
}

#[test]
fn objects() {
    golden("objects", &all_objects());
}

/// Compares with `golden/NAME.hex`, and decodes the golden bytes.
fn golden<T: Serialize + DeserializeOwned + PartialEq + Debug>(name: &str, message: &T) {
    let path = format!("{}/tests/golden/{name}.hex", env!("CARGO_MANIFEST_DIR"));
    let bytes = wire::codec::encode(message).unwrap();
    let hex: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
    let expected = read(&path);
    assert_eq!(hex, expected.trim(), "the encoding of {name} changed");
    assert_eq!(&wire::codec::decode::<T>(&bytes).unwrap(), message);
    fuzzing::check(&[bytes], reencodes_if_it_decodes::<T>);
}

/// Whatever a node accepts from a peer, it can pass on or store, and read again.
fn reencodes_if_it_decodes<T: Serialize + DeserializeOwned>(bytes: &[u8]) {
    let Ok(message) = wire::codec::decode::<T>(bytes) else { return };
    let encoded = wire::codec::encode(&message).unwrap();
    assert_eq!(wire::codec::encode(&wire::codec::decode::<T>(&encoded).unwrap()).unwrap(), encoded);
}

#[expect(clippy::disallowed_methods, reason = "a test reads its golden file")]
fn read(path: &str) -> String {
    std::fs::read_to_string(path).unwrap_or_default()
}

fn stamp() -> Stamp {
    Stamp { era: Era(1), revision: Revision(300) }
}

fn to_central() -> Vec<ToCentral> {
    let row = CreditReportRow {
        budget: BudgetId(7),
        window: WindowId(1_700_000_000_000),
        spent: Amount(10),
        returned: Amount(2),
        demand: Amount(100),
        shortfall: Amount(5),
        sequence: 9,
        evicted: false,
    };
    let hello = Hello {
        level: 1,
        build: "0.1.0".into(),
        boot: u64::MAX,
        resume: None,
        last: Some(Incarnation(4)),
        mesh: "127.0.0.1:7000".parse().unwrap(),
        have: Some((stamp(), Epoch(9))),
        progress: None,
    };
    vec![
        ToCentral::Hello(hello),
        ToCentral::Report(CreditReport { era: Era(1), incarnation: Incarnation(5), rows: vec![row] }),
        ToCentral::Receipts(ReceiptBatch {
            incarnation: Incarnation(5),
            first: 12,
            receipts: vec![receipt()],
        }),
        ToCentral::FinalReport(FinalReport {
            incarnation: Incarnation(4),
            rows: vec![(BudgetId(7), WindowId(0), Amount(3))],
            receipts: 12,
        }),
        ToCentral::Applied { stamp: stamp(), epoch: Epoch(9) },
        ToCentral::Health(EdgeHealth {
            in_flight: 3,
            draining: false,
            links: vec![("c1".parse().unwrap(), 30_000)],
            disk: None,
            open_files: None,
            unknown_counters: Vec::new(),
            oldest_write_age_s: 0,
            certificates: wire::control::CertificateExpiries::default(),
        }),
        ToCentral::Bye,
    ]
}

fn to_edge() -> Vec<ToEdge> {
    let row = GrantRow {
        budget: BudgetId(7),
        window: WindowId(0),
        granted: Amount(50),
        acked_sequence: 8,
        acked_spent: Amount(12),
        acked_returned: Amount(3),
        state: WindowState::Open,
        keep: Some(Amount(1)),
        limit: Amount(1_000),
        spent: Amount(10),
        remaining: Amount(940),
        exhausted: false,
    };
    let node = NodeAddr {
        name: "edge-eu".parse().unwrap(),
        role: base::Role::Edge,
        region: "eu".parse().unwrap(),
        mesh: "[::1]:7000".parse().unwrap(),
    };
    vec![
        ToEdge::Welcome(Welcome { level: 1, era: Era(1), incarnation: Incarnation(5) }),
        ToEdge::Snapshot { stamp: stamp(), epoch: Epoch(9), objects: Vec::new() },
        ToEdge::Delta {
            stamp: stamp(),
            from: Epoch(8),
            epoch: Epoch(9),
            changes: vec![Change::Remove(ObjectId::Model("m".parse().unwrap()))],
        },
        ToEdge::Nodes { stamp: stamp(), nodes: vec![node], directory: Default::default() },
        ToEdge::Grants(CreditGrants {
            era: Era(1),
            incarnation: Incarnation(5),
            rows: vec![row],
            transfers: 0,
        }),
        ToEdge::ReceiptsApplied { incarnation: Incarnation(5), next: 13 },
        ToEdge::Closed { incarnation: Incarnation(4) },
        ToEdge::Current { stamp: stamp() },
        ToEdge::Superseded,
        ToEdge::Unavailable { reason: "no leader".into() },
    ]
}

fn receipt() -> Receipt {
    Receipt {
        request: RequestId(1 << 100),
        kind: ReceiptKind::Call,
        at: WallMs::from_millis(1_700_000_000_123),
        tenant: "acme".parse().unwrap(),
        app: "chat".parse().unwrap(),
        key: "k1".parse().unwrap(),
        scenario: Some("support".parse().unwrap()),
        user: Some(UserHash(1 << 63 | 5)),
        model: Some("m".parse().unwrap()),
        operation: Some(Operation::Chat),
        region: "eu".parse().unwrap(),
        served_by: Some("peer:us".into()),
        provider: None,
        provider_key: Some("team-a".parse().unwrap()),
        attempts: 2,
        usage: usage(),
        estimated: false,
        tenant_generation: 0,
        requested_model: None,
        routing: Default::default(),
        price_from: Some(WallMs::from_millis(1_700_000_000_000)),
        cost: NanoUsd(1_234_567),
        outcome: Outcome::Cut,
        code: Some(Code::UpstreamCut),
        charges: vec![Charge {
            budget: BudgetId(7),
            window: WindowId(0),
            amount: Amount(9),
            overrun: Amount(1),
        }],
    }
}

fn usage() -> Usage {
    Usage {
        input: Tokens(100),
        cached_input: Tokens(20),
        cache_write: Tokens(10),
        audio_input: Tokens(5),
        output: Tokens(30),
        reasoning: Tokens(12),
        audio_output: Tokens(3),
        images: 2,
        busy_ms: 1_500,
        ..Usage::default()
    }
}

fn call_head() -> CallHead {
    CallHead {
        request: RequestId(1 << 100),
        attempt: 2,
        tenant: "acme".parse().unwrap(),
        key: "k1".parse().unwrap(),
        model: "m".parse().unwrap(),
        operation: Operation::Embeddings,
        serve_at: ServeAt::Provider,
        stream: true,
        hide_usage: true,
        timeouts: Timeouts::default(),
        queue_timeout_ms: 20_000,
        headers: vec![("content-type".into(), b"application/json".to_vec())],
        traceparent: Some("00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01".into()),
        tokens: 1_500,
        priority: Priority::Batch,
        weight: 3,
        dialect: Dialect::Gemini,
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

fn tail() -> CallTail {
    let hop = |result| Hop {
        node: "edge-eu".parse().unwrap(),
        upstream: "a".parse().unwrap(),
        key: Some("team-a".parse().unwrap()),
        result,
        connected_us: 10,
        first_byte_us: Some(2_000),
        total_us: 900_000,
    };
    CallTail {
        outcome: Outcome::Complete,
        code: None,
        usage: Some(usage()),
        reached_upstream: true,
        hops: vec![hop(Err(Code::UpstreamUnreachable)), hop(Ok(200))],
        unreported_bytes: None,
        unknown_counters: Vec::new(),
        reason: None,
    }
}

fn price() -> Price {
    let rates = Rates {
        input: NanoUsd(1),
        cached_input: Some(NanoUsd(2)),
        cache_write: Some(NanoUsd(3)),
        audio_input: Some(NanoUsd(4)),
        output: NanoUsd(5),
        reasoning: Some(NanoUsd(6)),
        audio_output: Some(NanoUsd(7)),
        image: NanoUsd(8),
        second: NanoUsd(9),
        call: NanoUsd(10),
        ..Rates::default()
    };
    let tiers = vec![LongInputTier { above: Tokens(200_000), rates: Rates::default() }];
    let later = PriceVersion {
        from: WallMs::from_millis(1_700_000_000_000),
        rates,
        tiers,
        ..PriceVersion::default()
    };
    Price { versions: vec![PriceVersion::default(), later] }
}

fn group() -> ModelGroup {
    ModelGroup {
        name: "g".parse().unwrap(),
        models: vec!["m".parse().unwrap()],
        scoring: Some(
            GroupScoring {
                learning: Default::default(),
                score_weights: ScoreTerm::ALL.into_iter().zip(1..).collect(),
                ratings: [("m".parse().unwrap(), ModelRating::default())].into(),
            }
            .into(),
        ),
        policy: Default::default(),
    }
}

fn provider() -> Provider {
    Provider {
        default_prices: Default::default(),
        profile: Default::default(),
        network: Default::default(),
        name: "p".parse().unwrap(),
        dialect: Dialect::Openai,
        auth: Auth::Dialect,
        request: RequestOverrides::default(),
        base_url: "https://api.example".into(),
        keys: vec![ProviderKey {
            name: "team-a".parse().unwrap(),
            weight: 3,
            concurrency: Some(50),
            requests_per_min: Some(500),
            tokens_per_min: Some(200_000),
            extra_limits: Default::default(),
        }],
        region: None,
        direct: Vec::new(),
        policy: Default::default(),
    }
}

fn model() -> Model {
    Model {
        name: "m".parse().unwrap(),
        upstream_model: Some("vendor/m".into()),
        dialect: Dialect::Openai,
        request: Box::default(),
        mapping: None,
        schema: std::sync::Arc::default(),
        operations: vec![Operation::Chat, Operation::Embeddings],
        price: Some(price()),
        context: Some(Tokens(8_192)),
        output_cap: None,
        tokenizer: Some("cl100k_base".into()),
        image_tokens: Some(Tokens(1_445)),
        audio: Some(AudioBounds { tokens_per_s: Some(10), least_kbps: Some(16), most_tokens: None }),
        file_tokens: Some(Tokens(9)),
        replicas: vec![Replica {
            name: "a".parse().unwrap(),
            region: "eu".parse().unwrap(),
            url: "http://127.0.0.1:1".into(),
            concurrency: Some(4),
            requests_per_s: None,
            requests_per_min: Some(60),
            tokens_per_min: Some(70_000),
            authenticated: false,
            policy: Default::default(),
        }],
        provider: Some("p".parse().unwrap()),
        timeouts: Timeouts::default(),
        limits: Limits { tokens_per_min: Some(90_000), ..Limits::default() },
        serving: std::sync::Arc::default(),
        profile: Default::default(),
        policy: Default::default(),
    }
}

const fn tenant_limits() -> Limits {
    Limits {
        requests_per_s: Some(10),
        concurrency: None,
        streams: Some(3),
        requests_per_min: Some(300),
        tokens_per_min: None,
        tokens_per_day: Some(5_000_000),
        scope: None,
    }
}

fn all_objects() -> Vec<CatalogObject> {
    let budget = |scope, window, unit| {
        CatalogObject::Budget(Budget {
            id: BudgetId(7),
            name: "b".parse().unwrap(),
            scope,
            unit,
            window,
            zone: BudgetTimeZone::default(),
            limit: Amount(1_000),
            mode: BudgetMode::Strict,
            thresholds: Vec::new(),
            horizon_ms: 60_000,
            credit: Default::default(),
            user_limits: Default::default(),
        })
    };
    vec![
        CatalogObject::Tenant(Tenant {
            name: "acme".parse().unwrap(),
            limits: tenant_limits(),
            max_stale_s: 86_400,
            idempotency_fallback: wire::idempotency::IdempotencyFallback::Refuse,
            weight: 3,
            priority: Priority::Interactive,
            steering: std::sync::Arc::default(),
            storage: Default::default(),
            policy: Default::default(),
        }),
        CatalogObject::App(App {
            tenant: "acme".parse().unwrap(),
            name: "chat".parse().unwrap(),
            limits: Limits { concurrency: Some(2), ..Limits::default() },
            policy: Default::default(),
            generation: 0,
            personal_keys: None,
        }),
        CatalogObject::Key(Key {
            name: "k1".parse().unwrap(),
            tenant: "acme".parse().unwrap(),
            app: "chat".parse().unwrap(),
            hash: KeyHash([0xab; 32]),
            limits: Limits::default(),
            models: Some(vec!["m".parse().unwrap()]),
            debug: true,
            revoked: false,
            priority: Priority::Batch,
            policy: Default::default(),
            lifecycle: Default::default(),
        }),
        CatalogObject::from(provider()),
        CatalogObject::from(model()),
        CatalogObject::Group(group()),
        CatalogObject::Route(Route {
            name: "r".parse().unwrap(),
            aliases: vec!["smart".parse().unwrap()],
            strategy: RouteStrategy::Weighted,
            targets: vec![RouteTarget { model: "g".parse().unwrap(), weight: 3 }],
            stale_if_error_s: Some(60),
            last_resort: Some("small".parse().unwrap()),
            policy: Default::default(),
        }),
        budget(BudgetScope::Tenant("acme".parse().unwrap()), Window::Hour, Unit::Requests),
        budget(
            BudgetScope::App("acme".parse().unwrap(), "chat".parse().unwrap()),
            Window::Month,
            Unit::Tokens,
        ),
        budget(BudgetScope::Key("k1".parse().unwrap()), Window::Total, Unit::NanoUsd),
        budget(
            BudgetScope::Scenario("acme".parse().unwrap(), "support".parse().unwrap()),
            Window::Minute,
            Unit::InputTokens,
        ),
        budget(
            BudgetScope::Model(None, "m".parse().unwrap()),
            Window::Rolling { seconds: 60 },
            Unit::OutputTokens,
        ),
        budget(BudgetScope::Provider("p".parse().unwrap()), Window::Day, Unit::NanoUsd),
        budget(BudgetScope::EachUser("acme".parse().unwrap(), None), Window::Day, Unit::NanoUsd),
        soft_budget(),
    ]
}

fn soft_budget() -> CatalogObject {
    CatalogObject::Budget(Budget {
        id: BudgetId(8),
        name: "soft".parse().unwrap(),
        scope: BudgetScope::Tenant("acme".parse().unwrap()),
        unit: Unit::NanoUsd,
        window: Window::Month,
        zone: BudgetTimeZone {
            name: "Europe/Berlin".into(),
            offsets: vec![(WallMs::from_millis(5), -3_600)],
        },
        limit: Amount(9),
        mode: BudgetMode::Soft { overdraft: Amount(3) },
        thresholds: [
            ThresholdAction::Warn,
            ThresholdAction::Downgrade { output_cap: Some(Tokens(4)), cheapest: true },
            ThresholdAction::Refuse,
            ThresholdAction::Restrict { output_cap: None, cheapest: true, off: CallFeature::ALL.into() },
        ]
        .map(|action| Threshold {
            at_per_mille: 800,
            action,
            except_keys: vec!["k1".parse().unwrap()],
            except_tenants: vec!["acme".parse().unwrap()],
        })
        .into(),
        horizon_ms: 1,
        credit: Default::default(),
        user_limits: Default::default(),
    })
}

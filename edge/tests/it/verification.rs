//! Tests of model verification against servers that each get one thing wrong (REQ OPS-4), and of the demotion of a
//! provider that reports an outage (REQ RTE-11).

mod server;

use std::sync::Arc;

use base::{Epoch, NanoUsd, TenantName, Unit};
use futures_util::future::join_all;
use test_kit::fixtures;
use wire::catalog::{Budget, BudgetScope, Catalog};
use wire::verification::{CheckStatus, VerificationReport, VerificationRequest};

use crate::stage::{self, PRICE};
use crate::world::TestEdge;
use server::{Fault, FaultyServer};

const CAP: NanoUsd = NanoUsd(50_000_000);

/// An edge that calls every provider itself.
async fn start(catalog: Catalog) -> TestEdge {
    let world = TestEdge::start("http://127.0.0.1:1", |_config, initial| *initial = catalog).await;
    world.install_provider_keys().await;
    world.edge.pools_installed().await;
    world
}

/// The definition of a chat model at `server`.
fn model(name: &str, server: &FaultyServer, fields: &str) -> String {
    let replicas = format!("replicas: [{{name: a, region: here, url: '{}'}}]", server.url);
    format!(
        "{{name: {name}, {PRICE}, context: 400, output_cap: 200, serving: {{probe: false}}, {replicas}, {fields}}}"
    )
}

async fn run(world: &TestEdge, model: &str, max_cost: NanoUsd) -> VerificationReport {
    let request = VerificationRequest { model: model.parse().unwrap(), epoch: Epoch(0), max_cost };
    world.queries.verify(&request).await.unwrap()
}

/// The names of the checks that have `status`.
fn with(report: &VerificationReport, status: CheckStatus) -> String {
    let checks = report.checks.iter().filter(|check| check.status == status);
    checks.map(|check| check.check.as_str()).collect::<Vec<_>>().join(" ")
}

fn problems(report: &VerificationReport) -> [String; 2] {
    [with(report, CheckStatus::Fail), with(report, CheckStatus::Inconclusive)]
}

fn chat(model: &str) -> String {
    format!(r#"{{"model":"{model}","messages":[{{"role":"user","content":"hi"}}]}}"#)
}

#[tokio::test]
async fn a_sound_model_passes_before_it_is_live_and_no_tenant_pays() {
    let server = FaultyServer::start().await;
    let gated = model("m", &server, "verify: {required: true}, limits: {requests_per_min: 600}");
    let mut catalog = stage::catalog(&format!("models: [{gated}]"));
    // No credit is ever granted, so a call that needed this budget would fail.
    let scope = BudgetScope::Model(Some("acme".parse().unwrap()), "m".parse().unwrap());
    for budget in
        [fixtures::budget("all", Unit::NanoUsd), Budget { scope, ..fixtures::budget("of-m", Unit::NanoUsd) }]
    {
        catalog.budgets.insert(budget.name.clone(), budget);
    }
    let world = start(catalog).await;
    let _central = world.fund(&Budget { id: base::BudgetId(2), ..fixtures::budget("other", Unit::Requests) });
    let report = run(&world, "m", CAP).await;
    let passed =
        "price caps authentication response streaming tools output_cap context rate_limits errors billing";
    assert_eq!(with(&report, CheckStatus::Pass), passed, "{report:#?}");
    assert_eq!(report.calls as usize, server.requests());
    let receipts = world.receipts(server.requests()).await;
    assert_eq!(receipts.iter().map(|receipt| receipt.cost.0).sum::<u64>(), report.cost.0);
    for receipt in receipts {
        assert_eq!(
            (receipt.tenant, receipt.app.as_str(), receipt.charges),
            (TenantName::mesh(), "verify", Vec::new())
        );
    }
    assert!(!world.caller().chat(chat("m")).await.status.is_success());
    assert_eq!(report.calls as usize, server.requests());
}

#[tokio::test]
async fn each_fault_fails_its_own_check_and_no_other() {
    let cases = [
        (Fault::FailsOnce, "", ["", ""]),
        (Fault::RejectsKey, "", ["authentication", ""]),
        (Fault::UnknownModel, "", ["response", ""]),
        (Fault::Overloaded, "", ["", "response"]),
        (Fault::EmptyAnswer, "verify: {skip: [tools, streaming]}", ["response", ""]),
        (Fault::CutsStreams, "", ["streaming", ""]),
        (Fault::NoStreamUsage, "", ["billing", ""]),
        (Fault::InflatesUsage, "", ["billing", ""]),
        (Fault::IgnoresCap, "", ["output_cap", ""]),
        (Fault::IgnoresTools, "", ["tools", ""]),
        (Fault::IgnoresTools, "traits: {tools: false}", ["", ""]),
        (Fault::BadToolArguments, "", ["tools", ""]),
        (Fault::RejectsToolResults, "", ["tools", ""]),
        (Fault::SmallContext, "", ["context", ""]),
        (Fault::TruncatesPrompts, "", ["context", ""]),
        (Fault::LargeContext, "", ["context", ""]),
        (Fault::UnknownContextError, "", ["context", ""]),
        (Fault::InvalidGets(500), "", ["errors", ""]),
        (Fault::InvalidGets(401), "", ["errors", ""]),
        (Fault::LowQuota, "limits: {requests_per_min: 101}", ["rate_limits", ""]),
        (Fault::LowQuota, "limits: {requests_per_min: 100}", ["", ""]),
        (Fault::None, "tokenizer: absent", ["tokenizer", ""]),
        (Fault::None, "operations: [embeddings]", ["", ""]),
        (Fault::SameVectors, "operations: [embeddings]", ["response", ""]),
        (Fault::None, "operations: [completions]", ["", ""]),
        (Fault::IgnoresCap, "operations: [completions]", ["output_cap", ""]),
        (Fault::NoStreamUsage, "operations: [completions]", ["billing", ""]),
        (Fault::None, "operations: [rerank, moderations, speech]", ["", ""]),
        (Fault::EmptyAnswer, "operations: [rerank, moderations, speech]", ["response response response", ""]),
        (Fault::NoUsage, "operations: [rerank]", ["billing", ""]),
    ];
    let mut models = Vec::new();
    for (nth, (fault, fields, _expected)) in cases.iter().enumerate() {
        let server = FaultyServer::start().await;
        server.has(*fault);
        models.push(model(&format!("m{nth}"), &server, fields));
    }
    let world = &start(stage::catalog(&format!("models: [{}]", models.join(", ")))).await;
    let reports =
        join_all((0..cases.len()).map(|nth| async move { run(world, &format!("m{nth}"), CAP).await })).await;
    let wrong = cases
        .iter()
        .zip(&reports)
        .filter(|((_fault, _fields, expected), report)| problems(report) != *expected);
    let wrong: Vec<_> = wrong.collect();
    assert!(wrong.is_empty(), "{wrong:#?}");
    let mut checks = reports.iter().flat_map(|report| &report.checks);
    assert!(checks.all(|check| check.fix.is_some() == (check.status > CheckStatus::Pass)));
}

#[tokio::test]
async fn audio_and_tensor_models_get_requests_of_their_kind() {
    let server = FaultyServer::start().await;
    let replicas = format!(
        "price: {{input: 0, call: 0.001}}, replicas: [{{name: a, region: here, url: '{}'}}]",
        server.url
    );
    let schema = "{inputs: [{name: x, datatype: FP32, shape: [-1, 3]}], outputs: [{name: y, datatype: FP32, shape: [-1]}]}";
    let world = start(stage::catalog(&format!(
        "models:
- {{name: audio, operations: [transcriptions], {replicas}}}
- {{name: tensor, dialect: kserve, schema: {schema}, {replicas}}}
- {{name: opaque, dialect: kserve, {replicas}}}
- {{name: divide, dialect: kserve, {replicas}, tensors: {{inputs: {{x: {{parameter: x}}, z: {{parameter: z, default: 2}}}}}},
   schema: {{inputs: [{{name: x, datatype: INT8, shape: [-1, 3]}}, {{name: z, datatype: INT8, shape: [1]}}]}}}}"
    )))
    .await;
    let audio = run(&world, "audio", CAP).await;
    let tensor = run(&world, "tensor", CAP).await;
    assert_eq!(
        with(&audio, CheckStatus::Pass),
        "price caps authentication response rate_limits errors billing",
        "{audio:#?}"
    );
    assert_eq!(
        with(&tensor, CheckStatus::Pass),
        "price caps authentication response rate_limits billing",
        "{tensor:#?}"
    );
    assert_eq!([audio.cost, tensor.cost], [NanoUsd(1_000_000); 2]);
    assert_eq!(problems(&run(&world, "opaque", CAP).await), ["", "response"]);
    let divide = run(&world, "divide", CAP).await;
    assert_eq!(problems(&divide), ["", ""], "{divide:#?}");
    server.has(Fault::WrongTensor);
    assert_eq!(problems(&run(&world, "tensor", CAP).await), ["response", ""]);
}

#[tokio::test]
async fn a_model_that_maps_bytes_to_tensors_gets_a_tone_or_the_samples_data() {
    let server = FaultyServer::start().await;
    let tensors = "inputs: [{name: x, datatype: BYTES, shape: [1]}, {name: k, datatype: INT8, shape: [1]}], \
                   outputs: [{name: y, datatype: BYTES, shape: [1]}]";
    let common = format!(
        "dialect: triton, tensors: {{inputs: {{x: bytes, k: {{parameter: k}}}}, outputs: {{text: y}}}}, \
         replicas: [{{name: a, region: here, url: '{}'}}]",
        server.url
    );
    let world = start(stage::catalog(&format!(
        "models:
- {{name: audio, operations: [transcriptions, infer], price: {{input: 100}}, audio: {{tokens_per_s: 1}}, {common},
   schema: {{wav: {{sample: s16, rate: 16000, channels: 1}}, {tensors}}}, verify: {{sample_request: {{k: 1, language: en}}}}}}
- {{name: image, price: {{input: 0}}, {common}, schema: {{{tensors}}}, verify: {{sample_request: {{k: 1, data: UE5H}}}}}}"
    )))
    .await;
    let audio = run(&world, "audio", CAP).await;
    let image = run(&world, "image", CAP).await;
    assert_eq!(problems(&audio), ["", ""], "{audio:#?}");
    assert_eq!(audio.cost, NanoUsd(200_000));
    let passed = "price caps authentication response rate_limits errors billing";
    assert_eq!(with(&image, CheckStatus::Pass), passed, "{image:#?}");
}

#[tokio::test]
async fn an_image_model_passes_within_the_price_of_one_image() {
    let server = FaultyServer::start().await;
    let world = start(stage::catalog(&format!(
        "models: [{{name: m, operations: [images], price: {{input: 0, image: 0.04}}, limits: {{requests_per_min: 60}},
                   replicas: [{{name: a, region: here, url: '{}'}}]}}]",
        server.url
    )))
    .await;
    let one = run(&world, "m", CAP).await;
    assert_eq!(problems(&one), ["", ""], "{one:#?}");
    assert_eq!(one.cost, NanoUsd(40_000_000));
    let two = run(&world, "m", NanoUsd(80_000_000)).await;
    let passed = "price caps authentication response rate_limits errors billing";
    assert_eq!((with(&two, CheckStatus::Pass).as_str(), two.cost), (passed, one.cost), "{two:#?}");
    assert_eq!(problems(&run(&world, "m", NanoUsd(1)).await), ["", "response"]);
    server.has(Fault::EmptyAnswer);
    assert_eq!(problems(&run(&world, "m", CAP).await), ["response", ""]);
}

#[tokio::test]
async fn spending_stays_within_any_cap() {
    let server = FaultyServer::start().await;
    let world = start(stage::catalog(&format!("models: [{}]", model("m", &server, "")))).await;
    let whole = run(&world, "m", CAP).await;
    for cap in [0, 700, 1_000, 1_500, 2_500].map(NanoUsd) {
        let before = server.requests();
        let report = run(&world, "m", cap).await;
        assert!(report.cost <= cap && with(&report, CheckStatus::Fail).is_empty(), "{cap}: {report:#?}");
        assert_eq!(server.requests() - before, report.calls as usize);
        assert!(
            cap.0 > 1_000
                || (report.calls < whole.calls && !with(&report, CheckStatus::Inconclusive).is_empty())
        );
    }
}

#[tokio::test]
async fn replicas_and_provider_cannot_stand_in_for_each_other_and_their_errors_leave_them_in_service() {
    let own = FaultyServer::start().await;
    let hosted = FaultyServer::start().await;
    let world = start(stage::catalog(&format!(
        "providers: [{{name: p, direct: [here], base_url: '{}'}}]
models: [{}, {}, {{name: hosted, provider: p}}]
routes: [{{name: m, targets: [both, m]}}]",
        hosted.url,
        model("both", &own, "provider: p"),
        model("m", &own, "verify: {skip: [streaming, tools, output_cap, context, errors]}"),
    )))
    .await;
    let failed = |report: VerificationReport| {
        let failed = report.checks.into_iter().filter(|check| check.status > CheckStatus::Pass);
        failed.map(|check| format!("{}: {}", check.target, check.check.as_str())).collect::<Vec<_>>()
    };
    hosted.has(Fault::RejectsKey);
    assert_eq!(failed(run(&world, "both", CAP).await), ["provider p, chat: authentication"]);
    hosted.has(Fault::None);
    assert_eq!(world.caller().chat(chat("hosted")).await.status, 200);
    own.has(Fault::RejectsKey);
    assert_eq!(failed(run(&world, "both", CAP).await), ["replicas, chat: authentication"]);
    let before = hosted.requests();
    for _run in 0..30 {
        assert_eq!(failed(run(&world, "m", CAP).await), ["replicas, chat: authentication"]);
    }
    assert_eq!((hosted.requests(), world.edge.ejected_instances()), (before, 0));
}

#[tokio::test]
async fn a_provider_in_an_outage_is_tried_after_all_others_but_is_never_refused() {
    let servers = [FaultyServer::start().await, FaultyServer::start().await, FaultyServer::start().await];
    let mut catalog = stage::catalog(&format!(
        "providers: [{{name: p, direct: [here], base_url: '{0}', status_feed: {{url: '{0}/status'}}}}]
models: [{{name: hosted, provider: p}}, {1}, {2}]
routes: [{{name: all, targets: [hosted, second, third]}}]",
        servers[0].url,
        model("second", &servers[1], ""),
        model("third", &servers[2], ""),
    ));
    let world = start(catalog.clone()).await;
    let call = async |model: &str| {
        assert_eq!(world.caller().chat(chat(model)).await.status, 200);
        servers.each_ref().map(FaultyServer::requests)
    };
    assert_eq!(call("all").await, [1, 0, 0]);
    let policy = Arc::make_mut(&mut catalog.providers.get_mut("p").unwrap().policy);
    policy.status_feed.as_mut().unwrap().outage = Some("major_outage".to_owned());
    world.install(2, catalog.clone()).await;
    world.edge.pools_installed().await;
    assert_eq!(call("all").await, [1, 1, 0]);
    assert_eq!(call("hosted").await, [2, 1, 0]);
    servers[1].has(Fault::Overloaded);
    assert_eq!(call("all").await, [2, 2, 1]);
    servers[2].has(Fault::Overloaded);
    assert_eq!(call("all").await[0], 3);
}

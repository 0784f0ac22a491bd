//! Plans with facts from the catalogue, also after an upgrade.

use std::collections::BTreeSet;

use base::{KeyHash, NanoUsd, Price, Rates, Tokens};
use serde_json::json;

use super::*;
use crate::access::Reach;
use crate::plan::{ResolvedChange, edit, resolve};
use crate::yaml::{self, SourceFile};

const FILE: &str = "
providers: [{name: p, preset: openai, base_url: 'http://proxy/v1/', credential: x}]
models:
  - {name: gpt-4o, provider: p}
  - {name: 'openai/*', provider: p, short_names: true}
  - {name: typed, upstream_model: gpt-4o, provider: p, price: {input: 7, output: 7}}
  - {name: unknown, provider: p}
  - {name: vectors, provider: p, catalogue: openai/text-embedding-3-small}
  - {name: own, replicas: [{url: 'http://gpu:8000/v1'}]}
  - {name: by-hand, context: 9, output_cap: 9, replicas: [{url: 'http://gpu'}]}
  - {name: vllm, preset: vllm, context: 9, output_cap: 9, replicas: [{url: 'http://gpu'}]}
  - {name: disguised, replicas: [{url: 'https://api.openai.com'}]}
routes: [{name: chat, targets: [gpt-4.1, openai/gpt-4.1-mini]}]
";

fn plan(current: &Catalog, text: &str, level: u16) -> ResolvedChange {
    let files = [SourceFile { name: "a.yaml".to_owned(), text: text.to_owned() }];
    let parsed = yaml::read(&files, current, &BTreeSet::new(), &|_secret| KeyHash([0; 32])).unwrap();
    let sealed = [crate::CredentialId::of_provider("p".parse().unwrap(), "default".parse().unwrap())].into();
    let context = PlanContext { level, sealed, only_region: "eu".parse().ok(), ..PlanContext::default() };
    resolve(current, parsed, text == FILE, &context)
}

/// The result, with the copies of wildcards' models that a mesh below level 4 stored.
fn applied(current: &Catalog, text: &str) -> Catalog {
    let resolved = plan(current, text, 4);
    assert_eq!(resolved.faults, []);
    let mut next = Catalog::clone(&resolved.next);
    for name in resolved.next.wildcard_references() {
        next.models.extend(copies::of_reference(&resolved.next, name).map(|copy| (name.clone(), copy)));
    }
    next
}

fn model<'a>(catalog: &'a Catalog, name: &str) -> &'a Model {
    catalog.models.values().find(|model| model.name.as_str() == name).unwrap()
}

/// The input rate in cents per million tokens.
fn cents(model: &Model) -> Option<u64> {
    model.price.as_ref().map(|price| price.versions[0].rates.input.0 / 10_000_000)
}

/// The configuration as a release would have stored it in whose catalogue every model costs one dollar.
fn of_older_release() -> Catalog {
    let mut catalog = applied(&Catalog::default(), FILE);
    let price = Price::flat(Rates { input: NanoUsd(1_000_000_000), ..Rates::default() });
    for name in ["gpt-4o", "openai/*", "typed"] {
        let mut old = model(&catalog, name).clone();
        let mut facts = StoredFacts { date: "2020-01-01".to_owned(), ..old.stored_facts().unwrap().clone() };
        facts.models.values_mut().for_each(|one| one.price = price.clone());
        store(&mut old, Some(facts));
        catalog.apply(Change::Put(old.into()));
    }
    applied(&catalog, FILE)
}

#[test]
fn known_models_are_priced_own_servers_are_free_and_unknown_hosted_models_are_neither() {
    let catalog = applied(&Catalog::default(), FILE);
    let names =
        ["gpt-4o", "typed", "unknown", "vectors", "own", "disguised", "gpt-4.1", "openai/gpt-4.1-mini"];
    let expected = [Some(250), Some(700), None, Some(2), Some(0), None, Some(200), Some(40)];
    assert_eq!(names.map(|name| cents(model(&catalog, name))), expected);
    assert_eq!(["by-hand", "vllm"].map(|name| cents(model(&catalog, name))), [None, Some(0)]);
    assert_eq!(model(&catalog, "typed").output_cap, Some(Tokens(16_384)));
    assert_eq!(model(&catalog, "vectors").operations, [Operation::Embeddings]);
    let matched =
        ["gpt-4o", "gpt-4o-x"].map(|name| cents(&model(&catalog, "openai/*").instance(name.to_owned())));
    assert_eq!(matched, [Some(250), None]);
    let replica = &model(&catalog, "own").replicas[0];
    assert_eq!(
        [replica.name.as_str(), replica.region.as_str(), &replica.url],
        ["gpu-8000", "eu", "http://gpu:8000"]
    );
}

#[test]
fn an_upgrade_changes_no_price_until_the_latest_are_asked_for() {
    let old = of_older_release();
    let export = yaml::export(&old).to_string();
    for text in [FILE, &export] {
        let planned = plan(&old, text, 4).plan;
        assert_eq!(planned.steps, []);
        let notes = planned.notes.concat();
        assert!(notes.contains("gpt-4o ($1 in and $0 out -> $2.5 in and $10 out), openai/* ("), "{notes}");
        assert!(!notes.contains("typed"), "{notes}");
    }
    let latest = export.replace("2020-01-01", LATEST);
    assert!(plan(&old, &latest, 4).plan.to_string().contains("known_models.gpt-4o.price.input: 1 -> 2.5"));
    let new = applied(&old, &latest);
    assert_eq!(["gpt-4o", "typed"].map(|name| cents(model(&new, name))), [Some(250), Some(700)]);
    assert_eq!(plan(&new, FILE, 4).plan.steps, []);
    let edited = applied(&old, &latest.replace(r#""input":"1""#, r#""input":"9""#));
    assert_eq!(cents(model(&edited, "gpt-4o")), Some(900));
}

#[test]
fn an_unchanged_file_warns_only_of_its_own_objects() {
    let provider = "providers: [{name: p, preset: openai, credential: x}]";
    let tenant = "tenants: [{name: t, residency: [eu]}]";
    let catalog = applied(&Catalog::default(), &format!("{provider}\n{tenant}"));
    let warns = |text| plan(&catalog, text, 4).plan.notes.concat().contains("provider_tools");
    assert_eq!([provider, tenant].map(warns), [false, true]);
}

#[test]
fn a_model_from_below_level_3_stays_without_facts() {
    let text = "providers: [{name: p, preset: openai, credential: x}]\nmodels: [{name: gpt-4o, provider: p}]";
    let mut old = applied(&Catalog::default(), text);
    // Such a mesh stored a model as its file had it.
    let files = [SourceFile { name: "a.yaml".to_owned(), text: text.to_owned() }];
    let parsed = yaml::read(&files, &old, &BTreeSet::new(), &|_secret| KeyHash([0; 32])).unwrap();
    parsed.objects.into_iter().for_each(|object| old.apply(Change::Put(object)));
    assert_eq!(cents(model(&applied(&old, text), "gpt-4o")), None);
    assert!(plan(&old, text, 4).plan.notes.concat().contains("gpt-4o (none -> $2.5"));
}

#[test]
fn a_replica_needs_its_region_in_a_mesh_of_several() {
    let text = "models: [{name: m, replicas: [{url: 'http://gpu'}]}]".to_owned();
    let files = [SourceFile { name: "a.yaml".to_owned(), text }];
    let empty = Catalog::default();
    let parsed = yaml::read(&files, &empty, &BTreeSet::new(), &|_secret| KeyHash([0; 32])).unwrap();
    let faults = settings::list_faults(&resolve(&empty, parsed, false, &PlanContext::default()).faults);
    assert!(faults.contains("models[0].replicas[0].region: is required"), "{faults}");
}

#[test]
fn models_follow_their_provider_to_another_service_or_region() {
    let provider = |fields: &str| format!("providers: [{{name: p, credential: x, {fields}}}]\n");
    let own = provider("preset: vllm, base_url: 'http://gpu'") + "models: [{name: gpt-5.4, provider: p}]";
    let free = applied(&Catalog::default(), &own);
    assert_eq!(cents(model(&free, "gpt-5.4")), Some(0));
    for (host, expected) in
        [("api.openai.com", Some(250)), ("eu.api.openai.com", Some(275)), ("x.example", None)]
    {
        let moved = applied(&free, &provider(&format!("base_url: 'https://{host}'")));
        assert_eq!(cents(model(&moved, "gpt-5.4")), expected, "{host}");
    }
}

#[test]
fn every_entry_of_the_catalogue_is_a_valid_model_with_a_bounded_cost() {
    assert!(model_facts::services().len() > 20);
    for service in model_facts::services() {
        let preset = &service.preset;
        let text = format!(
            "providers: [{{name: p, preset: {preset}, base_url: 'https://h', auth: {{scheme: bearer}}, credential: x}}]\n\
             models: [{{name: '*', provider: p}}]"
        );
        let catalog = applied(&Catalog::default(), &text);
        let all = model(&catalog, "*");
        assert!(
            all.has_prices() && service.example.iter().all(|name| service.find(name).is_some()),
            "{preset}"
        );
        for name in service.names() {
            let facts = service.facts(name, "").unwrap_or_else(|| panic!("{preset}: {name} is not valid"));
            let is_chat = facts.operations == [Operation::Chat];
            assert!(!is_chat || facts.context.or(facts.output_cap).is_some(), "{preset}: {name}");
            let is_free = facts.price.versions[0].is_free_by_token();
            assert!(!is_chat || !is_free || name.ends_with(":free"), "{preset}: {name}");
        }
    }
}

#[test]
fn a_model_at_an_engine_is_free_at_any_host() {
    let text = "models: [{name: deepseek-v4-pro, preset: vllm, replicas: [{url: 'https://vllm.ai'}]}]";
    assert_eq!(cents(model(&plan(&Catalog::default(), text, 4).next, "deepseek-v4-pro")), Some(0));
}

#[test]
fn a_hosted_model_behind_a_replica_is_not_free() {
    for (fields, host, expected) in [
        ("preset: openai, upstream_model: gpt-4o", "proxy", Some(250)),
        ("preset: openai", "proxy", None),
        ("upstream_model: gpt-4o", "proxy", None),
        ("upstream_model: sonar", "api.example.com", None),
        ("upstream_model: sonar", "[2001:db8::1]", None),
        ("preset: ollama, upstream_model: 'glm:cloud'", "localhost", None),
        ("upstream_model: deepseek-v4-pro", "proxy", None),
        ("catalogue: self-hosted", "gpu.example.com", Some(0)),
    ] {
        let text = format!("models: [{{name: m, {fields}, replicas: [{{name: r, url: 'https://{host}'}}]}}]");
        assert_eq!(cents(model(&applied(&Catalog::default(), &text), "m")), expected, "{text}");
    }
}

#[test]
fn copies_and_defined_models_follow_their_wildcard() {
    let edit = "
tenants: [{name: t}]
models: [{name: 'openai/*', provider: p, short_names: true, tenants: [t], output_cap: 9, limits: {concurrency: 1}}]
routes: [{name: chat, tenants: [t], targets: [gpt-4.1, openai/gpt-4.1-mini]}]
";
    let catalog = applied(&applied(&Catalog::default(), FILE), edit);
    let all = model(&catalog, "openai/*");
    let names = ModelNames::of(&catalog);
    for added in ["gpt-4o", "gpt-4.1", "openai/gpt-4.1-mini"].map(|name| model(&catalog, name)) {
        assert_eq!((&added.policy.audience, added.output_cap), (&all.policy.audience, Some(Tokens(9))));
        assert_eq!(names.bindings(added).limiter, all.name);
    }
    assert_eq!(plan(&catalog, edit, 4).plan.steps, []);
}

#[test]
fn the_limits_of_a_wildcard_count_a_model_that_was_defined_before_it() {
    let before = "
providers: [{name: p, base_url: 'http://p'}]
models: [{name: first, provider: p}, {name: own, provider: p, limits: {concurrency: 2}}]
";
    let wildcard = "models: [{name: 'p/*', provider: p, limits: {concurrency: 1}}]";
    let catalog = applied(&applied(&Catalog::default(), before), wildcard);
    let limiter = |name| ModelNames::of(&catalog).bindings(model(&catalog, name)).limiter.to_string();
    assert_eq!(["first", "own"].map(limiter), ["p/*", "own"]);
}

#[test]
fn an_edited_price_names_the_rates_that_stay() {
    let catalog = applied(&Catalog::default(), FILE);
    let edit = yaml::export(&catalog).to_string().replace(r#""input":"2.5""#, r#""input":"9""#);
    let shown = plan(&catalog, &edit, 4).plan.to_string();
    assert!(shown.contains("price.cached_input 1.25"), "{shown}");
}

#[test]
fn a_preset_prices_hosted_tools_unless_unpriced_ones_are_allowed() {
    for (policy, expected) in [("drop", Some(NanoUsd(30_000_000))), ("allow", None)] {
        let file = FILE.replace("credential: x", &format!("credential: x, request: {{unpriced: {policy}}}"));
        let catalog = applied(&Catalog::default(), &file);
        let prices = &catalog.providers.values().next().unwrap().default_prices;
        assert_eq!(prices.extras.fee(base::HostedTool::CodeExecution), expected, "{policy}");
    }
}

#[test]
fn a_plan_makes_no_copy_and_keeps_the_stored_ones() {
    let new = plan(&Catalog::default(), FILE, 4);
    assert_eq!(new.faults, []);
    assert!(!new.next.models.contains_key("gpt-4.1"));
    assert_eq!(cents(&new.next.find_model("gpt-4.1").unwrap()), Some(200));
    for text in [FILE, &yaml::export(&new.next).to_string()] {
        assert_eq!(plan(&new.next, text, 4).plan.steps, []);
    }
    assert_eq!(plan(&applied(&Catalog::default(), FILE), FILE, 4).plan.steps, []);
    assert_eq!(plan(&new.next, "routes: [{name: r, targets: [gpt-4.l]}]", 4).faults.len(), 1);
}

#[test]
fn a_typed_price_has_one_meaning_however_it_is_entered() {
    let listed = applied(&Catalog::default(), FILE);
    let file = |price: &str| format!("models: [{{name: gpt-5.5, provider: p, price: {price}}}]");
    let earlier = [applied(&listed, &file("null")), applied(&listed, &file("{input: 1, output: 9}"))];
    let id = ObjectId::Model("gpt-5.5".parse().unwrap());
    for (rates, cached) in [
        (json!({"input": 4, "output": 24}), 400_000_000),
        (json!({"input": 4, "output": 24, "cached_input": 0.5}), 500_000_000),
        (json!({"input": 4, "output": 24, "web_search": 0.02}), 400_000_000),
    ] {
        let text = file(&rates.to_string());
        let by_file = applied(&listed, &text);
        let expected = &model(&by_file, "gpt-5.5").price;
        let version = &expected.as_ref().unwrap().versions[0];
        assert_eq!(version.rates.cached_input, Some(NanoUsd(cached)));
        assert_eq!(version.tiers[0].rates.input, NanoUsd(8_000_000_000));
        assert_eq!(version.tiers[0].rates.web_search, version.rates.web_search);
        assert_eq!(plan(&by_file, &text, 4).plan.steps, []);

        let without_wildcard = format!("providers: [{{name: p, preset: openai, credential: x}}]\n{text}");
        let mut others = vec![applied(&Catalog::default(), &without_wildcard)];
        let assignments: Vec<_> = rates
            .as_object()
            .unwrap()
            .iter()
            .map(|(name, rate)| format!("price.{name}={rate}").parse().unwrap())
            .collect();
        let patch = json!({"price": rates});
        for before in earlier.iter().chain([&by_file]) {
            let patched = crate::objects::patched(before, &Reach::Mesh, &id, patch.as_object().unwrap());
            others.push(applied(before, &json!({"models": [patched]}).to_string()));
            others.push(applied(before, &edit::edited_file(before, &id, &assignments).unwrap().text));
        }
        for (way, catalog) in others.iter().enumerate() {
            assert_eq!(&model(catalog, "gpt-5.5").price, expected, "{rates}, way {way}");
        }
    }
}

#[test]
fn an_edit_keeps_the_rates_that_were_typed_and_an_edit_without_effect_keeps_the_list_price() {
    let text = "models: [{name: gpt-5.5, provider: p, price: {input: 4, cached_input: 1, output: 24}}]";
    let catalog = applied(&applied(&Catalog::default(), FILE), text);
    let edited = |name: &str, assignment: &str| {
        let id = ObjectId::Model(name.parse().unwrap());
        plan(&catalog, &edit::edited_file(&catalog, &id, &[assignment.parse().unwrap()]).unwrap().text, 4)
    };
    let cached = |change: ResolvedChange| {
        model(&change.next, "gpt-5.5").price.as_ref().unwrap().versions[0].rates.cached_input.unwrap().0
    };
    assert_eq!(cached(edited("gpt-5.5", "price.input=2")), 1_000_000_000);
    assert_eq!(cached(edited("gpt-5.5", "price.cached_input=null")), 400_000_000);
    assert_eq!(cached(edited("gpt-5.5", "price.tiers[0].input=9")), 1_000_000_000);
    assert_eq!(edited("gpt-4o", "price.input=2.5").plan.steps, []);
}

#[test]
fn a_stored_a_free_or_an_unlisted_price_takes_no_rates_from_the_catalogue() {
    let mut catalog = applied(&Catalog::default(), FILE);
    let seven = NanoUsd(7_000_000_000);
    let flat = Price::flat(Rates { input: seven, output: seven, ..Rates::default() });
    catalog
        .apply(Change::Put(Model { price: Some(flat.clone()), ..model(&catalog, "typed").clone() }.into()));
    assert_eq!(plan(&catalog, FILE, 4).plan.steps, []);
    let price = |fields: &str| {
        let text = format!("models: [{{name: gpt-5.5, provider: p, {fields}}}]");
        model(&applied(&catalog, &text), "gpt-5.5").price.clone().unwrap()
    };
    assert_eq!(price("catalogue: none, price: {input: 7, output: 7}"), flat);
    assert_eq!(price("price: {input: 0, output: 0}"), Price::flat(Rates::default()));
    let forced = price("request: {set: {service_tier: flex}}, price: {input: 7, output: 7}");
    assert_eq!(forced.versions[0].service_tiers, []);
}

#[test]
fn a_completed_price_survives_an_export() {
    for service in model_facts::services() {
        for name in service.names().step_by(5) {
            let listed = service.facts(name, "").unwrap().price;
            let Rates { input, output, .. } = listed.versions[0].rates;
            let typed = Price::flat(Rates { input: NanoUsd(input.0 / 3), output, ..Rates::default() });
            let price = typed.completed(&listed, None);
            let exported = yaml::prices::parse(&yaml::prices::to_json(&price).to_string()).unwrap();
            assert_eq!(exported.completed(&listed, None), price, "{name}");
        }
    }
}

#[test]
fn each_kind_of_token_has_its_rate_at_each_hour() {
    let cost = |service, name, at: &str, usage: base::Usage| {
        let price = model_facts::service(service).unwrap().facts(name, "").unwrap().price;
        let at =
            base::WallMs::from_millis(at.parse::<jiff::Timestamp>().unwrap().as_millisecond().unsigned_abs());
        assert_eq!(price.at(price.version_time(at).unwrap()), price.at(at));
        assert_eq!(yaml::prices::parse(&yaml::prices::to_json(&price).to_string()).as_ref(), Some(&price));
        price.at(at).unwrap().cost(&usage).0 / 1_000
    };
    let text = base::Usage::of_text(Tokens(1_000), Tokens(0));
    let friday = "2027-01-01T02:00:00Z";
    let video = base::MediaInput { video_input: 500, ..base::MediaInput::default() };
    assert_eq!(cost("gemini", "gemini-embedding-2", friday, text), 200);
    assert_eq!(cost("gemini", "gemini-embedding-2", friday, base::Usage { media: video, ..text }), 6_100);
    let cached = base::Usage { cached_input: text.input, ..text };
    let audio = base::MediaInput { cached_audio: 500, ..base::MediaInput::default() };
    assert_eq!(cost("gemini", "gemini-2.5-flash", friday, cached), 30);
    assert_eq!(cost("gemini", "gemini-2.5-flash", friday, base::Usage { media: audio, ..cached }), 65);
    let times = [
        friday,
        "2027-01-01T04:00:00Z",
        "2027-01-01T09:59:59Z",
        "2027-01-01T23:59:59Z",
        "2027-01-02T02:00:00Z",
    ];
    assert_eq!(times.map(|at| cost("deepseek", "deepseek-flash", at, text)), [300, 150, 300, 150, 150]);
}

#[test]
fn a_version_keeps_the_restrictions_of_its_model_despite_a_public_second_name() {
    let text = "
tenants: [{name: a}]
models:
  - {name: o1-pro, provider: p, tenants: [a], output_cap: 50}
  - {name: second, provider: p, upstream_model: o1-pro}";
    let resolved = plan(&plan(&Catalog::default(), FILE, 4).next, text, 4);
    assert_eq!(resolved.faults, []);
    for name in ["openai/o1-pro-2025-03-19", "openai/O1-pro-2031-01-01:a:b"] {
        let version = resolved.next.find_model(name).unwrap();
        assert!(version.policy.audience.is_private() && version.output_cap == Some(Tokens(50)), "{name}");
    }
    let mut newer = resolved.next.find_model("openai/o1-pro-2031-01-01").unwrap().into_owned();
    newer.inherit_pricing(resolved.next.providers.values().next().unwrap());
    assert_eq!(cents(&newer), Some(15_000));
}

#[test]
fn a_model_that_only_a_route_names_can_be_edited_defined_and_granted() {
    let catalog = plan(&Catalog::default(), FILE, 4).next;
    let id = edit::find(&catalog, "model", &["gpt-4.1".to_owned()]).unwrap().pop_first().unwrap();
    let file = edit::edited_file(&catalog, &id, &["output_cap=7".parse().unwrap()]).unwrap();
    let edited = plan(&catalog, &file.text, 4).next;
    let edited = model(&edited, "gpt-4.1");
    assert!(edited.output_cap == Some(Tokens(7)) && edited.stored_facts().unwrap().fills("price"));
    assert_eq!(edit::remove(&catalog, &[id].into(), &PlanContext::default()).faults.len(), 1);

    let text = "models: [{name: openai/gpt-4.1-mini, provider: p}]";
    let defined = plan(&catalog, text, 4).next;
    assert_eq!(model(&defined, "openai/gpt-4.1-mini").upstream_name(), "gpt-4.1-mini");
    assert_eq!(plan(&defined, text, 4).plan.steps, []);
    assert_eq!(
        plan(&catalog, "tenants: [{name: t, provider_ids: [{model: gpt-4.1, ids: [vs_1]}]}]", 4).faults,
        []
    );
}

#[test]
fn a_new_reseller_takes_only_names_that_the_maker_cannot_have() {
    let text = "
providers: [{name: r, preset: openrouter, credential: x}]
models: [{name: 'r/*', provider: r, short_names: true}]";
    let names = ModelNames::of(&plan(&plan(&Catalog::default(), FILE, 4).next, text, 4).next);
    let is_taken =
        |name: &str| name.starts_with("openai/") && names.locate(name).unwrap().0.name.as_str() == "r/*";
    let taken: Vec<_> =
        names.known_names().map(|name| name.to_string()).filter(|name| is_taken(name)).collect();
    assert!(
        !taken.is_empty() && taken.iter().all(|name| name.contains("gpt-oss") || name.contains(':')),
        "{taken:?}"
    );
}

const VIP: &str = "
providers: [{name: p, preset: openai, base_url: 'http://proxy/v1/', credential: x}]
tenants: [{name: a}, {name: b}]
";
const PRIVATE: &str = "{name: 'vip/*', provider: p, tenants: [a]}";
const NAMED: &str =
    "{name: vip/gpt-5, provider: p, retries: 1}, {name: other, provider: p, upstream_model: o3},
    {name: typed, provider: p, catalogue: none, output_cap: 9, price: {input: 1, output: 1}},
    {name: 'vip/o*', provider: p, upstream_model: 'o*'}";

/// The configuration after each list of models is applied at level 5. Applying the last again changes nothing.
fn with_models(mut catalog: Catalog, lists: &[&str]) -> Catalog {
    for list in lists {
        let text = format!("{VIP}models: [{list}]");
        let resolved = plan(&catalog, &text, 5);
        assert_eq!(resolved.faults, []);
        catalog = Catalog::clone(&resolved.next);
        for again in [text, yaml::export(&catalog).to_string()] {
            assert_eq!(plan(&catalog, &again, 5).plan.steps, [], "{list}");
        }
    }
    catalog
}

fn audience(catalog: &Catalog, name: &str) -> String {
    model(catalog, name).policy.audience.0.iter().map(base::TenantName::as_str).collect()
}

#[test]
fn a_model_inherits_the_audience_of_its_wildcard_in_any_order() {
    let together = format!("{PRIVATE}, {NAMED}");
    let public = together.replace(", tenants: [a]", "");
    let orders: [&[&str]; 5] =
        [&[&together], &[PRIVATE, NAMED], &[NAMED, PRIVATE], &[&public, &together], &[&public, PRIVATE]];
    for lists in orders {
        let catalog = with_models(Catalog::default(), lists);
        for name in ["vip/gpt-5", "other", "typed", "vip/o*"] {
            assert_eq!(audience(&catalog, name), "a", "{name} after {lists:?}");
        }
    }
}

#[test]
fn an_inherited_audience_follows_the_wildcard_and_a_named_one_does_not() {
    let all = format!("{PRIVATE}, {NAMED}, {{name: vip/gpt-4o, provider: p, tenants: [a]}}");
    let mut catalog = with_models(Catalog::default(), &[&all]);
    let id = ObjectId::Model("vip/gpt-5".parse().unwrap());
    let file = edit::edited_file(&catalog, &id, &["retries=2".parse().unwrap()]).unwrap();
    catalog = Catalog::clone(&plan(&catalog, &file.text, 5).next);
    for (tenants, expected) in [(", tenants: [a, b]", "ab"), (", tenants: [b]", "b"), ("", "")] {
        catalog = with_models(catalog, &[&PRIVATE.replace(", tenants: [a]", tenants)]);
        let found = ["vip/gpt-5", "other", "vip/o*", "vip/gpt-4o"].map(|name| audience(&catalog, name));
        assert_eq!(found, [expected, expected, expected, "a"]);
    }
}

#[test]
fn a_model_that_was_stored_as_public_stays_so_until_level_5() {
    let text = format!("{VIP}models: [{PRIVATE}, {{name: vip/gpt-5, provider: p}}]");
    let mut catalog = Catalog::clone(&plan(&Catalog::default(), &text.replace(", tenants: [a]", ""), 4).next);
    let wildcard = catalog.models.get_mut("vip/*").unwrap();
    Arc::make_mut(&mut wildcard.policy).audience.0.insert("a".parse().unwrap());
    assert_eq!([4, 5].map(|level| audience(&plan(&catalog, &text, level).next, "vip/gpt-5")), ["", "a"]);
    assert_eq!(audience(&plan(&catalog, VIP, 5).next, "vip/gpt-5"), "");
}

#[test]
fn a_model_is_disabled_with_its_wildcard_unless_it_states_a_status() {
    let models = "{name: 'vip/*', provider: p, status: disabled}, {name: vip/gpt-5, provider: p},
        {name: vip/o3, provider: p, status: active}";
    let catalog = with_models(Catalog::default(), &[models]);
    assert_eq!(["vip/gpt-5", "vip/o3"].map(|name| model(&catalog, name).not_live().is_none()), [false, true]);
}

//! Configuration files: parsing, errors and their positions, and that an export can be applied again.

#![expect(clippy::unwrap_used, reason = "test helpers panic on failure")]

use std::collections::BTreeSet;

use base::{KeyHash, LongInputTier, NanoUsd, Price, PriceVersion, Rates, Tokens, Unit, WallMs};
use central_core::CredentialId;
use central_core::plan::{PlanContext, ResolvedChange, resolve};
use central_core::yaml::{self, ParsedConfig, SourceFile};
use proptest::prelude::*;
use settings::SettingError;
use wire::catalog::{BudgetScope, Catalog, CatalogObject, Change, ObjectId, Window};

const GOOD: &str = include_str!("../files/good.yaml");

pub(super) fn hash(secret: &[u8]) -> KeyHash {
    let mut out = [0; 32];
    out.iter_mut().zip(secret).for_each(|(out, byte)| *out = *byte);
    KeyHash(out)
}

pub(super) fn source(text: &str) -> SourceFile {
    SourceFile { name: "mesh.yaml".into(), text: text.into() }
}

pub(super) fn read(current: &Catalog, sources: &[SourceFile]) -> Result<ParsedConfig, Vec<SettingError>> {
    let revoked: BTreeSet<_> = current.keys.values().filter(|key| key.revoked).map(|key| key.hash).collect();
    yaml::read(sources, current, &revoked, &hash)
}

pub(super) fn faults(current: &Catalog, text: &str) -> Vec<String> {
    let faults: Vec<SettingError> = match read(current, &[source(text)]) {
        Err(faults) => faults,
        Ok(parsed) => resolve(current, parsed, false, &sealed()).faults,
    };
    faults.iter().map(ToString::to_string).collect()
}

/// The planning context after the valid file was applied.
fn sealed() -> PlanContext {
    let of = |key: &str| CredentialId::of_provider("vendor".parse().unwrap(), key.parse().unwrap());
    PlanContext {
        sealed: BTreeSet::from(["team-a", "team-b"].map(of)),
        level: wire::LEVEL,
        ..PlanContext::default()
    }
}

pub(super) fn resolved(current: &Catalog, text: &str, prune: bool) -> ResolvedChange {
    resolve(current, read(current, &[source(text)]).unwrap(), prune, &sealed())
}

pub(super) fn applied(current: &Catalog, text: &str) -> Catalog {
    let resolved = resolved(current, text, true);
    assert_eq!(resolved.faults, []);
    let mut next = current.clone();
    resolved.changes.into_iter().for_each(|change| next.apply(change));
    next
}

/// Checks that an export changes nothing in its own mesh, and gives an empty mesh the same settings.
pub(super) fn assert_survives_export(catalog: &Catalog) {
    let exported = yaml::export(catalog);
    assert_eq!(&applied(catalog, &exported.to_string()), catalog);
    assert_eq!(yaml::export(&applied(&Catalog::default(), &exported.to_string())), exported);
}

#[test]
fn a_mutated_file_is_refused_or_its_export_applies() {
    let sample = "tenants:\n  - {name: acme, weight: 3}\nmodels:\n  - name: \"m\" # one\n    price: {input: 0.15}\n    \
                  replicas: [{name: a, region: eu, url: 'http://h:1'}]\n";
    fuzzing::check_text(&[sample], |text| {
        let empty = Catalog::default();
        if faults(&empty, text).is_empty()
            && read(&empty, &[source(text)]).is_ok_and(|file| !file.objects.is_empty())
        {
            let exported = yaml::export(&applied(&empty, text)).to_string();
            assert_eq!(faults(&empty, &exported), Vec::<String>::new());
        }
    });
}

#[test]
fn a_whole_file_reads_into_a_consistent_catalog() {
    let catalog = applied(&Catalog::default(), GOOD);
    let model = &catalog.models["llama-3:8b"];
    assert_eq!(model.price.as_ref().unwrap().versions[0].rates.input.0, 150_000_000);
    assert_eq!(catalog.budgets["acme-month"].limit.0, 12_500_000_000);
    let app = BudgetScope::App("acme".parse().unwrap(), "chat".parse().unwrap());
    assert_eq!(catalog.budgets["chat-day"].scope, app);
    assert_eq!(catalog.routes["smart"].targets.len(), 2);
    let keys = &catalog.providers["vendor"].keys;
    let shown: Vec<_> = keys.iter().map(|key| (key.name.as_str(), key.weight, key.concurrency)).collect();
    assert_eq!(shown, [("team-a", 3, Some(50)), ("team-b", 1, None)]);
    assert!(catalog.providers["openai"].keys.is_empty());
}

#[test]
fn a_key_keeps_the_credential_that_is_sealed_and_a_new_one_needs_its_own() {
    let text =
        "providers: [{name: vendor, base_url: 'https://v.example', keys: [{name: team-a}, {name: team-c}]}]";
    assert_eq!(
        faults(&Catalog::default(), text),
        [
            "mesh.yaml:1:82: providers[0].keys[1].credential: key team-c has no credential yet; set one (it must be set again when `auth` or the origin of `base_url` changes)"
        ]
    );
    let kept = resolved(&Catalog::default(), &text.replace("team-c", "team-b"), false);
    assert!(kept.faults.is_empty() && kept.credentials.is_empty());
    let parsed = read(&Catalog::default(), &[source(GOOD)]).unwrap();
    let secrets: Vec<_> =
        parsed.credentials.iter().map(|one| (one.of.to_string(), one.secret.as_str())).collect();
    let expected = [
        ("provider openai".to_owned(), "sk-provider"),
        ("key team-a of provider vendor".to_owned(), "sk-vendor-a"),
        ("key team-b of provider vendor".to_owned(), "sk-vendor-b"),
    ];
    assert_eq!(secrets, expected);
    let catalog = applied(&Catalog::default(), GOOD);
    assert!(!yaml::export(&catalog).to_string().contains("sk-vendor"));
}

/// A provider's account limits are enforced across all edges, as budgets.
#[test]
fn a_providers_limits_are_budgets_that_come_and_go_with_them() {
    let catalog = applied(&Catalog::default(), GOOD);
    let budget = &catalog.budgets["vendor.tokens_per_min"];
    let of = (&budget.scope, budget.unit, budget.window, budget.limit.0);
    let vendor = BudgetScope::Provider("vendor".parse().unwrap());
    assert_eq!(of, (&vendor, Unit::Tokens, Window::Rolling { seconds: 60 }, 90_000));
    let shown = yaml::export(&catalog);
    let providers = shown["providers"].as_array().unwrap();
    let vendor = providers.iter().find(|provider| provider["name"] == "vendor").unwrap();
    assert_eq!(vendor["limits"], serde_json::json!({"requests_per_min": 600, "tokens_per_min": 90_000}));
    assert!(!shown["budgets"].to_string().contains("per_min"), "{shown}");
    let fewer = GOOD
        .replace("limits: {requests_per_min: 600, tokens_per_min: 90000}", "limits: {requests_per_min: 60}");
    // With and without pruning.
    for prune in [false, true] {
        let changes = resolved(&catalog, &fewer, prune).changes;
        let gone = Change::Remove(ObjectId::Budget("vendor.tokens_per_min".parse().unwrap()));
        assert!(changes.len() == 2 && changes.contains(&gone), "{changes:?}");
    }
    let kept = resolved(&catalog, "tenants: [{name: other}]", false);
    assert_eq!(kept.changes.len(), 1);
    let taken = "budgets: [{name: x.tokens_per_min, provider: vendor, unit: tokens, window: day, limit: 1}]";
    let faults = faults(&catalog, taken);
    assert!(faults.len() == 1 && faults[0].contains("reserved for a provider's rate limit"), "{faults:?}");
    let long = format!(
        "providers: [{{name: {}, base_url: 'https://v.example', limits: {{requests_per_min: 1}}}}]",
        "v".repeat(47)
    );
    assert!(read(&catalog, &[source(&long)]).unwrap_err()[0].what.contains("46 characters"));
}

#[test]
fn each_bad_input_says_where_and_what() {
    let text = include_str!("../files/bad.yaml");
    let expected: Vec<_> =
        text.lines().enumerate().filter_map(|(at, line)| Some((at + 1, line.split_once("#! ")?.1))).collect();
    assert!(expected.len() >= 30, "{}", expected.len());
    let got = faults(&Catalog::default(), text);
    assert_reported(&got, &expected);
}

#[test]
fn faults_of_the_whole_have_places_too() {
    let text = include_str!("../files/inconsistent.yaml");
    let expected: Vec<_> =
        text.lines().enumerate().filter_map(|(at, line)| Some((at + 1, line.split_once("#! ")?.1))).collect();
    let got = faults(&Catalog::default(), text);
    assert_reported(&got, &expected);
}

#[test]
fn a_rolling_budget_takes_no_thresholds() {
    let text = "tenants: [{name: a}]\nbudgets: [{name: b, tenant: a, unit: requests, window: rolling 5m, limit: 9, \
                thresholds: [{at: 0.5, do: warn}]}]";
    assert!(faults(&Catalog::default(), text)[0].contains("thresholds: a rolling budget"));
}

#[test]
fn a_short_total_shortens_the_timeouts_that_are_not_given() {
    let text = "models: [{name: m, timeouts: {total_ms: 900}, replicas: [{name: a, region: eu, url: \"http://a\"}]}]";
    let timeouts = applied(&Catalog::default(), text).models["m"].timeouts;
    assert_eq!([timeouts.connect_ms, timeouts.first_byte_ms, timeouts.idle_ms], [900; 3]);
}

#[test]
fn text_that_is_not_yaml_says_where_and_spares_the_other_files() {
    let broken = SourceFile { name: "broken.yaml".into(), text: "models: [\n".into() };
    let wrong = source("tenants:\n  - nam: acme\n");
    let faults = read(&Catalog::default(), &[broken, wrong]).unwrap_err();
    let files: Vec<_> = faults.iter().map(|fault| fault.file.as_str()).collect();
    assert_eq!(files, ["broken.yaml", "mesh.yaml", "mesh.yaml"]);
    assert!(faults[2].to_string().contains("did you mean \"name\"?"), "{}", faults[2]);
}

#[test]
fn applying_again_changes_nothing_and_a_revoked_key_stays_revoked() {
    let mut catalog = applied(&Catalog::default(), GOOD);
    assert!(resolved(&catalog, GOOD, true).changes.is_empty());
    let mut key = catalog.keys["acme-chat"].clone();
    key.revoked = true;
    catalog.apply(Change::Put(CatalogObject::Key(key)));
    assert!(resolved(&catalog, GOOD, true).changes.is_empty());
    let without_secret = "keys:\n  - {name: acme-chat, tenant: acme, app: chat, debug: true}\n";
    let kept = applied_upsert(&catalog, without_secret);
    assert_eq!(kept.keys["acme-chat"].hash, catalog.keys["acme-chat"].hash);
    assert!(kept.keys["acme-chat"].revoked);
}

#[test]
fn no_file_reopens_a_secret_that_was_revoked() {
    let mut catalog = applied(&Catalog::default(), GOOD);
    let mut key = catalog.keys["acme-chat"].clone();
    key.revoked = true;
    let shown = yaml::export(&catalog).to_string();
    catalog.apply(Change::Put(CatalogObject::Key(key.clone())));
    let got = faults(&catalog, &shown);
    assert!(got.len() == 1 && got[0].contains("].revoked: this secret was revoked, and"), "{got:?}");
    // Neither under another name, nor after its key was removed.
    let KeyHash(bytes) = key.hash;
    let digits: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
    let again = format!("keys:\n  - {{name: k, tenant: acme, app: chat, hash: \"sha256:{digits}\"}}\n");
    let none = Catalog::default();
    let got = yaml::read(&[source(&again)], &none, &BTreeSet::from([key.hash]), &hash).unwrap_err();
    assert!(got[0].to_string().starts_with("mesh.yaml:2:5: keys[0].revoked: "), "{}", got[0]);
    let fresh = "keys:\n  - {name: acme-chat, tenant: acme, app: chat, secret: sk-another-secret-000000}\n";
    assert!(!applied_upsert(&catalog, fresh).keys["acme-chat"].revoked);
}

fn applied_upsert(current: &Catalog, text: &str) -> Catalog {
    let mut next = current.clone();
    resolved(current, text, false).changes.into_iter().for_each(|change| next.apply(change));
    next
}

#[test]
fn a_plan_shows_what_changes_and_what_a_removal_breaks() {
    assert!(!resolved(&Catalog::default(), GOOD, true).plan.to_string().contains("(none)"));
    let catalog = applied(&Catalog::default(), GOOD);
    let dearer = GOOD.replace("input: 0.15", "input: 0.20");
    let plan = resolved(&catalog, &dearer, true).plan.to_string();
    assert_eq!(
        plan,
        "~ model llama-3:8b\n    price.input: 0.15 -> 0.2\n~ credential of provider openai\n~ credential of key team-a of provider vendor\n~ credential of key team-b of provider vendor\n0 to add, 1 to change, 0 to remove, on epoch 0.\n"
    );
    let from = GOOD.find("  - name: llama-3:8b").unwrap();
    let to = GOOD.find("  - name: embed").unwrap();
    let without = format!("{}{}", &GOOD[..from], &GOOD[to..]);
    let refused = resolved(&catalog, &without, true);
    let plan = refused.plan.to_string();
    assert!(plan.starts_with("- model llama-3:8b\n"), "{plan}");
    for user in ["breaks group chat", "breaks route smart"] {
        assert!(plan.contains(user), "{plan}");
    }
    assert_eq!(refused.faults.len(), 2, "{:?}", refused.faults);
}

#[test]
fn a_plan_remarks_on_what_no_call_reaches_and_what_no_budget_pays() {
    let catalog = applied(&Catalog::default(), GOOD);
    let text = "models:\n  - {name: far, replicas: [{name: a, region: moon, url: 'http://m:1'}]}\n\
                \x20 - {name: open, price: {input: 1, output: 1}, provider: openai}\nbudgets:\n\
                \x20 - {name: b, tenant: acme, unit: usd, window: day, limit: 1}\n";
    let known = PlanContext { regions: BTreeSet::from(["eu".parse().unwrap()]), ..sealed() };
    let plan = resolve(&catalog, read(&catalog, &[source(text)]).unwrap(), false, &known).plan.to_string();
    for remark in [
        "! replica a: region moon has no edge, so that no call reaches it",
        "! neither `output_cap` nor `context`, so that, unless its servers list a context, calls without max_tokens are refused under budgets",
        "calls without max_tokens are refused (unbounded_cost)",
    ] {
        assert!(plan.contains(remark), "{remark} is not in\n{plan}");
    }
    assert!(resolved(&catalog, text, false).plan.to_string().matches("no edge").count() == 0);
}

const PRICES: &str = "models:
  - name: m
    provider: p
    context: 1000000
    price:
      - {input: 2, output: 8, cached_input: 0.5, cache_write: 2.5, audio_input: 40, audio_output: 80, image: 0.001}
      - from: 2027-01-01T01:00:00+01:00
        input: 1
        output: 4
        reasoning: 3
        second: 0.0001
        tiers: [{above: 200000, input: 2}, {above: 400000, output: 16, call: 0.01}]
providers: [{name: p, base_url: 'https://api.example'}]
";

#[test]
fn prices_read_with_their_kinds_tiers_and_versions() {
    let catalog = applied(&Catalog::default(), PRICES);
    let price = catalog.models["m"].price.as_ref().unwrap();
    let [first, second] = price.versions.as_slice() else { panic!("{price:?}") };
    assert_eq!((first.from.as_millis(), second.from.as_millis()), (0, 1_798_761_600_000));
    assert_eq!(first.rates.cache_write, Some(NanoUsd(2_500_000_000)));
    assert_eq!(first.rates.image, NanoUsd(1_000_000));
    assert_eq!(second.rates.reasoning, Some(NanoUsd(3_000_000_000)));
    let [long, longer] = second.tiers.as_slice() else { panic!("{second:?}") };
    assert_eq!((long.rates.input, long.rates.output), (NanoUsd(2_000_000_000), NanoUsd(4_000_000_000)));
    assert_eq!((longer.rates.input, longer.rates.call), (NanoUsd(1_000_000_000), NanoUsd(10_000_000)));
    assert_eq!(longer.rates.reasoning, second.rates.reasoning, "what a tier leaves out is as below it");
    assert_eq!(applied(&Catalog::default(), &yaml::export(&catalog).to_string()), catalog);
}

#[test]
fn a_plan_tells_of_a_new_version_and_of_one_that_is_rewritten() {
    let rest = "\nproviders: [{name: p, base_url: 'https://api.example'}]";
    let one = &format!("models: [{{name: m, provider: p, price: {{input: 2, output: 8}}}}]{rest}");
    let catalog = applied(&Catalog::default(), one);
    let later = "{from: 2027-01-01T00:00:00Z, input: 1, output: 4}";
    let two = &format!("models: [{{name: m, provider: p, price: [{{input: 2, output: 8}}, {later}]}}]{rest}");
    let plan = resolved(&catalog, two, false).plan.to_string();
    let added =
        "~ model m\n    price[1].from: 2027-01-01T00:00:00Z\n    price[1].input: 1\n    price[1].output: 4\n";
    assert_eq!(plan.replace("+ ", ""), format!("{added}0 to add, 1 to change, 0 to remove, on epoch 0.\n"));
    let catalog = applied(&catalog, two);
    let rewritten = two.replace("input: 2", "input: 3");
    let plan = resolved(&catalog, &rewritten, false).plan.to_string();
    assert!(plan.contains("price[0].input: 2 -> 3"), "{plan}");
    assert!(plan.contains("! a price version is changed or removed"), "{plan}");
    let named = |name: &str| {
        let text = format!("models: [{{name: n, provider: p, context: 1, tokenizer: {name}}}]{rest}");
        resolved(&catalog, &text, false).plan.to_string().contains("all edges count alike")
    };
    let pinned = format!("llama-3@sha256:{}", "0a".repeat(32));
    assert_eq!((named("llama-3"), named(&pinned), named("o200k_base")), (true, false, false));
    let late = &format!("models: [{{name: m, provider: p, price: {later}}}]{rest}");
    let plan = resolved(&Catalog::default(), late, false).plan.to_string();
    assert!(plan.contains("! no price before the first `from`"), "{plan}");
}

#[test]
fn auto_cache_without_cache_marks_gets_a_warning() {
    let warns = |marks: u32| {
        let text = format!(
            "providers: [{{name: p, base_url: 'https://p.example', traits: {{cache_marks: {marks}}}}}]\n\
             models: [{{name: m, provider: p, traits: {{auto_cache: true}}}}]"
        );
        resolved(&Catalog::default(), &text, false).plan.to_string().contains("`auto_cache` has no effect")
    };
    assert_eq!([0, 4].map(warns), [true, false]);
}

/// A generated price that uses every field.
fn a_price(amount: u64, number: u32, flag: bool) -> Price {
    let kind = |share: u64| flag.then_some(NanoUsd(amount / share));
    let rates = Rates {
        input: NanoUsd(amount),
        cached_input: kind(2),
        cache_write: kind(3),
        audio_input: kind(4),
        output: NanoUsd(number.into()),
        reasoning: kind(5),
        audio_output: kind(6),
        image: NanoUsd((number % 3).into()),
        second: NanoUsd((number % 4).into()),
        call: NanoUsd((number % 5).into()),
        cache_write_1h: kind(7),
        media: base::MediaInput { image_input: 9, video_input: 10, cached_audio: 11, cached_image: 12 }
            .map(kind),
        image_output: kind(8),
        web_search: kind(9),
    };
    let longer = Rates { cached_input: Some(NanoUsd(7)), call: NanoUsd(9), ..rates };
    let tiers = vec![LongInputTier { above: Tokens(number.into()), rates: longer }];
    let mut first = PriceVersion { rates, tiers, ..PriceVersion::default() };
    let own = Rates { input: NanoUsd(3), web_search: rates.web_search, ..Rates::default() };
    let priority = base::ServicePrice { tier: base::ServiceTier::Priority, rates: own, tiers: Vec::new() };
    first.service_tiers = vec![first.scaled(base::ServiceTier::Flex, 500), priority];
    let later =
        PriceVersion { from: WallMs::from_millis(1 + u64::from(number)), rates, ..PriceVersion::default() };
    Price { versions: if flag { vec![first, later] } else { vec![first] } }
}

proptest! {
    #[test]
    fn what_is_shown_reads_back(pick in proptest::collection::vec(any::<(u64, u32, bool)>(), 3)) {
        let mut catalog = applied(&Catalog::default(), GOOD);
        for ((price, number, flag), model) in pick.iter().zip(catalog.models.values_mut()) {
            if model.price.is_some() {
                model.price = Some(a_price(*price, *number, *flag));
            }
            model.output_cap = None;
            model.timeouts.total_ms = 86_400_000;
            model.timeouts.idle_ms = 1 + number % 86_000_000;
        }
        let shown = yaml::export(&catalog).to_string();
        prop_assert_eq!(applied(&Catalog::default(), &shown), catalog);
    }

    #[test]
    fn no_text_breaks_the_reader(at in 0..GOOD.len(), junk in "[ -~\n\t]{0,6}") {
        let mut text = GOOD.to_owned();
        let at = text.floor_char_boundary(at);
        text.insert_str(at, &junk);
        if let Ok(parsed) = read(&Catalog::default(), &[source(&text)]) {
            drop(resolve(&Catalog::default(), parsed, true, &sealed()));
        }
    }
}

const PRIVATE: &str = include_str!("../../../../deploy/examples/private-api.yaml");

const MAPPING: &str =
    "mapping: {call: {params: '{{messages}}', n: '{{max_tokens}}'}, answer: {text: /result}}";

const SCHEMAS: &str = "models:
  - name: tensors
    dialect: kserve-grpc
    replicas: [{name: a, region: eu, url: 'grpc://a:1'}]
    schema: {inputs: [{name: A, datatype: FP32, shape: [-1, 4]}, {name: B, datatype: BYTES, shape: [], optional: true}]}
  - name: ears
    operations: [transcriptions]
    replicas: [{name: a, region: eu, url: 'http://a:1'}]
    request: {paths: {transcriptions: /hear}}
    schema: {wav: {sample: s16, rate: 16000}, response: {properties: {x: {const: null}}}}";

#[test]
fn what_does_not_fit_a_models_api_is_refused_at_its_place() {
    let over_http = format!("dialect: mapped, {MAPPING}");
    for (scheme, fields, told) in [
        (
            "http",
            "dialect: kserve-grpc",
            "replicas[0].url: `dialect: kserve-grpc` needs a URL that begins with grpc://",
        ),
        ("zmq", "dialect: openai", "needs a URL that begins with http://"),
        ("http", "dialect: gemini, operations: [speech]", "operations: `dialect: gemini` has no speech"),
        ("http", "dialect: kserve, price: {input: 1}", "price: counts tokens"),
        ("http", "operations: [transcriptions], price: {input: 1}", "audio: needs `tokens_per_s`"),
        (
            "http",
            "operations: [translations], price: {input: 1}, context: 9, audio: {tokens_per_s: 1}",
            "`least_kbps`",
        ),
        ("http", "schema: {request: {type: 5}}", "schema.request: "),
        ("http", "schema: {request: {$ref: 'file:///etc/passwd'}}", "schema.request: "),
        ("http", "schema: {wav: {sample: s16, channels: 0}}", "channels: must be from 1 to 8"),
        ("http", &over_http, "request.chat_path: is required"),
    ] {
        let text = format!(
            "models: [{{name: m, replicas: [{{name: a, region: eu, url: '{scheme}://a:1'}}], {fields}}}]"
        );
        let faults = faults(&Catalog::default(), &text);
        assert!(matches!(&faults[..], [one] if one.contains(told)), "{fields}: {faults:?}");
    }
}

#[test]
fn no_route_leads_to_a_route() {
    let text = "routes: [{name: a, targets: [b]}, {name: b, targets: [a]}, {name: c, targets: [c]}]";
    let faults = faults(&Catalog::default(), text);
    assert_eq!(
        faults.iter().filter(|one| one.contains("targets must be models or groups")).count(),
        3,
        "{faults:?}"
    );
}

#[test]
fn a_model_inherits_default_prices_and_the_policy_that_it_does_not_give() {
    use base::ServiceTier::{Flex, Priority};
    use wire::catalog::UnpricedAction;

    let inherited = |own: &str| {
        let text = format!(
            "providers: [{{name: vendor, keys: [{{name: team-a}}], preset: gemini, default_prices: {{web_search: 0.014}},
               request: {{unpriced: refuse, allow: [web_search]}}}}]\n\
             models: [{{name: m, provider: vendor, dialect: gemini, {own}}}]"
        );
        let catalog = applied(&Catalog::default(), &text);
        assert_eq!(applied(&Catalog::default(), &yaml::export(&catalog).to_string()), catalog);
        let mut model = catalog.models["m"].clone();
        model.inherit_pricing(&catalog.providers["vendor"]);
        let price = &model.price.unwrap().versions[0];
        assert_eq!(price.rates.web_search, Some(NanoUsd(14_000_000)));
        let outputs =
            [Flex, Priority].map(|tier| Some(price.service_price(tier)?.rates.output.0 / 1_000_000_000));
        (outputs, ["models", "web_search"].map(|field| model.request.unpriced.action_for(field)))
    };
    let plain = "price: {input: 1, output: 10}";
    let policy = [UnpricedAction::Refuse, UnpricedAction::Allow];
    assert_eq!(inherited(plain), ([Some(5), Some(18)], policy));
    let own =
        "price: {input: 1, output: 10, service_tiers: {priority: {times: 2.5}}}, request: {unpriced: drop}";
    assert_eq!(inherited(own), ([Some(5), Some(25)], [UnpricedAction::Drop; 2]));
    assert_eq!(
        inherited(&format!("{plain}, request: {{set: {{serviceTier: priority}}}}")),
        ([None; 2], policy)
    );
}

#[test]
fn a_bad_service_tier_or_policy_is_refused_at_its_place() {
    for (fields, told) in [
        ("price: {input: 1, output: 1, service_tiers: {flex: {times: 50}}}", "flex.times: must be a factor"),
        (
            "price: {input: 1, output: 1, service_tiers: {flex: {times: 0.0005}}}",
            "flex.times: must be a factor",
        ),
        ("price: {input: 1, output: 1, service_tiers: {flex: {input: 1}}}", "flex.output: "),
        ("price: {input: 1, output: 1, service_tiers: {flex: {times: 2, input: 1}}}", "flex.input: "),
        ("price: {input: 1, output: 1, service_tiers: {gold: {times: 2}}}", "service_tiers.gold: "),
        ("request: {unpriced: pass}", "expected drop, refuse or allow"),
        ("request: {allow: [seed]}", "expected one of service_tier, speed"),
    ] {
        let text = format!(
            "models: [{{name: m, replicas: [{{name: a, region: eu, url: 'http://a:1'}}], {fields}}}]"
        );
        let faults = faults(&Catalog::default(), &text);
        assert!(matches!(&faults[..], [one] if one.contains(told)), "{fields}: {faults:?}");
    }
}

#[test]
fn every_preset_and_scheme_reads_and_is_shown_as_it_can_be_applied_again() {
    let presets = yaml::json(&settings::yaml(yaml::PRESETS).unwrap()).unwrap();
    let own_auth = [
        ("bedrock", "{region: eu-west-1}"),
        ("vertex", "{claims: {iss: us}}"),
        ("vertex-anthropic", "{scheme: bearer}"),
        ("groq", "{scheme: query, name: key}"),
        ("ark", "{scheme: hmac, sign: '{{body}}', headers: {X-Sig: '{{signature}}'}}"),
    ];
    let of_preset = |name: &String| {
        let auth =
            own_auth.iter().find(|(of, _auth)| of == name).map(|(_of, auth)| format!(", auth: {auth}"));
        let scheme = if name == "triton-decoupled" { "grpcs" } else { "https" };
        let own = if name == "json-rpc" {
            format!(", request: {{chat_path: /rpc}}, {MAPPING}")
        } else {
            String::new()
        };
        format!(
            "providers: [{{name: vendor, keys: [{{name: team-a}}], preset: {name}, base_url: '{scheme}://p.example:443'{}}}]\n\
             models: [{{name: m, preset: {name}, provider: vendor, output_cap: 9{own}}}]",
            auth.unwrap_or_default()
        )
    };
    for text in
        presets.as_object().unwrap().keys().map(of_preset).chain([PRIVATE, SCHEMAS].map(str::to_owned))
    {
        let catalog = applied(&Catalog::default(), &text);
        let shown = yaml::export(&catalog).to_string();
        assert_eq!(resolved(&catalog, &shown, true).changes, [], "{shown}");
        assert!(!shown.contains("example-secret"));
    }
}

#[test]
fn a_preset_has_the_paths_that_differ_from_the_default() {
    for (preset, operation, url) in [
        ("deepseek", "completions", "https://api.deepseek.com/beta/completions"),
        ("openrouter", "images", "https://openrouter.ai/api/v1/images"),
        ("zhipu", "moderations", "https://open.bigmodel.cn/api/paas/v4/moderations"),
        ("deepinfra", "translations", "https://api.deepinfra.com/v1/openai/audio/translations"),
    ] {
        let text = format!("providers: [{{name: p, preset: {preset}}}]");
        let provider = &applied(&Catalog::default(), &text).providers["p"];
        assert_eq!(format!("{}{}", provider.base_url, provider.request.paths[operation]), url);
    }
}

#[test]
fn an_operators_fields_count_before_a_presets() {
    let text = "providers: [{name: p, preset: mistral, request: {rename: {seed: null, a: b}}}]";
    let provider = &applied(&Catalog::default(), text).providers["p"];
    assert_eq!(provider.base_url, "https://api.mistral.ai");
    assert_eq!(provider.request.rename.keys().collect::<Vec<_>>(), ["a"]);
}

#[test]
fn an_api_that_cannot_be_called_bounded_or_trusted_is_refused_at_its_place() {
    for (good, bad, told) in [
        ("portolan:example", "example", "10:17: providers[0].credential: must be CLIENT_ID:CLIENT_SECRET"),
        ("dialect: mapped", "preset: nobody", "4:13: providers[0].preset: no such preset"),
        ("token_url: http://", "token_url: http://me:pw@", "auth.token_url: may not contain a user"),
        ("{{max_tokens}}", "100", "mapping.call: must contain \"{{max_tokens}}\""),
        ("{{temperature}}", "{{heat}}", "mapping.call: \"heat\" is not a placeholder"),
        ("{{temperature}}", "{{temperature}", "mapping.call: opens a placeholder"),
        ("finish: /why, ", "", "mapping.stream.finish: a truncated stream could not be detected"),
        ("/result/utterance", "result.utterance", "mapping.answer.text: must be a JSON Pointer"),
        ("LIMIT: length", "LIMIT: long", "mapping.finish.LIMIT: unknown value `long`"),
        ("credential:", "#", "providers[0].credential: is required"),
        ("request: {", "request: {set: {knobs: 1}, ", "could override the output cap"),
        ("chat_path", "stream_path", "request.chat_path: is required"),
        (
            "request: {",
            "request: {remove: [max_tokens], ",
            "request.remove[0]: is a field on which budgets rely",
        ),
        ("request: {", "request: {headers: {Authorization: x}, ", "headers.Authorization: carries a secret"),
    ] {
        let faults = faults(&Catalog::default(), &PRIVATE.replacen(good, bad, 1));
        assert!(
            matches!(&faults[..], [fault] if fault.contains(told) && !fault.contains("-secret")),
            "{bad}: {faults:?}"
        );
    }
}

#[test]
fn a_sealed_credential_is_not_taken_into_another_scheme() {
    let text = "providers: [{name: vendor, preset: groq, keys: [{name: team-a}]}]";
    let current = applied(&Catalog::default(), text);
    assert!(faults(&current, text).is_empty());
    let other = text.replace("groq", "groq, auth: {scheme: oauth2, token_url: 'https://other.example'}");
    assert!(faults(&current, &other)[0].contains("credential"));
}

#[test]
fn a_secret_that_signed_requests_is_not_sent_as_a_key_when_its_scheme_goes() {
    let file = |more: &str| format!("providers: [{{name: p, base_url: 'https://p.example'{more}}}]");
    let current =
        applied(&Catalog::default(), &file(", preset: bedrock, auth: {region: r}, credential: 'id:secret'"));
    assert!(faults(&current, &file(""))[0].contains("providers[0].credential: is required"));
    assert!(faults(&current, &file(", credential: key")).is_empty());
}

#[test]
fn what_is_said_of_regions_comes_out_as_it_went_in_and_is_checked() {
    let text = "tenants: [{name: t, residency: [eu, ch], second_worth: 0.5, callers: [{from: [DE, NO], residency: [eu]}, {from: [unknown], residency: []}]}]
providers: [{name: p, base_url: 'http://p', region: eu}]
models: [{name: m, serving: {balance: headroom, hedge: false, latch_after_s: 120, latch_on: [overbilling, region_down], metrics_path: /metrics, metrics_port: 8002,
  speed: {first_token_ms: 1, prefill_tokens_per_s: 2, decode_tokens_per_s: 3, slots: 4}, placement: {weights_gb: 5, regions: [eu]}}}]";
    let none = Catalog::default();
    let catalog = applied(&none, text);
    assert_survives_export(&catalog);
    for (right, wrong, told) in [
        ("[eu, ch]", "[]", "allows no region"),
        ("[unknown]", "[DE]", "named twice"),
        ("[unknown]", "[de]", "not a country code"),
        ("region_down", "down", "not an alarm"),
        ("slots: 4", "slots: 0", "at least 1"),
        ("name: m,", "name: m, replicas: [{name: placed-1, region: eu, url: 'http://a'}],", "another name"),
    ] {
        assert!(faults(&none, &text.replace(right, wrong)).concat().contains(told), "{wrong}");
    }
}

#[test]
fn a_replica_from_dns_needs_a_host_name_and_room_for_its_addresses() {
    let text = "models: [{name: m, preset: ollama, replicas: [{name: pods, region: eu, url: 'http://svc:80', discover: a},
  {name: other, region: eu, url: 'http://b'}]}]";
    let none = Catalog::default();
    let catalog = applied(&none, text);
    assert_eq!(catalog.models.get("m").unwrap().serving.on_demand, Some(true));
    assert_survives_export(&catalog);
    for (right, wrong, told) in [
        ("svc", "192.0.2.1", "needs a DNS name"),
        ("svc", "_http._tcp.svc", "discover: srv"),
        ("discover: a", "discover: mx", "a, aaaa, ip, srv"),
        ("other", "pods.1", "clash"),
        ("pods", &"p".repeat(41), "at most 40"),
    ] {
        assert!(faults(&none, &text.replace(right, wrong)).concat().contains(told), "{wrong}");
    }
}

#[test]
fn a_last_resort_is_one_model_that_is_no_target() {
    let text = "providers: [{name: p, base_url: 'http://p'}]
models: [{name: a, provider: p}, {name: b, provider: p}]
groups: [{name: g, models: [a]}]
routes: [{name: r, targets: [g], stale_if_error_s: 60, last_resort: b}]";
    let none = Catalog::default();
    let catalog = applied(&none, text);
    assert_eq!(applied(&none, &yaml::export(&catalog).to_string()), catalog);
    for (right, wrong, told) in [
        ("resort: b", "resort: a", "among the targets"),
        ("resort: b", "resort: g", "must name a single model"),
        ("_s: 60", "_s: 604801", "a week"),
    ] {
        assert!(faults(&none, &text.replace(right, wrong)).concat().contains(told), "{wrong}");
    }
}

#[test]
fn what_models_are_scored_by_comes_out_as_it_went_in_and_is_checked() {
    let text = "tenants: [{name: t, score: {cost: 5}}]
providers: [{name: p, base_url: 'http://p'}]
models: [{name: a, provider: p}, {name: b, provider: p}]
groups: [{name: g, models: [{model: a, quality: 90, weight: 3}, b], score: {quality: 2, latency: 1, queue: 0}}]";
    let none = Catalog::default();
    let catalog = applied(&none, text);
    assert_eq!(applied(&none, &yaml::export(&catalog).to_string()), catalog);
    for (right, wrong, told) in [
        ("cost: 5", "cost: 0", "all weights are 0"),
        ("cost: 5", "cost: 5, costs: 1", "costs"),
        ("quality: 90", "quality: 101", "0 to 100"),
        (", score: {quality: 2, latency: 1, queue: 0}", "", "required with `quality`"),
    ] {
        assert!(faults(&none, &text.replace(right, wrong)).concat().contains(told), "{wrong}");
    }
}

/// Asserts that there is exactly one error for each expected line, and that it contains the expected words.
fn assert_reported(got: &[String], expected: &[(usize, &str)]) {
    let mismatch = |(line, words): &(usize, &str)| {
        let place = format!("mesh.yaml:{line}:");
        let here: Vec<_> = got.iter().filter(|fault| fault.starts_with(&place)).collect();
        (!here.iter().any(|fault| fault.contains(words))).then(|| format!("{place} {words}, but {here:?}"))
    };
    let mismatches: Vec<_> = expected.iter().filter_map(mismatch).collect();
    assert!(mismatches.is_empty(), "{mismatches:#?}");
    assert_eq!(got.len(), expected.len(), "{got:#?}");
}

#[test]
fn traits_are_merged_exported_and_checked() {
    let text = |traits: &str| {
        format!(
            "providers: [{{name: vendor, keys: [{{name: team-a}}], preset: mistral, traits: {{vision: false, tools: true}}}}]\n\
             models: [{{name: m, provider: vendor, traits: {{{traits}}}}}]"
        )
    };
    let own = "family: qwen, tools: false, max_top_p: 0.99, sampling: [], reasoning: [off, effort], schema: openapi";
    let catalog = applied(&Catalog::default(), &text(own));
    assert_eq!(applied(&Catalog::default(), &yaml::export(&catalog).to_string()), catalog);
    let traits = catalog.models["m"].resolved_traits(catalog.providers.get("vendor"));
    assert_eq!((traits.vision, traits.tools, traits.max_tool_id_length), (Some(false), Some(false), Some(9)));
    for (wrong, expected) in [
        ("family: claud", "traits.family: no such family"),
        ("efforts: [huge]", "expected one of minimal"),
        ("max_tool_name_length: 2", "must be at least 8"),
        ("max_temperature: -1", "must be a number from 0"),
        ("visoin: true", "vision"),
    ] {
        let faults = faults(&Catalog::default(), &text(wrong));
        assert!(faults.iter().any(|fault| fault.contains(expected)), "{wrong}: {faults:?}");
    }
}

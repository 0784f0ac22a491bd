//! Configuration files as people write them: references, documents, numbers, blank fields, defaults and copied values.

use std::collections::BTreeSet;

use base::KeyHash;
use central_core::yaml::{self, ReadOptions, ResolvedSecrets, SourceFile};
use wire::catalog::{Catalog, Dialect, Window};
use wire::codec::{self, required_level};

use crate::files::{applied, faults, resolved};

const KEY: &str = "secret: sk-0123456789abcdef0123456789";
const PROVIDER: &str = "providers: [{name: p, base_url: 'https://p'}]\n";

#[test]
fn a_reference_takes_the_value_that_was_sent_and_is_refused_without_one() {
    let text = "keys:
  - name: k
    secret: ${A_VARIABLE_WITH_A_LONG_NAME}
providers:
  - {name: p, preset: openai, credential: !env PROVIDER}
  - {name: q, preset: openai, keys: [{name: a, credential: {vault: secret/q#a}}]}
models:
  - {name: m, replicas: [{name: a, region: eu, url: 'http://a', credential: {file: key}}]}
";
    let refused = faults(&Catalog::default(), text);
    assert!(
        refused.len() == 4 && refused.iter().all(|fault| fault.contains("was not resolved")),
        "{refused:?}"
    );
    assert!(refused[0].starts_with("mesh.yaml:3:13: keys[0].secret: "), "{}", refused[0]);

    let sources = [SourceFile { name: "mesh.yaml".into(), text: text.into() }];
    let read = |value: &str| {
        let mut secrets = ResolvedSecrets::default();
        for (at, found) in yaml::references(&sources[0]).iter().enumerate() {
            secrets.insert(found, format!("{value}{at}"));
        }
        let options = ReadOptions { secrets: &secrets, allow_unresolved: false };
        let hash = |secret: &[u8]| KeyHash([u8::from(secret == b"long-enough-for-a-key-0"); 32]);
        yaml::read_with(options, &sources, &Catalog::default(), &BTreeSet::new(), &hash)
    };
    let parsed = read("long-enough-for-a-key-").unwrap();
    assert!(
        matches!(&parsed.objects[0], wire::catalog::CatalogObject::Key(key) if key.hash == KeyHash([1; 32]))
    );
    let got: Vec<_> =
        parsed.credentials.iter().map(|one| (&one.secret[22..], one.vault.as_deref())).collect();
    assert_eq!(got, [("1", None), ("2", Some("secret/q#a")), ("3", None)]);
    for unusable in ["a canary", "${CANARY_THAT_IS_NOT_RENDERED}"] {
        let told = settings::list_faults(&read(unusable).unwrap_err());
        assert!(told.lines().count() == 4 && !told.to_lowercase().contains("canary"), "{told}");
    }
}

#[test]
fn unencrypted_fields_refuse_references_and_export_literals_that_look_like_one() {
    let provider = |more: &str| format!("providers: [{{name: p, base_url: 'https://p', {more}}}]");
    for more in [
        "request: {headers: {x-key: '${KEY}'}}",
        "request: {headers: {x-key: Bearer $KEY}}",
        "request: {headers: {x-key: {env: KEY}}}",
        "request: {set: {key: os.environ/KEY}}",
        "credential: 'a:b', auth: {scheme: oauth2, token_url: 'https://t', params: {assertion: !env KEY}}",
    ] {
        let told = faults(&Catalog::default(), &provider(more));
        assert!(matches!(&told[..], [one] if one.contains("takes no secret reference")), "{more}: {told:?}");
    }
    let catalog =
        applied(&Catalog::default(), &provider("request: {headers: {a: {literal: '${KEY}'}, b: env.prod}}"));
    assert_eq!(catalog.providers["p"].request.headers.values().collect::<Vec<_>>(), ["${KEY}", "env.prod"]);
    assert_eq!(applied(&Catalog::default(), &yaml::export(&catalog).to_string()), catalog);
    assert!(faults(&catalog, "tenants: [{name: !env TENANT}]")[0].contains("found a value with a YAML tag"));
    assert!(faults(&catalog, &provider("credential: ${KEY}"))[0].contains("in quotes"));
}

#[test]
fn each_document_counts_as_a_file_and_errors_keep_their_lines() {
    let text =
        "\u{feff}---\n# none\n---\ntenants: [{name: a, weight: 2}]\n...\n---\n---\ntenants: [{name: 007}]\n";
    let catalog = applied(&Catalog::default(), text);
    assert_eq!((catalog.tenants["a"].weight, catalog.tenants.contains_key("007")), (2, true));
    let twice = faults(&Catalog::default(), &text.replace("007", "a"));
    assert_eq!(
        twice,
        ["mesh.yaml:8:11: tenants[0]: tenant a is already defined at mesh.yaml:4:11; keep one"]
    );
}

#[test]
fn pruning_by_a_file_without_objects_is_refused() {
    let catalog = applied(&Catalog::default(), PROVIDER);
    for text in ["", "# failed\n", "---\n---\n", "{}", "providers: []\nkeys:\n"] {
        let refused = resolved(&catalog, text, true).faults;
        assert!(
            matches!(&refused[..], [one] if one.what.contains("holds no object")),
            "{text:?}: {refused:?}"
        );
        assert_eq!(resolved(&catalog, text, false).faults, []);
    }
}

#[test]
fn numbers_are_read_in_every_decimal_spelling() {
    let file = |[limit, weight, input, at]: [&str; 4]| {
        let text = format!(
            "{PROVIDER}tenants: [{{name: t, weight: {weight}}}]
models: [{{name: m, provider: p, price: {{input: {input}, output: 1}}, request: {{set: {{a: {input}}}}}}}]
budgets: [{{name: b, tenant: t, unit: tokens, window: day, limit: {limit}, thresholds: [{{at: {at}, do: warn}}]}}]"
        );
        applied(&Catalog::default(), &text)
    };
    let plain = file(["1000000", "100", "0.25", "0.8"]);
    assert_eq!(file(["1e6", "1.0e+2", "2.5e-01", "8E-1"]), plain);
    assert_eq!(file(["1_000_000", "+100.", ".25", "'.8'"]), plain);
}

#[test]
fn a_blank_field_that_would_allow_more_is_refused_and_no_known_field_is_called_unknown() {
    let key = format!("keys:\n  - name: k\n    {KEY}\n");
    for (text, field) in [
        (format!("{key}    models:\n"), "keys[0].models"),
        (format!("{key}    limits:\n      concurrency:\n"), "keys[0].limits.concurrency"),
        ("keys:\n  - name: k\n    secret:\n".to_owned(), "keys[0].secret"),
        ("tenants:\n  - name: t\n    residency:\n".to_owned(), "tenants[0].residency"),
        (
            "providers: [{name: p, preset: groq, request: {unpriced: }}]".to_owned(),
            "providers[0].request.unpriced",
        ),
    ] {
        let told = faults(&Catalog::default(), &text);
        assert!(matches!(&told[..], [one] if one.contains(&format!("{field}: has no value"))), "{told:?}");
    }
    assert_eq!(faults(&Catalog::default(), &format!("{key}    limits: {{concurrency: null}}\n")), [""; 0]);
    for text in [
        "budgets: [{name: b, tenant: t, unit: euro, window: month, limit: 1, mode: soft, overdraft: 1}]",
        "providers: [{name: p, base_url: 'https://p', auth: {scheme: sigv5, region: r, service: s}}]",
    ] {
        let told = faults(&Catalog::default(), text);
        assert!(matches!(&told[..], [one] if !one.contains("no such field")), "{told:?}");
    }
}

#[test]
fn a_price_per_token_is_remarked_on() {
    let model = |price: &str| format!("{PROVIDER}models: [{{name: m, provider: p, price: {price}}}]");
    let plan = |price: &str| resolved(&Catalog::default(), &model(price), false).plan.to_string();
    assert!(plan("{input: 2.5e-06, output: 0.00001}").contains("! `price` is in dollars per million tokens, and 0.0000025 looks like a price per token; if it is, write 2.5,"));
    assert!(plan("{input: 1, output: 1, tiers: [{above: 9, cached_input: 1e-7}]}").contains("per million"));
    assert!(!plan("{input: 0.02, output: 0, call: 0.00001}").contains("per million"));
    assert!(
        faults(&Catalog::default(), &model("{input: 3.75e-8, output: 1}"))[0].contains("per million tokens")
    );
}

#[test]
fn a_url_of_one_operation_is_refused_or_remarked_on() {
    let provider = |path: &str| format!("providers: [{{name: p, base_url: 'https://p{path}'}}]");
    for (root, path) in [
        ("", "/v1/chat/completions"),
        ("/openai", "/v1/embeddings"),
        ("", "/v1/messages"),
        ("", "/v1beta/models/m:generateContent"),
        ("/model/m", "/converse"),
        ("", "/v2/models/m/infer"),
    ] {
        let replica = format!(
            "models: [{{name: m, replicas: [{{name: a, region: eu, url: 'http://a{root}{path}/'}}]}}]"
        );
        for text in [provider(&format!("{root}{path}")), replica] {
            let told = faults(&Catalog::default(), &text);
            assert!(
                matches!(&told[..], [one] if one.contains(&format!("url: ends with {path},"))),
                "{told:?}"
            );
        }
    }
    for (path, is_remarked) in
        [("/api/chat", true), ("/v1beta", true), ("/openai/", false), ("/v1/projects/a", false)]
    {
        let change = resolved(&Catalog::default(), &provider(path), false);
        assert_eq!(
            (change.faults.len(), change.plan.to_string().contains("! base_url ends")),
            (0, is_remarked),
            "{path}"
        );
    }
}

#[test]
fn a_model_takes_its_providers_dialect_and_one_error_names_all_that_it_lacks() {
    let model = "models: [{name: m, provider: p, output_cap: 9}]\n";
    let catalog =
        applied(&Catalog::default(), &format!("{model}---\nproviders: [{{name: p, preset: anthropic}}]"));
    assert_eq!(catalog.models["m"].dialect, Dialect::Anthropic);
    assert_eq!(resolved(&catalog, model, false).changes, []);
    let told = faults(&catalog, "models: [{name: n, provider: p}]");
    assert!(
        matches!(&told[..], [one] if one.contains("output_cap: is required") && one.contains("`price`")),
        "{told:?}"
    );
}

#[test]
fn a_key_gets_a_default_tenant_and_app_only_where_it_cannot_have_meant_another() {
    let key = format!("keys: [{{name: k, {KEY}}}]\n");
    let catalog = applied(&Catalog::default(), &key);
    let spelled = format!("{key}tenants: [{{name: default}}]\napps: [{{tenant: default, name: default}}]");
    assert_eq!(applied(&Catalog::default(), &spelled), catalog);
    let with_other = format!("{key}tenants: [{{name: acme}}]");
    assert_eq!(applied(&catalog, &with_other).tenants.len(), 2, "pruning keeps the default tenant");
    assert!(faults(&Catalog::default(), &with_other)[0].contains("only where no other exists"));
    let limited = applied(&catalog, &format!("{key}tenants: [{{name: default, weight: 7}}]"));
    assert_eq!(resolved(&limited, &key, false).changes, []);
}

#[test]
fn a_weekly_budget_needs_level_2_and_survives_an_export() {
    let text = "tenants: [{name: t}]
budgets: [{name: b, tenant: t, unit: usd, window: week, time_zone: Europe/Berlin, limit: 1}]";
    let catalog = applied(&Catalog::default(), text);
    assert_eq!((catalog.budgets["b"].window, required_level(&catalog).unwrap()), (Window::Week, 2));
    assert_eq!(codec::decode::<Catalog>(&codec::encode(&catalog).unwrap()).unwrap(), catalog);
    assert_eq!(applied(&Catalog::default(), &yaml::export(&catalog).to_string()), catalog);
    let windows = [Window::Week, Window::Rolling { seconds: 5 }];
    assert_eq!(serde_json::json!(windows), serde_json::json!(["week", {"rolling": {"seconds": 5}}]));
}

#[test]
fn a_route_may_have_the_name_of_a_model_that_it_targets() {
    let file = |route: &str| {
        format!("{PROVIDER}models: [{{name: a, provider: p}}, {{name: b, provider: p}}]\nroutes: [{route}]")
    };
    assert_eq!(faults(&Catalog::default(), &file("{name: a, targets: [a, b]}")), [""; 0]);
    for route in ["{name: a, targets: [b]}", "{name: r, aliases: [a], targets: [a]}"] {
        assert!(faults(&Catalog::default(), &file(route))[0].contains("already names model a"), "{route}");
    }
}

#[test]
fn a_plan_that_only_replaces_a_credential_says_so() {
    let text = "providers: [{name: p, preset: groq, credential: sk-second}]";
    let plan = resolved(&applied(&Catalog::default(), text), text, false).plan.to_string();
    assert_eq!(plan, "~ credential of provider p\n1 credential to replace, on epoch 0.\n");
}

//! Imports and checks with small catalogues of invented models, in the formats of the public ones.

use std::collections::BTreeMap;

use central_core::yaml::SourceFile;
use serde_json::{Value, json};

use super::configured::{self, ConfiguredModel};
use super::import::{ImportRules, ModelImport};
use super::listing::PriceConsent;
use super::source::PriceSource;
use super::{check, edit};

const NOW: &str = "2026-06-01T12:00:00Z";

const LITELLM: &str = r#"{
"big": {"litellm_provider": "openai", "max_input_tokens": 400000, "max_output_tokens": 9000,
  "input_cost_per_token": 2.5e-06, "output_cost_per_token": 1e-05, "cache_read_input_token_cost": 2.5e-07,
  "cache_creation_input_token_cost": 0.0, "input_cost_per_token_batches": 1e-06,
  "input_cost_per_token_above_200k_tokens": 5e-06, "output_cost_per_token_above_200k_tokens": 1.5e-05,
  "input_cost_per_token_priority": 5e-06, "output_cost_per_token_priority": 2e-05},
"seeing": {"litellm_provider": "openai", "input_cost_per_token": 1e-06, "output_cost_per_token": 2e-06,
  "input_cost_per_image_token": 3e-06, "regional_processing_uplift_multiplier_eu": 1.1},
"free": {"litellm_provider": "openai", "input_cost_per_token": 0, "output_cost_per_token": 0},
"half": {"litellm_provider": "openai", "input_cost_per_token": 1e-06},
"negative": {"litellm_provider": "openai", "input_cost_per_token": 1e-06, "output_cost_per_token": -1},
"timed": {"litellm_provider": "openai", "input_cost_per_token": 1e-06, "output_cost_per_token": 1e-06, "input_cost_per_second": 0.1},
"foreign": {"litellm_provider": "groq", "input_cost_per_token": 1e-06, "output_cost_per_token": 1e-06}}"#;

const MODELS_DEV: &str = r#"{"openai": {"models": {
"big": {"cost": {"input": 3, "output": 10}, "limit": {"context": 400000, "output": 9000}},
"embed-1": {"cost": {"input": 0.02, "output": 0}, "limit": {"context": 8191, "output": 1536}},
"long": {"cost": {"input": 1, "output": 2, "context_over_200k": {"input": 2, "output": 3},
  "tiers": [{"input": 2, "output": 3, "tier": {"type": "context", "size": 272000}}]}}}},
"anthropic": {"models": {"poet": {"cost": {"input": 5, "output": 25}, "limit": {"context": 200000, "output": 64000},
  "experimental": {"modes": {"fast": {"cost": {"input": 30, "output": 150}, "provider": {"body": {"speed": "fast"}}}}}}}}}"#;

const GENAI: &str = r#"[{"id": "openai", "models": [{"id": "dated", "match": {"or": [{"starts_with": "Dated-"}]}, "prices": [
  {"prices": {"input_mtok": 9, "output_mtok": 9}},
  {"constraint": {"start_date": "2026-01-01"}, "prices": {"input_mtok": 1, "output_mtok": 2, "web_searches_kcount": 10}},
  {"constraint": {"start_time": "00:30:00Z", "end_time": "16:30:00Z"}, "prices": {"input_mtok": 2, "output_mtok": 1}},
  {"constraint": {"start_date": "2026-09-01"},
   "prices": {"input_mtok": {"base": 3, "tiers": [{"start": 1000, "price": 6}]}, "output_mtok": 4}}]}]}]"#;

const PROVIDERS: &str = "providers:
  - {name: a, preset: openai, credential: x}
  - {name: b, preset: anthropic, credential: x}
  - {name: eu, preset: openai, base_url: 'https://eu.api.openai.com', credential: x}
";

fn file(text: &str) -> SourceFile {
    SourceFile { name: "a.yaml".to_owned(), text: text.to_owned() }
}

fn models(text: &str) -> Vec<ConfiguredModel> {
    configured::select(&configured::export(&[file(PROVIDERS), file(text)]).unwrap(), &[]).unwrap()
}

fn sources(texts: &[&str]) -> Vec<PriceSource> {
    texts.iter().map(|text| PriceSource::parse("prices.json", text).unwrap()).collect()
}

fn import_with(source: &str, fields: &str, consent: PriceConsent) -> ModelImport {
    let rules = ImportRules { sources: &sources(&[source]), now: NOW, update: true, consent };
    rules.import(&models(&format!("models: [{{{fields}}}]"))[0])
}

fn imported(source: &str, fields: &str) -> Value {
    import_with(source, fields, PriceConsent::default()).fields.into()
}

fn rewrite(text: &str) -> Result<String, String> {
    let sources = sources(&[MODELS_DEV]);
    let models = models(text);
    let rules = ImportRules { sources: &sources, now: NOW, update: true, consent: PriceConsent::default() };
    let imports: BTreeMap<_, _> =
        models.iter().map(|model| (model.name.as_str(), rules.import(model))).collect();
    edit::set_fields(&file(text), &imports).map_err(|error| error.to_string())
}

#[test]
fn a_tier_never_inherits_a_cheaper_rate_that_the_source_omits() {
    let price = json!({
        "input": "2.5", "cached_input": "0.25", "output": "10",
        "tiers": [{"above": 200_000, "input": "5", "cached_input": "0.5", "output": "15"}],
        "service_tiers": {"priority": {
            "input": "5", "cached_input": "0.5", "output": "20",
            "tiers": [{"above": 200_000, "input": "10", "cached_input": "1", "output": "30"}],
        }},
    });
    assert_eq!(
        imported(LITELLM, "name: big, provider: a"),
        json!({"context": 400_000, "output_cap": 9000, "price": price})
    );
}

#[test]
fn the_rate_of_long_cache_writes_is_imported() {
    let source = LITELLM.replace("input_cost_per_image_token", "cache_creation_input_token_cost_above_12hr");
    assert_eq!(imported(&source, "name: seeing, provider: a")["price"]["cache_write_1h"], "3");
}

#[test]
fn images_have_their_own_rate_and_regional_surcharges_raise_all() {
    assert_eq!(
        imported(LITELLM, "name: seeing, provider: a")["price"],
        json!({"input": "1", "image_input": "3", "output": "2"})
    );
    assert_eq!(
        imported(LITELLM, "name: seeing, provider: eu")["price"],
        json!({"input": "1.1", "image_input": "3.3", "output": "2.2"})
    );
}

#[test]
fn a_doubtful_price_is_not_imported_without_consent() {
    let all = PriceConsent { zero: true, partial: true };
    for (name, reason, can_be_confirmed) in [
        ("free", "--allow-zero", true),
        ("timed", "cannot express input_cost_per_second", true),
        ("half", "no output price", false),
        ("negative", "output_cost_per_token is not valid", false),
        ("foreign", "no source lists foreign", false),
    ] {
        let fields = format!("name: {name}, provider: a");
        let import = import_with(LITELLM, &fields, PriceConsent::default());
        assert!(import.fields.is_empty() && import.problem.as_ref().unwrap().contains(reason), "{import:?}");
        assert_eq!(
            import_with(LITELLM, &fields, all).fields.contains_key("price"),
            can_be_confirmed,
            "{name}"
        );
    }
}

#[test]
fn models_dev_gives_true_thresholds_and_no_output_cap_for_embeddings() {
    let tiers = json!([{"above": 272_000, "input": "2", "output": "3"}]);
    assert_eq!(imported(MODELS_DEV, "name: long, provider: a")["price"]["tiers"], tiers);
    assert_eq!(
        imported(MODELS_DEV, "name: embed-1, provider: a"),
        json!({"operations": ["embeddings"], "context": 8191, "price": {"input": "0.02"}})
    );
    assert_eq!(imported(MODELS_DEV, "name: big, provider: a, context: 4000")["output_cap"], 4000);
}

#[test]
fn genai_prices_gives_the_peak_rates_of_today_and_announced_versions() {
    let later = json!({"from": "2026-09-01T00:00:00Z", "input": "3", "output": "4",
        "tiers": [{"above": 1000, "input": "6", "output": "4"}]});
    assert_eq!(
        imported(GENAI, "name: dated-2, provider: a")["price"],
        json!([{"input": "2", "output": "2", "web_search": "0.01"}, later])
    );
}

#[test]
fn a_date_in_another_format_gives_no_price() {
    let import = import_with(
        &GENAI.replace("2026-01-01", "01/01/2027"),
        "name: dated, provider: a",
        PriceConsent::default(),
    );
    assert!(import.problem.unwrap().contains("start_date is not valid"));
}

#[test]
fn a_reasoning_rate_that_equals_the_output_rate_gets_a_tiers_discount() {
    let source = r#"{"m": {"litellm_provider": "openai", "input_cost_per_token": 2e-06, "output_cost_per_token": 4e-06,
        "output_cost_per_reasoning_token": 4e-06, "input_cost_per_token_flex": 1e-06, "output_cost_per_token_flex": 2e-06}}"#;
    let flex = json!({"input": "1", "output": "2", "reasoning": "2"});
    assert_eq!(imported(source, "name: m, provider: a")["price"]["service_tiers"]["flex"], flex);
}

#[test]
fn an_update_adds_a_version_and_keeps_the_rates_that_the_source_lacks() {
    let fields = "name: big, provider: a, price: {input: 1, audio_input: 40, output: 10}";
    assert_eq!(
        imported(MODELS_DEV, fields)["price"],
        json!([
            {"input": "1", "audio_input": "40", "output": "10"},
            {"from": NOW, "input": "3", "audio_input": "40", "output": "10"},
        ])
    );
}

#[test]
fn three_lines_become_a_model_that_applies_and_then_shows_no_drift() {
    let text = "models:\n  - name: poet # the best\n    provider: b\n# end\n";
    let edited = rewrite(text).unwrap();
    let origin = format!("  # imported on 2026-06-01 as anthropic/poet from {}", sources(&[MODELS_DEV])[0]);
    let fields = "    context: 200000\n    output_cap: 64000\n    \
                  price: {input: 5, output: 25, service_tiers: {fast: {input: 30, output: 150}}}";
    assert_eq!(
        edited,
        format!("models:\n{origin}\n  - name: poet # the best\n    provider: b\n{fields}\n# end\n")
    );
    assert_eq!(commands::validate::check_text(&format!("{PROVIDERS}{text}"), false).len(), 1);
    assert_eq!(commands::validate::check_text(&format!("{PROVIDERS}{edited}"), false), []);
    assert_eq!(check::compare(&models(&edited)[0], &sources(&[MODELS_DEV]), NOW), []);
}

#[test]
fn every_layout_is_edited_once_and_shared_anchors_are_refused() {
    for text in [
        "models: [{name: big, provider: 'a'}, {provider: b, name: poet, price: {input: 1, output: 1}}]",
        "\u{feff}models:\r\n- price:\r\n  - input: 1\r\n    output: 1\r\n  name: big\r\n  provider: a",
        "# é\n---\nmodels:\n  -\n    name: big\n    price: {\n      input: 1, output: 1\n    }\n    provider: a\n",
        "models:\n  - {name: x, provider: a, price: &p {input: 1, output: 1}}\n  - name: big\n    provider: a\n    price: *p\n",
        "{\"models\": [\n  {\n    \"name\": \"big\",\n    \"provider\": \"a\"\n  }\n]}",
    ] {
        let edited = rewrite(text).unwrap();
        assert!(edited.contains("400000"), "{edited}");
        assert_eq!(rewrite(&edited).unwrap(), edited);
    }
    let shared = "models:\n  - {name: big, provider: a, price: &p {input: 1, output: 1}}\n  - {name: x, provider: a, price: *p}";
    assert!(rewrite(shared).unwrap_err().contains("big: context: 400000"));
}

#[test]
fn a_check_reports_drift_default_tiers_and_differences_between_sources() {
    let text = "models:
  - {name: big, provider: a, output_cap: 9001, price: {input: 3, output: 10, cached_input: 0.25, tiers: [{above: 200000, input: 5, output: 16}]}}
  - {name: long, provider: a}
  - {name: poet, provider: b, price: {input: 5, output: 25}}
  - {name: unknown, provider: a}";
    let sources = sources(&[MODELS_DEV, LITELLM]);
    let findings =
        models(text).iter().flat_map(|model| check::compare(model, &sources, NOW)).collect::<Vec<_>>();
    let lines: Vec<_> =
        findings.iter().map(|one| format!("{} {}: {}", one.model, one.field, one.finding)).collect();
    let expected = [
        "big input: sources differ",
        "big output above 200000: too high",
        "big output_cap: too high",
        "long input: no price",
        "poet fast input: too low",
        "poet fast output: too low",
        "unknown price: not listed",
    ];
    assert_eq!(lines, expected);
    assert_eq!(findings[0].listed, [Some("3".to_owned()), Some("2.5".to_owned())]);
}

#[test]
fn an_update_refuses_any_implausible_rate_or_limit() {
    let refusal = |name: &str, more: &str, allows_large_changes| {
        let source = format!(
            r#"{{"{name}": {{"litellm_provider": "openai", "mode": "chat", "input_cost_per_token": 5e-6,
            "output_cost_per_token": 3e-5, {more}}}}}"#
        );
        let wildcard = models("models: [{name: 'a/*', provider: a}]");
        let updated = super::update::with_entries(wildcard, &sources(&[&source]), NOW, allows_large_changes);
        updated.err().map(|error| error.message().to_owned()).unwrap_or_default()
    };
    let off_peak = r#""off_peak_pricing": {"hours_utc": "16:30-00:30", "input_cost_per_token": 1e-9, "output_cost_per_token": 1e-5}"#;
    for name in ["gpt-5.5", "novel"] {
        for (more, field) in [
            (r#""input_cost_per_token_above_272k_tokens": 1e-11"#, "input above 272000 would"),
            (r#""output_cost_per_token_above_100k_tokens": 4.5e-8"#, "output above 100000 would"),
            (r#""output_cost_per_token_flex": 1.5e-8"#, "flex output would"),
            (r#""output_cost_per_reasoning_token": 3e-11"#, "reasoning would"),
            (r#""cache_creation_input_token_cost": 6.25"#, "cache_write would"),
            (r#""search_context_cost_per_query": {"high": 25}"#, "web_search would"),
            (off_peak, "input would"),
            (r#""max_output_tokens": 1"#, "output_cap would"),
        ] {
            let message = refusal(name, more, false);
            assert!(message.contains(field), "{name}, {more}: {message}");
            assert_eq!(refusal(name, more, true), "");
        }
        assert_eq!(
            refusal(
                name,
                r#""input_cost_per_token_above_272k_tokens": 2e-5, "max_output_tokens": 64000"#,
                false
            ),
            ""
        );
    }
    assert!(refusal("novel", r#""max_input_tokens": 128"#, false).contains("context would be 128"));
    assert!(refusal("gpt-5.5", r#""max_output_tokens": 4096"#, false).contains("from 128000 to 4096"));
}

#[test]
fn an_import_takes_nothing_from_an_implausible_entry() {
    let model = &models("models: [{name: big, provider: a}]")[0];
    let import = |source: &str| {
        let rules = ImportRules {
            sources: &sources(&[source]),
            now: NOW,
            update: true,
            consent: PriceConsent::default(),
        };
        let import = rules.import_plausible(model);
        (import.fields.is_empty(), import.problem.unwrap_or_default())
    };
    assert_eq!(import(LITELLM), (false, String::new()));
    assert_eq!(import(&LITELLM.replace("9000", "1")), (true, "output_cap would be 1".to_owned()));
    let problem = "output above 200000 would be $0.015, where the standard rate is $10".to_owned();
    assert_eq!(import(&LITELLM.replace("1.5e-05", "1.5e-08")), (true, problem));
}

#[test]
fn other_files_are_no_catalogue() {
    for text in ["", "{}", "[]", "<html>", "{\"a\": 1} {}", &LITELLM[..200], &"[".repeat(10_000)] {
        assert!(PriceSource::parse("a.json", text).unwrap_err().message().starts_with("a.json: not "));
    }
}

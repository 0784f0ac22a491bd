//! Conversions of small configurations and exports. Every result is validated.

use commands::exact_json::from_yaml;
use serde_json::{Value, json};

use super::report::{ESTIMATED, Grade, NOT_ENFORCED, ReportRow};
use super::{ImportOptions, InputFile, convert};
use crate::prices::source::sha256_hex;

const CONFIG: &str = "
model_list:
  - model_name: gpt
    litellm_params: {model: openai/gpt-x, api_key: os.environ/KEY_A, weight: 0.75, input_cost_per_token: 2.5e-06, output_cost_per_token: 1e-5}
    model_info: {access_groups: [fast, partial]}
  - model_name: gpt
    litellm_params: {model: azure/prod, litellm_credential_name: eu, weight: 0.25, novelty: canary-1}
    model_info: {access_groups: [fast]}
  - model_name: claude
    litellm_params: {model: claude-x, api_key: canary-2, extra_headers: {x-token: canary-3}}
  - model_name: local
    litellm_params: {model: hosted_vllm/qwen, api_base: 'http://10.0.0.1/api'}
  - model_name: '*-latest'
    litellm_params: {model: 'openai/*'}
credential_list:
  - {credential_name: eu, credential_values: {api_base: os.environ/BASE, api_key: os.environ/KEY_B, api_version: '2024-10-21'}}
router_settings:
  model_group_alias: {smart: gpt}
  fallbacks: [{gpt: [claude]}, {claude: [local, gpt]}]
  redis_password: canary-4
general_settings: {master_key: sk-canary-5-long-enough-for-a-key, custom_auth: a.b, 'api_key:canary-6': 1}
";

struct Imported {
    /// With numbers as strings.
    config: Value,
    text: String,
    rows: Vec<ReportRow>,
    secrets: Vec<String>,
}

impl Imported {
    fn named(&self, list: &str, name: &str) -> &Value {
        let mut all = self.config[list].as_array().into_iter().flatten();
        all.find(|one| one["name"] == name).unwrap_or(&Value::Null)
    }

    fn row(&self, field: &str) -> &ReportRow {
        self.rows.iter().find(|row| row.field == field).unwrap_or_else(|| panic!("{field}: {:#?}", self.rows))
    }
}

fn try_import(texts: &[&str], waived: &[&str]) -> Result<Imported, String> {
    let inputs: Result<Vec<_>, _> = texts.iter().map(|text| InputFile::parse("input", text)).collect();
    let inputs = inputs.map_err(|error| error.to_string())?;
    let options = ImportOptions {
        prices: &[],
        region: "local",
        new_key: "sk-new",
        waived: &waived.iter().map(|name| (*name).to_owned()).collect::<Vec<_>>(),
        now: "2026-06-01T12:00:00Z",
        secrets_dir: "out.secrets",
        variable: &|name| (name == "BASE").then(|| "https://acme.openai.azure.com/".to_owned()),
    };
    let (output, rows) = convert(&inputs, options).map_err(|error| error.to_string())?;
    let text = output.to_yaml(&[]);
    assert_eq!(commands::validate::check_text(&text, false), [], "{text}");
    let config = from_yaml(&settings::yaml(&text).map_err(|error| error.message)?);
    Ok(Imported { config, text, rows, secrets: output.secrets.into_values().collect() })
}

fn import(texts: &[&str]) -> Imported {
    try_import(texts, &[]).unwrap()
}

fn key(alias: &str, fields: &Value) -> Value {
    let mut key =
        json!({"token": sha256_hex(alias), "key_alias": alias, "blocked": null, "models": [], "spend": 0.0});
    key.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
    key
}

#[test]
fn deployments_become_weighted_groups_behind_routes_with_their_fallbacks() {
    let imported = import(&[CONFIG]);
    let weights = json!([{"model": "gpt@1", "weight": "3"}, {"model": "gpt@2", "weight": "1"}]);
    assert_eq!(imported.named("groups", "gpt@pool1")["models"], weights);
    assert_eq!(imported.named("routes", "gpt")["targets"], json!(["gpt@pool1", "claude@1", "local"]));
    assert_eq!(imported.named("routes", "smart")["targets"], json!(["gpt@pool1"]));
    assert_eq!(imported.named("models", "gpt@1")["price"], json!({"input": "2.5", "output": "10"}));
    let path = "/openai/deployments/{{model}}/chat/completions?api-version=2024-10-21";
    assert_eq!(imported.named("models", "gpt@2")["request"], json!({"chat_path": path}));
    assert_eq!(imported.named("providers", "azure")["base_url"], "https://acme.openai.azure.com");
    assert_eq!(imported.named("providers", "azure")["credential"], json!({"env": "KEY_B"}));
    assert_eq!(imported.named("models", "local")["request"], json!({"chat_path": "/chat/completions"}));
}

#[test]
fn unknown_fields_and_lost_restrictions_are_reported_and_secrets_are_not() {
    let imported = import(&[CONFIG]);
    let novelty = imported.row("model_list[1].litellm_params.novelty");
    assert_eq!((novelty.grade, novelty.line), (Grade::Unsupported, Some(7)));
    assert_eq!(imported.row("model_list[0].litellm_params.api_key").grade, Grade::Exact);
    assert!(imported.row("model_list[4]").note.contains("wildcards"));
    assert!(imported.row("general_settings.custom_auth").note.starts_with(NOT_ENFORCED));
    assert!(!format!("{:?}{}", imported.rows, imported.text).contains("canary"));
    assert_eq!(imported.secrets, ["canary-2"]);
    let hash = format!("sha256:{}", sha256_hex("sk-canary-5-long-enough-for-a-key"));
    assert_eq!(imported.named("keys", "master")["hash"], hash);
}

#[test]
fn every_converted_service_gives_a_valid_model() {
    let params = [
        "model: bedrock/converse/m, aws_region_name: eu-west-1",
        "model: bedrock/m, aws_region_name: r, aws_access_key_id: os.environ/A, aws_secret_access_key: os.environ/B",
        "model: bedrock/m, aws_region_name: r, api_key: k",
        "model: vertex_ai/claude-x, vertex_project: p, vertex_location: global",
        "model: vertex_ai/gemini-x, vertex_project: p, vertex_location: us-east5",
        "model: gemini/gemini-embedding, api_base: 'http://h/g'",
        "model: ollama_chat/m, timeout: 0.5, stream_timeout: 9",
        "model: cohere/rerank-x",
        "model: azure/whisper, api_base: 'https://h/openai/'",
        "model: azure/m, api_base: 'https://h', api_version: v1",
        "model: deepinfra/a/m, max_parallel_requests: 3",
        "model: text-completion-openai/m, organization: org-1",
        "model: azure/gpt-4o-transcribe, api_base: 'https://h', input_cost_per_token: 1e-6",
        "model: azure/responses/m, api_base: 'https://h/openai/deployments/d', tenant_id: t, client_id: a, client_secret: b",
        "model: azure_ai/m, api_base: 'https://h.services.ai.azure.com'",
        "model: nvidia_nim/meta/m",
        "model: github/m",
        "model: cloudflare/@cf/m, account_id: a",
        "model: novel/m, api_base: 'https://h/v1'",
        "model: mistral/m, max_tokens: 100",
    ];
    let entry = |(at, params)| format!("  - {{model_name: m{at}, litellm_params: {{{params}}}}}\n");
    let imported =
        import(&[&format!("model_list:\n{}", params.iter().enumerate().map(entry).collect::<String>())]);
    assert_eq!(imported.config["models"].as_array().unwrap().len(), params.len(), "{:#?}", imported.rows);
    assert_eq!(imported.named("providers", "bedrock-2")["credential"], "${A}:${B}");
}

#[test]
fn a_key_that_does_not_work_or_would_lose_a_restriction_is_left_out() {
    let teams = json!([{"team_id": "stopped", "blocked": true}, {"team_id": "narrow", "models": ["local"]}]);
    for (fields, waiver) in [
        (json!({"blocked": true}), None),
        (json!({"blocked": "maybe"}), None),
        (json!({"expires": "2026-06-01T13:00:00+02:00"}), None),
        (json!({"expires": "soon"}), None),
        (json!({"rpm_limit": 0}), None),
        (json!({"max_budget": "1,5"}), None),
        (json!({"models": ["absent"]}), None),
        (json!({"models": ["partial"]}), None),
        (json!({"models": "gpt"}), None),
        (json!({"token": "sk-...abcd"}), None),
        (json!({"team_id": "stopped"}), None),
        (json!({"team_id": "narrow", "models": ["gpt"]}), None),
        (json!({"team_id": "litellm-dashboard"}), None),
        (json!({"allowed_ips": ["nowhere"]}), Some("allowed_ips")),
        (json!({"metadata": {"guardrails": ["absent"]}}), Some("guardrails")),
        (json!({"team_id": "absent"}), Some("team_id")),
        (json!({"budget_id": "absent"}), Some("budget_id")),
        (json!({"allowed_routes": ["management_routes"]}), Some("allowed_routes")),
        (json!({"metadata": {"model_rpm_limit": {"gpt": 1}}}), Some("model_rpm_limit")),
        (json!({"new_restriction": 1}), Some("new_restriction")),
    ] {
        let texts = [CONFIG, &json!({"keys": [key("k", &fields)]}).to_string(), &teams.to_string()];
        let imported = import(&texts);
        assert!(
            imported.named("keys", "k").is_null() && imported.row("keys[0]").note.contains("left out"),
            "{fields}"
        );
        let waived = try_import(&texts, &[waiver.unwrap_or("expires"), "blocked"]).unwrap();
        assert_eq!(waived.named("keys", "k").is_null(), waiver.is_none(), "{fields}");
    }
    let copies = json!([key("k", &json!({"key_name": "x"})), key("k", &json!({"blocked": true}))]);
    assert!(import(&[CONFIG, &copies.to_string()]).named("keys", "k").is_null());
}

#[test]
fn teams_members_users_and_budgets_keep_their_terms() {
    let keys = json!({"total_count": 4, "keys": [
        key("ci runner", &json!({"team_id": "t", "user_id": "ann", "models": ["all-team-models"], "max_budget": 10, "spend": 2.5})),
        key("tier", &json!({"budget_id": "b", "rpm_limit": 7, "models": ["cl*"]})),
        key("own", &json!({"user_id": "bob"})),
    ]});
    let teams = json!([{"team_id": "t", "team_alias": "Search", "models": ["fast"], "max_budget": 100, "budget_duration": "30d",
        "spend": 40, "team_memberships": [{"user_id": "ann", "team_id": "t", "budget_id": "b"}]}]);
    let budgets = json!([{"budget_id": "b", "max_budget": 5, "budget_duration": "2d", "rpm_limit": 60}]);
    let users = json!({"users": [{"user_id": "bob", "user_role": "internal_user", "models": ["local"]}]});
    let texts = [keys, teams, budgets, users].map(|export| export.to_string());
    let imported = import(&[CONFIG, &texts[0], &texts[1], &texts[2], &texts[3]]);
    let hash = format!("sha256:{}", sha256_hex("ci runner"));
    let expected = json!({"name": "ci-runner", "display_name": "ci runner", "tenant": "Search", "app": "ann", "hash": hash, "models": ["gpt", "smart"]});
    assert_eq!(*imported.named("keys", "ci-runner"), expected);
    assert_eq!(imported.named("keys", "tier")["limits"], json!({"requests_per_min": "7"}));
    assert_eq!(imported.named("keys", "tier")["models"], json!(["claude"]));
    assert_eq!(imported.named("keys", "own")["models"], json!(["local"]));
    for (name, window, limit) in [
        ("key-ci-runner", "total", "7.5"),
        ("tenant-Search", "month", "100"),
        ("app-ann", "rolling 172800s", "5"),
        ("key-tier", "rolling 172800s", "5"),
    ] {
        let budget = imported.named("budgets", name);
        assert_eq!([&budget["window"], &budget["limit"]], [window, limit], "{name}");
    }
    assert!(imported.row("[0].spend").note.contains("correct tenant-Search --charge 40"));
    assert_eq!(imported.row("total_count").grade, Grade::Manual);
}

#[test]
fn database_rows_are_read_from_csv() {
    let [a, b] = ["a", "b"].map(sha256_hex);
    let csv = format!(
        "token,key_alias,models,blocked,metadata,max_budget,spend\n{a},a,\"{{local,claude}}\",f,{{}},1,3\n{b},b,{{}},t,{{}},,0\n"
    );
    let imported = import(&[CONFIG, &csv]);
    assert_eq!(imported.named("keys", "a")["models"], json!(["claude", "local"]));
    assert_eq!(imported.named("budgets", "key-a")["limit"], "0");
    assert!(imported.named("keys", "b").is_null());
}

#[test]
fn files_that_hide_restrictions_or_are_something_else_are_errors() {
    let hashes = json!({"keys": [sha256_hex("a")]}).to_string();
    for (text, message) in [
        (hashes.as_str(), "return_full_object"),
        ("token,blocked\nabc\n", "row 1 has 1 cells"),
        ("[{\"team_id\": \"t\"}, {\"team_id\": \"t\", \"blocked\": true}]", "the same team_id"),
        ("models: []", "is neither"),
        ("{\"keys\": [", "not valid JSON"),
        (" ", "empty"),
    ] {
        assert!(try_import(&[text], &[]).is_err_and(|error| error.contains(message)), "{text}");
    }
}

#[test]
fn wildcards_become_patterns_and_open_no_other_name_to_a_key() {
    let config = "
model_list:
  - {model_name: 'openai/*', litellm_params: {model: 'openai/*', api_key: os.environ/A}}
  - {model_name: 'openai/*', litellm_params: {model: 'openai/*', api_key: os.environ/B}}
  - {model_name: 'claude-*', litellm_params: {model: anthropic/claude-x}}
  - model_name: '*'
    litellm_params: {model: 'hosted_vllm/org/*', api_base: 'http://h/v1', input_cost_per_token: 1e-6, output_cost_per_token: 2e-6}
    model_info: {access_groups: [own]}
  - {model_name: fixed, litellm_params: {model: 'openai/*'}}
router_settings: {fallbacks: [{'openai/*': ['claude-*']}]}
";
    let keys = json!({"keys": [
        key("some", &json!({"team_id": "t", "models": ["openai/o3", "openai/gpt-*", "claude-*"]})),
        key("group", &json!({"models": ["own"]})),
    ]});
    let imported =
        import(&[config, &keys.to_string(), &json!([{"team_id": "t", "models": ["openai/*"]}]).to_string()]);
    assert_eq!(imported.named("groups", "openai/*")["models"][1]["model"], "openai/@2/*");
    let hosted = imported.named("models", "openai/@1/*");
    let own = imported.named("models", "*");
    assert_eq!((&hosted["upstream_model"], &hosted["price"]), (&json!("*"), &Value::Null));
    assert_eq!((&own["upstream_model"], &own["flat_price"]), (&json!("org/*"), &json!(true)));
    assert_eq!(imported.named("routes", "claude-*")["targets"], json!(["claude-@1"]));
    assert!(imported.row("model_list[0]").note.contains("the catalogue prices"));
    assert!(imported.row("model_list[4]").note.contains("more wildcards"));
    assert_eq!(imported.named("keys", "some")["models"], json!(["openai/gpt-*", "openai/o3"]));
    assert!(imported.named("keys", "group").is_null(), "`*` would allow every name");
}

#[test]
fn affinity_checks_are_graded_one_by_one_and_outweigh_the_strategy() {
    let with = |settings: &str| {
        import(&[&CONFIG.replace(
            "router_settings:",
            &format!("router_settings:\n  routing_strategy: least-busy\n  {settings}"),
        )])
    };
    let imported = with(
        "optional_pre_call_checks: [prompt_caching, encrypted_content_affinity, deployment_affinity, new]",
    );
    let grades =
        [0, 1, 2, 3].map(|at| imported.row(&format!("router_settings.optional_pre_call_checks[{at}]")).grade);
    assert_eq!(grades, [Grade::Exact, Grade::Exact, Grade::Approximate, Grade::Unsupported]);
    for imported in [imported, with("model_group_affinity_config: {gpt: [session_affinity]}")] {
        assert_eq!(imported.config["groups"][0]["score"], json!({"queue": "1", "affinity": "1"}));
    }
    assert_eq!(with("").config["groups"][0]["score"], json!({"queue": "1"}));
}

#[test]
fn only_own_servers_are_free_and_a_deployment_that_cannot_convert_is_left_out_alone() {
    let imported = import(&["
model_list:
  - {model_name: known, litellm_params: {model: gpt-4o, reasoning_effort: high, temperature: 9}}
  - {model_name: My Llama, litellm_params: {model: ollama/llama3, num_ctx: 8192}}
  - {model_name: vllm, litellm_params: {model: openai/qwen, api_base: 'http://vllm:8000/v1'}}
  - {model_name: hosted, litellm_params: {model: openai/novel, api_base: 'https://api.example.com/v1'}}
  - {model_name: proxied, litellm_params: {model: openai/claude-haiku-4-5, api_base: 'http://proxy/v1'}}
  - {model_name: a, litellm_params: {model: anthropic/a}, model_info: {mode: embedding}}
  - {model_name: b, litellm_params: {model: anthropic/b}, model_info: {mode: embedding}}
"]);
    let model = |name| imported.named("models", name);
    assert_eq!(model("known")["default_parameters"], json!({"reasoning_effort": "high"}));
    assert_eq!(model("My+Llama")["default_parameters"], json!({"options": {"num_ctx": "8192"}}));
    assert!(model("known")["price"].is_null() && model("vllm")["catalogue"] == "self-hosted");
    assert_eq!([&model("hosted")["price"]["output"], &model("proxied")["price"]["output"]], ["25", "5"]);
    assert!(imported.row("model_list[3]").note.starts_with(ESTIMATED));
    assert_eq!(imported.named("keys", "first")["hash"], format!("sha256:{}", sha256_hex("sk-new")));
    let report = super::summary_lines(&imported.rows, false);
    assert!(
        report[0].starts_with("manual") && report.contains(&"  a, b (input:8)".to_owned()),
        "{report:#?}"
    );
}

#[test]
fn caches_logs_guardrails_budgets_and_the_fields_of_keys_are_converted() {
    let config = "
model_list: [{model_name: m, litellm_params: {model: gpt-4o, max_budget: 3, budget_duration: 1d}}]
litellm_settings: {cache: true, cache_params: {ttl: 600}, max_end_user_budget: 2, max_budget: 50, budget_duration: 30d}
general_settings: {store_prompts_in_spend_logs: true, allowed_ips: [10.0.0.2]}
router_settings: {provider_budget_config: {openai: {budget_limit: 9, time_period: 1d}}}
mcp_servers: {wiki: {url: 'https://wiki.example/mcp', allowed_tools: [read]}}
guardrails:
  - guardrail_name: pii
    litellm_params: {guardrail: presidio, mode: pre_call, default_on: true, presidio_analyzer_api_base: 'http://p:3000'}
  - {guardrail_name: mod, litellm_params: {guardrail: openai_moderation, mode: during_call}}
  - guardrail_name: words
    litellm_params: {guardrail: litellm_content_filter, blocked_words: [{keyword: x}], patterns: [{pattern_name: us_ssn}]}
";
    let fields = json!({"key_id": "1", "colour": "red", "expires": "2027-01-01 02:00:00+02", "allowed_ips": ["10.0.0.0/8"],
        "metadata": {"guardrails": ["words"]}, "max_budget": 10, "soft_budget": 8});
    let stored = json!({"data": [{"model_name": "db", "litellm_params": {"model": "openai/x", "api_base": "https://a.example/v1"},
        "model_info": {"db_model": true, "input_cost_per_token": 0, "output_cost_per_token": 0}}]});
    let imported = import(&[config, &json!([key("Zoë", &fields)]).to_string()]);
    assert!(imported.rows.iter().all(|row| row.grade != Grade::Manual), "{:#?}", imported.rows);
    let tenant = imported.named("tenants", "default");
    let key = imported.named("keys", "zoe");
    assert_eq!(imported.named("routes", "m")["cache"], json!({"ttl_s": "600"}));
    let of_tenant = json!([
        tenant["guardrails"],
        tenant["allowed_ips"],
        tenant["content_log"]["regions"],
        tenant["mcp"]["tools"]
    ]);
    assert_eq!(of_tenant, json!([["pii"], ["10.0.0.2"], ["local"], ["wiki/read"]]));
    let of_key = json!([key["display_name"], key["expires"], key["allowed_ips"], key["guardrails"]]);
    assert_eq!(of_key, json!(["Zoë", "2027-01-01T00:00:00Z", ["10.0.0.0/8"], ["words"]]));
    let limits = ["model-m", "users-default", "proxy", "all-openai"]
        .map(|name| &imported.named("budgets", name)["limit"]);
    assert_eq!(limits, ["3", "2", "50", "9"]);
    let exported = import(&[&stored.to_string()]);
    assert_eq!(exported.named("models", "db")["price"]["input"], "5");
    assert_eq!(exported.named("providers", "openai")["credential"], json!({"env": "API_KEY_A_EXAMPLE"}));
}

#[test]
fn a_budget_of_the_whole_proxy_binds_the_mesh_and_a_services_is_divided_among_its_providers() {
    let config = "
model_list:
  - {model_name: a, litellm_params: {model: gpt-4o, api_key: os.environ/A, api_base: 'https://a.example/v1'}}
  - {model_name: b, litellm_params: {model: gpt-4o, api_key: os.environ/B, api_base: 'https://b.example/v1'}}
litellm_settings: {max_budget: 100, budget_duration: 30d}
router_settings: {provider_budget_config: {openai: {budget_limit: 9, time_period: 1d}}}
";
    let keys =
        json!([key("a", &json!({"team_id": "a"})), key("b", &json!({"team_id": "b"})), key("c", &json!({}))]);
    let teams = json!([{"team_id": "a", "team_alias": "a"}, {"team_id": "b", "team_alias": "b"}]);
    let imported = import(&[config, &keys.to_string(), &teams.to_string()]);
    let limits = |scope: &str| -> Vec<_> {
        let budgets = imported.config["budgets"].as_array().unwrap().iter();
        budgets.filter(|one| !one[scope].is_null()).map(|one| one["limit"].as_str().unwrap()).collect()
    };
    assert_eq!(["mesh", "tenant", "provider"].map(limits), [vec!["100"], vec![], vec!["4.5"; 2]]);
    assert!(imported.rows.iter().any(|row| row.note.contains("$4.5 for each of 2 providers")));
}

#[test]
fn templates_are_filled_and_a_masked_credential_becomes_a_variable() {
    let config = "model_list: [{model_name: m, litellm_params: {model: 'openai/${M:-x}', litellm_credential_name: a-b}}]";
    let values = json!({"api_key": "sk****yz", "api_base": "http://gpu/v1"});
    let export = json!({"credentials": [{"credential_name": "a-b", "credential_values": values}]});
    let imported = import(&[config, &export.to_string()]);
    assert_eq!(imported.named("models", "m")["upstream_model"], "x");
    assert_eq!(imported.named("providers", "openai")["credential"], json!({"env": "API_KEY_A_B"}));
}

#[test]
fn a_key_keeps_the_guardrails_of_both_of_its_lists() {
    let config = "
model_list: [{model_name: m, litellm_params: {model: gpt-4o}}]
guardrails:
  - {guardrail_name: v, litellm_params: {guardrail: litellm_content_filter, blocked_words: [{keyword: x}]}}
  - {guardrail_name: w, litellm_params: {guardrail: litellm_content_filter, blocked_words: [{keyword: z}]}}
";
    let fields = json!({"guardrails": ["w"], "metadata": {"guardrails": ["v"]}});
    let imported = import(&[config, &json!([key("k", &fields)]).to_string()]);
    assert_eq!(imported.named("keys", "k")["guardrails"].as_array().unwrap().len(), 2, "{}", imported.text);
}

#[test]
fn a_hosted_model_at_a_private_address_is_not_on_an_own_server() {
    for (prefix, model, is_own) in [
        ("openai", "deepseek-chat", false),
        ("openai", "qwen-plus", false),
        ("hosted_vllm", "gpt-4o", false),
        ("ollama_chat", "gpt-oss:120b-cloud", false),
        ("ollama_chat", "gpt-oss:120b", true),
        ("ollama", "deepseek-r1", true),
    ] {
        assert_eq!(super::prefixes::is_own_server(prefix, "10.0.0.1", model), is_own, "{prefix}/{model}");
    }
}

#[test]
fn secrets_stay_in_vault_if_its_login_is_known() {
    let config = "
model_list: [{model_name: m, litellm_params: {model: gpt-4o, api_key: os.environ/KEY_A}}]
general_settings: {key_management_system: hashicorp_vault}
";
    assert_eq!(import(&[config]).row("general_settings.key_management_system").grade, Grade::Manual);
    let login = "environment_variables: {HCP_VAULT_ADDR: 'https://v.example', HCP_VAULT_TOKEN: canary}";
    let imported = import(&[&format!("{config}{login}")]);
    assert_eq!(imported.named("providers", "openai")["credential"], json!({"vault": "secret/KEY_A#key"}));
    assert!(imported.secrets[0].contains("url = \"https://v.example\""), "{:?}", imported.secrets);
    assert!(imported.rows.iter().all(|row| row.grade != Grade::Manual), "{:#?}", imported.rows);
}

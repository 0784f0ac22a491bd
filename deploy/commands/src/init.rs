//! `portolan config init`: writes a commented starter file that `portolan serve` accepts as it is.
//!
//! The file holds no secret. The new client key is printed once, and only its hash is written.

use std::path::Path;

use crate::admin::objects::providers::DetectedProvider;
use crate::args::{DEFAULT_FILE, Init};
use crate::failure::CliResult;
use crate::{files, names, out, pki, process};

/// The model of the example request if the environment has no provider's key.
const FALLBACK_MODEL: &str = "gpt-5-mini";

pub fn run(arguments: &Init) -> CliResult {
    process::block_on(async {
        let key = format!("sk-portolan-{}", pki::random_hex(&crate::environment::node_host()));
        let providers = DetectedProvider::all();
        let model = providers.iter().find_map(|provider| provider.service.example.as_deref());
        let starter = include_str!("init/starter.yaml.in").replace("@HASH@", &names::sha256_hex(&key));
        files::create(&arguments.file, &starter.replace("@UPSTREAM@", &upstream(&providers)))?;
        if arguments.json {
            out::json(&serde_json::json!({"file": arguments.file, "key": key, "model": model}));
        } else {
            out::line(next_steps(&arguments.file, &key, &providers, model.unwrap_or(FALLBACK_MODEL)));
        }
        Ok(())
    })
}

/// The providers and their models. Without any, it is an example in comments.
fn upstream(detected: &[DetectedProvider]) -> String {
    let entries = |name: &str, variable: &str, base_url: Option<&str>| {
        let url = base_url.map(|url| format!(", base_url: {}", serde_json::json!(url))).unwrap_or_default();
        (
            format!("\n  - {{name: {name}, preset: {name}, credential: {{env: {variable}}}{url}}}"),
            format!("\n  - {{name: \"{name}/*\", provider: {name}, short_names: true}}"),
        )
    };
    let (providers, models): (String, String) = match detected {
        [] => entries("openai", "OPENAI_API_KEY", None),
        all => all.iter().map(|one| entries(one.preset(), one.key_variable, one.base_url.as_deref())).unzip(),
    };
    let text = format!("providers:{providers}\nmodels:{models}");
    if detected.is_empty() { format!("# {}", text.replace('\n', "\n# ")) } else { text }
}

fn next_steps(path: &Path, key: &str, providers: &[DetectedProvider], model: &str) -> String {
    let variables: Vec<_> = providers.iter().map(|provider| provider.key_variable).collect();
    let first = match variables.is_empty() {
        true => "Enable a provider and a model in it. Then start the gateway".to_owned(),
        false => format!("It uses the provider key in {}. Start the gateway", variables.join(" and ")),
    };
    let file = out::shell_quote(path);
    let option = if file == DEFAULT_FILE { String::new() } else { format!(" -f {file}") };
    format!(
        "Wrote {file}. Its client key is shown only now:\n\n  {key}\n\n{first}, and send a request:\n\n  \
         portolan serve{option}\n  {}",
        example_request("http://127.0.0.1:8080", key, model)
    )
}

/// A request to paste into a shell.
pub fn example_request(url: &str, key: &str, model: &str) -> String {
    format!(
        "curl {url}/v1/chat/completions -H \"authorization: Bearer {key}\" \\\n    \
         -H 'content-type: application/json' -d '{{\"model\": \"{model}\", \"messages\": [{{\"role\": \"user\", \"content\": \"Hello\"}}]}}'"
    )
}

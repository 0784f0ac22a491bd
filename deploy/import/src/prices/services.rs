//! Recognizes a hosted service by its URL or its name, and gives each catalogue's name for it.

/// The end of a service's host name, and its names in models.dev, genai-prices and `LiteLLM`.
const SERVICES: [(&str, [&str; 3]); 24] = [
    ("api.openai.com", ["openai", "openai", "openai"]),
    ("api.anthropic.com", ["anthropic", "anthropic", "anthropic"]),
    ("generativelanguage.googleapis.com", ["google", "google", "gemini"]),
    ("aiplatform.googleapis.com", ["google-vertex", "google", "vertex_ai"]),
    ("aiplatform.googleapis.com", ["google-vertex-anthropic", "google", "vertex_ai"]),
    (".openai.azure.com", ["azure", "azure", "azure"]),
    (".cognitiveservices.azure.com", ["azure-cognitive-services", "azure", "azure"]),
    (".amazonaws.com", ["amazon-bedrock", "aws", "bedrock"]),
    ("api.deepseek.com", ["deepseek", "deepseek", "deepseek"]),
    ("dashscope-intl.aliyuncs.com", ["alibaba", "", "dashscope"]),
    ("dashscope.aliyuncs.com", ["alibaba-cn", "", ""]),
    ("api.moonshot.ai", ["moonshotai", "moonshotai", "moonshot"]),
    ("api.together.ai", ["togetherai", "together", "together_ai"]),
    ("api.together.xyz", ["togetherai", "together", "together_ai"]),
    ("api.fireworks.ai", ["fireworks-ai", "fireworks", "fireworks_ai"]),
    ("api.cohere.com", ["cohere", "cohere", "cohere"]),
    ("api.groq.com", ["groq", "groq", "groq"]),
    ("openrouter.ai", ["openrouter", "openrouter", "openrouter"]),
    ("api.mistral.ai", ["mistral", "mistral", "mistral"]),
    ("open.bigmodel.cn", ["zhipuai", "zhipuai", ""]),
    ("api.x.ai", ["xai", "x-ai", "xai"]),
    ("api.cerebras.ai", ["cerebras", "cerebras", "cerebras"]),
    ("api.deepinfra.com", ["deepinfra", "", "deepinfra"]),
    ("api.perplexity.ai", ["perplexity", "perplexity", "perplexity"]),
];

/// A model as the catalogues may know it.
#[derive(Clone, Debug, Default)]
pub(crate) struct ModelQuery {
    /// The services to try in order, each with its name in models.dev, genai-prices and `LiteLLM`.
    pub(super) services: Vec<[String; 3]>,
    pub(super) model: String,
    /// The field of `LiteLLM`'s cost map with the surcharge of a regional endpoint.
    pub(super) surcharge: Option<&'static str>,
}

impl ModelQuery {
    /// A known host decides. Otherwise, as behind a proxy, `names` are tried.
    pub(crate) fn new(base_url: &str, names: &[&str], model: &str) -> Self {
        let host = host(base_url);
        let by_host = SERVICES.iter().filter(|(end, _names)| host.ends_with(end));
        let services: Vec<_> = by_host.map(|(_end, names)| names.map(str::to_owned)).collect();
        let query = Self { services, model: model.to_owned(), surcharge: surcharge(&host) };
        if query.services.is_empty() { query.with_names(names, model) } else { query }
    }

    /// The same endpoint, with the entry `model` of the services `names`.
    pub(crate) fn with_names(self, names: &[&str], model: &str) -> Self {
        let of_name = |name: &&str| {
            let known = SERVICES.iter().filter(|(_end, names)| names.contains(name));
            let known: Vec<_> = known.map(|(_end, names)| names.map(str::to_owned)).collect();
            known.into_iter().chain([[*name; 3].map(str::to_owned)])
        };
        Self { services: names.iter().flat_map(of_name).collect(), model: model.to_owned(), ..self }
    }
}

/// The host in lower case; empty if the URL is invalid.
pub fn host(url: &str) -> String {
    url.parse::<egress::Origin>().map(|origin| origin.host().to_ascii_lowercase()).unwrap_or_default()
}

fn surcharge(host: &str) -> Option<&'static str> {
    match host {
        "eu.api.openai.com" => Some("regional_processing_uplift_multiplier_eu"),
        "us.api.openai.com" => Some("regional_processing_uplift_multiplier_us"),
        _ if host.ends_with("-aiplatform.googleapis.com") || host.ends_with(".rep.googleapis.com") => {
            Some("regional_endpoint_uplift_multiplier")
        }
        _global => None,
    }
}

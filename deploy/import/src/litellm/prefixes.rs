//! The providers that `LiteLLM` names by a prefix, and the recognition of one's own servers.

use central_core::model_facts;

/// Hosted services with `OpenAI`'s API: the prefixes, the default `api_base`, and the variables of the key where they are
/// not `PREFIX_API_KEY`.
const HOSTED: &str = "
openai,text-completion-openai https://api.openai.com/v1 OPENAI_API_KEY
ai21,ai21_chat https://api.ai21.com/studio/v1 AI21_API_KEY
aihubmix https://aihubmix.com/v1
aiml https://api.aimlapi.com/v1
baseten https://inference.baseten.co/v1
cerebras https://api.cerebras.ai/v1
chutes https://llm.chutes.ai/v1
codestral https://codestral.mistral.ai/v1
dashscope https://dashscope.aliyuncs.com/compatible-mode/v1
deepinfra https://api.deepinfra.com/v1/openai
deepseek https://api.deepseek.com/v1
featherless_ai https://api.featherless.ai/v1
fireworks_ai https://api.fireworks.ai/inference/v1 FIREWORKS_AI_API_KEY FIREWORKS_API_KEY
friendliai https://api.friendli.ai/serverless/v1 FRIENDLIAI_API_KEY FRIENDLI_TOKEN
github https://models.inference.ai.azure.com
groq https://api.groq.com/openai/v1
huggingface https://router.huggingface.co/v1 HF_TOKEN HUGGINGFACE_API_KEY
hyperbolic https://api.hyperbolic.xyz/v1
jina_ai https://api.jina.ai/v1 JINA_AI_API_KEY JINA_API_KEY
lambda_ai https://api.lambda.ai/v1 LAMBDA_API_KEY
meta https://api.meta.ai/v1
meta_llama https://api.llama.com/compat/v1 LLAMA_API_KEY
minimax https://api.minimax.io/v1
mistral https://api.mistral.ai/v1
moonshot https://api.moonshot.ai/v1
nano-gpt https://nano-gpt.com/api/v1 NANOGPT_API_KEY
nebius https://api.studio.nebius.ai/v1
novita https://api.novita.ai/v3/openai
nscale https://inference.api.nscale.com/v1
nvidia_nim https://integrate.api.nvidia.com/v1
openrouter https://openrouter.ai/api/v1
ovhcloud https://oai.endpoints.kepler.ai.cloud.ovh.net/v1
parasail https://api.parasail.io/v1
perplexity https://api.perplexity.ai PERPLEXITY_API_KEY PERPLEXITYAI_API_KEY
poe https://api.poe.com/v1
publicai https://api.publicai.co/v1
sambanova https://api.sambanova.ai/v1
scaleway https://api.scaleway.ai/v1 SCW_SECRET_KEY
synthetic https://api.synthetic.new/openai/v1
together_ai https://api.together.ai/v1 TOGETHERAI_API_KEY TOGETHER_API_KEY
veniceai https://api.venice.ai/api/v1 VENICE_AI_API_KEY
vercel_ai_gateway https://ai-gateway.vercel.sh/v1
volcengine https://ark.cn-beijing.volces.com/api/v3 VOLCENGINE_API_KEY ARK_API_KEY
voyage https://api.voyageai.com/v1
wandb https://api.inference.wandb.ai/v1
xai https://api.x.ai/v1
xiaomi_mimo https://api.xiaomimimo.com/v1
zai https://api.z.ai/api/paas/v4
zhipu,zhipuai https://open.bigmodel.cn/api/paas/v4 ZHIPUAI_API_KEY";

/// The prefixes of programs that one runs oneself.
const OWN: &str = "ollama ollama_chat hosted_vllm vllm lm_studio llamafile infinity xinference lemonade docker_model_runner";

/// The prefixes that stand for any compatible server.
const GENERIC: &str = "openai text-completion-openai openai_like custom_openai";

/// The prefixes with an API or a sign-in of their own.
const INCOMPATIBLE: &str = "sagemaker sagemaker_chat watsonx replicate triton oci snowflake deepgram elevenlabs fal_ai \
    stability github_copilot chatgpt gigachat auto_router sap";

/// The starts of the names of `OpenAI`'s models.
const OPENAI_MODELS: &str =
    "gpt- chatgpt- o1 o3 o4 text-embedding-3 text-embedding-ada ft:gpt dall-e whisper-1 tts- omni-moderation";

/// Whether `name` is one of the words of `list`.
pub(super) fn is_among(name: &str, list: &str) -> bool {
    list.split(' ').any(|word| word == name)
}

pub(super) fn is_compatible(prefix: &str) -> bool {
    !is_among(prefix, INCOMPATIBLE)
        && prefix.parse::<base::Name>().is_ok()
        && settings::redact(prefix) == prefix
}

/// The start of the names of the environment variables that belong to a prefix or a host.
pub(super) fn variable_stem(name: &str) -> String {
    name.replace(|c: char| !c.is_ascii_alphanumeric(), "_").to_ascii_uppercase()
}

/// The default `api_base` of a prefix, which is empty if it has none, and the variables of its key.
pub(super) fn defaults(prefix: &str) -> (&'static str, Vec<String>) {
    let rows = HOSTED.lines().filter_map(|row| row.split_once(' '));
    let mut words =
        rows.filter(|row| row.0.split(',').any(|one| one == prefix)).flat_map(|row| row.1.split(' '));
    let url = words.next().unwrap_or_default();
    (url, words.map(str::to_owned).chain([format!("{}_API_KEY", variable_stem(prefix))]).collect())
}

/// The prefix that `LiteLLM` assumes for a model without one.
pub(super) fn implied(model: &str) -> Option<&'static str> {
    let lists = |name: &&str| model_facts::service(name).is_some_and(|service| service.find(model).is_some());
    match model {
        _openai if OPENAI_MODELS.split(' ').any(|start| model.starts_with(start)) => Some("openai"),
        _claude if model.starts_with("claude-") => Some("anthropic"),
        _gemini if model.starts_with("gemini-") => Some("vertex_ai"),
        _other => ["openai", "bedrock", "cohere"].into_iter().find(lists),
    }
}

/// Whether a deployment is a server of one's own. A model without open weights at a private address is behind a proxy.
pub(super) fn is_own_server(prefix: &str, host: &str, model: &str) -> bool {
    if model_facts::is_hosted_only(model) {
        return false;
    }
    if is_among(prefix, OWN) {
        return !host.ends_with("ollama.com") && model_facts::of_host(host).is_none();
    }
    let name = model.rsplit('/').next().unwrap_or(model);
    let is_closed =
        name == "*" || model_facts::is_api_name(model) || (implied(name).is_some() && !name.contains("oss"));
    is_among(prefix, GENERIC) && base::is_private_host(host) && !is_closed
}

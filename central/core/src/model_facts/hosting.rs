//! Tells hosted models from those on one's own servers, which cost nothing.

use wire::catalog::policy::listing::has_cloud_tag;

/// Whether only hosted services have a model of this name, so that any other server of it is a proxy.
pub fn is_hosted_only(model: &str) -> bool {
    let name = model.rsplit('/').next().unwrap_or(model);
    let has = |parts: &[&str]| parts.iter().any(|part| name.contains(*part));
    let is_of = |maker: &str| super::service(maker).is_some_and(|of| of.names().any(|one| one == name));
    let starts = ["gpt-4", "gpt-5", "claude-", "gemini-", "grok-", "deepseek-chat", "deepseek-reasoner"];
    has_cloud_tag(name)
        || starts.iter().any(|start| name.starts_with(*start))
        || (is_of("openai") && !has(&["oss"]))
        || (is_of("mistral") && has(&["-latest", "-medium", "-embed"]))
        || (is_of("dashscope") && name.starts_with("qw") && has(&["-plus", "-max", "-turbo", "-flash"]))
}

/// Whether a maker of open models has this name in its own API. Servers of the weights use their repository's name.
pub fn is_api_name(model: &str) -> bool {
    let mut makers = ["deepseek", "moonshot", "zai", "minimax"].into_iter().filter_map(super::service);
    makers.any(|maker| maker.find(model).is_some())
}

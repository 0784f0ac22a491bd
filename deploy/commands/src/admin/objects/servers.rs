//! Compares a new model with the list of its server.

use central_api::{ServerModelsRequest, ServerModelsResponse, routes};

use crate::args::objects::WriteArgs;
use crate::client::AdminClient;
use crate::{out, sources};

/// The most names that a warning shows.
const MAX_SHOWN: usize = 10;

/// Warns of a name that vLLM does not list. Other servers also answer to unlisted names, and a server that central cannot
/// ask may not have started yet.
pub(super) async fn warn_if_unlisted(admin: &AdminClient, options: &WriteArgs) {
    let assigned = options.fields.iter().rev().find_map(|field| field.strip_prefix("upstream_model="));
    let wanted = assigned
        .or_else(|| options.value("upstream-model"))
        .unwrap_or(&options.name)
        .trim_matches(['"', '\'']);
    let is_checked = options.value("preset") == Some("vllm") && !options.name.contains('*');
    let Some(url) = options.value("url").filter(|_url| is_checked) else { return };
    let credential = options.value("key-env").and_then(sources::variable);
    let request = ServerModelsRequest { url: url.to_owned(), preset: Some("vllm".to_owned()), credential };
    let listed = admin.send(routes::LIST_SERVER_MODELS, &request).await;
    let Ok(ServerModelsResponse { url, models }) = listed else { return };
    if models.is_empty() || models.iter().any(|one| one.name == wanted) {
        return;
    }
    let names: Vec<_> = models.iter().take(MAX_SHOWN).map(|one| one.name.as_str()).collect();
    out::stderr_line(format_args!(
        "warning: {url} does not list the model {wanted:?}, so its requests will fail; set --upstream-model to one of: {}",
        names.join(", ")
    ));
}

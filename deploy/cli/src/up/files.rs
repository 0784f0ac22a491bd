//! Generates the files that `up` needs: the CA, node credentials, node configuration, the demo tenant's key and the
//! demo catalog.

use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use base::{Name, Role};
use commands::failure::{CliError, CliResult};
use commands::files::{self, ReadAccess};
use commands::pki;
use mesh::NodeIdentity;
use runtime::Host;

use super::layout::{CentralLayout, DemoLayout, EdgeLayout, LocalMeshLayout, PROVIDER};
use super::upstream::DemoUpstream;
use super::wan;

/// The mesh's name.
const MESH: &str = "local";
/// Validity of node certificates, which are reissued at every start.
const VALIDITY: Duration = Duration::from_secs(30 * 86_400);
/// The CAs outlive the certificates that they sign.
const CA_VALIDITY: Duration = Duration::from_secs(3650 * 86_400);

/// Hint for an invalid `--traces` URL.
const COLLECTOR_HINT: &str =
    "give the base URL of the collector's OTLP/HTTP endpoint, such as http://127.0.0.1:4318";

/// Generated paths and values that the rest of `up` uses.
#[derive(Debug)]
pub(super) struct GeneratedFiles {
    /// Path of the listener CA certificate.
    pub(super) ca: PathBuf,
    /// Directory of the operator's credentials.
    pub(super) operator: PathBuf,
    /// The demo tenant's key.
    pub(super) key: String,
    /// The key that the demo provider requires.
    pub(super) provider_key: String,
    /// The demo catalog, as YAML.
    pub(super) catalog: String,
}

pub(super) fn write(
    host: &Host,
    layout: &LocalMeshLayout,
    upstream: Option<&DemoUpstream>,
    tokenizers: Option<&Path>,
    traces: Option<&str>,
) -> Result<GeneratedFiles, CliError> {
    let tokenizers = tokenizers.map(std::path::absolute).transpose().map_err(CliError::local)?;
    let tokenizers = tokenizers.unwrap_or_else(|| layout.path("tokenizers"));
    let centrals = layout.centrals.iter().map(|central| layout.data(&central.name));
    let edges = layout.edges.iter().map(|edge| layout.data(&edge.name));
    let others = ["credentials", "logs"].map(|dir| layout.path(dir));
    for dir in others.into_iter().chain(centrals).chain(edges) {
        let hint = "remove the file that is in the way, or choose another directory with --data";
        files::make_private_dir(&dir).map_err(|failure| failure.hint(hint))?;
    }
    credentials(host, layout)?;
    let key = secret(host, layout, "key", "sk-portolan-")?;
    let provider_key = secret(host, layout, "provider-key", "sk-demo-")?;
    let seal = layout.path("seal.keys");
    if !files::exists(&seal) {
        pki::seal_key(host, &seal)?;
    }
    for central in &layout.centrals {
        files::write(
            &layout.config(&central.name),
            &central_config(layout, central, traces),
            ReadAccess::All,
        )?;
    }
    for edge in &layout.edges {
        let config = edge_config(layout, edge, &tokenizers, traces);
        ::edge::config::Config::parse("--traces", &config).map_err(|_error| {
            CliError::local("--traces is not a valid collector URL").hint(COLLECTOR_HINT)
        })?;
        let before = files::read(&layout.config(&edge.name)).unwrap_or_default();
        let added = before.split_once(USER_SECTION_MARKER).map_or("", |(_ours, added)| added);
        files::write(
            &layout.config(&edge.name),
            &format!("{config}\n{USER_SECTION_MARKER}{added}"),
            ReadAccess::All,
        )?;
    }
    let catalog = catalog(layout, &key, &provider_key, upstream);
    files::write(&layout.path("demo.yaml"), &catalog, ReadAccess::Owner)?;
    let ca = pki::listener_ca_path(&layout.path("pki"));
    Ok(GeneratedFiles { ca, operator: layout.credentials("operator"), key, provider_key, catalog })
}

fn credentials(host: &Host, layout: &LocalMeshLayout) -> CliResult {
    let ca_dir = layout.path("pki");
    let mesh: Name = MESH.parse().map_err(CliError::local)?;
    if !pki::exists(&ca_dir) {
        pki::init(host, &ca_dir, &mesh, CA_VALIDITY)?;
    }
    let centrals = layout.centrals.iter().map(|node| (Role::Central, &node.region, &*node.name));
    let edges = layout.edges.iter().map(|node| (Role::Edge, &node.region, &*node.name));
    let operator = layout.regions.first().map(|home| (Role::Operator, home, "operator"));
    for (role, region, node) in centrals.chain(edges).chain(operator) {
        let region = region.clone();
        let identity =
            NodeIdentity { mesh: mesh.clone(), role, region, node: node.parse().map_err(CliError::local)? };
        pki::issue(host, &ca_dir, &identity, &layout.credentials(node), VALIDITY)?;
    }
    let names = ["localhost", "127.0.0.1", "::1"].map(str::to_owned);
    pki::listener(host, &ca_dir, &names, &layout.path("listener"), VALIDITY)
}

fn edge_config(
    layout: &LocalMeshLayout,
    edge: &EdgeLayout,
    tokenizers: &Path,
    traces: Option<&str>,
) -> String {
    let seeds: Vec<String> = layout.centrals.iter().map(|central| format!("\"{}\"", central.mesh)).collect();
    let mut text = format!(
        "data = {data:?}\ncentral = [{seeds}]\ntokenizers = {tokenizers:?}\ndrain_ms = 5000\n\n\
         [mesh]\nlisten = \"{listen}\"\n{advertise}credentials = {credentials:?}\n\n\
         [[ingress]]\nlisten = \"{secure}\"\ntls = {{ certificate = {certificate:?}, key = {key:?} }}\n\n\
         [[ingress]]\nlisten = \"{plain}\"\nmetrics = true\n\n\
         [record]\ndirectory = {records:?}\nsuccess_per_mille = 1000\n",
        data = layout.data(&edge.name),
        seeds = seeds.join(", "),
        listen = edge.listen,
        advertise = if layout.uses_link_emulator() {
            format!("advertise = \"{}\"\n", edge.mesh)
        } else {
            String::new()
        },
        credentials = layout.credentials(&edge.name),
        secure = edge.secure,
        certificate = layout.path("listener").join(pki::LISTENER),
        key = layout.path("listener").join(pki::LISTENER_KEY),
        plain = edge.plain,
        records = layout.path("records").join(&edge.name),
    );
    text.push_str(&traces_table(traces));
    text
}

fn traces_table(traces: Option<&str>) -> String {
    traces.map(|endpoint| format!("\n[traces]\nendpoint = {endpoint:?}\n")).unwrap_or_default()
}

fn central_config(layout: &LocalMeshLayout, central: &CentralLayout, traces: Option<&str>) -> String {
    let mut text = format!(
        "data = {data:?}\nid = {number}\nseal_keys = {seal:?}\ndrain_s = 5\n\n\
         [mesh]\nlisten = \"{mesh}\"\ncredentials = {credentials:?}\n\n\
         [admin]\nlisten = \"{admin}\"\n\n\
         [console]\nlisten = \"{console}\"\n{gateway}",
        data = layout.data(&central.name),
        number = central.number,
        seal = layout.path("seal.keys"),
        mesh = central.listen,
        credentials = layout.credentials(&central.name),
        admin = central.admin,
        console = central.console,
        gateway = layout
            .edges
            .first()
            .map(|edge| format!("gateway_url = \"http://{}\"\n", edge.plain))
            .unwrap_or_default(),
    );
    text.push_str(&traces_table(traces));
    for member in &layout.centrals {
        let CentralLayout { number, name, region, mesh, .. } = member;
        // Writing to a string cannot fail.
        let _infallible = write!(
            text,
            "\n[[members]]\nid = {number}\nname = \"{name}\"\nregion = \"{region}\"\nmesh = \"{mesh}\"\n"
        );
    }
    text
}

/// Ends the generated part of an edge's configuration. Existing files are split at this exact text, so it must not
/// change.
const USER_SECTION_MARKER: &str = "# Each start writes all above anew. Tables below this line are kept.\n";

/// The speed of the demo model servers.
const DEMO_SPEED: &str = "serving: {speed: {first_token_ms: 80, prefill_tokens_per_s: 100000, decode_tokens_per_s: 60, slots: 64, input_tokens: 20, output_tokens: 30}}, ";

fn catalog(
    layout: &LocalMeshLayout,
    key: &str,
    provider_key: &str,
    upstream: Option<&DemoUpstream>,
) -> String {
    let (behind, regional): (Vec<_>, Vec<_>) = layout.demos.iter().partition(|demo| demo.region == PROVIDER);
    let provider = behind.first().map(|demo| format!("http://{}", demo.listen)).unwrap_or_default();
    let mut text = format!(
        "# The demo that `portolan up` applies at every start.\n\
         tenants:\n  - name: demo\n\
         apps:\n  - {{tenant: demo, name: playground}}\n\
         keys:\n  - {{name: demo, tenant: demo, app: playground, secret: {key}, debug: true}}\n\
         budgets:\n  - {{name: demo-day, tenant: demo, unit: usd, window: day, limit: 10}}\n\
         routes:\n  - {{name: demo, targets: [demo-small, demo-large]}}\n\
         providers:\n  - {{name: demo, base_url: \"{provider}\", credential: {provider_key}}}\n"
    );
    if let Some(upstream) = upstream {
        text.push_str(&upstream.provider());
    }
    // Traffic is planned only if every region has a replica.
    let serving = if regional.len() == layout.regions.len() { DEMO_SPEED } else { "" };
    let replica = |DemoLayout { name, region, listen }: &DemoLayout| {
        format!("{{name: {name}, region: \"{region}\", url: \"http://{listen}\"}}")
    };
    let replicas =
        format!("replicas: [{}]", regional.into_iter().map(replica).collect::<Vec<_>>().join(", "));
    let context = demo::CONTEXT_TOKENS;
    let _infallible = write!(
        text,
        "models:\n\
         \x20 - {{name: demo-small, price: {{input: 0.10, output: 0.40}}, context: {context}, output_cap: 1024, {serving}{replicas}}}\n\
         \x20 - {{name: demo-large, price: {{input: 2.50, output: 10}}, context: {context}, output_cap: 1024, provider: demo}}\n\
         \x20 - {{name: demo-embedding, operations: [embeddings], price: {{input: 0.02}}, {replicas}}}\n"
    );
    if let Some(upstream) = upstream {
        text.push_str(&upstream.models());
    }
    text.push_str(&wan::regions_document(&layout.regions));
    text
}

/// Loads or creates a secret, so that it is stable across runs with the same `--data`.
fn secret(host: &Host, layout: &LocalMeshLayout, name: &str, prefix: &str) -> Result<String, CliError> {
    let path = layout.path(name);
    if files::exists(&path) {
        return Ok(files::read(&path)?.trim().to_owned());
    }
    let secret = format!("{prefix}{}", pki::random_hex(host));
    files::write(&path, &format!("{secret}\n"), ReadAccess::Owner)?;
    Ok(secret)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn what_is_written_is_what_nodes_read_and_a_second_start_keeps_the_secrets() {
        let host = Host::real();
        let home = tempfile::tempdir().unwrap();
        let layout = LocalMeshLayout::choose(&host, home.path(), Some(0), &[]).await.unwrap();
        let first = write(&host, &layout, None, None, Some("http://127.0.0.1:4318")).unwrap();
        let centrals = layout.centrals.iter().map(|node| &node.name);
        for name in centrals.chain(layout.edges.iter().map(|node| &node.name)) {
            let text = files::read(&layout.config(name)).unwrap();
            assert!(text.contains("[traces]\nendpoint = \"http://127.0.0.1:4318\""), "{name}: {text}");
        }
        let second = write(&host, &layout, None, None, None).unwrap();
        assert_eq!((first.key, first.provider_key), (second.key, second.provider_key));
        for central in &layout.centrals {
            let text = files::read(&layout.config(&central.name)).unwrap();
            let config = ::central::config::CentralConfig::parse("central.toml", &text).unwrap();
            assert_eq!((config.members.len(), config.admin), (3, central.admin));
        }
        for edge in &layout.edges {
            let text = files::read(&layout.config(&edge.name)).unwrap();
            let config = ::edge::config::Config::parse("edge.toml", &text).unwrap();
            assert_eq!(config.mesh.listen, edge.mesh);
            let credentials = mesh::NodeCredentials::load(&host, &config.mesh.credentials).await.unwrap();
            assert_eq!(credentials.identity().node.as_str(), edge.name);
        }
    }
}

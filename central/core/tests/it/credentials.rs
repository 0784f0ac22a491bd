//! Credentials of replicas, and `direct`, `network` and cloud identities of providers, in operators' files.

use std::collections::BTreeSet;

use base::KeyHash;
use central_core::plan::{PlanContext, resolve};
use central_core::yaml::{self, SourceFile};
use wire::catalog::Catalog;
use wire::codec::required_level;

#[test]
fn a_replica_keeps_its_credential_at_its_origin_and_needs_it_again_at_another() {
    let mut mesh = Mesh::default();
    mesh.apply(&replica("http://a:8000", ", credential: sk-canary")).unwrap();
    mesh.apply(&replica("http://A:8000/other/path", "")).unwrap();
    assert!(mesh.catalog.models["m"].replicas[0].authenticated);
    for url in ["http://b:8000", "http://a:8001", "https://a:8000"] {
        let refused = mesh.apply(&replica(url, "")).unwrap_err();
        assert!(refused.contains("replicas[0].credential"), "{url}: {refused}");
    }
    mesh.apply(&replica("http://b:8000", ", authenticated: false")).unwrap();
    assert!(mesh.apply(&replica("http://b:8000", ", authenticated: true")).is_err());
}

#[test]
fn a_credential_that_cannot_be_sent_is_refused_without_being_repeated() {
    for (url, more, what) in [
        ("http://a:1", ", credential: sk-canary, authenticated: false", "is not used"),
        ("tcp://a:1", ", credential: sk-canary", "carry no credential"),
        ("http://a:1", ", credential: \"sk-canary with spaces\"", "visible ASCII"),
    ] {
        let refused = Mesh::default().apply(&replica(url, more)).unwrap_err();
        assert!(refused.contains(what) && !refused.contains("canary"), "{refused}");
    }
}

#[test]
fn both_settings_survive_an_export() {
    let provider = |more: &str| format!("providers: [{{name: p, base_url: \"https://p\"{more}}}]\n");
    for text in [
        provider(", direct: []") + &replica("http://a:1", ""),
        provider(", direct: [us, eu, us]"),
        replica("http://a:1", ", credential: sk-canary"),
    ] {
        let mut mesh = Mesh::default();
        mesh.apply(&text).unwrap();
        assert!(required_level(&mesh.catalog).unwrap() <= base::level::MIN_LEVEL, "{text}");
        let exported = yaml::export(&mesh.catalog);
        let mut copy = Mesh { sealed: mesh.sealed.clone(), ..Mesh::default() };
        copy.apply(&exported.to_string()).unwrap();
        assert_eq!(yaml::export(&copy.catalog), exported);
        assert!(!exported.to_string().contains("canary"));
    }
}

#[test]
fn proxies_and_cloud_identities_need_no_credential_and_survive_an_export() {
    for more in [
        "network: {proxy: environment}",
        "network: {proxy: none}",
        "network: {proxy: \"http://proxy:3128\"}",
        "preset: bedrock, auth: {scheme: aws_identity, region: eu-west-1}",
        "preset: vertex, auth: {scheme: google_identity}",
        "preset: azure, auth: {scheme: azure_identity}",
        "auth: {scheme: azure_identity, scope: \"https://ai.azure.com/.default\"}",
    ] {
        let mut mesh = Mesh::default();
        let mut copy = Mesh::default();
        mesh.apply(&provider_at("https://p", more)).unwrap();
        assert!(required_level(&mesh.catalog).unwrap() <= base::level::MIN_LEVEL, "{more}");
        copy.apply(&yaml::export(&mesh.catalog).to_string()).unwrap();
        assert_eq!(copy.catalog, mesh.catalog);
    }
}

#[test]
fn a_proxy_with_a_password_and_an_identity_with_a_secret_or_an_endpoint_are_refused() {
    for (more, what) in [
        ("network: {proxy: \"http://me:canary@proxy:1\"}", "PORTOLAN_PROXIES"),
        ("network: {proxy: \"http://me:${PASSWORD}@proxy:1\"}", "PORTOLAN_PROXIES"),
        ("network: {proxy: {env: PROXY_URL}}", "takes no secret reference"),
        ("network: {proxy: os.environ/PROXY_URL}", "takes no secret reference"),
        ("network: {proxy: \"socks5://proxy:1\"}", "must be `environment`, `none`, or a URL"),
        ("network: {proxy: \"http://proxy:1/canary\"}", "may not have a path"),
        ("auth: {scheme: google_identity}, credential: canary", "must be left out"),
        ("auth: {scheme: google_identity}, keys: [{name: a}]", "do not apply to a cloud identity"),
        ("auth: {scheme: google_identity, token_url: \"https://p\"}", "token_url"),
        ("auth: {scheme: client}, credential: canary", "each client sends its own"),
        ("auth: {scheme: client}, keys: [{name: a}]", "each client has its own account"),
        ("auth: {scheme: client}, limits: {requests_per_min: 9}", "each client has its own account"),
        ("auth: {scheme: azure_identity, scope: openid}", "ends with /.default"),
    ] {
        let refused = Mesh::default().apply(&provider_at("https://p", more)).unwrap_err();
        assert!(refused.contains(what) && !refused.contains("canary"), "{refused}");
    }
}

#[test]
fn a_provider_for_clients_credentials_needs_level_4_and_takes_no_model_with_replicas() {
    let mut mesh = Mesh::default();
    let mut copy = Mesh::default();
    mesh.apply(&provider_at("https://p", "auth: {scheme: client}")).unwrap();
    assert_eq!(required_level(&mesh.catalog).unwrap(), 4);
    copy.apply(&yaml::export(&mesh.catalog).to_string()).unwrap();
    assert_eq!(copy.catalog, mesh.catalog);
    let model = "models: [{name: m, provider: p, replicas: [{name: a, region: eu, url: 'http://a'}]}]";
    assert!(mesh.apply(model).unwrap_err().contains("no budget would pay"));
}

#[test]
fn a_stored_credential_is_not_shown_to_a_new_proxy() {
    let oauth2 = "auth: {scheme: oauth2, token_url: \"http://issuer\"}";
    for (url, auth, is_kept) in
        [("https://p", "auth: null", true), ("http://p", "auth: null", false), ("https://p", oauth2, false)]
    {
        let mut mesh = Mesh::default();
        mesh.apply(&provider_at(url, &format!("{auth}, credential: \"id:secret\""))).unwrap();
        let applied =
            mesh.apply(&provider_at(url, &format!("{auth}, network: {{proxy: \"http://proxy:1\"}}")));
        assert_eq!(applied.is_ok(), is_kept, "{url} {auth}: {applied:?}");
        mesh.apply(&provider_at(url, "auth: {scheme: google_identity}")).unwrap();
    }
}

fn provider_at(url: &str, more: &str) -> String {
    format!("providers: [{{name: p, base_url: \"{url}\", {more}}}]\n")
}

fn replica(url: &str, more: &str) -> String {
    format!("models: [{{name: m, replicas: [{{name: a, region: eu, url: \"{url}\"{more}}}]}}]\n")
}

#[derive(Default)]
struct Mesh {
    catalog: Catalog,
    sealed: BTreeSet<central_core::CredentialId>,
}

impl Mesh {
    fn apply(&mut self, text: &str) -> Result<(), String> {
        let source = SourceFile { name: "mesh.yaml".into(), text: text.into() };
        let parsed = yaml::read(&[source], &self.catalog, &BTreeSet::new(), &|_| KeyHash([0; 32]));
        let parsed = parsed.map_err(|faults| settings::list_faults(&faults))?;
        let resolved = resolve(
            &self.catalog,
            parsed,
            false,
            &PlanContext { sealed: self.sealed.clone(), ..PlanContext::default() },
        );
        if !resolved.faults.is_empty() {
            return Err(settings::list_faults(&resolved.faults));
        }
        self.sealed.extend(resolved.credentials.into_iter().map(|credential| credential.of));
        resolved.changes.into_iter().for_each(|change| self.catalog.apply(change));
        Ok(())
    }
}

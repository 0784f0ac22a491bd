//! The tables `[vault]` and `[vault_login]` of `central.toml`.

use std::path::PathBuf;
use std::time::Duration;

use central_core::yaml::integrations::vault_path;
use egress::Origin;
use settings::scalar::{PATH, STRING, Scalar};
use settings::shape::{INTEGER, Shape, TEXT, TEXTS};
use settings::{SettingValue, path, table, text, whole};
use wire::catalog::Transport;

const DEFAULT_REFRESH: Duration = Duration::from_secs(60);

/// The place where Kubernetes mounts a pod's service account token.
const SERVICE_ACCOUNT_TOKEN: &str = "/var/run/secrets/kubernetes.io/serviceaccount/token";

/// A Vault server, and the part of it that configuration files may refer to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VaultConfig {
    /// The server, without `/v1`.
    pub url: Origin,
    /// The path below which every reference must lie. It begins with `mount`.
    pub prefix: String,
    /// The mount of the KV engine.
    pub mount: String,
    /// The value of `X-Vault-Namespace`.
    pub namespace: Option<String>,
    /// PEM file of CAs to trust in addition to the public ones.
    pub authorities: Option<PathBuf>,
    /// Interval at which the leader looks for new versions.
    pub refresh: Duration,
    /// The source of the node's token.
    pub auth: VaultAuth,
}

/// A node's login at the Vault server that the mesh's integration names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeLogin {
    /// The only servers that may get the login, so that an admin of the mesh cannot collect it.
    pub urls: Vec<Origin>,
    pub auth: VaultAuth,
}

/// An authentication method. Files are read at each use, because their content is rotated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum VaultAuth {
    /// A token that something else renews, such as Vault Agent.
    TokenFile(PathBuf),
    /// A login with a role ID and a secret ID.
    AppRole { mount: String, role_id: String, secret_id_file: PathBuf },
    /// A login with a service account token.
    Kubernetes { mount: String, role: String, token_file: PathBuf },
}

const VAULT_PATH: Scalar<String> = TEXT.parsed_by(vault_path);

table! {
    pub const VAULT = fn read(fields) -> VaultConfig;
    /// The server, without `/v1`. Use `http` only for a local Vault Agent.
    url: required(TEXT.read_by(server));
    /// The path, with its mount, under which every reference must lie, such as `secret/portolan`.
    prefix: required(VAULT_PATH);
    /// The mount of the KV version 2 engine. Default: the first segment of `prefix`.
    mount: optional(VAULT_PATH);
    /// The Vault namespace.
    namespace: optional(VAULT_PATH);
    /// PEM file of CAs to trust, in addition to the public ones and the system's.
    authorities: optional(PATH);
    /// Interval at which the leader looks for new versions of credentials. Range: 1 to 86400.
    refresh "refresh_s": or(INTEGER.shown_by(interval, |time| time.as_secs().into()), DEFAULT_REFRESH);
    auth: flatten(AUTH, auth(fields, "vault"));
    {
        let prefix = prefix?;
        let mount = mount?.or_else(|| prefix.split('/').next().map(str::to_owned))?;
        if !format!("{prefix}/").starts_with(&format!("{mount}/")) {
            fields.invalid("prefix", format!("must begin with the mount, {mount}"));
        }
    }
    => VaultConfig {
        url: url?,
        prefix,
        mount,
        namespace: namespace?,
        authorities: authorities?,
        refresh: refresh?,
        auth: auth?,
    }
}

table! {
    pub const LOGIN = fn read_login(fields) -> NodeLogin;
    /// The only servers that may get this login.
    urls: custom(Shape::Required(&TEXTS), fields.list("urls", server).map(Option::unwrap_or_default));
    auth: flatten(AUTH, auth(fields, "vault_login"));
    {
        if urls.as_ref()?.is_empty() {
            fields.missing("urls", "is required: the servers that may get this login");
        }
    }
}

table! {
    const AUTH = fn auth(fields, table: &str) -> VaultAuth;
    /// File with a token, read at each use.
    token_file: optional(TEXT.read_by(|value| path(value).map(VaultAuth::TokenFile)));
    /// Logs in with an AppRole.
    approle: nested(APPROLE, approle);
    /// Logs in with a Kubernetes service account.
    kubernetes: nested(KUBERNETES, kubernetes);
    {
        let given: Vec<_> = [token_file?, approle?, kubernetes?].into_iter().flatten().collect();
        let Ok([auth]) = <[_; 1]>::try_from(given) else {
            fields.missing(
                "token_file",
                format!("give exactly one of `token_file`, [{table}.approle] and [{table}.kubernetes]"),
            );
            return None;
        };
    }
    => auth
}

table! {
    const APPROLE = fn approle(fields) -> VaultAuth;
    /// The mount of the authentication method.
    mount: or(VAULT_PATH, "approle".to_owned());
    /// The AppRole's role ID.
    role_id: required(STRING);
    /// File with its secret ID, read at each login.
    file "secret_id_file": required(PATH);
    => VaultAuth::AppRole { mount: mount?, role_id: role_id?, secret_id_file: file? }
}

table! {
    const KUBERNETES = fn kubernetes(fields) -> VaultAuth;
    /// The mount of the authentication method.
    mount: or(VAULT_PATH, "kubernetes".to_owned());
    /// The role to log in to.
    role: required(STRING);
    /// File with the service account token, read at each login.
    file "token_file": or(PATH, PathBuf::from(SERVICE_ACCOUNT_TOKEN));
    => VaultAuth::Kubernetes { mount: mount?, role: role?, token_file: file? }
}

fn server(value: &SettingValue) -> Result<Origin, String> {
    let given = text(value)?;
    let origin = given.parse::<Origin>().map_err(|error| error.to_string())?;
    if origin.transport() != Transport::Http || given.trim_end_matches('/').ends_with("/v1") {
        return Err("must be the server's root without /v1, such as https://vault.example:8200".to_owned());
    }
    Ok(origin)
}

fn interval(value: &SettingValue) -> Result<Duration, String> {
    match whole(value)? {
        seconds @ 1..=86_400 => Ok(Duration::from_secs(seconds)),
        _other => Err("must be between 1 and 86400".to_owned()),
    }
}

//! Converts `key_management_system: hashicorp_vault` to references to Vault and to central's settings for it.

use serde_json::Value;

use super::Conversion;
use super::input::given;
use super::report::Grade::{Approximate, Exact, Manual, Unsupported};

/// The name of central's settings in the directory of secrets.
pub(super) const SETTINGS_FILE: &str = "central.toml";

/// The name of the token or secret ID in the same directory.
const LOGIN_FILE: &str = "vault.login";

/// The access to Vault that `LiteLLM`'s variables describe.
struct VaultAccess {
    prefix: String,
    /// The `[vault]` table.
    table: String,
    secret: String,
}

pub(super) fn convert(conversion: &mut Conversion<'_>) {
    let Some(system) = conversion.config.setting("key_management_system") else { return };
    let options = conversion.config.setting("key_management_settings").unwrap_or(&Value::Null);
    let grades = &conversion.grades;
    for name in ["store_virtual_keys", "prefix_for_stored_virtual_keys"] {
        grades.take(options, name, Unsupported, "new keys are not copied to a secret manager");
    }
    if grades.take(options, "access_mode", Exact, "").and_then(Value::as_str) == Some("write_only") {
        return grades.set(system, Unsupported, "new keys are not copied to a secret manager");
    }
    if system.as_str() != Some("hashicorp_vault") || given(options, "primary_secret_name").is_some() {
        return grades.set(system, Manual, "provide its secrets as variables, as files or in Vault");
    }
    let Some(VaultAccess { prefix, table, secret }) = access(conversion) else {
        let advice = "set HCP_VAULT_ADDR and the variables of the token or AppRole, and import again";
        return grades.set(system, Manual, advice);
    };
    grades.set(system, Approximate, "secrets whose variables are not set now are read from Vault");
    let hosted = grades.take(options, "hosted_keys", Exact, "").and_then(Value::as_array);
    let variable = conversion.options.variable;
    conversion.output.refer_to_vault(&|name| {
        let is_listed = hosted.map(|all| all.iter().any(|one| one.as_str() == Some(name)));
        is_listed.unwrap_or_else(|| variable(name).is_none()).then(|| format!("{prefix}/{name}#key"))
    });
    conversion.output.secrets.extend([(SETTINGS_FILE.to_owned(), table), (LOGIN_FILE.to_owned(), secret)]);
}

fn access(conversion: &Conversion<'_>) -> Option<VaultAccess> {
    let read = |name: &str| conversion.variable(&format!("HCP_VAULT_{name}")).filter(|text| !text.is_empty());
    let path = |name: &str| read(name).map(|text| text.trim_matches('/').to_owned());
    let line = |name: &str, text: &str| format!("{name} = {}\n", Value::from(text));
    let mount = path("MOUNT_NAME").unwrap_or_else(|| "secret".to_owned());
    let prefix = path("PATH_PREFIX").map_or_else(|| mount.clone(), |rest| format!("{mount}/{rest}"));
    let mut lines = vec![
        "[vault]\n".to_owned(),
        line("url", &read("ADDR")?),
        line("mount", &mount),
        line("prefix", &prefix),
    ];
    lines.extend(path("SECRET_NAMESPACE").or_else(|| path("NAMESPACE")).map(|name| line("namespace", &name)));
    let secret = if let Some((role, secret)) = read("APPROLE_ROLE_ID").zip(read("APPROLE_SECRET_ID")) {
        lines.extend([
            "\n[vault.approle]\n".to_owned(),
            line("role_id", &role),
            line("secret_id_file", LOGIN_FILE),
        ]);
        lines.extend(path("APPROLE_MOUNT_PATH").map(|name| line("mount", &name)));
        secret
    } else {
        lines.push(line("token_file", LOGIN_FILE));
        read("TOKEN")?
    };
    Some(VaultAccess { prefix, table: lines.concat(), secret })
}

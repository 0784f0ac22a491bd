//! Google access tokens, by workload identity federation if a credential configuration is set, otherwise from the
//! metadata server.

use http::Request;
use http::header::{AUTHORIZATION, CONTENT_TYPE};
use serde_json::{Value, json};
use signing::identity::google_impersonated_token;
use signing::oauth2;

use super::{Endpoint, Issued, TokenClient, read_file};

const CONFIGURATION_FILE: &str = "GOOGLE_APPLICATION_CREDENTIALS";
const SCOPE: &str = "https://www.googleapis.com/auth/cloud-platform";

pub(super) async fn issue(client: &TokenClient) -> Result<Issued, String> {
    let environment = client.host.environment();
    if let Some(file) = environment.get(CONFIGURATION_FILE) {
        return federate(client, file).await;
    }
    let server = environment.get("GCE_METADATA_HOST").unwrap_or("metadata.google.internal");
    let url = format!("http://{server}/computeMetadata/v1/instance/service-accounts/default/token");
    let head = Request::get(url).header("metadata-flavor", "Google");
    Endpoint { client, name: "Google's metadata server" }.send(head, String::new(), oauth2::token).await
}

/// Exchanges the token of an external account (RFC 8693), then impersonates a service account if the file names one.
async fn federate(client: &TokenClient, file: &str) -> Result<Issued, String> {
    let account: Value =
        serde_json::from_str(&read_file(client, CONFIGURATION_FILE, file).await?).unwrap_or_default();
    if text(&account, "/type") != Ok("external_account") {
        return Err(format!(
            "the file in {CONFIGURATION_FILE} is not JSON of type external_account; for a service account's key, use \
             `scheme: jwt`"
        ));
    }
    let subject_token = subject_token(client, &account).await?;
    let params = [
        ("grant_type", "urn:ietf:params:oauth:grant-type:token-exchange"),
        ("audience", text(&account, "/audience")?),
        ("scope", SCOPE),
        ("requested_token_type", "urn:ietf:params:oauth:token-type:access_token"),
        ("subject_token", &subject_token),
        ("subject_token_type", text(&account, "/subject_token_type")?),
    ];
    let sts = Endpoint { client, name: "Google STS" };
    let federated = sts.post_form(text(&account, "/token_url")?, &params, oauth2::token).await?;
    let Ok(url) = text(&account, "/service_account_impersonation_url") else { return Ok(federated) };

    let lifetime =
        account.pointer("/service_account_impersonation/token_lifetime_seconds").and_then(Value::as_u64);
    let body = json!({"scope": [SCOPE], "lifetime": format!("{}s", lifetime.unwrap_or(3_600))});
    let head = Request::post(url)
        .header(CONTENT_TYPE, "application/json")
        .header(AUTHORIZATION, format!("Bearer {}", federated.0));
    let iam = Endpoint { client, name: "Google's service account impersonation" };
    iam.send(head, body.to_string(), |body| google_impersonated_token(body, client.host.wall())).await
}

async fn subject_token(client: &TokenClient, account: &Value) -> Result<String, String> {
    let file = text(account, "/credential_source/file")
        .map_err(|missing| format!("{missing}; other credential sources are not supported"))?;
    let content = read_file(client, "credential_source.file", file).await?;
    if text(account, "/credential_source/format/type") != Ok("json") {
        return Ok(content);
    }
    let field = text(account, "/credential_source/format/subject_token_field_name")?;
    let content: Value = serde_json::from_str(&content).unwrap_or_default();
    let token = content.get(field).and_then(Value::as_str);
    token
        .map(str::to_owned)
        .ok_or_else(|| format!("the file in credential_source.file has no member {field}"))
}

/// The string at a JSON pointer in the credential configuration.
fn text<'a>(account: &'a Value, pointer: &str) -> Result<&'a str, String> {
    let missing = || format!("the file in {CONFIGURATION_FILE} has no {pointer}");
    account.pointer(pointer).and_then(Value::as_str).ok_or_else(missing)
}

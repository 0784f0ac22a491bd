//! Microsoft Entra access tokens, by workload identity if a federated token file is set, otherwise by managed identity.

use http::Request;
use signing::identity::azure_managed_token;
use signing::oauth2;

use super::{Endpoint, Issued, TokenClient, read_file, required};

const FEDERATED_FILE: &str = "AZURE_FEDERATED_TOKEN_FILE";
const CLIENT_ID: &str = "AZURE_CLIENT_ID";

pub(super) async fn issue(client: &TokenClient, scope: &str) -> Result<Issued, String> {
    match client.host.environment().get(FEDERATED_FILE) {
        Some(file) => workload_identity(client, scope, file).await,
        None => managed_identity(client, scope).await,
    }
}

/// The client credentials grant, with the federated token as the client assertion (RFC 7523 §2.2).
async fn workload_identity(client: &TokenClient, scope: &str, file: &str) -> Result<Issued, String> {
    let environment = client.host.environment();
    let tenant = required(environment, "AZURE_TENANT_ID", FEDERATED_FILE)?;
    let authority = environment.get("AZURE_AUTHORITY_HOST").unwrap_or("login.microsoftonline.com");
    let scheme = if authority.contains("://") { "" } else { "https://" };
    let url = format!("{scheme}{}/{tenant}/oauth2/v2.0/token", authority.trim_end_matches('/'));
    let assertion = read_file(client, FEDERATED_FILE, file).await?;
    let params = [
        ("grant_type", "client_credentials"),
        ("client_id", required(environment, CLIENT_ID, FEDERATED_FILE)?),
        ("client_assertion_type", "urn:ietf:params:oauth:client-assertion-type:jwt-bearer"),
        ("client_assertion", &assertion),
        ("scope", scope),
    ];
    Endpoint { client, name: "Microsoft Entra ID" }.post_form(&url, &params, oauth2::token).await
}

/// Asks the endpoint of App Service and Container Apps if it is set, otherwise the instance metadata service.
async fn managed_identity(client: &TokenClient, scope: &str) -> Result<Issued, String> {
    let host = &client.host;
    let environment = client.host.environment();
    let mut params = vec![("resource", scope.trim_suffix("/.default"))];
    params.extend(environment.get(CLIENT_ID).map(|id| ("client_id", id)));
    let query = oauth2::form(&params);
    let head = if let Some(url) = environment.get("IDENTITY_ENDPOINT") {
        Request::get(format!("{url}?api-version=2019-08-01&{query}")).header(
            "x-identity-header",
            required(environment, "IDENTITY_HEADER", "IDENTITY_ENDPOINT")?.as_bytes(),
        )
    } else {
        let base = environment.get("AZURE_POD_IDENTITY_AUTHORITY_HOST").unwrap_or("http://169.254.169.254");
        let base = base.trim_end_matches('/');
        Request::get(format!("{base}/metadata/identity/oauth2/token?api-version=2018-02-01&{query}"))
            .header("metadata", "true")
    };
    let endpoint = Endpoint { client, name: "Azure's managed identity endpoint" };
    endpoint.send(head, String::new(), |body| azure_managed_token(body, host.wall())).await
}

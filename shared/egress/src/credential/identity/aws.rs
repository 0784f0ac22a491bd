//! Temporary AWS credentials, from the first configured source: web identity, the container endpoint, the instance role.

use http::Request;
use http::header::AUTHORIZATION;
use runtime::Environment;
use signing::identity::{aws_metadata_credential, aws_sts_credential, is_aws_region};

use super::{Endpoint, Issued, TokenClient, read_file, required};

const WEB_IDENTITY_FILE: &str = "AWS_WEB_IDENTITY_TOKEN_FILE";
const CONTAINER_TOKEN_FILE: &str = "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE";

pub(super) async fn issue(client: &TokenClient) -> Result<Issued, String> {
    let environment = client.host.environment();
    if let Some(file) = environment.get(WEB_IDENTITY_FILE) {
        return web_identity(client, file).await;
    }
    if let Some(path) = environment.get("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI") {
        return container(client, &format!("http://169.254.170.2/{}", path.trim_start_matches('/'))).await;
    }
    if let Some(url) = environment.get("AWS_CONTAINER_CREDENTIALS_FULL_URI") {
        return container(client, url).await;
    }
    if environment.get("AWS_EC2_METADATA_DISABLED").is_some_and(|value| value.eq_ignore_ascii_case("true")) {
        return Err(format!(
            "AWS_EC2_METADATA_DISABLED is true, and neither {WEB_IDENTITY_FILE} nor a container endpoint is set"
        ));
    }
    instance_role(client).await
}

/// Exchanges an OIDC token with `AssumeRoleWithWebIdentity`, which takes no signature.
async fn web_identity(client: &TokenClient, file: &str) -> Result<Issued, String> {
    let host = &client.host;
    let environment = client.host.environment();
    let role = required(environment, "AWS_ROLE_ARN", WEB_IDENTITY_FILE)?;
    let token = read_file(client, WEB_IDENTITY_FILE, file).await?;
    let params = [
        ("Action", "AssumeRoleWithWebIdentity"),
        ("Version", "2011-06-15"),
        ("RoleArn", role),
        ("RoleSessionName", environment.get("AWS_ROLE_SESSION_NAME").unwrap_or("portolan")),
        ("WebIdentityToken", &token),
    ];
    let sts = Endpoint { client, name: "AWS STS" };
    sts.post_form(&sts_url(environment), &params, |body| aws_sts_credential(body, host.wall())).await
}

/// Uses the node's region, because the provider's comes from the catalog.
fn sts_url(environment: &Environment) -> String {
    if let Some(url) = environment.get("AWS_ENDPOINT_URL_STS").or_else(|| environment.get("AWS_ENDPOINT_URL"))
    {
        return url.to_owned();
    }
    let region = environment.get("AWS_REGION").or_else(|| environment.get("AWS_DEFAULT_REGION"));
    match region.filter(|region| is_aws_region(region)) {
        Some(region) if region.starts_with("cn-") => format!("https://sts.{region}.amazonaws.com.cn/"),
        Some(region) => format!("https://sts.{region}.amazonaws.com/"),
        None => "https://sts.amazonaws.com/".to_owned(),
    }
}

/// The credentials of an ECS task role or of EKS Pod Identity.
async fn container(client: &TokenClient, url: &str) -> Result<Issued, String> {
    let host = &client.host;
    let environment = client.host.environment();
    let authorization = match environment.get(CONTAINER_TOKEN_FILE) {
        Some(file) => Some(read_file(client, CONTAINER_TOKEN_FILE, file).await?),
        None => environment.get("AWS_CONTAINER_AUTHORIZATION_TOKEN").map(str::to_owned),
    };
    let mut head = Request::get(url);
    if let Some(token) = authorization {
        head = head.header(AUTHORIZATION, token.into_bytes());
    }
    let endpoint = Endpoint { client, name: "the AWS container credentials endpoint" };
    endpoint.send(head, String::new(), |body| aws_metadata_credential(body, host.wall())).await
}

/// The credentials of an EC2 instance's role, by version 2 of the instance metadata service.
async fn instance_role(client: &TokenClient) -> Result<Issued, String> {
    let host = &client.host;
    let environment = client.host.environment();
    let mode = environment.get("AWS_EC2_METADATA_SERVICE_ENDPOINT_MODE").unwrap_or_default();
    let default =
        if mode.eq_ignore_ascii_case("ipv6") { "http://[fd00:ec2::254]" } else { "http://169.254.169.254" };
    let base = environment.get("AWS_EC2_METADATA_SERVICE_ENDPOINT").unwrap_or(default).trim_end_matches('/');
    let service = Endpoint { client, name: "the EC2 instance metadata service" };
    let first_line = |body: &[u8]| Some(str::from_utf8(body).ok()?.lines().next()?.trim().to_owned());

    let open = Request::put(format!("{base}/latest/api/token"))
        .header("x-aws-ec2-metadata-token-ttl-seconds", "60")
        .header("content-length", "0");
    let session = service.send(open, String::new(), first_line).await?;
    let get = |role: &str| {
        Request::get(format!("{base}/latest/meta-data/iam/security-credentials/{role}"))
            .header("x-aws-ec2-metadata-token", &session)
    };
    let role = service.send(get(""), String::new(), first_line).await?;
    service.send(get(&role), String::new(), |body| aws_metadata_credential(body, host.wall())).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sts_is_called_in_the_nodes_region() {
        let url = |region| sts_url(&Environment::new([("AWS_REGION", region)]));
        assert_eq!(url("eu-west-1"), "https://sts.eu-west-1.amazonaws.com/");
        assert_eq!(url("cn-north-1"), "https://sts.cn-north-1.amazonaws.com.cn/");
        assert_eq!(url(""), "https://sts.amazonaws.com/");
    }
}

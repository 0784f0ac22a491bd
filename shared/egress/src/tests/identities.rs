//! Cloud identities, against imitations of the identity endpoints on the in-memory network.

use futures_util::future::join_all;
use runtime::Environment;
use wire::catalog::{CloudIdentity, ProxyChoice, Sigv4};

use super::network::MemoryNetwork;
use super::*;

const BEARER_JSON: &str = r#"{"access_token":"cloud-token","token_type":"Bearer","expires_in":100}"#;
const BEARER_HEADER: &str = "authorization: Bearer cloud-token\r\n";

/// Expires so late that the lifetime is the maximum, one day.
const AWS_JSON: &str = r#"{"AccessKeyId":"ASIAKEY","SecretAccessKey":"aws-secret","Token":"aws/session=","Expiration":"2999-01-01T00:00:00Z"}"#;
const AWS_XML: &str = "<AssumeRoleWithWebIdentityResponse><AssumeRoleWithWebIdentityResult><Credentials>\
    <SessionToken>aws/session=</SessionToken><SecretAccessKey>aws-secret</SecretAccessKey>\
    <Expiration>2999-01-01T00:00:00Z</Expiration><AccessKeyId>ASIAKEY</AccessKeyId>\
    </Credentials></AssumeRoleWithWebIdentityResult></AssumeRoleWithWebIdentityResponse>";

const WEB_IDENTITY: [(&str, &str); 3] = [
    ("AWS_WEB_IDENTITY_TOKEN_FILE", "DIR/token"),
    ("AWS_ROLE_ARN", "arn:role"),
    ("AWS_ENDPOINT_URL_STS", "URL"),
];

/// A node with a cloud identity, its identity endpoint, and a model server that may receive its tokens.
struct Fixture {
    host: Host,
    dir: tempfile::TempDir,
    cloud: FakeUpstream,
    model: FakeUpstream,
    egress: Egress,
}

impl Fixture {
    /// In `variables`, `URL` and `HOST` stand for the identity endpoint and `DIR` for a directory with a file `token`.
    /// The endpoint gives `responses` in turn and repeats the last.
    async fn start(identity: CloudIdentity, variables: &[(&str, &str)], responses: Vec<Step>) -> Self {
        let net = MemoryNetwork::new();
        let dir = tempfile::tempdir().unwrap();
        let cloud =
            FakeUpstream::start(&net, move |nth| vec![responses[nth.min(responses.len() - 1)].clone()]).await;
        let model = FakeUpstream::start(&net, |_request| vec![ok(ANSWER)]).await;
        let filled = variables.iter().map(|(name, value)| (*name, fill(value, &cloud, &dir)));
        // The proxy refuses connections, so any request that used it would fail.
        let fixed = [("PORTOLAN_IDENTITY_ORIGINS", model.url()), ("HTTP_PROXY", "proxy:2".to_owned())];
        let host = net.host().with_environment(Environment::new(fixed.into_iter().chain(filled)));
        let egress = Egress::new(&host, options());
        let world = Self { host, dir, cloud, model, egress };
        world.install(identity, &world.model.url(), ProxyChoice::Environment);
        world.write("token", "subject-one\n").await;
        world
    }

    fn install(&self, identity: CloudIdentity, url: &str, proxy: ProxyChoice) {
        let keys =
            vec![UpstreamKey { credential: Credential::new(Auth::Identity(identity), ""), ..key("k", 1) }];
        let origin = url.parse::<crate::Origin>().unwrap().with_proxy(proxy);
        self.egress.install(vec![Upstream { keys, origin, ..upstream("a", &self.model) }]);
    }

    async fn write(&self, name: &str, content: &str) {
        let content = fill(content, &self.cloud, &self.dir).into();
        runtime::write_atomic(self.host.disk().as_ref(), &self.dir.path().join(name), content).await.unwrap();
    }

    /// Makes a call, and checks that each request to the identity endpoint has the given parts.
    async fn expect_requests(&self, expected: &[&[&str]]) {
        read(ask(&self.egress, false).await.unwrap()).await;
        let requests = self.cloud.requests();
        assert_eq!(requests.len(), expected.len(), "{requests:?}");
        for (request, parts) in requests.iter().zip(expected) {
            assert!(parts.iter().all(|part| request.contains(part)), "{request} lacks one of {parts:?}");
        }
    }

    fn expect_aws_signature(&self) {
        let request = &self.model.requests()[0];
        let parts = [
            "Credential=ASIAKEY/",
            "/eu-west-1/bedrock/aws4_request",
            "x-amz-security-token: aws/session=\r\n",
        ];
        assert!(
            parts.iter().all(|part| request.contains(part)) && !request.contains("aws-secret"),
            "{request}"
        );
    }

    /// Makes a call that must fail before it reaches the model, and returns all that is said about it.
    async fn failure(&self) -> String {
        let failed = ask(&self.egress, false).await.unwrap_err();
        assert_eq!((failed.failure.code, failed.tail.reached_upstream), (Code::UpstreamAuth, false));
        assert_eq!((self.egress.keys()[0].suspended, self.model.connections()), (None, 0));
        format!("{failed:?}")
    }
}

fn fill(text: &str, cloud: &FakeUpstream, dir: &tempfile::TempDir) -> String {
    let url = cloud.url().replace("127.0.0.1", "identity.example");
    text.replace("URL", &url)
        .replace("HOST", &url.replace("http://", ""))
        .replace("DIR", dir.path().to_str().unwrap())
}

fn aws() -> CloudIdentity {
    CloudIdentity::Aws(Sigv4 { region: "eu-west-1".into(), service: "bedrock".into() })
}

fn azure() -> CloudIdentity {
    CloudIdentity::Azure { scope: "api://ai/.default".into() }
}

#[tokio::test(start_paused = true)]
async fn aws_web_identity_is_exchanged_once_and_renewed_early_with_the_rotated_file() {
    let world = Fixture::start(aws(), &WEB_IDENTITY, vec![ok(AWS_XML)]).await;
    assert_eq!(world.cloud.connections(), 0);
    assert!(join_all((0..5).map(|_call| ask(&world.egress, false))).await.iter().all(Result::is_ok));
    let form = "Action=AssumeRoleWithWebIdentity&Version=2011-06-15&RoleArn=arn%3Arole&RoleSessionName=portolan\
        &WebIdentityToken=subject-one";
    world.expect_requests(&[&["POST / ", form]]).await;
    assert!(world.cloud.requests()[0].ends_with(form));
    world.expect_aws_signature();

    world.write("token", "subject-two").await;
    world.host.sleep(Duration::from_secs(19 * 3_600)).await;
    ask(&world.egress, false).await.unwrap();
    world.host.sleep(Duration::from_secs(1)).await;
    world.expect_requests(&[&[form], &["WebIdentityToken=subject-two"]]).await;
}

#[tokio::test(start_paused = true)]
async fn aws_container_credentials_are_fetched_with_the_authorization_token() {
    for (variable, value) in [
        ("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", "DIR/token"),
        ("AWS_CONTAINER_AUTHORIZATION_TOKEN", "subject-one"),
    ] {
        let variables = [("AWS_CONTAINER_CREDENTIALS_FULL_URI", "URL/v1/credentials"), (variable, value)];
        let world = Fixture::start(aws(), &variables, vec![ok(AWS_JSON)]).await;
        world.expect_requests(&[&["GET /v1/credentials ", "authorization: subject-one\r\n"]]).await;
        world.expect_aws_signature();
    }
}

#[tokio::test(start_paused = true)]
async fn an_aws_instance_role_is_fetched_within_a_metadata_session() {
    let responses = vec![ok("session"), ok("gateway\n"), ok(AWS_JSON)];
    let world = Fixture::start(aws(), &[("AWS_EC2_METADATA_SERVICE_ENDPOINT", "URL/")], responses).await;
    let session = "x-aws-ec2-metadata-token: session\r\n";
    world
        .expect_requests(&[
            &["PUT /latest/api/token ", "x-aws-ec2-metadata-token-ttl-seconds: 60\r\n"],
            &["GET /latest/meta-data/iam/security-credentials/ ", session],
            &["GET /latest/meta-data/iam/security-credentials/gateway ", session],
        ])
        .await;
    world.expect_aws_signature();
}

#[tokio::test(start_paused = true)]
async fn googles_metadata_server_issues_a_bearer_token() {
    let world =
        Fixture::start(CloudIdentity::Google, &[("GCE_METADATA_HOST", "HOST")], vec![ok(BEARER_JSON)]).await;
    let line = "GET /computeMetadata/v1/instance/service-accounts/default/token ";
    world.expect_requests(&[&[line, "metadata-flavor: Google\r\n"]]).await;
    assert!(world.model.requests()[0].contains(BEARER_HEADER));
}

#[tokio::test(start_paused = true)]
async fn a_google_external_account_is_exchanged_and_may_impersonate_a_service_account() {
    let variables = [("GOOGLE_APPLICATION_CREDENTIALS", "DIR/account")];
    let account = r#"{"type":"external_account","audience":"pool","subject_token_type":"jwt","token_url":"URL/v1/token","#;
    let exchange: &[&str] = &[
        "POST /v1/token ",
        "grant_type=urn%3Aietf%3Aparams%3Aoauth%3Agrant-type%3Atoken-exchange&audience=pool&",
        "&subject_token=subject-one&subject_token_type=jwt",
    ];
    let world = Fixture::start(CloudIdentity::Google, &variables, vec![ok(BEARER_JSON)]).await;
    world.write("account", &format!(r#"{account}"credential_source":{{"file":"DIR/token"}}}}"#)).await;
    world.expect_requests(&[exchange]).await;
    assert!(world.model.requests()[0].contains(BEARER_HEADER));

    let impersonated = ok(r#"{"accessToken":"of-account","expireTime":"2999-01-01T00:00:00Z"}"#);
    let world = Fixture::start(CloudIdentity::Google, &variables, vec![ok(BEARER_JSON), impersonated]).await;
    let more = r#""service_account_impersonation_url":"URL/sa@p:generateAccessToken","credential_source":
        {"file":"DIR/token","format":{"type":"json","subject_token_field_name":"id"}}}"#;
    world.write("account", &[account, more].concat()).await;
    world.write("token", r#"{"id":"subject-one"}"#).await;
    world
        .expect_requests(&[
            exchange,
            &["POST /sa@p:generateAccessToken ", BEARER_HEADER, r#""lifetime":"3600s""#],
        ])
        .await;
    assert!(world.model.requests()[0].contains("authorization: Bearer of-account\r\n"));
}

#[tokio::test(start_paused = true)]
async fn azure_issues_a_token_to_a_workload_identity_or_a_managed_identity() {
    type Case<'a> = (&'a [(&'a str, &'a str)], &'a [&'a str]);
    let id = ("AZURE_CLIENT_ID", "app");
    let cases: [Case<'_>; 3] = [
        (
            &[
                ("AZURE_FEDERATED_TOKEN_FILE", "DIR/token"),
                ("AZURE_TENANT_ID", "t"),
                ("AZURE_AUTHORITY_HOST", "URL/"),
                id,
            ],
            &[
                "POST /t/oauth2/v2.0/token ",
                "client_id=app&",
                "&client_assertion=subject-one&scope=api%3A%2F%2Fai%2F.default",
            ],
        ),
        (
            &[("AZURE_POD_IDENTITY_AUTHORITY_HOST", "URL")],
            &[
                "GET /metadata/identity/oauth2/token?api-version=2018-02-01&resource=api%3A%2F%2Fai ",
                "metadata: true\r\n",
            ],
        ),
        (
            &[("IDENTITY_ENDPOINT", "URL/msi"), ("IDENTITY_HEADER", "h"), id],
            &[
                "GET /msi?api-version=2019-08-01&resource=api%3A%2F%2Fai&client_id=app ",
                "x-identity-header: h\r\n",
            ],
        ),
    ];
    for (variables, parts) in cases {
        let world = Fixture::start(azure(), variables, vec![ok(BEARER_JSON)]).await;
        world.expect_requests(&[parts]).await;
        assert!(world.model.requests()[0].contains(BEARER_HEADER));
    }
}

#[tokio::test(start_paused = true)]
async fn a_token_is_not_even_fetched_for_a_recipient_that_the_node_does_not_allow() {
    let world = Fixture::start(aws(), &WEB_IDENTITY, vec![ok(AWS_XML)]).await;
    world.install(aws(), &world.model.url().replace("127.0.0.1", "other.example"), ProxyChoice::Direct);
    assert!(world.failure().await.contains("list its origin in PORTOLAN_IDENTITY_ORIGINS"));
    world.install(aws(), &world.model.url(), ProxyChoice::Url("http://proxy:2".into()));
    assert!(world.failure().await.contains("proxy could read the token"));
    assert_eq!(world.cloud.connections(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_failure_names_its_cause_and_no_token() {
    let denied =
        with_status("400 Bad", "", "<Error><Code>ExpiredToken</Code><Message>subject-one</Message></Error>");
    let [file, role, sts] = WEB_IDENTITY;
    let disabled = [("AWS_EC2_METADATA_DISABLED", "true"), ("AWS_EC2_METADATA_SERVICE_ENDPOINT", "URL")];
    for (variables, response, told) in [
        (&WEB_IDENTITY[..], denied, "AWS STS answered 400 (ExpiredToken)"),
        (&WEB_IDENTITY, ok("subject-one"), "the response of AWS STS has an unexpected format"),
        (&[file, sts], ok(AWS_XML), "AWS_WEB_IDENTITY_TOKEN_FILE is set without AWS_ROLE_ARN"),
        (
            &[(file.0, "DIR/absent"), role, sts],
            ok(AWS_XML),
            "cannot read the file in AWS_WEB_IDENTITY_TOKEN_FILE",
        ),
        (&disabled, ok(AWS_JSON), "AWS_EC2_METADATA_DISABLED is true"),
    ] {
        let said = Fixture::start(aws(), variables, vec![response]).await.failure().await;
        assert!(said.contains(told) && !said.contains("subject-one"), "{said}");
    }
    let world = Fixture::start(aws(), &WEB_IDENTITY, vec![ok(AWS_XML)]).await;
    world.write("token", &"x".repeat(70_000)).await;
    assert!(world.failure().await.contains("must hold 1 to 65536 bytes"));
}

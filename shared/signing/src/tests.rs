//! The expected signatures come from independent implementations: botocore, Python's `hmac`, and `openssl dgst -sign`.

use std::time::Duration;

use wire::catalog::{ClientAuth, Hmac, Jwt, Oauth2, SignatureEncoding, Sigv4};

use super::*;

const REQUEST: SignableRequest<'_> = SignableRequest {
    method: "POST",
    host: "models.example:8443",
    target: "/model/arn%3Aaws%2Fv1%3A0/converse?b=2&a=x%20y",
    body: br#"{"a":1}"#,
    at: WallMs::from_millis(1_700_000_000_123),
};

#[test]
fn aws_signatures_are_those_of_its_sdk() {
    let scheme = Sigv4 { region: "eu-west-1".into(), service: "bedrock".into() };
    for (credential, more, signature) in [
        ("AKID:se/cret+", "", "a43250294d34f5b90e13e709d02b3a0a45e76f98b96d277acd03a5c90afaa780"),
        (
            "AKID:se/cret+:to=ken",
            ";x-amz-security-token",
            "1956a02b490cc023023bd55d2eb5cce986d2e52d72cb5c910b420d97045e36de",
        ),
    ] {
        let headers = sigv4::sign(&scheme, credential, &REQUEST).unwrap();
        let scope = "AKID/20231114/eu-west-1/bedrock/aws4_request";
        let expected = format!(
            "AWS4-HMAC-SHA256 Credential={scope}, SignedHeaders=host;x-amz-date{more}, Signature={signature}"
        );
        assert_eq!(headers.last().unwrap(), &("authorization", expected));
    }
}

#[test]
fn a_request_to_google_storage_is_signed_with_its_generation() {
    let request = SignableRequest { method: "PUT", target: "/b/a%407", ..REQUEST };
    let headers = sigv4::sign_google_storage(["ID", "secret"], &request, Some(7));
    let expected = "GOOG4-HMAC-SHA256 Credential=ID/20231114/auto/storage/goog4_request, \
        SignedHeaders=host;x-goog-content-sha256;x-goog-date;x-goog-if-generation-match, \
        Signature=1bf66d42db54fd91aa9295a5810c5ab24a651e52450b19dc6d6e6154f9a2944b";
    assert_eq!(headers.last().unwrap().1, expected);
}

#[test]
fn a_described_text_is_signed() {
    let sign = "{{method}} {{host}} {{path}} {{timestamp}} {{timestamp_ms}} {{body_sha256}} {{body}}";
    for (encoding, signature) in [
        (SignatureEncoding::Hex, "9f367283f23c29e57e5bbc9c13e29fb6f8a79362bfd2dcd1dde41a2a2c09b8b8"),
        (SignatureEncoding::Base64, "nzZyg/I8KeV+W7ycE+Kftvink2K/0tzR3eQaKiwJuLg="),
    ] {
        let headers = [("x-sig".into(), "{{key_id}} {{date}} {{nonce}} {{signature}}".into())].into();
        let scheme = Hmac { sign: sign.into(), headers, encoding };
        let expected = format!("id Tue, 14 Nov 2023 22:13:20 GMT {:032} {signature}", 7);
        assert_eq!(hmac::sign(&scheme, "id:secret", &REQUEST, 7).unwrap(), [("x-sig", expected)]);
        assert_eq!(check(&Auth::Hmac(scheme), "secret").unwrap_err().to_string(), "must be KEY_ID:SECRET");
    }
}

#[test]
fn tokens_are_signed_by_a_secret_or_a_private_key() {
    for (algorithm, credential, digest) in [
        (JwtAlgorithm::Hs256, "secret", "f84bcff70c6536a581c222abfee87dffccaae6fc49e046f3f006b2d981ec44df"),
        (
            JwtAlgorithm::Rs256,
            include_str!("tests/rsa.txt"),
            "ee1fd4bb5cc4ed86ed27e33d83e023a6ea9ffb75dd43086a597223ba370092f3",
        ),
    ] {
        let claims = [("iss".into(), "us".into())].into();
        let scheme = Jwt { algorithm, key_id: Some("k1".into()), claims, lifetime_s: 60, token_url: None };
        let token = jwt::sign(&scheme, credential, REQUEST.at, 7).unwrap();
        assert_eq!(sha256_hex(token.as_bytes()), digest, "{token}");
        assert!(check(&Auth::Jwt(scheme), "no key").is_err());
    }
}

#[test]
fn a_client_is_named_once_and_encoded() {
    let grant = |client_auth| {
        let scheme =
            Oauth2 { token_url: String::new(), params: [("scope".into(), "a b".into())].into(), client_auth };
        let grant = oauth2::TokenRequest::client_credentials(&scheme, "urn%3Aid:s&:t").unwrap();
        (grant.form, grant.authorization)
    };
    let form = "grant_type=client_credentials&scope=a%20b";
    assert_eq!(grant(ClientAuth::Basic), (form.into(), Some("Basic dXJuJTNBaWQ6cyUyNiUzQXQ=".into())));
    assert_eq!(grant(ClientAuth::Post), (format!("{form}&client_id=urn%3Aid&client_secret=s%26%3At"), None));
}

#[test]
fn only_a_bearer_token_that_a_header_can_carry_is_taken() {
    let lasts = |rest: &str| {
        oauth2::token(format!(r#"{{"access_token":{rest}}}"#).as_bytes()).map(|(_token, lasts)| lasts)
    };
    assert_eq!(lasts(r#""t","expires_in":"60""#), Some(Duration::from_secs(60)));
    assert_eq!(lasts(r#""t","expires_in":18446744073709551615"#), Some(Duration::from_secs(86_400)));
    assert_eq!([r#""""#, r#""a\r\nb: c""#, r#""t","token_type":"mac""#].map(lasts), [None; 3]);
}

#[test]
fn a_mutated_token_response_gives_nothing_or_a_header_value_with_a_bounded_lifetime() {
    let samples = [
        r#"{"access_token":"t","token_type":"Bearer","expires_in":"3599","expires_on":1700003600}"#,
        r#"{"accessToken":"t","expireTime":"2023-11-14T23:13:20Z","error":"invalid_client"}"#,
        r#"{"AccessKeyId":"a","SecretAccessKey":"s","Token":"t","Expiration":"2023-11-14T23:13:20Z"}"#,
        "<AccessKeyId>a</AccessKeyId><SecretAccessKey>s</SecretAccessKey><SessionToken>t</SessionToken>\
         <Expiration>2023-11-14T23:13:20Z</Expiration><Code>Denied</Code>",
    ];
    let now = WallMs::from_millis(1_700_000_000_000);
    fuzzing::check(&samples, |body| {
        let tokens = [
            oauth2::token(body),
            identity::azure_managed_token(body, now),
            identity::google_impersonated_token(body, now),
            identity::aws_metadata_credential(body, now),
            identity::aws_sts_credential(body, now),
        ];
        for (token, lifetime) in tokens.into_iter().flatten() {
            assert!(!token.is_empty() && token.bytes().all(|byte| byte.is_ascii_graphic()));
            assert!((1..=86_400).contains(&lifetime.as_secs()));
        }
        let codes = [identity::error_code(body), oauth2::error(body).map(str::to_owned)];
        assert!(codes.iter().flatten().all(|code| code.len() <= 48 && !code.contains(char::is_numeric)));
    });
}

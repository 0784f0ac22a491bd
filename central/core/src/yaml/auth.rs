//! Parsing and export of a provider's `auth`.

use base::template;
use serde::Deserialize;
use serde_json::{Value as Json, json};
use settings::shape::Shape::{Defined, MapOf, Object, OneOf};
use settings::shape::{INTEGER, Shape, TEXT};
use settings::{FieldReader, SettingValue, text, whole};
use signing::hmac::PLACEHOLDERS;
use wire::catalog::{Auth, ClientAuth, CloudIdentity, Hmac, Jwt, Oauth2, SignatureEncoding, Sigv4};

use super::secrets;
use super::secrets::{public_json, public_map_json, public_text};
use super::values::{fixed_header_value, header_name, header_value, text_template, token, variant};
use crate::catalog::url;

/// The scheme that a provider's `auth` names, without the scheme's settings.
#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
enum AuthSchemeName {
    Bearer,
    Header,
    Query,
    Oauth2,
    Hmac,
    Sigv4,
    Jwt,
    AwsIdentity,
    GoogleIdentity,
    AzureIdentity,
    Client,
}

/// The fields that one scheme or another takes.
const SCHEME_FIELDS: [&str; 15] = [
    "name",
    "prefix",
    "token_url",
    "params",
    "client_auth",
    "sign",
    "encoding",
    "headers",
    "region",
    "service",
    "algorithm",
    "key_id",
    "lifetime_s",
    "claims",
    "scope",
];

/// The scope of Azure OpenAI and the other AI services.
const AZURE_SCOPE: &str = "https://cognitiveservices.azure.com/.default";

pub(super) const SHAPE: Shape = Defined(
    "auth",
    &Object(fields! {
        /// Selects the other fields. With `client`, each client sends its own credential. That and the three cloud
        /// identities take no `credential` or `keys`. Default: required.
        "scheme": OneOf(&[
            "bearer", "header", "query", "oauth2", "jwt", "sigv4", "hmac", "aws_identity", "google_identity",
            "azure_identity", "client"
        ]);
        /// Required for `header` and `query`: the header or query parameter that carries the credential.
        "name": TEXT;
        /// `header`: text in front of the credential. Default: empty.
        "prefix": secrets::PUBLIC;
        /// The token endpoint; required for `oauth2`. Without it, a `jwt` is itself the bearer token.
        "token_url": TEXT;
        /// `oauth2`: extra parameters of the grant, such as `scope`.
        "params": MapOf(&secrets::PUBLIC);
        /// `oauth2`: whether the client's credentials go in HTTP Basic or in the body. Default: `basic`.
        "client_auth": OneOf(&["basic", "post"]);
        /// Required for `jwt`: the signature algorithm.
        "algorithm": OneOf(&["HS256", "RS256"]);
        /// `jwt`: claims other than `iat`, `exp` and `jti`. `token_url` requires `iss`.
        "claims": MapOf(&secrets::PUBLIC);
        /// `jwt`: the `kid` header.
        "key_id": TEXT;
        /// `jwt`: the token's lifetime. Range: 30 to 86400. Default: `600`.
        "lifetime_s": INTEGER;
        /// Required for `sigv4` and `aws_identity`: the signing region, such as `eu-central-1`.
        "region": TEXT;
        /// The signing service; required for `sigv4`. Default: `bedrock` for `aws_identity`.
        "service": TEXT;
        /// `azure_identity`: the token's scope. Default: `https://cognitiveservices.azure.com/.default`.
        "scope": TEXT;
        /// Required for `hmac`: a template of the string to sign.
        "sign": TEXT;
        /// Required for `hmac`: templates of headers to add. One must contain `{{signature}}`.
        "headers": MapOf(&TEXT);
        /// `hmac`: encoding of the signature. Default: `hex`.
        "encoding": OneOf(&["hex", "base64"]);
    }),
);

pub(super) fn read(fields: &mut FieldReader<'_, '_>) -> Option<Auth> {
    fields.mapping("auth", auth).map(Option::unwrap_or_default)
}

fn auth(fields: &mut FieldReader<'_, '_>) -> Option<Auth> {
    let scheme = fields.required("scheme", variant);
    let is_known = scheme.is_some();
    let auth = scheme.and_then(|scheme| settings_of(fields, &scheme));
    for name in fields.skip(&SCHEME_FIELDS).into_iter().filter(|_name| is_known) {
        fields.invalid(name, "does not apply to this `scheme`; leave it out");
    }
    auth
}

fn settings_of(fields: &mut FieldReader<'_, '_>, scheme: &AuthSchemeName) -> Option<Auth> {
    Some(match scheme {
        AuthSchemeName::Bearer => Auth::Bearer,
        AuthSchemeName::Client => Auth::Client(()),
        AuthSchemeName::Header => {
            let name = fields.required("name", header_name);
            let prefix = fields.or("prefix", fixed_header_value, String::new());
            Auth::Header { name: name?, prefix: prefix? }
        }
        AuthSchemeName::Query => Auth::Query { name: fields.required("name", token)? },
        AuthSchemeName::Oauth2 => Auth::Oauth2(oauth2(fields)?),
        AuthSchemeName::Hmac => Auth::Hmac(hmac(fields)?),
        AuthSchemeName::Sigv4 => {
            let [region, service] = ["region", "service"].map(|name| fields.required(name, token));
            Auth::Sigv4(Sigv4 { region: region?, service: service? })
        }
        AuthSchemeName::Jwt => Auth::Jwt(jwt(fields)?),
        AuthSchemeName::AwsIdentity => {
            let region = fields.required("region", token);
            let service = fields.or("service", token, "bedrock".to_owned());
            Auth::Identity(CloudIdentity::Aws(Sigv4 { region: region?, service: service? }))
        }
        AuthSchemeName::GoogleIdentity => Auth::Identity(CloudIdentity::Google),
        AuthSchemeName::AzureIdentity => {
            let scope = fields.or("scope", azure_scope, AZURE_SCOPE.to_owned())?;
            Auth::Identity(CloudIdentity::Azure { scope })
        }
    })
}

fn oauth2(fields: &mut FieldReader<'_, '_>) -> Option<Oauth2> {
    let token_url = fields.required("token_url", endpoint);
    let params = fields.entries(
        "params",
        |name| unreserved_name(name, &["grant_type", "client_id", "client_secret"]),
        public_text,
    );
    let client_auth = fields.or("client_auth", variant, ClientAuth::Basic);
    Some(Oauth2 { token_url: token_url?, params: params?, client_auth: client_auth? })
}

fn hmac(fields: &mut FieldReader<'_, '_>) -> Option<Hmac> {
    let sign =
        fields.required("sign", |value| text_template(value, &[&PLACEHOLDERS[..], &["body"]].concat()));
    let encoding = fields.or("encoding", variant, SignatureEncoding::Hex);
    let headers = fields.entries("headers", header_name, |value| {
        header_value(value)?;
        text_template(value, &[&PLACEHOLDERS[..], &["signature"]].concat())
    })?;
    if !headers.values().flat_map(|value| template::names(value)).any(|name| name == "signature") {
        fields.missing(
            "headers",
            "no header carries the signature; add one such as x-signature: \"{{signature}}\"",
        );
    }
    Some(Hmac { sign: sign?, headers, encoding: encoding? })
}

fn jwt(fields: &mut FieldReader<'_, '_>) -> Option<Jwt> {
    let algorithm = fields.required("algorithm", variant);
    let key_id = fields.optional("key_id", text);
    let lifetime_s = fields.or("lifetime_s", lifetime, 600);
    let token_url = fields.optional("token_url", endpoint);
    let claims =
        fields.entries("claims", |name| unreserved_name(name, &["iat", "exp", "jti"]), public_text)?;
    if matches!(token_url, Some(Some(_))) && !claims.contains_key("iss") {
        fields
            .missing("claims.iss", "is required with `token_url`; give the account that the key belongs to");
    }
    Some(Jwt {
        algorithm: algorithm?,
        key_id: key_id?,
        claims,
        lifetime_s: lifetime_s?,
        token_url: token_url?,
    })
}

pub(super) fn to_json(auth: &Auth) -> Json {
    let (scheme, mut exported) = match auth {
        Auth::Dialect => return Json::Null,
        Auth::Bearer => ("bearer", json!({})),
        Auth::Client(()) => ("client", json!({})),
        Auth::Header { name, prefix } => ("header", json!({"name": name, "prefix": public_json(prefix)})),
        Auth::Query { name } => ("query", json!({"name": name})),
        Auth::Oauth2(scheme) => ("oauth2", json!(scheme)),
        Auth::Hmac(scheme) => ("hmac", json!(scheme)),
        Auth::Sigv4(scheme) => ("sigv4", json!(scheme)),
        Auth::Jwt(scheme) => ("jwt", json!(scheme)),
        Auth::Identity(identity) => match identity {
            CloudIdentity::Aws(scheme) => ("aws_identity", json!(scheme)),
            CloudIdentity::Google => ("google_identity", json!({})),
            CloudIdentity::Azure { scope } => ("azure_identity", json!({"scope": scope})),
        },
    };
    if let Some(fields) = exported.as_object_mut() {
        let public = match auth {
            Auth::Oauth2(scheme) => Some(("params", &scheme.params)),
            Auth::Jwt(scheme) => Some(("claims", &scheme.claims)),
            _without_map => None,
        };
        fields.extend(public.map(|(name, values)| (name.to_owned(), public_map_json(values))));
        fields.insert("scheme".to_owned(), scheme.into());
    }
    exported
}

fn lifetime(value: &SettingValue) -> Result<u32, String> {
    Some(whole(value)?)
        .filter(|seconds| (30..=86_400).contains(seconds))
        .ok_or_else(|| "must be from 30 to 86400".to_owned())
}

fn azure_scope(value: &SettingValue) -> Result<String, String> {
    Some(text(value)?)
        .filter(|scope| scope.ends_with("/.default") && scope.bytes().all(|byte| byte.is_ascii_graphic()))
        .ok_or_else(|| format!("must be one scope that ends with /.default, such as {AZURE_SCOPE}"))
}

fn endpoint(value: &SettingValue) -> Result<String, String> {
    let given = text(value)?;
    url::check_endpoint(&given).map_err(|fault| fault.to_string())?;
    Ok(given)
}

fn unreserved_name(name: &SettingValue, reserved: &[&str]) -> Result<String, String> {
    Some(text(name)?)
        .filter(|name| !reserved.contains(&name.as_str()))
        .ok_or_else(|| "is set by the gateway; leave it out".to_owned())
}

//! The requests of one sign-in: the authorization code flow (OpenID Connect Core, section 3.1) and the device flow.
//!
//! A sign-in's only state is a random verifier, which the browser or the command keeps, so any node can finish it. The PKCE
//! challenge and the nonce are hashes of it. A stolen code is therefore useless here, even at an issuer without PKCE.

use central_api::DeviceCode;
use central_core::access::NAME_CLAIMS;
use jwt::{Claims, Discovery};
use serde_json::{Map, Value, json};
use signing::oauth2::form;
use wire::catalog::issuer::{Issuer, SignIn};

use super::{DEVICE_GRANT, IssuerClient, OAuthError, code_challenge, read_device_code, text};

/// The scopes to ask for if the issuer lists them, each with whether to ask an issuer that lists none.
const WANTED_SCOPES: [(&str, bool); 3] = [("email", true), ("profile", true), ("groups", false)];

/// One sign-in at an issuer.
pub struct SignInFlow {
    pub client: IssuerClient,
    pub issuer: Issuer,
    pub settings: SignIn,
    pub secret: Option<String>,
    pub discovery: Discovery,
    pub verifier: String,
    /// `None` in the device flow.
    pub redirect_uri: Option<String>,
}

impl SignInFlow {
    /// The nonce that the ID token must have. The device flow has none.
    pub fn nonce(&self) -> Option<String> {
        let has_nonce = self.redirect_uri.is_some() && self.settings.uses_id_token;
        has_nonce.then(|| code_challenge(&format!("nonce {}", self.verifier)))
    }

    /// The page at which the code flow begins.
    pub fn authorization_url(&self, state: &str) -> Result<String, OAuthError> {
        let endpoint =
            self.endpoint("authorization_endpoint", self.discovery.authorization_endpoint.as_deref())?;
        let scope = self.scope();
        let challenge = code_challenge(&self.verifier);
        let nonce = self.nonce();
        let claims = self.claims_request();
        let mut fields = vec![
            ("response_type", "code"),
            ("client_id", self.settings.client_id.as_str()),
            ("state", state),
        ];
        for (name, value) in [("redirect_uri", &self.redirect_uri), ("nonce", &nonce), ("claims", &claims)] {
            fields.extend(value.as_deref().map(|value| (name, value)));
        }
        fields.extend(self.authorization_fields(&scope, &challenge));
        Ok(format!("{endpoint}{}{}", if endpoint.contains('?') { '&' } else { '?' }, form(&fields)))
    }

    /// Begins the device flow, and returns its page and its codes.
    pub async fn request_device_code(&self) -> Result<(String, DeviceCode), OAuthError> {
        if self.secret.is_some() && !self.discovery.device_flow_takes_secret() {
            return Err(OAuthError::other(
                "its device flow is only for clients without a secret; use `--flow browser`",
            ));
        }
        let endpoint = self.discovery.device_authorization_endpoint.as_deref();
        let endpoint = self.endpoint("device_authorization_endpoint", endpoint)?;
        let scope = self.scope();
        let challenge = code_challenge(&self.verifier);
        read_device_code(&self.post(endpoint, &self.authorization_fields(&scope, &challenge)).await?)
    }

    /// Exchanges the parameters of the issuer's redirect for tokens.
    pub async fn redeem_redirect(&self, response: &[(String, String)]) -> Result<Value, OAuthError> {
        // RFC 9207: a code of one issuer must not be sent to another.
        if parameter(response, "iss").is_some_and(|iss| iss != self.issuer.url) {
            return Err(OAuthError::other("the redirect names another issuer"));
        }
        let Some(code) = parameter(response, "code") else {
            let error = parameter(response, "error").unwrap_or("without a code");
            return Err(OAuthError::refusal(error, parameter(response, "error_description")));
        };
        let redirect_uri = self.redirect_uri.as_deref().unwrap_or_default();
        self.redeem(&[("grant_type", "authorization_code"), ("code", code), ("redirect_uri", redirect_uri)])
            .await
    }

    /// Asks once for the tokens of a device code.
    pub async fn redeem_device_code(&self, code: &str) -> Result<Value, OAuthError> {
        self.redeem(&[("grant_type", DEVICE_GRANT), ("device_code", code)]).await
    }

    /// Adds the claims that many issuers leave out of an ID token (OpenID Connect Core, section 5.4).
    pub async fn add_user_info(&self, tokens: &Value, claims: &mut Claims) -> Result<(), String> {
        let endpoint = self.discovery.userinfo_endpoint.as_deref().filter(|_url| self.settings.uses_id_token);
        let Some((url, token)) = endpoint.zip(text(tokens, "access_token")) else { return Ok(()) };
        let response = self.client.get(url, Some(&token)).await?;
        claims.add_user_info(&response).map_err(str::to_owned)
    }

    async fn redeem(&self, grant: &[(&str, &str)]) -> Result<Value, OAuthError> {
        let mut fields = grant.to_vec();
        fields.extend(self.uses_pkce().then_some(("code_verifier", self.verifier.as_str())));
        fields
            .extend(jwt::resource_indicator(&self.settings.audience).map(|resource| ("resource", resource)));
        self.post(self.endpoint("token_endpoint", self.discovery.token_endpoint.as_deref())?, &fields).await
    }

    /// A client is often registered for only one of the issuer's two ways to send a secret, so both are tried.
    async fn post(&self, url: &str, fields: &[(&str, &str)]) -> Result<Value, OAuthError> {
        let client = (self.settings.client_id.as_str(), self.secret.as_deref());
        let takes_form =
            self.discovery.lists("token_endpoint_auth_methods_supported", "client_secret_post") == Some(true);
        match self.client.post(url, client, !takes_form, fields).await {
            Err(error) if self.secret.is_some() && error.is_about_client() => {
                let second = self.client.post(url, client, takes_form, fields).await;
                second.map_err(
                    |other| if other.code.as_deref() == Some("invalid_request") { error } else { other },
                )
            }
            first => first,
        }
    }

    fn endpoint<'a>(&self, name: &str, url: Option<&'a str>) -> Result<&'a str, OAuthError> {
        url.filter(|url| jwt::check_url(url, self.issuer.allows_http).is_ok())
            .ok_or_else(|| OAuthError::other(format!("its discovery document has no usable `{name}`")))
    }

    /// An access token has no nonce, so only PKCE binds its code to the verifier.
    fn uses_pkce(&self) -> bool {
        self.discovery.supports_pkce() || !self.settings.uses_id_token
    }

    fn authorization_fields<'a>(&'a self, scope: &'a str, challenge: &'a str) -> Vec<(&'a str, &'a str)> {
        let mut fields = vec![("scope", scope)];
        let audience = self.settings.audience.as_str();
        if self.uses_pkce() {
            fields.extend([("code_challenge", challenge), ("code_challenge_method", "S256")]);
        }
        // Some issuers select an access token's audience by `audience` instead of `resource`. Others must ignore it.
        fields.extend((!audience.is_empty()).then_some(("audience", audience)));
        fields.extend(jwt::resource_indicator(audience).map(|resource| ("resource", resource)));
        fields
    }

    fn scope(&self) -> String {
        let mut scopes: Vec<&str> = self.settings.scopes.iter().map(String::as_str).collect();
        if self.settings.uses_id_token {
            if scopes.is_empty() {
                let offered = WANTED_SCOPES.into_iter().filter(|(scope, otherwise)| {
                    self.discovery.lists("scopes_supported", scope).unwrap_or(*otherwise)
                });
                scopes.extend(offered.map(|(scope, _otherwise)| scope));
            }
            if !scopes.contains(&"openid") {
                scopes.insert(0, "openid");
            }
        }
        // The session outlives the tokens without being refreshed.
        scopes.retain(|scope| *scope != "offline_access");
        scopes.join(" ")
    }

    /// Asks by name for the claims that are read, at an issuer that has no standard scope for them.
    fn claims_request(&self) -> Option<String> {
        let own = self
            .settings
            .name_claim
            .as_deref()
            .into_iter()
            .chain([self.settings.groups_claim.as_str(), "email_verified"]);
        let offered = own.chain(NAME_CLAIMS).filter(|claim| self.discovery.offers_claim(claim));
        let wanted: Map<String, Value> = offered.map(|claim| (claim.to_owned(), Value::Null)).collect();
        let lacks_scope = self.discovery.lists("scopes_supported", "profile") == Some(false);
        (self.settings.uses_id_token && lacks_scope && !wanted.is_empty())
            .then(|| json!({ "userinfo": wanted }).to_string())
    }
}

/// The first parameter of this name in a redirect.
pub fn parameter<'a>(pairs: &'a [(String, String)], name: &str) -> Option<&'a str> {
    pairs.iter().find(|(known, _value)| known == name).map(|(_name, value)| value.as_str())
}

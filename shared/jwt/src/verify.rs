//! The checks of a token. The signature comes last, so that only a token that is right in every other way costs a
//! verification or a fetch of keys.

use std::time::Duration;

use base::{WallMs, base64};
use serde_json::Value;
use wire::catalog::issuer::{Issuer, PublicKey, SignatureAlgorithm};

use crate::{Claims, MAX_TOKEN_BYTES, TokenError, signature};

/// The time by which `nbf` and `iat` may be in the future. `exp` has no such allowance.
const CLOCK_SKEW: Duration = Duration::from_secs(60);

/// The limit of OpenID Connect.
const MAX_SUBJECT_BYTES: usize = 255;

/// The use that a token is presented for. Each has its own audiences.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// A client's request to an edge.
    Client,
    /// An operator's request to the admin API.
    SignIn,
    /// The ID token in a response of the issuer's token endpoint. It is never a bearer token.
    IdToken,
}

/// A token that passed every check.
#[derive(Clone, Debug)]
pub struct VerifiedToken<'a> {
    pub issuer: &'a Issuer,
    /// The claim `sub`: 1 to 255 bytes without control characters. It identifies its holder only within the issuer.
    pub subject: String,
    /// The claim `exp`.
    pub expires: WallMs,
    pub claims: Claims,
}

/// Whether `credential` has the outline of a JWT: an encoded JSON object, and two dots.
pub fn looks_like_token(credential: &[u8]) -> bool {
    matches!(credential, [b'e', b'y' | b'w', ..]) && credential.splitn(3, |byte| *byte == b'.').count() == 3
}

/// Verifies a token in compact serialization against the one of `issuers` that it names.
///
/// # Errors
/// [`TokenError`] for the first check that fails.
pub fn verify<'a>(
    token: &[u8],
    issuers: impl IntoIterator<Item = &'a Issuer>,
    purpose: Purpose,
    now: WallMs,
) -> Result<VerifiedToken<'a>, TokenError> {
    if token.len() > MAX_TOKEN_BYTES {
        return Err(TokenError::TooLong);
    }
    let DecodedToken { header, claims, message, tag } = decode(token).ok_or(TokenError::Malformed)?;
    let (issuer, algorithm) = find_issuer(&header, &claims, issuers)?;
    check_use(&header, &claims, issuer, purpose)?;
    let expires = check_times(&claims, now)?;
    let subject = check_subject(&claims, issuer)?.to_owned();
    let key = find_key(&header, issuer, algorithm, now)?;
    if !signature::is_valid(key, algorithm, message, &tag) {
        return Err(TokenError::Signature);
    }
    Ok(VerifiedToken { issuer, subject, expires, claims })
}

/// The issuer and the subject of a token whose signature is right, whatever its audience, times and denial. It names the
/// holder of a refused token, and must grant nothing.
pub fn signed_subject<'a>(
    token: &[u8],
    issuers: impl IntoIterator<Item = &'a Issuer>,
    now: WallMs,
) -> Option<(&'a Issuer, String)> {
    if token.len() > MAX_TOKEN_BYTES {
        return None;
    }
    let DecodedToken { header, claims, message, tag } = decode(token)?;
    let (issuer, algorithm) = find_issuer(&header, &claims, issuers).ok()?;
    let subject = claims.text("sub").filter(|subject| is_subject(subject))?.to_owned();
    let key = find_key(&header, issuer, algorithm, now).ok()?;
    signature::is_valid(key, algorithm, message, &tag).then_some((issuer, subject))
}

/// The claim `exp` of a token, without any check.
pub fn unverified_expiry(token: &[u8]) -> Option<WallMs> {
    decode(token)?.claims.time("exp").ok()?
}

/// The parts of a token, none of which is checked yet.
struct DecodedToken<'a> {
    header: Value,
    claims: Claims,
    /// The signed bytes.
    message: &'a [u8],
    tag: Vec<u8>,
}

fn decode(token: &[u8]) -> Option<DecodedToken<'_>> {
    let object = |part: &[u8]| {
        let json = base64::decode_url(part).ok()?;
        serde_json::from_slice::<Value>(&json).ok().filter(Value::is_object)
    };
    // A third dot is part of the signature, which then does not decode.
    let mut parts = token.splitn(3, |byte| *byte == b'.');
    let header = parts.next()?;
    let claims = parts.next()?;
    let tag = parts.next()?;
    let message = token.get(..header.len() + 1 + claims.len())?;
    let header = object(header)?;
    let claims = Claims(object(claims)?);
    // No extension is understood (RFC 7515, section 4.1.11).
    if header.get("crit").is_some() {
        return None;
    }
    Some(DecodedToken { header, claims, message, tag: base64::decode_url(tag).ok()? })
}

fn find_issuer<'a>(
    header: &Value,
    claims: &Claims,
    issuers: impl IntoIterator<Item = &'a Issuer>,
) -> Result<(&'a Issuer, SignatureAlgorithm), TokenError> {
    let url = claims.text("iss").ok_or(TokenError::Issuer)?;
    let issuer = issuers.into_iter().find(|issuer| issuer.url == url).ok_or(TokenError::Issuer)?;
    let algorithm = header.get("alg").and_then(Value::as_str).and_then(SignatureAlgorithm::from_name);
    let algorithm =
        algorithm.filter(|named| issuer.algorithms.contains(named)).ok_or(TokenError::Algorithm)?;
    Ok((issuer, algorithm))
}

/// Checks the audience and the type, so that a token for one use serves no other.
fn check_use(header: &Value, claims: &Claims, issuer: &Issuer, purpose: Purpose) -> Result<(), TokenError> {
    let has = |audience: &String| claims.texts("aud").any(|given| given == audience);
    let audience_claim = match issuer.audience_claim.as_deref() {
        Some(claim) => claim,
        // Amazon Cognito's access tokens name only their client.
        None if claims.get("aud").is_none() && claims.text("token_use") == Some("access") => "client_id",
        None => "aud",
    };
    let is_for_clients =
        claims.texts(audience_claim).any(|given| issuer.audiences.iter().any(|own| own == given));
    let is_addressed = match (purpose, &issuer.sign_in) {
        (Purpose::Client, _) => is_for_clients,
        // An ID token is addressed to the OAuth client. Edges see clients' tokens, and must not become operators.
        (Purpose::SignIn, Some(sign_in)) => {
            !sign_in.uses_id_token && has(&sign_in.audience) && !has(&sign_in.client_id) && !is_for_clients
        }
        // OpenID Connect Core, section 3.1.3.7.
        (Purpose::IdToken, Some(sign_in)) => {
            let is_own = |party: &str| party == sign_in.client_id;
            has(&sign_in.client_id)
                && claims.text("azp").map_or_else(|| claims.texts("aud").all(is_own), is_own)
        }
        (Purpose::SignIn | Purpose::IdToken, None) => return Err(TokenError::Issuer),
    };
    if !is_addressed {
        return Err(TokenError::Audience);
    }
    let media_type = header.get("typ").map_or(Some("jwt"), Value::as_str).ok_or(TokenError::Type)?;
    let media_type = media_type.to_ascii_lowercase();
    let is_of_type = match media_type.trim_prefix("application/") {
        "at+jwt" => purpose != Purpose::IdToken,
        "jwt" => !(purpose == Purpose::Client && issuer.requires_at_jwt),
        _other => false,
    };
    let takes_id_token =
        purpose == Purpose::IdToken || (purpose == Purpose::Client && issuer.accepts_id_tokens);
    // A token with `cnf` is bound to a key of its holder, of which there is no proof here (RFC 7800).
    if !is_of_type || claims.get("cnf").is_some() || (is_id_token(claims) && !takes_id_token) {
        return Err(TokenError::Type);
    }
    Ok(())
}

/// Recognizes the marks of OpenID Connect, Keycloak and Amazon Cognito. An ID token need not have any.
fn is_id_token(claims: &Claims) -> bool {
    claims.get("at_hash").or_else(|| claims.get("c_hash")).is_some()
        || claims.text("typ") == Some("ID")
        || claims.text("token_use") == Some("id")
}

/// Returns the expiry.
fn check_times(claims: &Claims, now: WallMs) -> Result<WallMs, TokenError> {
    let expires = claims.time("exp")?.ok_or(TokenError::Claims)?;
    let begins = claims.time("nbf")?.max(claims.time("iat")?);
    if now >= expires {
        return Err(TokenError::Expired);
    }
    if begins.is_some_and(|begins| begins > now.plus(CLOCK_SKEW)) {
        return Err(TokenError::NotYetValid);
    }
    Ok(expires)
}

fn is_subject(text: &str) -> bool {
    (1..=MAX_SUBJECT_BYTES).contains(&text.len()) && !text.chars().any(char::is_control)
}

fn check_subject<'a>(claims: &'a Claims, issuer: &Issuer) -> Result<&'a str, TokenError> {
    let subject = claims.text("sub").ok_or(TokenError::Claims)?;
    let id = claims.get("jti").map(|id| id.as_str().ok_or(TokenError::Claims)).transpose()?;
    if !is_subject(subject) {
        return Err(TokenError::Claims);
    }
    if issuer.deny.has_user(subject, claims.text("email"))
        || id.is_some_and(|id| issuer.deny.token_ids.contains(id))
    {
        return Err(TokenError::Denied);
    }
    Ok(subject)
}

/// Finds one key, so that a token costs at most one verification. A token may omit `kid` if only one key suits it.
fn find_key<'a>(
    header: &Value,
    issuer: &'a Issuer,
    algorithm: SignatureAlgorithm,
    now: WallMs,
) -> Result<&'a PublicKey, TokenError> {
    if now >= issuer.keys_valid_until() {
        return Err(TokenError::StaleKeys(issuer.name.clone()));
    }
    let id = header.get("kid").map(|id| id.as_str().ok_or(TokenError::Malformed)).transpose()?;
    let mut suited = issuer.keys().iter().filter(|key| signature::suits(key, algorithm));
    let found = match id {
        Some(_) => suited.find(|key| key.id.as_deref() == id),
        None => suited.next().filter(|_first| suited.next().is_none()),
    };
    found.ok_or_else(|| TokenError::UnknownKey {
        refresh: issuer.has_remote_keys().then(|| issuer.name.clone()),
    })
}

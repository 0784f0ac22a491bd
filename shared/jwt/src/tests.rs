//! Tests of verification, mappings, key sets and discovery. `signed.json` holds tokens of another implementation.

use std::sync::Arc;

use base::WallMs;
use proptest::prelude::*;
use serde_json::{Value, json};
use wire::catalog::issuer::{
    AppChoice, ClientMapping, DenyList, FetchedKeys, Issuer, KeySource, SignIn, SignatureAlgorithm,
};

use crate::testing::TestSigner;
use crate::*;

const SIGNED: &str = include_str!("signed.json");
const URL: &str = "https://login.example.com";
const AUDIENCE: &str = "https://llm.example.com";
const NOW: WallMs = WallMs::from_millis(1_500_000);

fn issuer() -> Issuer {
    Issuer {
        key_source: KeySource::Inline(vec![TestSigner::new(1).public_key()]),
        algorithms: vec![SignatureAlgorithm::EdDsa],
        audiences: vec![AUDIENCE.to_owned()],
        ..Issuer::new("corp".parse().unwrap(), URL.to_owned())
    }
}

/// Valid claims with `changes`, in which null removes a claim.
fn claims(changes: &Value) -> Value {
    let mut claims = json!({ "iss": URL, "aud": AUDIENCE, "sub": "ann", "exp": 2_000 });
    claims.as_object_mut().unwrap().extend(changes.as_object().unwrap().clone());
    claims.as_object_mut().unwrap().retain(|_name, value| !value.is_null());
    claims
}

fn token(changes: &Value) -> String {
    TestSigner::new(1).sign(&claims(changes))
}

/// `ok`, or the word of the error.
fn outcome(token: &str, issuer: &Issuer, purpose: Purpose) -> &'static str {
    verify(token.as_bytes(), [issuer], purpose, NOW).map_or_else(|error| error.as_str(), |_verified| "ok")
}

#[test]
fn every_algorithm_verifies_tokens_of_another_implementation_only_if_it_is_pinned() {
    let signed: Value = serde_json::from_str(SIGNED).unwrap();
    let keys = read_key_set(SIGNED.as_bytes()).unwrap();
    assert_eq!(read_key_set(write_key_set(&keys).as_bytes()).unwrap(), keys);
    let other_claims = token(&json!({}));
    for algorithm in SignatureAlgorithm::ALL {
        let token = signed["tokens"][algorithm.as_str()].as_str().unwrap();
        let mut issuer =
            Issuer { key_source: KeySource::Inline(keys.clone()), algorithms: vec![algorithm], ..issuer() };
        assert!(looks_like_token(token.as_bytes()));
        assert_eq!(outcome(token, &issuer, Purpose::Client), "ok", "{algorithm:?}");
        let altered =
            token.replace(token.split('.').nth(1).unwrap(), other_claims.split('.').nth(1).unwrap());
        assert_eq!(outcome(&altered, &issuer, Purpose::Client), "signature", "{algorithm:?}");
        issuer.algorithms = SignatureAlgorithm::ALL.into_iter().filter(|other| *other != algorithm).collect();
        assert_eq!(outcome(token, &issuer, Purpose::Client), "algorithm", "{algorithm:?}");
    }
}

#[test]
fn a_refused_token_names_its_subject_only_if_the_issuer_signed_it() {
    let deny = DenyList { subjects: ["ann".to_owned()].into(), token_ids: ["lost".to_owned()].into() };
    let issuer = Issuer { deny: Arc::new(deny), ..issuer() };
    let subject = |token: &str| signed_subject(token.as_bytes(), [&issuer], NOW).map(|signed| signed.1);
    assert_eq!(subject(&token(&json!({ "exp": 1, "aud": "other" }))).as_deref(), Some("ann"));
    assert_eq!(subject(&TestSigner::new(2).sign(&claims(&json!({})))), None);
    let signed = token(&json!({}));
    let other = token(&json!({ "sub": "bob" }));
    let altered = signed.replace(signed.split('.').nth(1).unwrap(), other.split('.').nth(1).unwrap());
    assert_eq!(subject(&altered), None);
}

#[test]
fn each_claim_is_checked() {
    let deny = DenyList { subjects: ["eve".to_owned()].into(), token_ids: ["lost".to_owned()].into() };
    let issuer = Issuer { deny: Arc::new(deny), ..issuer() };
    for (changes, expected) in [
        (json!({ "aud": ["other", AUDIENCE], "exp": 1_501.5, "nbf": 1_560, "jti": "kept" }), "ok"),
        (json!({ "exp": u64::MAX }), "ok"),
        (json!({ "iss": format!("{URL}/") }), "issuer"),
        (json!({ "iss": null }), "issuer"),
        (json!({ "aud": "other" }), "audience"),
        (json!({ "aud": null }), "audience"),
        (json!({ "exp": 1_500 }), "expired"),
        (json!({ "exp": null }), "claims"),
        (json!({ "exp": "2000" }), "claims"),
        (json!({ "exp": -1 }), "claims"),
        (json!({ "nbf": 1_561 }), "not_yet_valid"),
        (json!({ "iat": 1_561 }), "not_yet_valid"),
        (json!({ "sub": null }), "claims"),
        (json!({ "sub": "a\nb" }), "claims"),
        (json!({ "sub": "eve" }), "denied"),
        (json!({ "jti": "lost" }), "denied"),
        (json!({ "at_hash": "x" }), "type"),
        (json!({ "typ": "ID" }), "type"),
        (json!({ "cnf": { "jkt": "x" } }), "type"),
        (json!({ "padding": "x".repeat(MAX_TOKEN_BYTES) }), "too_long"),
    ] {
        assert_eq!(outcome(&token(&changes), &issuer, Purpose::Client), expected, "{changes}");
    }
}

#[test]
fn a_header_chooses_neither_its_algorithm_nor_its_key() {
    let of = |signer, header: Value, issuer: &Issuer| {
        outcome(
            &TestSigner::new(signer).sign_with_header(&header, &claims(&json!({}))),
            issuer,
            Purpose::Client,
        )
    };
    let own_key: Value = serde_json::from_str(&write_key_set(&[TestSigner::new(2).public_key()])).unwrap();
    for (signer, header, expected) in [
        (1, json!({ "alg": "Ed25519", "typ": "application/AT+JWT" }), "ok"),
        (1, json!({ "alg": "none" }), "algorithm"),
        (1, json!({ "alg": "HS256", "kid": "1" }), "algorithm"),
        (1, json!({ "alg": "EdDSA", "crit": ["b64"] }), "malformed"),
        (1, json!({ "alg": "EdDSA", "typ": "logout+jwt" }), "type"),
        (2, json!({ "alg": "EdDSA", "kid": "2" }), "unknown_key"),
        (2, json!({ "alg": "EdDSA", "jwk": own_key["keys"][0] }), "signature"),
    ] {
        assert_eq!(of(signer, header.clone(), &issuer()), expected, "{header}");
    }
    let keys = [1, 2].map(|number| TestSigner::new(number).public_key()).to_vec();
    let two_keys = Issuer { key_source: KeySource::Inline(keys), ..issuer() };
    assert_eq!(of(1, json!({ "alg": "EdDSA" }), &two_keys), "unknown_key");
    let strict = Issuer { requires_at_jwt: true, ..issuer() };
    assert_eq!(of(1, json!({ "alg": "EdDSA", "typ": "JWT" }), &strict), "type");
    let good = token(&json!({}));
    let unsigned = format!("{}.", good.rsplit_once('.').unwrap().0);
    assert_eq!(outcome(&unsigned, &issuer(), Purpose::Client), "signature");
    assert_eq!(outcome(&format!("{good}.x"), &issuer(), Purpose::Client), "malformed");
}

#[test]
fn tokens_of_clients_and_of_operators_are_not_interchangeable() {
    let client_id = "cli".to_owned();
    let groups_claim = "groups".to_owned();
    let sign_in = SignIn { audience: "admin".to_owned(), client_id, groups_claim, ..SignIn::default() };
    let both = Issuer { sign_in: Some(sign_in), ..issuer() };
    let of_operator = token(&json!({ "aud": "admin", "azp": "cli", "groups": ["a", 1, "b"] }));
    let verified = verify(of_operator.as_bytes(), [&both], Purpose::SignIn, NOW).unwrap();
    assert_eq!(verified.claims.texts("groups").collect::<Vec<_>>(), ["a", "b"]);
    assert_eq!(outcome(&of_operator, &both, Purpose::Client), "audience");
    assert_eq!(outcome(&of_operator, &issuer(), Purpose::SignIn), "issuer");
    for audience in [json!(AUDIENCE), json!(["admin", AUDIENCE]), json!("cli"), json!(["admin", "cli"])] {
        assert_eq!(outcome(&token(&json!({ "aud": audience })), &both, Purpose::SignIn), "audience");
    }
    assert_eq!(outcome(&token(&json!({ "aud": "admin", "at_hash": "x" })), &both, Purpose::SignIn), "type");
}

#[test]
fn fetched_keys_last_for_max_stale_s_and_then_ask_for_a_refresh() {
    let refresh = |fetched_ms: Option<u64>, signer| {
        let keys = vec![TestSigner::new(1).public_key()];
        let fetched = fetched_ms.map(|ms| Arc::new(FetchedKeys { at: WallMs::from_millis(ms), keys }));
        let issuer = Issuer { key_source: KeySource::Discovery, max_stale_s: 1_000, fetched, ..issuer() };
        let token = TestSigner::new(signer).sign(&claims(&json!({})));
        let error = verify(token.as_bytes(), [&issuer], Purpose::Client, NOW).err()?;
        Some((error.as_str(), error.issuer_to_refresh().is_some()))
    };
    assert_eq!(refresh(Some(500_001), 1), None);
    assert_eq!(refresh(Some(500_000), 1), Some(("stale_keys", true)));
    assert_eq!(refresh(None, 1), Some(("stale_keys", true)));
    assert_eq!(refresh(Some(500_001), 2), Some(("unknown_key", true)));
}

#[test]
fn the_first_matching_mapping_decides_and_reaches_only_its_tenants() {
    let fixed = ClientMapping {
        name: "fixed".parse().unwrap(),
        claims: [("scope".to_owned(), "chat".to_owned())].into(),
        tenants: ["acme".parse().unwrap()].into(),
        tenant_claim: None,
        app: AppChoice::Fixed("search".parse().unwrap()),
        user_claim: None,
        models: None,
    };
    let by_claims = ClientMapping {
        claims: [("/realm/roles".to_owned(), "llm".to_owned())].into(),
        tenants: ["acme", "beta"].map(|name| name.parse().unwrap()).into(),
        tenant_claim: Some("org".to_owned()),
        app: AppChoice::Claim("azp".to_owned()),
        user_claim: Some("name".to_owned()),
        ..fixed.clone()
    };
    let issuer = Issuer { clients: Arc::new(vec![by_claims, fixed]), ..issuer() };
    let mapped = |changes: Value| {
        let verified = verify(token(&changes).as_bytes(), [&issuer], Purpose::Client, NOW).unwrap();
        let client = map_client(&verified).ok()?;
        Some(format!("{} {} {}", client.tenant, client.app, client.user.unwrap_or("-")))
    };
    let member = |org: &str, name: &str| {
        mapped(
            json!({ "realm": { "roles": ["llm"] }, "org": org, "azp": "web", "name": name, "scope": "chat" }),
        )
    };
    assert_eq!(member("beta", "ann").as_deref(), Some("beta web ann"));
    assert_eq!([member("gamma", "ann"), member("beta", " ")], [None, None]);
    assert_eq!(mapped(json!({ "scope": "read chat", "org": "beta" })).as_deref(), Some("acme search -"));
    assert_eq!(mapped(json!({ "scope": "chatter" })), None);
}

#[test]
fn a_key_set_skips_unusable_keys_and_refuses_private_ones() {
    let good = serde_json::from_str::<Value>(SIGNED).unwrap()["keys"][0].clone();
    let with = |name: &str, value: Value| {
        let mut key = good.clone();
        key[name] = value;
        key
    };
    let read = |keys: Vec<Value>| read_key_set(json!({ "keys": keys }).to_string().as_bytes());
    let unusable = vec![
        with("use", json!("enc")),
        with("alg", json!("RSA-OAEP")),
        with("alg", json!("ES256")),
        with("key_ops", json!(["encrypt"])),
        with("n", json!("AQAB")),
        json!("text"),
    ];
    assert!(read(unusable.clone()).unwrap_err().starts_with("has no usable signing key"));
    assert_eq!(read([unusable, vec![good.clone(); 2]].concat()).unwrap().len(), 1);
    assert!(read(vec![with("d", json!("AQAB"))]).unwrap_err().contains("private"));
    let many = (0..=MAX_KEYS).map(|number| with("kid", json!(number.to_string())));
    assert_eq!(read(many.collect()).unwrap_err(), "has 65 signing keys; the limit is 64");
}

#[test]
fn discovery_must_name_the_issuer_and_urls_need_tls_beyond_loopback() {
    let document = json!({ "issuer": URL, "jwks_uri": "https://keys.example.com" }).to_string();
    assert_eq!(Discovery::read(document.as_bytes(), URL).unwrap().jwks_uri, "https://keys.example.com");
    assert!(Discovery::read(document.as_bytes(), "https://other.example.com").is_err());
    let plain = |url: &str| json!({ "issuer": url, "jwks_uri": "http://127.0.0.1:8200/keys" }).to_string();
    let is_read = |url: &str| Discovery::read(plain(url).as_bytes(), url).is_ok();
    assert_eq!([is_read(URL), is_read("http://127.0.0.1:8200")], [false, true]);
    assert_eq!(discovery_url("https://a.example/b/"), "https://a.example/b/.well-known/openid-configuration");
    for url in
        ["https://a.example:8443/keys?p=1", "http://localhost:9400", "http://[::1]:1/", "http://127.0.0.1"]
    {
        assert_eq!(check_url(url, false), Ok(()), "{url}");
    }
    for url in ["a.example", "https://", "https://u@a.example", "https://a.example:0", "https://a.example/#b"]
    {
        assert!(check_url(url, true).is_err(), "{url}");
    }
    let plain = "http://127.0.0.1.example.com";
    assert_eq!([false, true].map(|allows_http| check_url(plain, allows_http).is_ok()), [false, true]);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn a_changed_byte_makes_a_token_invalid(at in any::<prop::sample::Index>(), byte in any::<u8>()) {
        let mut token = token(&json!({})).into_bytes();
        let at = at.index(token.len());
        let is_same = std::mem::replace(&mut token[at], byte) == byte;
        prop_assert_eq!(verify(&token, [&issuer()], Purpose::Client, NOW).is_ok(), is_same);
    }
}

#[test]
fn signed_claims_that_were_mutated_verify_only_with_the_issuer_the_audience_and_a_future_expiry() {
    let signer = TestSigner::new(1);
    let issuer = issuer();
    fuzzing::check(&[claims(&json!({ "nbf": 1_000, "iat": 1_000.5 })).to_string()], |text| {
        let Ok(claims) = serde_json::from_slice::<Value>(text) else { return };
        if outcome(&signer.sign(&claims), &issuer, Purpose::Client) == "ok" {
            assert_eq!((&claims["iss"], &claims["aud"]), (&json!(URL), &json!(AUDIENCE)));
            assert!(claims["sub"].is_string() && claims["exp"].as_f64().unwrap() > 1_000.0);
        }
    });
}

#[test]
fn a_mutated_document_of_an_issuer_is_refused_or_reads_back() {
    let elliptic = r#"{"keys":[{"kty":"EC","crv":"P-256","use":"sig","alg":"ES256","x":"AQID","y":"BAUG"}]}"#;
    let discovery = json!({ "issuer": URL, "jwks_uri": "https://keys.example.com:8443/jwks" }).to_string();
    let samples = [write_key_set(&[TestSigner::new(1).public_key()]), elliptic.to_owned(), discovery];
    fuzzing::check(&samples, |document| {
        if let Ok(keys) = read_key_set(document) {
            assert_eq!(read_key_set(write_key_set(&keys).as_bytes()), Ok(keys));
        }
        if let Ok(Discovery { jwks_uri, .. }) = Discovery::read(document, URL) {
            assert!(check_url(&jwks_uri, false).is_err() || jwks_uri.starts_with("https://"));
        }
    });
}

#[test]
fn an_id_token_serves_only_the_sign_in_of_its_own_client() {
    let sign_in = SignIn { client_id: "cli".to_owned(), uses_id_token: true, ..SignIn::default() };
    let issuer = Issuer { sign_in: Some(sign_in), accepts_id_tokens: true, ..issuer() };
    for (changes, expected) in [
        (json!({ "aud": "cli", "at_hash": "x" }), "ok"),
        (json!({ "aud": ["cli", "other"], "azp": "cli" }), "ok"),
        (json!({ "aud": ["cli", "other"] }), "audience"),
        (json!({ "aud": "cli", "azp": "other" }), "audience"),
        (json!({ "aud": "", "azp": "cli" }), "audience"),
    ] {
        let purposes = [Purpose::IdToken, Purpose::SignIn, Purpose::Client];
        let outcomes = purposes.map(|purpose| outcome(&token(&changes), &issuer, purpose));
        assert_eq!(outcomes, [expected, "audience", "audience"], "{changes}");
    }
}

#[test]
fn tokens_of_cognito_and_dex_are_accepted_only_for_a_listed_client() {
    let of_dex = Issuer { accepts_id_tokens: true, ..issuer() };
    let by_azp = Issuer { audience_claim: Some("azp".to_owned()), ..issuer() };
    let plain = issuer();
    for (issuer, changes, expected) in [
        (&plain, json!({ "aud": null, "token_use": "access", "client_id": AUDIENCE }), "ok"),
        (&plain, json!({ "aud": null, "token_use": "access", "client_id": "other" }), "audience"),
        (&plain, json!({ "aud": "other", "token_use": "access", "client_id": AUDIENCE }), "audience"),
        (&plain, json!({ "aud": null, "client_id": AUDIENCE }), "audience"),
        (&plain, json!({ "token_use": "id" }), "type"),
        (&of_dex, json!({ "at_hash": "x" }), "ok"),
        (&of_dex, json!({ "at_hash": "x", "aud": "other" }), "audience"),
        (&by_azp, json!({ "aud": "account", "azp": AUDIENCE }), "ok"),
        (&by_azp, json!({ "azp": "other" }), "audience"),
    ] {
        assert_eq!(outcome(&token(&changes), issuer, Purpose::Client), expected, "{changes}");
    }
}

#[test]
fn user_info_adds_claims_of_the_same_user_and_verifies_no_other_address() {
    let mut known = Claims(json!({ "sub": "ann", "email": "boss@example.com" }));
    assert!(known.add_user_info(br#"{"sub": "bob", "groups": ["a"]}"#).is_err());
    let info = json!({ "sub": "ann", "name": "Ann", "email": "ann@example.com", "email_verified": true });
    known.add_user_info(info.to_string().as_bytes()).unwrap();
    assert_eq!(known.0, json!({ "sub": "ann", "email": "boss@example.com", "name": "Ann" }));
}

#[test]
fn the_device_flows_of_dex_and_entra_id_take_no_secret() {
    for (keys, device, expected) in [
        ("dex/keys", "dex/device/code", false),
        ("t/discovery/v2.0/keys", "t/oauth2/v2.0/devicecode", false),
        ("oauth2/v3/certs", "device/code", true),
        ("oauth2/v1/keys", "oauth2/v1/device/authorize", true),
    ] {
        let url = "https://login.example";
        let document = json!({
            "issuer": url,
            "jwks_uri": format!("{url}/{keys}"),
            "device_authorization_endpoint": format!("{url}/{device}"),
        });
        let discovery = Discovery::read(document.to_string().as_bytes(), url).unwrap();
        assert_eq!(discovery.device_flow_takes_secret(), expected, "{device}");
    }
}

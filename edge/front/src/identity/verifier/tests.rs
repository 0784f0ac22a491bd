//! Tests of JWT authentication on the paused clock.

use base::{Era, Revision, Stamp, WallMs};
use jwt::testing::TestSigner;
use serde_json::json;
use test_kit::fixtures;
use wire::catalog::issuer::{AppChoice, ClientMapping, FetchedKeys, Issuer, SignatureAlgorithm};
use wire::catalog::{App, Catalog};

use super::*;

struct Setup {
    verifier: TokenVerifier,
    metrics: EdgeMetrics,
    catalog: Catalog,
}

impl Setup {
    /// The issuer `corp` with the signing key 1. Its tokens name an app of `acme` and an end user.
    fn new() -> Self {
        let mapping = ClientMapping {
            name: "all".parse().unwrap(),
            claims: std::collections::BTreeMap::new(),
            tenants: ["acme".parse().unwrap()].into(),
            tenant_claim: None,
            app: AppChoice::Claim("azp".to_owned()),
            user_claim: Some("sub".to_owned()),
            models: Some(vec!["tiny".parse().unwrap()]),
        };
        let issuer = Issuer {
            algorithms: vec![SignatureAlgorithm::EdDsa],
            audiences: vec!["gateway".to_owned()],
            clients: Arc::new(vec![mapping]),
            ..Issuer::new("corp".parse().unwrap(), "https://idp.example".to_owned())
        };
        let mut catalog = fixtures::catalog();
        catalog.issuers.insert(issuer.name.clone(), issuer);
        let verifier = TokenVerifier::new(&Host::real(), &SnapshotStore::new("here".parse().unwrap()));
        let mut setup = Self { verifier, metrics: EdgeMetrics::new(), catalog };
        setup.install(setup.with_key(1, 0));
        setup
    }

    /// The configuration after a fetch that found one key, `age_ms` ago.
    fn with_key(&self, signer: u8, age_ms: u64) -> Catalog {
        let mut catalog = self.catalog.clone();
        let at = WallMs::from_millis(self.verifier.host.wall().as_millis() - age_ms);
        let keys = vec![TestSigner::new(signer).public_key()];
        catalog.issuers.get_mut("corp").unwrap().fetched = Some(Arc::new(FetchedKeys { at, keys }));
        catalog
    }

    fn publish(&self, catalog: Catalog) {
        let stamp = Stamp { era: Era(1), revision: Revision(1) };
        assert!(self.verifier.snapshots.install(stamp, catalog, self.verifier.host.now()));
    }

    fn install(&mut self, catalog: Catalog) {
        self.catalog = catalog.clone();
        self.publish(catalog);
    }

    fn token(&self, signer: u8, subject: &str, app: &str) -> SentToken {
        let expiry = self.verifier.host.wall().as_millis() / 1_000 + 600;
        let claims = json!({ "iss": "https://idp.example", "aud": "gateway", "sub": subject, "azp": app, "exp": expiry });
        SentToken(TestSigner::new(signer).sign(&claims).as_bytes().into())
    }

    async fn resolve(&self, token: &SentToken) -> Result<KeyHash, AuthError> {
        self.verifier.resolve(token, None, &self.metrics).await
    }

    /// The result, and the time that it took.
    async fn timed(&self, token: &SentToken) -> (bool, Duration) {
        let began = self.verifier.host.now();
        (self.resolve(token).await.is_ok(), self.verifier.host.now().since(began))
    }
}

#[tokio::test(start_paused = true)]
async fn a_token_leads_to_an_existing_app_and_shares_its_limiters_with_keys() {
    let mut setup = Setup::new();
    let caller = setup.resolve(&setup.token(1, "ann", "web")).await.unwrap();
    let snapshot = setup.verifier.snapshots.load();
    let principal = snapshot.principal(&caller).unwrap();
    let of_key = snapshot.principal(&hash(b"sk-test")).unwrap();
    assert_eq!((principal.key.as_str(), principal.app.as_str()), ("jwt.corp", "web"));
    assert!(Arc::ptr_eq(&principal.app_limiter, &of_key.app_limiter));
    assert!(principal.may_use_model("tiny") && !principal.may_use_model("other"));

    let of_new_app = setup.token(1, "ann", "new");
    assert_eq!(
        setup.resolve(&of_new_app).await,
        Err(AuthError::InvalidToken(Some(jwt::TokenErrorKind::Unmapped)))
    );
    let mut catalog = setup.catalog.clone();
    let app = App { name: "new".parse().unwrap(), ..catalog.apps.values().next().unwrap().clone() };
    catalog.apps.insert((app.tenant.clone(), app.name.clone()), app);
    setup.install(catalog);
    assert!(setup.resolve(&of_new_app).await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn a_remembered_token_ends_with_its_expiry_its_key_its_subject_and_its_issuer() {
    let mut setup = Setup::new();
    let token = setup.token(1, "ann", "web");
    let caller = setup.resolve(&token).await.unwrap();
    let is_remembered = |setup: &Setup, seconds| {
        let now = setup.verifier.host.wall().plus(Duration::from_secs(seconds));
        setup.verifier.cache().find(&token.0, &setup.verifier.snapshots.load(), now).is_some()
    };
    setup.install(setup.with_key(1, 5));
    assert!(is_remembered(&setup, 0) && !is_remembered(&setup, 600));

    let mut denying = setup.catalog.clone();
    Arc::make_mut(&mut denying.issuers.get_mut("corp").unwrap().deny).subjects.insert("ann".to_owned());
    for (catalog, keeps_batches) in
        [(setup.with_key(2, 0), true), (denying, false), (fixtures::catalog(), false)]
    {
        setup.publish(setup.catalog.clone());
        assert_eq!(setup.verifier.confirm(Ok(caller), Some(&token)), Ok(caller));
        setup.publish(catalog);
        assert_eq!(setup.verifier.confirm(Ok(caller), Some(&token)), Err(AuthError::InvalidToken(None)));
        assert_eq!(setup.verifier.snapshots.load().principal(&caller).is_some(), keeps_batches);
    }
}

#[tokio::test(start_paused = true)]
async fn an_unknown_key_is_requested_once_and_its_token_waits_for_it() {
    let setup = Setup::new();
    let rotated = setup.token(2, "ann", "web");
    let invented = setup.token(3, "ann", "web");
    let central = async {
        assert_eq!(setup.verifier.snapshots.key_requests().take_unsent(), ["corp".parse::<Name>().unwrap()]);
        setup.publish(setup.with_key(2, 60_000));
    };
    let (resolved, ()) = tokio::join!(biased; setup.resolve(&rotated), central);
    assert!(resolved.is_ok());
    let (is_accepted, took) = setup.timed(&invented).await;
    assert!(!is_accepted && took <= KEY_WAIT + REFUSAL_DELAY);
    assert!(setup.verifier.snapshots.key_requests().take_unsent().is_empty());
}

#[tokio::test]
async fn a_flood_delays_only_refusals_and_a_full_queue_only_refuses_new_tokens() {
    let setup = Setup::new();
    let known = setup.token(1, "ann", "web");
    let bad = SentToken(b"ey.bad.token".as_slice().into());
    setup.resolve(&known).await.unwrap();
    let mut detector = FloodDetector::default();
    (0..FLOOD_FAILURES).for_each(|_failure| detector.record_failure(Mono::ZERO));
    assert_eq!(detector.flood_end, Mono::ZERO);
    detector.record_failure(Mono::ZERO);
    assert_eq!(detector.flood_end, Mono::ZERO + 2 * FLOOD_WINDOW);

    setup.verifier.flood.lock().flood_end = Mono::FAR;
    let (is_accepted, took) = setup.timed(&bad).await;
    assert!(!is_accepted && took >= REFUSAL_DELAY);
    assert!(setup.resolve(&setup.token(1, "bob", "web")).await.is_ok());
    setup.verifier.queue(None).unwrap().forget_permits(MAX_QUEUED);
    assert_eq!(setup.resolve(&setup.token(1, "cy", "web")).await, Err(AuthError::TooManyTokens));
    let token = setup.token(1, "cy", "web");
    let elsewhere = Some(IpAddr::from([192, 0, 2, 1]));
    assert!(setup.verifier.resolve(&token, elsewhere, &setup.metrics).await.is_ok());
    assert!(setup.resolve(&known).await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn an_api_key_that_looks_like_a_token_stays_a_key() {
    let setup = Setup::new();
    let secret = b"eyJhbGciOi.chosen-by.an-operator";
    let mut catalog = setup.catalog.clone();
    catalog.keys.get_mut("k1").unwrap().hash = hash(secret);
    setup.publish(catalog);
    assert_eq!(setup.resolve(&SentToken(secret.as_slice().into())).await, Ok(hash(secret)));
}

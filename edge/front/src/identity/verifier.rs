//! Authentication by JWT: the wait for a new signing key, and the handling of floods of bad tokens.
//!
//! A token that was verified before takes no await and is never delayed. A new one is verified on the request's own task,
//! except during a flood: then one is verified at a time, off the workers, and refusals are delayed.

use std::fmt;
use std::net::IpAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use base::{KeyHash, Mono, Name, WallMs};
use jwt::TokenError;
use runtime::{Host, Lock};
use telemetry::metrics::EdgeMetrics;
use tokio::sync::Semaphore;

use super::{AuthError, MAX_KEY_BYTES, hash};
use crate::snapshot::{ConfigSnapshot, SnapshotStore, TokenCache};

/// The time after a request for an issuer's keys during which tokens wait for them.
const KEY_WAIT: Duration = Duration::from_secs(2);

/// More failures than this within [`FLOOD_WINDOW`] are a flood.
const FLOOD_FAILURES: u32 = 100;
const FLOOD_WINDOW: Duration = Duration::from_secs(1);
/// The delay of a refusal during a flood. It slows a sender that waits for responses.
const REFUSAL_DELAY: Duration = Duration::from_millis(100);

/// During a flood, clients are spread over this many queues by their address, so that one sender fills only one.
const QUEUES: usize = 64;
/// Tokens that wait for their verification in one queue. Further new tokens get 503.
const MAX_QUEUED: usize = 64;
/// Requests that wait for a key, or whose refusal is delayed. Further ones are refused at once.
const MAX_DELAYED: usize = 1_024;

/// A credential that has the outline of a JWT. Cheap to clone.
#[derive(Clone, PartialEq, Eq)]
pub struct SentToken(pub(super) Arc<[u8]>);

impl SentToken {
    pub fn bytes(&self) -> &[u8] {
        &self.0
    }

    /// The claim `exp`, which is to be trusted only if the token was verified.
    pub fn expiry(&self) -> Option<WallMs> {
        jwt::unverified_expiry(&self.0)
    }
}

impl fmt::Debug for SentToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SentToken").finish_non_exhaustive()
    }
}

/// Counts refused tokens in fixed windows.
#[derive(Debug, Default)]
struct FloodDetector {
    window_end: Mono,
    failures: u32,
    flood_end: Mono,
}

impl FloodDetector {
    fn record_failure(&mut self, now: Mono) {
        if now >= self.window_end {
            (self.window_end, self.failures) = (now + FLOOD_WINDOW, 0);
        }
        self.failures = self.failures.saturating_add(1);
        if self.failures > FLOOD_FAILURES {
            self.flood_end = self.window_end + FLOOD_WINDOW;
        }
    }
}

/// Resolves tokens to the hashes that [`super::identify`] takes.
#[derive(Debug)]
pub struct TokenVerifier {
    host: Host,
    snapshots: SnapshotStore,
    /// Created for the first token.
    cache: OnceLock<Arc<TokenCache>>,
    flood: Lock<FloodDetector>,
    turn: Arc<Semaphore>,
    queues: Vec<Semaphore>,
    delayed: Semaphore,
}

impl TokenVerifier {
    pub fn new(host: &Host, snapshots: &SnapshotStore) -> Self {
        Self {
            host: host.clone(),
            snapshots: snapshots.clone(),
            cache: OnceLock::new(),
            flood: Lock::default(),
            turn: Arc::new(Semaphore::new(1)),
            queues: (0..QUEUES).map(|_queue| Semaphore::new(MAX_QUEUED)).collect(),
            delayed: Semaphore::new(MAX_DELAYED),
        }
    }

    /// Resolves the token of a new request.
    pub async fn resolve(
        &self,
        token: &SentToken,
        client: Option<IpAddr>,
        metrics: &EdgeMetrics,
    ) -> Result<KeyHash, AuthError> {
        match self.find(token, &self.snapshots.load()) {
            Some(caller) => Ok(caller),
            None => Box::pin(self.resolve_new(token, client, metrics)).await,
        }
    }

    /// Returns `key` if it came from no token, or if its token still leads to it. For connections that outlive a request.
    pub fn confirm(
        &self,
        key: Result<KeyHash, AuthError>,
        token: Option<&SentToken>,
    ) -> Result<KeyHash, AuthError> {
        let (Ok(key), Some(token)) = (key, token) else { return key };
        let snapshot = self.snapshots.load();
        let verify = || self.cache().verify(&token.0, &snapshot, self.host.wall()).ok();
        self.find(token, &snapshot)
            .or_else(verify)
            .filter(|now| *now == key)
            .ok_or(AuthError::InvalidToken(None))
    }

    /// Finds a token that was verified before, or an API key that only looks like a token.
    fn find(&self, token: &SentToken, snapshot: &ConfigSnapshot) -> Option<KeyHash> {
        let as_key = || {
            let key = (token.0.len() <= MAX_KEY_BYTES).then(|| hash(&token.0));
            key.filter(|key| snapshot.principal(key).is_some())
        };
        self.cache.get().and_then(|cache| cache.find(&token.0, snapshot, self.host.wall())).or_else(as_key)
    }

    async fn resolve_new(
        &self,
        token: &SentToken,
        client: Option<IpAddr>,
        metrics: &EdgeMetrics,
    ) -> Result<KeyHash, AuthError> {
        if self.snapshots.age(self.host.now()) == Duration::MAX {
            return Err(AuthError::NoConfiguration);
        }
        let before = self.snapshots.load();
        let mut result = self.verify(token, client).await?;
        if let Some(issuer) = result.as_ref().err().and_then(TokenError::issuer_to_refresh).cloned()
            && self.wait_for_keys(&issuer, &before).await
        {
            result = self.verify(token, client).await?;
        }
        metrics.record_token(result.as_ref().map_or_else(TokenError::as_str, |_caller| "ok"));
        let error = match result {
            Ok(caller) => return Ok(caller),
            Err(error) => error,
        };
        tracing::debug!(reason = %error, "refused a JWT");
        self.flood.lock().record_failure(self.host.now());
        if self.is_flooded()
            && let Ok(_delayed) = self.delayed.try_acquire()
        {
            self.host.sleep(REFUSAL_DELAY).await;
        }
        Err(AuthError::InvalidToken(Some(error.kind())))
    }

    async fn verify(
        &self,
        token: &SentToken,
        client: Option<IpAddr>,
    ) -> Result<Result<KeyHash, TokenError>, AuthError> {
        if !self.is_flooded() {
            return Ok(self.cache().verify(&token.0, &self.snapshots.load(), self.host.wall()));
        }
        let _queued =
            self.queue(client).and_then(|queue| queue.try_acquire().ok()).ok_or(AuthError::TooManyTokens)?;
        let turn =
            Arc::clone(&self.turn).acquire_owned().await.map_err(|_closed| AuthError::TooManyTokens)?;
        let cache = Arc::clone(self.cache());
        let token = token.clone();
        let snapshot = self.snapshots.load();
        let now = self.host.wall();
        let job = move || {
            // The job holds the turn, because it runs even if its client disconnects.
            let _turn = turn;
            cache.verify(&token.0, &snapshot, now)
        };
        self.host.compute(job).await.map_err(|_interrupted| AuthError::TooManyTokens)
    }

    /// Asks central for the issuer's keys. Returns whether they changed in time, compared with those of `before`.
    async fn wait_for_keys(&self, issuer: &Name, before: &ConfigSnapshot) -> bool {
        let mut changes = self.snapshots.watch();
        let deadline = self.snapshots.key_requests().add(issuer, self.host.now()) + KEY_WAIT;
        let Ok(_delayed) = self.delayed.try_acquire() else { return false };
        let fetched_at = |snapshot: &ConfigSnapshot| {
            snapshot.catalog().issuers.get(issuer).and_then(|issuer| Some(issuer.fetched.as_ref()?.at))
        };
        while fetched_at(&self.snapshots.load()) == fetched_at(before) {
            let left = deadline.since(self.host.now());
            if left.is_zero() || self.host.timeout(left, changes.next()).await.is_err() {
                return false;
            }
        }
        true
    }

    /// An IPv6 host commonly has a whole /64, so only that prefix counts.
    fn queue(&self, client: Option<IpAddr>) -> Option<&Semaphore> {
        let network = match client {
            Some(IpAddr::V4(address)) => u128::from(address.to_bits()),
            Some(IpAddr::V6(address)) => address.to_bits() >> 64,
            None => 0,
        };
        self.queues.get(crc32c::crc32c(&network.to_be_bytes()) as usize % QUEUES)
    }

    fn is_flooded(&self) -> bool {
        self.host.now() < self.flood.lock().flood_end
    }

    fn cache(&self) -> &Arc<TokenCache> {
        self.cache.get_or_init(|| {
            let mut secret = [0; 32];
            self.host.fill_random(&mut secret);
            Arc::new(TokenCache::new(&secret))
        })
    }
}

#[cfg(test)]
mod tests;

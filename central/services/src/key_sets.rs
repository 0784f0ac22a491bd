//! Fetches the signing keys of OpenID Connect issuers, and commits them to the log.
//!
//! The leader fetches each set every `refresh_s`. A token with an unknown key causes an earlier fetch by the central node
//! that hears of it, at a limited rate.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use base::{Mono, Name, SharedMap, WallMs};
use central_consensus::Consensus;
use central_core::{Command, CommandReply, KeySetFetch};
use central_oidc::allowed_hosts::AllowedHosts;
use central_oidc::{IssuerClient, IssuerCredential};
use egress::Egress;
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use runtime::{Host, Lock};
use telemetry::metrics::IssuerMetrics;
use tokio::sync::Notify;
use wire::catalog::issuer::{Issuer, KeySource, PublicKey};

const TICK: Duration = Duration::from_millis(500);
/// Fetches in progress at once.
const MAX_RUNNING: usize = 16;
/// The least time between two requested fetches of one issuer by this node.
const REQUEST_INTERVAL: Duration = Duration::from_secs(5);
/// The first and the longest wait after a failed fetch.
const BACKOFF: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(30));

/// The issuers for which a token named an unknown key. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct KeySetRequests(Arc<(Lock<BTreeSet<Name>>, Notify)>);

impl KeySetRequests {
    /// Asks for a fetch. Requests are merged, and those for issuers without remote keys are dropped.
    pub fn add(&self, issuer: Name) {
        let (issuers, added) = &*self.0;
        issuers.lock().insert(issuer);
        added.notify_one();
    }

    fn take(&self) -> BTreeSet<Name> {
        let (issuers, _added) = &*self.0;
        std::mem::take(&mut *issuers.lock())
    }

    async fn wait(&self) {
        let (_issuers, added) = &*self.0;
        added.notified().await;
    }
}

/// The times at which this node may fetch one issuer's keys.
#[derive(Debug, Default)]
struct FetchSchedule {
    is_running: bool,
    is_requested: bool,
    next_requested: Mono,
    next_periodic: Mono,
    backoff: Duration,
}

impl FetchSchedule {
    /// Whether a fetch starts now. `is_due` asks for a periodic one.
    fn try_start(&mut self, is_due: bool, now: Mono) -> bool {
        let serves_request = self.is_requested && now >= self.next_requested;
        if self.is_running || !(serves_request || (is_due && now >= self.next_periodic)) {
            return false;
        }
        if serves_request {
            self.next_requested = now + REQUEST_INTERVAL;
        }
        (self.is_running, self.is_requested) = (true, false);
        true
    }

    fn finish(&mut self, is_success: bool, now: Mono) {
        self.backoff =
            if is_success { Duration::ZERO } else { (self.backoff * 2).clamp(BACKOFF.0, BACKOFF.1) };
        (self.is_running, self.next_periodic) = (false, now + self.backoff.max(BACKOFF.0));
    }
}

/// Whether the issuer's keys are missing or older than `refresh_s`, or are dated as far in the future.
fn is_due(issuer: &Issuer, now: WallMs) -> bool {
    let interval = Duration::from_secs(issuer.refresh_s.into());
    issuer.fetched.as_ref().is_none_or(|fetched| now.since(fetched.at).max(fetched.at.since(now)) >= interval)
}

/// The task of a central node that fetches key sets.
#[derive(Debug)]
pub struct KeySetFetcher {
    pub host: Host,
    pub consensus: Consensus,
    pub egress: Egress,
    pub allowed_hosts: Arc<AllowedHosts>,
    pub credentials: Vec<IssuerCredential>,
    pub requests: KeySetRequests,
    pub metrics: IssuerMetrics,
}

impl KeySetFetcher {
    /// Runs until it is dropped.
    pub async fn run(self) {
        let mut issuers = SharedMap::<Name, Issuer>::new();
        let mut running = FuturesUnordered::new();
        let mut schedules: BTreeMap<Name, FetchSchedule> = BTreeMap::new();
        loop {
            let finished: Option<(Name, bool)> = tokio::select! {
                biased;
                Some(finished) = running.next() => Some(finished),
                () = self.requests.wait() => None,
                () = self.host.sleep(TICK) => None,
            };
            let now = self.host.now();
            let wall = self.consensus.wall();
            if let Some((name, is_success)) = finished
                && let Some(schedule) = schedules.get_mut(&name)
            {
                schedule.finish(is_success, now);
            }
            let current = self.consensus.read(|state| state.catalog().issuers.clone());
            self.follow(&issuers, &current, &mut schedules);
            issuers = current;
            let requested = self.requests.take();
            for issuer in issuers.values().filter(|issuer| issuer.has_remote_keys()) {
                let schedule = schedules.entry(issuer.name.clone()).or_default();
                schedule.is_requested |= requested.contains(&issuer.name);
                let is_periodic = is_due(issuer, wall) && self.consensus.is_leader();
                if running.len() < MAX_RUNNING && schedule.try_start(is_periodic, now) {
                    running.push(self.refresh(issuer.clone()));
                }
            }
        }
    }

    /// Updates the gauges, and forgets the schedules of issuers that were removed or have another source.
    fn follow(
        &self,
        old: &SharedMap<Name, Issuer>,
        new: &SharedMap<Name, Issuer>,
        schedules: &mut BTreeMap<Name, FetchSchedule>,
    ) {
        if old == new {
            return;
        }
        let is_same = |(old, new): (&Issuer, &Issuer)| old.has_same_source(new);
        schedules.retain(|name, _schedule| old.get(name).zip(new.get(name)).is_some_and(is_same));
        let remote = new.values().filter(|issuer| issuer.has_remote_keys());
        self.metrics.set_expiries(remote.map(|issuer| (&issuer.name, issuer.keys_valid_until())));
    }

    /// Fetches one set and commits it. Returns the issuer, and whether the fetch succeeded.
    async fn refresh(&self, issuer: Issuer) -> (Name, bool) {
        let fetched = Box::pin(self.fetch(&issuer)).await;
        self.metrics.record_fetch(&issuer.name, fetched.is_ok());
        let keys = match fetched {
            Ok(keys) => keys,
            Err(error) => {
                tracing::warn!(issuer = %issuer.name, %error, "cannot fetch an issuer's signing keys");
                return (issuer.name, false);
            }
        };
        // Tokens with invented key IDs must not fill the log.
        let has_changed = issuer.keys() != keys.as_slice();
        if has_changed || is_due(&issuer, self.consensus.wall()) {
            let fetch = KeySetFetch::new(&issuer, keys);
            let ids = fetch.key_ids();
            let reply = self.consensus.propose(Command::KeySetFetched(Box::new(fetch))).await;
            if has_changed && matches!(reply, Ok(CommandReply::Done)) {
                tracing::info!(issuer = %issuer.name, keys = %ids, "an issuer has new signing keys");
            } else if has_changed {
                self.requests.add(issuer.name.clone());
            }
        }
        (issuer.name, true)
    }

    async fn fetch(&self, issuer: &Issuer) -> Result<Vec<PublicKey>, String> {
        let mut url = match &issuer.key_source {
            KeySource::Inline(keys) => return Ok(keys.clone()),
            KeySource::Url(url) => url.clone(),
            KeySource::Discovery => issuer.url.clone(),
        };
        let (http, token) = match self.credentials.iter().find(|credential| credential.url == url) {
            Some(credential) => credential.load(&self.host).await?,
            None => (self.egress.http().direct_if_internal(), None),
        };
        let client = IssuerClient {
            http,
            allows_http: issuer.allows_http,
            allowed_hosts: Arc::clone(&self.allowed_hosts),
        };
        if issuer.key_source == KeySource::Discovery {
            url = client.discover(&url, token.as_deref()).await?.jwks_uri;
        }
        let keys = client.get(&url, token.as_deref()).await.and_then(|document| jwt::read_key_set(&document));
        keys.map_err(|error| format!("the key set: {error}"))
    }
}

#[cfg(test)]
mod tests {
    use wire::catalog::issuer::FetchedKeys;

    use super::*;

    /// The seconds of the first 70 at which a fetch starts, if each ends at once.
    fn starts(is_requested: bool, is_due: bool, is_success: bool) -> Vec<u64> {
        let mut schedule = FetchSchedule::default();
        let starts_at = |second: &u64| {
            let now = Mono::ZERO + Duration::from_secs(*second);
            schedule.is_requested |= is_requested;
            let has_started = schedule.try_start(is_due, now);
            if has_started {
                assert!(!schedule.try_start(true, Mono::FAR), "one fetch at a time");
                schedule.finish(is_success, now);
            }
            has_started
        };
        (0..70).filter(starts_at).collect()
    }

    #[test]
    fn requests_are_served_at_a_limited_rate_and_failures_back_off() {
        assert_eq!(starts(true, false, true), (0..70).step_by(5).collect::<Vec<u64>>());
        assert_eq!(starts(false, true, false), [0, 1, 3, 7, 15, 31, 61]);
        assert!(starts(false, false, true).is_empty());
    }

    #[test]
    fn keys_are_due_when_missing_old_or_dated_far_ahead() {
        let mut issuer = Issuer::new(Name::mesh(), String::new());
        assert!(is_due(&issuer, WallMs::default()));
        issuer.fetched = Some(Arc::new(FetchedKeys { at: WallMs::from_millis(400_000), keys: Vec::new() }));
        let due = [100_000, 399_000, 699_999, 700_000].map(|ms| is_due(&issuer, WallMs::from_millis(ms)));
        assert_eq!(due, [true, false, false, true]);
    }
}

//! The leader's polls of providers' status feeds, and every node's gauges of the outages.

use std::collections::BTreeMap;
use std::time::Duration;

use base::{Epoch, Mono, Name};
use bytes::Bytes;
use central_consensus::Consensus;
use central_core::Command;
use central_core::status_feed::{FeedError, FeedErrorKind, MAX_AGE, read_document};
use egress::{Egress, FetchErrorKind};
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use http::Response;
use http::header::AGE;
use runtime::Host;
use telemetry::metrics::VerificationMetrics;
use wire::catalog::Provider;
use wire::catalog::policy::provider::StatusFeed;

const TICK: Duration = Duration::from_millis(500);
/// Polls in progress at once.
const MAX_RUNNING: usize = 16;

/// Polls the feeds while this node leads.
#[derive(Debug)]
pub struct FeedPoller {
    pub host: Host,
    pub consensus: Consensus,
    pub egress: Egress,
    pub metrics: VerificationMetrics,
}

impl FeedPoller {
    /// Runs until it is dropped.
    pub async fn run(self) {
        let mut epoch = Epoch(0);
        let mut providers = Vec::new();
        let mut running = FuturesUnordered::new();
        // Polls in progress wait until `Mono::FAR`.
        let mut waiting: BTreeMap<Name, Mono> = BTreeMap::new();
        loop {
            tokio::select! {
                biased;
                Some((provider, next)) = running.next() => drop(waiting.insert(provider, next)),
                () = self.host.sleep(TICK) => {}
            }
            let catalog = self.consensus.read(central_core::ReplicatedState::shared_catalog);
            if std::mem::replace(&mut epoch, catalog.epoch) != catalog.epoch {
                providers = catalog
                    .providers
                    .values()
                    .filter(|one| one.policy.status_feed.is_some())
                    .cloned()
                    .collect();
                self.metrics
                    .set_outages(providers.iter().map(|one| (&one.name, one.policy.outage().is_some())));
            }
            let now = self.host.now();
            waiting.retain(|_provider, until| *until > now);
            for provider in providers.iter().filter(|_| self.consensus.is_leader()) {
                if running.len() < MAX_RUNNING && !waiting.contains_key(&provider.name) {
                    waiting.insert(provider.name.clone(), Mono::FAR);
                    running.push(self.poll(provider.clone()));
                }
            }
        }
    }

    /// Polls one feed and proposes any news. Returns the provider and the time of its next poll.
    async fn poll(&self, provider: Provider) -> (Name, Mono) {
        let name = provider.name.clone();
        let started = self.host.now();
        let Some(feed) = &provider.policy.status_feed else { return (name, started) };
        let fetched = self.fetch(&provider, feed).await;
        let now = self.consensus.wall();
        let polled = fetched.and_then(|response| read_document(&document(response)?, feed, now));
        self.metrics
            .record_poll(&name, polled.as_ref().map_or_else(|error| error.kind.as_str(), |_status| "ok"));
        if let Some(reading) =
            self.consensus.read(|state| state.feed_readings().after_poll(&name, feed, polled, now))
        {
            match (&reading.error, &reading.feed.outage) {
                (Some(error), _) => tracing::warn!(provider = %name, error, "cannot read a status feed"),
                (None, Some(outage)) => {
                    tracing::warn!(provider = %name, outage, "a status feed reports an outage");
                }
                (None, None) => tracing::info!(provider = %name, "a status feed reports no outage"),
            }
            // The next poll proposes again whatever was not recorded.
            drop(self.consensus.propose(Command::FeedRead(Box::new(reading))).await);
        }
        (name, started + Duration::from_secs(feed.every_s.into()))
    }

    /// Sends no credential, and follows no redirect.
    async fn fetch(&self, provider: &Provider, feed: &StatusFeed) -> Result<Response<Bytes>, FeedError> {
        let call = self.egress.http().get(&feed.url).header("accept", "application/json");
        call.proxy(provider.network.proxy.clone()).send().await.map_err(|error| match error.kind {
            FetchErrorKind::TooLong(_) => FeedErrorKind::Malformed.because(error.to_string()),
            _ => FeedErrorKind::Unreachable.because(error.to_string()),
        })
    }
}

/// The body of a successful response that no cache has kept for too long.
fn document(response: Response<Bytes>) -> Result<Bytes, FeedError> {
    let status = response.status();
    if !status.is_success() {
        let hint =
            if status.is_redirection() { "; redirects are not followed, so give the final URL" } else { "" };
        return Err(FeedErrorKind::Unreachable.because(format!("HTTP {}{hint}", status.as_u16())));
    }
    let age = response.headers().get(AGE).and_then(|age| age.to_str().ok()?.parse::<u64>().ok());
    if age.is_some_and(|seconds| seconds > MAX_AGE.as_secs()) {
        return Err(FeedErrorKind::Stale.because("a cache has kept the document for too long (`Age`)"));
    }
    Ok(response.into_body())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_fresh_successful_response_is_read() {
        let read = |status: u16, age: &str| {
            let response =
                Response::builder().status(status).header(AGE, age).body(Bytes::from_static(b"{}")).unwrap();
            document(response).map(drop).map_err(|error| error.kind)
        };
        assert_eq!([read(200, "600"), read(200, "601")], [Ok(()), Err(FeedErrorKind::Stale)]);
        assert_eq!([read(302, "0"), read(503, "0")], [Err(FeedErrorKind::Unreachable); 2]);
    }
}

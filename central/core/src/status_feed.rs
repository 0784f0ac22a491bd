//! The replicated readings of providers' status feeds.
//!
//! The leader proposes a reading only when it differs from the last one. The catalog carries the outage alone, so a
//! feed that cannot be read begins no epoch.

mod document;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use base::{Name, WallMs};
use serde::{Deserialize, Serialize};
use wire::catalog::Catalog;
use wire::catalog::policy::provider::StatusFeed;

pub use document::{FeedError, FeedErrorKind, MAX_AGE, read_document};

/// An outage is dropped once its feed has been unreadable for this long, because nothing else would ever end it.
const OUTAGE_EXPIRY: Duration = Duration::from_secs(900);

/// The result of polling a provider's feed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FeedReading {
    /// The provider.
    pub provider: Name,
    /// The settings that the feed was polled with, and the outage that is in effect.
    pub feed: StatusFeed,
    /// The reason why the feed cannot be read.
    pub error: Option<String>,
    /// The time at which the feed became unreadable, or else at which it first gave this result.
    pub since: WallMs,
}

/// The latest reading of each feed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FeedReadings(BTreeMap<Name, FeedReading>);

impl FeedReadings {
    /// The latest reading of a provider's `feed`; `None` if there is none with these settings.
    pub fn get(&self, provider: &Name, feed: &StatusFeed) -> Option<&FeedReading> {
        self.0.get(provider).filter(|reading| is_same_source(&reading.feed, feed))
    }

    /// The reading to propose after a poll at `now`; `None` if nothing changed.
    pub fn after_poll(
        &self,
        provider: &Name,
        feed: &StatusFeed,
        polled: Result<Option<String>, FeedError>,
        now: WallMs,
    ) -> Option<FeedReading> {
        let last = self.get(provider, feed);
        let (outage, error, since) = match polled {
            Ok(outage) => (outage, None, now),
            Err(error) => {
                let since = last.filter(|last| last.error.is_some()).map_or(now, |last| last.since);
                let outage = last.and_then(|last| last.feed.outage.clone());
                (outage.filter(|_| now.since(since) < OUTAGE_EXPIRY), Some(error.message), since)
            }
        };
        if last.is_some_and(|last| last.feed.outage == outage && last.error == error) {
            return None;
        }
        Some(FeedReading {
            provider: provider.clone(),
            feed: StatusFeed { outage, ..feed.clone() },
            error,
            since,
        })
    }

    /// Stores a reading. Returns false and stores nothing if the feed's settings changed during the poll.
    pub(crate) fn record(&mut self, reading: &FeedReading, catalog: &Catalog) -> bool {
        let is_current = is_configured(reading, catalog);
        if is_current {
            self.0.insert(reading.provider.clone(), reading.clone());
        }
        is_current
    }

    /// Sets the outage of the providers that differ between `current` and `next`.
    pub(crate) fn mark_changed(&self, next: &mut Catalog, current: &Catalog) {
        for provider in changed_providers(next, current) {
            self.mark(next, &provider);
        }
    }

    /// Sets the outage of one provider.
    pub(crate) fn mark(&self, catalog: &mut Catalog, provider: &Name) {
        set_outage(catalog, provider, self.0.get(provider).map(|reading| &reading.feed));
    }

    /// Drops the readings of feeds that `catalog` does not have.
    pub(crate) fn drop_removed(&mut self, catalog: &Catalog) {
        self.0.retain(|_provider, reading| is_configured(reading, catalog));
    }
}

/// Carries outages over from `current` to the feeds whose source is unchanged, so that a plan shows no difference.
pub(crate) fn keep_outages(next: &mut Catalog, current: &Catalog) {
    for provider in changed_providers(next, current) {
        set_outage(next, &provider, feed_of(current, &provider));
    }
}

fn feed_of<'a>(catalog: &'a Catalog, provider: &Name) -> Option<&'a StatusFeed> {
    catalog.providers.get(provider)?.policy.status_feed.as_ref()
}

fn is_configured(reading: &FeedReading, catalog: &Catalog) -> bool {
    feed_of(catalog, &reading.provider).is_some_and(|feed| is_same_source(feed, &reading.feed))
}

fn is_same_source(one: &StatusFeed, other: &StatusFeed) -> bool {
    one.url == other.url && one.components == other.components && one.demote_at == other.demote_at
}

fn changed_providers(next: &Catalog, current: &Catalog) -> Vec<Name> {
    current.providers.diff(&next.providers).map(|provider| provider.key.clone()).collect()
}

/// Gives a provider's feed the outage of `known` if that has the same source, and otherwise none.
fn set_outage(catalog: &mut Catalog, provider: &Name, known: Option<&StatusFeed>) {
    let Some(feed) = feed_of(catalog, provider) else { return };
    let outage = known.filter(|known| is_same_source(known, feed)).and_then(|known| known.outage.clone());
    if feed.outage != outage
        && let Some(provider) = catalog.providers.get_mut(provider)
        && let Some(feed) = &mut Arc::make_mut(&mut provider.policy).status_feed
    {
        feed.outage = outage;
    }
}

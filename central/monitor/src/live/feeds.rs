//! The event stream. One task per filter in use makes and encodes each summary once, for all of its viewers.
//!
//! A viewer has a short queue of its own, and is dropped when that is full, so a slow one delays nobody.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use runtime::Lock;
use tokio::sync::{Semaphore, mpsc, watch};

use super::checks::SpendSample;
use super::{LiveFilter, LiveView, build_summary};

/// Maximum number of event streams per node.
const MAX_VIEWERS: usize = 128;
/// Maximum number of different filters in use per node. The stream without a filter is always available.
const MAX_FILTERS: usize = 16;
/// Events that may wait for a viewer's connection.
const QUEUED_EVENTS: usize = 4;
/// A stream ends after this long, so that its credential is verified again.
const STREAM_LIFETIME: Duration = Duration::from_secs(300);
const EVENT_INTERVAL: Duration = Duration::from_secs(1);
/// Interval at which a feed looks for edges that fell silent or came back, which it announces at once.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// How long a feed's first event waits for today's spend.
const FIRST_SPEND_TIMEOUT: Duration = Duration::from_millis(200);
const SPEND_INTERVAL: Duration = Duration::from_secs(2);
/// The pause after a slow query of spend, as a multiple of its duration, so that few requests compete with one.
const SPEND_BACKOFF: u32 = 200;
const MAX_SPEND_INTERVAL: Duration = Duration::from_secs(25);

/// The latest event of a feed; empty before the first.
type LatestEvent = watch::Sender<Bytes>;

/// The feeds that have viewers.
#[derive(Debug)]
pub(super) struct Feeds {
    by_filter: Lock<BTreeMap<LiveFilter, LatestEvent>>,
    viewers: Arc<Semaphore>,
}

impl Default for Feeds {
    fn default() -> Self {
        Self { by_filter: Lock::default(), viewers: Arc::new(Semaphore::new(MAX_VIEWERS)) }
    }
}

/// The reason why a node serves no further stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SubscribeError {
    #[error("this node already serves {MAX_VIEWERS} event streams; close one, or use another node")]
    Viewers,
    #[error(
        "this node's event streams already use {MAX_FILTERS} different filters; close one, or omit the filter"
    )]
    Filters,
}

impl Feeds {
    /// Joins the feed of `filter`. Also returns its sender if it is new, and so needs a task.
    fn join(
        &self,
        filter: &LiveFilter,
    ) -> Result<(watch::Receiver<Bytes>, Option<LatestEvent>), SubscribeError> {
        let mut feeds = self.by_filter.lock();
        let unfiltered = LiveFilter::default();
        if let Some(feed) = feeds.get(filter) {
            return Ok((feed.subscribe(), None));
        }
        if *filter != unfiltered && feeds.keys().filter(|other| **other != unfiltered).count() >= MAX_FILTERS
        {
            return Err(SubscribeError::Filters);
        }
        let (feed, events) = watch::channel(Bytes::new());
        feeds.insert(filter.clone(), feed.clone());
        Ok((events, Some(feed)))
    }

    /// Removes a feed that has no viewer, and returns whether it did.
    fn close_if_unused(&self, filter: &LiveFilter) -> bool {
        let mut feeds = self.by_filter.lock();
        feeds.get(filter).is_none_or(|feed| feed.receiver_count() == 0) && feeds.remove(filter).is_some()
    }
}

impl LiveView {
    /// Returns the encoded events for `filter`. The stream ends before the first event at which `is_allowed` is false.
    pub fn subscribe(
        self: &Arc<Self>,
        filter: LiveFilter,
        is_allowed: impl Fn() -> bool + Send + 'static,
    ) -> Result<mpsc::Receiver<Bytes>, SubscribeError> {
        let slot =
            Arc::clone(&self.feeds.viewers).try_acquire_owned().map_err(|_full| SubscribeError::Viewers)?;
        let (events, new_feed) = self.feeds.join(&filter)?;
        if let Some(feed) = new_feed {
            drop(self.host.spawn("live-feed", Arc::clone(self).run_feed(filter, feed)));
        }
        let (queue, stream) = mpsc::channel(QUEUED_EVENTS);
        let expiry = self.host.sleep(STREAM_LIFETIME);
        let stop = self.stop.clone();
        drop(self.host.spawn("live-viewer", async move {
            tokio::select! {
                biased;
                () = stop.requested() => {}
                () = expiry => {}
                () = forward(events, queue, is_allowed) => {}
            }
            drop(slot);
        }));
        Ok(stream)
    }

    /// Runs until the feed's last viewer has left.
    async fn run_feed(self: Arc<Self>, filter: LiveFilter, feed: LatestEvent) {
        let (sampled, spend) = watch::channel(None);
        tokio::select! {
            biased;
            () = self.keep_checking() => {}
            () = self.keep_sampling_spend(&filter, sampled) => {}
            () = self.publish(&filter, &feed, spend) => {}
        }
    }

    async fn keep_checking(&self) {
        loop {
            self.refresh_checks().await;
            self.host.sleep(EVENT_INTERVAL).await;
        }
    }

    async fn keep_sampling_spend(&self, filter: &LiveFilter, sampled: watch::Sender<Option<SpendSample>>) {
        loop {
            let started = self.host.now();
            if let Some(sample) = self.spend_today(filter).await {
                sampled.send_replace(Some(sample));
            }
            let backoff = self.host.now().since(started).saturating_mul(SPEND_BACKOFF);
            self.host.sleep(backoff.clamp(SPEND_INTERVAL, MAX_SPEND_INTERVAL)).await;
        }
    }

    async fn publish(
        &self,
        filter: &LiveFilter,
        feed: &LatestEvent,
        mut spend: watch::Receiver<Option<SpendSample>>,
    ) {
        let _sampled_or_late = self.host.timeout(FIRST_SPEND_TIMEOUT, spend.changed()).await;
        let mut due = self.host.now();
        let mut announced = 0;
        while !self.feeds.close_if_unused(filter) {
            let now = self.host.now();
            let reporting = self.regions.reports.lock().reporting(now);
            if now >= due || reporting != announced {
                (due, announced) = (now + EVENT_INTERVAL, reporting);
                let snapshot = self.snapshot();
                let filter = filter.clone();
                let spend = *spend.borrow();
                let encode = move || serde_json::to_string(&build_summary(&snapshot, &filter, spend));
                if let Ok(Ok(json)) = self.host.compute(encode).await {
                    feed.send_replace(format!("event: summary\ndata: {json}\n\n").into());
                }
            }
            self.host.sleep_until(due.min(self.host.now() + POLL_INTERVAL)).await;
        }
    }
}

/// Queues the feed's events for one viewer, beginning with the latest, until the viewer leaves or falls behind.
async fn forward(
    mut events: watch::Receiver<Bytes>,
    queue: mpsc::Sender<Bytes>,
    is_allowed: impl Fn() -> bool,
) {
    loop {
        let event = events.borrow_and_update().clone();
        if !event.is_empty() && (!is_allowed() || queue.try_send(event).is_err()) {
            return;
        }
        tokio::select! {
            biased;
            () = queue.closed() => return,
            changed = events.changed() => if changed.is_err() { return },
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    fn of_tenant(number: usize) -> LiveFilter {
        LiveFilter { model: None, tenant: format!("t{number}").parse().ok() }
    }

    #[test]
    fn viewers_share_a_feed_and_filters_are_limited_until_one_is_unused() {
        let feeds = Feeds::default();
        let mut joined: Vec<_> =
            (0..MAX_FILTERS).map(|number| feeds.join(&of_tenant(number)).unwrap()).collect();
        assert!(joined.iter().all(|(_events, new)| new.is_some()));
        assert!(feeds.join(&of_tenant(0)).unwrap().1.is_none());
        assert_eq!(feeds.join(&of_tenant(MAX_FILTERS)).unwrap_err(), SubscribeError::Filters);
        assert!(feeds.join(&LiveFilter::default()).is_ok());

        assert!(!feeds.close_if_unused(&of_tenant(0)));
        drop(joined.remove(0));
        assert!(feeds.close_if_unused(&of_tenant(0)));
        assert!(feeds.join(&of_tenant(MAX_FILTERS)).is_ok());
    }

    #[test]
    fn a_viewer_that_reads_nothing_is_dropped_and_the_others_miss_nothing() {
        let feed = LatestEvent::default();
        let viewer = || {
            let (queue, stream) = mpsc::channel(QUEUED_EVENTS);
            (Box::pin(forward(feed.subscribe(), queue, || true)), stream)
        };
        let (mut slow, _unread) = viewer();
        let (mut fast, mut read) = viewer();
        for number in 0..=QUEUED_EVENTS {
            feed.send_replace(number.to_string().into());
            assert_eq!((&mut slow).now_or_never().is_some(), number == QUEUED_EVENTS);
            assert!((&mut fast).now_or_never().is_none());
            assert_eq!(read.try_recv().unwrap(), number.to_string());
        }
        drop(read);
        assert!(fast.now_or_never().is_some(), "a viewer that has left frees its place at once");
    }

    #[test]
    fn a_viewer_without_the_permission_gets_no_further_event() {
        let (_feed, events) = watch::channel(Bytes::from("event"));
        let (queue, mut stream) = mpsc::channel(QUEUED_EVENTS);
        assert!(forward(events, queue, || false).now_or_never().is_some());
        assert_eq!(stream.try_recv(), Err(mpsc::error::TryRecvError::Disconnected));
    }
}

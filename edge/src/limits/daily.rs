//! Keeps the use of `tokens_per_day` limits across a restart.
//!
//! The file `daily-limits` has, for each limit in use, the time at which it has refilled. It is rewritten after a change, about
//! once a second, and at a stop.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use base::Mono;
use edge_core::limits::{Cost, Limiter, RateKind};
use egress::SharedLimits;
use runtime::{Host, Lock};
use wire::limits::LimitKind;

use super::shared;
use crate::snapshot::SharedLimiter;

const DAY: Duration = Duration::from_secs(86_400);
/// The interval between writes grows by a second for this many limits.
const LIMITS_PER_SECOND: u64 = 2_000;

/// For the hash of each limit's subject, when this edge's use and that of all edges have refilled, in Unix seconds.
type RefillTimes = BTreeMap<String, [u64; 2]>;

#[derive(Debug)]
pub(crate) struct DailyUsage {
    host: Host,
    sharing: SharedLimits,
    path: OnceLock<PathBuf>,
    saved: Lock<RefillTimes>,
    limiters: Lock<BTreeMap<String, Weak<Lock<Limiter>>>>,
    writing: tokio::sync::Mutex<()>,
}

impl DailyUsage {
    pub(super) fn new(host: &Host, sharing: &SharedLimits) -> Self {
        Self {
            host: host.clone(),
            sharing: sharing.clone(),
            path: OnceLock::new(),
            saved: Lock::default(),
            limiters: Lock::default(),
            writing: tokio::sync::Mutex::default(),
        }
    }

    /// Reads the file under `data`.
    pub(crate) async fn open(&self, data: &Path) {
        let path = self.path.get_or_init(|| data.join("daily-limits"));
        match self.host.disk().read(path).await.and_then(|bytes| Ok(serde_json::from_slice(&bytes)?)) {
            Ok(saved) => *self.saved.lock() = saved,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
            Err(error) => tracing::warn!(%error, ?path, "daily limits start unused"),
        }
    }

    /// Gives a limiter its saved use before its first call, and saves it from then on. `limiter` is the locked `handle`.
    #[cold]
    pub(super) fn track(&self, handle: &SharedLimiter, limiter: &mut Limiter, now: Mono) {
        limiter.is_saved = true;
        let key = blake3::hash(limiter.subject.as_deref().unwrap_or("node").as_bytes()).to_string();
        let is_first = self.limiters.lock().insert(key.clone(), Arc::downgrade(handle)).is_none();
        let Some(times) = self.saved.lock().get(&key).copied().filter(|_times| is_first) else { return };
        let [own, all] = times
            .map(|at| Duration::from_secs(at.saturating_sub(self.seconds_after(Duration::ZERO))).min(DAY));
        limiter.restore(RateKind::TokensPerDay, own, now);
        if let Some(request) = shared::request(limiter, Cost::default()) {
            self.sharing.restore(&request, LimitKind::TokensPerDay, own.max(all));
        }
    }

    pub(crate) async fn save_regularly(&self) {
        loop {
            let count = self.limiters.lock().len() as u64;
            self.host.sleep(Duration::from_secs(1 + count / LIMITS_PER_SECOND)).await;
            self.save().await;
        }
    }

    pub(crate) async fn save(&self) {
        let _writing = self.writing.lock().await;
        let times = self.refill_times();
        let Some(path) = self.path.get().filter(|_path| times != *self.saved.lock()) else { return };
        let bytes = serde_json::to_vec(&times).unwrap_or_default();
        match runtime::write_atomic(&**self.host.disk(), path, bytes.into()).await {
            Ok(()) => *self.saved.lock() = times,
            Err(error) => tracing::debug!(%error, ?path, "failed to save the use of daily limits"),
        }
    }

    fn refill_times(&self) -> RefillTimes {
        let mut times = self.saved.lock().clone();
        self.limiters.lock().retain(|key, limiter| {
            let is_used = limiter.strong_count() > 0;
            if !is_used {
                times.remove(key);
            }
            is_used
        });
        let limiters = self.limiters.lock().clone();
        for (key, limiter) in limiters {
            let Some(limiter) = limiter.upgrade() else { continue };
            let limiter = limiter.lock();
            let now = self.host.now();
            let [own, all] = times.entry(key).or_default();
            let daily = limiter.rate_statuses(now).find(|(kind, _status)| *kind == RateKind::TokensPerDay);
            *own = self.seconds_after(daily.map(|(_kind, status)| status.reset).unwrap_or_default());
            let of_all = shared::request(&limiter, Cost::default())
                .map(|request| self.sharing.statuses(&request, now));
            let of_all =
                of_all.into_iter().flatten().find(|(kind, _status)| *kind == LimitKind::TokensPerDay);
            *all = of_all.map_or(*all, |(_kind, status)| self.seconds_after(status.reset));
        }
        let now = self.seconds_after(Duration::ZERO);
        times.retain(|_key, [own, all]| *own > now || *all > now);
        times
    }

    fn seconds_after(&self, delay: Duration) -> u64 {
        (Duration::from_millis(self.host.wall().as_millis()) + delay.min(DAY)).as_secs()
    }
}

//! Central's figures for the spend of accounts, cached so that clients who poll them put a bounded load on central: one
//! request at a time, at most one per [`MIN_INTERVAL`], for the accounts of all clients that wait.

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::time::Duration;

use base::{Amount, BudgetId, Mono, WallMs};
use runtime::{Host, Lock};
use tokio::sync::Mutex;
use wire::catalog::Budget;
use wire::spend::{AccountSpend, MAX_ACCOUNTS, SpendReply};

use super::Budgets;

/// A figure younger than this is not requested again.
const FRESH: Duration = Duration::from_secs(1);
const MIN_INTERVAL: Duration = Duration::from_millis(20);
/// The longest that a client waits for fresh figures.
const REFRESH_TIMEOUT: Duration = Duration::from_secs(2);
/// At this many cached accounts, the older half is evicted.
const MAX_CACHED: usize = 16_384;

/// The figures that this edge has requested.
#[derive(Debug, Default)]
pub struct SpendCache {
    /// Each with the time of its arrival.
    known: Lock<BTreeMap<BudgetId, (Mono, AccountSpend)>>,
    /// The accounts of clients that wait for their turn.
    wanted: Lock<BTreeSet<BudgetId>>,
    /// Held during a request. The earliest time of the next one.
    turn: Mutex<Mono>,
}

impl SpendCache {
    /// Makes the figures of `accounts` fresh, by `fetch` unless another client's request does. Returns whether they are.
    pub async fn refresh<F: Future<Output = SpendReply>>(
        &self,
        host: &Host,
        accounts: &[BudgetId],
        fetch: impl FnOnce(Vec<BudgetId>) -> F,
    ) -> bool {
        let started = host.now();
        if self.are_fresh(accounts, started) {
            return true;
        }
        self.want(accounts);
        let refreshing = async {
            let mut next = self.turn.lock().await;
            if self.are_fresh(accounts, started) {
                return;
            }
            host.sleep_until(*next).await;
            *next = host.now() + MIN_INTERVAL;
            let others = std::mem::take(&mut *self.wanted.lock());
            let others = others.into_iter().filter(|other| !accounts.contains(other));
            let batch: Vec<_> = accounts.iter().copied().chain(others).take(MAX_ACCOUNTS).collect();
            if let Some(figures) = fetch(batch).await {
                self.store(figures, host.now());
            }
        };
        host.timeout(REFRESH_TIMEOUT, refreshing).await.is_ok() && self.are_fresh(accounts, started)
    }

    fn are_fresh(&self, accounts: &[BudgetId], now: Mono) -> bool {
        let known = self.known.lock();
        accounts.iter().all(|account| known.get(account).is_some_and(|(at, _spend)| now.since(*at) < FRESH))
    }

    fn want(&self, accounts: &[BudgetId]) {
        let mut wanted = self.wanted.lock();
        let room = MAX_ACCOUNTS.saturating_sub(wanted.len());
        wanted.extend(accounts.iter().take(room).copied());
    }

    fn store(&self, figures: Vec<AccountSpend>, now: Mono) {
        let mut known = self.known.lock();
        if known.len() >= MAX_CACHED {
            let mut times: Vec<_> = known.values().map(|(at, _spend)| *at).collect();
            let median = *times.select_nth_unstable(MAX_CACHED / 2).1;
            known.retain(|_account, (at, _spend)| *at > median);
        }
        known.extend(figures.into_iter().take(MAX_ACCOUNTS).map(|spend| (spend.account, (now, spend))));
    }
}

impl Budgets {
    pub fn spend_cache(&self) -> &SpendCache {
        &self.shared.spend
    }

    /// An account's spend in the current window and the age of that figure: the newer of the cached one and the one
    /// that came with the last credit. A window that began after the figure had no spend at that time.
    pub fn known_spend(&self, budget: &Budget, account: BudgetId) -> Option<(Amount, Duration)> {
        let now = self.shared.host.now();
        let wall = self.shared.host.wall();
        let cached = self.shared.spend.known.lock().get(&account).copied();
        let cached = cached.map(|(at, spend)| (at, spend.window, spend.spent));
        let granted = self.shared.state.lock().wallet.status(account).and_then(|status| status.last_grant);
        // A grant has all that a rolling budget has ever spent.
        let granted =
            granted.filter(|_balance| !matches!(budget.window, wire::catalog::Window::Rolling { .. }));
        let granted = granted.map(|balance| {
            let age_ms = u64::try_from(now.since(balance.at).as_millis()).unwrap_or(u64::MAX);
            let then = WallMs::from_millis(wall.as_millis().saturating_sub(age_ms));
            (balance.at, budget.window_at(then), balance.spent)
        });
        let (at, window, spent) = granted.into_iter().chain(cached).max_by_key(|figure| figure.0)?;
        Some((if window < budget.window_at(wall) { Amount::ZERO } else { spent }, now.since(at)))
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use futures_util::future::join_all;

    use super::*;

    fn figures(accounts: &[BudgetId]) -> Vec<AccountSpend> {
        accounts.iter().map(|&account| AccountSpend { account, ..AccountSpend::default() }).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn many_clients_share_few_requests_and_none_waits_for_a_silent_central() {
        let host = Host::real();
        let cache = SpendCache::default();
        let requests = Lock::new(0);
        let fetch = |accounts: Vec<BudgetId>| {
            *requests.lock() += 1;
            ready(Some(figures(&accounts)))
        };
        let accounts: Vec<_> = (0..1_000).map(|client| [BudgetId(client % 200)]).collect();
        let results = join_all(accounts.iter().map(|own| cache.refresh(&host, own, fetch))).await;
        assert!(results.iter().all(|is_fresh| *is_fresh));
        assert!((1..=2).contains(&*requests.lock()));

        host.sleep(FRESH).await;
        assert!(!cache.refresh(&host, &[BudgetId(1)], |_accounts| pending()).await);
        assert!(cache.known.lock().contains_key(&BudgetId(1)), "the last figure stays");
    }

    #[test]
    fn the_cache_is_bounded_and_keeps_the_newest_figures() {
        let cache = SpendCache::default();
        for batch in 0..100_u64 {
            let accounts: Vec<_> = (0..256).map(|at| BudgetId(u128::from(batch * 256 + at))).collect();
            cache.store(figures(&accounts), Mono::from_nanos(batch));
        }
        let known = cache.known.lock();
        assert!(known.len() <= MAX_CACHED && known.contains_key(&BudgetId(90 * 256)));
    }
}

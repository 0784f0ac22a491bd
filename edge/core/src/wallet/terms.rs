//! The configured budgets, reduced to the fields that the wallet needs. A budget has no other state until it is used.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use base::{Amount, BudgetId, Name, Unit, WallMs, WindowId};
use wire::calendar::BudgetTimeZone;
use wire::catalog::{Budget, BudgetMode, Window};

use super::Wallet;
use super::demand::SPECULATIVE_DIVISOR;

/// Standing credit is kept this long after the last call.
const RETENTION: Duration = Duration::from_secs(24 * 3_600);
/// Retention for an end user's account, of which an edge keeps a limited number.
const USER_RETENTION: Duration = Duration::from_secs(3_600);
/// Retention for a per-minute budget, whose credit must be renewed with every window.
const MINUTE_RETENTION: Duration = Duration::from_secs(600);

/// The settings of one budget.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct BudgetTerms {
    pub(super) limit: Amount,
    /// The most that may be spent without credit while central is unavailable; `None` for a strict budget.
    pub(super) overdraft: Option<Amount>,
    pub(super) each_user: bool,
    pub(super) credit_lifetime: Option<Duration>,
    pub(super) is_provider_rate: bool,
    /// The most idle credit that an edge keeps.
    pub(super) idle_credit: Amount,
    horizon_ms: u32,
    standing_ms: u32,
    window: Window,
    /// `None` is UTC.
    zone: Option<Arc<BudgetTimeZone>>,
}

impl BudgetTerms {
    pub(super) fn horizon(&self) -> Duration {
        Duration::from_millis(self.horizon_ms.into())
    }

    /// The outage of central that standing credit is sized for.
    pub(super) fn standing_outage(&self) -> Duration {
        Duration::from_millis(self.standing_ms.into())
    }

    /// The time after the last call for which standing credit is kept.
    pub(super) fn retention(&self) -> Duration {
        match (self.window == Window::Minute, self.each_user) {
            (true, _) => MINUTE_RETENTION,
            (false, true) => USER_RETENTION,
            (false, false) => RETENTION,
        }
    }

    /// Whether the spent amount is a sum over many spans, and so cannot be compared with the limit.
    pub(super) const fn is_rolling(&self) -> bool {
        matches!(self.window, Window::Rolling { .. })
    }

    /// The capacity of a rolling budget's bucket at central.
    pub(super) const fn burst(&self) -> Amount {
        Amount(self.limit.0.div_ceil(5))
    }

    /// The most that central adds to that bucket in `elapsed`.
    pub(super) fn refill_in(&self, elapsed: Duration) -> Amount {
        let Window::Rolling { seconds } = self.window else { return Amount::ZERO };
        let per_span = if self.each_user { self.limit.saturating_sub(self.burst()) } else { self.limit };
        let amount = u128::from(per_span.0) * elapsed.as_millis() / (u128::from(seconds.max(1)) * 1_000);
        Amount(u64::try_from(amount).unwrap_or(u64::MAX))
    }

    pub(super) fn window_end(&self, window: WindowId) -> Option<WallMs> {
        match self.zone.as_deref() {
            Some(zone) => self.window.end(window, zone),
            None => self.window.end(window, &BudgetTimeZone::default()),
        }
    }
}

/// The settings of all budgets.
#[derive(Debug, Default)]
pub(super) struct BudgetSettings {
    terms: BTreeMap<BudgetId, BudgetTerms>,
    /// The settings of the end users who have a limit of their own, by budget and user.
    of_users: BTreeMap<BudgetId, BTreeMap<u64, BudgetTerms>>,
    /// Time zones by name, shared by the budgets that use them.
    zones: BTreeMap<String, Arc<BudgetTimeZone>>,
}

impl BudgetSettings {
    /// The settings of an account; `None` unless its budget exists and has accounts of that kind.
    pub(super) fn get(&self, account: BudgetId) -> Option<&BudgetTerms> {
        let shared =
            self.terms.get(&account.budget()).filter(|terms| terms.each_user == (account.user() != 0))?;
        Some(
            self.of_users
                .get(&account.budget())
                .and_then(|users| users.get(&account.user()))
                .unwrap_or(shared),
        )
    }

    pub(super) fn is_empty(&self) -> bool {
        self.terms.is_empty()
    }

    pub(super) fn ids(&self) -> impl Iterator<Item = BudgetId> {
        self.terms.keys().copied()
    }

    /// Adds or replaces a budget. Returns whether its settings changed.
    fn put(&mut self, budget: &Budget) -> bool {
        let terms = BudgetTerms {
            limit: budget.limit,
            overdraft: match budget.mode {
                BudgetMode::Strict => None,
                BudgetMode::Soft { overdraft: Amount::ZERO } => Some(Amount(u64::MAX)),
                BudgetMode::Soft { overdraft } => Some(overdraft),
            },
            each_user: budget.is_per_user(),
            credit_lifetime: budget.credit_lifetime(),
            is_provider_rate: budget.is_provider_rate(),
            idle_credit: idle_credit(budget),
            horizon_ms: budget.horizon_ms,
            standing_ms: budget.standing_ms(),
            window: budget.window,
            zone: (budget.zone != BudgetTimeZone::default()).then(|| self.share(&budget.zone)),
        };
        let limits = budget.user_limits.iter();
        let of_users: BTreeMap<_, _> =
            limits.map(|(user, limit)| (user.0, BudgetTerms { limit: *limit, ..terms.clone() })).collect();
        let users_differ = self.of_users.remove(&budget.id).unwrap_or_default() != of_users;
        if !of_users.is_empty() {
            self.of_users.insert(budget.id, of_users);
        }
        self.terms.insert(budget.id, terms.clone()) != Some(terms) || users_differ
    }

    /// Removes a budget. Returns whether it existed.
    fn remove(&mut self, budget: BudgetId) -> bool {
        self.of_users.remove(&budget);
        self.terms.remove(&budget).is_some()
    }

    fn share(&mut self, zone: &BudgetTimeZone) -> Arc<BudgetTimeZone> {
        if let Some(known) = self.zones.get(&zone.name).filter(|known| ***known == *zone) {
            return Arc::clone(known);
        }
        let shared = Arc::new(zone.clone());
        self.zones.insert(zone.name.clone(), Arc::clone(&shared));
        shared
    }
}

/// Enough for about a hundred short calls, or more where that is negligible beside the limit. A window of a minute would need
/// too many renewals.
fn idle_credit(budget: &Budget) -> Amount {
    let is_rate = budget.window == Window::Minute || budget.is_provider_rate();
    if is_rate || budget.mode != BudgetMode::Strict || budget.standing_ms() == 0 {
        return Amount::ZERO;
    }
    let calls = match budget.unit {
        Unit::NanoUsd => 1_000_000_000,
        Unit::Tokens | Unit::InputTokens | Unit::OutputTokens => 200_000,
        Unit::Requests => 100,
    };
    Amount((budget.limit.0 / SPECULATIVE_DIVISOR).max(calls))
}

impl Wallet {
    /// Installs all budgets of a configuration. Removed budgets return their credit.
    pub fn install(&mut self, budgets: &BTreeMap<Name, Budget>) {
        let wanted: BTreeSet<BudgetId> = budgets.values().map(|budget| budget.id).collect();
        let known = self.settings.ids();
        let removed: Vec<BudgetId> = known.filter(|id| !wanted.contains(id)).collect();
        self.update_budgets(budgets.values(), removed);
    }

    /// Removes the budgets of `removed`, then adds or replaces those of `changed`. The cost is that of the change, except
    /// that a change to a per-user budget in use visits all users' accounts.
    pub fn update_budgets<'a>(
        &mut self,
        changed: impl IntoIterator<Item = &'a Budget>,
        removed: impl IntoIterator<Item = BudgetId>,
    ) {
        let configured = &mut self.settings;
        let mut budgets: Vec<BudgetId> = removed.into_iter().filter(|id| configured.remove(*id)).collect();
        budgets.extend(changed.into_iter().filter(|budget| configured.put(budget)).map(|budget| budget.id));
        self.idle.note_configured(&budgets);
        let of_users: BTreeSet<BudgetId> =
            budgets.iter().copied().filter(|id| self.users.count(*id) > 0).collect();
        let mut accounts: Vec<BudgetId> =
            budgets.into_iter().filter(|id| self.budgets.contains_key(id)).collect();
        if !of_users.is_empty() {
            let users =
                self.budgets.range(BudgetId::default().of_user(1)..).map(|(account, _state)| *account);
            accounts.extend(users.filter(|account| of_users.contains(&account.budget())));
        }
        for account in &accounts {
            if let Some(state) = self.budgets.get_mut(account) {
                state.configure(self.settings.get(*account));
            }
        }
        self.rebalance(&accounts);
    }
}

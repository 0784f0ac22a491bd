//! Reports in, grants out: counters are merged, each budget that was asked is shared once, and every row is answered.

use std::collections::{BTreeMap, BTreeSet};

use base::{Amount, BudgetId, Incarnation, Name, WallMs, WindowId};
use wire::catalog::Window;
use wire::ledger::{GrantRow, Grants, Report, UsageRow, WindowState, standing_limit};

use super::account::{Account, Holding, narrow};
use super::share::{Claim, share};
use super::{Book, Edge, Ledger, Slot};
use crate::LogMs;

/// An ask older than this gets nothing; edges repeat theirs four times a second while it stands.
const STALE_MS: u64 = 2_000;

/// Rows to answer, by holder.
type Answers = BTreeMap<(Name, Incarnation), BTreeSet<(BudgetId, WindowId)>>;

/// Sums over an account's holders. They are the same in every answer of one entry, and so are made once.
#[derive(Clone, Copy, Debug)]
struct Sums {
    spent: Amount,
    /// The pool, and what live holders may give back.
    attainable: u128,
}

impl Ledger {
    /// Merges edges' counters and grants what they ask for, all together, at the entry's time. The answers go to edges
    /// that reported and to edges that must give credit back.
    pub fn report(
        &mut self,
        (at, clock): (WallMs, LogMs),
        reports: &[(Name, Report)],
    ) -> Vec<(Name, Grants)> {
        self.advance(at, clock);
        let mut answers = Answers::new();
        let mut asked = BTreeSet::new();
        for (edge, report) in reports {
            self.hear(edge, report, &mut answers, &mut asked);
        }
        for budget in asked {
            if let Some(book) = self.books.get_mut(&budget.budget()) {
                book.distribute(budget, self.now, self.clock, &self.edges, &mut answers);
            }
        }
        let mut sums = BTreeMap::new();
        answers
            .into_iter()
            .map(|((edge, incarnation), rows)| self.answer(edge, incarnation, &rows, &mut sums))
            .collect()
    }

    fn hear(&mut self, edge: &Name, report: &Report, answers: &mut Answers, asked: &mut BTreeSet<BudgetId>) {
        let Some(of) = self.edges.get(edge).filter(|of| of.is_open(report.incarnation)) else { return };
        if report.era != self.era {
            return;
        }
        let holding = Holding::new(edge, report.incarnation);
        let may_ask = of.may_spend(report.incarnation);
        let forgot = of.forgot(report.incarnation);
        let rows = answers.entry((edge.clone(), report.incarnation)).or_default();
        let named: BTreeSet<_> = report.rows.iter().map(|row| (row.budget, row.window)).collect();
        for row in &report.rows {
            let (user, now) = (row.budget.user(), self.now);
            let Some(book) = self.book_of(row.budget) else { continue };
            let known = book.merge(&holding, row);
            if row.forgotten {
                book.forget(&holding, row);
                continue;
            }
            let is_late = |open| user != 0 && row.number < forgot && !book.knows((user, open), &holding);
            let open =
                book.open(now).filter(|open| may_ask && book.has_room((user, *open)) && !is_late(*open));
            // Every row of a final report's page is acknowledged.
            let is_page = !may_ask && row.number == u64::MAX;
            if known || row.window != WindowId(0) || book.removed || is_page {
                rows.insert((row.budget, row.window));
            }
            // A row of a window that ended asks for the one that is open, unless that has a row of its own.
            let first = row.window == WindowId(0) && !known;
            let asks = first || row.want > Amount::ZERO || row.waiting > Amount::ZERO;
            if let Some(open) = open
                && (row.window == open || (asks && !named.contains(&(row.budget, open))))
            {
                book.claim((user, open), &holding, row, now);
                rows.insert((row.budget, open));
            } else if let Some(open) = open.filter(|open| book.knows((user, *open), &holding)) {
                // The answer to an ask may have been lost that brought credit of the window after.
                rows.insert((row.budget, open));
            }
            asked.insert(row.budget);
            book.forget_settled(now, (user, row.window));
        }
        let farewells = report.rows.iter().filter(|row| row.forgotten);
        if let (Some(last), Some(of)) = (farewells.map(|row| row.number).max(), self.edges.get_mut(edge)) {
            of.forget(report.incarnation, last);
        }
    }

    fn answer(
        &self,
        edge: Name,
        incarnation: Incarnation,
        rows: &BTreeSet<(BudgetId, WindowId)>,
        sums: &mut BTreeMap<(BudgetId, WindowId), Sums>,
    ) -> (Name, Grants) {
        let holding = Holding::new(&edge, incarnation);
        let live = is_live(&holding, &self.edges);
        let row = |(budget, window): &(BudgetId, WindowId)| {
            let book = self.books.get(&budget.budget())?;
            let sums = sums
                .entry((*budget, *window))
                .or_insert_with(|| book.sums((budget.user(), *window), &self.edges));
            Some(book.answer(*budget, *window, self.now, Reporter { holding: &holding, live }, *sums))
        };
        let rows = rows.iter().filter_map(row).collect();
        (edge, Grants { era: self.era, incarnation, rows })
    }
}

/// The edge incarnation whose report is answered.
#[derive(Clone, Copy)]
struct Reporter<'a> {
    holding: &'a Holding,
    /// Whether it is the edge's live incarnation.
    live: bool,
}

impl Book {
    /// Merges a row's counters; whether its holder is known in its window.
    fn merge(&mut self, holding: &Holding, row: &UsageRow) -> bool {
        let Some(account) = self.accounts.get_mut(&(row.budget.user(), row.window)) else { return false };
        // Counters only rise, so that a row before one that was heard says nothing; and it may be of a time before its user was
        // forgotten, whose counters began anew.
        if row.budget.user() != 0
            && account.holders.get(holding).is_some_and(|holder| row.number < holder.number)
        {
            return true;
        }
        let Some(holder) = account.merge(holding, row.spent, row.returned) else { return false };
        if !row.forgotten {
            holder.number = holder.number.max(row.number);
        }
        true
    }

    fn knows(&self, slot: Slot, holding: &Holding) -> bool {
        self.accounts.get(&slot).is_some_and(|account| account.holders.contains_key(holding))
    }

    fn forget(&mut self, holding: &Holding, row: &UsageRow) {
        if let Some(account) = self.accounts.get_mut(&(row.budget.user(), row.window)) {
            account.forget(holding, row.number);
        }
    }

    /// Notes what a holder wants, unless a later row said otherwise.
    fn claim(&mut self, slot: Slot, holding: &Holding, row: &UsageRow, now: WallMs) {
        let account = self.accounts.entry(slot).or_default();
        let holder = account.holders.entry(holding.clone()).or_default();
        if row.number < holder.number {
            return;
        }
        (holder.number, holder.forgotten) = (row.number, false);
        (holder.want, holder.waiting, holder.heard) = (row.want, row.waiting, now);
        if row.waiting > Amount::ZERO {
            holder.piece = row.waiting;
        }
    }

    /// Shares the open window's pool among all that asked lately.
    fn distribute(
        &mut self,
        id: BudgetId,
        now: WallMs,
        clock: LogMs,
        edges: &BTreeMap<Name, Edge>,
        answers: &mut Answers,
    ) {
        let Some(window) = self.open(now) else { return };
        let Some(account) = self.accounts.get_mut(&(id.user(), window)) else { return };
        if let Window::Rolling { seconds } = self.budget.window {
            account.mint(self.budget.limit, seconds, clock);
        }
        let limit = account.limit(&self.budget);
        let (holdings, claims): (Vec<Holding>, Vec<Claim>) = account
            .holders
            .iter()
            .filter(|(holding, _holder)| is_live(holding, edges))
            .map(|(holding, holder)| {
                let fresh = now.as_millis() <= holder.heard.as_millis().saturating_add(STALE_MS);
                let (want, waiting, piece) = (holder.want, holder.waiting, holder.piece);
                (holding.clone(), Claim { unspent: holder.unspent(), want, waiting, piece, fresh })
            })
            .unzip();
        let mut pool = account.pool(limit);
        if base::mutant!(LapsedCreditGranted) {
            let lapsed = account.holders.iter().filter(|(holding, _holder)| !is_live(holding, edges));
            pool = lapsed.fold(pool, |pool, (_holding, holder)| pool.saturating_add(holder.unspent()));
        }
        let awards = share(pool, account.excess(limit), &claims);
        let remaining = claims.iter().fold(pool, |sum, claim| sum.saturating_add(claim.unspent));
        let tolerated = standing_limit(self.budget.limit, remaining).0.saturating_mul(2);
        for ((holding, claim), award) in holdings.iter().zip(&claims).zip(awards) {
            let Some(holder) = account.grant(holding, award.grant) else { continue };
            if award.grant >= holder.waiting {
                holder.waiting = Amount::ZERO;
            }
            // An idle holder sends no reports. It is told when it has too much of what remains, and a recall is repeated to it
            // in case the message was lost. Neither changes the ledger.
            let is_reminded = !claim.fresh && (award.keep.is_some() || claim.unspent.0 > tolerated);
            if award.grant > Amount::ZERO || award.keep != holder.keep || is_reminded {
                holder.keep = award.keep;
                let whom = (holding.edge.clone(), holding.incarnation);
                answers.entry(whom).or_default().insert((id, window));
            }
        }
    }

    fn sums(&self, slot: Slot, edges: &BTreeMap<Name, Edge>) -> Sums {
        let nothing = Account::default();
        let account = self.accounts.get(&slot).unwrap_or(&nothing);
        let live = account.holders.iter().filter(|(holding, _holder)| is_live(holding, edges));
        let unspent: u128 = live.map(|(_holding, holder)| u128::from(holder.unspent().0)).sum();
        let pool = account.pool(account.limit(&self.budget));
        Sums { spent: account.spent(), attainable: u128::from(pool.0) + unspent }
    }

    fn answer(
        &self,
        budget: BudgetId,
        window: WindowId,
        now: WallMs,
        Reporter { holding, live }: Reporter<'_>,
        sums: Sums,
    ) -> GrantRow {
        let account = self.accounts.get(&(budget.user(), window));
        let holder = account.and_then(|account| account.holders.get(holding)).copied().unwrap_or_default();
        let open = self.open(now) == Some(window);
        let state = match (open, holder.unspent() > Amount::ZERO) {
            (true, _) => WindowState::Open,
            (false, true) => WindowState::Closed,
            (false, false) => WindowState::Settled,
        };
        let limit = self.budget.limit;
        // What it has itself cannot come to it.
        let own = if live { holder.unspent() } else { Amount::ZERO };
        let left = if open { narrow(sums.attainable.saturating_sub(own.0.into())) } else { Amount::ZERO };
        GrantRow {
            budget,
            window,
            granted: holder.granted,
            heard: holder.number,
            heard_spent: holder.spent,
            heard_returned: holder.returned,
            state,
            keep: holder.keep,
            limit,
            spent: sums.spent,
            left,
            exhausted: left == Amount::ZERO,
        }
    }
}

fn is_live(holding: &Holding, edges: &BTreeMap<Name, Edge>) -> bool {
    edges.get(&holding.edge).is_some_and(|edge| edge.may_spend(holding.incarnation))
}

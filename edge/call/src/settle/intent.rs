//! Records a call's attempts in the intent log, so that a crash of the process charges an estimate for each.

use std::time::Duration;

use base::{Amount, Mono, NanoUsd, Tokens, Usage};
use edge_core::wallet::{HoldPart, Wallet};
use edge_link::budget::spool::intents::{AttemptIntent, HeldBudget, PROGRESS_INTERVAL, millis};
use wire::call::CallTail;
use wire::catalog::Operation;
use wire::ledger::{Charge, Outcome, Receipt, ReceiptKind};

use super::estimate::estimated_input;
use super::{CallBill, CallState, OpenCall};

impl CallState {
    /// Records the attempt that is about to be dispatched; `queued` means that it may wait for a slot at its upstream.
    /// Returns whether it may be dispatched.
    pub(crate) fn record_intent(&mut self, queued: bool) -> bool {
        self.0.as_deref_mut().is_none_or(|open| open.record_intent(queued))
    }
}

impl OpenCall {
    pub(super) fn record_intent(&mut self, queued: bool) -> bool {
        self.billing.progress_due = Mono::ZERO;
        let intents = self.services.budgets.intents();
        !intents.is_enabled() || self.intent(queued).is_none_or(|intent| intents.begin(intent))
    }

    /// Records a stream's output so far, at its first text and then at most every [`PROGRESS_INTERVAL`].
    pub(super) fn record_progress(&mut self, now: Mono) {
        let Some(((attempt, _bound), text)) = self.attempts.last.as_ref().zip(self.billing.output.as_ref())
        else {
            return;
        };
        if now >= self.billing.progress_due && text.bytes() > 0 && !self.is_resumable() {
            // The estimate from characters: a tokenizer would cost too much each second.
            let output = self
                .services
                .node
                .token_counter
                .calibration(&attempt.candidate.model.name)
                .output(text.estimate());
            self.services.budgets.intents().progress(self.arrival.request, output, now);
            self.billing.progress_due = now + PROGRESS_INTERVAL;
        }
    }

    /// Records that no attempt is in flight. The client still owes the closed segments of its stream.
    pub(super) fn end_intent(&self) {
        let intents = self.services.budgets.intents();
        match self.segments.as_ref().and_then(|_closed| self.intent(false)) {
            // While the log cannot be written, a crash is charged up to the ceilings.
            Some(owed) => _ = intents.begin(owed),
            None => intents.attempt_ended(self.arrival.request),
        }
    }

    /// The receipt that a later process would spool for a call that ends with `tail`. `None` if the call is free.
    pub fn late_receipt(&self, tail: &CallTail, ended: Mono) -> Option<Receipt> {
        let bill = CallBill::of(self, tail, ended);
        let held = self.permit.hold.as_ref()?.held()?;
        let charge = |part: &HoldPart| {
            let (_budget, overrun) = *bill.actual.iter().find(|(budget, _cost)| *budget == part.budget)?;
            let charge = Charge { budget: part.budget, window: part.window, amount: Amount::ZERO, overrun };
            (overrun > Amount::ZERO).then_some(charge)
        };
        let charges: Vec<_> = Wallet::parts(held).iter().filter_map(charge).collect();
        let is_free = charges.is_empty() && bill.cost == NanoUsd(0) && bill.usage == Usage::default();
        (!is_free).then(|| Receipt { charges, ..self.receipt(&bill, tail.outcome, tail.code) })
    }

    fn is_resumable(&self) -> bool {
        self.hooks.iter().any(|hook| hook.is_resumable())
    }

    fn intent(&self, queued: bool) -> Option<AttemptIntent> {
        let (attempt, bound) = self.attempts.last.as_ref()?;
        let held = self.permit.hold.as_ref()?.held()?;
        let carried = self.carried_usage();
        let held_budget = |part: &HoldPart| {
            let payer = self.permit.payers.iter().find(|payer| payer.id() == part.budget)?;
            Some(HeldBudget {
                budget: part.budget,
                window: part.window,
                held: part.amount,
                unit: payer.budget.unit,
                pays_response: payer.pays(attempt) && !(carried.is_some() && payer.is_of_provider()),
                of_provider: payer.pays_overhead(attempt) && self.current.timer.is_some(),
            })
        };
        let now = self.services.now();
        let price = self.price();
        let calibration = self.services.node.token_counter.calibration(&attempt.candidate.model.name);
        let bill = CallBill {
            usage: carried.unwrap_or_else(|| {
                self.complete_usage(Usage::of_text(estimated_input(bound, &calibration), Tokens(0)), now)
            }),
            estimated: true,
            price_from: price.map(|price| price.from),
            cost: NanoUsd(0),
            actual: Vec::new(),
        };
        Some(AttemptIntent {
            incarnation: held.incarnation(),
            receipt: Receipt { kind: ReceiptKind::Crash, ..self.receipt(&bill, Outcome::Lost, None) },
            begun_ms: millis(now),
            waiting: carried.is_none()
                && (queued || self.arrival.operation == Operation::Realtime || self.is_resumable()),
            streams: self.details.stream && !self.is_polled(),
            per_second: calibration.output_after(Duration::from_secs(1)),
            price: price.cloned(),
            output_cap: bound.output,
            budgets: Wallet::parts(held).iter().filter_map(held_budget).collect(),
            progress: None,
        })
    }
}

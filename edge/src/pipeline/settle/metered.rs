//! What a stream has cost so far, where a strict budget pays for it: its texts are counted as they come, and once they come to
//! more than is held, the call is over.
//!
//! Texts are counted some hundred bytes at a time, at blanks, so that no word is counted as two. Where the model's tokenizer
//! is not known, another stands for it, and only [`CERTAIN_PER_MILLE`] of its count is taken to be written: a model that keeps
//! to its cap is not ended. What is not sent, such as hidden reasoning, is not seen; its bill is `debt`.

use base::{BudgetId, Name, Tokens, Usage};
use edge_core::spending::HoldLimits;
use tokens::Tokenizer;
use wire::catalog::BudgetMode;

use super::OpenCall;
use crate::snapshot::budgets::PayingBudget;
use crate::tokenize::TokenCounter;

/// Vocabularies of about this size differ by less on any script.
const CERTAIN_PER_MILLE: u64 = 700;
/// A tokenizer of a file may begin each piece with a token that the whole text does not have.
const CERTAIN_PER_MILLE_FILE: u64 = 900;

/// Bytes of text that are counted at once; fewer wait for more.
const MIN_BATCH_BYTES: usize = 256;

/// Bytes of text that wait for a blank: some scripts have none.
const MAX_BYTES_WITHOUT_SPACE: usize = 1024;

/// Bytes of text that wait while the vocabulary is built.
const MAX_BYTES_WHILE_BUILDING: usize = 64 * 1024;

/// A stream whose strict budgets hold no more than its bounds.
#[derive(Debug)]
pub(super) struct CostMeter {
    spending: HoldLimits,
    token_counter: TokenCounter,
    tokenizer: Tokenizer,
    /// How much of a count is certainly written, in thousandths.
    certain_per_mille: u64,
    counted: Tokens,
    /// Text that is not counted yet.
    uncounted: String,
}

/// A stream that was ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct BudgetStop {
    /// Because this budget holds no more.
    pub(crate) budget: Name,
    /// Output tokens that were written by then.
    pub(super) written: Tokens,
}

impl CostMeter {
    /// Of a call whose answer begins; `None` when it does not stream, or no strict budget pays for it.
    pub(super) fn of(open: &OpenCall) -> Option<Self> {
        let (attempt, _bound) =
            open.attempt.as_ref().filter(|_| open.stream && open.arrival.operation.is_capped())?;
        let held = |payer: &PayingBudget| {
            let strict = matches!(payer.budget.mode, BudgetMode::Strict);
            let (_id, held) = open.hold_amounts().iter().find(|(id, _held)| strict && *id == payer.id())?;
            Some((payer.id(), payer.budget.unit, *held))
        };
        let held: Vec<_> = open.payers().filter_map(held).collect();
        if held.is_empty() {
            return None;
        }
        let token_counter = open.edge.token_counter.clone();
        let (tokenizer, certain_per_mille) = match token_counter.tokenizer(&attempt.candidate.model) {
            Some(own @ (Tokenizer::Cl100kBase | Tokenizer::O200kBase)) => (own, 1_000),
            Some(own @ Tokenizer::File(_)) => (own, CERTAIN_PER_MILLE_FILE),
            None => (Tokenizer::O200kBase, CERTAIN_PER_MILLE),
        };
        token_counter.build(&open.edge.host, &tokenizer);
        let spending = HoldLimits::new(open.price().cloned(), held);
        let (counted, uncounted) = (Tokens(0), String::new());
        Some(Self { spending, token_counter, tokenizer, certain_per_mille, counted, uncounted })
    }

    /// More text was written.
    pub(super) fn add(&mut self, text: &str) {
        self.uncounted.push_str(text);
    }

    /// Whether enough text waits for a count.
    pub(super) fn is_due(&self) -> bool {
        self.uncounted.len() >= MIN_BATCH_BYTES
            && (self.token_counter.is_built(&self.tokenizer)
                || self.uncounted.len() > MAX_BYTES_WHILE_BUILDING)
    }

    /// Output tokens that are certainly written.
    pub(super) fn written(&mut self) -> Tokens {
        let blank = self.uncounted.rfind(|character: char| character.is_ascii_whitespace());
        let end = match blank.filter(|end| *end > 0) {
            Some(end) => end,
            None if self.uncounted.len() >= MAX_BYTES_WITHOUT_SPACE => self.uncounted.len(),
            None => 0,
        };
        let later = self.uncounted.split_off(end);
        self.counted = self.counted.saturating_add(self.tokenizer.count(&self.uncounted).unwrap_or_default());
        self.uncounted = later;
        Tokens(self.counted.0.saturating_mul(self.certain_per_mille) / 1_000)
    }

    /// The budget that holds less than a call comes to that used this.
    pub(super) fn exceeded_budget(&self, usage: &Usage) -> Option<BudgetId> {
        self.spending.exceeded(usage)
    }
}

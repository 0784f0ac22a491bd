//! Tests the store against a reference model, through replays, gaps, backfills, crashes and pruning.

#![expect(clippy::disallowed_methods, reason = "these tests damage a database's files")]

mod attributes;
mod crash;
mod export;
mod gaps;
mod model;
mod packs;
mod queries;
mod search;

use base::{Amount, BudgetId, ModelName, NanoUsd, RequestId, Tokens, UserHash, WindowId};
use wire::catalog::Operation;
use wire::ledger::{Charge, Outcome, Receipt, ReceiptKind, Usage};

use super::*;

/// 2023-11-14 22:00 UTC.
const START: u64 = 1_699_999_200_000;

fn word<T: std::str::FromStr<Err: std::fmt::Debug>>(text: &str) -> T {
    text.parse().unwrap()
}

/// A receipt whose owner, dimensions, time and amounts depend on `seed`.
fn receipt(seed: u64) -> Receipt {
    let model: ModelName = word(["alpha", "beta", "gamma"][(seed / 3 % 3) as usize]);
    Receipt {
        request: RequestId(u128::from(seed) << 64 | 7),
        kind: ReceiptKind::Call,
        at: WallMs::from_millis(START + seed * 977_777 % (50 * HOUR_MS)),
        tenant: word(["acme", "globex"][(seed % 2) as usize]),
        app: word("app"),
        key: word(&format!("key-{}", seed % 3)),
        scenario: seed.is_multiple_of(5).then(|| word("support")),
        user: (!seed.is_multiple_of(7)).then_some(UserHash(1 << 63 | (seed % 4))),
        model: (!seed.is_multiple_of(11)).then_some(model),
        tenant_generation: 0,
        requested_model: seed.is_multiple_of(2).then(|| word("route")),
        routing: wire::ledger::ReceiptRouting {
            all_tags: Default::default(),
            unpriced: seed.is_multiple_of(13),
            rule: seed.is_multiple_of(6).then(|| word("night")),
            rollout: seed.is_multiple_of(2).then(|| wire::rollout::RolloutArm {
                rollout: word("next"),
                arm: if seed.is_multiple_of(4) {
                    wire::rollout::Arm::Canary
                } else {
                    wire::rollout::Arm::Baseline
                },
            }),
            saved: (seed % 4 == 1).then_some(NanoUsd(seed % 3 * 500)),
            tool: (seed % 8 == 3).then(|| "get_issue".to_owned()),
            prompt_cache_saved: (seed % 5).cast_signed() * 300 - 300,
            attributes: wire::attributes::Attributes {
                environment: seed.is_multiple_of(2).then(|| word("production")),
                labels: wire::attributes::TextSet::from_lines(["", "team=a\nunit=b"][(seed % 2) as usize]),
                tags: wire::attributes::TextSet::from_lines(["", "job:a", "beta"][(seed % 3) as usize]),
            },
        },
        operation: Some(Operation::Chat),
        region: word("eu"),
        served_by: (!seed.is_multiple_of(4)).then(|| "us".to_owned()),
        provider: seed.is_multiple_of(4).then(|| word("vendor")),
        provider_key: seed.is_multiple_of(8).then(|| word("team-a")),
        attempts: (seed % 4) as u16,
        usage: Usage {
            regional: seed.is_multiple_of(3).then_some(true),
            media: base::MediaInput { image_input: 2, video_input: 3, cached_audio: 5, cached_image: 7 }
                .map(|of| u32::try_from(seed % of).unwrap()),
            input: Tokens(seed % 1_000),
            cached_input: Tokens(seed % 7),
            cache_write: Tokens(seed % 5),
            audio_input: Tokens(seed % 3),
            output: Tokens(seed % 333),
            reasoning: Tokens(seed % 11),
            audio_output: Tokens(seed % 13),
            images: (seed % 2) as u32,
            busy_ms: (seed % 9_000) as u32,
            cache_write_1h: Tokens(seed % 4),
            image_output: Tokens(seed % 17),
            web_searches: (seed % 6) as u32,
            tool_uses: {
                let mut uses = base::ToolUses::NONE;
                uses.set(base::HostedTool::FileSearch, seed % 3);
                uses
            },
            reported_cost: seed.is_multiple_of(4).then_some(NanoUsd(seed * 7_919)),
            service_tier: base::ServiceTier::ALL.get((seed % 7) as usize).copied(),
        },
        estimated: seed.is_multiple_of(5),
        price_from: (!seed.is_multiple_of(6)).then(|| WallMs::from_millis(seed)),
        cost: NanoUsd(seed * 7_919),
        outcome: if seed.is_multiple_of(9) { Outcome::Failed } else { Outcome::Complete },
        code: seed.is_multiple_of(9).then_some(base::Code::ALL[0]),
        charges: (0..seed % 3)
            .map(|n| Charge {
                budget: BudgetId(n.into()),
                window: WindowId(seed),
                amount: Amount(seed),
                overrun: Amount(n),
            })
            .collect(),
    }
}

/// The receipts of entry `revision`. Every third entry has none.
fn batch(revision: u64) -> EntryReceipts {
    let count = revision % 3;
    let receipts =
        (0..count).map(|n| (word(&format!("edge-{}", n % 2)), receipt(revision * 31 + n))).collect();
    let taken = WallMs::from_millis(START + revision * HOUR_MS / 2);
    EntryReceipts { revision: Revision(revision), taken, receipts: Arc::new(receipts) }
}

fn batches(span: RevisionRange) -> Vec<EntryReceipts> {
    (span.after.0 + 1..=span.upto.0).map(batch).filter(|batch| !batch.receipts.is_empty()).collect()
}

fn span(after: u64, upto: u64) -> RevisionRange {
    RevisionRange::new(Revision(after), Revision(upto))
}

/// A query over all hours and all dimensions that hourly totals have.
fn everything() -> UsageQuery {
    let by = Dimension::ALL
        .iter()
        .copied()
        .filter(|by| !matches!(by, Dimension::User | Dimension::Minute))
        .collect();
    UsageQuery { by, ..UsageQuery::default() }
}

fn all_totals(store: &UsageStore) -> Vec<GroupTotal> {
    store.view().totals(&everything()).unwrap().groups
}

fn sum(totals: &[GroupTotal]) -> ReceiptTotal {
    let mut sum = ReceiptTotal::default();
    totals.iter().for_each(|group| sum.add(&group.total));
    sum
}

//! Random receipts and queries, with texts that would break a query unless they were escaped.

use base::{NanoUsd, RequestId, Tokens, UserHash, WallMs};
use fastrand::Rng;
use usage_store::{
    Dimension, Dimensions, HOUR_MS, ReceiptSearch, SearchCondition, SearchTerm, UsageFilter, UsageQuery,
};
use wire::attributes::TextSet;
use wire::ledger::{Outcome, Receipt, ReceiptKind};

/// The receipts cover 50 days from 15 December 2023.
const FIRST_HOUR: u64 = 472_944;
const HOURS: u64 = 1_200;
const TAGS: [&str; 8] =
    ["plain", "job:a", "job:b'", "é'\\:ü", "') OR 1 = 1 --", "{a:String}", "%_`\"", "job:"];
const PERIODS: [Dimension; 4] = [Dimension::Hour, Dimension::Day, Dimension::Week, Dimension::Month];

fn pick<T: Copy>(rng: &mut Rng, from: &[T]) -> T {
    from[rng.usize(..from.len())]
}

/// Many times are equal, or next to the start of an hour.
fn time(rng: &mut Rng) -> WallMs {
    let hour = FIRST_HOUR + if rng.bool() { rng.u64(..HOURS) } else { rng.u64(405..411) };
    WallMs::from_millis(hour * HOUR_MS + pick(rng, &[0, 1, 77_777, HOUR_MS - 1]))
}

pub(super) fn receipt(rng: &mut Rng) -> Receipt {
    let at = time(rng);
    let arrival = WallMs::from_millis(at.as_millis() - pick(rng, &[0, 500, 9_000, 100 * HOUR_MS]));
    let mut one = Receipt {
        request: RequestId::new(arrival, rng.u128(..)),
        at,
        kind: pick(rng, &[ReceiptKind::Call, ReceiptKind::Call, ReceiptKind::Shadow, ReceiptKind::Overhead]),
        tenant: pick(rng, &["acme", "acme-2", "zeta", "_mesh"]).parse().unwrap(),
        tenant_generation: rng.u64(..2) * 7,
        model: pick(rng, &["small", "org/large", ""]).parse().ok(),
        provider: pick(rng, &["cloud", ""]).parse().ok(),
        user: pick(rng, &[None, Some(1), Some(2), Some(u64::MAX)]).map(UserHash),
        outcome: pick(rng, &[Outcome::Complete, Outcome::Complete, Outcome::Failed, Outcome::Cut]),
        code: rng.bool().then_some(base::Code::Overloaded),
        attempts: rng.u16(1..3),
        estimated: rng.bool(),
        cost: NanoUsd(rng.u64(..4) * 1_000_003),
        ..crate::usage::tests::receipt(rng.u64(..6))
    };
    one.usage.cached_input = Tokens(rng.u64(..3));
    one.usage.output = Tokens(if rng.u8(..60) == 0 { u64::MAX >> 2 } else { rng.u64(..900) });
    let routing = &mut one.routing;
    routing.saved = (rng.u8(..5) == 0).then_some(NanoUsd(40));
    routing.prompt_cache_saved = rng.i64(-50..50);
    routing.tool = pick(rng, &[None, None, Some("a\tb\n'c\\"), Some("read")]).map(str::to_owned);
    routing.attributes.tags = TextSet::new((0..rng.u8(..4)).map(|_| pick(rng, &TAGS)).collect());
    if rng.u8(..20) == 0 && !routing.attributes.tags.is_empty() {
        let merged = TextSet::from_lines(pick(rng, &["_more", "job:_more"]));
        routing.all_tags = std::mem::replace(&mut routing.attributes.tags, merged);
    }
    routing.attributes.labels = TextSet::from_lines(pick(rng, &["", "team=a", "cost=x'y\nteam=b=c"]));
    one
}

/// A dimension other than time and the end user.
fn dimension(rng: &mut Rng) -> Dimension {
    let usual =
        ["tenant", "model", "provider", "kind", "key", "tool", "tag", "tag:job", "tag:é'\\", "label:team"];
    match pick(rng, Dimension::ALL) {
        any if rng.u8(..3) == 0 && !any.is_time() && any != Dimension::User => any,
        _other => pick(rng, &usual).parse().unwrap(),
    }
}

fn value_of(rng: &mut Rng, receipt: &Receipt) -> (Dimension, String) {
    let of = dimension(rng);
    (of, Dimensions::of(receipt).values(of).last().unwrap().to_owned())
}

pub(super) fn filter(rng: &mut Rng) -> UsageFilter {
    let like = receipt(rng);
    UsageFilter {
        since: (rng.u8(..3) == 0).then(|| time(rng)),
        until: (rng.u8(..3) == 0).then(|| time(rng)),
        equal: (0..rng.u8(..3)).map(|_| value_of(rng, &like)).collect(),
        users: like.user.filter(|_user| rng.u8(..6) == 0).into_iter().collect(),
        tenants: (rng.u8(..4) == 0).then(|| (0..rng.u8(..4)).map(|_| receipt(rng).tenant_id()).collect()),
        ..UsageFilter::default()
    }
}

pub(super) fn totals(rng: &mut Rng) -> UsageQuery {
    let by = (0..rng.u8(..4)).map(|_| match rng.u8(..9) {
        0 => pick(rng, &[Dimension::User, Dimension::Minute]),
        1..4 => pick(rng, &PERIODS),
        _ => dimension(rng),
    });
    let by: Vec<_> = by.collect();
    let zone = central_core::yaml::time_zone(pick(rng, &["", "", "America/Los_Angeles", "Asia/Kolkata"]));
    let first = by.first().filter(|by| !by.is_time() && rng.u8(..4) == 0);
    let only = first.map(|by| {
        let like = receipt(rng);
        let user = like.user.map(|user| user.to_string());
        Dimensions::of(&like).values(*by).map(str::to_owned).chain(user).collect()
    });
    UsageQuery { by, filter: filter(rng), zone: zone.unwrap_or_default(), only, counts_failures: rng.bool() }
}

pub(super) fn search(rng: &mut Rng, like: &Receipt) -> ReceiptSearch {
    let term = |rng: &mut Rng| SearchTerm {
        is_negated: rng.u8(..3) == 0,
        any_of: (0..pick(rng, &[0, 1, 1, 1, 2, 3])).map(|_| condition(rng, like)).collect(),
    };
    ReceiptSearch {
        terms: (0..rng.u8(..3)).map(|_| term(rng)).collect(),
        tenants: filter(rng).tenants,
        from: time(rng).min(like.at),
        to: time(rng).max(like.at),
        before: rng.bool().then_some((like.at, like.request)),
        limit: rng.usize(1..30),
        bucket_ms: pick(rng, &[1, 60_000, 7 * HOUR_MS]),
        skips_counts: rng.u8(..4) == 0,
    }
}

fn condition(rng: &mut Rng, like: &Receipt) -> SearchCondition {
    let (of, value) = value_of(rng, like);
    match rng.u8(..12) {
        0 => SearchCondition::FailedWith(base::Code::Overloaded.as_str()),
        1 => SearchCondition::Request(like.request),
        2 => SearchCondition::User(UserHash(u64::MAX)),
        3 => SearchCondition::Edge(pick(rng, &["edge", "other'"]).to_owned()),
        4 => SearchCondition::Retried,
        5 => SearchCondition::CachedInput,
        6 => SearchCondition::SlowerThanMs(500),
        7 | 8 => SearchCondition::Prefix(of, value.chars().take(2).collect()),
        _ => SearchCondition::Equal(of, value),
    }
}

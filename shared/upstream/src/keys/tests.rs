use std::collections::BTreeMap;
use std::sync::LazyLock;

use proptest::prelude::*;

use super::*;
use crate::QuotaRemainder;

static ACME: LazyLock<TenantName> = LazyLock::new(|| "acme".parse().unwrap());

const fn at(ms: u64) -> Mono {
    Mono::from_nanos(ms * 1_000_000)
}

fn name(name: &str) -> Name {
    name.parse().unwrap()
}

fn terms(keys: &[(&str, u32)]) -> Vec<KeySettings> {
    let key = |(key, weight): &(&str, u32)| KeySettings {
        name: name(key),
        weight: *weight,
        limits: UpstreamLimits::default(),
    };
    keys.iter().map(key).collect()
}

fn model(name: &str) -> ModelName {
    name.parse().unwrap()
}

/// REQ LIM-1
#[test]
fn a_key_at_its_limit_of_streams_still_takes_other_calls() {
    let limits = UpstreamLimits { streams: Some(1), ..UpstreamLimits::default() };
    let mut keys = KeyPool::new(&[KeySettings { name: name("a"), weight: 1, limits }]);
    let of = model("m");
    let stream = KeyRequest { stream: true, ..request(&of, &ACME, 0) };
    let ticket = keys.acquire(stream, &[], at(0)).unwrap();
    assert_eq!(keys.availability(stream, &[], at(0)), KeyAvailability::Full { until: None });
    assert_eq!(offer(&keys, 0, &[], at(0)), KeyAvailability::Free);
    keys.end(&ticket, HealthSignal::Good, at(0), 0);
    assert_eq!(keys.availability(stream, &[], at(0)), KeyAvailability::Free);
}

#[test]
fn a_call_leaves_its_preferred_key_only_while_that_is_full_or_has_failed() {
    let limits = UpstreamLimits { concurrency: Some(2), ..UpstreamLimits::default() };
    let mut keys =
        KeyPool::new(&["a", "b", "c"].map(|key| KeySettings { name: name(key), weight: 1, limits }));
    let of = model("m");
    let preferred = ["removed", "c", "b"].map(name);
    let call = KeyRequest { preferred: &preferred, ..request(&of, &ACME, 0) };
    let tickets = [(); 5].map(|()| keys.acquire(call, &[], at(0)).unwrap());
    assert_eq!(tickets.each_ref().map(|ticket| ticket.name().as_str()), ["c", "c", "b", "b", "a"]);
    keys.end(&tickets[0], HealthSignal::Good, at(0), 0);
    assert_eq!(keys.acquire(call, &[name("c")], at(0)).unwrap().name(), &name("a"));
    assert_eq!(keys.acquire(call, &[], at(0)).unwrap().name(), &name("c"));
}

#[test]
fn a_batch_leaves_a_quarter_of_a_keys_limits_and_reported_quota() {
    let of = model("m");
    let line = KeyRequest { is_batch_line: true, ..request(&of, &ACME, 10) };
    let none = UpstreamLimits::default();
    for limits in [
        UpstreamLimits { concurrency: Some(8), ..none },
        UpstreamLimits { requests_per_min: Some(8), ..none },
        UpstreamLimits { tokens_per_min: Some(80), ..none },
    ] {
        let mut keys = KeyPool::new(&[KeySettings { name: name("a"), weight: 1, limits }]);
        assert_eq!((0..8).filter_map(|_| keys.acquire(line, &[], at(0))).count(), 6);
        assert_eq!(offer(&keys, 10, &[], at(0)), KeyAvailability::Free);
    }
    let mut keys = KeyPool::new(&[KeySettings { name: name("a"), weight: 1, limits: none }]);
    let ticket = keys.acquire(line, &[], at(0)).unwrap();
    let low = QuotaRemainder { limit: Some(100), remaining: 24, reset: Duration::from_secs(9) };
    keys.update_quota(&ticket, &ProviderQuota { requests: Some(low), ..ProviderQuota::default() }, at(0));
    assert!(matches!(keys.availability(line, &[], at(0)), KeyAvailability::Blocked(_)));
    assert_eq!(offer(&keys, 10, &[], at(0)), KeyAvailability::Free);
    assert_eq!(keys.availability(line, &[], at(0) + low.reset), KeyAvailability::Free);
}

const fn request<'a>(model: &'a ModelName, tenant: &'a TenantName, tokens: u64) -> KeyRequest<'a> {
    KeyRequest {
        model,
        tenant,
        tokens,
        input: Tokens(0),
        stream: false,
        is_awaited: false,
        is_batch_line: false,
        preferred: &[],
    }
}

/// The availability for a call of model `m`.
fn offer(keys: &KeyPool, tokens: u64, tried: &[Name], now: Mono) -> KeyAvailability {
    keys.availability(request(&model("m"), &ACME, tokens), tried, now)
}

/// Acquires a key for a call of model `m`.
fn take(keys: &mut KeyPool, tokens: u64, tried: &[Name], now: Mono) -> Option<KeyTicket> {
    keys.acquire(request(&model("m"), &ACME, tokens), tried, now)
}

/// Runs one call of a model that ends with `health`, and returns the key used.
fn call_of(of: &str, keys: &mut KeyPool, now: Mono, health: HealthSignal) -> String {
    call_by("acme", of, keys, now, health)
}

fn call_by(tenant: &str, of: &str, keys: &mut KeyPool, now: Mono, health: HealthSignal) -> String {
    let ticket = keys.acquire(request(&model(of), &tenant.parse().unwrap(), 0), &[], now).unwrap();
    keys.end(&ticket, health, now, 0);
    ticket.name().to_string()
}

/// Runs a call of each of two tenants. Returns the cooldowns that they start.
fn both_tenants(of: &str, keys: &mut KeyPool, now: Mono, health: HealthSignal) -> [Option<CooldownCause>; 2] {
    ["acme", "other"].map(|tenant| {
        let ticket =
            keys.acquire(request(&model(of), &tenant.parse().unwrap(), 0), &[name("b")], now).unwrap();
        keys.end(&ticket, health, now, 0)
    })
}

fn one() -> KeyPool {
    KeyPool::new(&terms(&[("a", 1)]))
}

fn two() -> KeyPool {
    KeyPool::new(&terms(&[("a", 1), ("b", 1)]))
}

/// Runs one call that ends with `health`, and returns the key used.
fn call(keys: &mut KeyPool, now: Mono, health: HealthSignal) -> String {
    call_of("m", keys, now, health)
}

#[test]
fn calls_follow_weights_and_the_heavy_key_does_not_serve_in_bursts() {
    let mut keys = KeyPool::new(&terms(&[("a", 3), ("b", 1)]));
    let served: String = (0..8).map(|_call| call(&mut keys, at(0), HealthSignal::Good)).collect();
    assert_eq!(served, "aabaaaba");
}

#[test]
fn a_refused_key_is_suspended_twice_as_long_each_time_and_a_probe_brings_it_back() {
    let mut keys = two();
    assert_eq!(call(&mut keys, at(0), HealthSignal::AuthRejected), "a");
    for now in [1, 5_000, 9_999] {
        assert_eq!(call(&mut keys, at(now), HealthSignal::Good), "b");
    }
    assert_eq!(call(&mut keys, at(10_000), HealthSignal::AuthRejected), "a");
    assert_eq!(call(&mut keys, at(29_999), HealthSignal::Good), "b");
    assert_eq!(call(&mut keys, at(30_000), HealthSignal::Good), "a");
    let served: String = (0..4).map(|_call| call(&mut keys, at(30_000), HealthSignal::Good)).collect();
    assert_eq!(served.matches('a').count(), 2, "{served}");
}

#[test]
fn one_probe_at_a_time_and_a_probe_without_a_verdict_leaves_the_next_call_to_find_out() {
    let mut keys = KeyPool::new(&terms(&[("a", 1)]));
    call(&mut keys, at(0), HealthSignal::AuthRejected);
    let probe = take(&mut keys, 0, &[], at(10_000)).unwrap();
    let barred = KeyBlock { until: at(20_000), reason: KeyBlockReason::Suspended };
    assert_eq!(offer(&keys, 0, &[], at(10_000)), KeyAvailability::Blocked(barred));
    keys.end(&probe, HealthSignal::Failed, at(10_001), 0);
    let probe = take(&mut keys, 0, &[], at(10_001)).unwrap();
    keys.record_response(&probe, at(10_001));
    assert_eq!(offer(&keys, 0, &[], at(10_001)), KeyAvailability::Free);
}

#[test]
fn a_new_credential_ends_a_suspension_and_new_terms_do_not() {
    let mut keys = KeyPool::new(&terms(&[("a", 1)]));
    call(&mut keys, at(0), HealthSignal::AuthRejected);
    let late = take(&mut keys, 0, &[], at(10_000)).unwrap();
    keys.reconfigure(&terms(&[("a", 5)]), |_name| false, at(10_001));
    assert!(matches!(offer(&keys, 0, &[], at(10_001)), KeyAvailability::Blocked(_)));
    keys.reconfigure(&terms(&[("a", 5)]), |_name| true, at(10_001));
    assert_eq!(offer(&keys, 0, &[], at(10_001)), KeyAvailability::Free);
    keys.end(&late, HealthSignal::Good, at(10_002), 0);
    assert_eq!(keys.status(at(10_002))[0].outstanding, 0);
}

#[test]
fn a_limit_paces_its_key_alone_and_the_first_that_is_back_is_told() {
    let mut keys = two();
    assert_eq!(call(&mut keys, at(0), HealthSignal::RateLimited(Some(Duration::from_secs(7)))), "a");
    assert_eq!(offer(&keys, 0, &[], at(0)), KeyAvailability::Free);
    assert_eq!(call(&mut keys, at(0), HealthSignal::AuthRejected), "b");
    let paced = KeyBlock { until: at(7_000), reason: KeyBlockReason::RateLimited };
    assert_eq!(offer(&keys, 0, &[], at(0)), KeyAvailability::Blocked(paced));
    assert_eq!(take(&mut keys, 0, &[], at(6_999)), None);
    let status = keys.status(at(6_999));
    assert_eq!((status[0].models[0].exhausted, status[1].suspended), (Some(at(7_000)), Some(at(10_000))));
    assert_eq!(call(&mut keys, at(7_000), HealthSignal::Good), "a");
}

#[test]
fn a_limit_without_a_time_slows_its_key_twice_as_long_each_time_until_it_serves() {
    let mut keys = KeyPool::new(&terms(&[("a", 1)]));
    let paced =
        |ms| KeyAvailability::Blocked(KeyBlock { until: at(ms), reason: KeyBlockReason::RateLimited });
    // Concurrent calls that are rate-limited count as one backoff round.
    let tickets: Vec<_> = (0..4).map(|_call| take(&mut keys, 0, &[], at(0)).unwrap()).collect();
    for ticket in &tickets {
        keys.end(ticket, HealthSignal::RateLimited(None), at(0), 0);
    }
    assert_eq!(offer(&keys, 0, &[], at(0)), paced(1_000));
    call(&mut keys, at(1_000), HealthSignal::RateLimited(None));
    assert_eq!(offer(&keys, 0, &[], at(1_000)), paced(3_000));
    let late = take(&mut keys, 0, &[], at(3_000)).unwrap();
    call(&mut keys, at(3_000), HealthSignal::RateLimited(None));
    assert_eq!(offer(&keys, 0, &[], at(3_000)), paced(7_000));
    // A call that started earlier does not reset the backoff.
    keys.end(&late, HealthSignal::Good, at(3_001), 0);
    call(&mut keys, at(7_000), HealthSignal::RateLimited(None));
    assert_eq!(offer(&keys, 0, &[], at(7_000)), paced(15_000));
    call(&mut keys, at(15_000), HealthSignal::Good);
    call(&mut keys, at(15_000), HealthSignal::RateLimited(None));
    assert_eq!(offer(&keys, 0, &[], at(15_000)), paced(16_000));
    for round in 0..9 {
        call(&mut keys, at(100_000 * (round + 1)), HealthSignal::RateLimited(None));
    }
    assert_eq!(offer(&keys, 0, &[], at(900_000)), paced(930_000));
}

/// REQ LIM-7
#[test]
fn a_limit_pauses_calls_from_half_its_size_and_all_once_a_small_one_is_refused() {
    let mut keys = one();
    let of = model("m");
    let sized = |input| KeyRequest { input: Tokens(input), ..request(&of, &ACME, 0) };
    let run = |keys: &mut KeyPool, input, health| {
        let ticket = keys.acquire(sized(input), &[], at(1)).unwrap();
        keys.end(&ticket, health, at(1), 0);
    };
    let paused = |keys: &KeyPool, ms| {
        [40, 20_000, 54_000, 90_000]
            .map(|input| keys.availability(sized(input), &[], at(ms)) != KeyAvailability::Free)
    };
    run(&mut keys, 54_000, HealthSignal::RateLimited(Some(Duration::from_secs(16))));
    run(&mut keys, 40, HealthSignal::Good);
    assert_eq!((paused(&keys, 1), keys.pauses(at(1)).count()), ([false, false, true, true], 0));
    run(&mut keys, 40, HealthSignal::RateLimited(Some(Duration::from_secs(1))));
    assert_eq!(
        [1_000, 1_001, 16_001].map(|ms| paused(&keys, ms)),
        [[true; 4], [false, false, true, true], [false; 4]]
    );
}

#[test]
fn an_account_without_credit_is_named_until_its_key_serves_again() {
    let mut keys = one();
    call(&mut keys, at(0), HealthSignal::AccountLimited(None));
    let blocked = KeyAvailability::Blocked(KeyBlock { until: at(10_000), reason: KeyBlockReason::NoCredit });
    assert_eq!(keys.availability(request(&model("n"), &ACME, 0), &[], at(0)), blocked);
    call(&mut keys, at(10_000), HealthSignal::Good);
    assert_eq!(keys.status(at(10_000))[0].suspended, None);
}

#[test]
fn a_limited_key_leaves_the_call_to_the_next() {
    let mut keys = two();
    call(&mut keys, at(0), HealthSignal::RateLimited(None));
    let other = take(&mut keys, 0, &[name("a")], at(0)).unwrap();
    assert_eq!(other.name(), &name("b"));
    keys.end(&other, HealthSignal::Failed, at(0), 0);
    assert_eq!(offer(&keys, 0, &[name("a"), name("b")], at(1_000)), KeyAvailability::None);
    assert_eq!(offer(&keys, 0, &[], at(1_000)), KeyAvailability::Free);
}

#[test]
fn a_model_that_is_refused_to_two_tenants_leaves_its_other_models_and_other_keys_alone() {
    for health in [HealthSignal::ModelForbidden, HealthSignal::ModelMissing] {
        let mut keys = two();
        let suspension = [None, Some(CooldownCause::SuspendedForModel)];
        assert_eq!(both_tenants("m", &mut keys, at(0), health), suspension);
        let served: String = (0..4).map(|_call| call_of("m", &mut keys, at(0), HealthSignal::Good)).collect();
        assert_eq!(served, "bbbb");
        let served: String = (0..4).map(|_call| call_of("n", &mut keys, at(0), HealthSignal::Good)).collect();
        assert_eq!(served.matches('a').count(), 2, "{served}");
        let status = keys.status(at(0));
        assert_eq!((status[0].suspended, status[0].models[0].suspended), (None, Some(at(10_000))));
        assert_eq!(both_tenants("m", &mut keys, at(10_000), health), suspension);
        assert_eq!(call_of("m", &mut keys, at(29_999), HealthSignal::Good), "b");
        assert_eq!(call_of("m", &mut keys, at(30_000), HealthSignal::Good), "a");
        assert!(keys.status(at(30_000))[0].models.is_empty());
    }
}

#[test]
fn two_models_forbidden_in_a_row_suspend_a_key_for_all_and_a_success_between_them_does_not() {
    let away = |keys: &KeyPool| keys.status(at(0))[0].suspended;
    let mut keys = one();
    both_tenants("m", &mut keys, at(0), HealthSignal::ModelForbidden);
    call_of("n", &mut keys, at(0), HealthSignal::Good);
    both_tenants("o", &mut keys, at(0), HealthSignal::ModelForbidden);
    assert_eq!(away(&keys), None);
    both_tenants("n", &mut keys, at(0), HealthSignal::ModelForbidden);
    assert_eq!(away(&keys), Some(at(10_000)));
    // A repeated denial of the same model is no new evidence; the next call decides.
    both_tenants("m", &mut keys, at(10_000), HealthSignal::ModelForbidden);
    call_of("p", &mut keys, at(10_000), HealthSignal::Good);
    assert_eq!(away(&keys), None);
    // Two models that do not exist are no fault of the key.
    let mut keys = one();
    both_tenants("m", &mut keys, at(0), HealthSignal::ModelMissing);
    both_tenants("n", &mut keys, at(0), HealthSignal::ModelMissing);
    assert_eq!(away(&keys), None);
}

#[test]
fn one_tenants_refusals_suspend_nothing_however_often_they_come() {
    let mut keys = one();
    for round in 0..100 {
        call_of(["m", "n"][round % 2], &mut keys, at(round as u64 * 100), HealthSignal::ModelForbidden);
    }
    assert_eq!(call_by("other", "m", &mut keys, at(10_000), HealthSignal::Good), "a");
    // A success separates two tenants' refusals, and so does a minute.
    call_by("other", "m", &mut keys, at(10_000), HealthSignal::ModelForbidden);
    call_by("third", "m", &mut keys, at(70_000), HealthSignal::ModelForbidden);
    assert_eq!(offer(&keys, 0, &[], at(70_000)), KeyAvailability::Free);
    // Nor does one tenant renew a suspension.
    call(&mut keys, at(70_000), HealthSignal::ModelForbidden);
    assert!(matches!(offer(&keys, 0, &[], at(70_000)), KeyAvailability::Blocked(_)));
    call(&mut keys, at(80_000), HealthSignal::ModelForbidden);
    let _in_flight = take(&mut keys, 0, &[], at(80_000)).unwrap();
    assert_eq!(call_by("other", "m", &mut keys, at(80_000), HealthSignal::Good), "a");
}

#[test]
fn a_tenant_leaves_a_key_that_refuses_it_and_others_do_not() {
    let mut keys = two();
    assert_eq!(call(&mut keys, at(0), HealthSignal::ModelForbidden), "a");
    let served = |keys: &mut KeyPool, tenant, ms| -> String {
        (0..4).map(|_call| call_by(tenant, "m", keys, at(ms), HealthSignal::Unknown)).collect()
    };
    assert_eq!(served(&mut keys, "acme", 9_999), "bbbb");
    assert_eq!(served(&mut keys, "other", 9_999).matches('a').count(), 2);
    assert_eq!(served(&mut keys, "acme", 10_000).matches('a').count(), 2);
}

#[test]
fn a_limit_pauses_one_model_and_the_whole_key_only_with_a_second_or_for_the_account() {
    let wait = |seconds| Some(Duration::from_secs(seconds));
    let until = |keys: &KeyPool, of: &str| match keys.availability(request(&model(of), &ACME, 0), &[], at(0))
    {
        KeyAvailability::Blocked(block) => Some(block.until),
        KeyAvailability::Free | KeyAvailability::Full { .. } | KeyAvailability::None => None,
    };
    let mut keys = one();
    call_of("m", &mut keys, at(0), HealthSignal::RateLimited(wait(60)));
    assert_eq!((until(&keys, "m"), until(&keys, "n")), (Some(at(60_000)), None));
    call_of("n", &mut keys, at(0), HealthSignal::RateLimited(wait(5)));
    assert_eq!((until(&keys, "m"), until(&keys, "o")), (Some(at(60_000)), Some(at(5_000))));
    let mut keys = one();
    call_of("m", &mut keys, at(0), HealthSignal::AccountLimited(wait(9)));
    assert_eq!(until(&keys, "n"), Some(at(9_000)));
}

#[test]
fn another_nodes_pause_is_adopted_once() {
    let mut keys = one();
    let key = name("a");
    let of = model("m");
    let told = [0, 300, 2_000].map(|ms| keys.adopt_pause(&key, Some(&of), Duration::from_secs(50), at(ms)));
    assert_eq!(told, [true, false, true]);
    assert!(!keys.adopt_pause(&name("unknown"), None, Duration::from_secs(50), at(0)));
    assert_eq!(keys.pauses(at(0)).collect::<Vec<_>>(), [(&key, Some(&of), at(52_000))]);
}

#[test]
fn what_leaves_a_key_alone_is_told_once() {
    let mut keys = KeyPool::new(&terms(&[("a", 1)]));
    let mut end = |now, health| {
        let tickets = [(); 2].map(|()| take(&mut keys, 0, &[], at(now)));
        tickets.map(|ticket| keys.end(&ticket?, health, at(now), 0))
    };
    assert_eq!(end(0, HealthSignal::RateLimited(None)), [Some(CooldownCause::RateLimited), None]);
    assert_eq!(end(10_000, HealthSignal::ModelForbidden), [None, None]);
    assert_eq!(end(60_000, HealthSignal::Good), [None, None]);
    assert_eq!(end(60_000, HealthSignal::AuthRejected), [Some(CooldownCause::Suspended), None]);
    assert_eq!(end(70_000, HealthSignal::Unknown), [None, None]);
    assert_eq!(end(70_000, HealthSignal::AuthRejected), [Some(CooldownCause::Suspended), None]);
    let mut keys = two();
    let ticket = take(&mut keys, 0, &[], at(0)).unwrap();
    let told =
        [(1, 0), (0, 0), (0, 1)].map(|(left, ms)| keys.update_quota(&ticket, &says(left, 9, 1_000), at(ms)));
    assert_eq!(told, [None, Some(CooldownCause::QuotaExhausted), None]);
}

fn says(requests: u64, tokens: u64, reset_ms: u64) -> ProviderQuota {
    let left =
        |remaining| Some(QuotaRemainder { limit: None, remaining, reset: Duration::from_millis(reset_ms) });
    ProviderQuota { requests: left(requests), tokens: left(tokens), ..ProviderQuota::default() }
}

#[test]
fn a_key_of_whose_limits_too_little_is_left_is_not_asked_for_that_model_until_they_are_whole() {
    let mut keys = two();
    let ticket = take(&mut keys, 0, &[], at(0)).unwrap();
    keys.update_quota(&ticket, &says(5, 100, 60_000), at(0));
    keys.end(&ticket, HealthSignal::Good, at(0), 0);
    let one = |keys: &KeyPool, tokens| offer(keys, tokens, &[name("b")], at(0));
    assert_eq!(one(&keys, 100), KeyAvailability::Free);
    let paced = KeyAvailability::Blocked(KeyBlock { until: at(60_000), reason: KeyBlockReason::RateLimited });
    assert_eq!(one(&keys, 101), paced);
    for _call in 0..3 {
        assert_eq!(take(&mut keys, 101, &[], at(59_999)).unwrap().name(), &name("b"));
    }
    let spent = take(&mut keys, 0, &[name("b")], at(0)).unwrap();
    keys.update_quota(&spent, &says(0, 100, 60_000), at(0));
    assert_eq!(one(&keys, 0), paced);
    let other = model("n");
    let elsewhere = request(&other, &ACME, 1_000);
    assert_eq!(keys.availability(elsewhere, &[name("b")], at(0)), KeyAvailability::Free);
    let known = &keys.status(at(0))[0].models[0];
    assert_eq!((known.requests, known.tokens, known.exhausted), (Some(0), Some(100), Some(at(60_000))));
    assert_eq!(offer(&keys, 1_000, &[name("b")], at(60_000)), KeyAvailability::Free);
}

#[test]
fn what_is_whole_again_soon_is_waited_for() {
    let mut keys = KeyPool::new(&terms(&[("a", 1)]));
    let ticket = take(&mut keys, 0, &[], at(0)).unwrap();
    keys.update_quota(&ticket, &says(0, 9, 20_000), at(0));
    assert_eq!(offer(&keys, 0, &[], at(0)), KeyAvailability::Full { until: Some(at(20_000)) });
    keys.update_quota(&ticket, &says(1, 9, 20_000), at(1));
    assert_eq!(offer(&keys, 0, &[], at(1)), KeyAvailability::Free);
}

#[test]
fn what_is_known_of_models_is_bounded() {
    let mut keys = KeyPool::new(&terms(&[("a", 1)]));
    for number in 0..3_000 {
        let ticket = keys.acquire(request(&model(&format!("m{number}")), &ACME, 0), &[], at(number)).unwrap();
        keys.update_quota(&ticket, &says(1, 1, 1_500), at(number));
        keys.end(&ticket, HealthSignal::Good, at(number), 0);
        assert!(keys.status(at(0))[0].models.len() <= 1_024);
    }
    // Expired entries were pruned to make room.
    assert!(keys.status(at(3_000))[0].models.iter().any(|of| of.model == model("m2000")));
}

#[test]
fn a_keys_own_limits_are_of_all_calls_and_others_take_what_it_cannot() {
    let few = UpstreamLimits { concurrency: Some(1), tokens_per_min: Some(600), ..UpstreamLimits::default() };
    let mut keys = KeyPool::new(&[KeySettings { name: name("a"), weight: 1, limits: few }]);
    let mut first = take(&mut keys, 500, &[], at(0)).unwrap();
    assert_eq!(offer(&keys, 1, &[], at(0)), KeyAvailability::Full { until: None });
    keys.settle(&mut first, 400);
    keys.end(&first, HealthSignal::Good, at(0), 0);
    assert_eq!(offer(&keys, 300, &[], at(0)), KeyAvailability::Full { until: Some(at(10_000)) });
    assert_eq!(take(&mut keys, 300, &[], at(0)), None);
    assert_eq!(offer(&keys, 200, &[], at(0)), KeyAvailability::Free);
}

#[test]
fn a_key_that_went_and_came_back_owes_nothing_to_its_old_calls() {
    let mut keys = two();
    let old = take(&mut keys, 0, &[], at(0)).unwrap();
    keys.reconfigure(&terms(&[("b", 1)]), |_name| false, at(0));
    keys.reconfigure(&terms(&[("a", 1)]), |_name| false, at(0));
    let new = take(&mut keys, 0, &[], at(0)).unwrap();
    keys.end(&old, HealthSignal::AuthRejected, at(0), 0);
    assert_eq!(keys.status(at(0))[0].outstanding, 1);
    keys.end(&new, HealthSignal::Good, at(0), 0);
    assert_eq!(offer(&keys, 0, &[], at(0)), KeyAvailability::Free);
}

proptest! {
    /// For any keys and weights, each key serves its share of calls, to within one round.
    #[test]
    fn shares_follow_weights(weights in proptest::collection::vec(1u32..20, 1..6), calls in 1u32..400) {
        let names = ["a", "b", "c", "d", "e"];
        let given: Vec<_> = names.into_iter().zip(weights.iter().copied()).collect();
        let mut keys = KeyPool::new(&terms(&given));
        let mut served: BTreeMap<String, i64> = BTreeMap::new();
        for _call in 0..calls {
            *served.entry(call(&mut keys, at(0), HealthSignal::Good)).or_default() += 1;
        }
        let sum = i64::from(weights.iter().sum::<u32>());
        for (key, weight) in given {
            let off = served.get(key).copied().unwrap_or_default() * sum - i64::from(calls) * i64::from(weight);
            prop_assert!(off.abs() <= sum * i64::try_from(weights.len()).unwrap(), "{key}: {off} of {sum}");
        }
    }

    /// Invariants: a blocked key is used only as a probe, an available key is always found, no key exceeds its
    /// concurrency limit, and every key recovers after the longest cooldown.
    #[test]
    fn no_key_serves_that_may_not_and_each_comes_back(
        steps in proptest::collection::vec((0u64..30_000, 0u8..12, any::<u64>()), 0..80),
    ) {
        let few = UpstreamLimits { concurrency: Some(3), ..UpstreamLimits::default() };
        let given: Vec<_> =
            ["a", "b", "c"].map(|key| KeySettings { name: name(key), weight: 1, limits: few }).into();
        let mut keys = KeyPool::new(&given);
        let mut now = at(0);
        let mut open = Vec::new();
        for (wait, step, random) in steps {
            now = now + Duration::from_millis(wait);
            let before = keys.status(now);
            let of = model(["m", "n"][usize::from(random % 2 == 0)]);
            let tenant = ["acme", "other"][usize::from(random % 3 == 0)].parse().unwrap();
            let wanted = request(&of, &tenant, random % 100);
            let offered = keys.availability(wanted, &[], now) == KeyAvailability::Free;
            if step < 4 || open.is_empty() {
                let ticket = keys.acquire(wanted, &[], now);
                prop_assert_eq!(ticket.is_some(), offered);
                if let Some(ticket) = &ticket {
                    let was = before.iter().find(|key| key.name == *ticket.name()).unwrap();
                    prop_assert!(was.suspended.is_none_or(|until| until <= now) && was.rate_limited.is_none());
                    prop_assert!(was.outstanding < 3);
                    let known = was.models.iter().find(|known| known.model == of);
                    prop_assert!(known.is_none_or(|known| known.suspended.is_none_or(|until| until <= now)
                        && known.exhausted.is_none()
                        && known.tokens.is_none_or(|left| left >= wanted.tokens)));
                }
                open.extend(ticket);
                continue;
            }
            let health = match step {
                4 => HealthSignal::AuthRejected,
                5 => HealthSignal::RateLimited(Some(Duration::from_millis(random % 900_000))),
                6 => HealthSignal::RateLimited(None),
                7 => HealthSignal::ModelForbidden,
                8 => HealthSignal::ModelMissing,
                9 => HealthSignal::Good,
                10 => HealthSignal::Failed,
                _ => {
                    keys.update_quota(&open[0], &says(random % 3, random % 100, 1 + random % 600_000), now);
                    continue;
                }
            };
            keys.end(&open.remove(0), health, now, random);
        }
        for ticket in open {
            keys.end(&ticket, HealthSignal::Unknown, now, 0);
        }
        // No block lasts longer.
        now = now + Duration::from_mins(10);
        for of in ["m", "n"] {
            let mut served: Vec<_> = (0..6).map(|_call| call_of(of, &mut keys, now, HealthSignal::Good)).collect();
            served.sort();
            served.dedup();
            prop_assert_eq!(served, ["a", "b", "c"]);
        }
        let is_well = |key: &KeyStatus| key.suspended.is_none() && key.outstanding == 0 && key.models.is_empty();
        prop_assert!(keys.status(now).iter().all(is_well));
    }
}

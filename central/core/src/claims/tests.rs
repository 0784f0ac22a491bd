use proptest::prelude::*;
use wire::idempotency::{ArchivedClaim, ShortDigest};

use super::*;

const MINUTE: u64 = 60_000;
const DAY: u64 = 1_440 * MINUTE;

#[derive(Clone, Copy, Debug)]
enum Step {
    Claim(u16),
    /// Requests with even numbers are charged; the others release their keys.
    Conclude(u16),
    Wait(u64),
    RestartEdge,
    Snapshot,
}

/// Reference model: the same rules on plain lists.
#[derive(Default)]
struct Model {
    now: u64,
    /// Each claim with the time it was granted and its outcome.
    taken: Vec<(KeyClaim, u64, Option<Outcome>)>,
    released: Vec<(RequestId, u64)>,
}

proptest! {
    #[test]
    fn the_table_answers_as_a_plain_list_does_in_any_order_of_messages(steps in prop::collection::vec(step(), 0..120)) {
        let mut table = ClaimTable::<2, 3>::default();
        let mut model = Model::default();
        let mut boot = 0;
        for step in steps {
            let mut ask = |now, ask| table.apply(LogMs(now), &edge(), &ask, |_| Some(boot));
            match step {
                Step::Claim(n) => prop_assert_eq!(ask(model.now, ClaimRequest::Claim(claim(n, n % 7))), model.claim(&claim(n, n % 7))),
                Step::Conclude(n) => {
                    let conclusion = if n % 2 == 0 { ClaimConclusion::Keep(Outcome::Cut) } else { ClaimConclusion::Release };
                    ask(model.now, ClaimRequest::Conclude(vec![(claim(n, n % 7), conclusion)]));
                    model.conclude(&claim(n, n % 7), conclusion);
                }
                Step::Wait(ms) => model.wait(ms),
                Step::RestartEdge => {
                    boot += 1;
                    model.lose_older_than(0);
                }
                Step::Snapshot => table = wire::codec::decode(&wire::codec::encode(&table).unwrap()).unwrap(),
            }
        }
        table.sweep(LogMs(model.now + DAY));
        prop_assert_eq!(&table, &ClaimTable { clock: table.clock, ..ClaimTable::default() });
    }
}

#[test]
fn many_keys_expire_a_few_at_a_time_and_each_is_free_on_time() {
    let mut table: ClaimTable = ClaimTable::default();
    let mut ask = |now, claim| table.apply(LogMs(now), &edge(), &ClaimRequest::Claim(claim), |_| None);
    for n in 0..1_000 {
        assert_eq!(ask(0, claim(n, n)), ClaimResponse::Granted);
    }
    assert!(matches!(ask(DAY - 1, claim(1_000, 999)), ClaimResponse::Taken(_)));
    assert_eq!(ask(DAY, claim(1_000, 999)), ClaimResponse::Granted);
    assert_eq!(table.taken.len(), 1_000 - SWEEP_BATCH);
}

#[test]
fn a_clone_shares_the_keys() {
    let mut table: ClaimTable = ClaimTable::default();
    let request = |n| ClaimRequest::Claim(claim(n, n));
    for n in 0..5_000 {
        table.apply(LogMs(0), &edge(), &request(n), |_| None);
    }
    let copying = allocation_counter::measure(|| {
        let snapshot = table.clone();
        table.apply(LogMs(0), &edge(), &request(5_000), |_| None);
        assert_eq!((snapshot.taken.len(), table.taken.len()), (5_000, 5_001));
    });
    assert!(copying.bytes_max < 16_000, "{} bytes", copying.bytes_max);
}

#[test]
fn a_large_tenant_leaves_room_for_a_small_one() {
    let mut table = ClaimTable::<100, 10>::default();
    let mut ask = |n| table.apply(LogMs(0), &edge(), &ClaimRequest::Claim(claim(n, n)), |_| None);
    assert_eq!((0..20).filter(|n| ask(n * 2) == ClaimResponse::Granted).count(), 8);
    assert_eq!([ask(1), ask(3)], [ClaimResponse::Granted, ClaimResponse::Full]);
}

#[test]
fn a_full_table_archives_finished_claims_which_stay_taken_for_a_day() {
    let mut table = ClaimTable::<4, 10>::default();
    table.start_archive();
    let mut ask = |request| table.apply(LogMs(0), &edge(), &request, |_| None);
    assert_eq!(ask(ClaimRequest::Claim(claim(0, 0))), ClaimResponse::Granted);
    for n in 1..3_000 {
        assert_eq!(ask(ClaimRequest::Claim(claim(n, n))), ClaimResponse::Granted, "key {n}");
        ask(ClaimRequest::Conclude(vec![(claim(n, n), ClaimConclusion::Keep(Outcome::Cut))]));
    }
    let running = ask(ClaimRequest::Claim(claim(9_000, 0)));
    assert!(matches!(running, ClaimResponse::Taken(ClaimHolder { outcome: None, .. })), "{running:?}");

    let bytes = wire::codec::encode(&table).unwrap();
    assert!(bytes.len() < 3_000 * 12, "{} bytes", bytes.len());
    table = wire::codec::decode(&bytes).unwrap();
    let mut ask = |now, claim| table.apply(LogMs(now), &edge(), &ClaimRequest::Claim(claim), |_| None);
    let used = |is_mismatch| ClaimResponse::Archived(ArchivedClaim { is_mismatch, outcome: Outcome::Cut });
    for n in 1..2_990 {
        assert_eq!(
            ask(DAY - 1, KeyClaim { request: RequestId(9_000), ..claim(n, n) }),
            used(false),
            "key {n}"
        );
    }
    assert_eq!(ask(DAY - 1, KeyClaim { fingerprint: ShortDigest([7; 16]), ..claim(9_000, 1) }), used(true));
    assert_eq!(ask(DAY + 60 * MINUTE, claim(9_000, 1)), ClaimResponse::Granted);
}

impl Model {
    fn claim(&mut self, claim: &KeyClaim) -> ClaimResponse {
        if self.is_released(claim) {
            return ClaimResponse::Concluded;
        }
        let of_tenant = self.taken.iter().filter(|(first, ..)| first.key.tenant == claim.key.tenant).count();
        match self.taken.iter().find(|(first, ..)| first.key == claim.key).cloned() {
            Some((first, ..)) if first == *claim => ClaimResponse::Granted,
            Some((KeyClaim { request, fingerprint, .. }, _, outcome)) => {
                ClaimResponse::Taken(ClaimHolder { request, fingerprint, edge: edge(), outcome })
            }
            None if of_tenant == 2 || self.taken.len() == 3 => ClaimResponse::Full,
            None => {
                self.taken.push((claim.clone(), self.now, None));
                ClaimResponse::Granted
            }
        }
    }

    fn conclude(&mut self, claim: &KeyClaim, conclusion: ClaimConclusion) {
        match conclusion {
            ClaimConclusion::Release if self.is_released(claim) => {}
            ClaimConclusion::Release => {
                self.taken.retain(|(first, ..)| first != claim);
                self.released.push((claim.request, self.now));
            }
            ClaimConclusion::Keep(outcome) => {
                self.claim(claim);
                self.taken
                    .iter_mut()
                    .filter(|taken| taken.0 == *claim)
                    .for_each(|taken| taken.2 = Some(outcome));
            }
        }
    }

    fn wait(&mut self, ms: u64) {
        self.now += ms;
        self.taken.retain(|(_, since, _)| self.now < since + DAY);
        self.released.retain(|(_, since)| self.now < since + 10 * MINUTE);
        self.lose_older_than(60 * MINUTE);
    }

    fn lose_older_than(&mut self, ms: u64) {
        for (.., outcome) in self.taken.iter_mut().filter(|(_, since, _)| self.now >= since + ms) {
            outcome.get_or_insert(Outcome::Lost);
        }
    }

    fn is_released(&self, claim: &KeyClaim) -> bool {
        self.released.iter().any(|(request, _)| *request == claim.request)
    }
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        8 => (0..21_u16).prop_map(Step::Claim),
        5 => (0..21_u16).prop_map(Step::Conclude),
        3 => prop::sample::select(vec![1, 5 * MINUTE, 30 * MINUTE, DAY / 2]).prop_map(Step::Wait),
        1 => Just(Step::RestartEdge),
        1 => Just(Step::Snapshot),
    ]
}

/// Two tenants use the same hashes.
fn claim(request: u16, key: u16) -> KeyClaim {
    let digest = |n: u16| ShortDigest(u128::from(n).to_be_bytes());
    let key = IdempotencyKey { hash: digest(key / 2), tenant: format!("t{}", key % 2).parse().unwrap() };
    KeyClaim { key, fingerprint: digest(request), request: RequestId(request.into()) }
}

fn edge() -> Name {
    "edge-eu".parse().unwrap()
}

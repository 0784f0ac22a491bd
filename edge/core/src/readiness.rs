//! Decides whether an edge leaves its load balancer because a sibling, another edge of its region, can serve what it cannot.
//!
//! An edge withdraws only for a sibling whose impairments are a strict subset of its own. That order has a least element, so
//! some edge stays ready, and a cause that all share withdraws none.
//!
//! The exception is a disabling impairment, with which almost any other edge serves better. The edge then withdraws unless
//! it hears siblings and all of them are disabled too.

use std::collections::BTreeMap;
use std::time::Duration;

use base::{Mono, Name};

/// A sibling's report is renewed four times a second while it is alive.
const REPORT_TTL: Duration = Duration::from_millis(1_500);
/// The report of an edge that takes no clients.
const NOT_SERVING: u8 = u8::MAX;
const DISABLING: u8 = Impairment::DiskStall as u8 | Impairment::NoModel as u8;

/// A reason why an edge refuses requests. The discriminant is its bit in reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Impairment {
    Storage = 1,
    Sockets = 2,
    NoCentral = 4,
    StaleConfiguration = 8,
    Replicas = 16,
    DiskStall = 32,
    NoModel = 64,
}

impl Impairment {
    pub const ALL: [Self; 7] = [
        Self::DiskStall,
        Self::NoModel,
        Self::Storage,
        Self::Sockets,
        Self::NoCentral,
        Self::StaleConfiguration,
        Self::Replicas,
    ];

    /// The body of the readiness check.
    pub const fn reason(self) -> &'static str {
        match self {
            Self::Storage => "cannot store receipts",
            Self::Sockets => "cannot open sockets",
            Self::NoCentral => "cut off from central",
            Self::StaleConfiguration => "stale configuration",
            Self::Replicas => "cannot reach most replicas",
            Self::DiskStall => "the disk hangs",
            Self::NoModel => "cannot reach any model",
        }
    }

    /// How long a sibling must be better off. Edges notice the start and the end of a shared cause up to this far apart.
    const fn grace(self) -> Duration {
        match self {
            Self::Storage | Self::Sockets | Self::DiskStall => Duration::from_millis(750),
            Self::NoModel => Duration::from_secs(3),
            Self::NoCentral | Self::StaleConfiguration => Duration::from_secs(7),
            Self::Replicas => Duration::from_secs(15),
        }
    }
}

/// The impairments of an edge and of its siblings, as sets of bits.
#[derive(Debug, Default)]
pub struct Readiness {
    /// `None` while the edge starts or stops.
    own: Option<u8>,
    siblings: BTreeMap<Name, (u8, Mono)>,
    /// For each of [`Impairment::ALL`], since when a sibling has been better off.
    worse_since: [Option<Mono>; Impairment::ALL.len()],
    withdrawn: Option<Impairment>,
    updated: Mono,
}

impl Readiness {
    /// The set to report to siblings. It is full for an edge that takes no clients, for which none may withdraw.
    pub fn report(&self) -> u8 {
        self.own.unwrap_or(NOT_SERVING)
    }

    pub fn on_report(&mut self, sibling: &Name, impairments: u8, now: Mono) {
        self.siblings.insert(sibling.clone(), (impairments, now));
    }

    /// Sets this edge's impairments, or `None` if it takes no clients, and decides again.
    pub fn update(&mut self, own: Option<u8>, now: Mono) {
        self.siblings.retain(|_name, (_impairments, at)| now.since(*at) < REPORT_TTL);
        (self.own, self.withdrawn) = (own, None);
        self.updated = now;
        let own = own.unwrap_or_default();
        let disabling = if self.are_siblings_disabled() { 0 } else { own & DISABLING };
        let better = self.siblings.values().map(|(theirs, _at)| *theirs).filter(|theirs| theirs & !own == 0);
        let worse = better.fold(disabling, |worse, theirs| worse | (own & !theirs));
        for (impairment, since) in Impairment::ALL.into_iter().zip(&mut self.worse_since) {
            *since = (worse & impairment as u8 != 0).then_some(since.unwrap_or(now));
            if since.is_some_and(|since| now.since(since) >= impairment.grace()) {
                self.withdrawn.get_or_insert(impairment);
            }
        }
    }

    /// The reason why this edge leaves its clients to its siblings, if it does.
    pub const fn withdrawn(&self) -> Option<Impairment> {
        self.withdrawn
    }

    /// Whether updates have stopped.
    pub fn is_outdated(&self, now: Mono) -> bool {
        now.since(self.updated) >= REPORT_TTL
    }

    fn are_siblings_disabled(&self) -> bool {
        let reports = self.siblings.values().map(|(theirs, _at)| *theirs);
        let mut serving = reports.filter(|theirs| *theirs != NOT_SERVING).peekable();
        serving.peek().is_some() && serving.all(|theirs| theirs & DISABLING != 0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn of_two_edges_one_always_stays_and_an_impaired_one_yields_to_a_healthy_one() {
        let withdraws = |own, theirs| beside(own, theirs, 20).withdrawn().is_some();
        for one in 0..128 {
            assert_eq!(withdraws(one, 0), one != 0);
            assert_eq!(
                withdraws(one, Readiness::default().report()),
                one >= 32,
                "its sibling takes no clients"
            );
            assert!((0..128).all(|other| !(withdraws(one, other) && withdraws(other, one))));
        }
    }

    #[test]
    fn an_edge_outwaits_a_change_of_leader_and_returns_when_its_sibling_is_gone() {
        assert_eq!(beside(Impairment::NoCentral as u8, 0, 4).withdrawn(), None);
        let mut full = beside(Impairment::Storage as u8, 0, 1);
        assert_eq!(full.withdrawn(), Some(Impairment::Storage));
        full.update(Some(Impairment::Storage as u8), Mono::ZERO + Duration::from_secs(3));
        assert_eq!(full.withdrawn(), None);
    }

    #[test]
    fn a_disabled_edge_withdraws_unless_it_hears_that_its_siblings_are_disabled_too() {
        for cause in [Impairment::DiskStall, Impairment::NoModel] {
            assert_eq!(beside(cause as u8, Impairment::Replicas as u8, 3).withdrawn(), Some(cause));
            let mut readiness = beside(cause as u8, cause as u8, 5);
            assert_eq!(readiness.withdrawn(), None);
            for now in [7, 10].map(|second| Mono::ZERO + Duration::from_secs(second)) {
                assert!(readiness.is_outdated(now));
                readiness.update(Some(cause as u8), now);
                assert!(!readiness.is_outdated(now));
            }
            assert_eq!(readiness.withdrawn(), Some(cause));
        }
    }

    fn beside(own: u8, theirs: u8, seconds: u64) -> Readiness {
        let mut readiness = Readiness::default();
        for now in (0..=seconds).map(|second| Mono::ZERO + Duration::from_secs(second)) {
            readiness.on_report(&"sibling".parse().unwrap(), theirs, now);
            readiness.update(Some(own), now);
        }
        readiness
    }
}

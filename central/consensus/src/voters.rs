//! Chooses central's voters: one, three or five, spread over regions. This module is pure; [`super::autopilot`] drives it.

use std::collections::BTreeSet;
use std::time::Duration;

use base::{Mono, NodeId, RegionName};

/// A learner may vote once it has answered and kept up for this long.
const STABLE_AFTER: Duration = Duration::from_secs(3);
/// A voter that has failed for this long gives its vote to a learner. It is longer than a restart.
const DEAD_AFTER: Duration = Duration::from_secs(30);

/// A member's health as the leader sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum MemberHealth {
    Stable,
    /// It is up, but not for long.
    Recent,
    /// It is down, but not for long.
    Failing,
    Dead,
}

/// Whether a member is up, and since when that has been so.
#[derive(Debug, Default)]
pub(super) struct HealthHistory(Option<(bool, Mono)>);

/// A member of central.
#[derive(Clone, Debug)]
pub(super) struct VoterCandidate {
    pub(super) id: NodeId,
    pub(super) region: RegionName,
    pub(super) is_voter: bool,
    /// False for a member that keeps the role which an operator gave it.
    pub(super) is_managed: bool,
    pub(super) health: MemberHealth,
}

impl HealthHistory {
    /// Records the result of a probe.
    pub(super) fn observe(&mut self, is_up: bool, now: Mono) -> MemberHealth {
        let since = self.0.filter(|(was_up, _since)| *was_up == is_up).map_or(now, |(_was_up, since)| since);
        self.0 = Some((is_up, since));
        match is_up {
            true if now.since(since) >= STABLE_AFTER => MemberHealth::Stable,
            true => MemberHealth::Recent,
            false if now.since(since) >= DEAD_AFTER => MemberHealth::Dead,
            false => MemberHealth::Failing,
        }
    }
}

impl VoterCandidate {
    const fn is_up(&self) -> bool {
        matches!(self.health, MemberHealth::Stable | MemberHealth::Recent)
    }
}

/// The voters to change to; `None` if the present ones are right, or if either set lacks a live majority.
pub(super) fn choose(members: &[VoterCandidate], leader: NodeId) -> Option<BTreeSet<NodeId>> {
    let voters: Vec<_> = members.iter().filter(|member| member.is_voter).collect();
    let ranked = rank(members, leader);
    let five = ranked.get(..5).filter(|five| {
        let has_dead = five.iter().any(|member| member.health == MemberHealth::Dead);
        !has_dead && (survives_any_region(five) || !ranked.get(..3).is_some_and(survives_any_region))
    });
    let wanted = five.or_else(|| ranked.get(..3)).map_or(1, <[_]>::len);
    let fixed = voters.iter().filter(|voter| !voter.is_managed).count();
    let chosen: Vec<_> = ranked.into_iter().take(wanted.max(fixed | 1)).collect();
    let is_change = chosen.len() != voters.len() || chosen.iter().any(|member| !member.is_voter);
    (is_change && has_live_majority(&voters) && has_live_majority(&chosen))
        .then(|| chosen.iter().map(|member| member.id).collect())
}

/// The members that may vote, best first. Regions take turns, and ties favour the present voters.
fn rank(members: &[VoterCandidate], leader: NodeId) -> Vec<&VoterCandidate> {
    let mut ranked: Vec<&VoterCandidate> = Vec::new();
    loop {
        let eligible = members
            .iter()
            .filter(|one| one.is_voter || (one.is_managed && one.health == MemberHealth::Stable));
        let best = eligible.filter(|one| ranked.iter().all(|taken| taken.id != one.id)).min_by_key(|one| {
            let is_dead = one.health == MemberHealth::Dead;
            let neighbours = count_in(&ranked, &one.region);
            (one.is_managed, one.id != leader, is_dead, neighbours, !one.is_voter, !one.is_up(), one.id)
        });
        let Some(best) = best else { return ranked };
        ranked.push(best);
    }
}

fn count_in(voters: &[&VoterCandidate], region: &RegionName) -> usize {
    voters.iter().filter(|voter| voter.region == *region).count()
}

fn survives_any_region(voters: &[&VoterCandidate]) -> bool {
    voters.iter().all(|voter| count_in(voters, &voter.region) * 2 < voters.len())
}

fn has_live_majority(voters: &[&VoterCandidate]) -> bool {
    voters.iter().filter(|voter| voter.is_up()).count() * 2 > voters.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn voters_are_odd_in_number_spread_over_regions_and_alive() {
        for (before, after, why) in [
            ("E u", "1", "a second machine does not vote"),
            ("E u a", "123", "three vote at once"),
            ("E u a~", "1", "a recent learner waits"),
            ("E U A s", "123", "a fourth does not vote"),
            ("E U A e u", "12345", "five vote"),
            ("E U A e e", "123", "five would give one region the majority"),
            ("E E E e e", "12345", "three survive no more regions than five"),
            ("E E U a", "134", "a new region takes a vote"),
            ("E U A? a", "123", "a restart moves no vote"),
            ("E U A! e", "124", "a dead voter is swapped"),
            ("E U A!", "123", "a dead voter has no substitute"),
            ("E U A E! U!", "123", "three live voters bear another loss"),
            ("E U", "1", "a removal left two"),
            ("E U? A S", "134", "a removal left four"),
            ("E U! A! u a", "123", "there is no majority"),
            ("E E E U? A?", "12345", "the better three have no majority"),
            ("E= U=", "12", "an operator's voters stay"),
            ("E u= a=", "1", "an operator's learners stay"),
            ("E= U= a", "123", "a machine completes an operator's voters"),
            ("E U= A= S=", "234", "the leader is one too many"),
        ] {
            let mut members = parse(before);
            apply(&mut members);
            let voters: String =
                members.iter().filter(|one| one.is_voter).map(|one| one.id.to_string()).collect();
            assert_eq!(voters, after, "{before}: {why}");
        }
    }

    #[test]
    fn every_change_is_safe_and_final() {
        const KINDS: [&str; 9] = ["E", "U", "A?", "U!", "A=", "e", "a", "u~", "u="];
        for case in 0..9_usize.pow(5) {
            let others = (0..5).map(|place| KINDS[case / 9_usize.pow(place) % 9]);
            let text = std::iter::once("E").chain(others).collect::<Vec<_>>().join(" ");
            let before = parse(&text);
            let mut after = before.clone();
            if !apply(&mut after) {
                continue;
            }
            let voters: Vec<_> = after.iter().filter(|one| one.is_voter).collect();
            assert!(voters.len() % 2 == 1 && has_live_majority(&voters), "{text}");
            for (old, _new) in before.iter().zip(&after).filter(|(old, new)| old.is_voter != new.is_voter) {
                assert!(old.is_managed && (old.is_voter || old.health == MemberHealth::Stable), "{text}");
            }
            assert!(!apply(&mut after), "{text}");
        }
    }

    /// A member is the initial of its region, in upper case for a voter. `~` is recent, `?` failing, `!` dead, and `=` not
    /// managed. The first one leads.
    fn parse(text: &str) -> Vec<VoterCandidate> {
        let member = |(word, id): (&str, u64)| VoterCandidate {
            id: NodeId(id),
            region: word[..1].to_lowercase().parse().unwrap(),
            is_voter: word.starts_with(char::is_uppercase),
            is_managed: !word.ends_with('='),
            health: match &word[1..] {
                "~" => MemberHealth::Recent,
                "?" => MemberHealth::Failing,
                "!" => MemberHealth::Dead,
                _other => MemberHealth::Stable,
            },
        };
        text.split(' ').zip(1..).map(member).collect()
    }

    fn apply(members: &mut [VoterCandidate]) -> bool {
        let Some(chosen) = choose(members, NodeId(1)) else { return false };
        members.iter_mut().for_each(|member| member.is_voter = chosen.contains(&member.id));
        true
    }
}

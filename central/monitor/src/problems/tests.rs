//! Tests of the tracker, the records and the rules about nodes.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use base::disk::DiskOutlook;
use base::{Mono, Name, NodeId, Role, WallMs};
use central_api::{AttentionItem, AttentionKind as Kind, AttentionSeverity, MemberProblem};
use central_core::access::Reach;
use central_core::events::WebhookState;
use wire::control::{EdgeHealth, NodeAddr};
use wire::dns::DnsReport;

use super::tracker::{MemberRole, ProblemTracker};
use super::{Component, Finding, MeshSnapshot, find, records, shell_word};
use crate::live::checks::MemberCheck;
use crate::live::tests::{name, pass, problems, report, running_mesh};
use crate::status::OwnFindings;

#[test]
fn a_problem_opens_after_it_has_lasted_and_closes_after_it_has_been_absent() {
    let mut member = Member::default();
    member.run(8, &[finding("a")]);
    member.run(10, &[]);
    assert_eq!(member.run(20, &[finding("a")])[0].since, WallMs::from_millis(19_000));
    assert_eq!(member.run(8, &[]).len(), 1);
    member.run(1, &[finding("a")]);
    assert_eq!(member.run(11, &[]), []);
    assert_eq!(member.events, ["opened a 19", "closed a 19"]);
}

#[test]
fn a_machines_problem_keeps_its_subject_while_that_node_reconnects() {
    let both = [finding("member"), finding("edge").critical_if(true)]
        .map(|one| Finding { shared_as: Some("machine".to_owned()), ..one });
    let mut member = Member::default();
    assert_eq!(subjects(&member.run(20, &both)), ["edge"]);
    assert_eq!(subjects(&member.run(8, &both[..1])), ["edge"]);
    assert_eq!(subjects(&member.run(8, &both[..1])), ["member"]);
    assert_eq!(subjects(&member.run(1, &both)), ["edge"]);
    assert_eq!(member.events.len(), 1);
}

#[test]
fn a_fault_that_keeps_returning_stays_open() {
    let mut member = Member::default();
    for _relapse in 0..20 {
        member.run(15, &[finding("a")]);
        member.run(30, &[]);
    }
    assert_eq!(member.events.len(), 5, "{:?}", member.events);
}

#[test]
fn a_cause_hides_a_chain_of_symptoms_and_takes_their_harm() {
    let region = || [Component::Region(name("eu"))];
    let model = || [Component::Model(name("small"))];
    let all = [
        finding("region").explains(region()).open_after(Duration::from_secs(30)),
        finding("servers").depends_on(region()).explains(model()),
        finding("model").depends_on(model()).critical_if(true).harms([name("small")]),
        finding("other"),
    ];
    let mut member = Member::default();
    let listed = member.run(40, &all);
    assert_eq!(subjects(&listed), ["region", "other"]);
    assert_eq!((listed[0].severity, listed[0].models.len()), (AttentionSeverity::Critical, 1));
    assert_eq!(subjects(&member.run(15, &all[1..])), ["other"]);
    assert_eq!(subjects(&member.run(10, &all[1..])), ["servers", "other"]);
}

#[test]
fn one_of_two_findings_that_explain_each_other_is_listed() {
    let both =
        ["a", "b"].map(|subject| finding(subject).explains([Component::Log]).depends_on([Component::Log]));
    assert_eq!(Member::default().run(20, &both).len(), 1);
}

#[test]
fn a_problem_that_a_later_cause_hides_is_not_reported_as_resolved() {
    let both = [finding("a").depends_on([Component::Log]), finding("b").explains([Component::Log])];
    let mut member = Member::default();
    member.run(20, &both[..1]);
    assert_eq!(subjects(&member.run(20, &both)), ["b"]);
    assert_eq!(member.events, ["opened a 1", "opened b 21"]);
}

#[test]
fn a_new_leader_keeps_the_start_and_closes_only_what_it_has_had_time_to_find() {
    let mut member = Member::default();
    member.run(20, &[finding("a"), finding("b")]);
    member.events.clear();
    member.tracker = ProblemTracker::default();
    member.role = Some(MemberRole::Follower);
    assert_eq!(member.run(100, &[]).len(), 2);
    member.role = None;
    assert_eq!(member.run(30, &[]).len(), 2);
    assert_eq!(member.run(30, &[finding("a")])[0].since, WallMs::from_millis(1_000));
    assert_eq!(member.events, ["closed b 1"]);
}

#[test]
fn a_pause_neither_opens_nor_closes_a_problem() {
    let mut member = Member::default();
    member.run(20, &[finding("a")]);
    member.run(1, &[finding("a"), finding("b")]);
    member.seconds += 300;
    assert_eq!(subjects(&member.run(5, &[finding("b")])), ["a"]);
}

#[test]
fn a_notice_comes_and_goes_at_once_without_events() {
    let mut member = Member::default();
    assert_eq!(member.run(1, &[finding("a").notice()]).len(), 1);
    assert_eq!(member.run(1, &[]), []);
    assert!(member.events.is_empty());
}

#[test]
fn a_tenant_sees_its_own_problems_and_only_the_harm_of_others() {
    let catalog = running_mesh().catalog;
    let reach = Reach::Tenants([name("acme")].into());
    let show = |finding: Finding| records::shown(&finding.item, &reach, &catalog);
    assert_eq!(show(finding("a").tenant(Some(name("acme")))).unwrap().subject, "a");
    assert_eq!(show(finding("a").tenant(Some(name("bank"))).harms([name("large")])), None);
    assert_eq!(show(finding("a")), None);
    let harmful = finding("secret").evidence("secret").command("secret").requests("secret");
    let shown = show(harmful.harms([name("large"), name("secret")])).unwrap();
    assert_eq!(shown.subject, "large");
    assert!(!format!("{shown:?}").contains("secret"), "{shown:?}");
}

#[test]
fn a_lost_majority_is_the_only_problem() {
    let mut mesh = mesh_without(&["c2", "c3", "us-1"]);
    mesh.has_majority = false;
    assert_eq!(problems(&mesh), [(Kind::NoMajority, "c1".to_owned())]);
    let item = lasting(&mesh).remove(0);
    assert!(item.fix.contains("portolan recover") && item.detail.unwrap().contains("c2 in us"));
}

#[test]
fn members_that_are_only_slow_get_more_time_and_no_advice_to_recover() {
    let mut mesh = mesh_without(&["c2", "c3"]);
    mesh.has_majority = false;
    found_by(&mut mesh, "c1").silent = Some(BTreeSet::new());
    assert!(Member::default().run(20, &find(&mesh)).iter().all(|item| item.kind != Kind::NoMajority));
    assert!(lasting(&mesh)[0].fix.starts_with("Most central nodes answer"));
}

#[test]
fn a_lost_region_hides_its_nodes() {
    assert_eq!(problems(&mesh_without(&["c2", "us-1"])), [(Kind::RegionDown, "us".to_owned())]);
    assert_eq!(problems(&mesh_without(&["c2"])), [(Kind::MemberUnreachable, "c2".to_owned())]);
}

#[test]
fn nodes_that_a_third_hears_are_behind_a_cut_link_on_either_side_of_the_majority() {
    let mut mesh = mesh_without(&["c2", "us-1"]);
    found_by(&mut mesh, "c3").silent = Some(BTreeSet::new());
    found_by(&mut mesh, "c1").problems.push(member_problem(Kind::MemberLagging, None));
    for has_majority in [true, false] {
        mesh.has_majority = has_majority;
        assert_eq!(problems(&mesh), [(Kind::LinkCut, "eu".to_owned())]);
    }
}

#[test]
fn a_node_that_is_late_but_hears_the_others_is_no_problem() {
    let mut mesh = mesh_without(&[]);
    found_by(&mut mesh, "c3").silent = Some([name("us-1"), name("c2")].into());
    assert_eq!(problems(&mesh), []);
    pass(&mut mesh, 4, &["eu-1", "eu-2"]);
    assert_eq!(problems(&mesh), []);
}

#[test]
fn a_disk_that_costs_the_majority_is_the_cause() {
    let mut mesh = mesh_without(&[]);
    mesh.has_majority = false;
    for member in ["c2", "c3"] {
        let found = found_by(&mut mesh, member);
        found.is_unconfirmed = true;
        found.problems.push(member_problem(Kind::Storage, Some(name(member))));
    }
    let listed: Vec<_> = lasting(&mesh).iter().map(|item| (item.kind, item.severity)).collect();
    assert_eq!(listed, [(Kind::Storage, AttentionSeverity::Critical); 2]);
}

#[test]
fn a_full_disk_is_one_problem_of_its_machine() {
    let mut mesh = mesh_without(&[]);
    let disk = Some(DiskOutlook { size_bytes: 9, free_bytes: 0, full_in_s: Some(0) });
    check(&mut mesh).edges.insert(name("us-1"), EdgeHealth { disk, ..EdgeHealth::default() });
    check(&mut mesh).stores.entry(name("c2")).or_default().refusal = Some("no space".to_owned());
    assert_eq!(problems(&mesh), [(Kind::Storage, "us-1".to_owned())]);
}

#[test]
fn a_short_lived_certificate_is_a_problem_only_once_its_renewal_is_overdue() {
    let hour = Duration::from_secs(3_600);
    let mut mesh = mesh_without(&[]);
    found_by(&mut mesh, "c2").certificates.node = Some(mesh.at.plus(hour * 13));
    assert_eq!(lasting(&mesh)[0].message, "The certificate of c2 expires within 13 h.");
    mesh.node_validity = Some(hour * 24);
    assert_eq!(problems(&mesh), []);
    mesh.at = mesh.at.plus(hour * 8);
    assert_eq!(problems(&mesh), [(Kind::Certificate, "c2".to_owned())]);
}

#[test]
fn only_a_region_that_serves_is_missing_from_dns() {
    let server = DnsReport { answers: Some([name("eu-1")].into()), ..DnsReport::default() };
    for (lost, kind) in [(&[][..], Kind::Dns), (&["us-1"][..], Kind::RegionDown)] {
        let mut mesh = mesh_without(lost);
        mesh.checks.dns = Arc::new([(name("eu-1"), server.clone())].into());
        assert_eq!(problems(&mesh), [(kind, "us".to_owned())]);
    }
}

#[test]
fn only_words_that_a_shell_would_change_are_quoted() {
    assert_eq!(["a/b:c", "a/*", "it's", ""].map(shell_word), ["a/b:c", "'a/*'", r"'it'\''s'", "''"]);
}

/// The list without its notices, after the mesh has been in this state for a minute.
pub(crate) fn lasting(mesh: &MeshSnapshot) -> Vec<AttentionItem> {
    let mut listed = Member::default().run(60, &find(mesh));
    listed.retain(|item| item.severity != AttentionSeverity::Notice);
    listed
}

/// A tracker with the records that it commits.
#[derive(Default)]
struct Member {
    tracker: ProblemTracker,
    /// `None` for the leader.
    role: Option<MemberRole>,
    state: WebhookState,
    seconds: u64,
    /// Each event's type, subject and start in seconds.
    events: Vec<String>,
}

impl Member {
    /// Finds the same each second, and returns the last list.
    fn run(&mut self, seconds: u64, findings: &[Finding]) -> Vec<AttentionItem> {
        let mut listed = Vec::new();
        for _second in 0..seconds {
            self.seconds += 1;
            let now =
                (Mono::ZERO + Duration::from_secs(self.seconds), WallMs::from_millis(self.seconds * 1_000));
            let recorded: Vec<_> = records::open(&self.state).map(|(_condition, item)| item).collect();
            let role = self.role.unwrap_or(MemberRole::Leader);
            listed = self.tracker.update(findings.to_vec(), &recorded, role, now).listed;
            for change in records::changes(&self.state, &self.tracker, listed.iter()) {
                match change.occurrence {
                    Some(occurrence) => self.state.conditions.insert(change.condition, occurrence),
                    None => self.state.conditions.remove(&change.condition),
                };
                let event = change.event.unwrap();
                let item: AttentionItem = serde_json::from_str(&event.data).unwrap();
                let kind = event.kind.trim_start_matches("problem.");
                self.events.push(format!("{kind} {} {}", item.subject, item.since.as_millis() / 1_000));
            }
        }
        listed
    }
}

fn finding(subject: &str) -> Finding {
    Finding::new(Kind::Replica, subject, subject, subject, subject)
}

fn subjects(items: &[AttentionItem]) -> Vec<&str> {
    items.iter().map(|item| item.subject.as_str()).collect()
}

const fn member_problem(kind: Kind, about: Option<Name>) -> MemberProblem {
    MemberProblem { kind, message: String::new(), fix: String::new(), about, effect: String::new() }
}

fn check(mesh: &mut MeshSnapshot) -> &mut MemberCheck {
    Arc::get_mut(mesh.checks.members.get_or_insert_default()).unwrap()
}

fn found_by<'a>(mesh: &'a mut MeshSnapshot, member: &str) -> &'a mut OwnFindings {
    check(mesh).findings.entry(name(member)).or_default()
}

/// The running mesh with a third member in `ap`. No node hears the `lost` ones.
fn mesh_without(lost: &[&str]) -> MeshSnapshot {
    let mut mesh = running_mesh();
    let silent: BTreeSet<Name> = lost.iter().copied().map(name).collect();
    let mut third = mesh.members[0].clone();
    third.id = NodeId(3);
    third.node.name = name("c3");
    third.node.region = name("ap");
    mesh.members.push(third);
    for member in mesh.members.clone() {
        let node = member.node;
        check(&mut mesh).reachable.insert(node.name.clone(), !silent.contains(&node.name));
        if !silent.contains(&node.name) {
            found_by(&mut mesh, node.name.as_str()).silent = Some(silent.clone());
        }
        mesh.nodes.insert(node.name.clone(), node);
    }
    pass(&mut mesh, 3, &[]);
    for (edge, region) in [("eu-1", "eu"), ("eu-2", "eu"), ("us-1", "us")] {
        let address = mesh.members[0].node.mesh;
        mesh.nodes.insert(
            name(edge),
            NodeAddr { name: name(edge), role: Role::Edge, region: name(region), mesh: address },
        );
        if !lost.contains(&edge) {
            let mut latest = report(&mesh, edge);
            latest.silent_nodes.clone_from(&silent);
            mesh.reports.record(&name(edge), &mut latest, mesh.now);
        }
    }
    mesh
}

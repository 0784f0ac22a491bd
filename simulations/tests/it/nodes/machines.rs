//! Tests machines that join central by token, and the checks of a new member. The member with the id N runs on `cN`.

use central::api::{MemberRow, MembersResponse};
use wire::identity::MachineGrant;

use super::*;

#[test]
fn joins_that_are_interrupted_at_random_complete_and_never_cost_the_majority() {
    for seed in 0..4 {
        run(&EngineOptions::seed(seed), interrupted).unwrap();
    }
}

#[test]
fn votes_move_from_a_dead_member_and_return_to_an_odd_number() {
    run(&EngineOptions::seed(36), swapped_and_shrunk).unwrap();
}

#[test]
fn only_the_machine_that_used_a_members_token_gets_the_sealing_keys() {
    run(&EngineOptions::seed(37), guarded_keys).unwrap();
}

#[test]
fn a_stalled_join_is_reported_and_then_revoked() {
    run(&EngineOptions::seed(38), abandoned).unwrap();
}

#[test]
fn a_node_with_another_id_or_other_sealing_keys_is_refused_or_reported() {
    run(&EngineOptions::seed(39), mismatched).unwrap();
}

#[test]
fn a_mistyped_id_gets_no_vote() {
    run(&EngineOptions::seed(40), mistyped_id).unwrap();
}

async fn interrupted(world: World) {
    let cluster = Cluster::issuing(&world).await;
    let mut random = world.random("interruptions");
    let mut draw = |bound: u64| u32::try_from(random.below(bound)).unwrap();
    for (id, region) in [(2, "us"), (3, "ap")] {
        let machine = cluster.invite("central", region, id).await;
        for _attempt in 0..3 {
            drop(cluster.redeem(&machine, draw(80) * MS).await);
            if draw(3) == 0 {
                cluster.restart(1);
            }
            cluster.check_majority().await;
        }
        cluster.start_machine(&machine, id).await;
        // The pauses reach from the leader's first contact to the change of voters.
        for pause_ms in [700, 2_000, 6_000] {
            world.sleep(draw(pause_ms) * MS).await;
            let victim = 1 + u64::from(draw(id));
            let pod = cluster.pod(&format!("c{victim}"));
            match (victim, draw(2)) {
                (1, _) => cluster.restart(1),
                (_, 0) => pod.crash(),
                _one_way => world.cut(&[cluster.pod("c1")], &[pod], CutMode::Drop),
            }
            cluster.check_majority().await;
            world.heal();
            cluster.restart(victim);
        }
    }
    cluster.wait_for_voters(&[1, 2, 3]).await;
    let names: Vec<_> = cluster.members().await.iter().map(|member| member.name.to_string()).collect();
    assert_eq!(names, ["c1", "us-1-central", "ap-1-central"]);
}

async fn swapped_and_shrunk(world: World) {
    let cluster = Cluster::issuing(&world).await;
    for (id, region, voters) in [(2, "us", &[1][..]), (3, "ap", &[1, 2, 3]), (4, "ap", &[1, 2, 3])] {
        cluster.start_machine(&cluster.invite("central", region, id).await, id).await;
        world.sleep(7 * SECOND).await;
        assert_eq!(cluster.voters().await, voters);
    }
    cluster.pod("c3").crash();
    world.sleep(25 * SECOND).await;
    assert_eq!(cluster.voters().await, [1, 2, 3]);
    cluster.wait_for_voters(&[1, 2, 4]).await;
    cluster.operator.ask::<Value>("c1", Method::DELETE, "/v1/members/4", &()).await.unwrap();
    cluster.wait_for_voters(&[1]).await;
    cluster.restart(3);
    cluster.wait_for_voters(&[1, 2, 3]).await;
}

async fn guarded_keys(world: World) {
    let cluster = Cluster::issuing(&world).await;
    let edge = cluster.invite("edge", "us", 2).await;
    assert_eq!(cluster.redeem(&edge, SECOND).await.unwrap().member, None);
    let mut machine = cluster.invite("central", "us", 2).await;
    assert_eq!(machine.token.machine().unwrap().members, [("c1".to_owned(), MESH_PORT)]);
    assert!(cluster.redeem(&machine, SECOND).await.unwrap().member.is_some());
    machine.request.machine.as_mut().unwrap().proof = [0; 32];
    assert!(cluster.redeem(&machine, SECOND).await.unwrap_err().contains("used up"));
    for (ttl_s, uses, why) in [(60, 2, "one use"), (100_000, 1, "between 1s and 1d")] {
        let terms = json!({"role": "central", "region": "us", "ttl_s": ttl_s, "uses": uses, "machine": true});
        assert!(cluster.post("/v1/tokens", terms).await.unwrap_err().contains(why));
    }
}

async fn abandoned(world: World) {
    let cluster = Cluster::issuing(&world).await;
    let machine = cluster.invite("central", "us", 2).await;
    cluster.redeem(&machine, SECOND).await.unwrap();
    cluster.wait_for_problem("us-1-central has not completed its join").await;
    cluster.pod("c1").step_clock(86_400_000);
    world.sleep(SECOND).await;
    cluster.post("/v1/clocks/accept", json!({})).await.unwrap();
    let is_revoked =
        async || cluster.redeem(&machine, SECOND).await.is_err_and(|why| why.contains("was removed"));
    cluster.until("the machine is revoked", is_revoked).await;
    assert_eq!(cluster.members().await.len(), 1);
}

async fn mismatched(world: World) {
    let cluster = Cluster::single(&world, 4, DAY).await;
    let start_with_key = async |key: u8| {
        cluster.set_seal_keys("c9", format!("1 {key:064x}\n")).await;
        cluster.restart(9);
    };
    cluster.issue("central", "c9", DAY).await;
    start_with_key(8).await;
    assert!(cluster.add_c9(8).await.unwrap_err().contains("has the id 9, not 8"));
    assert!(cluster.add_c9(9).await.unwrap_err().contains("lacks the mesh"));
    assert_eq!(cluster.members().await.len(), 1);
    start_with_key(7).await;
    cluster.add_c9(9).await.unwrap();
    start_with_key(8).await;
    cluster.wait_for_problem("c9 cannot decrypt the credential").await;

    // The edge's nearest relay has no credential, so the other one must call the provider.
    cluster.issue("edge", "e1", DAY).await;
    cluster.start_edge("e1", "");
    world.change_link(&cluster.pod("e1"), &cluster.pod("c1"), |link| link.delay = 60 * MS);
    cluster.pays("e1").await;
    world.sleep(3 * SECOND).await;
    let client = SimClient::new(cluster.host.clone(), KEY);
    assert_eq!(client.chat("e1", "cent", false).await.unwrap().status, 200);
    let provider = world.machines().into_iter().find(|machine| machine.name() == "provider").unwrap();
    assert_eq!(world.bytes_sent(&cluster.pod("c9"), &provider), 0);
}

async fn mistyped_id(world: World) {
    let cluster = Cluster::single(&world, wire::LEVEL, DAY).await;
    cluster.issue("central", "c9", DAY).await;
    cluster.restart(9);
    cluster.add_c9(8).await.unwrap_err();
    assert_eq!(cluster.voters().await, [1]);
}

struct InvitedMachine {
    token: JoinToken,
    key: String,
    request: JoinRequest,
}

impl Cluster {
    /// One central node that signs certificates.
    async fn issuing(world: &World) -> Self {
        let cluster = Self::new(world, 4).await;
        cluster.issue("central", "c1", 2 * DAY).await;
        cluster.restart(1);
        cluster.apply().await;
        let issuer = json!({"authorities": cluster.ca.certificate, "key": cluster.ca.key});
        cluster.post("/v1/issuer", issuer).await.unwrap();
        cluster.until("the address is stored", async || cluster.has_current_addresses().await).await;
        cluster
    }

    /// The invariant of a join: the number of voters is odd, and central commits while one joining machine is down.
    async fn check_majority(&self) {
        let terms = json!({"role": "edge", "region": "eu", "ttl_s": 60});
        self.until("central commits", async || self.post("/v1/tokens", terms.clone()).await.is_ok()).await;
        assert_eq!(self.voters().await.len() % 2, 1);
    }

    fn restart(&self, id: u64) {
        self.start_central(id, |_ip| if id == 1 { member(1, "c1") } else { String::new() });
    }

    async fn invite(&self, role: &str, region: &str, id: u64) -> InvitedMachine {
        self.check_majority().await;
        let terms = json!({"role": role, "region": region, "ttl_s": 3600, "machine": true});
        let created: CreatedToken =
            serde_json::from_value(self.post("/v1/tokens", terms).await.unwrap()).unwrap();
        let token: JoinToken = created.token.parse().unwrap();
        let key = pki::generate_key(&self.host).unwrap();
        let request = token.machine_request(&key, Some(format!("c{id}")), MESH_PORT).unwrap();
        InvitedMachine { token, key, request }
    }

    /// Sends the machine's request, and gives up after `patience`.
    async fn redeem(&self, machine: &InvitedMachine, patience: Duration) -> Result<MachineGrant, String> {
        let host = self.host.clone();
        let token = machine.token.clone();
        let request = machine.request.clone();
        let at = self.pod("c1").at(MESH_PORT);
        let exchange = async move { host.timeout(patience, token.redeem(&host, at, &request)).await };
        match self.host.spawn("join", exchange).await.unwrap() {
            Ok(Ok(JoinResponse::Machine(grant))) => Ok(*grant),
            other => Err(format!("{other:?}")),
        }
    }

    async fn start_machine(&self, machine: &InvitedMachine, id: u64) {
        let grant = self.redeem(machine, 10 * SECOND).await.unwrap();
        let member = grant.member.unwrap();
        assert_eq!(member.id.0, id);
        let node = format!("c{id}");
        let issued = IssuedCertificate { certificate: member.central_certificate, key: machine.key.clone() };
        store(&self.volume(&node), &issued, &grant.authorities).await;
        self.set_seal_keys(&node, member.seal_keys).await;
        self.restart(id);
    }

    async fn set_seal_keys(&self, node: &str, keys: String) {
        write_atomic(&*self.volume(node).disk(), Path::new("/credentials/seal.keys"), keys.into())
            .await
            .unwrap();
    }

    async fn add_c9(&self, id: u64) -> Result<Value, String> {
        self.post("/v1/members", json!({"id": id, "name": "c9", "region": "eu", "mesh": "c9:7000"})).await
    }

    async fn members(&self) -> Vec<MemberRow> {
        let listed = self.operator.ask::<MembersResponse>("c1", Method::GET, "/v1/members", &()).await;
        listed.map(|listed| listed.members).unwrap_or_default()
    }

    async fn voters(&self) -> Vec<u64> {
        self.members().await.iter().filter(|member| member.voter).map(|member| member.id.0).collect()
    }

    async fn wait_for_voters(&self, ids: &[u64]) {
        self.until(&format!("{ids:?} vote"), async || self.voters().await == ids).await;
    }

    async fn wait_for_problem(&self, text: &str) {
        let has_it =
            |member: &MemberRow| member.problems.iter().any(|problem| problem.message.contains(text));
        self.until(text, async || self.members().await.iter().any(has_it)).await;
    }
}

//! Tests requests to a member that misses some of them.

use base::{NodeId, Role};
use futures_util::{StreamExt as _, stream};
use mesh::{ConnectionPurpose, MeshEndpoint, NodeCredentials, pki};
use wire::control::NodeAddr;

use super::*;

#[tokio::test]
async fn a_member_that_the_first_order_never_reached_hears_the_next() {
    let members = MemberPair::new();
    let network = members.network();
    let heard = members.ignore_requests(1);
    let request = TransferLeaderRequest::new(Vote::new(3, 1), 2, None);
    let mut peer = network.peer(2, &MemberAddr(members.second.clone()), StreamClass::Log);
    let agreed = peer.transfer_leader(request.clone(), RPCOption::new(Duration::from_secs(1))).await;
    assert!(matches!(agreed, Ok(Ok(()))), "{agreed:?}");
    let (orders, last) = heard.await.unwrap();
    assert_eq!((orders, last), (2, format!("{request:?}")));
}

#[tokio::test]
async fn an_unanswered_heartbeat_ends_at_its_own_timeout() {
    let members = MemberPair::new();
    let peer = members.network().peer(2, &MemberAddr(members.second.clone()), StreamClass::Heartbeat);
    let vote = Vote::new_committed(3, 1);
    let heartbeat =
        AppendEntriesRequest { vote, prev_log_id: None, entries: Vec::new(), leader_commit: None };
    let mut replies = appends::stream(&peer, APPEND_TIMEOUT, stream::iter([heartbeat]));
    let (reply, _silent) = tokio::join!(replies.next(), members.listening.accept());
    let Some(Err(RPCError::Timeout(timeout))) = reply else { panic!("{reply:?}") };
    assert_eq!(timeout.timeout, HEARTBEAT_TIMEOUT);
}

/// Two members, the second played by the test.
struct MemberPair {
    host: Host,
    first: MeshEndpoint,
    listening: MeshEndpoint,
    second: NodeAddr,
}

impl MemberPair {
    fn new() -> Self {
        let host = Host::real();
        let day = Duration::from_secs(24 * 3_600);
        let authority = pki::create_authority(&host, &"test".parse().unwrap(), day).unwrap();
        let endpoint = |node: &str| {
            let who = format!("portolan://test/central/eu/{node}").parse().unwrap();
            let issued = pki::issue(&host, &authority, &who, day).unwrap();
            let credentials =
                NodeCredentials::from_pem(&host, &issued.certificate, &issued.key, &authority.certificate);
            MeshEndpoint::bind(&host, "127.0.0.1:0".parse().unwrap(), credentials.unwrap()).unwrap()
        };
        let first = endpoint("c1");
        let listening = endpoint("c2");
        let second = NodeAddr {
            name: "c2".parse().unwrap(),
            role: Role::Central,
            region: "eu".parse().unwrap(),
            mesh: listening.local_addr().unwrap(),
        };
        Self { host, first, listening, second }
    }

    fn network(&self) -> MeshRaftNetwork {
        let links = PeerLinks::for_purpose(self.first.clone(), ConnectionPurpose::Consensus);
        MeshRaftNetwork::new(self.host.clone(), NodeId(1), links, Arc::default())
    }

    /// Makes the second member ignore the first `lost` transfer requests. Yields how many it had received when it
    /// accepted one, and that request.
    fn ignore_requests(&self, lost: usize) -> runtime::Task<(usize, String)> {
        let listening = self.listening.clone();
        self.host.spawn("member", async move {
            let connection = listening.accept().await.unwrap();
            let mut unanswered = Vec::new();
            loop {
                let (_opening, mut sender, mut receiver) = connection.accept_stream().await.unwrap();
                let asked: RaftEnvelope = receiver.expect(FrameKind::RPC_REQUEST).await.unwrap();
                let RaftRequest::Transfer(request) = asked.request else { panic!("{asked:?}") };
                if unanswered.len() < lost {
                    unanswered.push((sender, receiver));
                    continue;
                }
                let agreed: RaftResponse<TransferLeaderResponse<Types>> = Ok(Ok(()));
                respond(&mut sender, &agreed).await;
                sender.stopped().await;
                return (unanswered.len() + 1, format!("{request:?}"));
            }
        })
    }
}

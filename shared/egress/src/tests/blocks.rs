//! The limits of a node that receives a body in blocks. The simulator tests whole conversations over distant links.

use ::mesh::{FrameReceiver, FrameSender, MeshConnection};
use wire::blocks::BlocksAck;
use wire::call::CallFailure;
use wire::control::StreamPurpose;
use wire::frame::FrameKind;

use super::mesh::reached;
use super::*;
use crate::MemoryBudget;

async fn announce(connection: &MeshConnection, len: usize) -> (FrameSender, FrameReceiver) {
    let (mut sender, receiver) = connection.open(StreamPurpose::Call).await.unwrap();
    sender.send(FrameKind::CALL_HEAD, &call(false)).await.unwrap();
    sender.send(FrameKind::BLOCKS, &len).await.unwrap();
    (sender, receiver)
}

#[tokio::test]
async fn a_body_counts_at_its_full_length_and_reaches_no_upstream_while_a_block_is_missing() {
    let host = Host::real();
    let bodies = MemoryBudget::new(1 << 20);
    let serving = Egress::new(&host, EgressOptions { bodies: bodies.clone(), ..options() });
    let connection = reached(&host, &serving).await;
    for (len, code) in [(usize::MAX, Code::BodyTooLarge), (2 << 20, Code::ModelOverloaded)] {
        let (_sender, mut receiver) = announce(&connection, len).await;
        assert_eq!(receiver.expect::<CallFailure>(FrameKind::FAILURE).await.unwrap().code, code);
    }

    let body = [Bytes::from(vec![b' '; 100_000])];
    let scope = delta::ChunkScope::new(&call(false).tenant.into(), &call(false).key);
    let mut block = delta::BodyEncoder::new(&body, Some(scope)).block_at(0).unwrap();
    block.refer_to(|_id| true);
    let (mut sender, mut receiver) = announce(&connection, 100_000).await;
    sender.send_frame(FrameKind::BLOCK, block.encode()).await.unwrap();
    sender.end(FrameKind::MESSAGE_END).await.unwrap();
    let ack: BlocksAck = receiver.expect(FrameKind::BLOCKS_ACK).await.unwrap();
    assert_eq!((ack, bodies.used()), (BlocksAck { resend: vec![0], horizon: None }, 100_000));

    drop(sender);
    let tail: CallTail = receiver.expect(FrameKind::TAIL).await.unwrap();
    assert_eq!((tail.outcome, tail.reached_upstream, bodies.used()), (Outcome::CallerGone, false, 0));
}

//! Flow control between endpoints on a distant link, in virtual time: stalled readers, loss, and earlier releases.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use runtime::Host;
use wire::frame::FrameKind;

use super::emulated_link::{Link, seeded_host};
use super::{Ends, LOOPBACK, Mesh, connect, stream};
use crate::flow::{ADVANCE_BUDGET, BASE_WINDOW};
use crate::{ConnectionPurpose, FrameReceiver, FrameSender, MeshConnection, MeshEndpoint, MeshError};

const ROUND_TRIP: Duration = Duration::from_millis(225);
const DISTANT: Link = Link {
    mbit_per_second: 1_000,
    round_trip: ROUND_TRIP,
    queue: ROUND_TRIP,
    loss: 0.0,
    jitter: Duration::ZERO,
};

#[tokio::test(start_paused = true)]
async fn a_first_megabyte_crosses_in_one_flight_in_either_direction() {
    let pair = Pair::connect(DISTANT).await;
    let ((mut request, mut response), (mut back, mut there)) = pair.stream().await;
    assert!(pair.transfer(&mut request, &mut there, 1_000_000).await < 1.4);
    assert!(pair.transfer(&mut back, &mut response, 1_000_000).await < 1.4);
}

#[tokio::test(start_paused = true)]
async fn bursts_become_faster_and_stay_so_while_the_connection_is_idle() {
    let pair = Pair::connect(DISTANT).await;
    let mut round_trips = Vec::new();
    for _request in 0..4 {
        round_trips.push(pair.request(1_000_000).await);
        pair.host.sleep(Duration::from_secs(60)).await;
    }
    assert!(round_trips[3] < 0.8, "{round_trips:?}");
}

#[tokio::test(start_paused = true)]
async fn stalled_readers_hold_bounded_memory_and_other_streams_still_grow_their_windows() {
    const STALLED: u64 = 40;
    let pair = Pair::connect(DISTANT).await;
    let (unread, stalled) = pair.stall(STALLED).await;
    assert!((STALLED * BASE_WINDOW..=STALLED * BASE_WINDOW + ADVANCE_BUDGET).contains(&unread), "{unread}");
    let round_trips = pair.request(4_000_000).await;
    assert!(round_trips < 4.0, "{round_trips}, where the base window takes 16");

    drop(stalled);
    pair.host.sleep(ROUND_TRIP).await;
    assert!(pair.request(2_000_000).await < 1.0, "the advances were not released");
}

#[tokio::test(start_paused = true)]
async fn a_stalled_reader_holds_the_base_window_on_a_near_link() {
    let near = Link { round_trip: Duration::from_millis(1), ..DISTANT };
    let pair = Pair::connect(near).await;
    let (unread, _stalled) = pair.stall(1).await;
    assert!((BASE_WINDOW / 2..=BASE_WINDOW).contains(&unread), "{unread} bytes");
    pair.request(600_000).await;
}

#[tokio::test(start_paused = true)]
async fn the_advance_of_a_finished_stream_counts_until_it_is_read_or_expires() {
    for is_read in [true, false] {
        let pair = Pair::connect(DISTANT).await;
        let mut unread = Vec::new();
        for _stream in 0..5 {
            let ((mut sender, _), (_, receiver)) = pair.stream().await;
            sender.send_data(vec![0; 1_900_000].into()).await.unwrap();
            sender.finish().unwrap();
            sender.stopped().await;
            unread.push(receiver);
        }
        assert!(pair.request(1_000_000).await > 1.5);
        for mut receiver in unread {
            while is_read && receiver.recv().await.unwrap().is_some() {}
        }
        pair.host.sleep(Duration::from_secs(if is_read { 1 } else { 121 })).await;
        assert!(pair.request(1_000_000).await < 1.0, "read: {is_read}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_stream_returns_to_the_base_window_after_a_body() {
    let pair = Pair::connect(DISTANT).await;
    let ((mut sender, _), (_, mut receiver)) = pair.stream().await;
    pair.transfer(&mut sender, &mut receiver, 2_500_000).await;
    pair.host.sleep(ROUND_TRIP).await;
    let sending = sender.send_data(vec![0; 300_000].into());
    assert!(pair.host.timeout(10 * ROUND_TRIP, sending).await.is_err());
}

#[tokio::test(start_paused = true)]
async fn a_sender_that_waits_for_a_grant_learns_that_the_stream_or_connection_has_ended() {
    let pair = Pair::connect(DISTANT).await;
    for closes in [false, true] {
        let ((mut sender, _), (_, mut receiver)) = pair.stream().await;
        let (sent, ()) = tokio::join!(sender.send_data(vec![0; 3_000_000].into()), async {
            if closes { pair.far.close("stopping") } else { receiver.stop() }
        });
        assert!(
            matches!((closes, &sent), (false, Err(MeshError::Stopped)) | (true, Err(MeshError::Closed(_)))),
            "{sent:?}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_large_body_arrives_intact_after_thousands_of_lost_packets() {
    let shallow = Link { mbit_per_second: 150, queue: Duration::from_millis(1), loss: 0.01, ..DISTANT };
    Pair::connect(shallow).await.request(16_000_000).await;
}

#[tokio::test(start_paused = true)]
async fn a_connection_closes_when_its_handles_are_dropped() {
    let pair = Pair::connect(DISTANT).await;
    pair.request(100_000).await;
    drop(pair.near);
    assert!(pair.host.timeout(ROUND_TRIP, pair.far.closed()).await.is_ok());
}

/// The two ends of a connection. The near one dialled.
struct Pair {
    host: Host,
    near: MeshConnection,
    far: MeshConnection,
    _endpoints: [MeshEndpoint; 2],
}

impl Pair {
    async fn connect(link: Link) -> Self {
        let mesh = Mesh::on(seeded_host(1), "demo");
        let [up, down] = link.sockets(&mesh.host);
        let endpoints = [(up, "edge/eu/e1"), (down, "central/us/c1")].map(|(socket, node)| {
            MeshEndpoint::bind(&socket.into_host(), LOOPBACK, mesh.credentials(node)).unwrap()
        });
        let (near, far) = connect(&endpoints[0], &endpoints[1], ConnectionPurpose::Calls).await;
        Self { host: mesh.host, near, far, _endpoints: endpoints }
    }

    async fn stream(&self) -> (Ends, Ends) {
        stream(&self.near, &self.far).await
    }

    /// [`Self::transfer`] on a new stream.
    async fn request(&self, size: usize) -> f64 {
        let ((mut sender, _), (_, mut receiver)) = self.stream().await;
        self.transfer(&mut sender, &mut receiver, size).await
    }

    /// Sends a body, checks its bytes, and returns the round trips until its arrival, which are at least 0.5.
    async fn transfer(&self, sender: &mut FrameSender, receiver: &mut FrameReceiver, size: usize) -> f64 {
        let body = Bytes::from(Vec::from_iter(0..251_u8).repeat(size / 251));
        let start = self.host.now();
        let mut arrived = Vec::new();
        let sending = async {
            sender.send_data(body.clone()).await.unwrap();
            sender.end(FrameKind::MESSAGE_END).await.unwrap();
        };
        let receiving = async {
            while let Some(frame) =
                receiver.recv().await.unwrap().filter(|frame| frame.kind == FrameKind::DATA)
            {
                arrived.extend_from_slice(&frame.payload);
            }
        };
        self.host.timeout(100 * ROUND_TRIP, async { tokio::join!(sending, receiving) }).await.unwrap();
        assert!(arrived == body, "{} bytes arrived", arrived.len());
        self.host.now().since(start).div_duration_f64(ROUND_TRIP)
    }

    /// Floods streams that are not read. Returns the bytes that were accepted, and the receivers.
    async fn stall(&self, streams: u64) -> (u64, Vec<FrameReceiver>) {
        static PART: [u8; 16_384] = [0; 16_384];
        let accepted = Arc::new(AtomicU64::new(0));
        let mut receivers = Vec::new();
        for _stream in 0..streams {
            let ((mut sender, _), (_, receiver)) = self.stream().await;
            let accepted = Arc::clone(&accepted);
            receivers.push(receiver);
            drop(self.host.spawn("flood", async move {
                while sender.send_data(Bytes::from_static(&PART)).await.is_ok() {
                    accepted.fetch_add(PART.len() as u64, Ordering::Relaxed);
                }
            }));
        }
        self.host.sleep(10 * ROUND_TRIP).await;
        (accepted.load(Ordering::Relaxed), receivers)
    }
}

//! The datagrams that edges send to central.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use tracing::span;
use wire::regions::LoadDatagram;

use crate::world::TestMesh;

#[tokio::test]
async fn load_reports_do_not_stay_in_the_receive_queue() {
    let dropped = Arc::new(DroppedDatagrams::default());
    // With a single subscriber, tracing would cache the interest of another test's thread.
    let _second = tracing::Dispatch::new(DroppedDatagrams::default());
    let _listening = tracing::subscriber::set_default(Arc::clone(&dropped));
    let world = TestMesh::start().await;
    let (_endpoint, connection) = world.connect("edge/eu/e1").await;
    let report = LoadDatagram {
        sequence: 1,
        receives_nothing: false,
        signals: Vec::new(),
        prefixes: Default::default(),
    };
    // The queue has room for about 1,800.
    for _batch in 0..40 {
        (0..100).for_each(|_| connection.send_datagram(&report));
        connection.ping().await.unwrap();
    }
    assert_eq!(dropped.0.load(Ordering::Relaxed), 0);
}

/// Counts the datagrams that quinn drops from a full receive queue. Each is a debug event of that module.
#[derive(Default)]
struct DroppedDatagrams(AtomicUsize);

impl tracing::Subscriber for DroppedDatagrams {
    fn enabled(&self, metadata: &tracing::Metadata<'_>) -> bool {
        *metadata.level() == tracing::Level::DEBUG
            && metadata.target() == "quinn_proto::connection::datagrams"
    }

    fn event(&self, _event: &tracing::Event<'_>) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }

    fn new_span(&self, _span: &span::Attributes<'_>) -> span::Id {
        span::Id::from_u64(1)
    }

    fn record(&self, _span: &span::Id, _values: &span::Record<'_>) {}

    fn record_follows_from(&self, _span: &span::Id, _follows: &span::Id) {}

    fn enter(&self, _span: &span::Id) {}

    fn exit(&self, _span: &span::Id) {}
}

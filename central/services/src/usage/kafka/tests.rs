//! Tests the export against a mock broker that refuses writes and loses responses.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use bytes::{Buf as _, BufMut as _, Bytes};
use kafka_protocol::records::RecordBatchDecoder;
use runtime::{AbortOnDrop, ByteStream, Host, Lock};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::super::tests::{LOOPBACK, SingleNode, bill, edge};
use super::*;

const PARTITIONS: i32 = 3;
const NOT_LEADER: i16 = 6;
const MESSAGE_TOO_LARGE: i16 = 10;
const NOT_ENOUGH_REPLICAS: i16 = 19;
const AUTHENTICATION_FAILED: i16 = 58;

/// The fault of one produce request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    /// Nothing is stored, and each partition reports an error.
    Refused,
    /// One partition reports an error, and the others store their records.
    OneRefused,
    /// Nothing is stored, and the response lists no partition.
    Omitted,
    /// Everything is stored, and the connection closes.
    ResponseLost,
}

/// A broker that leads every partition. It reads and writes the protocol without the product's code.
#[derive(Default)]
struct Broker {
    port: u16,
    faults: VecDeque<Fault>,
    /// The partition, key and value of each stored record.
    records: Vec<(i32, Bytes, Bytes)>,
    largest_batch: usize,
    /// The topic's `max.message.bytes`.
    batch_limit: Option<usize>,
    throttle_ms: i32,
    /// Whether the newest version of Produce is 6, as in Kafka 2.0.
    is_old: bool,
}

fn string(request: &mut Bytes) -> Bytes {
    let length = usize::try_from(request.get_i16()).unwrap_or_default();
    request.split_to(length)
}

fn metadata(port: u16) -> Vec<u8> {
    let mut response = b"\0\0\0\0\0\0\0\x01\0\0\0\x07\0\x09127.0.0.1".to_vec();
    response.put_i32(port.into());
    // No rack, no cluster id, the controller, and one topic without an error.
    response.put_slice(b"\xff\xff\xff\xff\0\0\0\x07\0\0\0\x01\0\0\0\x01t\0");
    response.put_i32(PARTITIONS);
    for index in (0..PARTITIONS).rev() {
        response.put_i16(0);
        [index, 7, 1, 7, 1, 7].into_iter().for_each(|number| response.put_i32(number));
    }
    response
}

impl Broker {
    fn respond(&mut self, mut request: Bytes) -> Option<Vec<u8>> {
        let api = (request.get_i16(), request.get_i16());
        let mut response = request.split_to(4).to_vec();
        assert_eq!(string(&mut request), "portolan");
        match api {
            (18, 0) => {
                let newest_produce = if self.is_old { 6 } else { 12 };
                // No error, a 32-bit count of two, and the key and the range of versions of each API.
                for number in [0, 0, 2, 0, 3, newest_produce, 3, 0, 13] {
                    response.put_i16(number);
                }
            }
            (17, 1) => response.put_slice(&[0; 6]),
            (36, 0) => {
                response.put_i16(if request.ends_with(b"\0ann\0right") { 0 } else { AUTHENTICATION_FAILED });
                response.put_slice(&[0; 6]);
            }
            (3, 4) => response.extend(metadata(self.port)),
            (0, 7) => response.extend(self.produce(request)?),
            other => panic!("unexpected request {other:?}"),
        }
        Some(response)
    }

    fn produce(&mut self, mut request: Bytes) -> Option<Vec<u8>> {
        let _transaction = string(&mut request);
        let acks = request.get_i16();
        let _timeout = request.get_i32();
        assert_eq!((acks, request.get_i32(), string(&mut request)), (-1, 1, Bytes::from("t")));
        let fault = self.faults.pop_front();
        let mut response = b"\0\0\0\x01\0\x01t".to_vec();
        let count = if fault == Some(Fault::Omitted) { 0 } else { request.get_i32() };
        response.put_i32(count);
        for _partition in 0..count {
            let index = request.get_i32();
            let size = usize::try_from(request.get_i32()).unwrap();
            self.largest_batch = self.largest_batch.max(size);
            let mut batch = request.split_to(size);
            let records = RecordBatchDecoder::decode(&mut batch).unwrap().records;
            assert!(batch.is_empty(), "a broker accepts one batch for each partition");
            assert_eq!((records[0].offset, records[0].sequence), (0, -1));
            let error = match fault {
                Some(Fault::Refused) => NOT_LEADER,
                Some(Fault::OneRefused) if index == 1 => NOT_ENOUGH_REPLICAS,
                _other if self.batch_limit.is_some_and(|limit| size > limit) => MESSAGE_TOO_LARGE,
                _other => 0,
            };
            if error == 0 {
                let stored =
                    records.into_iter().map(|record| (index, record.key.unwrap(), record.value.unwrap()));
                self.records.extend(stored);
            }
            response.put_i32(index);
            response.put_i16(error);
            response.put_slice(&[0; 24]);
        }
        response.put_i32(self.throttle_ms);
        (fault != Some(Fault::ResponseLost)).then_some(response)
    }
}

async fn serve(broker: Arc<Lock<Broker>>, mut stream: ByteStream) -> Option<()> {
    loop {
        let mut request = vec![0; stream.read_u32().await.ok()? as usize];
        stream.read_exact(&mut request).await.ok()?;
        let response = broker.lock().respond(request.into())?;
        stream.write_u32(u32::try_from(response.len()).ok()?).await.ok()?;
        stream.write_all(&response).await.ok()?;
    }
}

async fn start_broker(host: &Host) -> (Arc<Lock<Broker>>, KafkaConfig, AbortOnDrop<()>) {
    let listener = host.listen(LOOPBACK).await.unwrap();
    let at = listener.local_addr().unwrap();
    let broker = Arc::new(Lock::new(Broker { port: at.port(), ..Broker::default() }));
    let shared = Arc::clone(&broker);
    let spawner = host.clone();
    let accepting = host.spawn("broker", async move {
        while let Ok((stream, _peer)) = listener.accept().await {
            drop(spawner.spawn("connection", serve(Arc::clone(&shared), stream)));
        }
    });
    let config = KafkaConfig {
        brokers: vec![at.into()],
        topic: "t".to_owned(),
        tls: false,
        authorities: None,
        login: None,
        keep_longer: Duration::ZERO,
    };
    (broker, config, accepting.abort_on_drop())
}

#[tokio::test]
async fn every_receipt_arrives_under_one_id_despite_failures_and_new_leaders() {
    let node = SingleNode::new();
    let (consensus, usage, _writing) = node.start().await;
    let (broker, config, _accepting) = start_broker(&node.host).await;
    bill(consensus.clone(), edge(), 10, 200).await;
    usage.flush(None).await.unwrap();
    broker.lock().faults = [Fault::Refused, Fault::ResponseLost, Fault::Omitted].into();
    let status = tokio::sync::watch::Sender::default();
    let exporter = Exporter { host: node.host.clone(), consensus: consensus.clone(), usage, status };
    let leader = || KafkaSink { producer: KafkaProducer::new(&node.host, config.clone(), None), sent: 0 };
    for expected in ["Kafka refused the receipts: NotLeaderOrFollower", "broke", "not valid"] {
        let error = leader().step(&exporter).await.unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
        assert_eq!(consensus.read(|state| state.events().kafka_position), 0);
    }
    leader().step(&exporter).await.unwrap();
    let sent = broker.lock().records.len();
    leader().step(&exporter).await.unwrap();

    let broker = broker.lock();
    assert!(sent > 2_000 && broker.records.len() == sent, "{sent}");
    assert!(broker.largest_batch < 1_000_000);
    let distinct: BTreeSet<_> = broker.records.iter().collect();
    let mut per_partition = BTreeMap::<i32, u64>::new();
    let mut costs = BTreeSet::new();
    for (partition, key, value) in &distinct {
        let exported: ExportedReceipt = serde_json::from_slice(value).unwrap();
        assert_eq!(*key, exported.id);
        costs.insert(exported.receipt.cost.0);
        *per_partition.entry(*partition).or_default() += 1;
    }
    assert_eq!(
        (distinct.len(), costs, exporter.status.borrow().exported),
        (2_000, (0..2_000).collect(), 2_000)
    );
    assert!(
        per_partition.len() == 3 && per_partition.values().all(|count| *count > 500),
        "{per_partition:?}"
    );
}

#[tokio::test]
async fn the_password_is_read_for_each_connection_and_is_in_no_error() {
    let host = Host::real();
    let dir = tempfile::tempdir().unwrap();
    let (broker, config, _accepting) = start_broker(&host).await;
    let file = dir.path().join("password");
    let login = KafkaLogin {
        mechanism: SaslMechanism::Plain,
        user: "ann".to_owned(),
        password: SecretSource::File(file.clone()),
    };
    let mut producer = KafkaProducer::new(&host, KafkaConfig { login: Some(login), ..config }, None);
    let messages = [KafkaMessage { key: "k".into(), value: "v".into() }];
    runtime::write_atomic(host.disk().as_ref(), &file, "wrong\n".into()).await.unwrap();
    let error = producer.send(&messages).await.unwrap_err().to_string();
    assert_eq!(error, "Kafka refused the user and password: SaslAuthenticationFailed");
    runtime::write_atomic(host.disk().as_ref(), &file, "right\n".into()).await.unwrap();
    producer.send(&messages).await.unwrap();
    assert_eq!(broker.lock().records.len(), 1);
}

/// Messages with distinct keys and values of 100 bytes.
fn messages(count: u32) -> Vec<KafkaMessage> {
    (0..count)
        .map(|number| KafkaMessage { key: number.to_string().into(), value: vec![0_u8; 100].into() })
        .collect()
}

#[tokio::test]
async fn only_a_refused_partition_is_sent_again_even_as_the_batch_grows() {
    let host = Host::real();
    let (broker, config, _accepting) = start_broker(&host).await;
    let mut producer = KafkaProducer::new(&host, config, None);
    broker.lock().faults = [Fault::OneRefused; 3].into();
    for count in [30, 30, 60] {
        producer.send(&messages(count)).await.unwrap_err();
        assert!(!broker.lock().records.is_empty());
    }
    producer.send(&messages(90)).await.unwrap();
    let keys: BTreeSet<Bytes> = broker.lock().records.iter().map(|record| record.1.clone()).collect();
    assert_eq!((keys.len(), broker.lock().records.len()), (90, 90));
}

#[tokio::test]
async fn requests_shrink_to_the_limit_of_the_topic() {
    let host = Host::real();
    let (broker, config, _accepting) = start_broker(&host).await;
    let mut producer = KafkaProducer::new(&host, config, None);
    broker.lock().batch_limit = Some(2_000);
    producer.send(&messages(500)).await.unwrap();
    let keys: BTreeSet<Bytes> = broker.lock().records.iter().map(|record| record.1.clone()).collect();
    assert_eq!((keys.len(), broker.lock().records.len()), (500, 500));
    broker.lock().batch_limit = Some(100);
    let error = producer.send(&messages(9)).await.unwrap_err().to_string();
    assert_eq!(error, "Kafka refused the receipts: MessageTooLarge; raise the topic's max.message.bytes");
}

#[tokio::test]
async fn a_moved_partition_or_a_closed_connection_is_retried_once_without_an_error() {
    let host = Host::real();
    let (broker, config, _accepting) = start_broker(&host).await;
    let mut producer = KafkaProducer::new(&host, config, None);
    producer.send(&messages(1)).await.unwrap();
    for fault in [Fault::Refused, Fault::ResponseLost] {
        broker.lock().faults = [fault].into();
        producer.send(&messages(1)).await.unwrap();
    }
    broker.lock().faults = [Fault::Refused; 2].into();
    producer.send(&messages(1)).await.unwrap_err();
    assert_eq!(broker.lock().records.len(), 4, "the lost response left a duplicate");
}

#[tokio::test]
async fn another_broker_is_asked_after_one_gave_old_metadata() {
    let host = Host::real();
    let (isolated, mut config, _first) = start_broker(&host).await;
    let (current, other, _second) = start_broker(&host).await;
    config.brokers.extend(other.brokers);
    isolated.lock().faults = [Fault::Refused; 9].into();
    let mut producer = KafkaProducer::new(&host, config, None);
    producer.send(&messages(1)).await.unwrap_err();
    producer.send(&messages(1)).await.unwrap();
    assert_eq!(current.lock().records.len(), 1);
}

#[tokio::test]
async fn the_next_request_waits_for_the_pause_of_a_quota() {
    let host = Host::real();
    let (broker, config, _accepting) = start_broker(&host).await;
    broker.lock().throttle_ms = 300;
    let mut producer = KafkaProducer::new(&host, config, None);
    let start = host.now();
    for _request in 0..2 {
        producer.send(&messages(1)).await.unwrap();
    }
    assert!(host.now().since(start) >= Duration::from_millis(300));
}

#[tokio::test]
async fn a_broker_without_the_needed_versions_is_named() {
    let host = Host::real();
    let (broker, config, _accepting) = start_broker(&host).await;
    broker.lock().is_old = true;
    let expected = format!("{} lacks Produce 7 or Metadata 4", config.brokers[0]);
    let error = KafkaProducer::new(&host, config, None).send(&messages(1)).await.unwrap_err().to_string();
    assert!(error.starts_with(&expected), "{error}");
}

#[test]
fn a_mutated_response_is_refused_or_no_larger_than_its_bytes() {
    let sample = metadata(9_092);
    assert_eq!(responses::metadata(sample.clone().into()).unwrap().len(), 3);
    fuzzing::check(&[sample.as_slice()], |bytes| {
        let response = || Bytes::copy_from_slice(bytes);
        assert!(
            responses::metadata(response())
                .ok()
                .is_none_or(|leaders| (1..bytes.len()).contains(&leaders.len()))
        );
        assert!(responses::api_versions(response()).is_err() || bytes.len() >= 6);
        assert!(
            responses::produce(response()).ok().is_none_or(|(stored, _throttle)| stored.len() < bytes.len())
        );
        assert!(
            responses::sasl_authenticate(response()).ok().is_none_or(|message| message.len() < bytes.len())
        );
    });
}

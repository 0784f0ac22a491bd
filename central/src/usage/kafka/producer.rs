//! Sends messages to the leaders of a topic's partitions, and waits until all in-sync replicas have them.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::time::Duration;

use base::Mono;
use bytes::{Bytes, BytesMut};
use egress::UpstreamTls;
use kafka_protocol::indexmap::IndexMap;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{ApiKey, MetadataRequest, ProduceRequest, TopicName};
use kafka_protocol::protocol::StrBytes;
use kafka_protocol::records::{
    self, Compression, Record, RecordBatchEncoder, RecordEncodeOptions, TimestampType,
};
use runtime::Host;
use settings::HostPort;

use super::KafkaConfig;
use super::connection::{BrokerConnection, KafkaError};
use super::responses::{self, METADATA_VERSION, PRODUCE_VERSION};

/// How long metadata and connections are used. Brokers close a connection that is idle for ten minutes.
const SESSION_LIFETIME: Duration = Duration::from_secs(180);
/// A request ends with the message that takes it past this size in bytes, half of a broker's default limit.
const REQUEST_BYTES: usize = 512 * 1024;
/// How long a broker waits for its replicas, in milliseconds.
const REPLICATION_TIMEOUT_MS: i32 = 20_000;
/// The value of `acks` that waits for all in-sync replicas.
const ALL_REPLICAS: i16 = -1;

/// A message to send. Its key selects the partition.
#[derive(Debug)]
pub(super) struct KafkaMessage {
    pub(super) key: Bytes,
    pub(super) value: Bytes,
}

/// A producer for one topic.
pub(super) struct KafkaProducer {
    host: Host,
    config: KafkaConfig,
    tls: Option<UpstreamTls>,
    session: Option<Session>,
}

/// The topic's metadata, and the connections that were opened for it.
struct Session {
    opened: Mono,
    /// The leader of each partition, by index; never empty.
    leaders: Vec<HostPort>,
    connections: BTreeMap<HostPort, BrokerConnection>,
}

/// The messages for one broker, by partition.
type PartitionedMessages<'a> = BTreeMap<i32, Vec<&'a KafkaMessage>>;

impl KafkaProducer {
    pub(super) fn new(host: &Host, config: KafkaConfig, tls: Option<UpstreamTls>) -> Self {
        Self { host: host.clone(), config, tls, session: None }
    }

    pub(super) fn disconnect(&mut self) {
        self.session = None;
    }

    /// After an error, any of the messages may have been stored, and the next call starts with new metadata.
    pub(super) async fn send(&mut self, messages: &[KafkaMessage]) -> Result<(), KafkaError> {
        let now = self.host.now();
        let mut session = match self.session.take().filter(|session| now < session.opened + SESSION_LIFETIME)
        {
            Some(session) => session,
            None => self.open_session().await?,
        };
        let mut bytes = 0;
        let ends_request = |message: &KafkaMessage| {
            bytes += message.key.len() + message.value.len();
            bytes >= REQUEST_BYTES && std::mem::take(&mut bytes) > 0
        };
        let parts: Vec<&[KafkaMessage]> = messages.split_inclusive(ends_request).collect();
        for part in parts {
            for (broker, partitions) in by_broker(&session.leaders, part) {
                let request = self.produce_request(&partitions)?;
                let connection = match session.connections.entry(broker.clone()) {
                    Entry::Occupied(open) => open.into_mut(),
                    Entry::Vacant(absent) => absent.insert(self.connect(broker).await?),
                };
                let stored = responses::produce(
                    connection.request(ApiKey::Produce, PRODUCE_VERSION, &request).await?,
                )?;
                if !partitions.keys().all(|partition| stored.contains(partition)) {
                    return Err(KafkaError::Malformed);
                }
            }
        }
        self.session = Some(session);
        Ok(())
    }

    async fn connect(&self, broker: &HostPort) -> Result<BrokerConnection, KafkaError> {
        BrokerConnection::open(&self.host, broker, self.tls.as_ref(), self.config.login.as_ref()).await
    }

    /// Asks the configured brokers in order. The error is that of the last one.
    async fn open_session(&self) -> Result<Session, KafkaError> {
        let topic = MetadataRequestTopic::default().with_name(Some(self.topic()));
        let request = MetadataRequest::default().with_topics(Some(vec![topic]));
        let mut failure = KafkaError::NoLeader;
        for broker in &self.config.brokers {
            let asking = async {
                let mut connection = self.connect(broker).await?;
                responses::metadata(connection.request(ApiKey::Metadata, METADATA_VERSION, &request).await?)
            };
            match asking.await {
                Ok(leaders) => {
                    return Ok(Session { opened: self.host.now(), leaders, connections: BTreeMap::new() });
                }
                Err(error) => failure = error,
            }
        }
        Err(failure)
    }

    fn topic(&self) -> TopicName {
        TopicName(StrBytes::from_string(self.config.topic.clone()))
    }

    fn produce_request(&self, partitions: &PartitionedMessages<'_>) -> Result<ProduceRequest, KafkaError> {
        // The time of sending, so that the topic's retention does not delete a backlog as it arrives.
        let timestamp = self.host.wall().as_millis().cast_signed();
        let mut data = Vec::new();
        for (index, messages) in partitions {
            let batch = record_batch(messages, timestamp)?;
            data.push(PartitionProduceData::default().with_index(*index).with_records(Some(batch)));
        }
        let topic = TopicProduceData::default().with_name(self.topic()).with_partition_data(data);
        let request =
            ProduceRequest::default().with_acks(ALL_REPLICAS).with_timeout_ms(REPLICATION_TIMEOUT_MS);
        Ok(request.with_topic_data(vec![topic]))
    }
}

/// A key always gets the same partition, so compaction removes its duplicates.
fn by_broker<'a>(
    leaders: &'a [HostPort],
    messages: &'a [KafkaMessage],
) -> BTreeMap<&'a HostPort, PartitionedMessages<'a>> {
    let mut brokers: BTreeMap<_, PartitionedMessages<'_>> = BTreeMap::new();
    for message in messages {
        let index = crc32c::crc32c(&message.key) as usize % leaders.len().max(1);
        if let (Some(leader), Ok(index)) = (leaders.get(index), i32::try_from(index)) {
            brokers.entry(leader).or_default().entry(index).or_default().push(message);
        }
    }
    brokers
}

fn record_batch(messages: &[&KafkaMessage], timestamp: i64) -> Result<Bytes, KafkaError> {
    let record = |(offset, message): (i32, &&KafkaMessage)| Record {
        transactional: false,
        control: false,
        delete_horizon: false,
        partition_leader_epoch: records::NO_PARTITION_LEADER_EPOCH,
        producer_id: records::NO_PRODUCER_ID,
        producer_epoch: records::NO_PRODUCER_EPOCH,
        timestamp_type: TimestampType::Creation,
        offset: offset.into(),
        // The encoder starts another batch unless sequences advance with offsets. Only the first is written.
        sequence: records::NO_SEQUENCE + offset,
        timestamp,
        key: Some(message.key.clone()),
        value: Some(message.value.clone()),
        headers: IndexMap::new(),
    };
    let all: Vec<Record> = (0..).zip(messages).map(record).collect();
    let (mut batch, options) =
        (BytesMut::new(), RecordEncodeOptions { version: 2, compression: Compression::None });
    RecordBatchEncoder::encode(&mut batch, &all, &options)
        .map_err(|error| KafkaError::Encode(error.to_string()))?;
    Ok(batch.freeze())
}

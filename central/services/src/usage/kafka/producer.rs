//! Sends messages to the leaders of a topic's partitions, and waits until all in-sync replicas have them.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use base::Mono;
use bytes::{Bytes, BytesMut};
use egress::UpstreamTls;
use kafka_protocol::ResponseError;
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
/// The initial limit for the keys and values of a request, in bytes: half of a broker's default limit for a batch.
const REQUEST_BYTES: usize = 512 * 1024;
/// The longest pause that a broker's quota can cause.
const MAX_THROTTLE: Duration = Duration::from_secs(300);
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

impl KafkaMessage {
    fn size(&self) -> usize {
        self.key.len() + self.value.len()
    }
}

/// A producer for one topic.
pub(super) struct KafkaProducer {
    host: Host,
    config: KafkaConfig,
    tls: Option<UpstreamTls>,
    session: Option<Session>,
    /// The index of the configured broker that is asked for metadata first.
    first_broker: usize,
    /// The current limit of a request. It falls when the topic refuses a batch for its size.
    request_bytes: usize,
    /// When the pause ends that a broker's quota asked for.
    throttled_until: Mono,
    /// The keys that brokers have acknowledged since the last call that succeeded.
    stored: BTreeSet<Bytes>,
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
        Self {
            host: host.clone(),
            config,
            tls,
            session: None,
            first_broker: 0,
            request_bytes: REQUEST_BYTES,
            throttled_until: Mono::ZERO,
            stored: BTreeSet::new(),
        }
    }

    pub(super) fn disconnect(&mut self) {
        self.session = None;
        self.request_bytes = REQUEST_BYTES;
    }

    /// After an error, the next call starts with new metadata, and leaves out the messages that were acknowledged.
    pub(super) async fn send(&mut self, messages: &[KafkaMessage]) -> Result<(), KafkaError> {
        // Since the last call, a partition may have moved or a broker may have closed its connection.
        let mut may_retry = self.session.is_some();
        let keys = messages.iter().map(|message| &message.key);
        self.stored = keys.filter(|key| self.stored.contains(*key)).cloned().collect();
        let mut unsent = messages;
        while !unsent.is_empty() {
            let (part, rest) = unsent.split_at(count_fitting(unsent, self.request_bytes));
            match self.send_part(part).await {
                Ok(()) => unsent = rest,
                Err(KafkaError::Refused(
                    _,
                    ResponseError::MessageTooLarge | ResponseError::RecordListTooLarge,
                )) if part.len() > 1 => {
                    self.request_bytes = part.iter().map(KafkaMessage::size).sum::<usize>() / 2;
                }
                Err(error) => {
                    // A broker that is cut off from its cluster keeps serving old metadata.
                    self.first_broker = (self.first_broker + 1) % self.config.brokers.len().max(1);
                    if !std::mem::take(&mut may_retry) {
                        return Err(error);
                    }
                }
            }
        }
        self.stored.clear();
        Ok(())
    }

    /// Sends one request to each broker that leads a partition of the messages. An error ends the session.
    async fn send_part(&mut self, messages: &[KafkaMessage]) -> Result<(), KafkaError> {
        self.host.sleep_until(self.throttled_until).await;
        let now = self.host.now();
        let mut session = match self.session.take().filter(|session| now < session.opened + SESSION_LIFETIME)
        {
            Some(session) => session,
            None => self.open_session().await?,
        };
        let mut outcome = Ok(());
        for (broker, partitions) in by_broker(&session.leaders, messages, &self.stored) {
            let sent = self.send_to(&mut session.connections, broker, &partitions).await;
            outcome = outcome.and(sent);
        }
        self.session = outcome.is_ok().then_some(session);
        outcome
    }

    /// Sends one request, and records the messages of the partitions that acknowledge it.
    async fn send_to(
        &mut self,
        connections: &mut BTreeMap<HostPort, BrokerConnection>,
        broker: &HostPort,
        partitions: &PartitionedMessages<'_>,
    ) -> Result<(), KafkaError> {
        let request = self.produce_request(partitions)?;
        let connection = match connections.entry(broker.clone()) {
            Entry::Occupied(open) => open.into_mut(),
            Entry::Vacant(absent) => absent.insert(self.connect(broker).await?),
        };
        let response = connection.request(ApiKey::Produce, PRODUCE_VERSION, &request).await?;
        let (mut results, throttle) = responses::produce(response)?;
        self.throttled_until = self.throttled_until.max(self.host.now() + throttle.min(MAX_THROTTLE));
        let mut outcome = Ok(());
        for (partition, messages) in partitions {
            match results.remove(partition) {
                Some(None) => self.stored.extend(messages.iter().map(|message| message.key.clone())),
                Some(Some(error)) => outcome = Err(KafkaError::Refused("the receipts", error)),
                None => outcome = Err(KafkaError::Malformed),
            }
        }
        outcome
    }

    async fn connect(&self, broker: &HostPort) -> Result<BrokerConnection, KafkaError> {
        BrokerConnection::open(&self.host, broker, self.tls.as_ref(), self.config.login.as_ref()).await
    }

    /// Asks each configured broker in turn. The error is that of a broker that was reached, if any was.
    async fn open_session(&mut self) -> Result<Session, KafkaError> {
        let topic = MetadataRequestTopic::default().with_name(Some(self.topic()));
        let request = MetadataRequest::default().with_topics(Some(vec![topic]));
        let mut failure = None;
        for index in (self.first_broker..self.config.brokers.len()).chain(0..self.first_broker) {
            let Some(broker) = self.config.brokers.get(index) else { continue };
            match self.leaders(broker, &request).await {
                Ok(leaders) => {
                    self.first_broker = index;
                    return Ok(Session { opened: self.host.now(), leaders, connections: BTreeMap::new() });
                }
                Err(KafkaError::Connect(..) | KafkaError::Timeout(_)) if failure.is_some() => {}
                Err(error) => failure = Some(error),
            }
        }
        Err(failure.unwrap_or(KafkaError::NoLeader))
    }

    async fn leaders(
        &self,
        broker: &HostPort,
        request: &MetadataRequest,
    ) -> Result<Vec<HostPort>, KafkaError> {
        let mut connection = self.connect(broker).await?;
        responses::metadata(connection.request(ApiKey::Metadata, METADATA_VERSION, request).await?)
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

/// The number of leading messages that fit in `limit` bytes; at least one, if there is any.
fn count_fitting(messages: &[KafkaMessage], limit: usize) -> usize {
    let mut bytes = 0;
    let beyond = messages.iter().position(|message| {
        bytes += message.size();
        bytes > limit
    });
    beyond.map_or(messages.len(), |count| count.max(1))
}

/// A key always gets the same partition, so compaction removes its duplicates.
fn by_broker<'a>(
    leaders: &'a [HostPort],
    messages: &'a [KafkaMessage],
    stored: &BTreeSet<Bytes>,
) -> BTreeMap<&'a HostPort, PartitionedMessages<'a>> {
    let mut brokers: BTreeMap<_, PartitionedMessages<'_>> = BTreeMap::new();
    for message in messages.iter().filter(|message| !stored.contains(&message.key)) {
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
    let mut batch = BytesMut::new();
    let options = RecordEncodeOptions { version: 2, compression: Compression::None };
    RecordBatchEncoder::encode(&mut batch, &all, &options)
        .map_err(|error| KafkaError::Encode(error.to_string()))?;
    Ok(batch.freeze())
}

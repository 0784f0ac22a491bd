//! Reads the responses that a producer needs.
//!
//! The decoder of `kafka_protocol` reserves memory for the length that an array claims, so a corrupt response could abort
//! the node. These readers allocate only for the bytes that have arrived.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::{Buf as _, Bytes};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::ApiKey;
use settings::HostPort;

use super::connection::KafkaError;

/// The versions that [`metadata`] and [`produce`] read.
pub(super) const METADATA_VERSION: i16 = 4;
pub(super) const PRODUCE_VERSION: i16 = 7;

/// Each partition of a produce response, with its error unless it stored its records.
pub(super) type PartitionResults = BTreeMap<i32, Option<ResponseError>>;

/// The unread part of a response.
struct ResponseReader(Bytes);

impl ResponseReader {
    fn take(&mut self, count: usize) -> Result<Bytes, KafkaError> {
        if count > self.0.len() { Err(KafkaError::Malformed) } else { Ok(self.0.split_to(count)) }
    }

    fn int16(&mut self) -> Result<i16, KafkaError> {
        Ok(self.take(2)?.get_i16())
    }

    fn int32(&mut self) -> Result<i32, KafkaError> {
        Ok(self.take(4)?.get_i32())
    }

    /// A null string reads as an empty one.
    fn string(&mut self) -> Result<Bytes, KafkaError> {
        let length = usize::try_from(self.int16()?).unwrap_or_default();
        self.take(length)
    }

    /// Each item must consume at least one byte.
    fn array<T>(&mut self, item: impl Fn(&mut Self) -> Result<T, KafkaError>) -> Result<Vec<T>, KafkaError> {
        let mut items = Vec::new();
        for _index in 0..self.int32()? {
            items.push(item(self)?);
        }
        Ok(items)
    }

    /// Reads an error code. `what` names the refused operation.
    fn success(&mut self, what: &'static str) -> Result<(), KafkaError> {
        ResponseError::try_from_code(self.int16()?)
            .map_or(Ok(()), |error| Err(KafkaError::Refused(what, error)))
    }
}

/// Whether the broker has [`PRODUCE_VERSION`] and [`METADATA_VERSION`].
pub(super) fn api_versions(response: Bytes) -> Result<bool, KafkaError> {
    let mut reader = ResponseReader(response);
    reader.success("the request for its versions")?;
    let ranges = reader.array(|api| Ok((api.int16()?, api.int16()?..=api.int16()?)))?;
    let has = |api: ApiKey, version: i16| {
        ranges.iter().any(|(key, range)| *key == api as i16 && range.contains(&version))
    };
    Ok(has(ApiKey::Produce, PRODUCE_VERSION) && has(ApiKey::Metadata, METADATA_VERSION))
}

/// The leader of each partition of the one topic that was asked for, by index. The list is not empty.
pub(super) fn metadata(response: Bytes) -> Result<Vec<HostPort>, KafkaError> {
    let mut reader = ResponseReader(response);
    let _throttle_ms = reader.int32()?;
    let brokers = reader.array(|broker| {
        let id = broker.int32()?;
        let host = broker.string()?;
        let port = broker.int32()?;
        let _rack = broker.string()?;
        let port = u16::try_from(port).map_err(|_range| KafkaError::Malformed)?;
        Ok((id, HostPort { host: String::from_utf8_lossy(&host).into_owned(), port }))
    })?;
    let brokers: BTreeMap<i32, HostPort> = brokers.into_iter().collect();
    let _cluster = reader.string()?;
    let _controller = reader.int32()?;
    let topics = reader.array(|topic| {
        topic.success("the topic")?;
        let _name = topic.string()?;
        let _is_internal = topic.take(1)?;
        topic.array(|partition| {
            // The error may concern a replica other than the leader.
            let _error = partition.int16()?;
            let index = partition.int32()?;
            let leader = partition.int32()?;
            let _replicas = partition.array(ResponseReader::int32)?;
            let _in_sync = partition.array(ResponseReader::int32)?;
            Ok((index, leader))
        })
    })?;
    let leaders: BTreeMap<i32, i32> = topics.into_iter().flatten().collect();
    let leader_of = |index: i32| brokers.get(leaders.get(&index)?).cloned();
    let all: Option<Vec<HostPort>> = (0..).take(leaders.len().max(1)).map(leader_of).collect();
    all.ok_or(KafkaError::NoLeader)
}

/// The result of each partition, and the time for which a quota makes the broker ignore the client.
pub(super) fn produce(response: Bytes) -> Result<(PartitionResults, Duration), KafkaError> {
    let mut reader = ResponseReader(response);
    let topics = reader.array(|topic| {
        let _name = topic.string()?;
        topic.array(|partition| {
            let index = partition.int32()?;
            let error = ResponseError::try_from_code(partition.int16()?);
            let _offsets_and_time = partition.take(3 * size_of::<i64>())?;
            Ok((index, error))
        })
    })?;
    let throttle_ms = u64::try_from(reader.int32()?).unwrap_or_default();
    Ok((topics.into_iter().flatten().collect(), Duration::from_millis(throttle_ms)))
}

pub(super) fn sasl_handshake(response: Bytes) -> Result<(), KafkaError> {
    ResponseReader(response).success("the SASL mechanism")
}

/// The broker's SASL message.
pub(super) fn sasl_authenticate(response: Bytes) -> Result<Bytes, KafkaError> {
    let mut reader = ResponseReader(response);
    reader.success("the user and password")?;
    let _message = reader.string()?;
    let length = usize::try_from(reader.int32()?).unwrap_or_default();
    reader.take(length)
}

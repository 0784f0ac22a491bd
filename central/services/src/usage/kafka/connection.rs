//! A connection to one broker: TCP, TLS, SASL, and one request at a time.
//!
//! Requests use fixed versions that Kafka has from 2.1 on and still has in 4. A broker closes the connection on a
//! version that it lacks, so each connection first asks for the broker's versions.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use data_encoding::HEXLOWER;
use egress::UpstreamTls;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::{
    ApiKey, ApiVersionsRequest, RequestHeader, SaslAuthenticateRequest, SaslHandshakeRequest,
};
use kafka_protocol::protocol::{Encodable, StrBytes};
use runtime::{ByteStream, Host};
use settings::HostPort;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::responses::{self, METADATA_VERSION, PRODUCE_VERSION};
use super::scram::ScramClient;
use super::{KafkaLogin, SaslMechanism};

/// Timeout of opening a connection, with TLS and SASL.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout of one request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum size of a response, in bytes. The metadata of a topic takes about 50 for each partition.
const MAX_RESPONSE_BYTES: usize = 4 * 1024 * 1024;

/// An exchange with Kafka failed. The message never contains the password.
#[derive(Debug, thiserror::Error)]
pub(in crate::usage) enum KafkaError {
    #[error("cannot connect to {0}: {1}")]
    Connect(HostPort, io::Error),
    #[error("TLS handshake with {0} failed: {1}; check `tls` and `authorities` in [usage.kafka]")]
    Tls(HostPort, io::Error),
    #[error("the connection to {0} broke: {1}; if this lasts, check `tls` and `sasl` in [usage.kafka]")]
    Broken(HostPort, io::Error),
    #[error("{0} did not respond in time")]
    Timeout(HostPort),
    #[error("a broker's response is not valid; check `brokers` and `tls` in [usage.kafka]")]
    Malformed,
    #[error(
        "{0} lacks Produce {PRODUCE_VERSION} or Metadata {METADATA_VERSION}; list brokers of Kafka 2.1 or later, not controllers"
    )]
    Versions(HostPort),
    #[error("Kafka refused {0}: {1}{advice}", advice = advice_for(.1))]
    Refused(&'static str, ResponseError),
    #[error("a partition of the topic has no leader")]
    NoLeader,
    #[error("authentication failed: {0}")]
    Login(String),
    #[error("a request cannot be encoded: {0}")]
    Encode(String),
}

/// The fix for an error that retries do not end.
const fn advice_for(error: &ResponseError) -> &'static str {
    match error {
        ResponseError::UnknownTopicOrPartition => "; if this lasts, create the topic",
        ResponseError::TopicAuthorizationFailed => "; allow the user to write to the topic",
        ResponseError::MessageTooLarge => "; raise the topic's max.message.bytes",
        ResponseError::UnsupportedSaslMechanism | ResponseError::IllegalSaslState => {
            "; check `sasl` in [usage.kafka] against the broker's listener"
        }
        _other => "",
    }
}

/// An open, authenticated connection. It is unusable after any error.
pub(super) struct BrokerConnection {
    host: Host,
    broker: HostPort,
    stream: ByteStream,
    correlation_id: i32,
}

impl BrokerConnection {
    pub(super) async fn open(
        host: &Host,
        broker: &HostPort,
        tls: Option<&UpstreamTls>,
        login: Option<&KafkaLogin>,
    ) -> Result<Self, KafkaError> {
        let opening = Box::pin(async {
            let connected = host.connect(&broker.host, broker.port).await;
            let mut stream = connected.map_err(|error| KafkaError::Connect(broker.clone(), error))?;
            if let Some(tls) = tls {
                let secured = tls.handshake_without_alpn(stream, &broker.host).await;
                stream = secured.map_err(|error| KafkaError::Tls(broker.clone(), error))?;
            }
            let mut connection =
                Self { host: host.clone(), broker: broker.clone(), stream, correlation_id: 0 };
            let versions = connection.request(ApiKey::ApiVersions, 0, &ApiVersionsRequest::default()).await?;
            if !responses::api_versions(versions)? {
                return Err(KafkaError::Versions(broker.clone()));
            }
            if let Some(login) = login {
                connection.log_in(login).await?;
            }
            Ok::<Self, KafkaError>(connection)
        });
        host.timeout(CONNECT_TIMEOUT, opening).await.map_err(|_late| KafkaError::Timeout(broker.clone()))?
    }

    async fn log_in(&mut self, login: &KafkaLogin) -> Result<(), KafkaError> {
        let KafkaLogin { mechanism, user, password } = login;
        let password = password.read(&self.host).await.map_err(KafkaError::Login)?;
        let password = password.as_bytes();
        let handshake =
            SaslHandshakeRequest::default().with_mechanism(StrBytes::from_static_str(mechanism.as_str()));
        responses::sasl_handshake(self.request(ApiKey::SaslHandshake, 1, &handshake).await?)?;
        if *mechanism == SaslMechanism::Plain {
            return self
                .authenticate([b"\0".as_slice(), user.as_bytes(), b"\0", password].concat())
                .await
                .map(drop);
        }
        let mut nonce = [0; 24];
        self.host.fill_random(&mut nonce);
        let scram = ScramClient::new(*mechanism, user, &HEXLOWER.encode(&nonce));
        let challenge = self.authenticate(scram.first_message().into_bytes()).await?;
        let password = password.to_vec();
        let derived = self.host.compute(move || scram.final_message(&challenge, &password)).await;
        let invalid = || KafkaError::Login("the broker's SCRAM challenge is not valid".to_owned());
        let (proof, expected) = derived.ok().flatten().ok_or_else(invalid)?;
        let verifier = self.authenticate(proof.into_bytes()).await?;
        if verifier.split(|byte| *byte == b',').next() != Some(expected.as_bytes()) {
            return Err(KafkaError::Login("the broker did not prove that it knows the password".to_owned()));
        }
        Ok(())
    }

    async fn authenticate(&mut self, message: Vec<u8>) -> Result<Bytes, KafkaError> {
        let request = SaslAuthenticateRequest::default().with_auth_bytes(message.into());
        responses::sasl_authenticate(self.request(ApiKey::SaslAuthenticate, 0, &request).await?)
    }

    /// Returns the response without its header. `version` must not be a flexible one, whose headers differ.
    pub(super) async fn request(
        &mut self,
        api: ApiKey,
        version: i16,
        body: &(impl Encodable + Sync),
    ) -> Result<Bytes, KafkaError> {
        self.correlation_id = self.correlation_id.wrapping_add(1);
        let header = RequestHeader::default()
            .with_request_api_key(api as i16)
            .with_request_api_version(version)
            .with_correlation_id(self.correlation_id)
            .with_client_id(Some(StrBytes::from_static_str("portolan")));
        let mut request = Vec::new();
        let encoded = header.encode(&mut request, 1).and_then(|()| body.encode(&mut request, version));
        encoded.map_err(|error| KafkaError::Encode(error.to_string()))?;
        let size = u32::try_from(request.len()).map_err(|error| KafkaError::Encode(error.to_string()))?;
        let frame = [size.to_be_bytes().as_slice(), request.as_slice()].concat();

        let exchanged = self.host.timeout(REQUEST_TIMEOUT, exchange(&mut self.stream, &frame)).await;
        let response = exchanged.map_err(|_late| KafkaError::Timeout(self.broker.clone()))?;
        let response = response.map_err(|error| KafkaError::Broken(self.broker.clone(), error))?;
        let matching = response.filter(|response| response.starts_with(&self.correlation_id.to_be_bytes()));
        matching.map(|response| response.slice(size_of::<i32>()..)).ok_or(KafkaError::Malformed)
    }
}

/// `None` if the response is too large.
async fn exchange(stream: &mut ByteStream, frame: &[u8]) -> io::Result<Option<Bytes>> {
    stream.write_all(frame).await?;
    stream.flush().await?;
    let size = usize::try_from(stream.read_u32().await?).unwrap_or(usize::MAX);
    if size > MAX_RESPONSE_BYTES {
        return Ok(None);
    }
    let mut response = vec![0; size];
    stream.read_exact(&mut response).await?;
    Ok(Some(response.into()))
}

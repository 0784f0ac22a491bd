//! A server's announcement: its limits, and its comparison with the model that the operator configured.

use std::collections::BTreeMap;
use std::num::NonZeroU32;
use std::sync::Arc;

use base::{Code, ModelName, Name, RegionName, WallMs};
use edge_front::rejection::Rejection;
use serde::Deserialize;
use wire::catalog::policy::ReplicaPolicy;
use wire::catalog::policy::registration::{RegistrationToken, ReplicaRegistration};
use wire::catalog::schema::{Datatype, TensorSpec};
use wire::catalog::{Model, Operation, Replica, Transport};
use wire::registration::ServerCredential;

const MAX_URL_BYTES: usize = 512;
/// Maximum length of the version and of each resource's value.
const MAX_TEXT_BYTES: usize = 128;
const MAX_RESOURCES: usize = 16;
const MAX_CREDENTIAL_BYTES: usize = 4_096;

/// The body of a registration.
#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "an object with `name` and `url`")]
pub(super) struct Announcement {
    name: Name,
    url: String,
    /// If given, it must be the token's model.
    pub(super) model: Option<ModelName>,
    /// If given, it must be the edge's region.
    region: Option<RegionName>,
    #[serde(default)]
    version: String,
    #[serde(default)]
    schema: AnnouncedSchema,
    /// Values are strings or numbers.
    #[serde(default)]
    resources: BTreeMap<Name, serde_json::Value>,
    #[serde(default)]
    tags: BTreeMap<Name, Name>,
    weight: Option<NonZeroU32>,
    #[serde(default)]
    standby: bool,
    concurrency: Option<NonZeroU32>,
    /// The API key that the server requires. Any value is read, because a type error would repeat it.
    #[serde(alias = "api_key")]
    credential: Option<serde_json::Value>,
}

/// The interface that a server claims. Parts that it leaves out are not compared.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct AnnouncedSchema {
    dialect: Option<String>,
    operations: Option<Vec<Operation>>,
    context: Option<u64>,
    inputs: Vec<AnnouncedTensor>,
    outputs: Vec<AnnouncedTensor>,
}

/// A tensor as KServe's model metadata describes it.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct AnnouncedTensor {
    name: String,
    datatype: Datatype,
    shape: Vec<i64>,
    #[serde(default)]
    optional: bool,
}

fn invalid(field: &'static str, why: impl std::fmt::Display) -> Rejection {
    Rejection::new(Code::InvalidRequest, format!("`{field}` {why}.")).with_param(field)
}

fn is_short_text(text: &str) -> bool {
    text.len() <= MAX_TEXT_BYTES && text.bytes().all(|byte| byte == b' ' || byte.is_ascii_graphic())
}

impl Announcement {
    /// The server's API key, if it has one.
    pub(super) fn credential(&self) -> Result<Option<ServerCredential>, Rejection> {
        let Some(given) = &self.credential else { return Ok(None) };
        if matches!(Transport::from_url(&self.url), Some((Transport::Tcp | Transport::Zmq, _))) {
            return Err(invalid("credential", "cannot be sent over tcp:// or zmq://; leave it out"));
        }
        let fits = |secret: &&str| {
            (1..=MAX_CREDENTIAL_BYTES).contains(&secret.len())
                && secret.bytes().all(|byte| byte.is_ascii_graphic())
        };
        let secret = given.as_str().filter(fits).ok_or_else(|| {
            invalid(
                "credential",
                format_args!(
                    "must be a string of 1 to {MAX_CREDENTIAL_BYTES} ASCII characters without spaces"
                ),
            )
        })?;
        Ok(Some(ServerCredential(secret.to_owned())))
    }

    /// Returns the replica, and the input tensors of its probe: the model's, or else the announced ones.
    pub(super) fn into_replica(
        self,
        model: &Model,
        home: &RegionName,
        (token, id): (&RegistrationToken, u64),
    ) -> Result<(Replica, Vec<TensorSpec>), Rejection> {
        self.check_limits(home)?;
        if let Some(why) = self.schema.mismatch(model) {
            let message = format!(
                "The announced schema is not that of model {}, so the server was not registered: {why}.",
                model.name
            );
            return Err(Rejection::new(Code::ProbeFailed, message).with_param("schema"));
        }
        let resources = self.resource_texts()?;
        let registration = ReplicaRegistration {
            id,
            token: token.name.clone(),
            version: self.version,
            resources,
            since: WallMs::default(),
        };
        let policy = ReplicaPolicy {
            weight: self.weight.map_or(1, NonZeroU32::get),
            tags: self.tags.into_iter().map(|(name, value)| (name.into(), value.into())).collect(),
            standby: self.standby,
            registration: Some(registration),
            ..ReplicaPolicy::default()
        };
        let replica = Replica {
            name: self.name,
            region: home.clone(),
            url: self.url,
            concurrency: self.concurrency.map(NonZeroU32::get),
            requests_per_s: None,
            requests_per_min: None,
            tokens_per_min: None,
            authenticated: self.credential.is_some(),
            policy: Arc::new(policy),
        };
        let announced =
            self.schema.inputs.into_iter().map(|AnnouncedTensor { name, datatype, shape, optional }| {
                TensorSpec { name, datatype, shape, optional }
            });
        Ok((
            replica,
            if model.schema.inputs.is_empty() { announced.collect() } else { model.schema.inputs.clone() },
        ))
    }

    fn check_limits(&self, home: &RegionName) -> Result<(), Rejection> {
        if let Some(region) = self.region.as_ref().filter(|region| *region != home) {
            return Err(invalid(
                "region",
                format_args!(
                    "is {region}, but this edge is in {home}; register at an edge of the server's region"
                ),
            ));
        }
        if self.url.len() > MAX_URL_BYTES {
            return Err(invalid("url", format_args!("may have at most {MAX_URL_BYTES} bytes")));
        }
        if !is_short_text(&self.version) {
            return Err(invalid(
                "version",
                format_args!("must be at most {MAX_TEXT_BYTES} printable ASCII characters"),
            ));
        }
        if self.weight.is_some_and(|weight| weight.get() > ReplicaPolicy::MAX_WEIGHT) {
            return Err(invalid("weight", format_args!("must be from 1 to {}", ReplicaPolicy::MAX_WEIGHT)));
        }
        if self.tags.len() > ReplicaPolicy::MAX_TAGS {
            return Err(invalid(
                "tags",
                format_args!("may have at most {} entries", ReplicaPolicy::MAX_TAGS),
            ));
        }
        Ok(())
    }

    fn resource_texts(&self) -> Result<BTreeMap<String, String>, Rejection> {
        if self.resources.len() > MAX_RESOURCES {
            return Err(invalid("resources", format_args!("may have at most {MAX_RESOURCES} entries")));
        }
        let entry = |(name, value): (&Name, &serde_json::Value)| {
            let text =
                value.as_str().map(str::to_owned).or_else(|| value.as_number().map(ToString::to_string));
            let text = text.filter(|text| is_short_text(text)).ok_or_else(|| {
                invalid("resources", format_args!("has a value for {name} that is neither a number nor at most {MAX_TEXT_BYTES} printable ASCII characters"))
            })?;
            Ok((name.to_string(), text))
        };
        self.resources.iter().map(entry).collect()
    }
}

impl AnnouncedSchema {
    /// The first way in which the server could not serve every request that the model accepts.
    fn mismatch(&self, model: &Model) -> Option<String> {
        let dialect = model.dialect.as_str();
        if self.dialect.as_ref().is_some_and(|announced| announced != dialect) {
            return Some(format!("the model's dialect is {dialect}"));
        }
        let lacks = |one: &&Operation| self.operations.as_ref().is_some_and(|all| !all.contains(one));
        if let Some(operation) = model.operations.iter().find(lacks) {
            return Some(format!("`operations` lacks {}", operation.as_str()));
        }
        if let Some((own, needed)) = self.context.zip(model.context).filter(|(own, needed)| *own < needed.0) {
            return Some(format!("`context` is {own} tokens, and the model's is {}", needed.0));
        }
        tensor_mismatch("inputs", &self.inputs, &model.schema.inputs)
            .or_else(|| tensor_mismatch("outputs", &self.outputs, &model.schema.outputs))
    }
}

fn tensor_mismatch(field: &str, announced: &[AnnouncedTensor], declared: &[TensorSpec]) -> Option<String> {
    let fits = |own: &AnnouncedTensor, wanted: &TensorSpec| {
        (&own.name, own.datatype, own.shape.len()) == (&wanted.name, wanted.datatype, wanted.shape.len())
            && own.shape.iter().zip(&wanted.shape).all(|(own, wanted)| *own == -1 || own == wanted)
    };
    let missing = declared
        .iter()
        .find(|wanted| !announced.is_empty() && !announced.iter().any(|own| fits(own, wanted)))?;
    Some(format!("`{field}` lacks {} as {} {:?}", missing.name, missing.datatype.as_str(), missing.shape))
}

#[cfg(test)]
mod tests {
    use test_kit::fixtures;

    use super::*;

    const SAMPLE: &str = r#"{"name":"a","url":"http://10.0.0.1:8000","region":"eu","version":"1.2","weight":3,
        "resources":{"gpus":2},"tags":{"tier":"fast"},"concurrency":4,"api_key":"hunter2",
        "schema":{"inputs":[{"name":"x","datatype":"FP32","shape":[-1,3]}]}}"#;

    #[test]
    fn a_mutated_announcement_is_refused_or_within_the_limits() {
        let model: Model = fixtures::model("m", "http://127.0.0.1:9");
        let home: RegionName = "eu".parse().unwrap();
        let token = RegistrationToken {
            name: "t".parse().unwrap(),
            hash: fixtures::hash("t"),
            regions: Vec::new(),
            networks: Vec::new(),
            domains: Vec::new(),
            by: String::new(),
            issued: WallMs::default(),
        };
        fuzzing::check(&[SAMPLE], |body| {
            let accepted = serde_json::from_slice::<Announcement>(body).ok().and_then(|announcement| {
                Some((
                    announcement.credential().ok()?,
                    announcement.into_replica(&model, &home, (&token, 1)).ok()?,
                ))
            });
            assert!(accepted.is_some() || body != SAMPLE.as_bytes());
            let Some((credential, (replica, _inputs))) = accepted else { return };
            assert!(credential.is_none_or(|secret| secret.0.bytes().all(|byte| byte.is_ascii_graphic())));
            assert!(replica.region == home && replica.policy.weight <= ReplicaPolicy::MAX_WEIGHT);
            let registration = replica.policy.registration.as_ref().unwrap();
            assert!(
                registration
                    .resources
                    .values()
                    .chain([&registration.version])
                    .all(|text| is_short_text(text))
            );
        });
    }
}

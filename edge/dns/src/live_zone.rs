//! The zone that is being served: the configured records, and the TXT records of ACME challenges in progress.

use std::sync::Arc;

use arc_swap::ArcSwap;
use wire::acme::{ChallengeLocation, ChallengeResponse};
use zone::config::{DnsConfig, StaticRecords};
use zone::{DnsZone, DomainName};

/// TTL of a challenge in seconds. The next order has another value at the same name.
const CHALLENGE_TTL_S: u32 = 1;

/// A name server's zone. All clones see a change.
#[derive(Clone, Debug)]
pub struct LiveZone {
    pub(crate) config: Arc<DnsConfig>,
    pub(crate) current: Arc<ArcSwap<DnsZone>>,
}

impl LiveZone {
    pub(crate) fn new(config: &DnsConfig) -> Self {
        Self {
            config: Arc::new(config.clone()),
            current: Arc::new(ArcSwap::from_pointee(DnsZone::new(config))),
        }
    }

    /// The delegated domain, in lower case and without a final dot.
    #[must_use]
    pub fn apex(&self) -> String {
        self.config.zone.to_string()
    }

    /// Replaces the challenges. Queries that arrive after this call see them. Those for other zones are ignored.
    pub fn set_challenges<'a>(&self, challenges: impl IntoIterator<Item = &'a ChallengeResponse>) {
        let mut config = DnsConfig::clone(&self.config);
        let suffix = format!(".{}", self.apex());
        config.records.extend(challenges.into_iter().filter_map(|challenge| {
            let ChallengeLocation::Dns(name) = &challenge.location else { return None };
            Some(StaticRecords {
                name: DomainName::new(name).filter(|_| name.ends_with(&suffix))?,
                ttl_s: CHALLENGE_TTL_S,
                addresses: Vec::new(),
                txt: vec![challenge.value.clone()],
                caa: Vec::new(),
            })
        }));
        self.current.store(Arc::new(DnsZone::new(&config)));
    }
}

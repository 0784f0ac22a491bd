//! Resolves the names of this region's replicas with `discover`, again and again, and keeps their last answers.
//!
//! Each edge asks for itself, so replicas come and go while central is down.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use base::{Mono, RegionName};
use egress::Origin;
use runtime::{AbortOnDrop, Host};
use tokio::sync::{Notify, watch};
use wire::catalog::policy::discovery::{DiscoveredReplicas, DnsEndpoint, DnsRecords};
use wire::catalog::{Catalog, Model, Replica};
use wire::regions::{ReplicaProblem, ReplicaProblemKind};

/// TTLs are left to the name server's cache.
const LOOKUP_INTERVAL: Duration = Duration::from_secs(2);
/// How long a configuration waits for the first answers of its new names. Requests wait with it.
const FIRST_ANSWER_WAIT: Duration = Duration::from_millis(250);
/// A starting name server may deny a name for a moment. After this long the addresses may belong to other servers.
const EMPTY_ANSWER_GRACE: Duration = Duration::from_secs(30);
/// The most replicas of one name.
const MAX_ENDPOINTS: usize = 256;

/// A host, the port of its address records, and the kind of records.
type Lookup = (String, u16, DnsRecords);

/// One task per name. The tasks end when it is dropped.
#[derive(Debug, Default)]
pub(super) struct ReplicaDiscovery {
    lookups: BTreeMap<Lookup, (watch::Receiver<LastAnswer>, AbortOnDrop<()>)>,
    changed: Arc<Notify>,
}

/// What is known of a name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct LastAnswer {
    endpoints: Vec<DnsEndpoint>,
    problem: Option<String>,
    empty_since: Option<Mono>,
}

impl ReplicaDiscovery {
    /// Follows a new configuration.
    pub(super) async fn install(&mut self, host: &Host, catalog: &Catalog, home: &RegionName) {
        let mut old = std::mem::take(&mut self.lookups);
        let mut started = Vec::new();
        for wanted in local_replicas(catalog, home).filter_map(|(_model, replica)| lookup(replica)) {
            self.lookups.entry(wanted).or_insert_with_key(|wanted| {
                old.remove(wanted).unwrap_or_else(|| {
                    let (sender, answer) = watch::channel(LastAnswer::default());
                    started.push(answer.clone());
                    let task =
                        Box::pin(follow(host.clone(), wanted.clone(), sender, Arc::clone(&self.changed)));
                    (answer, host.spawn("discovery", task).abort_on_drop())
                })
            });
        }
        let deadline = host.now() + FIRST_ANSWER_WAIT;
        for mut answer in started {
            let _late = host.timeout(deadline.since(host.now()), answer.changed()).await;
        }
    }

    /// Waits until an answer has changed. Cancel safe.
    pub(super) async fn changed(&self) {
        self.changed.notified().await;
    }

    /// The servers that `replica` stands for.
    pub(super) fn endpoints(&self, replica: &Replica) -> Vec<DnsEndpoint> {
        self.answer(replica).unwrap_or_default().endpoints
    }

    /// The answers and the failures, for central.
    pub(super) fn report(
        &self,
        catalog: &Catalog,
        home: &RegionName,
    ) -> (Vec<DiscoveredReplicas>, Vec<ReplicaProblem>) {
        let mut answers = Vec::new();
        let mut problems = Vec::new();
        for (model, replica) in local_replicas(catalog, home) {
            let Some(LastAnswer { endpoints, problem, .. }) = self.answer(replica) else { continue };
            let kind = ReplicaProblemKind::Dns;
            let model = model.name.clone();
            let replica = replica.name.clone();
            answers.push(DiscoveredReplicas { model: model.clone(), replica: replica.clone(), endpoints });
            problems.extend(problem.map(|message| ReplicaProblem { kind, model, replica, message }));
        }
        (answers, problems)
    }

    fn answer(&self, replica: &Replica) -> Option<LastAnswer> {
        Some(self.lookups.get(&lookup(replica)?)?.0.borrow().clone())
    }
}

impl LastAnswer {
    fn update(&mut self, resolved: Result<Vec<DnsEndpoint>, String>, now: Mono) {
        match resolved {
            Err(error) => self.problem = Some(error),
            Ok(none) if none.is_empty() => {
                self.problem = Some("the name has no such records".to_owned());
                if now.since(*self.empty_since.get_or_insert(now)) >= EMPTY_ANSWER_GRACE {
                    self.endpoints.clear();
                }
            }
            Ok(mut endpoints) => {
                let problem = (endpoints.len() > MAX_ENDPOINTS).then(|| {
                    format!("only {MAX_ENDPOINTS} of the name's {} addresses are used", endpoints.len())
                });
                endpoints.truncate(MAX_ENDPOINTS);
                *self = Self { endpoints, problem, empty_since: None };
            }
        }
    }
}

async fn follow(
    host: Host,
    (name, port, records): Lookup,
    answer: watch::Sender<LastAnswer>,
    changed: Arc<Notify>,
) {
    let mut last = LastAnswer::default();
    let mut answered = geodns::AnsweredQueries::default();
    loop {
        last.update(geodns::resolve(&host, &name, port, records, &mut answered).await, host.now());
        if answer.send_replace(last.clone()) != last {
            let replicas = last.endpoints.len();
            match &last.problem {
                Some(why) => tracing::warn!(name, why, replicas, "cannot resolve the name of replicas"),
                None => tracing::info!(name, replicas, "resolved the name of replicas"),
            }
            changed.notify_one();
        }
        host.sleep(LOOKUP_INTERVAL).await;
    }
}

fn local_replicas<'a>(
    catalog: &'a Catalog,
    home: &'a RegionName,
) -> impl Iterator<Item = (&'a Model, &'a Replica)> {
    let all =
        catalog.models.values().flat_map(|model| model.replicas.iter().map(move |replica| (model, replica)));
    all.filter(move |(_model, replica)| replica.region == *home)
}

fn lookup(replica: &Replica) -> Option<Lookup> {
    let records = replica.policy.discover?;
    let origin: Origin = replica.url.split('?').next()?.parse().ok()?;
    Some((origin.host().to_owned(), origin.port(), records))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_lookup_keeps_the_last_answer_and_an_empty_one_does_so_for_a_while() {
        let endpoint =
            |port| DnsEndpoint { address: ([192, 0, 2, 1], port).into(), standby: false, weight: 1 };
        let mut last = LastAnswer::default();
        for (second, count, expected) in [
            (0, Ok(3), (3, false)),
            (1, Err("timed out"), (3, true)),
            (900, Err("timed out"), (3, true)),
            (901, Ok(0), (3, true)),
            (902, Ok(2), (2, false)),
            (940, Ok(0), (2, true)),
            (970, Ok(0), (0, true)),
            (971, Ok(300), (MAX_ENDPOINTS, true)),
        ] {
            let resolved = count.map(|count: u16| (0..count).map(endpoint).collect()).map_err(str::to_owned);
            last.update(resolved, Mono::ZERO + Duration::from_secs(second));
            assert_eq!((last.endpoints.len(), last.problem.is_some()), expected, "at {second} s");
        }
    }
}

//! Operators that change objects while calls use them, one object each. A key is at times restricted to one model or
//! one call per second. A provider moves between the servers that have its models and between two credentials.

use base::Mono;
use runtime::StopToken;
use simulation_hooks::Random;

use super::CentralMembers;
use super::operator::outcome;
use crate::backend::Backend;
use crate::deployment::{MODELS, NEXT_PROVIDER_KEY, PROVIDER_KEY};
use crate::history::{Adjustment, HistoryRecorder, ObjectSettings, WriteOutcome};
use crate::operator::SimOperator;
use crate::scenario::{DurationRange, PRESET, Topology};

/// The key that is restricted, of the free tenant.
pub const BOUND: &str = "sk-of-an-apprentice-0123456789abcdef0123456789abcdef";

/// Changes keys and providers that are in use. Cheap to clone.
#[derive(Clone, Debug)]
pub struct LiveChangeOperator {
    operator: SimOperator,
    centrals: CentralMembers,
    recorder: HistoryRecorder,
    /// The model that the key may ask for at all times.
    model: String,
    /// Servers that the provider may be at, with their addresses: the first has its name.
    servers: Vec<(String, String)>,
    /// Whether the provider has a preset.
    has_preset: bool,
}

impl LiveChangeOperator {
    /// Operators who ask `centrals`.
    pub fn new(
        operator: SimOperator,
        centrals: CentralMembers,
        recorder: HistoryRecorder,
        topology: &Topology,
        ground: &dyn Backend,
    ) -> Self {
        let model = topology.models().first().cloned().unwrap_or_default();
        let first = topology.server.iter().find(|server| server.provider);
        let alike = topology
            .server
            .iter()
            .filter(|server| server.provider && first.is_some_and(|first| first.serves == server.serves));
        let servers = alike.map(|server| (server.name.clone(), ground.address(&server.name)));
        let has_preset = first.is_some_and(|server| topology.has_listed(server));
        Self { operator, centrals, recorder, model, servers: servers.collect(), has_preset }
    }

    /// The key as it is before the first change, in the form that `apply` reads; the provider is there.
    pub fn first(&self) -> String {
        self.text(&ObjectSettings::Key { only: None, limited: false })
    }

    /// Changes each object until `stop`, with `every` between.
    pub fn start(&self, every: DurationRange, ground: &dyn Backend, stop: &StopToken) {
        let first_server = self.servers.first().map(|(name, _address)| ObjectSettings::Provider {
            server: name.clone(),
            credential: PROVIDER_KEY,
        });
        for first in
            [Some(ObjectSettings::Key { only: None, limited: false }), first_server].into_iter().flatten()
        {
            let this = self.clone();
            let host = self.operator.host().clone();
            let stop = stop.clone();
            let mut random = ground.random(&format!("steward of {first:?}"));
            self.note_first(first.clone());
            drop(self.operator.host().spawn("steward", async move {
                let mut last = first;
                while !stop.is_requested() {
                    host.sleep(every.draw(&mut random)).await;
                    last = this.draw(&last, &mut random);
                    this.adjust(last.clone(), &mut random).await;
                }
            }));
        }
    }

    /// Notes what an object was from the beginning.
    fn note_first(&self, terms: ObjectSettings) {
        let started = Mono::ZERO;
        let ended = Some(Mono::ZERO);
        let outcome = WriteOutcome::Acked(0);
        let first = Adjustment { terms, started, ended, outcome };
        self.recorder.write(|history| history.adjustments.push(first));
    }

    /// Something else than `last`, of the same object.
    fn draw(&self, last: &ObjectSettings, random: &mut Random) -> ObjectSettings {
        match last {
            ObjectSettings::Key { only, limited } => {
                // One of its two sides changes.
                let is_bound = only.is_some();
                let turns = random.below(2) == 0;
                let only = (is_bound != turns).then(|| self.model.clone());
                ObjectSettings::Key { only, limited: *limited == turns }
            }
            ObjectSettings::Provider { server, credential } => {
                let others = self.servers.iter().filter(|(name, _address)| name != server);
                let others: Vec<&String> = others.map(|(name, _address)| name).collect();
                let at = usize::try_from(random.below(others.len() as u64 + 1)).unwrap_or(0);
                let other = if *credential == PROVIDER_KEY { NEXT_PROVIDER_KEY } else { PROVIDER_KEY };
                others.get(at).map_or_else(
                    || ObjectSettings::Provider { server: server.clone(), credential: other },
                    |moved| ObjectSettings::Provider { server: (*moved).clone(), credential },
                )
            }
        }
    }

    async fn adjust(&self, terms: ObjectSettings, random: &mut Random) {
        let node = self.centrals.any(random);
        let text = self.text(&terms);
        let started = self.recorder.now();
        let at = self.recorder.write(|history| {
            let outcome = WriteOutcome::Unknown("under way".to_owned());
            history.adjustments.push(Adjustment { terms, started, ended: None, outcome });
            history.adjustments.len() - 1
        });
        let outcome = outcome(self.operator.apply(&node, &text).await);
        let ended = self.recorder.now();
        self.recorder.write(|history| {
            if let Some(adjustment) = history.adjustments.get_mut(at) {
                adjustment.ended = Some(ended);
                adjustment.outcome = outcome;
            }
        });
    }

    /// The object as it is to be, in the form that `apply` reads.
    fn text(&self, terms: &ObjectSettings) -> String {
        match terms {
            ObjectSettings::Key { only, limited } => {
                let models = only.as_ref().map_or_else(String::new, |model| format!(", models: [{model}]"));
                let limits = if *limited { ", limits: {requests_per_s: 1}" } else { "" };
                format!(
                    "keys: [{{name: bound-key, tenant: free, app: web, secret: {BOUND}{models}{limits}}}]\n"
                )
            }
            ObjectSettings::Provider { server, credential } => {
                let name = self.servers.first().map_or("", |(name, _address)| name);
                let at = self.servers.iter().find(|(name, _address)| name == server);
                let at = at.map_or("", |(_name, address)| address);
                let preset = if self.has_preset { format!(", preset: {PRESET}") } else { String::new() };
                format!(
                    "providers: [{{name: {name}{preset}, base_url: \"http://{at}:{MODELS}\", credential: {credential}}}]\n"
                )
            }
        }
    }
}

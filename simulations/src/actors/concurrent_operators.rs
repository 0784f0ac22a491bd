//! Operators that concurrently change the same few objects through any central node, some conditionally on the epoch
//! they last read. They read the objects back in every way the admin API offers.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use central::api::ApplyRequest;
use central_core::yaml::{ResolvedSecrets, SourceFile};
use runtime::{Lock, StopToken};
use simulation_hooks::Random;

use super::CentralMembers;
use super::operator::outcome;
use crate::backend::Backend;
use crate::history::{FIRST, HistoryRecorder, RegisterRead, RegisterWrite, SharedObject, WriteOutcome};
use crate::http::ExchangeError;
use crate::operator::SimOperator;
use crate::scenario::DurationRange;

/// A node that takes longer shows nothing.
const PATIENCE: Duration = Duration::from_secs(2);

/// Operators that write the same objects. Clones share state.
#[derive(Clone, Debug)]
pub struct ConcurrentOperators {
    operator: SimOperator,
    centrals: CentralMembers,
    recorder: HistoryRecorder,
    /// A model that is served.
    model: Arc<str>,
    last: Arc<Lock<u64>>,
}

impl ConcurrentOperators {
    /// Operators who ask `centrals`; routes lead to `model`.
    pub fn new(
        operator: SimOperator,
        centrals: CentralMembers,
        recorder: HistoryRecorder,
        model: &str,
    ) -> Self {
        let last = Arc::new(Lock::new(FIRST));
        Self { operator, centrals, recorder, model: model.into(), last }
    }

    /// The objects as they are before the first change, in the form that `apply` reads.
    pub fn first(&self) -> String {
        let objects = SharedObject::ALL.map(|object| object.text(FIRST, &self.model));
        SharedObject::owner() + &objects.concat()
    }

    /// So many change and look until `stop`, each with `every` between.
    pub fn start(&self, count: u64, every: DurationRange, ground: &dyn Backend, stop: &StopToken) {
        for number in 0..count {
            let this = self.clone();
            let host = self.operator.host().clone();
            let stop = stop.clone();
            let mut random = ground.random(&format!("rival {number}"));
            drop(self.operator.host().spawn("rival", async move {
                let mut epoch = None;
                while !stop.is_requested() {
                    host.sleep(every.draw(&mut random)).await;
                    this.act(&mut epoch, &mut random).await;
                }
            }));
        }
    }

    /// One change or look; `epoch` is what the operator saw last.
    async fn act(&self, epoch: &mut Option<u64>, random: &mut Random) {
        let node = self.centrals.any(random);
        match random.below(10) {
            0..4 => {
                let at = usize::try_from(random.below(SharedObject::ALL.len() as u64)).unwrap_or(0);
                let object = SharedObject::ALL.get(at).copied().unwrap_or(SharedObject::Budget);
                let base = epoch.take().filter(|_| random.below(3) == 0);
                self.set(object, base, &node).await;
            }
            4..8 => *epoch = self.look("catalog", &node).await.or(*epoch),
            8 => *epoch = self.look("epochs", &node).await.or(*epoch),
            _ => *epoch = self.look("ledger", &node).await.or(*epoch),
        }
    }

    async fn set(&self, object: SharedObject, base: Option<u64>, node: &str) {
        let value = {
            let mut last = self.last.lock();
            *last += 1;
            *last
        };
        let started = self.recorder.now();
        let at = self.recorder.write(|history| {
            let outcome = WriteOutcome::Unknown("under way".to_owned());
            let node = node.to_owned();
            history.sets.push(RegisterWrite { object, value, base, node, started, ended: None, outcome });
            history.sets.len() - 1
        });
        let source = SourceFile { name: "shared.yaml".to_owned(), text: object.text(value, &self.model) };
        let base = base.map(base::Epoch);
        let files = ApplyRequest {
            files: vec![source],
            prune: false,
            note: object.note(value),
            base,
            secrets: ResolvedSecrets::default(),
        };
        let outcome = outcome(self.operator.apply_files(node, &files).await);
        let ended = self.recorder.now();
        self.recorder.write(|history| {
            if let Some(set) = history.sets.get_mut(at) {
                set.ended = Some(ended);
                set.outcome = outcome;
            }
        });
    }

    /// Looks once, and gives the epoch that was shown.
    async fn look(&self, of: &'static str, node: &str) -> Option<u64> {
        let started = self.recorder.now();
        let shown = self.operator.host().timeout(PATIENCE, self.shown(of, node)).await;
        let (epoch, values) = shown.ok()?.ok()?;
        let node = node.to_owned();
        let ended = self.recorder.now();
        self.recorder
            .write(|history| history.looks.push(RegisterRead { of, node, started, ended, epoch, values }));
        epoch
    }

    async fn shown(
        &self,
        of: &str,
        node: &str,
    ) -> Result<(Option<u64>, BTreeMap<SharedObject, u64>), ExchangeError> {
        Ok(match of {
            "catalog" => {
                let catalog = self.operator.catalog(node).await?;
                (Some(catalog.epoch.0), SharedObject::in_catalog(&catalog))
            }
            "epochs" => {
                let epochs = self.operator.epochs(node).await?;
                (epochs.first().map(|row| row.epoch.0), SharedObject::in_epochs(&epochs))
            }
            _ => (None, SharedObject::in_ledger(&self.operator.ledger(node).await?)),
        })
    }
}

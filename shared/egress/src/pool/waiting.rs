//! Calls that wait for a place while every instance of a model is full.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::{Mono, Name};
use upstream::{Crowded, KeyCall, Lack, Waiter};
use wire::call::CallHead;

use crate::forward::queue::{Line, NotYet, Waited};
use crate::pool::instance::Instance;
use crate::pool::{Place, Shared};

/// The line before one model's instances.
pub(crate) type Places = Line<Waiting, Place>;

/// What a call wants of a model's instances.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Wanted<'a> {
    pub(crate) call: &'a CallHead,
    pub(crate) tried: &'a Tried,
}

/// What failed a call so far.
#[derive(Clone, Debug, Default)]
pub(crate) struct Tried {
    pub(crate) instances: Vec<Arc<Instance>>,
    /// Names of keys, by the upstream's.
    pub(crate) keys: BTreeMap<Name, Vec<Name>>,
}

/// The same, while it waits.
#[derive(Debug)]
pub(crate) struct Waiting {
    call: CallHead,
    tried: Tried,
}

impl<'a> Wanted<'a> {
    pub(crate) const fn by(call: &'a CallHead, tried: &'a Tried) -> Self {
        Self { call, tried }
    }

    pub(crate) fn may_use(self, instance: &Arc<Instance>) -> bool {
        let (spec, call) = (&instance.spec, self.call);
        (spec.at, spec.dialect) == (call.serve_at, call.dialect)
            && call.residency.allows(&spec.region)
            && !self.tried.has(instance)
    }

    /// What it wants of a key.
    pub(crate) const fn of_key(self) -> KeyCall<'a> {
        KeyCall { model: &self.call.model, tokens: self.call.tokens }
    }
}

impl Tried {
    pub(crate) fn has(&self, instance: &Arc<Instance>) -> bool {
        self.instances.iter().any(|used| Arc::ptr_eq(used, instance))
    }

    /// Keys of an upstream that failed the call.
    pub(crate) fn keys_of(&self, upstream: &Name) -> &[Name] {
        self.keys.get(upstream).map_or(&[], Vec::as_slice)
    }
}

impl Waiting {
    fn wanted(&self) -> Wanted<'_> {
        Wanted::by(&self.call, &self.tried)
    }
}

impl Shared {
    /// A place for `call` as soon as it is its turn, within `until`; refused at once when the line is full.
    pub(crate) async fn wait_for_place(
        self: &Arc<Self>,
        call: &CallHead,
        tried: &Tried,
        until: Mono,
    ) -> Place {
        let Some(line) = self.line(&call.model) else { return Place::None };
        let (tenant, weight, priority) = (call.tenant.clone(), call.weight, call.priority);
        let waiter = Waiter { tenant, weight, priority, until, lack: Lack::default() };
        let waiting = Waiting { call: call.clone(), tried: tried.clone() };
        match line.wait(waiter, waiting, || self.serve_line(&line)).await {
            Waited::Served(place) => place,
            Waited::Late => Place::Full { until: None },
            Waited::Crowded(Crowded { after }) => Place::Crowded { after },
        }
    }

    /// Hands places that are free to the calls whose turn it is, and again when rates let the first of the others pass.
    pub(crate) fn serve_line(self: &Arc<Self>, line: &Arc<Places>) {
        let again = line.serve(|waiting, now| match self.place_in_turn(waiting.wanted(), now) {
            // All wait for the same model.
            Place::Full { until } => Err(NotYet { again: until, lack: Lack::default() }),
            decided => Ok(decided),
        });
        let Some(again) = again else { return };
        let (host, shared, line) = (self.host.clone(), Arc::downgrade(self), Arc::clone(line));
        drop(self.host.spawn("egress-line", async move {
            host.sleep_until(again).await;
            if let Some(shared) = shared.upgrade() {
                shared.serve_line(&line);
            }
        }));
    }
}

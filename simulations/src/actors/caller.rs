//! A client that behaves like an application. It uses the nearest reachable edge with one connection per call, sends
//! streaming and non-streaming requests, and may disconnect at any moment or retry.

mod exchange;
mod repeats;

use std::sync::Arc;
use std::time::Duration;

use runtime::{Host, StopToken};
use simulation_hooks::Random;

use super::EdgeResolver;
use crate::history::{CallOutcome, HistoryRecorder, ObservedCall};
use crate::scenario::{Balance, Crowd, DurationRange, LoadSpec, PopulationTenant};
use crate::schedule::CallerPlan;
use exchange::CallerRequest;
use repeats::IdempotentRequest;

/// Before a call is asked again.
const BEFORE_RETRY: Duration = Duration::from_millis(250);

/// Settings shared by all clients.
#[derive(Clone, Debug)]
pub struct CallerSetup {
    /// What they do.
    pub load: LoadSpec,
    /// Models they ask for.
    pub models: Vec<String>,
    /// Where they find edges.
    pub dns: EdgeResolver,
    /// Where what they saw goes.
    pub recorder: HistoryRecorder,
    /// Keys of the strict tenant and of the free one.
    pub keys: [&'static str; 2],
    /// Whether they are revoked.
    pub revoked: bool,
    /// Whether they are restricted at times.
    pub bound: bool,
    /// The crowd that they are of.
    pub crowd: Option<Arc<Crowd>>,
    /// The tenant of a population whose key they use; such callers send no `max_tokens`.
    pub tenant: Option<Arc<PopulationTenant>>,
}

/// A client. Several may share a host.
#[derive(Clone, Debug)]
pub struct CallerActor {
    host: Host,
    plan: CallerPlan,
    setup: CallerSetup,
    random: Random,
    /// What it asks every time, when it repeats one request.
    repeated: Option<IdempotentRequest>,
}

/// The point in a call at which the client disconnects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum DisconnectPoint {
    Never,
    /// So long after asking, unless the head is there.
    BeforeHead(Duration),
    /// After so many pieces of the body.
    Midway(u64),
    /// On reading the finish reason.
    AtFinish,
    /// On reading `[DONE]`.
    AtDone,
}

impl CallerSetup {
    /// The same for callers of `crowd`.
    pub fn of(&self, crowd: &Crowd) -> Self {
        Self { load: crowd.load(&self.load), crowd: Some(Arc::new(crowd.clone())), ..self.clone() }
    }
}

impl CallerActor {
    /// A caller on `host` who draws from `random`.
    pub const fn new(host: Host, plan: CallerPlan, setup: CallerSetup, random: Random) -> Self {
        Self { host, plan, setup, random, repeated: None }
    }

    /// Calls until `stop`; the last call is let end.
    pub fn start(mut self, stop: StopToken) -> runtime::Task<()> {
        let host = self.host.clone();
        if self.plan.at_once > 0 {
            return host.spawn("burst", self.bursts(stop));
        }
        host.spawn("caller", async move {
            let first = self.setup.load.pause.draw(&mut self.random);
            self.host.sleep(first).await;
            let mut calls = Vec::new();
            while !stop.is_requested() {
                if self.setup.load.open_loop {
                    calls.push(self.spawn_call());
                } else {
                    self.call_until_answered().await;
                }
                let pause = self.setup.load.pause.draw(&mut self.random);
                self.host.sleep(pause).await;
            }
            for call in calls {
                let _gone = call.await;
            }
        })
    }

    /// Makes its first calls after `first` and more after each pause, until `stop`; the last calls are let end.
    pub fn start_after(mut self, first: DurationRange, stop: StopToken) -> runtime::Task<()> {
        self.host.clone().spawn("caller", async move {
            let mut pause = first.draw(&mut self.random);
            while self.host.timeout(pause, stop.requested()).await.is_err() {
                self.burst().await;
                pause = self.setup.load.pause.draw(&mut self.random);
            }
        })
    }

    /// Asks once at the edge called `edge`, or at the nearest that answers, and gives the call as it ended.
    pub async fn call(&mut self, edge: Option<&str>, retry_of: Option<u64>) -> ObservedCall {
        let call = self.begin(retry_of);
        let mut edges = match edge {
            Some(edge) => vec![edge.to_owned()],
            None => self.setup.dns.edges(&self.plan.region, self.random.below(1 << 16)),
        };
        if self.setup.load.balance == Balance::FirstUntilFault
            && !edges.is_empty()
            && self.setup.recorder.write(|history| !history.struck.is_empty())
        {
            edges.rotate_left(1);
        }
        let most = self.setup.load.max_tokens.draw(&mut self.random).max(1);
        let most = self.repeated.as_ref().map_or(most, |repeated| repeated.most);
        let idempotency_key = self.repeated.as_ref().map(|repeated| repeated.key);
        let hang_up = self.hang_up(call.stream);
        let timeout = self.timeout();
        let [strict, free] = self.setup.keys;
        let key = if self.plan.strict { strict } else { free };
        let crowd = self.setup.crowd.as_ref();
        let key = crowd.map_or_else(|| key.to_owned(), |crowd| crowd.secret());
        let tenant = self.setup.tenant.as_ref();
        let key = tenant.map_or(key, |tenant| tenant.secret());
        let recorder = self.setup.recorder.clone();
        let tools = self.setup.load.tools && idempotency_key.unwrap_or(call.id).is_multiple_of(2);
        let request = CallerRequest {
            host: self.host.clone(),
            recorder,
            id: call.id,
            key,
            tenant: tenant.map(|tenant| tenant.name.clone()),
            most: tenant.is_none().then_some(most),
            tools,
            prompt_words: self.setup.load.prompt_words,
            hang_up,
            timeout,
            idempotency_key,
        };
        request.run(&call, &edges).await
    }

    /// Makes many calls at the same instant, every so often; they are let end.
    async fn bursts(mut self, stop: StopToken) {
        let every = self.setup.load.burst_every;
        let period = self.setup.load.bursts_during;
        let end = period.map(|period| self.host.now() + period.most);
        self.host
            .sleep(period.map(|period| period.least).unwrap_or_default() + every.draw(&mut self.random))
            .await;
        while !stop.is_requested() && end.is_none_or(|end| self.host.now() < end) {
            self.burst().await;
            self.host.sleep(every.draw(&mut self.random)).await;
        }
    }

    /// Makes the plan's number of calls at the same instant, and waits for all of them.
    async fn burst(&mut self) {
        let calls: Vec<_> = (0..self.plan.at_once).map(|_| self.spawn_call()).collect();
        for call in calls {
            // A caller's machine never ends.
            let _gone = call.await;
        }
    }

    fn spawn_call(&mut self) -> runtime::Task<()> {
        let random = Random::new(self.random.draw());
        let mut caller = Self { random, ..self.clone() };
        self.host.spawn("caller", async move { caller.call_until_answered().await })
    }

    async fn call_until_answered(&mut self) {
        let idempotent = self.setup.load.idempotent;
        if idempotent.0 > 0 && idempotent.draw(&mut self.random) {
            return Box::pin(self.call_repeatedly()).await;
        }
        let mut call = self.call(None, None).await;
        for _again in 0..self.setup.load.retries {
            let worth_it = match call.outcome {
                CallOutcome::Unreachable | CallOutcome::Broken | CallOutcome::Failed => true,
                CallOutcome::Refused => call.status.is_some_and(|status| status == 429 || status >= 500),
                CallOutcome::Open
                | CallOutcome::Complete
                | CallOutcome::Short
                | CallOutcome::Foreign
                | CallOutcome::Replayed
                | CallOutcome::HungUp
                | CallOutcome::Late
                | CallOutcome::Abandoned => false,
            };
            if !worth_it {
                return;
            }
            self.host.sleep(BEFORE_RETRY).await;
            call = self.call(None, Some(call.id)).await;
        }
    }

    /// The model to ask, and whether for a stream.
    fn wish(&mut self) -> (String, bool) {
        if let Some(repeated) = &self.repeated {
            return (repeated.model.clone(), repeated.stream);
        }
        let models = &self.setup.models;
        let at = usize::try_from(self.random.below(models.len() as u64)).unwrap_or(0);
        let model = models.get(at).cloned().unwrap_or_default();
        (model, self.setup.load.streamed.draw(&mut self.random))
    }

    fn begin(&mut self, retry_of: Option<u64>) -> ObservedCall {
        let (model, stream) = self.wish();
        let crowd = self.setup.crowd.clone();
        let batch = crowd.as_ref().is_some_and(|crowd| crowd.batch.draw(&mut self.random));
        let started = self.setup.recorder.now();
        self.setup.recorder.write(|history| {
            let call = ObservedCall {
                id: history.calls.len() as u64,
                retry_of,
                caller: self.plan.name.clone(),
                region: self.plan.region.clone(),
                strict: self.plan.strict,
                revoked: self.setup.revoked,
                bound: self.setup.bound,
                crowd: crowd.map(|crowd| crowd.tenant.clone()),
                batch,
                edge: String::new(),
                skipped: Vec::new(),
                model,
                stream,
                started,
                sent: None,
                head: None,
                first_byte: None,
                ended: None,
                outcome: CallOutcome::Open,
                status: None,
                code: None,
                request: None,
            };
            history.calls.push(call.clone());
            call
        })
    }

    /// The header and the length of a timeout of the caller's own. Scenarios without them draw nothing here.
    fn timeout(&mut self) -> Option<(&'static str, Duration)> {
        let length = self.setup.load.timeouts?.draw(&mut self.random);
        match self.random.below(6) {
            0 => Some(("x-portolan-first-byte-timeout-ms", length)),
            1 => Some(("x-portolan-idle-timeout-ms", length)),
            2 => Some(("x-portolan-total-timeout-ms", length)),
            _none => None,
        }
    }

    fn hang_up(&mut self, stream: bool) -> DisconnectPoint {
        let hang_up = self.setup.load.hang_up;
        if hang_up.before_head.draw(&mut self.random) {
            let after = hang_up.after.map(|after| after.draw(&mut self.random));
            return DisconnectPoint::BeforeHead(
                after.unwrap_or_else(|| Duration::from_millis(self.random.below(200))),
            );
        }
        if stream && hang_up.midway.draw(&mut self.random) {
            return DisconnectPoint::Midway(1 + self.random.below(6));
        }
        let late =
            [(hang_up.at_finish, DisconnectPoint::AtFinish), (hang_up.at_done, DisconnectPoint::AtDone)];
        // A chance of 0 draws nothing, so that it does not change the seeds of scenarios without it.
        let mut late = late.into_iter().filter(|(chance, _when)| stream && chance.0 > 0);
        late.find(|(chance, _when)| chance.draw(&mut self.random))
            .map_or(DisconnectPoint::Never, |(_chance, when)| when)
    }
}

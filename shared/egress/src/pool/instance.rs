//! One instance of a model at run time: its state under `upstream`'s rules, its kept connections, and the guard that
//! gives a call's place back.

use std::sync::Arc;
use std::time::Duration;

use base::{Mono, Name, TenantName, Usage};
use http::HeaderMap;
use runtime::{ByteStream, Host, Lock};
use schema::Validator;
use upstream::{
    Barred, Fault, Gauges, Health, KeysOffer, Offer, Outcome, Quota, Replicas, Seat, Speed, Ticket, Trip,
};
use wire::catalog::Transport;

use crate::pool::Shared;
use crate::pool::health::Watching;
use crate::pool::provider::{Account, KeyLease};
use crate::pool::waiting::{Places, Wanted};
use crate::transport::connection::Connection;
use crate::{Credential, Origin, Tls, Upstream};

/// After a failed dial ahead of need, the next waits this long.
const DIAL_AGAIN: Duration = Duration::from_secs(2);

/// Bound of a dial ahead of need.
const DIAL_WITHIN: Duration = Duration::from_secs(2);

/// One instance.
#[derive(Debug)]
pub(crate) struct Instance {
    pub(crate) spec: Upstream,
    pub(crate) validators: Validators,
    /// Whose keys its calls are made with, if it has any.
    account: Option<Arc<Account>>,
    /// Shared with the instance as it was before a change of its configuration: calls begun then still count.
    run: Arc<Run>,
}

/// Of the JSON Schemas that its model declares; central takes none that does not compile.
#[derive(Debug)]
pub(crate) struct Validators {
    pub(crate) request: Option<Validator>,
    pub(crate) response: Option<Validator>,
}

impl Validators {
    fn of(spec: &Upstream) -> Self {
        let [request, response] =
            [&spec.schema.request, &spec.schema.response].map(|text| Validator::new(text.as_ref()?).ok());
        Self { request, response }
    }
}

#[derive(Debug)]
struct Run {
    state: Lock<upstream::Instance>,
    kept: Lock<Kept>,
    replicas: Arc<Lock<Replicas>>,
    /// Its number among those.
    index: usize,
    watching: Lock<Watching>,
}

/// Connections at rest, the one used last at the end.
#[derive(Default)]
struct Kept {
    idle: Vec<Connection>,
    /// A dial ahead of need is under way, or failed a moment ago.
    not_before: Mono,
    /// When a reused connection last closed under a request.
    stale_at: Option<Mono>,
}

impl std::fmt::Debug for Kept {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Kept({})", self.idle.len())
    }
}

/// How connections are kept.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Keeping {
    /// Patience with an idle connection whose peer announced none.
    pub(crate) idle: Duration,
    /// Most idle connections.
    pub(crate) most: usize,
    /// Idle connections held ready.
    pub(crate) warm: usize,
}

impl Instance {
    pub(crate) fn new(
        spec: Upstream,
        account: Option<Arc<Account>>,
        replicas: Arc<Lock<Replicas>>,
        index: usize,
    ) -> Self {
        let state = Lock::new(upstream::Instance::new(&spec.terms));
        Self {
            validators: Validators::of(&spec),
            spec,
            account,
            run: Arc::new(Run { state, kept: Lock::default(), replicas, index, watching: Lock::default() }),
        }
    }

    /// Whether calls under `spec` may go on over this instance's connections and state.
    pub(crate) fn is_same(&self, spec: &Upstream) -> bool {
        self.spec == *spec
    }

    /// The instance under a new `spec` for the same server: its state goes on, its connections too.
    pub(crate) fn renewed(&self, spec: Upstream, account: Option<Arc<Account>>, now: Mono) -> Self {
        self.run.state.lock().limit(&spec.terms, now);
        Self { validators: Validators::of(&spec), spec, account, run: Arc::clone(&self.run) }
    }

    /// Whether `spec` is for the same server.
    pub(crate) fn is_at(&self, origin: &Origin) -> bool {
        self.spec.origin == *origin
    }

    /// What it can do for a call; `None`: nothing, with any key that did not fail it.
    ///
    /// # Errors
    /// [`Barred`]: its provider keeps every key away.
    pub(crate) fn offer(&self, wanted: Wanted<'_>, now: Mono) -> Result<Option<Offer>, Barred> {
        let offer = self.run.state.lock().offer(wanted.call.tokens, now);
        let (Some(account), Offer::Free) = (&self.account, offer) else {
            return Ok(Some(offer));
        };
        match account.offer(wanted.of_key(), wanted.tried.keys_of(&self.spec.name), now) {
            KeysOffer::Free => Ok(Some(offer)),
            KeysOffer::Full { until } => Ok(Some(Offer::Full { until })),
            KeysOffer::Barred(barred) => Err(barred),
            KeysOffer::None => Ok(None),
        }
    }

    pub(crate) fn is_in(&self) -> bool {
        self.run
            .replicas
            .lock()
            .breaker(self.index())
            .is_some_and(|breaker| breaker.tripped().is_none() && !breaker.is_latched())
    }

    pub(crate) fn index(&self) -> usize {
        self.run.index
    }

    pub(crate) fn watching(&self) -> &Lock<Watching> {
        &self.run.watching
    }

    pub(crate) fn tell(&self, gauges: Gauges, now: Mono) {
        self.run.replicas.lock().tell(self.index(), gauges, now);
    }

    /// It is configured no more.
    pub(crate) fn retire(&self) {
        self.run.replicas.lock().remove(self.index());
        let ended = std::mem::take(&mut *self.run.watching.lock());
        drop(ended);
    }

    /// What its limits and keys give a call.
    fn admit(&self, wanted: Wanted<'_>, now: Mono) -> Option<(Ticket, Option<KeyLease>)> {
        let mut ticket = self.run.state.lock().take(wanted.call.tokens, now)?;
        let Some(account) = &self.account else { return Some((ticket, None)) };
        let key = account.take(wanted.of_key(), wanted.tried.keys_of(&self.spec.name), now, draw(now));
        if key.is_none() {
            let mut state = self.run.state.lock();
            state.settle(&mut ticket, 0);
            state.end(Health::Unknown, now);
        }
        Some((ticket, Some(key?)))
    }

    pub(crate) fn outstanding(&self) -> u32 {
        self.run.state.lock().outstanding()
    }

    pub(crate) fn idle(&self) -> usize {
        self.run.kept.lock().idle.len()
    }

    /// A kept connection that its peer has not closed. The most recently used first, so that the others may age.
    pub(crate) fn reuse(&self, now: Mono, keeping: Keeping) -> Option<Connection> {
        let mut kept = self.run.kept.lock();
        while let Some(mut connection) = kept.idle.pop() {
            if connection.is_usable(now, keeping.idle) {
                if let Some(shared) = connection.share() {
                    kept.idle.push(shared);
                }
                return Some(connection);
            }
        }
        None
    }

    /// Records that a reused connection closed under a request.
    pub(crate) fn note_stale_connection(&self, now: Mono) {
        self.run.kept.lock().stale_at = Some(now);
    }

    /// Whether that happened so recently that a retry should dial: the other idle connections may be closing too.
    pub(crate) fn had_stale_connection(&self, now: Mono) -> bool {
        /// Longer than a retry's back-off and the round trip to its edge.
        const RECENT: Duration = Duration::from_secs(3);
        self.run.kept.lock().stale_at.is_some_and(|at| now.since(at) < RECENT)
    }

    /// Takes back a connection whose answer was read to its end.
    pub(crate) fn keep(&self, mut connection: Connection, now: Mono, keeping: Keeping) {
        // A shared one never left.
        if connection.is_shared() || !connection.rest(now) {
            return;
        }
        let mut kept = self.run.kept.lock();
        if kept.idle.len() < keeping.most {
            kept.idle.push(connection);
        }
    }

    /// Lets other calls share a new connection, where its protocol can.
    pub(crate) fn offer_shared(&self, connection: &Connection) {
        if let Some(shared) = connection.share() {
            self.run.kept.lock().idle.push(shared);
        }
    }

    /// Closes kept connections that ended or aged; true when another should be dialled ahead of need.
    pub(crate) fn sweep(&self, now: Mono, keeping: Keeping) -> bool {
        let healthy = self.is_in();
        let mut kept = self.run.kept.lock();
        kept.idle.retain_mut(|connection| connection.is_usable(now, keeping.idle));
        let wanted = healthy
            && self.spec.origin.transport().is_pooled()
            && kept.idle.len() < keeping.warm
            && now >= kept.not_before;
        if wanted {
            kept.not_before = now + DIAL_WITHIN + DIAL_AGAIN;
        }
        wanted
    }

    /// Dials ahead of need.
    pub(crate) async fn warm(&self, host: &Host, tls: Option<&Tls>) {
        match self.dial(host, tls, DIAL_WITHIN).await {
            Ok(mut connection) => {
                let now = host.now();
                connection.begin_rest(now);
                let mut kept = self.run.kept.lock();
                kept.idle.insert(0, connection);
                kept.not_before = now;
            }
            Err(_fault) => {
                tracing::debug!(upstream = %self.spec.name, model = %self.spec.model, "cannot connect ahead of need");
                self.run.kept.lock().not_before = host.now() + DIAL_AGAIN;
            }
        }
    }

    /// A new connection, within `limit`.
    pub(crate) async fn dial(
        &self,
        host: &Host,
        tls: Option<&Tls>,
        limit: Duration,
    ) -> Result<Connection, Fault> {
        let dial = async {
            let (stream, h2) = self.connect(host, tls).await?;
            Connection::open(host, stream, h2 || self.spec.origin.transport() == Transport::Grpc).await
        };
        host.timeout(limit, dial).await.unwrap_or(Err(Fault::Connect))
    }

    /// A new byte stream, and whether TLS agreed on HTTP/2.
    pub(crate) async fn connect(&self, host: &Host, tls: Option<&Tls>) -> Result<(ByteStream, bool), Fault> {
        let origin = &self.spec.origin;
        let stream = host.connect(origin.host(), origin.port()).await.map_err(|error| {
            tracing::debug!(upstream = %self.spec.name, %error, "cannot connect");
            Fault::Connect
        })?;
        if !origin.is_tls() {
            return Ok((stream, false));
        }
        tls.ok_or(Fault::Connect)?.secure(stream, origin.host()).await.map_err(|error| {
            tracing::debug!(upstream = %self.spec.name, %error, "cannot secure the connection");
            Fault::Connect
        })
    }
}

/// A call's place at an instance. Dropping it gives the place back; unless told otherwise it says nothing about the
/// instance, as when the caller left.
#[derive(Debug)]
pub(crate) struct Lease {
    instance: Arc<Instance>,
    line: Arc<Places>,
    shared: Arc<Shared>,
    ticket: Ticket,
    key: Option<KeyLease>,
    health: Health,
    /// Until it is dropped.
    seat: Option<Seat>,
    began: Mono,
    is_prompt: bool,
    is_probe: bool,
    tenant: TenantName,
    /// Whether the server may have seen it.
    is_sent: bool,
    /// Whether its breaker has heard of an answer.
    is_answered: bool,
    /// When the first token of a whole answer was written, as far as that can be told.
    first_token: Duration,
}

/// A seat at the chosen instance, with the replica set that takes it back if the instance refuses the call.
pub(crate) struct ChosenSeat<'a> {
    pub(crate) replicas: &'a mut Replicas,
    pub(crate) seat: Seat,
}

impl Lease {
    /// Takes a place; `None` when the offer changed since it was made.
    pub(crate) fn take(
        instance: &Arc<Instance>,
        ChosenSeat { replicas, mut seat }: ChosenSeat<'_>,
        line: &Arc<Places>,
        shared: &Arc<Shared>,
        now: Mono,
        wanted: Wanted<'_>,
    ) -> Option<Self> {
        let Some((ticket, key)) = instance.admit(wanted, now) else {
            replicas.end(seat);
            return None;
        };
        let is_prompt = wanted.call.is_prompt();
        if !is_prompt {
            replicas.lose_sight(&mut seat, now);
        }
        let (instance, line, shared) = (Arc::clone(instance), Arc::clone(line), Arc::clone(shared));
        Some(Self {
            instance,
            line,
            shared,
            ticket,
            key,
            health: Health::Unknown,
            seat: Some(seat),
            began: now,
            is_prompt,
            is_probe: false,
            tenant: wanted.call.tenant.clone(),
            is_sent: false,
            is_answered: false,
            first_token: Duration::ZERO,
        })
    }

    /// The call is our own. A server that finds fault with it is alive all the same.
    pub(crate) const fn probes(&mut self) {
        self.is_probe = true;
    }

    /// The server may have seen the call: what goes wrong from here on may be the call's doing.
    pub(crate) const fn sent(&mut self) {
        self.is_sent = true;
    }

    fn answer(&self, now: Mono) -> Outcome {
        Outcome::Answered(match (self.is_probe, self.is_prompt) {
            (true, _) => Duration::ZERO,
            (false, true) => now.since(self.began),
            (false, false) => self.first_token,
        })
    }

    fn outcome(&self, health: Health, now: Mono) -> Option<Outcome> {
        match health {
            Health::Good => (!self.is_answered).then(|| self.answer(now)),
            Health::Paced(_) | Health::Limited(Some(_)) => Some(Outcome::Answered(Duration::ZERO)),
            Health::Unknown | Health::Missing | Health::Limited(None) => {
                self.is_probe.then(|| self.answer(now))
            }
            Health::TimedOut => Some(Outcome::TimedOut),
            Health::Failed | Health::Refused | Health::Forbidden | Health::Broken => Some(Outcome::Failed),
        }
    }

    /// Where a probe can settle it, one is asked for: about errors that only one tenant gets, and about calls that were left waiting.
    fn weigh(&self, outcome: Option<Outcome>, replicas: &mut Replicas, now: Mono) -> Option<Outcome> {
        let (spec, index) = (&self.instance.spec, self.instance.index());
        let was_left_waiting =
            !self.is_answered && now >= self.began + Duration::from_millis(spec.serving.slow_ms.into());
        match outcome {
            _ if spec.probe.is_none() => {}
            Some(Outcome::Failed | Outcome::TimedOut) if self.is_sent => {
                if !replicas.witnesses.accuses(index, &self.tenant, now) && !self.is_probe {
                    replicas.breaker(index)?.doubt(now);
                    return None;
                }
            }
            None if was_left_waiting => {
                return replicas.breaker(index)?.doubt(now).then_some(Outcome::TimedOut);
            }
            _ if self.health == Health::Good && !self.is_probe => {
                replicas.witnesses.answered(&self.tenant, now);
            }
            Some(_) | None => {}
        }
        outcome
    }

    /// Tells the breaker how the call ended, and gives the seat back.
    fn leave_seat(&mut self, health: Health, now: Mono) -> Option<()> {
        let mut seat = self.seat.take()?;
        let mut replicas = self.instance.run.replicas.lock();
        let outcome = self.weigh(self.outcome(health, now), &mut replicas, now);
        // Errors may repeat a caller's words, so those alone do not take the last replica from others.
        let is_broken = health == Health::Broken
            && (replicas.has_stand_in(now) || !replicas.witnesses.serves_others(&self.tenant, now));
        let breaker = replicas.breaker(seat.replica())?;
        let was_in = breaker.tripped().is_none();
        match outcome {
            Some(_) if is_broken && was_in => breaker.open(Trip::Broken, now, draw(now)),
            Some(outcome) => replicas.record(&mut seat, outcome, now, draw(now)),
            None => breaker.abandon(seat.pass(), now),
        }
        replicas.end(seat);
        let why = replicas.breaker(self.instance.index())?.tripped().filter(|_| was_in)?.as_str();
        drop(replicas);
        tracing::warn!(upstream = %self.instance.spec.name, model = %self.instance.spec.model, why, "instance is out");
        Some(())
    }

    pub(crate) const fn instance(&self) -> &Arc<Instance> {
        &self.instance
    }

    /// The name of the key that the call is made with.
    pub(crate) fn key(&self) -> Option<&Name> {
        self.key.as_ref().map(KeyLease::name)
    }

    /// What makes the call known to its upstream.
    pub(crate) fn credential(&self) -> Option<&Credential> {
        self.key.as_ref().map(KeyLease::credential).or(self.instance.spec.credential.as_ref())
    }

    /// The head of an answer is here: its headers may tell the server's load, and what is left of the key's limits.
    pub(crate) fn learn(&mut self, headers: &mut HeaderMap) {
        if let Some(load) = headers.remove("endpoint-load-metrics") {
            self.instance.tell(Gauges::of_orca(load.to_str().unwrap_or_default()), self.shared.host.now());
        }
        if let Some(key) = &self.key {
            let text = |name| headers.get(name).and_then(|value| value.to_str().ok());
            let host = &self.shared.host;
            key.learn(&Quota::read(text, host.wall()), host.now(), &self.shared.options.keys);
        }
    }

    /// An answer begins: the instance is healthy, whatever becomes of the answer's rest.
    pub(crate) fn answered(&mut self, now: Mono) {
        let outcome = self.answer(now);
        if let Some(seat) = &mut self.seat {
            self.instance.run.replicas.lock().record(seat, outcome, now, draw(now));
        }
        self.is_answered = true;
        if let Some(key) = &self.key {
            key.answered();
        }
    }

    /// What the call used, where that is known: what it was thought to use at most counts until then.
    pub(crate) fn settle(&mut self, usage: Option<Usage>) {
        let whole = self.shared.host.now().since(self.began);
        self.first_token = Speed::of(self.instance.spec.serving.speed).first_token_of(whole, usage.as_ref());
        if let Some(usage) = usage {
            let tokens = usage.input.saturating_add(usage.output);
            self.instance.run.state.lock().settle(&mut self.ticket, tokens.0);
            if let Some(key) = &mut self.key {
                key.settle(usage);
            }
        }
    }

    /// What the call's end says about the instance, or about the key.
    pub(crate) const fn judge(&mut self, health: Health) {
        self.health = health;
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        let now = self.shared.host.now();
        let of_key = self.key.is_some() && self.health.is_of_key();
        let health = if of_key { Health::Unknown } else { self.health };
        self.leave_seat(health, now);
        self.instance.run.state.lock().end(health, now);
        match &self.key {
            None => self.shared.serve_line(&self.line),
            Some(key) => {
                key.end(self.health, now, draw(now), &self.shared.options.keys);
                key.account().lines().iter().for_each(|line| self.shared.serve_line(line));
            }
        }
    }
}

/// A number to spread waits with; the low digits of a nanosecond clock serve (splitmix64).
pub(crate) const fn draw(now: Mono) -> u64 {
    let mixed = now.as_nanos().wrapping_add(0x9E37_79B9_7F4A_7C15);
    let mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
    let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
    mixed ^ (mixed >> 31)
}

/// What an operator may know of an instance.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InstanceStatus {
    /// Its model.
    pub model: base::ModelName,
    /// Its name.
    pub name: Name,
    /// Whether calls are given to it.
    pub serving: bool,
    /// Calls it serves.
    pub outstanding: u32,
    /// Connections at rest.
    pub idle: usize,
}

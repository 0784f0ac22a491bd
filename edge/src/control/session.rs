//! What is said in a session with central: messages in, messages out, told the time, no stream in sight.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use base::{Epoch, Incarnation, Mono, Stamp};
use runtime::{Host, Lock, Stop};
use tokio::sync::Notify;
use wire::catalog::{Catalog, Change};
use wire::control::{Health, Hello, MissingTokenizer, NodeAddr, ToCentral, ToEdge};

use super::Distances;
use super::assembly::{Assembly, Installer};
use crate::budget::Purse;
use crate::snapshot::Snapshots;
use crate::tokenize::Counting;

/// Receipts in one message.
const BATCH: usize = 256;
/// Receipts under way at once, per incarnation; central lets eight messages wait.
const WINDOW: u64 = 1_536;
/// Receipts and last words that were not answered are sent again after this long: the leader may have failed.
const AGAIN: Duration = Duration::from_secs(2);
const HEALTH_EACH: Duration = Duration::from_secs(1);

/// One edge's side of its sessions.
#[derive(Debug)]
pub(super) struct Session {
    host: Host,
    boot: u64,
    advertise: SocketAddr,
    draining: Stop,
    snapshots: Snapshots,
    purse: Purse,
    counting: Counting,
    installer: Installer,
    state: Lock<State>,
    level_raised: Notify,
}

#[derive(Debug, Default)]
struct State {
    welcomed: bool,
    /// A session was welcomed once in this process's life.
    met: bool,
    leaving: bool,
    bye: bool,
    nodes: Stamp,
    applied: Option<(Stamp, Epoch)>,
    assembly: Assembly,
    /// A configuration that has arrived whole and is not yet in force.
    assembled: Option<(Stamp, Catalog)>,
    sent: BTreeMap<Incarnation, Sent>,
    last_words: BTreeMap<Incarnation, Mono>,
    health_due: Mono,
    /// The tokenizers that central knows to be missing here.
    missing: Arc<Vec<MissingTokenizer>>,
    heard: Distances,
}

/// How far receipts were sent in this session.
#[derive(Clone, Copy, Debug)]
struct Sent {
    next: u64,
    acked: u64,
    moved: Mono,
}

/// What a message from central comes to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// The session goes on.
    On,
    /// The identity was taken by another process.
    Superseded,
}

impl Session {
    pub(super) fn new(
        host: &Host,
        advertise: SocketAddr,
        draining: Stop,
        snapshots: Snapshots,
        purse: Purse,
        counting: Counting,
    ) -> Self {
        let boot = host.random_u64();
        let state = Lock::default();
        Self {
            installer: Installer::new(&snapshots, &purse),
            host: host.clone(),
            boot,
            advertise,
            draining,
            snapshots,
            purse,
            counting,
            state,
            level_raised: Notify::new(),
        }
    }

    pub(super) const fn snapshots(&self) -> &Snapshots {
        &self.snapshots
    }

    /// The first message of a session.
    pub(super) fn hello(&self) -> Hello {
        let (resume, last) = self.purse.incarnations();
        let snapshot = self.snapshots.load();
        let have = (snapshot.epoch() > Epoch(0)).then(|| (snapshot.stamp(), snapshot.epoch()));
        Hello {
            level: self.host.formats().supported(),
            build: env!("CARGO_PKG_VERSION").to_owned(),
            boot: self.boot,
            resume,
            last,
            mesh: self.advertise,
            have,
        }
    }

    pub(super) fn is_welcomed(&self) -> bool {
        self.state.lock().welcomed
    }

    /// The session is over; the next begins anew.
    pub(super) fn ended(&self) {
        let mut state = self.state.lock();
        state.welcomed = false;
        state.missing = Arc::default();
        state.assembly = Assembly::default();
        state.sent.clear();
        state.last_words.clear();
        drop(state);
        self.purse.detached();
    }

    /// Begins to leave: nothing is taken any more, everything is settled and given back.
    pub(super) fn leave(&self) {
        self.state.lock().leaving = true;
        self.purse.retire();
    }

    /// Whether the last message was [`ToCentral::Bye`].
    pub(super) fn has_left(&self) -> bool {
        self.state.lock().bye
    }

    /// Without any session since the start: takes up the journal's newest incarnation. Whether there was one.
    pub(super) fn take_up_journal(&self) -> bool {
        !self.state.lock().met && self.purse.adopt()
    }

    /// Waits until central should hear something.
    pub(super) async fn news(&self) {
        self.purse.news().await;
    }

    /// Round trips, for the next health message.
    pub(super) fn heard(&self, distances: Distances) {
        self.state.lock().heard = distances;
    }

    /// Takes a message from central. A configuration is in force only after [`Session::take_installation`].
    ///
    /// # Errors
    /// Why the session must end, in words.
    pub(super) fn incoming(&self, message: ToEdge) -> Result<Step, String> {
        match message {
            ToEdge::Welcome(welcome) => {
                self.raise_level(welcome.level);
                self.purse.welcome(&welcome);
                let mut state = self.state.lock();
                (state.welcomed, state.met, state.health_due) = (true, true, self.host.now());
                drop(state);
                tracing::info!(incarnation = %welcome.incarnation, level = welcome.level, "attached to central");
            }
            ToEdge::Part(part) => self.state.lock().assembly.part(&self.snapshots.load(), part.0)?,
            ToEdge::Snapshot { stamp, epoch, objects } => {
                let mut state = self.state.lock();
                state.assembled =
                    Some((stamp, state.assembly.snapshot(&self.snapshots.load(), epoch, objects)?));
            }
            ToEdge::Delta { stamp, from, epoch, changes } => self.delta(stamp, from, epoch, changes)?,
            ToEdge::Nodes { stamp, nodes } => self.nodes(stamp, nodes),
            ToEdge::Grants(grants) => self.purse.granted(&grants),
            ToEdge::ReceiptsApplied { incarnation, next } => self.purse.applied(incarnation, next),
            ToEdge::Closed { incarnation } => {
                tracing::info!(%incarnation, "an earlier incarnation is closed");
                self.purse.closed(incarnation);
            }
            ToEdge::Current { .. } => self.snapshots.refreshed(self.host.now()),
            ToEdge::Superseded if base::mutant!(SupersededGoesOn) => {}
            ToEdge::Superseded => return Ok(Step::Superseded),
            ToEdge::Unavailable { why } => return Err(why),
            ToEdge::Level(level) => self.raise_level(level.0),
        }
        Ok(Step::On)
    }

    fn raise_level(&self, level: u16) {
        if self.host.formats().raise(level) {
            tracing::info!(level, "the mesh uses a new level");
            self.level_raised.notify_one();
        }
    }

    /// Notified when the format level in force rises.
    pub(super) const fn level_raised(&self) -> &Notify {
        &self.level_raised
    }

    /// The tokenizers that are missing, when central knows of others.
    pub(super) fn missing_tokenizers(&self) -> Option<Arc<Vec<MissingTokenizer>>> {
        let missing = self.counting.missing();
        let known = std::mem::replace(&mut self.state.lock().missing, Arc::clone(&missing));
        (known != missing).then_some(missing)
    }

    /// What to tell central now.
    pub(super) fn outgoing(&self) -> Vec<ToCentral> {
        let now = self.host.now();
        let mut state = self.state.lock();
        let mut messages: Vec<ToCentral> = Vec::new();
        if let Some((stamp, epoch)) = state.applied.take() {
            messages.push(ToCentral::Applied { stamp, epoch });
        }
        messages.extend(self.purse.report().map(ToCentral::Report));
        self.receipts(&mut state, now, &mut messages);
        self.last_words(&mut state, now, &mut messages);
        if now >= state.health_due {
            state.health_due = now + HEALTH_EACH;
            messages.push(ToCentral::Health(self.health(&state)));
        }
        if state.leaving && self.purse.is_settled() {
            state.bye = true;
            messages.push(ToCentral::Bye);
        }
        messages
    }

    fn receipts(&self, state: &mut State, now: Mono, messages: &mut Vec<ToCentral>) {
        for (incarnation, acked) in self.purse.unsent() {
            let fresh = Sent { next: acked, acked, moved: now };
            let sent = state.sent.entry(incarnation).or_insert(fresh);
            if acked > sent.acked || sent.next <= acked {
                (sent.acked, sent.moved, sent.next) = (acked, now, sent.next.max(acked));
            } else if now.since(sent.moved) >= AGAIN {
                *sent = fresh;
            }
            while sent.next < acked.saturating_add(WINDOW) {
                let Some(batch) = self.purse.batch(incarnation, sent.next, BATCH) else { break };
                sent.next = batch.first.saturating_add(batch.receipts.len() as u64);
                if base::mutant!(ReceiptsForgotten) {
                    self.purse.applied(incarnation, sent.next);
                }
                messages.push(ToCentral::Receipts(batch));
            }
        }
    }

    fn last_words(&self, state: &mut State, now: Mono, messages: &mut Vec<ToCentral>) {
        for last_word in self.purse.finals() {
            let said = state.last_words.get(&last_word.incarnation);
            if said.is_none_or(|at| now.since(*at) >= AGAIN) {
                state.last_words.insert(last_word.incarnation, now);
                messages.push(ToCentral::Final(last_word));
            }
        }
    }

    fn health(&self, state: &State) -> Health {
        let micros = |time: &Duration| u32::try_from(time.as_micros()).unwrap_or(u32::MAX);
        let links = state.heard.iter().map(|(node, time)| (node.clone(), micros(time))).collect();
        Health { in_flight: self.purse.open_calls(), draining: self.draining.is_wanted(), links }
    }

    fn delta(&self, stamp: Stamp, from: Epoch, epoch: Epoch, changes: Vec<Change>) -> Result<(), String> {
        let (current, mut state) = (self.snapshots.load(), self.state.lock());
        if current.stamp() >= stamp {
            // The installation of an earlier session finished after this one's hello.
            state.assembly = Assembly::default();
            state.applied = Some((current.stamp(), current.epoch()));
        } else {
            state.assembled = Some((stamp, state.assembly.delta(&current, from, epoch, changes)?));
        }
        Ok(())
    }

    /// The work that puts a configuration in force, if the last message completed one. It takes long for a large change,
    /// and must end before the next message is taken.
    pub(super) fn take_installation(&self) -> Option<impl FnOnce() + Send + use<>> {
        let (stamp, catalog) = self.state.lock().assembled.take()?;
        let (installer, now) = (self.installer.clone(), self.host.now());
        Some(move || installer.install(stamp, &catalog, now))
    }

    /// Notes the configuration in force for the next message to central.
    pub(super) fn installed(&self) {
        let snapshot = self.snapshots.load();
        self.state.lock().applied = Some((snapshot.stamp(), snapshot.epoch()));
    }

    fn nodes(&self, stamp: Stamp, nodes: Vec<NodeAddr>) {
        let mut state = self.state.lock();
        if stamp >= state.nodes {
            state.nodes = stamp;
            drop(state);
            self.snapshots.install_nodes(nodes);
        }
    }
}

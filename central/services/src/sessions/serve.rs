//! Serves one control session, from its `Hello` to its end.

mod mutants;

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use base::Name;
use bytes::Bytes;
use central_core::rollouts::RolloutCommand;
use central_core::{Command, CommandReply, Registration, ReplicatedState};
use mesh::{FrameReceiver, FrameSender, MeshConnection, MeshError};
use runtime::{AbortOnDrop, Elapsed};
use tokio::sync::mpsc;
use wire::control::{Hello, ToCentral};
use wire::frame::FrameKind;

use super::inbox::ReceiptInbox;
use super::table::{NewSession, OutgoingItem};
use super::{EdgeSessions, HELLO_TIMEOUT, QUEUE_CAPACITY, encoded, unavailable};

/// Maximum final reports and rollout reports per edge that wait for the log. Further ones are dropped; the edge retains
/// and resends whatever is not acknowledged.
const MAX_QUEUED_SETTLEMENTS: usize = 8;

/// How long a session's last message may take to reach the edge.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// The reason that a draining node gives for refusing a session.
const STOPPING: &str = "this central node is stopping";

/// The reason why a session ended, for the log.
type EndReason = String;

/// The state of an active session. Dropping it detaches the edge.
struct ActiveSession {
    sessions: EdgeSessions,
    edge: Name,
    boot: u64,
    serial: u64,
    settlements: mpsc::Sender<Command>,
    inbox: Arc<ReceiptInbox>,
    _tasks: [AbortOnDrop<()>; 2],
}

impl Drop for ActiveSession {
    fn drop(&mut self) {
        self.sessions.shared.table.lock().detach(&self.edge, self.boot, self.serial);
    }
}

impl EdgeSessions {
    /// Serves the control session that an edge opened, until it ends.
    pub async fn serve(
        &self,
        connection: &MeshConnection,
        mut sender: FrameSender,
        mut receiver: FrameReceiver,
    ) {
        let edge = connection.peer().node.clone();
        let hello = match self.read_hello(&mut receiver).await {
            Ok(hello) => hello,
            Err(why) => return tracing::warn!(%edge, %why, "an edge opened a session without a hello"),
        };
        let elsewhere = match (self.shared.stop.is_requested(), *self.shared.has_quorum.borrow()) {
            (true, _current) => Some(STOPPING),
            (false, false) => Some(super::NOT_CONFIRMED),
            (false, true) => None,
        };
        if let Some(why) = elsewhere {
            tracing::debug!(%edge, why, "redirecting an edge to another central node");
            return refuse(&mut sender, why).await;
        }
        // Streams between edges negotiate no level, so an older edge is kept out of the mesh altogether.
        let level = self.shared.consensus.read(ReplicatedState::level);
        if hello.level < level {
            tracing::warn!(%edge, supported = hello.level, level, "refused an edge that is too old for the mesh");
            return refuse(&mut sender, &super::too_old(level)).await;
        }
        sender.set_priority(1);
        if let Err(why) = self.reconcile(&edge, &hello, &mut sender, &mut receiver).await {
            tracing::debug!(%edge, %why, "cannot reconcile central with an edge");
            return refuse(&mut sender, &why).await;
        }
        let hello = Hello { progress: None, ..hello };
        let (session, outgoing) = self.attach(connection, &hello);
        let writer = self.shared.host.spawn("session-write", write(sender, outgoing)).abort_on_drop();
        let ended = self.run(&session, connection, hello, receiver, writer).await;
        tracing::info!(%edge, boot = session.boot, why = %ended, "an edge's session ended");
    }

    async fn read_hello(&self, receiver: &mut FrameReceiver) -> Result<Hello, String> {
        let first = receiver.expect::<ToCentral>(FrameKind::TO_CENTRAL);
        match self.shared.host.timeout(HELLO_TIMEOUT, first).await {
            Ok(Ok(ToCentral::Hello(hello))) => Ok(hello),
            Ok(Ok(_other)) => Err("unexpected first message".to_owned()),
            Ok(Err(error)) => Err(error.to_string()),
            Err(Elapsed) => Err("timed out".to_owned()),
        }
    }

    fn attach(
        &self,
        connection: &MeshConnection,
        hello: &Hello,
    ) -> (ActiveSession, mpsc::Receiver<OutgoingItem>) {
        let peer = connection.peer();
        let (queue, outgoing) = mpsc::channel(QUEUE_CAPACITY);
        let new_session = NewSession {
            edge: peer.node.clone(),
            region: peer.region.clone(),
            boot: hello.boot,
            supported: hello.level,
            have: hello.have,
        };
        let serial = self.shared.table.lock().attach(new_session, queue);
        let (settlements, queue) = mpsc::channel(MAX_QUEUED_SETTLEMENTS);
        let settler = self.shared.host.spawn("session-settle", settle(self.clone(), queue)).abort_on_drop();
        let edge = peer.node.clone();
        let boot = hello.boot;
        let (inbox, committer) = self.open_inbox(&edge);
        let session = ActiveSession {
            sessions: self.clone(),
            edge,
            boot,
            serial,
            settlements,
            inbox,
            _tasks: [settler, committer],
        };
        (session, outgoing)
    }

    async fn run(
        &self,
        session: &ActiveSession,
        connection: &MeshConnection,
        hello: Hello,
        receiver: FrameReceiver,
        mut writer: AbortOnDrop<EndReason>,
    ) -> EndReason {
        let hello = Hello { mesh: reachable_address(hello.mesh, connection.remote().ip()), ..hello };
        let certificate = connection.peer_certificate();
        let issued = certificate.and_then(|der| mesh::pki::describe(&der).ok()).map(|info| info.issued());
        let edge = session.edge.clone();
        let region = connection.peer().region.clone();
        let registration = Registration { edge, region, hello, issued };
        let mut reading = std::pin::pin!(read(session, receiver));
        // If the edge disconnects before it is registered, cancel the proposal: a late one would supersede the edge's
        // next process.
        tokio::select! {
            biased;
            end = &mut reading => return end,
            () = self.register(session, registration) => {}
        }
        tokio::select! {
            biased;
            () = self.shared.stop.requested() => {
                self.close(session, STOPPING);
                ended(writer.await)
            }
            end = &mut writer => ended(end),
            end = reading => end,
        }
    }

    async fn register(&self, session: &ActiveSession, registration: Registration) {
        match self.shared.consensus.propose(Command::Register(registration)).await {
            Ok(CommandReply::Registered(incarnation)) => {
                tracing::info!(edge = %session.edge, boot = session.boot, %incarnation, "an edge is attached");
            }
            Ok(CommandReply::Refused(why)) => self.close(session, &why.to_string()),
            // An effect of the same entry sends the session's last message.
            Ok(_superseded) => {}
            Err(error) => self.close(session, &error.to_string()),
        }
    }

    /// Ends a session and sends its edge the reason.
    fn close(&self, session: &ActiveSession, why: &str) {
        if let Some(last) = encoded(&unavailable(why)) {
            self.shared.table.lock().end(&session.edge, session.boot, last);
        }
    }
}

/// The address at which peers reach an edge that connected from `source`. An advertised name that has not resolved, or that
/// resolves to loopback on the edge's own machine, is of no use to them.
fn reachable_address(advertised: SocketAddr, source: IpAddr) -> SocketAddr {
    let ip = advertised.ip();
    let source = source.to_canonical();
    match ip.is_unspecified() || (ip.is_loopback() && !source.is_loopback()) {
        true => SocketAddr::new(source, advertised.port()),
        false => advertised,
    }
}

fn ended(end: Result<EndReason, runtime::JoinError>) -> EndReason {
    end.unwrap_or_else(|_gone| "the session's writer was aborted".to_owned())
}

async fn refuse(sender: &mut FrameSender, why: &str) {
    let sent = sender.send(FrameKind::TO_EDGE, &unavailable(why)).await.and_then(|()| sender.finish());
    if sent.is_ok() {
        sender.stopped().await;
    }
}

/// Writes queued messages to the edge in order.
async fn write(mut sender: FrameSender, mut outgoing: mpsc::Receiver<OutgoingItem>) -> EndReason {
    while let Some(next) = outgoing.recv().await {
        let sent = match next {
            OutgoingItem::Message(payload) => sender.send_frame(FrameKind::TO_EDGE, payload).await,
            OutgoingItem::Update(update) => match update.send(&mut sender).await {
                Ok(()) => Ok(()),
                Err(why) => return why,
            },
            OutgoingItem::Last(payload) => {
                return match send_last(&mut sender, payload).await {
                    Ok(()) => "central closed the session".to_owned(),
                    Err(error) => error.to_string(),
                };
            }
        };
        if let Err(error) = sent {
            return error.to_string();
        }
    }
    "replaced by another session, or the edge stopped reading".to_owned()
}

async fn send_last(sender: &mut FrameSender, payload: Bytes) -> Result<(), MeshError> {
    sender.send_frame(FrameKind::TO_EDGE, payload).await?;
    sender.finish()?;
    let read = sender.stopped();
    if let Some(host) = runtime::current() {
        // An edge that does not read the last message still sees the stream end.
        let _read = host.timeout(CLOSE_TIMEOUT, read).await;
    }
    Ok(())
}

/// Reads and handles the edge's messages until the session ends.
async fn read(session: &ActiveSession, mut receiver: FrameReceiver) -> EndReason {
    loop {
        let message = match receiver.recv().await {
            Ok(Some(frame)) if frame.kind == FrameKind::TO_CENTRAL => frame.decode::<ToCentral>(),
            Ok(Some(frame)) if frame.kind == FrameKind::MISSING_TOKENIZERS => match frame.decode() {
                Ok(missing) => {
                    let update = |status: &mut super::AttachedEdge| status.missing = missing;
                    session.sessions.shared.table.lock().update_status(&session.edge, session.boot, update);
                    continue;
                }
                Err(error) => return error.to_string(),
            },
            Ok(Some(_other)) => continue,
            Ok(None) => return "the edge closed it".to_owned(),
            Err(error) => return error.to_string(),
        };
        match message {
            Ok(ToCentral::Bye) => return handle_bye(session).await,
            Ok(message) => handle_message(session, message),
            Err(error) => return error.to_string(),
        }
    }
}

fn handle_message(session: &ActiveSession, message: ToCentral) {
    let sessions = &session.sessions.shared;
    match message {
        ToCentral::Report(report) => {
            if base::mutant!(GrantBeforeCommit) {
                mutants::grant_early(session, &report);
            }
            sessions.reports.enqueue(&session.edge, report);
        }
        ToCentral::Receipts(batch) => session.inbox.add(batch),
        ToCentral::FinalReport(report) => {
            queue_settlement(session, Command::FinalReport { edge: session.edge.clone(), report });
        }
        ToCentral::Transfers(batch) => {
            queue_settlement(session, Command::Transfers((session.edge.clone(), batch)));
        }
        ToCentral::Applied { stamp, epoch } => {
            let update = |status: &mut super::AttachedEdge| status.applied = Some((stamp, epoch));
            sessions.table.lock().update_status(&session.edge, session.boot, update);
        }
        ToCentral::Health(health) => {
            sessions.table.lock().update_status(&session.edge, session.boot, |status| status.health = health);
        }
        ToCentral::Rollouts(reports) => {
            let report = RolloutCommand::Report { edge: session.edge.clone(), boot: session.boot, reports };
            queue_settlement(session, Command::Rollout(Box::new(report)));
        }
        ToCentral::UnknownSigningKey(issuer) => sessions.key_set_requests.add(issuer),
        ToCentral::Hello(_again) => tracing::debug!(edge = %session.edge, "an edge sent a second hello"),
        // Handled by `read`, which ends the session.
        ToCentral::Bye => {}
    }
}

fn queue_settlement(session: &ActiveSession, command: Command) {
    if session.settlements.try_send(command).is_err() {
        tracing::debug!(edge = %session.edge, "the settlement queue is full; the edge will resend");
    }
}

/// Proposes settlements sequentially. The acknowledgement is an effect of the entry.
async fn settle(sessions: EdgeSessions, mut queue: mpsc::Receiver<Command>) {
    while let Some(command) = queue.recv().await {
        if let Err(error) = sessions.shared.consensus.propose(command).await {
            tracing::debug!(%error, "failed to commit a settlement; the edge will resend it");
        }
    }
}

async fn handle_bye(session: &ActiveSession) -> EndReason {
    let command = Command::Leave { edge: session.edge.clone(), boot: session.boot };
    match session.sessions.shared.consensus.propose(command).await {
        Ok(_done) => "the edge shut down gracefully".to_owned(),
        Err(error) => format!("the edge shut down, but committing that failed: {error}"),
    }
}

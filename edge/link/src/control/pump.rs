//! Runs one session over one mesh stream. Reads and writes are concurrent, so that neither end can block the other by
//! not reading.

use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use mesh::{FrameReceiver, FrameSender, MeshConnection, MeshError, PeerDirectory};
use runtime::Host;
use wire::control::{StreamPurpose, ToCentral, ToEdge};
use wire::exchange;
use wire::frame::FrameKind;
use wire::ledger::ReceiptBatch;
use wire::recovery::RecordsPart;

use super::SessionEnd;
use super::session::{ControlSession, SessionStep};

/// Time for central to accept the edge, including an election; then another node is tried. A node that acknowledges
/// packets may also pause its heartbeats for this long.
const WELCOME_TIMEOUT: Duration = Duration::from_secs(3);
/// The interval between checks while no message arrives.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// Messages are batched for at least this long, so that a burst of calls produces few reports.
const BATCH_DELAY: Duration = Duration::from_millis(5);
const REPORT_INTERVAL: Duration = Duration::from_millis(250);
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a batch of receipts may wait for a stream, and for that stream to take it.
const STREAM_TIMEOUT: Duration = Duration::from_secs(15);

pub(super) async fn run(
    host: &Host,
    session: &ControlSession,
    directory: &PeerDirectory,
    connection: &MeshConnection,
) -> SessionEnd {
    let opened = host.timeout(WELCOME_TIMEOUT, connection.open(StreamPurpose::Control)).await;
    let (mut sender, mut receiver) = match opened {
        Ok(Ok(stream)) => stream,
        Ok(Err(error)) => return SessionEnd::Lost(error.to_string()),
        Err(runtime::Elapsed) => return SessionEnd::Lost("timed out opening the control stream".to_owned()),
    };
    // Credit reports go before a backlog of receipts.
    sender.set_priority(1);
    let records_wanted = AtomicBool::new(false);
    tokio::select! {
        biased;
        ended = read(host, session, connection, &mut receiver, &records_wanted) => ended,
        written = write(host, session, directory, connection, &mut sender, &records_wanted) => match written {
            Ok(()) => SessionEnd::Left,
            Err(error) => SessionEnd::Lost(error.to_string()),
        },
    }
}

async fn read(
    host: &Host,
    session: &ControlSession,
    connection: &MeshConnection,
    receiver: &mut FrameReceiver,
    records_wanted: &AtomicBool,
) -> SessionEnd {
    loop {
        let is_suspect = || session.is_welcomed() && connection.silence() >= mesh::SUSPECT_AFTER;
        let frame = match listen(host, is_suspect, receiver.recv()).await {
            Ok(Ok(Some(frame))) => frame,
            Ok(Ok(None) | Err(_)) if session.has_left() => return SessionEnd::Left,
            Ok(Ok(None)) => return SessionEnd::Lost("central ended the session".to_owned()),
            Ok(Err(error)) => return SessionEnd::Lost(error.to_string()),
            Err(runtime::Elapsed) => {
                return SessionEnd::Lost("timed out waiting for a message from central".to_owned());
            }
        };
        if frame.kind == FrameKind::RPC_REQUEST {
            records_wanted.store(true, Ordering::Relaxed);
        }
        if frame.kind != FrameKind::TO_EDGE {
            continue;
        }
        let step = frame.decode::<ToEdge>().map_err(|error| error.to_string());
        match step.and_then(|message| session.incoming(message)) {
            Ok(SessionStep::Continue) => {
                if let Some(install) = session.take_installation() {
                    if host.compute(install).await.is_err() {
                        return SessionEnd::Lost("installing the configuration was interrupted".to_owned());
                    }
                    session.installed();
                }
            }
            Ok(SessionStep::Superseded) => return SessionEnd::Superseded,
            Err(why) => return SessionEnd::Lost(why),
        }
    }
}

/// Waits for a message, unless central's node `is_suspect`. The timeout counts checks, so a pause of this process is one.
async fn listen<T>(
    host: &Host,
    is_suspect: impl Fn() -> bool,
    receiving: impl Future<Output = T>,
) -> Result<T, runtime::Elapsed> {
    let mut receiving = pin!(receiving);
    let mut waited = Duration::ZERO;
    while waited < WELCOME_TIMEOUT {
        let received = host.timeout(CHECK_INTERVAL, receiving.as_mut()).await;
        if received.is_ok() || is_suspect() {
            return received;
        }
        waited += CHECK_INTERVAL;
    }
    Err(runtime::Elapsed)
}

async fn write(
    host: &Host,
    session: &ControlSession,
    directory: &PeerDirectory,
    connection: &MeshConnection,
    sender: &mut FrameSender,
    records_wanted: &AtomicBool,
) -> Result<(), MeshError> {
    sender.send(FrameKind::TO_CENTRAL, &ToCentral::Hello(session.hello())).await?;
    loop {
        if records_wanted.swap(false, Ordering::Relaxed) {
            send_records(host, session, directory, sender).await?;
        }
        if session.is_welcomed() {
            for message in session.outgoing() {
                sender.send(FrameKind::TO_CENTRAL, &message).await?;
            }
            for batch in session.take_stream_batches() {
                drop(host.spawn("receipts", send_batch(host.clone(), connection.clone(), batch)));
            }
            if let Some(missing) = session.missing_tokenizers() {
                sender.send(FrameKind::MISSING_TOKENIZERS, &*missing).await?;
            }
        }
        if session.has_left() {
            sender.finish()?;
            // The result is ignored: central either reads to the end or has disconnected, and nothing more can be done.
            let _acknowledged = host.timeout(CLOSE_TIMEOUT, sender.stopped()).await;
            return Ok(());
        }
        host.sleep(BATCH_DELAY).await;
        let _woken = host.timeout(REPORT_INTERVAL, session.wait_for_update()).await;
    }
}

/// Sends the records from which central recovers lost state.
async fn send_records(
    host: &Host,
    session: &ControlSession,
    directory: &PeerDirectory,
    sender: &mut FrameSender,
) -> Result<(), MeshError> {
    tracing::warn!("central has lost part of its state; reporting this edge's keys and leases");
    let revoked = directory.revoked_operators();
    if !revoked.is_empty() {
        sender.send(FrameKind::RPC_REPLY, &RecordsPart::RevokedOperators(revoked)).await?;
    }
    let revoked = directory.revoked_nodes();
    if !revoked.is_empty() {
        sender.send(FrameKind::RPC_REPLY, &RecordsPart::RevokedNodes(revoked)).await?;
    }
    // The work is interrupted only when the process ends.
    for part in host.compute(session.records()).await.unwrap_or_default() {
        sender.send(FrameKind::RPC_REPLY, &part).await?;
    }
    Ok(())
}

/// Sends receipts on a stream of their own, which has its own flow control. The session acknowledges them.
async fn send_batch(host: Host, connection: MeshConnection, batch: ReceiptBatch) {
    let sending = async {
        let (mut sender, _receiver) = connection.open_request(&exchange::RECEIPTS, &batch).await?;
        sender.finish()
    };
    if !matches!(host.timeout(STREAM_TIMEOUT, sending).await, Ok(Ok(()))) {
        tracing::debug!("failed to send a batch of receipts; it will be sent again");
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_pause_of_this_process_is_not_silence_of_central() {
        let host = Host::real();
        for pause in [Duration::ZERO, Duration::from_secs(5)] {
            let mut listening = pin!(listen(&host, || false, std::future::pending::<()>()));
            assert!(listening.as_mut().now_or_never().is_none());
            tokio::time::advance(pause).await;
            let resumed = host.now();
            assert!(listening.await.is_err());
            let listened = host.now().since(resumed);
            assert!(listened.abs_diff(WELCOME_TIMEOUT) <= CHECK_INTERVAL, "{listened:?}");
        }
    }
}

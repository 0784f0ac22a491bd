//! A synthetic edge. It has a real session and the window of a real edge, but serves no requests and has no disk.

use std::io::Write as _;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use base::{Amount, Mono, Role, WindowId};
use edge_core::delivery::DeliveryWindow;
use mesh::{
    ConnectionPurpose, ExpectedPeer, FrameReceiver, FrameSender, MeshConnection, MeshEndpoint,
    NodeCredentials,
};
use runtime::{Host, Lock};
use wire::catalog::{Budget, Catalog, Change};
use wire::control::{Hello, StreamPurpose, ToCentral, ToEdge, Welcome};
use wire::frame::FrameKind;
use wire::ledger::{CreditReport, CreditReportRow, ReceiptBatch};

use crate::Fallible;
use crate::workload::{self, Workload};

/// A real edge syncs its spool, and then sends, at this interval.
const SEND_INTERVAL: Duration = Duration::from_millis(10);
/// Attempts to attach, half a second apart.
const ATTEMPTS: usize = 60;
/// The credit that is leased once from each budget: $100,000.
const CREDIT: Amount = Amount(100_000_000_000_000);

#[derive(Debug, clap::Args)]
pub(crate) struct EdgeOptions {
    /// Directory with the credentials of an edge
    credentials: PathBuf,
    /// Mesh address of a central node on this machine
    central: SocketAddr,
    /// Receipts to make
    count: u64,
    /// Receipts a second
    #[arg(value_parser = clap::value_parser!(u64).range(1..))]
    rate: u64,
    /// Spread the times of the receipts over the last 30 days
    #[arg(long)]
    month: bool,
}

/// The sending side of a session.
struct Session {
    connection: MeshConnection,
    control: FrameSender,
    welcome: Welcome,
}

pub(crate) async fn run(host: &Host, options: &EdgeOptions) -> Fallible<()> {
    let credentials = NodeCredentials::load(host, &options.credentials).await?;
    let endpoint = MeshEndpoint::bind(host, (Ipv4Addr::LOCALHOST, 0).into(), credentials)?;
    let boot = host.random_u64();
    let (mut session, mut receiver, catalog) = attach(&endpoint, options.central, boot).await?;
    let now = host.wall();
    let lasts = Duration::from_millis(options.count * 1_000 / options.rate);
    let period = if options.month { workload::month_before(now) } else { now..now.plus(lasts) };
    let mut workload = Workload::new(host.random_u64(), period, options.count)?;
    workload.charge_to(&catalog, now)?;
    let began = host.now();
    let acked = Lock::new(0);
    loop {
        let ended = tokio::select! {
            biased;
            ended = read_acknowledgements(&mut receiver, &acked) => ended,
            done = session.deliver(host, began, options, &workload, &acked) => done,
        };
        let Err(why) = ended else { return Ok(()) };
        writeln!(std::io::stderr(), "the session of a synthetic edge ended: {why}")?;
        (session, receiver, _) = attach(&endpoint, options.central, boot).await?;
    }
}

/// Opens a session. One with the same `boot` continues the incarnation.
async fn attach(
    endpoint: &MeshEndpoint,
    central: SocketAddr,
    boot: u64,
) -> Fallible<(Session, FrameReceiver, Catalog)> {
    let host = runtime::current().ok_or("there is no host")?;
    let mut attempts = 1..ATTEMPTS;
    loop {
        let opening =
            host.timeout(Duration::from_secs(10), Box::pin(open_session(&host, endpoint, central, boot)));
        let opened = opening.await.unwrap_or_else(|_late| Err("central did not respond".into()));
        if opened.is_ok() || attempts.next().is_none() {
            return opened;
        }
        host.sleep(Duration::from_millis(500)).await;
    }
}

async fn open_session(
    host: &Host,
    endpoint: &MeshEndpoint,
    central: SocketAddr,
    boot: u64,
) -> Fallible<(Session, FrameReceiver, Catalog)> {
    let expected = ExpectedPeer { role: Role::Central, region: None, node: None };
    let connection = endpoint.connect(central, &expected, ConnectionPurpose::Calls).await?;
    let (mut control, mut receiver) = connection.open(StreamPurpose::Control).await?;
    control.set_priority(1);
    let hello = Hello {
        level: host.formats().supported(),
        build: env!("CARGO_PKG_VERSION").to_owned(),
        boot,
        resume: None,
        last: None,
        mesh: endpoint.local_addr()?,
        have: None,
        progress: None,
    };
    control.send(FrameKind::TO_CENTRAL, &ToCentral::Hello(hello)).await?;
    let (welcome, catalog) = read_configuration(&mut receiver).await?;
    host.formats().raise(welcome.level);
    control.send(FrameKind::TO_CENTRAL, &credit_request(&welcome, &catalog)).await?;
    while !matches!(receive(&mut receiver).await?, ToEdge::Grants(_)) {}
    Ok((Session { connection, control, welcome }, receiver, catalog))
}

impl Session {
    /// Prints the milliseconds since the start, and the receipts that were made and acknowledged.
    async fn deliver(
        &mut self,
        host: &Host,
        began: Mono,
        options: &EdgeOptions,
        workload: &Workload,
        acked: &Lock<u64>,
    ) -> Fallible<()> {
        let mut window = DeliveryWindow::default();
        let mut printed = 0;
        loop {
            let now = host.now();
            let acked = *acked.lock();
            let ms = u64::try_from(now.since(began).as_millis())?;
            let made = options.count.min(options.rate * ms / 1_000);
            if ms / 1_000 > printed || acked == options.count {
                writeln!(std::io::stdout(), "{ms} {made} {acked}")?;
                printed = ms / 1_000;
            }
            if acked == options.count {
                return Ok(());
            }
            window.update(now, acked);
            while let Some(next) = window.next_batch(made) {
                let receipts = workload.receipts(next.first..made.min(next.first + next.limit as u64));
                let batch =
                    ReceiptBatch { incarnation: self.welcome.incarnation, first: next.first, receipts };
                window.sent(now, batch.end());
                self.send(batch, next.has_own_stream).await?;
            }
            host.sleep(SEND_INTERVAL).await;
        }
    }

    async fn send(&mut self, batch: ReceiptBatch, has_own_stream: bool) -> Result<(), mesh::MeshError> {
        if !has_own_stream {
            return self.control.send(FrameKind::TO_CENTRAL, &ToCentral::Receipts(batch)).await;
        }
        let (mut sender, _receiver) = self.connection.open(StreamPurpose::Receipts(())).await?;
        sender.send(FrameKind::RPC_REQUEST, &batch).await?;
        sender.finish()
    }
}

async fn receive(receiver: &mut FrameReceiver) -> Fallible<ToEdge> {
    match receiver.expect::<ToEdge>(FrameKind::TO_EDGE).await? {
        ToEdge::Unavailable { reason } => Err(reason.into()),
        message => Ok(message),
    }
}

async fn read_configuration(receiver: &mut FrameReceiver) -> Fallible<(Welcome, Catalog)> {
    let mut welcome = None;
    let mut catalog = Catalog::default();
    loop {
        match receive(receiver).await? {
            ToEdge::Welcome(terms) => welcome = Some(terms),
            ToEdge::Part(part) => part.changes.into_iter().for_each(|change| catalog.apply(change)),
            ToEdge::Snapshot { objects, .. } => {
                objects.into_iter().for_each(|object| catalog.apply(Change::Put(object)));
                return Ok((welcome.ok_or("central sent no welcome")?, catalog));
            }
            _other => {}
        }
    }
}

async fn read_acknowledgements(receiver: &mut FrameReceiver, acked: &Lock<u64>) -> Fallible<()> {
    loop {
        if let ToEdge::ReceiptsApplied { next, .. } = receive(receiver).await? {
            *acked.lock() = next;
        }
    }
}

fn credit_request(welcome: &Welcome, catalog: &Catalog) -> ToCentral {
    let row = |budget: &Budget| CreditReportRow {
        budget: budget.id,
        window: WindowId(0),
        spent: Amount(0),
        returned: Amount(0),
        demand: CREDIT,
        shortfall: CREDIT,
        sequence: 0,
        evicted: false,
    };
    let rows = catalog.budgets.values().map(row).collect();
    ToCentral::Report(CreditReport { era: welcome.era, incarnation: welcome.incarnation, rows })
}

//! The session between an edge and a central node: one control stream, opened by the edge.

use std::net::SocketAddr;

use base::{Epoch, Era, Incarnation, Name, Only, RegionName, Role, Stamp};
use serde::{Deserialize, Serialize};

use crate::catalog::{CatalogObject, Change};
use crate::ledger::{CreditGrants, CreditReport, FinalReport, ReceiptBatch};

/// What a stream is for; its first frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum StreamPurpose {
    /// An edge's control session.
    Control,
    /// One forwarded call.
    Call,
    /// A question between central nodes.
    Rpc,
    /// A central node asks another how it and the edges attached to it are.
    Status,
    /// A central node asks another for receipts that its usage store lacks.
    Usage,
    /// A central node asks an edge whether and why it refused a call.
    Refusal,
    /// An edge claims an idempotency key at central, or concludes claims.
    Claims,
    /// An edge asks another for a stored answer.
    Replay,
    /// An edge asks another for a stream, a file or a batch that it keeps.
    Stored,
    /// An edge that is a name server asks another to keep saying how it is.
    Health,
    /// An edge tells a central node what it sees of regions, and hears the plan.
    Regions,
    /// An edge subscribes to its region's [`crate::credentials::CredentialSet`] at a central node.
    Credentials(Only<2, ()>),
    /// An edge asks another node to forward the stream; the next frame is a [`Detour`].
    Detour(Only<2, ()>),
    /// A liveness check, answered with one empty frame.
    Ping(Only<2, ()>),
}

/// The destination of a forwarded stream.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Detour {
    /// The node that gets the stream.
    pub to: Name,
    /// The stream's opening at that node: [`StreamPurpose::Call`] or [`StreamPurpose::Ping`].
    pub opening: StreamPurpose,
}

/// What an edge sends.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ToCentral {
    /// First message.
    Hello(Hello),
    /// Counters of budgets.
    Report(CreditReport),
    /// Receipts from the spool.
    Receipts(ReceiptBatch),
    /// An earlier incarnation's last word.
    FinalReport(FinalReport),
    /// The configuration now in force at the edge.
    Applied {
        /// Of which stamp.
        stamp: Stamp,
        /// Of which epoch.
        epoch: Epoch,
    },
    /// What the edge sees; latest wins.
    Health(EdgeHealth),
    /// The edge leaves in good order: everything settled and returned.
    Bye,
}

/// What central sends.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ToEdge {
    /// Answer to [`ToCentral::Hello`], after the registration committed.
    Welcome(Welcome),
    /// The whole configuration.
    Snapshot {
        /// When.
        stamp: Stamp,
        /// Version.
        epoch: Epoch,
        /// Every object, each after what it mentions.
        objects: Vec<CatalogObject>,
    },
    /// What changed since `from`.
    Delta {
        /// When.
        stamp: Stamp,
        /// The epoch this builds on; an edge at another asks for a snapshot by reconnecting.
        from: Epoch,
        /// Version after the change.
        epoch: Epoch,
        /// Changes, in order.
        changes: Vec<Change>,
    },
    /// Every node of the mesh.
    Nodes {
        /// When.
        stamp: Stamp,
        /// Central nodes and registered edges.
        nodes: Vec<NodeAddr>,
    },
    /// Credit.
    Grants(CreditGrants),
    /// Receipts up to here are applied for ever; the spool may forget them.
    ReceiptsApplied {
        /// Of which incarnation.
        incarnation: Incarnation,
        /// Position of the next receipt expected.
        next: u64,
    },
    /// An incarnation is closed for ever; its journal may be forgotten.
    Closed {
        /// Which.
        incarnation: Incarnation,
    },
    /// Nothing changed; proof of life several times a second, and proof that the configuration is current.
    Current {
        /// The newest stamp.
        stamp: Stamp,
    },
    /// Another process registered with this identity: stop admitting and exit.
    Superseded,
    /// This central node cannot serve the session now; try another.
    Unavailable {
        /// Why, in words.
        reason: String,
    },
    /// The mesh's format level was raised to this during the session.
    Level(Only<2, u16>),
    /// The beginning of a large [`ToEdge::Snapshot`] or [`ToEdge::Delta`]. More parts may follow, then that message with the
    /// rest. Nothing is in force before it arrives.
    Part(Only<2, CatalogPart>),
}

/// A part of a configuration or of a change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CatalogPart {
    /// Whether it belongs to a snapshot, and so builds on an empty configuration.
    pub is_snapshot: bool,
    /// Changes, in order.
    pub changes: Vec<Change>,
}

/// Who is calling and what it remembers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hello {
    /// Newest level the edge speaks.
    pub level: u16,
    /// The build's version.
    pub build: String,
    /// Random number of this process.
    pub boot: u64,
    /// The incarnation this process already spends under, after a start without central or a lost session.
    pub resume: Option<Incarnation>,
    /// The highest incarnation in its journal.
    pub last: Option<Incarnation>,
    /// Where its mesh endpoint listens.
    pub mesh: SocketAddr,
    /// The configuration it has.
    pub have: Option<(Stamp, Epoch)>,
}

/// The session's terms.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Welcome {
    /// Level both ends speak.
    pub level: u16,
    /// Era in force.
    pub era: Era,
    /// The incarnation to spend under.
    pub incarnation: Incarnation,
}

/// What an edge sees of itself and its links.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EdgeHealth {
    /// Calls in progress.
    pub in_flight: u32,
    /// Whether it is leaving.
    pub draining: bool,
    /// Round trips to other nodes, in microseconds.
    pub links: Vec<(Name, u32)>,
}

/// A tokenizer that models name and that an edge does not have.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MissingTokenizer {
    /// As models name it.
    pub name: String,
    /// What is wrong, in words.
    pub error: String,
    /// What mends it, in words.
    pub hint: String,
}

/// Where a node is.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct NodeAddr {
    /// Its name, as in its certificate.
    pub name: Name,
    /// Its role.
    pub role: Role,
    /// Its region.
    pub region: RegionName,
    /// Where its mesh endpoint listens.
    pub mesh: SocketAddr,
}

//! The session between an edge and a central node: one control stream, opened by the edge.

use std::net::SocketAddr;

use base::{Epoch, Era, Incarnation, ModelName, Name, Only, RegionName, Role, Since, Stamp, WallMs};
use serde::{Deserialize, Serialize};

use crate::catalog::{CatalogObject, Change};
use crate::identity::NodeDirectory;
use crate::ledger::{CreditGrants, CreditReport, FinalReport, ReceiptBatch};
use crate::recovery::EdgeProgress;

/// The purpose of a mesh stream, sent as its first frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum StreamPurpose {
    /// An edge's control session.
    Control,
    /// One forwarded call.
    Call,
    /// A request between central nodes.
    Rpc,
    /// A central node requests the status of another one and of its attached edges.
    Status,
    /// A central node asks another for receipts that its usage store lacks.
    Usage,
    /// A central node asks an edge whether and why it refused a call.
    Refusal,
    /// An edge claims an idempotency key at central, or concludes claims.
    Claims,
    /// An edge requests a stored response from another.
    Replay,
    /// An edge requests a resumable stream, a file or a batch that another edge stores.
    Stored,
    /// An edge that serves DNS subscribes to another edge's health reports.
    Health,
    /// An edge reports its view of the regions to a central node, and receives the plan.
    Regions,
    /// An edge subscribes to its region's [`crate::credentials::CredentialSet`] at a central node.
    Credentials(#[serde(with = "Only::<2>")] ()),
    /// An edge asks another node to forward the stream; the next frame is a [`Detour`].
    Detour(#[serde(with = "Only::<2>")] ()),
    /// A liveness check, answered with one empty frame.
    Ping(#[serde(with = "Only::<2>")] ()),
    /// A node that calls providers exchanges [`KeyPause`]s with a central node.
    KeyPauses(#[serde(with = "Only::<2>")] ()),
    /// An edge sends another a [`crate::responses::StoreRequest`].
    Responses(#[serde(with = "Only::<2>")] ()),
    /// An edge sends a central node an [`crate::identity::IdentityRequest`].
    Identity(#[serde(with = "Only::<2>")] ()),
    /// An edge subscribes to ACME challenges and listener certificates; see [`crate::acme`].
    Acme(#[serde(with = "Only::<2>")] ()),
    /// An edge sends a central node a [`crate::registration::RegistrationRequest`].
    Registration(#[serde(with = "Only::<2>")] ()),
    /// A central node sends an edge a [`crate::verification::VerificationRequest`].
    Verification(#[serde(with = "Only::<2>")] ()),
    /// An edge sends another a [`crate::feedback::Feedback`].
    Feedback(#[serde(with = "Only::<2>")] ()),
    /// A central node sends an edge a [`crate::explain::RouteQuery`].
    RouteQuery(#[serde(with = "Only::<2>")] ()),
    /// An edge asks a central node for the spend of some accounts; see [`crate::spend`].
    Spend(#[serde(with = "Only::<2>")] ()),
    /// A central node sends an edge a [`crate::playground::RelayedRequest`].
    Playground(#[serde(with = "Only::<2>")] ()),
    /// A central node searches an edge's recent requests. Query and reply are JSON, defined in `telemetry::recent`.
    Requests(#[serde(with = "Only::<2>")] ()),
    /// A central node sends another node a [`crate::capture::CaptureCommand`].
    Capture(#[serde(with = "Only::<2>")] ()),
    /// A central node sends an edge a [`crate::edge_query::EdgeQuery`].
    EdgeQuery(#[serde(with = "Only::<2>")] ()),
    /// An edge compares its clock with a central node; see [`crate::clock`].
    Clock(#[serde(with = "Only::<3>")] ()),
    /// Two nodes exchange [`crate::limits::LimitMessage`]s.
    Limits(#[serde(with = "Only::<3>")] ()),
    /// An edge asks another of its region for credit, a cached response or a session with an MCP server.
    Sibling(#[serde(with = "Only::<3>")] ()),
    /// An edge sends its central node one [`ReceiptBatch`] beside the control stream.
    Receipts(#[serde(with = "Only::<3>")] ()),
    /// A stopping edge gives stored objects to another, with [`crate::stored::HandoverMessage`]s.
    Handover(#[serde(with = "Only::<3>")] ()),
    /// An edge asks a central node whose content it may erase.
    Erasure(#[serde(with = "Only::<5>")] ()),
}

/// A provider's request not to use a key for a while.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyPause {
    pub provider: Name,
    /// The key's name.
    pub key: Name,
    /// `None` if the pause covers all models.
    pub model: Option<ModelName>,
    /// The remaining time, which needs no common clock.
    pub wait_ms: u32,
}

/// The destination of a forwarded stream.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Detour {
    /// The destination node.
    pub to: Name,
    /// The stream's purpose at that node: [`StreamPurpose::Call`] or [`StreamPurpose::Ping`].
    pub opening: StreamPurpose,
}

/// A control message from an edge to central.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ToCentral {
    /// First message.
    Hello(Hello),
    /// Budget counters and credit requests.
    Report(CreditReport),
    /// Receipts from the spool.
    Receipts(ReceiptBatch),
    /// The final report of an earlier incarnation.
    FinalReport(FinalReport),
    /// Acknowledges the configuration that the edge has applied.
    Applied { stamp: Stamp, epoch: Epoch },
    /// The edge's health; the latest report wins.
    Health(EdgeHealth),
    /// The edge is shutting down gracefully, with all credit settled or returned.
    Bye,
    /// The counts of running rollouts.
    Rollouts(#[serde(with = "Only::<2>")] Vec<crate::rollout::RolloutReport>),
    /// A token named a signing key that the edge does not have for this issuer.
    UnknownSigningKey(#[serde(with = "Only::<2>")] Name),
    /// Credit that the edge gave to others, or received from them.
    Transfers(#[serde(with = "Only::<4>")] crate::transfers::TransferBatch),
}

/// A control message from central to an edge.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ToEdge {
    /// The response to [`ToCentral::Hello`], sent after the registration commits.
    Welcome(Welcome),
    /// The whole configuration.
    Snapshot {
        stamp: Stamp,
        epoch: Epoch,
        /// All objects, in the order of [`crate::catalog::Catalog::objects`].
        objects: Vec<CatalogObject>,
    },
    /// The changes since epoch `from`.
    Delta {
        stamp: Stamp,
        /// The base epoch. An edge at another epoch reconnects to get a snapshot.
        from: Epoch,
        /// The epoch after the change.
        epoch: Epoch,
        /// Changes, in order.
        changes: Vec<Change>,
    },
    /// Every node of the mesh.
    Nodes {
        stamp: Stamp,
        /// Central nodes and registered edges.
        nodes: Vec<NodeAddr>,
        /// Revocations, the hosts of central nodes, and the CA that central signs with.
        #[serde(with = "Since::<2>")]
        directory: NodeDirectory,
    },
    /// Credit grants and recalls.
    Grants(CreditGrants),
    /// Receipts before `next` are applied durably, so the spool may delete them.
    ReceiptsApplied {
        incarnation: Incarnation,
        /// Position of the next receipt expected.
        next: u64,
    },
    /// An incarnation is closed permanently, so its journal may be deleted.
    Closed { incarnation: Incarnation },
    /// A heartbeat, sent several times a second. It also confirms that the configuration is current.
    Current {
        /// The newest stamp.
        stamp: Stamp,
    },
    /// Another process registered with this identity: stop admitting and exit.
    Superseded,
    /// This central node cannot serve the session now; try another.
    Unavailable { reason: String },
    /// The mesh's format level was raised to this during the session.
    Level(#[serde(with = "Only::<2>")] u16),
    /// The beginning of a large [`ToEdge::Snapshot`] or [`ToEdge::Delta`]. More parts may follow, then that message
    /// with the rest. Nothing takes effect before it arrives.
    Part(#[serde(with = "Only::<2>")] CatalogPart),
    /// Whether strict budgets get no credit, because central awaits other edges' reports after a restore.
    GrantsPaused(#[serde(with = "Only::<4>")] bool),
}

/// A part of a configuration or of a change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CatalogPart {
    /// Whether the part belongs to a snapshot, and so builds on an empty configuration.
    pub is_snapshot: bool,
    /// Changes, in order.
    pub changes: Vec<Change>,
}

/// An edge's first message: its process, versions and saved state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hello {
    /// The newest format level that the edge supports.
    pub level: u16,
    /// The build's version.
    pub build: String,
    /// Boot ID: a random number that identifies this process.
    pub boot: u64,
    /// The incarnation this process already spends under, after a start without central or a lost session.
    pub resume: Option<Incarnation>,
    /// The highest incarnation in the edge's journal.
    pub last: Option<Incarnation>,
    /// Address of its mesh endpoint.
    pub mesh: SocketAddr,
    /// The version of the configuration that it has.
    pub have: Option<(Stamp, Epoch)>,
    /// Further facts that central must know too. They are removed before the registration is logged.
    #[serde(default, with = "Since::<2>")]
    pub progress: Option<EdgeProgress>,
}

/// The parameters of an accepted session.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Welcome {
    /// The format level that both ends use.
    pub level: u16,
    /// The current era.
    pub era: Era,
    /// The incarnation to spend under.
    pub incarnation: Incarnation,
}

/// An edge's report on its load and links.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EdgeHealth {
    /// Calls in progress.
    pub in_flight: u32,
    /// Whether the edge is shutting down.
    pub draining: bool,
    /// Round trips to other nodes, in microseconds.
    pub links: Vec<(Name, u32)>,
    /// The space on the disk of its data directory.
    #[serde(default, with = "Since::<3>")]
    pub disk: Option<base::disk::DiskOutlook>,
    /// Its limit of open files.
    #[serde(default, with = "Since::<3>")]
    pub open_files: Option<u64>,
    /// The unknown usage counters of the last day, each with the model that reported it last.
    #[serde(with = "Since::<3>")]
    pub unknown_counters: Vec<(String, ModelName)>,
    /// The age of its oldest unfinished write to disk, in whole seconds.
    #[serde(with = "Since::<4>")]
    pub oldest_write_age_s: u64,
    #[serde(with = "Since::<4>")]
    pub certificates: CertificateExpiries,
}

/// When a node's certificates expire.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CertificateExpiries {
    /// The certificate that identifies the node in the mesh.
    pub node: Option<WallMs>,
    /// The first to expire of those that its listeners read from files, with the file.
    pub listener: Option<(WallMs, String)>,
}

/// A tokenizer that models use but an edge could not load.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MissingTokenizer {
    /// The name in the model's configuration.
    pub name: String,
    pub error: String,
    pub hint: String,
}

/// The identity and address of a node.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct NodeAddr {
    /// The name in the node's certificate.
    pub name: Name,
    pub role: Role,
    pub region: RegionName,
    /// Address of its mesh endpoint.
    pub mesh: SocketAddr,
}

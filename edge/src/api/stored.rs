//! What outlives a request: resumable streams, files and batches. Each lives at the edge that took it, whose name is in its id; any
//! other edge asks that one over the mesh (decision 0019).

mod batch;
mod files;
mod jsonl;
pub(crate) mod resumable;
mod runner;
mod store;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use base::{Code, Name, RequestId, Role};
use mesh::{MeshError, Receiver, Sender};
use serde_json::Value;
use wire::call::Failure;
use wire::control::{NodeAddr, Opening};
use wire::frame::Kind;
use wire::stored::{Ask, Question};

use crate::api::Door;
use crate::config::{Config, Files};
use crate::identity::{self, Caller};
use crate::ingress::{Answer, End};
use crate::pipeline::services::Edge;
use crate::rejection::Rejection;
pub(crate) use batch::Order;
pub(crate) use files::upload;
use resumable::Streams;
pub(crate) use resumable::{is_resumable, resumable, resume};
use store::{Owner, Store};

/// How long another edge has to be reached, and to begin its answer.
const PATIENCE: (Duration, Duration) = (Duration::from_secs(2), Duration::from_secs(20));

/// How often what has expired is removed.
const SWEEP: Duration = Duration::from_secs(60);

#[derive(Debug)]
pub(crate) struct Kept {
    edge: Arc<Edge>,
    config: Files,
    store: Store,
    streams: Streams,
}

impl Kept {
    /// Touches no disk yet.
    pub(crate) fn new(edge: &Arc<Edge>, config: &Config) -> Self {
        let store = Store::new(&edge.host, edge.uploads.scratch.dir.clone());
        Self { edge: Arc::clone(edge), config: config.files.clone(), store, streams: Streams::new() }
    }
}

/// Takes up the batches of an earlier process and removes what expires, until the node drains.
pub(crate) async fn keep(kept: Arc<Kept>) {
    let edge = &kept.edge;
    loop {
        if let Err(error) = async { Store::open(&kept).await?.sweep().await }.await {
            tracing::warn!(%error, "the directory of callers' files cannot be used");
        }
        edge.stale.sweep(edge.host.now());
        if edge.host.timeout(SWEEP, edge.draining.wanted()).await.is_ok() {
            return;
        }
    }
}

/// The edge that keeps what has this id.
pub(crate) fn keeper(id: &str) -> &str {
    id.trim_start_matches(files::PREFIX).split_once('-').map_or("", |(_number, edge)| edge)
}

/// Every edge from which a caller may fetch something.
pub(crate) fn edges(edge: &Edge, caller: &Caller) -> BTreeSet<Name> {
    edge.snapshots
        .nodes()
        .iter()
        .filter(|node| node.role == Role::Edge && may_fetch(edge, caller, node))
        .map(|node| node.name.clone())
        .chain([edge.node.clone()])
        .collect()
}

fn may_fetch(edge: &Edge, caller: &Caller, from: &NodeAddr) -> bool {
    caller.residency().allows(&from.region)
        && caller.principal().steering.of_work_in(&from.region).allows(&edge.region)
}

/// Asks the edge `keeper` in a caller's name.
pub(crate) async fn ask(door: &Door, keeper: &str, ask: Ask) -> Result<Answer, Rejection> {
    // Nothing is brought to a region where it may not be.
    let caller = door.caller()?;
    let (edge, question) = (&door.edge, Question { api_key: door.key?, ask });
    let nodes = edge.snapshots.nodes();
    // What names no other edge is not found here.
    let other = nodes
        .iter()
        .find(|node| node.role == Role::Edge && node.name.as_str() == keeper && node.name != edge.node);
    let Some(other) = other.filter(|other| may_fetch(edge, &caller, other)) else {
        return answer(&door.kept, question).await;
    };
    let asked = edge.host.timeout(PATIENCE.1, ask_other(edge, other, &question)).await.ok().flatten();
    let mut receiver = asked.ok_or_else(|| {
        Rejection::new(
            Code::MeshUnreachable,
            "The node that keeps this cannot be reached. Ask again in a moment.",
        )
    })??;
    Ok(Answer::flow(&edge.flows, |outlet| async move {
        loop {
            match receiver.recv().await {
                Ok(Some(frame)) => outlet.send(frame.payload).await,
                Ok(None) => return End::Whole,
                Err(_reset) => return End::Broken,
            }
        }
    }))
}

/// Answers another edge.
pub(crate) async fn serve(
    kept: &Arc<Kept>,
    peer: &mesh::Identity,
    mut sender: Sender,
    mut receiver: Receiver,
) -> Result<(), MeshError> {
    if peer.role != Role::Edge {
        return Ok(());
    }
    let question: Question = receiver.expect(Kind::RPC_REQUEST).await?;
    let answered = if kept.edge.snapshots.may_send(&question.api_key, &peer.region) {
        answer(kept, question).await
    } else {
        Err(identity::Unknown::Abroad.into())
    };
    let answered = answered.map_err(Rejection::failure);
    sender.send(Kind::RPC_REPLY, &answered.as_ref().map(|_body| ())).await?;
    if let Ok(mut body) = answered {
        while let Some(piece) = body.piece().await.map_err(|_broken| MeshError::Reset)? {
            sender.send_data(piece).await?;
        }
    }
    sender.finish()?;
    sender.stopped().await;
    Ok(())
}

async fn ask_other(edge: &Edge, node: &NodeAddr, question: &Question) -> Option<Result<Receiver, Failure>> {
    let connection = edge.host.timeout(PATIENCE.0, edge.dispatcher.mesh().connect(node)).await.ok()?.ok()?;
    let (mut sender, mut receiver) = connection.open(Opening::Kept).await.ok()?;
    sender.send(Kind::RPC_REQUEST, question).await.ok()?;
    sender.finish().ok()?;
    Some(receiver.expect::<Result<(), Failure>>(Kind::RPC_REPLY).await.ok()?.map(|()| receiver))
}

async fn answer(kept: &Arc<Kept>, Question { api_key, ask }: Question) -> Result<Answer, Rejection> {
    let edge = &kept.edge;
    let caller = identity::identify(Ok(api_key), &edge.snapshots, edge.host.now())?;
    let (owner, own) = (Owner::of(&caller), Arc::clone(kept));
    let told = match ask {
        Ask::Resume(request, after) => return resumable::attach(kept, (request, api_key), after),
        Ask::Content(id) => return files::content(kept, &owner, &id).await,
        Ask::Files => Store::open(kept).await?.list(&owner, files::PREFIX),
        Ask::Batches => Store::open(kept).await?.list(&owner, batch::PREFIX),
        Ask::File(id) => Store::open(kept).await?.find(&owner, files::PREFIX, &id)?.told(),
        Ask::Batch(id) => Store::open(kept).await?.find(&owner, batch::PREFIX, &id)?.told(),
        Ask::Delete(id) => to_its_end(edge, files::delete(own, owner, id)).await?,
        Ask::Cancel(id) => to_its_end(edge, batch::cancel(own, owner, id)).await?,
        Ask::Submit(order, behalf) => {
            to_its_end(edge, batch::submit(own, owner, api_key, Order::read(&order)?, behalf)).await?
        }
    };
    Ok(Answer::whole(told.to_string().into()))
}

/// A change is made whole, whether or not its caller waits for it.
async fn to_its_end(
    edge: &Edge,
    change: impl Future<Output = Result<Value, Rejection>> + Send + 'static,
) -> Result<Value, Rejection> {
    edge.host
        .spawn("kept-change", change)
        .await
        .map_err(|_gone| std::io::Error::from(std::io::ErrorKind::Interrupted))?
}

fn new_id(edge: &Edge, prefix: &str) -> String {
    format!("{prefix}{:032x}-{}", RequestId::new(edge.host.wall(), edge.host.random_u128()).0, edge.node)
}

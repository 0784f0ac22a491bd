//! Changes of configuration.

use std::sync::Arc;

use axum::extract::State;
use axum::response::{IntoResponse as _, Response};
use axum::{Extension, Json};
use base::{Epoch, KeyHash};
use bytes::Bytes;
use central_core::catalog::limits::{check_change, check_size};
use central_core::plan::{Known, Plan, Resolved, credentials, resolve};
use central_core::yaml::{self, Credential};
use central_core::{CatalogChange, Command, KeyOf, Sealed};
use settings::{Fault, redact};
use wire::catalog::{Catalog, Change, Object};

use super::error::Refused;
use super::extract::{Named, Whole};
use super::propose::Step;
use super::{Answer, By, Door, Operator, Shared, parsed};
use crate::api;

/// Requests above this size, in bytes, are read one at a time.
const LARGE: usize = 1024 * 1024;

pub(super) async fn plan(State(door): Shared, Whole(body): Whole) -> Result<Response, Refused> {
    let _turn = door.turn_for(&body).await;
    let asked = door.files(body).await?;
    let current = door.current().await?;
    let (plan, faults, is_read) = match door.resolved(&asked, &current).await? {
        Ok(Resolved { mut plan, credentials, faults, .. }) => {
            let new = door.new_credentials(&credentials)?;
            plan.credentials = new.into_iter().map(|credential| credential.of).collect();
            (plan, faults, true)
        }
        Err(faults) => (Plan { base: current.epoch, ..Plan::default() }, faults, false),
    };
    door.compute(move || {
        let text = if is_read { plan.to_string() } else { String::new() };
        Json(api::Planned { plan, text, faults }).into_response()
    })
    .await
}

pub(super) async fn apply(
    State(door): Shared,
    Extension(by): By,
    Whole(body): Whole,
) -> Answer<api::Changed> {
    let _turn = door.turn_for(&body).await;
    let asked = door.files(body).await?;
    let names: Vec<_> = asked.files.iter().map(|file| file.name.clone()).collect();
    let applied = door.apply(&by, &asked).await;
    audit(&by, "apply", &names.join(" "), &applied);
    applied.map(Json)
}

pub(super) async fn roll_back(
    State(door): Shared,
    Extension(by): By,
    Whole(body): Whole,
) -> Answer<api::Changed> {
    let api::Rollback { to } = parsed(&body)?;
    let done = door.roll_back(&by, to).await;
    audit(&by, "rollback", &to.to_string(), &done);
    done.map(Json)
}

pub(super) async fn revoke(
    State(door): Shared,
    Extension(by): By,
    Named(name): Named<String>,
) -> Answer<api::Changed> {
    let done = door.revoke(&by, &name).await;
    audit(&by, "revoke key", &name, &done);
    done.map(Json)
}

pub(super) async fn raise_level(
    State(door): Shared,
    Extension(by): By,
    Whole(body): Whole,
) -> Answer<api::Changed> {
    let api::Level { to } = parsed(&body)?;
    let done = door.raise_level(to).await;
    audit(&by, "raise level", &to.to_string(), &done);
    done.map(Json)
}

/// One line per change, whatever came of it.
pub(super) fn audit(by: &Operator, action: &str, what: &str, done: &Result<api::Changed, Refused>) {
    let by = &by.0;
    match done {
        Ok(done) => {
            tracing::info!(target: "audit", by, action, what, epoch = %done.epoch, changed = done.changed, "done");
        }
        Err(refused) => {
            tracing::warn!(target: "audit", by, action, what = redact(what), why = refused.message(), "refused");
        }
    }
}

/// Files resolved against the configuration in force, or why they cannot be read.
type Read = Result<Resolved, Vec<Fault>>;

impl Door {
    /// The configuration in force, missing nothing.
    pub(super) async fn current(&self) -> Result<Arc<Catalog>, Refused> {
        self.consensus.read_index().await?;
        Ok(self.consensus.read(central_core::State::shared_catalog))
    }

    async fn turn_for(&self, body: &Bytes) -> Option<tokio::sync::MutexGuard<'_, ()>> {
        if body.len() > LARGE { Some(self.large_files.lock().await) } else { None }
    }

    async fn files(&self, body: Bytes) -> Result<Arc<api::Files>, Refused> {
        self.compute(move || parsed(&body).map(Arc::new)).await?
    }

    /// Reads files away from the tasks: they may be long.
    async fn resolved(&self, asked: &Arc<api::Files>, current: &Arc<Catalog>) -> Result<Read, Refused> {
        let (asked, current) = (Arc::clone(asked), Arc::clone(current));
        let (revoked, known, level) =
            self.consensus.read(|state| (state.revoked(), known(state), state.level()));
        self.compute(move || {
            let parsed = yaml::read_at(level, &asked.files, &current, &revoked, &sha256)?;
            let mut resolved = resolve(&current, parsed, asked.prune, &known);
            resolved.faults.extend(check_size(&known.indexed, &resolved.next, level).err().map(|error| {
                Fault {
                    file: String::new(),
                    line: 0,
                    column: 0,
                    field: String::new(),
                    what: error.to_string(),
                }
            }));
            Ok(resolved)
        })
        .await
    }

    async fn apply(&self, by: &Operator, asked: &Arc<api::Files>) -> Result<api::Changed, Refused> {
        self.changing(|current| async move {
            let resolved = match self.resolved(asked, &current).await? {
                Ok(resolved) if resolved.faults.is_empty() => resolved,
                Ok(Resolved { faults, .. }) | Err(faults) => {
                    return Err(Refused::invalid("nothing was changed:", faults));
                }
            };
            let new = self.new_credentials(&resolved.credentials)?;
            let mut plan = resolved.plan;
            plan.credentials = new.iter().map(|credential| credential.of.clone()).collect();
            if plan.is_empty() {
                return Ok(Step::Nothing(plan.to_string()));
            }
            if let Some(base) = asked.base.filter(|base| *base != current.epoch) {
                let message = format!("planned on epoch {base}, but epoch {} is in force", current.epoch);
                return Err(Refused::conflict(message));
            }
            let change = CatalogChange {
                base: current.epoch,
                changes: resolved.changes,
                credentials: self.sealed(&new)?,
                by: by.0.clone(),
                note: asked.note.clone(),
            };
            let (level, next) = (self.consensus.read(central_core::State::level), resolved.next);
            self.compute(move || {
                drop(next);
                check_change(&change, level)?;
                Ok(Step::Propose(Command::ChangeCatalog(change), plan.to_string()))
            })
            .await?
        })
        .await
    }

    async fn revoke(&self, by: &Operator, name: &str) -> Result<api::Changed, Refused> {
        self.changing(|current| async move {
            let key = current.keys.get(name).cloned();
            let mut key = key.ok_or_else(|| Refused::not_found(format!("no key {}", redact(name))))?;
            if key.revoked {
                return Ok(Step::Nothing(format!("key {name} is revoked already")));
            }
            key.revoked = true;
            let change = CatalogChange {
                base: current.epoch,
                changes: vec![Change::Put(Object::Key(key))],
                credentials: Vec::new(),
                by: by.0.clone(),
                note: format!("revoke key {name}"),
            };
            Ok(Step::Propose(Command::ChangeCatalog(change), format!("key {name} is revoked")))
        })
        .await
    }

    async fn roll_back(&self, by: &Operator, to: Epoch) -> Result<api::Changed, Refused> {
        self.changing(|current| async move {
            if let Some(content) = self.content(to).await? {
                let (known, level) = self.consensus.read(|state| (known(state), state.level()));
                let now = Arc::clone(&current);
                if !self.compute(move || check_rollback(&now, content, &known, level)).await?? {
                    return Ok(Step::Nothing(format!("the content of epoch {to} is in force already")));
                }
            }
            let command = Command::Rollback { base: current.epoch, to, by: by.0.clone() };
            Ok(Step::Propose(command, format!("the content of epoch {to} is in force again")))
        })
        .await
    }

    async fn raise_level(&self, to: u16) -> Result<api::Changed, Refused> {
        if let Some(obstacle) = self.overview.obstacle(to).await {
            return Err(Refused::conflict(obstacle));
        }
        // Raising twice is raising once.
        self.changing(|_current| async move {
            Ok(Step::Propose(Command::RaiseLevel { to }, format!("the mesh uses level {to}")))
        })
        .await
    }

    /// Credentials that differ from those in force.
    fn new_credentials(&self, given: &[Credential]) -> Result<Vec<Credential>, Refused> {
        if given.is_empty() {
            return Ok(Vec::new());
        }
        let keys = self.keys.as_ref().ok_or_else(|| {
            Refused::unavailable(
                "this node has no sealing keys (`seal_keys`), so that it takes no credentials",
            )
        })?;
        let known = self.consensus.read(|state| state.credentials().clone());
        let same = |credential: &Credential| {
            let sealed = known.get(&credential.of);
            let opened = sealed.and_then(|sealed| keys.open(&credential.of, sealed).ok());
            opened.as_ref() == Some(&credential.secret)
        };
        Ok(given.iter().filter(|credential| !same(credential)).cloned().collect())
    }

    fn sealed(&self, credentials: &[Credential]) -> Result<Vec<(KeyOf, Sealed)>, Refused> {
        let Some(keys) = &self.keys else { return Ok(Vec::new()) };
        let seal = |credential: &Credential| {
            let sealed = keys.seal(&self.host, &credential.of, &credential.secret)?;
            Ok((credential.of.clone(), sealed))
        };
        credentials.iter().map(seal).collect()
    }
}

fn known(state: &central_core::State) -> Known {
    let edges = state.registry().edges.values().filter(|edge| !edge.left);
    Known {
        regions: edges.map(|edge| edge.region.clone()).collect(),
        sealed: state.credentials().keys().cloned().collect(),
        bindings: state.credential_bindings(),
        indexed: state.indexed_catalog().clone(),
    }
}

/// Checks a rollback to `content`, and tells whether it would change anything that files can say.
fn check_rollback(current: &Catalog, content: Catalog, known: &Known, level: u16) -> Result<bool, Refused> {
    // Placed replicas and budgets' numbers are not in the files.
    let differs = |change: &Change| match change {
        Change::Put(object) => current
            .object(&object.id())
            .is_none_or(|now| yaml::export_object(&now) != yaml::export_object(object)),
        Change::Remove(_) => true,
    };
    if !current.changes_to(&content).iter().any(differs) {
        return Ok(false);
    }
    if let Some(of) = credentials::misdirected(&known.bindings, &content).next() {
        return Err(Refused::conflict(format!(
            "nothing was changed: in epoch {}, {of} has another origin or `auth` than its credential was given for; apply \
             the provider as it was then, with its credential, and roll back again",
            content.epoch
        )));
    }
    check_size(&known.indexed, &known.indexed.successor(content), level)?;
    Ok(true)
}

fn sha256(secret: &[u8]) -> KeyHash {
    KeyHash::of_digest(ring::digest::digest(&ring::digest::SHA256, secret).as_ref())
}

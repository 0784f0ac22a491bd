//! Writes one object. The request becomes a file of that object, which is parsed, authorized, validated and committed
//! as the files of `apply` are. Each attempt checks the request's conditions against the configuration that it commits
//! for, so no concurrent change is overwritten.

use std::collections::BTreeSet;
use std::sync::Arc;

use axum::Extension;
use axum::extract::State;
use axum::response::{IntoResponse as _, Response};
use bytes::Bytes;
use central_api::{ApplyRequest, ChangeResponse, ObjectChangeResponse};
use central_core::access::{Permission, Reach};
use central_core::plan::{ChangePlan, ResolvedChange, edit};
use central_core::yaml::ResolvedSecrets;
use central_core::{CatalogChange, Command, objects};
use futures_util::future::BoxFuture;
use http::header::{ETAG, LOCATION};
use http::{HeaderMap, HeaderValue, StatusCode};
use runtime::Lock;
use serde_json::{Map, Value};
use settings::{SettingError, redact};
use wire::catalog::{Catalog, ObjectId, ObjectKind, Owner};

use super::{NameParams, conditions, no_object, parse_name, types};
use crate::access::authorized_removal;
use crate::auth::actor::Actor;
use crate::catalog::{audit, new_credentials, resolve_change, seal_credentials};
use crate::erasure::finish_deletion;
use crate::http::error::AdminError;
use crate::http::extract::{BufferedBody, PathParams, QueryParams};
use crate::http::paging::QueryReader;
use crate::propose::ChangeStep;
use crate::secrets::with_vault_secrets;
use crate::{ActorExtension, AdminState, Json, SharedState, parse_json};

pub(super) const MAX_NOTE_CHARS: usize = 1_024;

/// The way in which a request writes an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case", const_into_str)]
pub(super) enum Verb {
    Create,
    Replace,
    Patch,
    Delete,
}

impl Verb {
    pub(super) const fn as_str(self) -> &'static str {
        self.into_str()
    }
}

/// A parsed request. It has no `Debug`, because its fields may hold secrets.
struct ObjectWrite {
    kind: ObjectKind,
    verb: Verb,
    id: ObjectId,
    /// The body: the object or the patch.
    fields: Map<String, Value>,
    headers: HeaderMap,
    note: String,
    dry_run: bool,
    force: bool,
    /// The tenants whose objects the caller sees.
    reach: Reach,
}

/// The result of a request's latest attempt.
#[derive(Default)]
struct Outcome {
    plan: ChangePlan,
    /// The object after the change.
    object: Option<Value>,
    was_proposed: bool,
    /// A failed condition, which counts unless the request's own earlier proposal made it fail.
    refusal: Option<AdminError>,
}

pub(super) fn handle(
    (kind, verb): (ObjectKind, Verb),
    State(admin): SharedState,
    Extension(by): ActorExtension,
    (PathParams(name), QueryParams(pairs)): (NameParams, QueryParams),
    headers: HeaderMap,
    BufferedBody(body): BufferedBody,
) -> BoxFuture<'static, Result<Response, AdminError>> {
    Box::pin(async move {
        let mut query = QueryReader::new(pairs)?;
        let dry_run = query.take::<bool>("dry_run")?.unwrap_or(false);
        let force = verb != Verb::Create && query.take::<bool>("force")?.unwrap_or(false);
        let note = query.take::<String>("note")?;
        query.finish()?;
        if note.as_ref().is_some_and(|note| note.chars().count() > MAX_NOTE_CHARS) {
            return Err(AdminError::bad_request(format!(
                "note: may have at most {MAX_NOTE_CHARS} characters"
            )));
        }
        let fields = if verb == Verb::Delete {
            Map::new()
        } else {
            admin.compute(move || parse_object(&body)).await??
        };
        let id = match verb {
            Verb::Create => objects::id_in(kind, &fields).map_err(invalid_name)?,
            Verb::Replace | Verb::Patch | Verb::Delete => parse_name(kind, &name)?,
        };
        let what = redact(&id.to_string());
        let note = note.unwrap_or_else(|| format!("{} {what}", verb.as_str()));
        let reach = by.grants.reach(Permission::ReadConfig);
        let write = ObjectWrite { kind, verb, id, fields, headers, note, dry_run, force, reach };
        let outcome = Lock::new(Outcome::default());
        let done = write_object(&admin, &by, &write, &outcome).await;
        if !dry_run {
            audit(&by, verb.as_str(), &what, &done);
        }
        let outcome = std::mem::take(&mut *outcome.lock());
        Ok(write.response(done?, outcome))
    })
}

/// Parses any value first, because serde's error for another type would quote it.
fn parse_object(body: &Bytes) -> Result<Map<String, Value>, AdminError> {
    match parse_json::<Value>(body)? {
        Value::Object(fields) => Ok(fields),
        _other => Err(AdminError::bad_request("invalid request body: expected a JSON object")),
    }
}

impl ObjectWrite {
    /// Refuses a creation that is never the caller's, before a conflict can tell that the name is taken.
    fn check_scope(&self, by: &Actor) -> Result<(), AdminError> {
        let reach = by.grants.reach(Permission::ChangeConfig);
        if self.verb != Verb::Create || reach == Reach::Mesh {
            return Ok(());
        }
        match &self.id {
            ObjectId::App(tenant, _app) if !reach.includes(tenant) => {
                Err(no_object(&ObjectId::Tenant(tenant.clone())))
            }
            _own if self.kind.has_tenant() => Ok(()),
            _of_mesh => Err(AdminError::forbidden(format!(
                "{} administers only tenants, and creates no {}",
                by.name,
                self.kind.as_str()
            ))),
        }
    }

    /// Checks that the object is absent or present, and has the expected version. `seen` is the object in `current`.
    fn check_conditions(&self, current: &Catalog, seen: Option<&Value>) -> Result<(), AdminError> {
        let id = &self.id;
        match seen {
            _ if self.verb == Verb::Create && current.object(id).is_some() => Err(AdminError::conflict(
                format!("{id} already exists; choose another name, or change it with PUT or PATCH"),
            )),
            _ if self.verb == Verb::Create => Ok(()),
            None => Err(no_object(id)),
            Some(object) if conditions::is_met(&self.headers, object) => Ok(()),
            Some(_changed) => Err(AdminError::precondition_failed(format!(
                "{id} does not have the version in If-Match; read it again, and send its ETag with the quotes"
            ))),
        }
    }

    /// Refuses a change that the next `apply` would undo.
    fn check_owner(&self, current: &Catalog, next: &Catalog) -> Result<(), AdminError> {
        let id = &self.id;
        let is_managed_by_files =
            current.object(id).is_some() && [current, next].iter().all(|one| one.owner(id) == Owner::Files);
        if self.force || !is_managed_by_files {
            return Ok(());
        }
        let takeover =
            if self.reach == Reach::Mesh { r#", take the object over with "owner": "api","# } else { "" };
        Err(AdminError::conflict(format!(
            "files own {id}, so their next `apply` would undo this; change the files{takeover} or add force=true"
        )))
    }

    /// A patch is exempt, since its `null` removes a field.
    fn check_types(&self) -> Result<(), AdminError> {
        let error = (self.verb != Verb::Patch).then(|| types::first_error(self.kind, &self.fields)).flatten();
        error.map_or(Ok(()), |error| Err(invalid(vec![error])))
    }

    /// All fields of the object that the request asks for.
    fn wanted_fields(&self, current: &Catalog) -> Result<Map<String, Value>, AdminError> {
        let mut fields = match self.verb {
            Verb::Patch => objects::patched(current, &self.reach, &self.id, &self.fields),
            Verb::Create | Verb::Replace | Verb::Delete => self.fields.clone(),
        };
        if objects::id_in(self.kind, &fields).map_err(invalid_name)? != self.id {
            let why = "the body names another object than the path; to rename an object, create a new one and delete this one";
            return Err(invalid_name(why.to_owned()));
        }
        let is_of_api = self.verb == Verb::Create || current.owner(&self.id) == Owner::Api;
        if is_of_api && fields.get("owner").is_none_or(Value::is_null) {
            fields.insert("owner".to_owned(), Owner::Api.as_str().into());
        }
        Ok(fields)
    }

    fn response(&self, done: ChangeResponse, Outcome { plan, object, .. }: Outcome) -> Response {
        let is_created = self.verb == Verb::Create && !self.dry_run;
        let etag = object.as_ref().filter(|_object| !self.dry_run).map(conditions::etag);
        let location = is_created.then(|| {
            format!("{}/{}", central_api::routes::list_objects(self.kind).path, objects::name_of(&self.id))
        });
        let mut headers = HeaderMap::new();
        for (name, value) in [(ETAG, etag), (LOCATION, location)] {
            if let Some(value) = value.and_then(|value| HeaderValue::try_from(value.into_bytes()).ok()) {
                headers.insert(name, value);
            }
        }
        let ChangeResponse { epoch, changed, text } = done;
        let status = if is_created { StatusCode::CREATED } else { StatusCode::OK };
        (status, headers, Json(ObjectChangeResponse { epoch, changed, text, plan, object })).into_response()
    }
}

async fn write_object(
    admin: &AdminState,
    by: &Actor,
    write: &ObjectWrite,
    outcome: &Lock<Outcome>,
) -> Result<ChangeResponse, AdminError> {
    write.check_scope(by)?;
    // Edits take turns, so that they do not use up their attempts on conflicts with each other.
    let _turn = admin.changes.lock_large_files().await;
    let done = admin.changes.commit(by, |current| write_step(admin, by, write, current, outcome)).await?;
    let refusal = outcome.lock().refusal.take();
    match refusal {
        Some(refusal) if !done.changed => Err(refusal),
        _none if write.verb == Verb::Delete => {
            finish_deletion(&admin.consensus, std::slice::from_ref(&write.id), done).await
        }
        _none => Ok(done),
    }
}

async fn write_step(
    admin: &AdminState,
    by: &Actor,
    write: &ObjectWrite,
    current: Arc<Catalog>,
    outcome: &Lock<Outcome>,
) -> Result<ChangeStep, AdminError> {
    let seen = objects::export(&current, &write.reach, &write.id);
    if let Err(refusal) = write.check_conditions(&current, seen.as_ref()) {
        let mut outcome = outcome.lock();
        if !outcome.was_proposed || outcome.object != seen {
            return Err(refusal);
        }
        outcome.refusal = Some(refusal);
        return Ok(ChangeStep::Unchanged(String::new()));
    }
    let ResolvedChange { mut plan, changes, credentials, next, .. } =
        plan_object(admin, by, write, &current).await?;
    let credentials = new_credentials(admin, &credentials)?;
    plan.credentials = credentials.iter().map(|credential| credential.of.clone()).collect();
    let text = plan.to_string();
    let object = objects::export(&next, &write.reach, &write.id);
    if plan.is_empty() {
        // The plan of an earlier proposal stays, because that proposal may be the reason.
        let mut outcome = outcome.lock();
        outcome.object = object;
        if !outcome.was_proposed {
            outcome.plan = plan;
        }
        return Ok(ChangeStep::Unchanged(text));
    }
    write.check_owner(&current, &next)?;
    let change = CatalogChange {
        base: current.epoch,
        changes,
        credentials: seal_credentials(admin, &credentials)?,
        by: by.name.clone(),
        note: write.note.clone(),
    };
    *outcome.lock() = Outcome { plan, object, was_proposed: !write.dry_run, refusal: None };
    Ok(if write.dry_run {
        ChangeStep::Unchanged(text)
    } else {
        ChangeStep::Propose(Command::ChangeCatalog(change), text)
    })
}

/// Returns the valid and authorized change.
async fn plan_object(
    admin: &AdminState,
    by: &Actor,
    write: &ObjectWrite,
    current: &Arc<Catalog>,
) -> Result<ResolvedChange, AdminError> {
    if write.verb == Verb::Delete {
        let removal = authorized_removal(admin, by, current, &BTreeSet::from([write.id.clone()])).await?;
        if !removal.faults.is_empty() {
            let message = "nothing was deleted; delete or change the dependent objects first:";
            return Err(AdminError::invalid(message, removal.faults));
        }
        return Ok(removal);
    }
    let files = vec![objects::file(write.kind, &write.id, write.wanted_fields(current)?)];
    let secrets = ResolvedSecrets::default();
    let request = ApplyRequest { files, prune: false, note: String::new(), base: None, secrets };
    let request = with_vault_secrets(admin, by, request).await?.map_err(invalid)?;
    match resolve_change(admin, by, &request, current).await? {
        // The parser's errors come first, because they have better hints.
        Ok(resolved) if resolved.faults.is_empty() => write.check_types().map(|()| resolved),
        Ok(ResolvedChange { faults, .. }) | Err(faults) => Err(invalid(faults)),
    }
}

fn invalid_name(why: String) -> AdminError {
    invalid(vec![SettingError::unplaced(why)])
}

fn invalid(faults: Vec<SettingError>) -> AdminError {
    AdminError::invalid("nothing was changed:", faults.into_iter().map(edit::without_position).collect())
}

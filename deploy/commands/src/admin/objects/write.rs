//! `create` and `edit`. A command becomes one change, however many objects it concerns. The change commits only on the
//! configuration that was read, so it overwrites no concurrent one.

use base::Epoch;
use central_api::{ApplyRequest, ChangeResponse, GuardrailTestRequest, PlanResponse, routes};
use central_core::plan::edit::{Assignment, assigned_file, without_position};
use serde_json::{Value, json};
use settings::{SettingError, escape_controls};
use wire::catalog::{ObjectId, ObjectKind};

use super::{
    all, cell, existing_name, fetch, fields, finish, has_lists, merge_lists, parse_id, providers,
    resolve_name, tenants, usage_error,
};
use crate::admin::{edit, guardrails, mcp, placement};
use crate::args::objects::{FlagEffect, Noun, WriteArgs};
use crate::client::AdminClient;
use crate::failure::{CliError, CliResult, ExitReason};
use crate::{names, out, sources};

/// Attempts while other changes intervene.
const MAX_ATTEMPTS: usize = 10;

/// The creation or the change of one object.
#[derive(Debug)]
pub struct ObjectChange {
    kind: ObjectKind,
    pub(super) name: String,
    is_new: bool,
    assignments: Vec<Assignment>,
    /// The path of a list, and an item to add to it.
    addition: Option<(&'static str, String)>,
}

impl ObjectChange {
    pub fn create(kind: ObjectKind, name: &str, fields: &Value) -> Self {
        Self { is_new: true, ..Self::edit(kind, name, fields) }
    }

    /// `fields` is an object whose keys are dotted paths.
    pub fn edit(kind: ObjectKind, name: &str, fields: &Value) -> Self {
        let fields = fields.as_object().into_iter().flatten();
        let assignments = fields.map(|(path, value)| Assignment::new(path, value.clone())).collect();
        Self { kind, name: name.to_owned(), is_new: false, assignments, addition: None }
    }

    /// The fields that the change sets, as in a file.
    pub(super) fn to_json(&self) -> Result<Value, CliError> {
        let id = parse_id(self.kind, &self.name)?;
        let file = assigned_file(self.kind, &id, json!({}), &self.assignments).map_err(usage_error)?;
        let parsed = settings::yaml(&file.text).map_err(|error| usage_error(error.message))?;
        let lists = central_core::yaml::json(&parsed).map_err(usage_error)?;
        Ok(lists.get(self.kind.list_name()).and_then(|list| list.get(0)).cloned().unwrap_or_default())
    }

    /// The object before the change.
    async fn read(&self, admin: &AdminClient, id: &ObjectId) -> Result<Value, CliError> {
        if !self.is_new {
            return fetch(admin, self.kind, &self.name).await;
        }
        let object = match id {
            ObjectId::App(tenant, name) => json!({"tenant": tenant, "name": name, "owner": "api"}),
            _other => json!({"name": self.name, "owner": "api"}),
        };
        if all(admin, self.kind, &self.name)
            .await?
            .iter()
            .any(|known| known.get("name") == object.get("name"))
        {
            return Err(CliError::new(ExitReason::Refused, format!("{id} exists"))
                .hint("choose another name, or change it with `edit`"));
        }
        Ok(object)
    }

    fn assignments_for(&self, object: &Value) -> Vec<Assignment> {
        let added = self.addition.as_ref().map(|(path, item)| {
            let list = path.split('.').try_fold(object, |value, step| value.get(step));
            let mut items = list.and_then(Value::as_array).cloned().unwrap_or_default();
            if !items.contains(&json!(item)) {
                items.push(json!(item));
            }
            Assignment::new(path, Value::Array(items))
        });
        self.assignments.iter().cloned().chain(added).collect()
    }
}

pub(super) async fn run(admin: &AdminClient, noun: &Noun, options: &WriteArgs) -> CliResult {
    let kind = noun.kind;
    let given = &options.edit;
    if !options.is_new && options.flags.is_empty() && options.fields.is_empty() {
        return Err(usage_error("no change was given")
            .hint(format!("add options or PATH=VALUE; see `{} --help`", noun.command("edit"))));
    }
    let name = checked_name(admin, noun, options).await?;
    let was_placed = !options.is_new
        && options.flags.iter().any(|(flag, _values)| matches!(flag.effect, FlagEffect::Credential(_)))
        && !cell(&fetch(admin, kind, &name).await?, fields::PLACEMENT).is_empty();
    let mut fields = fields::of_flags(kind, options, was_placed)?;
    let mut base = given.base.map(Epoch);
    if !options.is_new && has_lists(&fields) {
        base = base.or(Some(current_epoch(admin).await?));
        merge_lists(&mut fields, &fetch(admin, kind, &name).await?);
    }
    let needs_files = |effect| matches!(effect, FlagEffect::Credential(_) | FlagEffect::ApplyTo(_));
    if !options.is_new && !options.flags.iter().any(|(flag, _values)| needs_files(flag.effect)) {
        let set =
            fields.iter().map(|(path, value)| format!("{path}={}", escape_controls(&value.to_string())));
        let set = set.chain(options.fields.iter().cloned()).collect();
        let mut request = edit::request(kind.as_str(), vec![name], set, given);
        request.base = base;
        let done = admin.send(routes::SET_FIELDS, &request).await?;
        finish(admin, &done, given).await?;
        if done.changed && fields.keys().any(|path| path.starts_with("price.")) {
            let price = cell(&fetch(admin, kind, &options.name).await?, "price");
            out::stderr_line(format_args!("The price is now: {price}"));
        }
        return Ok(());
    }
    let (mut own, mut others) = defaults(admin, noun, &name, options).await?;
    own.assignments.extend(fields.into_iter().map(|(path, value)| Assignment::new(&path, value)));
    for field in &options.fields {
        own.assignments.push(field.parse::<Assignment>().map_err(usage_error)?);
    }
    if options.is_new && kind == ObjectKind::Tenant && !given.dry_run && options.values("no-key").is_none() {
        return tenants::create_with_key(admin, &own, options).await;
    }
    others.extend(users(admin, noun, &name, options).await?);
    let test = options.value("test").map(|text| own.to_json().map(|fields| (fields, text))).transpose()?;
    others.insert(0, own);
    let verb = if options.is_new { "create" } else { "edit" };
    let note = given.note.clone().unwrap_or_else(|| format!("{verb} {} {name}", kind.as_str()));
    let mut done = commit(admin, &others, &note, base, given.dry_run).await?;
    if noun.is_mcp() && options.is_new {
        // The last step approves the tools, or tells how to.
        done.text = done.text.split_inclusive('\n').filter(|line| !line.contains("portolan mcp ")).collect();
    }
    finish(admin, &done, given).await?;
    follow_up(admin, noun, &name, options, test).await
}

/// Runs the steps that follow a change. `test` is a guardrail's fields, and a text to test it with.
async fn follow_up(
    admin: &AdminClient,
    noun: &Noun,
    name: &str,
    options: &WriteArgs,
    test: Option<(Value, &str)>,
) -> CliResult {
    if let Some((Value::Object(mut guardrail), text)) = test {
        guardrail.insert("name".to_owned(), json!(name));
        let request =
            GuardrailTestRequest { name: None, guardrail: Some(json!(guardrail)), text: text.to_owned() };
        test_guardrail(admin, &request, options).await?;
    }
    if options.values("weights-gb").is_some() {
        placement::warn_if_manual(admin).await;
    }
    if noun.is_mcp() && options.is_new && !options.edit.dry_run {
        mcp::offer_tools(admin, name, options.values("approve").is_some()).await?;
    }
    Ok(())
}

async fn test_guardrail(
    admin: &AdminClient,
    request: &GuardrailTestRequest,
    options: &WriteArgs,
) -> CliResult {
    let print: fn(String) = if options.edit.report.json { out::stderr_line } else { out::line };
    print(guardrails::describe_test(&guardrails::test(admin, request).await?));
    Ok(())
}

/// The name of the object to create or to edit.
async fn checked_name(admin: &AdminClient, noun: &Noun, options: &WriteArgs) -> Result<String, CliError> {
    match (options.is_new, noun.kind) {
        (true, ObjectKind::Tenant) => Ok(names::identifier(&options.name)),
        (true, ObjectKind::Provider) => {
            providers::check_known(options)?;
            providers::check_variables(admin, options).await?;
            Ok(options.name.clone())
        }
        (true, ObjectKind::Model) => {
            super::warn_if_unlisted(admin, options).await;
            Ok(options.name.clone())
        }
        (true, _) => Ok(options.name.clone()),
        (false, _) => existing_name(admin, noun, &options.name).await,
    }
}

/// The object before the options are applied, and the objects that are created with it.
async fn defaults(
    admin: &AdminClient,
    noun: &Noun,
    name: &str,
    options: &WriteArgs,
) -> Result<(ObjectChange, Vec<ObjectChange>), CliError> {
    let (fields, others) = match noun.kind {
        kind if !options.is_new => return Ok((ObjectChange::edit(kind, name, &Value::Null), Vec::new())),
        ObjectKind::Provider => providers::defaults(options),
        ObjectKind::Tenant => tenants::defaults(admin, name, options).await?,
        ObjectKind::Budget => (json!({"unit": "usd", "window": "month"}), Vec::new()),
        _other => (json!({"dialect": noun.is_mcp().then_some("mcp")}), Vec::new()),
    };
    Ok((ObjectChange::create(noun.kind, name, &fields), others))
}

/// The changes that make tenants, keys and routes use a guardrail, a prompt or an MCP server.
async fn users(
    admin: &AdminClient,
    noun: &Noun,
    name: &str,
    options: &WriteArgs,
) -> Result<Vec<ObjectChange>, CliError> {
    let addition = if noun.is_mcp() {
        ("mcp.tools", format!("{name}/*"))
    } else {
        (noun.kind.list_name(), name.to_owned())
    };
    let mut changes = Vec::new();
    for (flag, values) in &options.flags {
        let FlagEffect::ApplyTo(kind) = flag.effect else { continue };
        for given in values {
            let user = ObjectChange::edit(kind, &resolve_name(admin, kind, given).await?, &Value::Null);
            changes.push(ObjectChange { addition: Some(addition.clone()), ..user });
        }
    }
    Ok(changes)
}

/// Makes `changes` as one. With `base`, it does so only at that epoch.
pub async fn commit(
    admin: &AdminClient,
    changes: &[ObjectChange],
    note: &str,
    base: Option<Epoch>,
    is_dry_run: bool,
) -> Result<ChangeResponse, CliError> {
    let mut epoch = current_epoch(admin).await?;
    let mut attempts = 1;
    loop {
        let (request, warnings) = to_request(admin, changes, note, base.unwrap_or(epoch)).await?;
        let PlanResponse { faults, text, .. } = admin.send(routes::PLAN_FILES, &request).await?;
        check(faults)?;
        let done = match is_dry_run {
            true => Ok(ChangeResponse { epoch, changed: false, text }),
            false => admin.send(routes::APPLY_FILES, &request).await,
        };
        let is_refused = done.as_ref().is_err_and(|failure| failure.has_reason(ExitReason::Refused));
        if is_refused && base.is_none() && attempts < MAX_ATTEMPTS {
            let before = std::mem::replace(&mut epoch, current_epoch(admin).await?);
            attempts += 1;
            if before != epoch {
                continue;
            }
        }
        return done.inspect(|_done| warnings.iter().for_each(out::stderr_line));
    }
}

/// The epoch, by a route that a tenant's admin may also read.
async fn current_epoch(admin: &AdminClient) -> Result<Epoch, CliError> {
    Ok(admin.call(routes::list_objects(ObjectKind::Tenant).query("limit=1")).await?.epoch)
}

/// The request for `changes`, and a warning for each object that files own.
async fn to_request(
    admin: &AdminClient,
    changes: &[ObjectChange],
    note: &str,
    base: Epoch,
) -> Result<(ApplyRequest, Vec<String>), CliError> {
    let mut files = Vec::new();
    let mut warnings = Vec::new();
    for change in changes {
        let id = parse_id(change.kind, &change.name)?;
        let object = change.read(admin, &id).await?;
        if cell(&object, "owner") != "api" {
            warnings.push(format!(
                "warning: a file defines {id}; change it there too, or applying the file undoes this"
            ));
        }
        let assignments = change.assignments_for(&object);
        files.push(assigned_file(change.kind, &id, object, &assignments).map_err(usage_error)?);
    }
    let (secrets, unresolved) = sources::resolve_secrets(&files, &sources::variable);
    check(unresolved)?;
    Ok((ApplyRequest { files, prune: false, note: note.to_owned(), base: Some(base), secrets }, warnings))
}

fn check(faults: Vec<SettingError>) -> CliResult {
    if faults.is_empty() {
        return Ok(());
    }
    let lines: String = faults.into_iter().map(|fault| format!("\n  {}", without_position(fault))).collect();
    Err(CliError::new(ExitReason::Invalid, format!("nothing was changed:{lines}")))
}

//! `list`, `show`, `create`, `edit` and `delete` for every kind of object.

mod fields;
pub mod providers;
mod tenants;
pub mod write;

use std::time::Duration;

use central_api::{ChangeResponse, PropagationResponse, ServerModelsRequest, ServerModelsResponse, routes};
use runtime::Host;
use serde_json::{Map, Value, json};
use wire::catalog::{ObjectId, ObjectKind};

use super::usage::QueryString;
use super::{budgets, edit, print_json};
use crate::args::EditArgs;
use crate::args::objects::{Noun, ObjectArgs, ObjectVerb, WriteArgs};
use crate::client::AdminClient;
use crate::exact_json::{entries, items, text};
use crate::failure::{CliError, CliResult, ExitReason};
use crate::out::{self, Table};
use crate::sources;

/// The longest wait for edges to apply a change.
const PROPAGATION_TIMEOUT: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The most names that a warning shows.
const MAX_SHOWN: usize = 10;
/// The lists whose items have more settings than an option can give.
const LISTS: [&str; 3] = ["rules", "replicas", "targets"];

pub fn run(ObjectArgs { noun, verb }: &ObjectArgs) -> CliResult {
    let report = match verb {
        ObjectVerb::List(report) | ObjectVerb::Show(_, report) => report,
        ObjectVerb::Write(options) => &options.edit.report,
        ObjectVerb::Delete(_, _, options) => &options.report,
    };
    report.run(async |admin| {
        match verb {
            ObjectVerb::List(_) => list(admin, noun, report.json).await,
            ObjectVerb::Show(name, _) => show(admin, noun, name, report.json).await,
            ObjectVerb::Write(options) => Box::pin(write::run(admin, noun, options)).await,
            ObjectVerb::Delete(given, ask, options) => {
                let mut names = Vec::new();
                for name in given {
                    names.push(existing_name(admin, noun, name).await?);
                }
                let request = edit::request(noun.kind.as_str(), names, Vec::new(), options);
                let deleted = edit::confirmed_deletion(admin, request, ask.yes).await;
                if noun.kind == ObjectKind::Region {
                    out::stderr_line(
                        "note: this command deletes only a region's position; `portolan regions remove` removes its machines",
                    );
                }
                finish(admin, &deleted?, options).await
            }
        }
    })
}

async fn list(admin: &AdminClient, noun: &Noun, as_json: bool) -> CliResult {
    let mut objects = all(admin, noun.kind, "").await?;
    objects.retain(|object| noun.kind != ObjectKind::Model || is_mcp(object) == noun.is_mcp());
    out::report(as_json, &objects, || {
        if objects.is_empty() {
            out::line(format_args!("none yet; add one with `{} NAME`", noun.command("create")));
            return;
        }
        let mut table = Table::new(noun.columns);
        for object in &objects {
            table.row(noun.columns.iter().map(|path| cell(object, path)).collect());
        }
        table.print(0);
        if noun.kind == ObjectKind::Model && objects.iter().any(|object| cell(object, "name").ends_with('*'))
        {
            out::stderr_line(
                "hint: `portolan models available PRESET` lists the models and prices behind a *",
            );
        }
    })
}

async fn show(admin: &AdminClient, noun: &Noun, given: &str, as_json: bool) -> CliResult {
    let name = existing_name(admin, noun, given).await?;
    let object = fetch(admin, noun.kind, &name).await?;
    if as_json {
        return print_json(&object);
    }
    out::document(&serde_saphyr::to_string(&object).map_err(CliError::local)?);
    if let ObjectId::Budget(name) = parse_id(noun.kind, &name)? {
        out::line("");
        budgets::list(admin, Some(&name), false).await?;
    }
    Ok(())
}

/// The values at a dotted path, on one line. A nested object stands for its name.
pub fn cell(value: &Value, path: &str) -> String {
    let (step, rest) = path.split_once('.').unwrap_or((path, ""));
    let joined = |parts: Vec<String>| parts.join(", ");
    match value {
        Value::Array(items) => joined(items.iter().map(|item| cell(item, path)).collect()),
        _any if !path.is_empty() => value.get(step).map(|inner| cell(inner, rest)).unwrap_or_default(),
        Value::Object(fields) => match fields.get("name").or_else(|| fields.get("model")) {
            Some(name) => cell(name, ""),
            None => {
                joined(fields.iter().map(|(name, inner)| format!("{name}={}", cell(inner, ""))).collect())
            }
        },
        Value::String(text) => text.clone(),
        Value::Null => String::new(),
        Value::Bool(_) | Value::Number(_) => value.to_string(),
    }
}

fn is_mcp(model: &Value) -> bool {
    cell(model, "dialect") == "mcp"
}

/// The objects of a kind whose names begin with `prefix`.
pub async fn all(admin: &AdminClient, kind: ObjectKind, prefix: &str) -> Result<Vec<Value>, CliError> {
    let mut objects = Vec::new();
    let mut cursor = None::<String>;
    loop {
        let mut query = QueryString::default();
        query.put("limit", "1000");
        if !prefix.is_empty() {
            query.put("prefix", prefix);
        }
        cursor.iter().for_each(|cursor| query.put("cursor", cursor));
        let page = admin.call(routes::list_objects(kind).query(&query)).await?;
        objects.extend(page.items);
        cursor = page.next;
        if cursor.is_none() {
            return Ok(objects);
        }
    }
}

pub async fn fetch(admin: &AdminClient, kind: ObjectKind, name: &str) -> Result<Value, CliError> {
    parse_id(kind, name)?;
    let route = routes::get_object(kind);
    let segments = name.splitn(route.path.matches('{').count(), '/');
    admin.call(segments.fold(route, routes::Route::at)).await
}

fn parse_id(kind: ObjectKind, name: &str) -> Result<ObjectId, CliError> {
    kind.id(name).map_err(|why| usage_error(format!("the name of the {} {why}", kind.as_str())))
}

fn usage_error(message: impl std::fmt::Display) -> CliError {
    CliError::new(ExitReason::Usage, message)
}

async fn existing_name(admin: &AdminClient, noun: &Noun, given: &str) -> Result<String, CliError> {
    if noun.kind != ObjectKind::Model {
        return resolve_name(admin, noun.kind, given).await;
    }
    let model = fetch(admin, noun.kind, given).await.map_err(|failure| {
        if noun.is_mcp() || !failure.has_reason(ExitReason::Refused) {
            return failure;
        }
        failure.hint("a model behind a * gets settings of its own with `portolan models create NAME --provider PROVIDER`")
    })?;
    if noun.is_mcp() && !is_mcp(&model) {
        return Err(CliError::new(ExitReason::Refused, format!("{given} is a model, not an MCP server"))
            .hint("use `portolan models`"));
    }
    Ok(given.to_owned())
}

/// The name that `given` stands for. A text that cannot be the name of a tenant or key is taken for its display name.
pub(crate) async fn resolve_name(
    admin: &AdminClient,
    kind: ObjectKind,
    given: &str,
) -> Result<String, CliError> {
    if given.is_empty() || kind.id(given).is_ok() || !matches!(kind, ObjectKind::Tenant | ObjectKind::Key) {
        return parse_id(kind, given).map(|_valid| given.to_owned());
    }
    let objects = all(admin, kind, "").await?;
    let mut found = objects.iter().filter(|object| cell(object, "display_name") == given);
    let count = match (found.next(), found.next()) {
        (Some(only), None) => return Ok(cell(only, "name")),
        (Some(_), Some(_)) => "more than one",
        (None, _) => "no",
    };
    let kind = kind.as_str();
    let shown = settings::redact(given);
    Err(CliError::new(ExitReason::Refused, format!("{count} {kind} has the display name {shown:?}"))
        .hint(format!("give a name from `portolan {kind}s list`")))
}

/// Waits for a change to take effect, and prints it.
async fn finish(admin: &AdminClient, done: &ChangeResponse, options: &EditArgs) -> CliResult {
    if done.changed {
        await_edges(admin).await;
    }
    out::report(options.report.json, done, || {
        if options.dry_run {
            edit::print_plan(&done.text);
            out::stderr_line("dry run: nothing was changed");
        } else {
            edit::print_steps(&done.text);
        }
    })
}

/// Waits briefly until the connected edges have the latest change, so that the next request of a script sees it.
pub async fn await_edges(admin: &AdminClient) {
    let host = Host::real();
    let waiting = async {
        let is_behind =
            |state: PropagationResponse| state.edges.iter().any(|edge| edge.applied == Some(false));
        while admin.call(routes::GET_PROPAGATION).await.is_ok_and(is_behind) {
            host.sleep(POLL_INTERVAL).await;
        }
    };
    if host.timeout(PROPAGATION_TIMEOUT, Box::pin(waiting)).await.is_err() {
        out::stderr_line(
            "warning: the change is saved, but not every edge has it yet; see `portolan status`",
        );
    }
}

/// Warns of a name that vLLM does not list. Other servers also answer to unlisted names, and a server that central cannot
/// ask may not have started yet.
async fn warn_if_unlisted(admin: &AdminClient, options: &WriteArgs) {
    let assigned = options.fields.iter().rev().find_map(|field| field.strip_prefix("upstream_model="));
    let wanted = assigned
        .or_else(|| options.value("upstream-model"))
        .unwrap_or(&options.name)
        .trim_matches(['"', '\'']);
    let is_checked = options.value("preset") == Some("vllm") && !options.name.contains('*');
    let Some(url) = options.value("url").filter(|_url| is_checked) else { return };
    let credential = options.value("key-env").and_then(sources::variable);
    let request = ServerModelsRequest { url: url.to_owned(), preset: Some("vllm".to_owned()), credential };
    let listed = admin.send(routes::LIST_SERVER_MODELS, &request).await;
    let Ok(ServerModelsResponse { url, models }) = listed else { return };
    if models.is_empty() || models.iter().any(|one| one.name == wanted) {
        return;
    }
    let names: Vec<_> = models.iter().take(MAX_SHOWN).map(|one| one.name.as_str()).collect();
    out::stderr_line(format_args!(
        "warning: {url} does not list the model {wanted:?}, so its requests will fail; set --upstream-model to one of: {}",
        names.join(", ")
    ));
}

fn has_lists(fields: &Map<String, Value>) -> bool {
    LISTS.iter().any(|name| fields.contains_key(*name))
}

/// Rules are added. Replicas and targets are replaced, but those that stay keep their settings.
fn merge_lists(fields: &mut Map<String, Value>, object: &Value) {
    for name in LISTS {
        let Some(Value::Array(given)) = fields.get_mut(name) else { continue };
        let stored = items(object.get(name));
        *given = match name {
            "rules" => given.iter().fold(stored.to_vec(), with_rule),
            "replicas" => given.iter().map(|one| merged_replica(one, stored, given.len())).collect(),
            _targets => given
                .iter()
                .map(|model| {
                    stored.iter().find(|one| one.get("model") == Some(model)).unwrap_or(model).clone()
                })
                .collect(),
        };
    }
}

/// A rule for what another one already matches changes that one.
fn with_rule(mut rules: Vec<Value>, new: &Value) -> Vec<Value> {
    let shares = |old: &Value, field| new.get(field).is_some() && old.get(field) == new.get(field);
    let is_same = |old: &&mut Value| {
        ["detect", "pattern", "when"].into_iter().any(|field| shares(old, field))
            || (old.get("words").is_some()
                && new.get("words").is_some()
                && shares(old, "name")
                && shares(old, "action"))
    };
    if let Some(old) = rules.iter_mut().find(is_same) {
        let mut words = items(old.get("words")).to_vec();
        words.extend(
            items(new.get("words")).iter().filter(|word| !items(old.get("words")).contains(word)).cloned(),
        );
        let kept = json!({"name": old.get("name"), "words": (!words.is_empty()).then_some(words)});
        *old = laid_over(&kept, &laid_over(new, old));
        return rules;
    }
    let wanted = text(new, "name").unwrap_or_default();
    let stem = wanted.trim_end_matches(|one: char| one.is_ascii_digit() || one == '-');
    let mut names =
        [wanted.to_owned()].into_iter().chain((2..=rules.len() + 2).map(|number| format!("{stem}-{number}")));
    let name = names.find(|name| rules.iter().all(|old| text(old, "name") != Some(name)));
    rules.push(laid_over(&json!({ "name": name }), new));
    rules
}

/// An only replica keeps its settings at a new address too.
fn merged_replica(given: &Value, stored: &[Value], count: usize) -> Value {
    let root = |one| text(one, "url").map(|url| url.trim_end_matches('/').trim_end_matches("/v1"));
    let same = stored.iter().find(|old| root(old) == root(given) || (stored.len(), count) == (1, 1));
    same.map_or_else(|| given.clone(), |old| laid_over(given, old))
}

fn laid_over(upper: &Value, lower: &Value) -> Value {
    let fields = entries(Some(lower)).chain(entries(Some(upper))).filter(|(_name, value)| !value.is_null());
    fields.map(|(name, value)| (name, value.clone())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn merged(list: &str, given: &Value, stored: &Value) -> Value {
        let mut fields = Map::from_iter([(list.to_owned(), given.clone())]);
        merge_lists(&mut fields, &json!({ list: stored }));
        fields[list].clone()
    }

    #[test]
    fn a_rule_is_added_or_changes_the_one_with_its_match() {
        let email = |action| json!({"name": "email", "detect": "email", "action": action});
        let words = |all: &[&str]| json!({"name": "words", "words": all, "action": "block"});
        let pattern = |name, text| json!({"name": name, "pattern": text, "action": "mask"});
        let stored = json!([email("mask"), words(&["a"]), pattern("mask-1", "x")]);
        let given = json!([email("block"), words(&["b", "a"]), pattern("mask-1", "y")]);
        let all = json!([email("block"), words(&["a", "b"]), pattern("mask-1", "x"), pattern("mask-2", "y")]);
        assert_eq!(merged("rules", &given, &stored), all);
        assert_eq!(merged("rules", &given, &all), all);
    }

    #[test]
    fn replicas_and_targets_that_stay_keep_their_settings() {
        let replica = json!({"url": "http://a", "name": "r", "concurrency": 4});
        let given = json!([{"url": "http://a"}, {"url": "http://b"}]);
        assert_eq!(merged("replicas", &given, &json!([replica])), json!([replica, {"url": "http://b"}]));
        let target = json!({"model": "a", "weight": 9});
        assert_eq!(
            merged("targets", &json!(["b", "a"]), &json!([target, {"model": "c"}])),
            json!(["b", target])
        );
    }
}

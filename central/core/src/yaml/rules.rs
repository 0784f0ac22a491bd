//! Parsing and export of a route's rules. Conditions are compiled and examples are run here, where the file's text is
//! at hand. The state machine only stores them, so it does not depend on what a release can compile.

mod examples;

use std::cell::{Cell, OnceCell, RefCell};
use std::collections::{BTreeMap, BTreeSet};

use base::{ModelName, Name};
use rules::{Condition, MAX_NESTING, MAX_ROUTE_COST, MAX_RULES, Parameter};
use serde_json::{Value as Json, json};
use settings::scalar::{Scalar, either};
use settings::shape::Shape::{AnyOf, Defined, List, Object, OneOf, Raw, Recursive, Required};
use settings::shape::{ANY_MAP, DECIMAL, Field, INTEGER, Shape, TEXT};
use settings::{
    FieldReader, SettingNode, SettingValue, SourcePosition, ValueKind, decimal, dollars, text, whole, word,
};
use wire::calendar::BudgetTimeZone;
use wire::catalog::policy::rule::{RouteRules, Rule, RuleException};
use wire::catalog::{RouteStrategy, RouteTarget};

use super::section::{ExportedFields, Section};
use super::{budgets, callers, groups, routes, values};
use crate::collect::CollectOrdered as _;

/// The word by which an example expects that no rule matches.
const NO_RULE: &str = "none";

const MAX_MESSAGE_BYTES: usize = 500;
/// Characters that quoting may put between two of the string's own, as in `\"` or `''`.
const MAX_SKIPPED: usize = 4;

/// Values as JSON, by the names of their parameters.
type Overrides = BTreeMap<String, String>;

const TARGET: Shape = AnyOf(&[
    TEXT,
    Object(fields! {
        /// A model or a group.
        "model": Required(&TEXT);
        /// Share of conversations under `weighted`. Range: from 1. Default: `1`.
        "weight": INTEGER;
        /// Overrides for this target, which take precedence over the rule's `parameters`.
        "parameters": ANY_MAP;
    }),
]);

const EXCEPTION: Scalar<RuleException> = choice!(RuleException, "an exception", either);

const RULE: Shape = Defined(
    "rule",
    &Object(fields! {
        /// Unique in the route. `none` is reserved.
        "name": Required(&TEXT);
        /// A condition in CEL. Default: every request.
        "when": Raw(r#"{"type": ["string", "boolean"]}"#);
        /// The IANA time zone of the `time` variables. Default: that of the enclosing rule or the route.
        "time_zone": TEXT;
        /// Rejects the request with this message of up to 500 bytes, as 403 `rule_denied`. Excludes other actions.
        "deny": TEXT;
        /// The order of the rule's targets. Default: `weighted` if one has a weight, else `ordered`.
        "strategy": OneOf(&["ordered", "weighted"]);
        /// Models and groups that replace the route's targets.
        "targets": List(&TARGET);
        /// The ways in which a matching request may reach other models than `targets`. Default: none.
        "exceptions": List(&EXCEPTION.shape);
        /// Overrides of `max_tokens`, `reasoning_effort`, `temperature`, `top_p`, `top_k`, `min_p`, `seed`,
        /// `frequency_penalty`, `presence_penalty`, `repetition_penalty`, `stop` and `verbosity`.
        "parameters": ANY_MAP;
        /// Tags that the serving replica must have. A provider has no tags.
        "replica_tags": callers::LABELS;
        /// Excludes models at which the request's worst-case cost in dollars is higher, or has no bound.
        "max_cost": DECIMAL;
        /// Excludes models with a lower `quality`, or none. Range: 0 to 100.
        "min_quality": INTEGER;
        /// Nested rules, which inherit this rule's actions.
        "rules": List(&Recursive("rule"));
    }),
);

const EXAMPLE: Shape = Object(fields! {
    /// Values of variables by name, and the arrival `time`.
    "given": ANY_MAP;
    /// The rule that must apply, or `none`.
    "expect": Required(&TEXT);
});

/// Reads `rules`, `examples` and `time_zone` of a route. `source` is the text of its file.
pub(super) fn read(fields: &mut FieldReader<'_, '_>, source: &str) -> Option<RouteRules> {
    let reader = RuleReader {
        source,
        may_have_bare_tag: OnceCell::new(),
        names: RefCell::default(),
        cost: Cell::new(0),
    };
    let time_zone = fields.optional("time_zone", budgets::zone);
    let rules = reader.list(fields, 1);
    let rules = time_zone.zip(rules).map(|(time_zone, rules)| RouteRules {
        rules,
        time_zone: time_zone.unwrap_or_default(),
        examples: Vec::new(),
    });
    let examples = examples::read(fields, rules.as_ref());
    Some(RouteRules { examples: examples?, ..rules? })
}

/// The totals of one route, across all levels of nesting.
struct RuleReader<'a> {
    source: &'a str,
    /// Spares a search for the line of each condition.
    may_have_bare_tag: OnceCell<bool>,
    names: RefCell<BTreeSet<Name>>,
    cost: Cell<u32>,
}

impl RuleReader<'_> {
    fn list(&self, fields: &mut FieldReader<'_, '_>, level: usize) -> Option<Vec<Rule>> {
        let items = fields.items("rules");
        if level > MAX_NESTING && !items.is_empty() {
            fields.invalid(
                "rules",
                format!("rules nest at most {MAX_NESTING} levels deep; join conditions with &&"),
            );
            return None;
        }
        let mut rules = Vec::new();
        for item in &items {
            if self.names.borrow().len() >= MAX_RULES {
                let message =
                    format!("a route has at most {MAX_RULES} rules; join some with `in`, or use labels");
                fields.push_error(item.error(message));
                return None;
            }
            let is_compiled = self.compile(fields, item);
            let rule = fields.mapping_of(item, &|fields: &mut FieldReader<'_, '_>| self.rule(fields, level));
            rules.push(rule.filter(|_rule| is_compiled));
        }
        rules.into_iter().collect()
    }

    /// Reports a mistake in the condition of `rule`, at its place in the file. Returns whether there is none.
    fn compile(&self, fields: &mut FieldReader<'_, '_>, rule: &SettingNode<'_>) -> bool {
        let Some(when) = rule.field("when") else { return true };
        // The reader of the field reports a value that is not text.
        let Ok(expression) = condition(when.value) else { return true };
        let may_be_tagged = *self.may_have_bare_tag.get_or_init(|| may_have_bare_tag(self.source));
        let error = match Condition::compile(&expression) {
            _any if may_be_tagged && follows_bare_tag(self.source, when.value.at) => {
                when.error("YAML drops the `!` before this condition; put the whole condition in quotes")
            }
            Ok(compiled) => {
                let before = self.cost.replace(self.cost.get().saturating_add(compiled.cost()));
                if before > MAX_ROUTE_COST || self.cost.get() <= MAX_ROUTE_COST {
                    return true;
                }
                when.error(format!(
                    "the route's conditions are too costly: together they pass the limit of {MAX_ROUTE_COST} here; use fewer patterns and shorter lists"
                ))
            }
            Err(error) => {
                let at = position_within(self.source, when.value.at, &expression, error.offset);
                settings::SettingError { line: at.line, column: at.column, ..when.error(error.message) }
            }
        };
        fields.push_error(error);
        false
    }

    fn rule(&self, fields: &mut FieldReader<'_, '_>, level: usize) -> Option<Rule> {
        let name = fields.required("name", word).and_then(|name| self.unique(fields, name));
        // Without its value, each of these would silently widen the rule.
        for name in ["when", "deny", "max_cost", "min_quality", "replica_tags"] {
            fields.reject_empty(name);
        }
        let when = fields.optional("when", condition);
        let time_zone = fields.optional("time_zone", budgets::zone);
        let deny = fields.optional("deny", message);
        let targets = targets(fields);
        let parameters = parameters(fields);
        let replica_tags = callers::labels(fields, "replica_tags");
        let max_cost = fields.optional("max_cost", dollars);
        let min_quality = fields.optional("min_quality", groups::QUALITY.parse);
        let exceptions = fields.list("exceptions", EXCEPTION.parse);
        let rules = self.list(fields, level + 1);
        let (strategy, targets, target_parameters) = targets?;
        let rule = Rule {
            name: name?,
            when: when?,
            time_zone: time_zone?,
            deny: deny?,
            strategy,
            targets,
            parameters: parameters?,
            replica_tags: replica_tags?,
            max_cost: max_cost?,
            min_quality: min_quality?,
            rules: rules?,
            target_parameters,
            exceptions: exceptions?.unwrap_or_default(),
        };
        if rule.targets.is_empty() && !rule.exceptions.is_empty() {
            fields
                .invalid("exceptions", "applies only to the rule's own `targets`; add them or leave it out");
        }
        let routes = !rule.targets.is_empty() || !rule.parameters.is_empty() || !rule.replica_tags.is_empty();
        if rule.deny.is_some() && (routes || rule.max_cost.is_some() || rule.min_quality.is_some()) {
            fields.invalid("deny", "a rule that denies has no other action; move those to another rule");
        }
        Some(rule)
    }

    fn unique(&self, fields: &mut FieldReader<'_, '_>, name: Name) -> Option<Name> {
        let message = if name.as_str() == NO_RULE {
            format!("`{NO_RULE}` is reserved for examples that expect no rule; choose another name")
        } else if self.names.borrow_mut().insert(name.clone()) {
            return Some(name);
        } else {
            format!("another rule of this route is named {name}; names are unique, also among nested rules")
        };
        fields.invalid("name", message);
        None
    }
}

fn condition(value: &SettingValue) -> Result<String, String> {
    match &value.kind {
        ValueKind::Bool(flag) => Ok(flag.to_string()),
        ValueKind::Map(_) | ValueKind::List(_) => Err(format!(
            "must be a CEL expression, found {}; put it in quotes if it starts with `!` or `[`",
            value.describe()
        )),
        ValueKind::Null | ValueKind::Number(_) | ValueKind::Text(_) => text(value),
    }
}

fn message(value: &SettingValue) -> Result<String, String> {
    let is_line =
        |text: &String| (1..=MAX_MESSAGE_BYTES).contains(&text.len()) && !text.contains(char::is_control);
    let line = text(value).ok().map(|text| text.trim().to_owned()).filter(is_line);
    line.ok_or_else(|| {
        format!("must be the message for the client: one line of at most {MAX_MESSAGE_BYTES} bytes")
    })
}

/// The order of a rule's targets, which is weighted if one has a weight; the targets; and their own parameters.
fn targets(
    fields: &mut FieldReader<'_, '_>,
) -> Option<(RouteStrategy, Vec<RouteTarget>, BTreeMap<ModelName, Overrides>)> {
    let strategy = fields.optional("strategy", values::variant::<RouteStrategy>);
    let named = routes::named_items(fields, "targets", (None, Overrides::new()), |target| {
        target.optional("weight", whole::<u32>).zip(parameters(target))
    })?;
    let is_weighted = named.iter().any(|(_model, (weight, _own))| weight.is_some());
    let strategy = match (strategy?, is_weighted) {
        (Some(_any), _) if named.is_empty() => {
            Err("applies only to the rule's own `targets`; add them or leave it out")
        }
        (Some(RouteStrategy::Ordered), true) => {
            Err("`ordered` ignores weights; remove them or write `weighted`")
        }
        (Some(given), _) => Ok(given),
        (None, true) => Ok(RouteStrategy::Weighted),
        (None, false) => Ok(RouteStrategy::Ordered),
    };
    let strategy = strategy.map_err(|message| fields.invalid("strategy", message)).ok()?;
    let mut targets = Vec::new();
    let mut overrides = BTreeMap::new();
    for (model, (weight, own)) in named {
        if !own.is_empty() {
            overrides.insert(model.clone(), own);
        }
        targets.push(RouteTarget { model, weight: weight.unwrap_or(1) });
    }
    if let Some(model) =
        overrides.keys().find(|model| targets.iter().filter(|one| one.model == **model).count() > 1)
    {
        fields.invalid("targets", format!("{model} is listed twice, and can have only one set of `parameters`; define a second model with the same `upstream_model`"));
        return None;
    }
    Some((strategy, targets, overrides))
}

fn parameters(fields: &mut FieldReader<'_, '_>) -> Option<Overrides> {
    let name = |name: &SettingValue| Ok(Parameter::named(&text(name)?)?.name().to_owned());
    let given = fields.entries("parameters", name, values::json)?;
    let mut is_valid = true;
    for (name, value) in &given {
        if let Err(message) = Parameter::named(name).and_then(|parameter| parameter.check(value)) {
            fields.invalid(&format!("parameters.{name}"), message);
            is_valid = false;
        }
    }
    is_valid.then(|| given.into_iter().map(|(name, value)| (name, value.to_string())).collect_map())
}

impl Section for RouteRules {
    const FIELDS: &[Field] = fields! {
        /// Conditions in CEL with their actions. The first rule that matches applies. A route has at most 200, in up to
        /// four levels.
        "rules": List(&RULE);
        /// The IANA time zone of the `time` variables in rules. Default: UTC.
        "time_zone": TEXT;
        /// Test cases of the rules, which `validate`, `plan` and `apply` run. Range: 0 to 200.
        "examples": List(&EXAMPLE);
    };

    fn write(&self, out: &mut ExportedFields) {
        out.put_unless("time_zone", json!(self.time_zone.name), &json!(""));
        out.put_list("rules", &mut self.rules.iter().map(rule_json));
        out.put_list("examples", &mut self.examples.iter().map(examples::to_json));
    }
}

fn list_json<T>(items: &[T], to_json: impl Fn(&T) -> Json) -> Json {
    if items.is_empty() { Json::Null } else { items.iter().map(to_json).collect() }
}

/// A mapping whose values are JSON text.
fn values_json(values: &BTreeMap<String, String>) -> Json {
    values::map_json(values, |value| values::template_json(value))
}

fn rule_json(rule: &Rule) -> Json {
    let target = |target: &RouteTarget| match (
        rule.strategy,
        rule.target_parameters.get(&target.model).map(values_json),
    ) {
        (RouteStrategy::Ordered, None) => json!(target.model),
        (RouteStrategy::Ordered, Some(own)) => json!({ "model": target.model, "parameters": own }),
        (RouteStrategy::Weighted, None) => json!({ "model": target.model, "weight": target.weight }),
        (RouteStrategy::Weighted, Some(own)) => {
            json!({ "model": target.model, "weight": target.weight, "parameters": own })
        }
    };
    let zone = |zone: &BudgetTimeZone| json!(if zone.name.is_empty() { "UTC" } else { &zone.name });
    let mut exported = json!({
        "name": rule.name,
        "when": rule.when,
        "time_zone": rule.time_zone.as_ref().map(zone),
        "deny": rule.deny,
        "targets": list_json(&rule.targets, target),
        "parameters": values_json(&rule.parameters),
        "replica_tags": Some(&rule.replica_tags).filter(|tags| !tags.is_empty()),
        "max_cost": rule.max_cost.map(decimal::text),
        "min_quality": rule.min_quality,
        "rules": list_json(&rule.rules, rule_json),
    });
    // Audit records of rules without exceptions keep their bytes.
    if let Some(fields) = exported.as_object_mut().filter(|_fields| !rule.exceptions.is_empty()) {
        fields.insert("exceptions".to_owned(), json!(rule.exceptions));
    }
    exported
}

/// The position of byte `offset` of `value`, which is written at `start` in `source`. It is `start` itself if the text
/// there does not spell the value, as with an alias.
///
/// YAML changes only white space and quotes, so the value's other characters appear in the source in their order.
fn position_within(source: &str, start: SourcePosition, value: &str, offset: usize) -> SourcePosition {
    let lines = source.trim_start_matches('\u{feff}').lines().zip(1_u32..);
    let letters = lines.skip_while(|(_text, line)| *line < start.line).flat_map(|(text, line)| {
        text.chars().zip(1_u32..).map(move |(letter, column)| (letter, SourcePosition { line, column }))
    });
    let letters = letters.skip_while(|(_letter, at)| at.line == start.line && at.column < start.column);
    let mut letters = letters.filter(|(letter, _at)| !letter.is_whitespace()).peekable();
    // The header of a block takes the rest of its line.
    if letters.peek().is_some_and(|(first, _at)| matches!(first, '|' | '>') && !value.starts_with(*first)) {
        while letters.next_if(|(_letter, at)| at.line == start.line).is_some() {}
    }
    let mut end = start;
    for (own_offset, own) in value.char_indices().filter(|(_offset, own)| !own.is_whitespace()) {
        let Some((_letter, at)) = letters.by_ref().take(MAX_SKIPPED).find(|(letter, _at)| *letter == own)
        else {
            return start;
        };
        if own_offset >= offset {
            return at;
        }
        end = SourcePosition { column: at.column.saturating_add(1), ..at };
    }
    end
}

/// Whether `source` may have a `!` that stands alone. YAML reads it as a tag without effect, and drops it.
fn may_have_bare_tag(source: &str) -> bool {
    source.split(" !").skip(1).any(|rest| rest.starts_with(char::is_whitespace))
}

/// Whether such a `!` precedes the value at `start` on its line.
fn follows_bare_tag(source: &str, start: SourcePosition) -> bool {
    let line = source.lines().nth((start.line as usize).saturating_sub(1)).unwrap_or_default();
    let before: String = line.chars().take((start.column as usize).saturating_sub(1)).collect();
    before.trim_end().ends_with(" !")
}

//! The query language of the request search: terms such as `tenant:acme` and `-outcome:complete`, which must all match.
//!
//! An error names a term by its position and never quotes it, because a key's secret is easily pasted by mistake.

use base::{Code, ModelName, Name, RequestId, TenantName};
use serde::de::{DeserializeOwned, IntoDeserializer as _, value};
use serde::{Deserialize, Serialize};
use wire::catalog::Operation;
use wire::ledger::Outcome;

use super::{RequestMark, RequestRow};

/// The longest query in bytes.
const MAX_QUERY_BYTES: usize = 2_048;
/// The most values in all terms together.
const MAX_VALUES: usize = 32;

const FIELDS: &str = "request, tenant, app, key, user, user_hash, scenario, model, provider, region, edge, served_by, \
                      country, operation, rule, status, outcome, code, is or slower";
const MARKS: &str = "stream, refused, retry, fallback, cache, replay, downgrade, continued or shadow";

/// A field whose value is compared as text.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FilterField {
    Request,
    Tenant,
    App,
    Key,
    UserHash,
    Scenario,
    /// The requested model or the one that served.
    Model,
    Provider,
    Region,
    Edge,
    /// The whole path, or its kind such as `peer`.
    ServedBy,
    Country,
    Operation,
    Rule,
    Code,
}

/// A parsed query. The default matches every request.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RequestFilter(Vec<FilterTerm>);

/// One term of a query.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FilterTerm {
    pub is_negated: bool,
    /// One of them must hold.
    pub alternatives: Vec<Condition>,
}

/// A property of a request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Condition {
    Text(FilterField, String),
    /// The lowest and the highest status.
    Status(u16, u16),
    /// A refused request has none.
    Outcome(Outcome),
    Mark(RequestMark),
    SlowerThanUs(u64),
}

/// Turns a name into the texts of the hashes of all end users who have it.
type UserHasher<'a> = &'a dyn Fn(&str) -> Result<Vec<String>, String>;

impl RequestFilter {
    /// Parses a query.
    ///
    /// # Errors
    /// The position of the first invalid term, and its valid forms.
    pub fn parse(query: &str, hash_user: UserHasher<'_>) -> Result<Self, String> {
        if query.len() > MAX_QUERY_BYTES {
            return Err(format!("must have at most {MAX_QUERY_BYTES} bytes"));
        }
        let parse = |(index, term): (usize, &str)| {
            FilterTerm::parse(term, hash_user).map_err(|why| format!("term {} {why}", index + 1))
        };
        let terms: Vec<_> = query.split_whitespace().enumerate().map(parse).collect::<Result<_, _>>()?;
        if terms.iter().map(|term| term.alternatives.len()).sum::<usize>() > MAX_VALUES {
            return Err(format!("must have at most {MAX_VALUES} values"));
        }
        Ok(Self(terms))
    }

    /// The terms, all of which must hold.
    pub fn terms(&self) -> &[FilterTerm] {
        &self.0
    }

    /// Whether a term compares `field`.
    pub fn uses(&self, field: FilterField) -> bool {
        let mut conditions = self.0.iter().flat_map(|term| &term.alternatives);
        conditions.any(|condition| matches!(condition, Condition::Text(used, _) if *used == field))
    }

    pub(super) fn matches(&self, row: &RequestRow) -> bool {
        self.0.iter().all(|term| term.alternatives.iter().any(|one| one.holds(row)) != term.is_negated)
    }
}

impl FilterTerm {
    fn parse(text: &str, hash_user: UserHasher<'_>) -> Result<Self, String> {
        let (is_negated, text) = text.strip_prefix('-').map_or((false, text), |rest| (true, rest));
        let (field, values) = match text.split_once(':') {
            Some(parts) => parts,
            None if text.starts_with("req_") => ("request", text),
            None => return Err("must be a request id or FIELD:VALUE, such as tenant:acme".to_owned()),
        };
        let mut alternatives = Vec::new();
        for value in values.split(',') {
            if field == "user" {
                let hashes = hash_user(value)?.into_iter();
                alternatives.extend(hashes.map(|hash| Condition::Text(FilterField::UserHash, hash)));
            } else {
                alternatives.push(Condition::parse(field, value)?);
            }
        }
        Ok(Self { is_negated, alternatives })
    }
}

impl Condition {
    fn parse(field: &str, value: &str) -> Result<Self, String> {
        let (parsed, expected) = match field {
            "status" => (status(value), "a status such as 429 or 5xx"),
            "outcome" if value == "refused" => return Ok(Self::Mark(RequestMark::Refused)),
            "outcome" => (named(value).map(Self::Outcome), "complete, failed, refused, cut or caller_gone"),
            "is" => (named(value).map(Self::Mark), MARKS),
            "slower" => (micros(value).map(Self::SlowerThanUs), "a duration such as 500ms or 2s"),
            "operation" if !Operation::ALL.map(Operation::as_str).contains(&value) => {
                let names = Operation::ALL.map(Operation::as_str).join(", ");
                return Err(format!("needs one of {names} after `operation:`"));
            }
            _text => {
                let field: FilterField =
                    named(field).ok_or_else(|| format!("has an unknown field; use {FIELDS}"))?;
                let (value, expected) = field.normalize(value);
                (value.map(|value| Self::Text(field, value)), expected)
            }
        };
        parsed.ok_or_else(|| format!("needs {expected} after `{field}:`"))
    }

    fn holds(&self, row: &RequestRow) -> bool {
        match self {
            Self::Text(field, value) => field.values(row).contains(&Some(value.as_str())),
            Self::Status(lowest, highest) => {
                row.status.is_some_and(|sent| (*lowest..=*highest).contains(&sent))
            }
            Self::Outcome(outcome) => row.outcome == *outcome && !row.marks.contains(&RequestMark::Refused),
            Self::Mark(mark) => row.marks.contains(mark),
            Self::SlowerThanUs(limit) => row.total_us.is_some_and(|total| total > *limit),
        }
    }
}

impl FilterField {
    /// The value as rows have it, if it is valid, and a description of the valid ones.
    fn normalize(self, value: &str) -> (Option<String>, &'static str) {
        let as_given = |is_valid: bool| is_valid.then(|| value.to_owned());
        match self {
            Self::Request => {
                (value.parse::<RequestId>().ok().map(|id| id.to_string()), "req_ and 32 hexadecimal digits")
            }
            Self::Country => ((value.len() == 2).then(|| value.to_ascii_uppercase()), "a two-letter code"),
            Self::Code => (as_given(Code::ALL.iter().any(|code| code.as_str() == value)), "an error code"),
            Self::ServedBy => {
                let is_valid = match value.split_once(':') {
                    Some((kind, place)) => matches!(kind, "peer" | "relay") && !place.is_empty(),
                    None => matches!(value, "local" | "direct" | "cache" | "peer" | "relay"),
                };
                (as_given(is_valid), "local, direct, peer, peer:REGION, relay, relay:NODE or cache")
            }
            Self::UserHash => {
                let is_valid = value.len() == 16 && value.bytes().all(|digit| digit.is_ascii_hexdigit());
                (is_valid.then(|| value.to_ascii_lowercase()), "16 hexadecimal digits")
            }
            _name => (as_given(!value.is_empty()), "a value"),
        }
    }

    /// The texts of `row` that a value is compared with.
    fn values(self, row: &RequestRow) -> [Option<&str>; 2] {
        let only = match self {
            Self::Model => {
                return [&row.model, &row.requested_model].map(|name| name.as_ref().map(ModelName::as_str));
            }
            Self::ServedBy => {
                let path = row.served_by.as_deref();
                return [path, path.and_then(|path| path.split(':').next())];
            }
            Self::Request => Some(row.request.as_str()),
            Self::Tenant => row.tenant.as_ref().map(TenantName::as_str),
            Self::App => row.app.as_ref().map(Name::as_str),
            Self::Key => row.key.as_ref().map(Name::as_str),
            Self::UserHash => row.user.as_deref(),
            Self::Scenario => row.scenario.as_ref().map(Name::as_str),
            Self::Provider => row.provider.as_ref().map(Name::as_str),
            Self::Region => Some(row.region.as_str()),
            Self::Edge => Some(row.edge.as_str()),
            Self::Country => row.country.as_deref(),
            Self::Operation => row.operation.as_deref(),
            Self::Rule => row.rule.as_ref().map(Name::as_str),
            Self::Code => row.code.as_deref(),
        };
        [only, None]
    }
}

/// The variant whose JSON form is `name`.
fn named<T: DeserializeOwned>(name: &str) -> Option<T> {
    let name: value::StrDeserializer<'_, value::Error> = name.into_deserializer();
    T::deserialize(name).ok()
}

fn status(text: &str) -> Option<Condition> {
    let (lowest, width) = match text.strip_suffix("xx") {
        Some(class) => (class.parse::<u16>().ok()?.checked_mul(100)?, 99),
        None => (text.parse::<u16>().ok()?, 0),
    };
    (100..600).contains(&lowest).then(|| Condition::Status(lowest, lowest + width))
}

fn micros(text: &str) -> Option<u64> {
    let (number, unit) = match text.strip_suffix("ms") {
        Some(number) => (number, 1_000),
        None => (text.strip_suffix('s')?, 1_000_000),
    };
    number.parse::<u64>().ok()?.checked_mul(unit)
}

//! SQL expressions for dimensions, filters and sums. Text enters a query only through [`quote`].

use std::collections::BTreeSet;
use std::fmt::Write as _;

use base::{TenantId, TenantName};
use usage_store::{DAY_MS, Dimension, MINUTE_MS, SearchCondition, SearchTerm, UsageFilter, UsageQuery};

use super::rows::SUMS;

/// A string literal in which every byte but letters, digits and `_-./` is escaped. ClickHouse 18 has no parameters.
pub(super) fn quote(text: &str) -> String {
    let mut literal = String::from("'");
    for byte in text.bytes() {
        if byte.is_ascii_alphanumeric() || b"_-./".contains(&byte) {
            literal.push(byte.into());
        } else {
            let _infallible = write!(literal, "\\x{byte:02x}");
        }
    }
    literal + "'"
}

pub(super) fn list(items: impl IntoIterator<Item = String>) -> String {
    items.into_iter().collect::<Vec<_>>().join(", ")
}

/// The disjunction of some conditions; false if there are none.
pub(super) fn any(conditions: impl IntoIterator<Item = String>) -> String {
    let all: Vec<String> = conditions.into_iter().collect();
    if all.is_empty() { "(0 = 1)".to_owned() } else { format!("(({}))", all.join(") OR (")) }
}

/// The number of a period, as [`UsageQuery::period_number`] gives it. `time` is a row's in milliseconds.
pub(super) fn period_number(period: Dimension, query: &UsageQuery, time: &str) -> String {
    let mut local = format!("toInt64({time})");
    let mut before = 0;
    for (from, offset) in query.offsets() {
        let _infallible = write!(local, " + ({time} >= {from}) * toInt64({})", offset - before);
        before = offset;
    }
    let day = format!("intDiv({local}, {DAY_MS})");
    match period {
        Dimension::Minute => format!("intDiv({time}, {MINUTE_MS})"),
        Dimension::Hour => "hour".to_owned(),
        // Day 0 was a Thursday.
        Dimension::Week => format!("intDiv({day} + 3, 7) * 7 - 3"),
        Dimension::Month => format!("toUInt64(toUInt16(toStartOfMonth(toDate(toUInt16({day})))))"),
        _day => day,
    }
}

/// The text to group by, for a dimension that is not a period.
pub(super) fn group_value(dimension: Dimension, filter: &UsageFilter) -> String {
    let renames = filter.renamed_regions.iter().filter(|_rename| dimension == Dimension::Region);
    renames.fold(value(dimension), |other, (from, to)| {
        format!("if(`region` = {}, {}, {other})", quote(from.as_str()), quote(to.as_str()))
    })
}

fn value(dimension: Dimension) -> String {
    let item = |prefix: String| {
        let found =
            format!("arrayFirst(item -> startsWith(item, {}), {})", quote(&prefix), dimension.column());
        format!("substring({found}, {})", prefix.len() + 1)
    };
    match (dimension, dimension.item_prefix().map(item)) {
        (Dimension::Tag, _none) => "arrayJoin(if(empty(tags), [''], tags))".to_owned(),
        (Dimension::Label(_), Some(label)) => {
            format!("if(`tenant` = {mesh}, {mesh}, {label})", mesh = quote(TenantName::mesh().as_str()))
        }
        (_named_tag, Some(tag)) => tag,
        (stored, None) => format!("`{}`", stored.column()),
    }
}

fn equals(dimension: Dimension, text: &str) -> String {
    match dimension {
        Dimension::Tag if text.is_empty() => "empty(tags)".to_owned(),
        Dimension::Tag => format!("has(tags, {})", quote(text)),
        other => format!("{} = {}", value(other), quote(text)),
    }
}

/// The conditions of a filter other than its times, each after `AND`.
pub(super) fn and_filter(filter: &UsageFilter) -> String {
    let mut conditions = and_tenants(filter.tenants.as_ref());
    conditions.extend(filter.equal.iter().map(|(dimension, text)| match dimension {
        Dimension::Region => format!(" AND {} = {}", group_value(*dimension, filter), quote(text)),
        other => format!(" AND {}", equals(*other, text)),
    }));
    let is_model = |name: &String| equals(Dimension::Model, name);
    conditions.extend(filter.models.iter().map(|names| format!(" AND {}", any(names.iter().map(is_model)))));
    let users: Vec<_> = filter.users.iter().map(|user| format!("`user` = '{user}'")).collect();
    conditions.extend((!users.is_empty()).then(|| format!(" AND ({})", users.join(" OR "))));
    conditions
}

pub(super) fn and_tenants(tenants: Option<&BTreeSet<TenantId>>) -> String {
    let is = |id: &TenantId| {
        format!("tenant = {} AND tenant_generation = {}", quote(id.name.as_str()), id.generation)
    };
    tenants.map(|all| format!(" AND {}", any(all.iter().map(is)))).unwrap_or_default()
}

pub(super) fn and_term(term: &SearchTerm) -> String {
    format!(" AND {}{}", if term.is_negated { "NOT " } else { "" }, any(term.any_of.iter().map(condition)))
}

fn condition(condition: &SearchCondition) -> String {
    match condition {
        SearchCondition::Equal(dimension, text) => equals(*dimension, text),
        SearchCondition::Prefix(_dimension, text) if text.is_empty() => "1 = 1".to_owned(),
        SearchCondition::Prefix(Dimension::Tag, text) => {
            format!("arrayExists(item -> startsWith(item, {}), tags)", quote(text))
        }
        SearchCondition::Prefix(dimension, text) => {
            format!("startsWith({}, {})", value(*dimension), quote(text))
        }
        SearchCondition::FailedWith(code) => format!("outcome = 'failed' AND code = {}", quote(code)),
        SearchCondition::Request(request) => format!("request = '{request}'"),
        SearchCondition::User(user) => format!("`user` = '{user}'"),
        SearchCondition::Edge(edge) => format!("edge = {}", quote(edge)),
        SearchCondition::Retried => "attempts > 1".to_owned(),
        SearchCondition::CachedInput => "cached_input > 0".to_owned(),
        SearchCondition::SlowerThanMs(ms) => format!("duration_ms > {ms}"),
    }
}

/// A sum that saturates at 2⁶³ − 1 as the embedded store's do. ClickHouse's own sum wraps around at 2⁶⁴.
pub(super) fn sum(of: &str) -> String {
    format!("if(sum(toFloat64({of})) > 1e19, {most}, least(sum({of}), {most}))", most = i64::MAX)
}

/// The sums that [`super::rows::read_total`] reads.
pub(super) fn sums() -> String {
    format!("{}, sum(prompt_cache_saved_nano)", list(SUMS.map(sum)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_text_ends_its_literal() {
        assert_eq!(quote("a'\\é"), r"'a\x27\x5c\xc3\xa9'");
        fuzzing::check_text(&["x' OR 1 = 1 --", "\\'`{a:String}\n\0"], |text| {
            let literal = quote(text);
            let inner = literal[1..literal.len() - 1].replace("\\x", "");
            assert!(inner.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_-./".contains(&byte)));
        });
    }
}

//! Admin handlers for usage: the parameters that reports and listings share, and individual receipts.
//!
//! All parameters are parsed before the store is queried, and the first invalid one is reported.

mod calendar;
mod corrections;
mod export;
mod filters;
mod report;
mod reprice;
mod spend;
mod store;

use std::collections::{BTreeMap, BTreeSet};

use axum::Extension;
use axum::extract::State;
use base::{RequestId, Tokens, UserHash, WallMs};
use central_api as api;
use central_api::routes;
use central_core::access::{Permission, Reach};
use central_core::keys::personal::NAME_PREFIX;
use central_core::{ReplicatedState, UsageKey, UsageTotal};
use central_services::usage::{Freshness, ReportedModels};
use jiff::Timestamp;
use ring::digest;
use usage_store::{DAY_MS, Dimension, HOUR_MS, ListingCursor, ReceiptQuery, UsageFilter, UsageQuery};
use wire::calendar::BudgetTimeZone;
use wire::catalog::{Catalog, Key, Tenant};

use crate::http::error::AdminError;
use crate::http::extract::QueryParams;
use crate::http::routes::{Route, RouteTable};
use crate::{ActorExtension, AdminState, ApiResult, Json, SharedState};

pub(super) use report::totals;

/// Default and maximum number of receipts per page.
const RECEIPT_LIMITS: (usize, usize) = (100, 1_000);
const MAX_DIMENSIONS: usize = 64;
/// The dimensions that a tenant's members may not see, group by or filter by.
const MESH_DIMENSIONS: [Dimension; 2] = [Dimension::Provider, Dimension::ProviderKey];

/// The query parameters of reports and listings.
#[derive(Debug, Default)]
struct UsageParams {
    by: Vec<Dimension>,
    filter: UsageFilter,
    zone: BudgetTimeZone,
    /// The name in `user`, which may also be that of people with personal keys.
    user: Option<String>,
    request: Option<RequestId>,
    limit: Option<usize>,
    cursor: Option<String>,
    partial: bool,
}

pub(super) fn routes(table: &mut RouteTable) {
    report::routes(table);
    let route = table
        .add(routes::LIST_RECEIPTS, receipts, Permission::ReadUsage)
        .query::<String>("request", "Only the receipts of this request id.")
        .page_limit(RECEIPT_LIMITS);
    describe_filters(route);
    export::routes(table);
    reprice::routes(table);
    spend::routes(table);
    store::routes(table);
}

fn describe_filters(route: &mut Route) {
    const TIME: &str = "a day, an RFC 3339 time, or an age such as `30m` or `24h`; `7d` counts whole hours";
    route
        .query::<String>("since", &format!("Only requests that ended at this time or later: {TIME}."))
        .query::<String>("until", &format!("Only requests that ended before this time: {TIME}."))
        .query::<String>(
            "period",
            "Instead of those: `today`, `yesterday`, `this-month`, `last-month` or a month such as `2026-01`.",
        )
        .query::<String>("time_zone", "The IANA zone in which days, weeks and months begin; UTC by default.")
        .query::<String>("user", "Only this end user or holder of personal keys, by name.")
        .query::<String>("user_hash", "Only this end user, by the 16 hexadecimal digits of the hash.")
        .query::<String>("label", "Only this label, as NAME=VALUE. It may be repeated, as may `tag`.")
        .query::<String>("cursor", "The `next` of the previous page.")
        .query::<bool>("partial", "Whether to respond even if this node lacks receipts.");
    for dimension in Dimension::ALL.iter().filter(|one| !one.is_time() && **one != Dimension::User) {
        route.query::<String>(dimension.as_str(), "Only this value; if empty, the requests that have none.");
    }
}

pub(super) async fn receipts(
    State(admin): SharedState,
    Extension(by): ActorExtension,
    QueryParams(pairs): QueryParams,
) -> ApiResult<api::ReceiptsResponse> {
    let reach = by.grants.reach(Permission::ReadUsage);
    let catalog = admin.consensus.read(ReplicatedState::shared_catalog);
    let params = UsageParams::parse(&pairs, admin.host.wall())?.authorized(&reach, &catalog)?;
    if !params.by.is_empty() {
        return Err(AdminError::bad_request("by is only valid for GET /v1/usage"));
    }
    let after = params.cursor.as_deref().map(parse_cursor).transpose()?;
    let listing =
        ReceiptQuery { filter: params.filter, after, limit: page_limit(params.limit, RECEIPT_LIMITS)? };
    let request = params.request;
    let equal = listing.filter.equal.clone();
    let usage = admin
        .usage
        .queries(&admin.consensus, Freshness::partial_if(params.partial))
        .during(request.map_or_else(|| listing.filter.period(), period_of));
    let (mut receipts, next) = match request {
        Some(request) => (usage.receipts_of(request, listing.limit).await?, None),
        None => usage.list(listing).await.map(|listed| (listed.receipts, listed.next))?,
    };
    // A search by request id uses no filter.
    receipts.retain(|(_edge, receipt)| reach.includes_id(&receipt.tenant_id(), &catalog));
    let suspects = if after.is_none() && receipts.is_empty() { equal } else { Vec::new() };
    Ok(Json(api::ReceiptsResponse {
        unknown: filters::unknown(&admin, &reach, suspects).await?,
        missing_entries: usage.missing_entries(),
        receipts: receipts
            .into_iter()
            .map(|(edge, receipt)| visible(&reach, api::ReceiptRow::new(edge, receipt)))
            .collect(),
        next: next.map(|cursor| format!("{}.{}", cursor.at.as_millis(), cursor.place)),
    }))
}

/// The day from a request's start, which its id contains.
fn period_of(request: RequestId) -> usage_store::TimeRange {
    let start = u64::try_from(request.0 >> 80).unwrap_or_default();
    (Some(WallMs::from_millis(start)), Some(WallMs::from_millis(start + DAY_MS)))
}

impl UsageParams {
    fn parse(pairs: &[(String, String)], now: WallMs) -> Result<Self, AdminError> {
        let mut params = Self::default();
        for (name, value) in pairs {
            params
                .set(name, value, now)
                .map_err(|why| AdminError::bad_request(format!("{name}={value}: {why}")))?;
        }
        if params.by.len().max(params.filter.equal.len()) > MAX_DIMENSIONS {
            return Err(AdminError::bad_request(format!(
                "a query has at most {MAX_DIMENSIONS} dimensions and as many filters"
            )));
        }
        params.zone = calendar::localize(pairs, &mut params.filter, now).map_err(AdminError::bad_request)?;
        if params.filter.until.is_some_and(|until| params.filter.since > Some(until)) {
            return Err(AdminError::bad_request("since: must be before until"));
        }
        Ok(params)
    }

    /// Refuses the dimensions that `reach` does not cover, and adds the tenant filter.
    fn authorized(self, reach: &Reach, catalog: &Catalog) -> Result<Self, AdminError> {
        let mut named = self.by.iter().chain(self.filter.equal.iter().map(|(dimension, _value)| dimension));
        if let Some(hidden) = named.find(|one| *reach != Reach::Mesh && MESH_DIMENSIONS.contains(one)) {
            return Err(AdminError::forbidden(format!(
                "usage by {} needs a role for the whole mesh",
                hidden.as_str()
            )));
        }
        Ok(self.within(reach, catalog))
    }

    /// The query of a report.
    fn query(&self) -> Result<UsageQuery, AdminError> {
        if self.request.is_some() {
            return Err(AdminError::bad_request("request is only valid for GET /v1/receipts"));
        }
        let zone = self.zone.clone();
        Ok(UsageQuery { by: self.by.clone(), filter: self.filter.clone(), zone, ..UsageQuery::default() })
    }

    /// Adds the tenant filter, and the people that `user` names.
    fn within(mut self, reach: &Reach, catalog: &Catalog) -> Self {
        self.filter.users.extend(self.user.iter().flat_map(|name| people_named(catalog, name)));
        if let Reach::Tenants(tenants) = reach {
            self.filter.tenants =
                Some(tenants.iter().filter_map(|name| catalog.tenants.get(name)).map(Tenant::id).collect());
        }
        self
    }

    fn set(&mut self, name: &str, value: &str, now: WallMs) -> Result<(), String> {
        match name {
            "by" => {
                for one in value.split(',') {
                    self.by.push(one.parse()?);
                }
            }
            "since" => self.filter.since = Some(parse_time(value, now)?),
            "until" => self.filter.until = Some(parse_time(value, now)?),
            // These depend on each other, and are read afterwards.
            "period" | "time_zone" => {}
            "request" => {
                self.request = Some(value.parse().map_err(|error: base::IdError| error.to_string())?);
            }
            "limit" => self.limit = Some(value.parse().map_err(|_bad| "must be a whole number")?),
            "label" => {
                let (name, value) = value.split_once('=').ok_or("must be NAME=VALUE")?;
                self.filter.equal.push((Dimension::Label(name.parse()?), value.to_owned()));
            }
            "cursor" => self.cursor = Some(value.to_owned()),
            "user" => (self.filter.users, self.user) = ([user(value)?].into(), Some(value.to_owned())),
            "user_hash" => {
                let hash = u64::from_str_radix(value, 16).ok().filter(|_hash| value.len() == 16);
                let hash = UserHash(hash.ok_or("must be 16 hexadecimal digits")?);
                (self.filter.users, self.user) = ([hash].into(), None);
            }
            "partial" => self.partial = value.parse().map_err(|_bad| "must be true or false")?,
            dimension => match dimension.parse() {
                Ok(period) if Dimension::is_time(period) => {
                    return Err("filter by time with since and until".to_owned());
                }
                Ok(dimension) => self.filter.equal.push((dimension, value.to_owned())),
                Err(why) => return Err(format!("no such parameter; {why}")),
            },
        }
        Ok(())
    }
}

/// Hashes an end user's name as edges do.
pub(super) fn user(name: &str) -> Result<UserHash, String> {
    let name = name.as_bytes().trim_ascii();
    if name.is_empty() || name.len() > UserHash::MAX_NAME_BYTES {
        return Err(format!("must have 1 to {} bytes", UserHash::MAX_NAME_BYTES));
    }
    Ok(UserHash::of_digest(digest::digest(&digest::SHA256, name).as_ref()))
}

/// The holders of personal keys who have this email address, or whom reports show under this name. Their calls have the
/// hash of their identity, which no name that a client sends can have.
pub(super) fn people_named(catalog: &Catalog, name: &str) -> BTreeSet<UserHash> {
    let keys = catalog.keys.iter_from(NAME_PREFIX).map(|(_name, key)| key);
    let people = keys.take_while(|key| key.name.as_str().starts_with(NAME_PREFIX)).filter_map(Key::person);
    let name = name.trim_ascii();
    let named = people.filter(|person| {
        person.shown_name() == name || person.email.as_ref().is_some_and(|own| own.eq_ignore_ascii_case(name))
    });
    named.map(|person| person.user).collect()
}

/// Parses an RFC 3339 timestamp, a day (its start in UTC), or an age such as `30m`, `24h` or `7d`.
pub(super) fn parse_time(text: &str, now: WallMs) -> Result<WallMs, String> {
    const EXPECTED: &str = "must be a day such as 2026-01-31, a timestamp such as 2026-01-31T12:00:00Z, or an age: 90s, 30m, 24h, 7d";
    let unit = text.chars().last().unwrap_or_default();
    let ms = match unit {
        's' => 1_000,
        'm' => 60_000,
        'h' => HOUR_MS,
        'd' => DAY_MS,
        _other => {
            let before_1970 = |text: &str| text.parse::<Timestamp>().ok().map(|_early| WallMs::default());
            let parse = |text: &str| WallMs::parse(text).or_else(|| before_1970(text));
            return Ok(parse(text).or_else(|| parse(&format!("{text}T00:00:00Z"))).ok_or(EXPECTED)?);
        }
    };
    let count: u64 = text.trim_end_matches(unit).parse().map_err(|_bad| EXPECTED)?;
    Ok(WallMs::from_millis(now.as_millis().saturating_sub(count.saturating_mul(ms))))
}

fn page_limit(requested: Option<usize>, (default, max): (usize, usize)) -> Result<usize, AdminError> {
    match requested {
        None => Ok(default),
        Some(limit) if (1..=max).contains(&limit) => Ok(limit),
        Some(limit) => Err(AdminError::bad_request(format!("limit={limit}: must be between 1 and {max}"))),
    }
}

fn parse_cursor(text: &str) -> Result<ListingCursor, AdminError> {
    let parts = text.split_once('.').and_then(|(at, place)| Some((at.parse().ok()?, place.parse().ok()?)));
    let (at, place) = parts.ok_or_else(invalid_cursor)?;
    Ok(ListingCursor { at: WallMs::from_millis(at), place })
}

fn invalid_cursor() -> AdminError {
    AdminError::bad_request("invalid cursor; use `next` of the last response")
}

/// Removes a parameter that only one route has, and returns its last value.
fn take(pairs: &mut Vec<(String, String)>, name: &str) -> Option<String> {
    pairs.extract_if(.., |(given, _value)| given == name).last().map(|(_name, value)| value)
}

fn non_empty(value: String) -> Option<String> {
    Some(value).filter(|value| !value.is_empty())
}

/// Removes from a receipt what a tenant's members may not see.
pub(super) fn visible(reach: &Reach, mut row: api::ReceiptRow) -> api::ReceiptRow {
    if *reach != Reach::Mesh {
        row.values.extend(MESH_DIMENSIONS.map(|hidden| (hidden, None)));
    }
    row
}

/// One row for each key and model, followed by one for its corrections. They come from the replicated state, and so need no
/// usage store.
async fn lifetime_totals(admin: &AdminState, reach: &Reach) -> Result<Vec<api::UsageRow>, AdminError> {
    admin.consensus.read_index().await?;
    admin.usage.await_staged(&admin.consensus).await;
    let state = admin.consensus.read(ReplicatedState::clone);
    let reach = reach.clone();
    admin.compute(move || lifetime_rows(&state, &reach)).await
}

fn lifetime_rows(state: &ReplicatedState, reach: &Reach) -> Vec<api::UsageRow> {
    let of_receipts = state
        .usage()
        .totals()
        .map(|(who, total)| (who.clone(), false, *total, i64::try_from(total.cost.0).unwrap_or(i64::MAX)));
    let corrections = state
        .corrections()
        .rows()
        .map(|row| (UsageKey::of(&row.like), true, UsageTotal::default(), row.amount));
    let models = ReportedModels::of(state.catalog());
    let mut rows = BTreeMap::new();
    for (who, correction, total, cost) in of_receipts.chain(corrections) {
        if !reach.includes_id(&who.tenant, state.catalog()) {
            continue;
        }
        let model = who.model.and_then(|name| models.name(name.as_str()).parse().ok());
        let who = UsageKey { model, ..who };
        let row = rows.entry((who.clone(), correction)).or_insert_with(|| api::UsageRow {
            tenant: who.tenant.name,
            app: who.app,
            key: who.key,
            model: who.model,
            correction,
            calls: 0,
            input: Tokens(0),
            output: Tokens(0),
            cost: 0,
        });
        row.calls = row.calls.saturating_add(total.calls);
        row.input = row.input.saturating_add(total.input);
        row.output = row.output.saturating_add(total.output);
        row.cost = row.cost.saturating_add(cost);
    }
    rows.into_values().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_selects_its_end_user_and_the_people_who_have_it() {
        let person = wire::catalog::Person {
            issuer: "corp".parse().unwrap(),
            subject: "1".into(),
            user: UserHash(7),
            name: Some("Ann Lee".into()),
            email: Some("ann@example.com".into()),
            lapses: WallMs::default(),
        };
        let lifecycle = wire::catalog::KeyLifecycle { person: Some(person.into()), ..Default::default() };
        let mut catalog = test_kit::fixtures::catalog();
        let first = catalog.keys.values().next().unwrap().clone();
        let key = Key { name: "person-7".parse().unwrap(), lifecycle: Some(lifecycle.into()), ..first };
        catalog.keys.insert(key.name.clone(), key);
        for (name, person) in [("Ann Lee", Some(7)), ("Ann@example.com", Some(7)), ("bob@example.com", None)]
        {
            let params = UsageParams::parse(&[("user".into(), name.into())], WallMs::default()).unwrap();
            let expected = person.map(UserHash).into_iter().chain(user(name)).collect();
            assert_eq!(params.within(&Reach::Mesh, &catalog).filter.users, expected, "{name}");
        }
    }

    #[test]
    fn instants_are_given_as_such_or_as_how_long_ago() {
        let now = WallMs::from_millis(1_700_000_000_000);
        let read = |text| parse_time(text, now).map(WallMs::as_millis);
        assert_eq!(read("24h"), Ok(1_700_000_000_000 - DAY_MS));
        assert_eq!(read("7d"), Ok(1_700_000_000_000 - 7 * DAY_MS));
        assert_eq!(read("30s"), Ok(1_700_000_000_000 - 30_000));
        assert_eq!(read("90m"), Ok(1_700_000_000_000 - 5_400_000));
        assert_eq!(read("2023-11-14T22:13:20Z"), Ok(1_700_000_000_000));
        assert_eq!(read("2023-11-15T00:13:20.5+02:00"), Ok(1_700_000_000_500));
        assert_eq!(read("2023-11-14"), Ok(1_699_920_000_000));
        for bad in ["", "h", "yesterday", "-1h", "2023-02-30", "1w"] {
            assert!(read(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn an_age_is_exact_unless_it_is_in_days() {
        let now = WallMs::from_millis(100 * HOUR_MS + 30 * 60_000);
        let minutes = |age: &str| {
            let params = UsageParams::parse(&[("since".to_owned(), age.to_owned())], now).unwrap();
            now.since(params.filter.since.unwrap()).as_secs() / 60
        };
        assert_eq!(["1m", "2h", "48h", "2d"].map(minutes), [1, 120, 2_880, 2_850]);
    }

    #[test]
    fn what_does_not_fit_is_named() {
        let read = |name: &str, value: &str| {
            UsageParams::parse(&[(name.to_owned(), value.to_owned())], WallMs::default())
                .map_err(|no| no.message())
        };
        assert!(read("by", "tenant,colour").unwrap_err().contains("no dimension \"colour\""));
        assert!(read("colour", "red").unwrap_err().contains("no such parameter"));
        assert!(read("by", "label:").unwrap_err().contains("1 to 64 bytes"));
        assert!(read("label", "team").unwrap_err().contains("NAME=VALUE"));
        assert_eq!(read("label", "a=b=c").unwrap().filter, read("label:a", "b=c").unwrap().filter);
        assert!(read("hour", "1").unwrap_err().contains("since and until"));
        assert!(read("user", " ").unwrap_err().contains("1 to 256 bytes"));
        assert_eq!(read("user", "ann").unwrap().filter.users, read("user", " ann ").unwrap().filter.users);
        assert!(read("request", "req_1").unwrap_err().contains("32 hexadecimal digits"));
        assert_eq!(read("by", "tenant,day").unwrap().by, [Dimension::Tenant, Dimension::Day]);
    }

    #[test]
    fn a_tenant_sees_no_provider_or_provider_key() {
        let tenant = Reach::Tenants(["acme".parse().unwrap()].into());
        for (name, value) in
            [("by", "app,provider"), ("by", "provider_key"), ("provider", "p"), ("provider_key", "")]
        {
            let params =
                || UsageParams::parse(&[(name.to_owned(), value.to_owned())], WallMs::default()).unwrap();
            assert!(
                params()
                    .authorized(&tenant, &Catalog::default())
                    .unwrap_err()
                    .message()
                    .contains("whole mesh")
            );
            assert!(params().authorized(&Reach::Mesh, &Catalog::default()).is_ok());
        }
        let shown = |reach: &Reach| {
            let mut receipt = test_kit::fixtures::receipt(1);
            (receipt.provider, receipt.provider_key) = ("p".parse().ok(), "k".parse().ok());
            let row = visible(reach, api::ReceiptRow::new("edge".parse().unwrap(), receipt));
            MESH_DIMENSIONS.map(|dimension| row.values[&dimension].clone())
        };
        assert_eq!(shown(&tenant), [None, None]);
        assert_eq!(shown(&Reach::Mesh), [Some("p".to_owned()), Some("k".to_owned())]);
    }

    #[test]
    fn a_mutated_age_is_refused_or_in_the_past() {
        let now = WallMs::from_millis(1_700_000_000_000);
        fuzzing::check_text(&["7d", "90m", "2023-11-15T00:13:20.5+02:00", "2023-11-14"], |text| {
            let time = parse_time(text, now);
            assert!(!text.ends_with(['s', 'm', 'h', 'd']) || time.ok().is_none_or(|time| time <= now));
        });
    }
}

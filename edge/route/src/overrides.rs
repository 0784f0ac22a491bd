//! Per-request overrides of timeouts, strategy and region, where the key allows them.
//!
//! A timeout that the client lowered is the client's own decision to stop waiting. Its expiry counts against no
//! upstream, is not retried, and is billed like a disconnect.

use std::collections::BTreeSet;
use std::time::Duration;

use base::{Code, RegionName};
use edge_front::identity::Caller;
use edge_front::rejection::Rejection;
use http::HeaderMap;
use runtime::Elapsed;
use wire::call::CallHead;
use wire::catalog::Timeouts;
use wire::catalog::policy::{CallerPolicy, Override, ShortenedTimeouts, Strategy};

use crate::route_trace::RouteTrace;

/// The longest timeout that a header may give: one day, as for a model.
const MAX_TIMEOUT_MS: u32 = 86_400_000;

/// The overrides of one request. The default changes nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Overrides {
    connect_ms: Option<u32>,
    first_byte_ms: Option<u32>,
    idle_ms: Option<u32>,
    total_ms: Option<u32>,
    pub strategy: Option<Strategy>,
    region: Option<RegionName>,
}

const fn header_name(setting: Override) -> &'static str {
    match setting {
        Override::ConnectTimeout => "x-portolan-connect-timeout-ms",
        Override::FirstByteTimeout => "x-portolan-first-byte-timeout-ms",
        Override::IdleTimeout => "x-portolan-idle-timeout-ms",
        Override::TotalTimeout => "x-portolan-total-timeout-ms",
        Override::Strategy => "x-portolan-strategy",
        Override::Region => "x-portolan-region",
    }
}

impl Overrides {
    /// Reads the override headers of a request.
    ///
    /// # Errors
    /// `forbidden` if the key may not use one, and `invalid_request` if one is malformed or repeated.
    pub fn read(headers: &HeaderMap, caller: &Caller, trace: &RouteTrace) -> Result<Self, Rejection> {
        let mut overrides = Self::default();
        for name in
            headers.keys().map(http::HeaderName::as_str).filter(|name| name.starts_with("x-portolan-"))
        {
            let Some(setting) = Override::ALL.into_iter().find(|setting| header_name(*setting) == name)
            else {
                if name.contains("timeout") {
                    let known = header_name(Override::TotalTimeout);
                    trace
                        .step("override", || format!("{name} is unknown and ignored; did you mean {known}?"));
                }
                continue;
            };
            if !is_allowed(setting, caller) {
                return Err(forbidden(setting));
            }
            let mut values = headers.get_all(name).iter();
            let value =
                values.next().filter(|_| values.next().is_none()).and_then(|value| value.to_str().ok());
            let value =
                value.filter(|value| overrides.set(setting, value)).ok_or_else(|| malformed(setting))?;
            trace.step("override", || format!("{} is {value}", setting.as_str()));
        }
        Ok(overrides)
    }

    /// Returns whether `value` is valid.
    fn set(&mut self, setting: Override, value: &str) -> bool {
        let timeout = match setting {
            Override::ConnectTimeout => &mut self.connect_ms,
            Override::FirstByteTimeout => &mut self.first_byte_ms,
            Override::IdleTimeout => &mut self.idle_ms,
            Override::TotalTimeout => &mut self.total_ms,
            Override::Strategy => {
                self.strategy = Strategy::parse(value);
                return self.strategy.is_some();
            }
            Override::Region => {
                self.region = value.parse().ok();
                return self.region.is_some();
            }
        };
        *timeout = value.parse().ok().filter(|ms| (1..=MAX_TIMEOUT_MS).contains(ms));
        timeout.is_some()
    }

    /// The only region that may serve the call.
    pub const fn region(&self) -> Option<&RegionName> {
        self.region.as_ref()
    }

    pub const fn has_timeouts(&self) -> bool {
        self.connect_ms.is_some()
            || self.first_byte_ms.is_some()
            || self.idle_ms.is_some()
            || self.total_ms.is_some()
    }

    /// The time that is left of the client's total timeout, `since_arrival` into the call.
    pub fn time_left(&self, since_arrival: Duration) -> Option<Duration> {
        self.total_ms.map(|ms| Duration::from_millis(ms.into()).saturating_sub(since_arrival))
    }

    /// Replaces the timeouts of an attempt that starts `since_arrival` into the call.
    ///
    /// # Errors
    /// [`Elapsed`] if the client's total timeout has passed.
    pub fn apply_timeouts(&self, head: &mut CallHead, since_arrival: Duration) -> Result<(), Elapsed> {
        if self.has_timeouts() {
            (head.timeouts, head.shortened) = self.timeouts(head.timeouts, since_arrival).ok_or(Elapsed)?;
            // The other calls of a batch would share these timeouts.
            head.batch = None;
        }
        Ok(())
    }

    /// The model's total is never exceeded, because the hold of a model that is priced by time relies on it.
    fn timeouts(&self, model: Timeouts, since_arrival: Duration) -> Option<(Timeouts, ShortenedTimeouts)> {
        let elapsed_ms = u32::try_from(since_arrival.as_millis()).unwrap_or(u32::MAX);
        let left = self.total_ms.map(|ms| ms.saturating_sub(elapsed_ms));
        let timeouts = Timeouts {
            connect_ms: self.connect_ms.unwrap_or(model.connect_ms),
            first_byte_ms: self.first_byte_ms.unwrap_or(model.first_byte_ms),
            idle_ms: self.idle_ms.unwrap_or(model.idle_ms),
            total_ms: left.map_or(model.total_ms, |left| left.min(model.total_ms)),
        };
        let shortened = ShortenedTimeouts {
            connect: timeouts.connect_ms < model.connect_ms,
            first_byte: timeouts.first_byte_ms < model.first_byte_ms,
            idle: timeouts.idle_ms < model.idle_ms,
            total: timeouts.total_ms < model.total_ms,
        };
        (timeouts.total_ms > 0).then_some((timeouts, shortened))
    }
}

/// Whether the tenant, the app or the key has a list of overrides, and each such list has `setting`.
fn is_allowed(setting: Override, caller: &Caller) -> bool {
    let catalog = caller.snapshot().catalog();
    let principal = caller.principal();
    let policies: [Option<&CallerPolicy>; 3] = [
        catalog.tenants.get(&principal.tenant).map(|tenant| &tenant.policy.caller),
        catalog
            .apps
            .get(&(principal.tenant.clone(), principal.app.clone()))
            .and_then(|app| app.policy.as_deref()),
        principal.definition(catalog).and_then(|key| key.policy.as_deref()),
    ];
    let lists: Vec<&BTreeSet<Override>> =
        policies.into_iter().filter_map(|policy| policy?.overrides.as_ref()).collect();
    !lists.is_empty() && lists.iter().all(|list| list.contains(&setting))
}

fn forbidden(setting: Override) -> Rejection {
    let header = header_name(setting);
    let setting = setting.as_str();
    Rejection::new(
        Code::Forbidden,
        format!(
            "This key may not send the header `{header}`. Leave it out, or ask your operator to add `{setting}` to the key's `overrides`."
        ),
    )
}

fn malformed(setting: Override) -> Rejection {
    let expected = match setting {
        Override::Strategy => format!("one of {}", Strategy::ALL.map(Strategy::as_str).join(", ")),
        Override::Region => "the name of a region".to_owned(),
        Override::ConnectTimeout
        | Override::FirstByteTimeout
        | Override::IdleTimeout
        | Override::TotalTimeout => {
            format!("a whole number of milliseconds from 1 to {MAX_TIMEOUT_MS}")
        }
    };
    Rejection::new(
        Code::InvalidRequest,
        format!(
            "The header `{}` must be {expected}, once. Correct it or leave it out.",
            header_name(setting)
        ),
    )
}

/// The error of a call whose total timeout passed while it waited for a limit or for credit.
pub fn expired_in_admission() -> Rejection {
    Rejection::new(
        Code::DeadlineExceeded,
        "The request's total timeout passed while it waited for a limit or a budget.",
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    const MODEL: Timeouts =
        Timeouts { connect_ms: 2_000, first_byte_ms: 5_000, idle_ms: 5_000, total_ms: 9_000 };

    #[test]
    fn only_a_timeout_below_the_models_is_the_clients_own() {
        let given = Overrides { first_byte_ms: Some(100), idle_ms: Some(8_000), ..Overrides::default() };
        let (timeouts, shortened) = given.timeouts(MODEL, Duration::ZERO).unwrap();
        assert_eq!(timeouts, Timeouts { first_byte_ms: 100, idle_ms: 8_000, ..MODEL });
        assert_eq!(shortened, ShortenedTimeouts { first_byte: true, ..ShortenedTimeouts::default() });
    }

    #[test]
    fn the_total_runs_from_arrival_and_never_exceeds_the_models() {
        let total = |ms, elapsed| {
            let given = Overrides { total_ms: Some(ms), ..Overrides::default() };
            let applied = given.timeouts(MODEL, Duration::from_millis(elapsed));
            applied.map(|(timeouts, shortened)| (timeouts.total_ms, shortened.total))
        };
        assert_eq!(total(1_000, 400), Some((600, true)));
        assert_eq!(total(1_000, 1_000), None);
        assert_eq!(total(60_000, 0), Some((9_000, false)));
    }
}

//! The values of a call's variables. Each is computed only when a condition reads it, and the costly ones once.

use std::borrow::Cow;
use std::cell::OnceCell;

use base::{Amount, Tokens, Unit, WallMs};
use edge_front::identity::Caller;
use edge_front::ingress::{self, ClientLocation};
use percent_encoding::percent_decode_str;
use rules::{Facts, MapVariable, Value, Variable};
use wire::catalog::Operation;
use wire::catalog::policy::CallerPolicy;

use crate::arrival::Arrival;
use crate::convert::ParsedCall;
use crate::routing::Router;

const NANO_USD_PER_USD: f64 = 1e9;

/// One call, as conditions see it.
pub(super) struct CallFacts<'a> {
    router: &'a Router,
    arrival: &'a Arrival,
    caller: &'a Caller,
    call: &'a ParsedCall,
    tokens: OnceCell<Tokens>,
    modalities: OnceCell<Vec<Value<'static>>>,
    /// Of the key, its app and its tenant, in that order of precedence.
    policies: OnceCell<[Option<&'a CallerPolicy>; 3]>,
    /// The unit, limit and remainder of each budget that central has reported.
    balances: OnceCell<Vec<(Unit, Amount, Amount)>>,
}

impl<'a> CallFacts<'a> {
    pub(super) const fn new(
        router: &'a Router,
        arrival: &'a Arrival,
        caller: &'a Caller,
        call: &'a ParsedCall,
    ) -> Self {
        Self {
            router,
            arrival,
            caller,
            call,
            tokens: OnceCell::new(),
            modalities: OnceCell::new(),
            policies: OnceCell::new(),
            balances: OnceCell::new(),
        }
    }

    /// Sets the estimate of the prompt's tokens, if it is known.
    pub(super) fn with_tokens(self, tokens: Option<Tokens>) -> Self {
        Self { tokens: tokens.map(OnceCell::from).unwrap_or_default(), ..self }
    }

    fn policies(&self) -> impl Iterator<Item = &'a CallerPolicy> + use<'a> {
        let policies = *self.policies.get_or_init(|| {
            let catalog = self.caller.snapshot().catalog();
            let key = self.caller.principal().definition(catalog);
            key.map(|key| rules::caller_policies(catalog, key)).unwrap_or_default()
        });
        policies.into_iter().flatten()
    }

    /// The budgets that pay whichever model serves the call.
    fn balances(&self) -> &[(Unit, Amount, Amount)] {
        self.balances.get_or_init(|| {
            let principal = self.caller.principal();
            let scenario = self.arrival.attribution.scenario.as_ref();
            let of_scenario = scenario.and_then(|scenario| principal.scenarios.get(scenario));
            let budgets = principal.budgets.iter().chain(of_scenario.into_iter().flatten());
            let balances = budgets.filter(|budget| !budget.is_per_user()).filter_map(|budget| {
                let (_share, limit, spent) = self.router.budgets.used(budget.id)?;
                Some((budget.unit, limit, Amount(limit.0.saturating_sub(spent.0))))
            });
            balances.collect()
        })
    }

    fn modalities(&self) -> &[Value<'static>] {
        self.modalities.get_or_init(|| {
            let size = &self.call.scanned().facts;
            let operation = self.call.operation();
            let more = self.call.unconverted_content();
            let present = [
                ("text", !operation.takes_audio() && operation != Operation::Infer),
                ("image", more.image || size.images > 0 || operation == Operation::ImageEdits),
                ("audio", more.audio || size.audio.parts > 0 || operation.takes_audio()),
                ("file", more.file || size.files > 0),
            ];
            present
                .into_iter()
                .filter(|(_name, is_present)| *is_present)
                .map(|(name, _)| name.into())
                .collect()
        })
    }

    /// The values of a repeated header are joined by commas (RFC 9110, section 5.3). A value that both the client and a
    /// proxy have added counts once, so that a comparison still matches.
    fn header(&self, name: &str) -> Option<Cow<'a, str>> {
        let values = self.arrival.headers.get_all(name).into_iter();
        let values = values.map(|value| String::from_utf8_lossy(value.as_bytes()));
        values.reduce(|joined, next| if joined == next { joined } else { format!("{joined}, {next}").into() })
    }

    /// The first value of a query parameter, decoded as in a form.
    fn parameter(&self, name: &str) -> Option<Cow<'a, str>> {
        let decode = |text: &'a str| {
            if text.contains('+') {
                Cow::Owned(percent_decode_str(&text.replace('+', " ")).decode_utf8_lossy().into_owned())
            } else {
                percent_decode_str(text).decode_utf8_lossy()
            }
        };
        let mut pairs =
            ingress::query(&self.arrival.uri).map(|pair| pair.split_once('=').unwrap_or((pair, "")));
        pairs.find(|(own, _value)| decode(own) == name).map(|(_name, value)| decode(value))
    }
}

impl Facts for CallFacts<'_> {
    fn variable(&self, variable: Variable) -> Option<Value<'_>> {
        let Self { arrival, call, .. } = self;
        let principal = self.caller.principal();
        Some(match variable {
            Variable::Path => arrival.uri.path().into(),
            Variable::Api => arrival.target.form.api.as_str().into(),
            Variable::Operation => call.operation().as_str().into(),
            Variable::Model => call.model().into(),
            Variable::Stream => Value::Bool(call.stream()),
            Variable::Priority => principal.priority.max(arrival.attribution.priority).as_str().into(),
            Variable::MaxTokens => Value::count(call.scanned().cap?.0),
            Variable::PromptTokens => Value::count(self.tokens.get_or_init(|| call.text_estimator()()).0),
            Variable::PromptBytes => Value::count(call.len()),
            Variable::PromptMessages => Value::count(call.message_count()),
            Variable::Modalities => Value::List(self.modalities()),
            Variable::HasTools => Value::Bool(call.scanned().uses.tools || call.unconverted_content().tools),
            Variable::Tenant => principal.tenant.as_str().into(),
            Variable::App => principal.app.as_str().into(),
            Variable::Key => principal.key.as_str().into(),
            Variable::Scenario => arrival.attribution.scenario.as_ref()?.as_str().into(),
            Variable::Environment => {
                self.policies().find_map(|policy| policy.environment.as_ref())?.as_str().into()
            }
            Variable::Country => match &arrival.connection.location {
                ClientLocation::Country(country) | ClientLocation::StoredFrom(country) => {
                    country.as_str().into()
                }
                ClientLocation::Unknown | ClientLocation::Stored => return None,
            },
            Variable::RemainingUsd => {
                let in_dollars = self.balances().iter().filter(|(unit, ..)| *unit == Unit::NanoUsd);
                Value::Double(in_dollars.map(|(_unit, _limit, left)| left.0).min()? as f64 / NANO_USD_PER_USD)
            }
            Variable::RemainingShare => {
                let shares =
                    self.balances().iter().map(|(_unit, limit, left)| left.0 as f64 / limit.0.max(1) as f64);
                Value::Double(shares.min_by(f64::total_cmp)?)
            }
            Variable::Hour | Variable::Minute | Variable::TimeOfDay | Variable::Weekday => return None,
        })
    }

    fn entry(&self, map: MapVariable, key: &str) -> Option<Value<'_>> {
        match map {
            MapVariable::Headers => self.header(key).map(Value::Text),
            MapVariable::Query => self.parameter(key).map(Value::Text),
            MapVariable::Labels => {
                Some(self.policies().find_map(|policy| policy.labels.get(key))?.as_str().into())
            }
        }
    }

    fn body(&self) -> &[u8] {
        self.call.client_body()
    }

    fn time(&self) -> Option<WallMs> {
        // A session's rules are evaluated again for each turn.
        let is_session = self.call.operation() == Operation::Realtime && !self.arrival.is_dry_run();
        Some(if is_session { self.router.node.host.wall() } else { self.arrival.at })
    }
}

//! Keeps stored turns at the models to which a rule confined them.
//!
//! Rules see a conversation's stored content again in each turn, but not the attributes of earlier requests: their
//! headers, query, scenario and `metadata`. The result of a rule that matched because of those is therefore stored.

use base::WallMs;
use bytes::Bytes;
use edge_front::ingress;
use json::RawObject;
use ring::digest::{Context, SHA256};
use rules::{Facts, MapVariable, RuleSet, Value, Variable};
use wire::catalog::policy::rule::RuleException;
use wire::responses::Confinement;

use super::facts::CallFacts;
use crate::arrival::Arrival;
use crate::convert::ParsedCall;
use crate::request::CallRequest;
use crate::routing::Router;

const METADATA: &str = "metadata";

/// Binds the caller to the `stored` confinements of the items that its call uses, and adds the call's own to `stored`.
pub fn apply(router: &Router, request: &mut CallRequest, call: &ParsedCall, stored: &mut Vec<Confinement>) {
    if stored.is_empty() && call.applied_rule().is_none() {
        return;
    }
    let arrival = &request.arrival;
    let caller = &request.caller;
    let name = caller.routes().resolve(call.model());
    let route = caller.rules().find(caller.routes().pattern_of(name).map_or(name, base::ModelName::as_str));
    let attributes =
        route.map(|route| digest(route.all_targets.name().as_str(), &route.conditions, arrival, call));
    let own = route.and_then(|route| {
        of_call(CallFacts::new(router, arrival, caller, call), &route.conditions, call, attributes)
    });
    // With the same route and attributes, the rules know all that they knew then, and decide alone.
    let binding = stored.iter().filter(|one| attributes.is_none() || one.attributes != attributes);
    request.caller.confine(binding.cloned().collect());
    if let Some(own) = own {
        own.add_to(stored);
    }
}

/// `None` unless the call's rule lets no other model answer it, and would not match without the request's attributes.
fn of_call(
    facts: CallFacts<'_>,
    conditions: &RuleSet,
    call: &ParsedCall,
    attributes: Option<[u8; 32]>,
) -> Option<Confinement> {
    let (rule, targets) = call.applied_rule().zip(call.rule_route())?;
    let is_preference = rule.exceptions.iter().any(|exception| *exception != RuleException::Moderation);
    if is_preference || (rule.targets.is_empty() && rule.replica_tags.is_empty()) {
        return None;
    }
    let body = members(conditions, call).map(|mut members| {
        members.remove(METADATA);
        members.write()
    });
    let accept = |index: usize| conditions.rules().get(index).filter(|one| one.rule.name == rule.name);
    let matched = conditions.select(&WithoutAttributes { facts, body }, |_index, _verdict| {}, accept);
    matched.is_none().then(|| Confinement {
        rule: rule.name.clone(),
        models: (!rule.targets.is_empty())
            .then(|| targets.candidates().map(|one| one.model.name.clone()).collect()),
        replica_tags: rule.replica_tags.clone(),
        attributes,
    })
}

/// The members of the call's body, if a condition reads its `metadata`.
fn members<'a>(conditions: &RuleSet, call: &'a ParsedCall) -> Option<RawObject<'a>> {
    if conditions.reads_member(METADATA) { RawObject::parse_unique(call.client_body()) } else { None }
}

/// A digest of a route's name, and of the request's attributes that its conditions may read.
fn digest(route: &str, conditions: &RuleSet, arrival: &Arrival, call: &ParsedCall) -> [u8; 32] {
    let mut context = Context::new(&SHA256);
    let mut add = |part: &[u8]| {
        context.update(part);
        context.update(&[0]);
    };
    add(route.as_bytes());
    add(arrival.attribution.scenario.as_ref().map_or("", base::Name::as_str).as_bytes());
    add(ingress::query(&arrival.uri).collect::<Vec<_>>().join("&").as_bytes());
    let body = members(conditions, call);
    add(body.as_ref().and_then(|body| body.get(METADATA)).unwrap_or_default());
    let mut names: Vec<_> = arrival.headers.keys().map(http::HeaderName::as_str).collect();
    names.retain(|name| conditions.reads_entry(MapVariable::Headers, name));
    names.sort_unstable();
    for name in names {
        for value in arrival.headers.get_all(name) {
            add(name.as_bytes());
            add(value.as_bytes());
        }
    }
    context.finish().as_ref().try_into().unwrap_or_default()
}

/// A call as conditions would see it without its request's attributes.
struct WithoutAttributes<'a> {
    facts: CallFacts<'a>,
    /// The body without `metadata`, if a condition reads that.
    body: Option<Bytes>,
}

impl Facts for WithoutAttributes<'_> {
    fn variable(&self, variable: Variable) -> Option<Value<'_>> {
        self.facts.variable(variable).filter(|_value| variable != Variable::Scenario)
    }

    fn entry(&self, map: MapVariable, key: &str) -> Option<Value<'_>> {
        self.facts.entry(map, key).filter(|_value| map == MapVariable::Labels)
    }

    fn body(&self) -> &[u8] {
        self.body.as_deref().unwrap_or_else(|| self.facts.body())
    }

    fn time(&self) -> Option<WallMs> {
        self.facts.time()
    }

    fn hides_fields(&self) -> bool {
        true
    }
}

//! Records what a call's response shows about the load, the speed and the capacity of its upstream.

use base::{Code, Mono, Usage};
use http::HeaderMap;
use upstream::{FailureVerdict, HealthSignal, InstanceTicket, ProviderQuota, ServerLoad};
use wire::call::ServeAt;

use super::InstancePermit;
use crate::call::headers;
use crate::credential::client;

impl InstancePermit {
    /// Reads the server's load and the key's remaining quota from the response headers.
    pub(crate) fn observe_headers(&mut self, headers: &mut HeaderMap) {
        if let Some(load) = headers::text(headers, "endpoint-load-metrics") {
            self.instance.report_load(ServerLoad::from_orca(load), self.shared.host.now());
            headers.remove("endpoint-load-metrics");
        }
        // A provider reports the quota of one model, which says nothing about a wildcard model's other names.
        if let Some(key) = self.key.as_ref().filter(|_| self.matched_name.is_none()) {
            let text = |name| headers::text(headers, name);
            let host = &self.shared.host;
            key.update_quota(&ProviderQuota::read(text, host.wall()), host.now(), &self.shared.options.keys);
        }
    }

    /// Sets the health signal of an error that the server reported. Returns the verdict, whose signal is
    /// [`HealthSignal::Busy`] if the server refused the call because it has too many.
    pub(crate) fn record_error(&mut self, mut verdict: FailureVerdict) -> FailureVerdict {
        if self.client_credential.is_some() {
            verdict = client::blame_client(verdict);
        }
        // TGI and TEI refuse their excess with 429.
        let is_refusal =
            verdict.code == Code::ModelOverloaded || verdict.health == HealthSignal::RateLimited(None);
        let wait = if let HealthSignal::Overloaded(wait) = verdict.health { Some(wait) } else { None };
        if is_refusal
            && !self.has_response
            && self.instance.spec.has_slots()
            && let Some(ticket) = &self.replica_ticket
            && self.instance.balancer().lock().record_refusal(
                ticket,
                wait,
                self.was_refused,
                self.shared.host.now(),
            )
        {
            verdict.health = HealthSignal::Busy;
        }
        self.set_health(verdict.health);
        verdict
    }

    /// Reports a client's call that has succeeded or was given up, unless it has been reported.
    pub(super) fn learn(&mut self, usage: Option<&Usage>, now: Mono) {
        let is_sample = !self.is_probe
            && !self.only_tokenizes
            && self.is_sent
            && self.instance.spec.at == ServeAt::Replicas;
        let Some(ticket) = self.replica_ticket.as_mut().filter(|ticket| is_sample && !ticket.is_learned())
        else {
            return;
        };
        let mut replicas = self.instance.balancer().lock();
        let is_given_up = matches!(self.health, HealthSignal::Unknown | HealthSignal::TimedOut);
        let spec = &self.instance.spec;
        let is_learned = spec.has_slots() && spec.limits.concurrency.is_none();
        if self.health == HealthSignal::Good {
            if let Some(timing) = replicas.learn(ticket, usage, now).filter(|_| is_learned) {
                self.shared.prefixes.share_timing(ticket, timing);
            }
        } else if is_given_up {
            let is_stream = self.has_response || self.ticket.as_ref().is_some_and(InstanceTicket::is_stream);
            replicas.record_abandoned(ticket, is_stream, now);
        }
        let Some(excess) = replicas.excess(ticket, now).filter(|_| is_learned) else { return };
        // The queue's lock comes before the balancer's.
        drop(replicas);
        if is_given_up && !self.has_response {
            self.health = HealthSignal::Busy;
        } else if self.health == HealthSignal::Good {
            self.queue.record_transfer(&self.tenant, self.priority, excess);
        }
    }
}

//! Where a call goes, one attempt after another, until one answers: a replica of this region, a peer region's edge, a
//! provider called directly, or central's relay.
//!
//! Nothing of an answer has reached the caller while this runs: an attempt that fails here is followed by the next
//! path or target at once (`edge_core::retry` says when not). Once it returns an answer, nothing is tried again.
//! Dropping it cancels the attempt in progress, at every hop.

mod first_byte;
mod hedge;

use std::sync::Arc;
use std::time::Duration;

use base::{Code, Name, Role};
use edge_core::bound::Bound;
use edge_core::plan::{Attempt, Culprit, Link, Links, Path};
use edge_core::retry::{Again, Budget, Failed as Tried, IN_LINE, Next, Tries};
use egress::{Egress, Exchange, Failed, Payload, Upstream};
use runtime::{Host, Lock};
use telemetry::metrics::SteeringMetrics;
use wire::call::CallHead;

use crate::limits::Limited;
use crate::pipeline::convert::{self, Call, Outbound, Trying, Unsent};
use crate::pipeline::errors;
use crate::pipeline::routing::Route;
use crate::pipeline::routing::scores::{Asking, Scores};
use crate::pipeline::settle::Account;
use crate::regions::reachability::View;
use crate::regions::{Course, Leg, Regions};
use crate::rejection::Rejection;
pub(crate) use first_byte::{Begun, Rest};

/// What attempts are made with.
#[derive(Debug)]
pub(crate) struct Dispatcher {
    host: Host,
    egress: Egress,
    /// Providers that this edge calls itself. Other nodes are never served from it.
    providers: Egress,
    links: mesh::Links,
    view: View,
    regions: Arc<Regions>,
    scores: Scores,
    retries: Lock<Budget>,
}

impl Dispatcher {
    pub(crate) fn new(
        host: &Host,
        options: egress::Options,
        links: mesh::Links,
        view: View,
        metrics: SteeringMetrics,
    ) -> Self {
        let regions = Arc::new(Regions::new(host, links.endpoint().identity().region, metrics));
        let retries = Lock::new(Budget::new(host.now()));
        let (egress, providers) = (Egress::new(host, options.clone()), Egress::new(host, options));
        Self {
            host: host.clone(),
            egress,
            providers,
            links,
            view,
            regions,
            scores: Scores::new(host),
            retries,
        }
    }

    /// What this edge knows of regions.
    pub(crate) const fn regions(&self) -> &Arc<Regions> {
        &self.regions
    }

    /// What this edge has seen of models that are scored.
    pub(crate) const fn scores(&self) -> &Scores {
        &self.scores
    }

    /// What talks to this region's replicas.
    pub(crate) const fn egress(&self) -> &Egress {
        &self.egress
    }

    /// Replaces the providers that this edge calls itself.
    pub(crate) fn install_providers(&self, upstreams: Vec<Upstream>) {
        let names = upstreams.iter().map(|upstream| upstream.name.clone()).collect();
        self.providers.install(upstreams);
        self.view.set_direct(names);
    }

    /// The links as last seen.
    pub(crate) fn links(&self) -> Arc<Links> {
        self.view.load()
    }

    /// The way to other nodes.
    pub(crate) const fn mesh(&self) -> &mesh::Links {
        &self.links
    }

    /// Room for whole answers.
    pub(crate) fn answers(&self) -> &egress::Room {
        self.egress.answers()
    }

    /// Round trips of the links that stand.
    pub(crate) fn rtts(&self) -> Vec<(Name, Duration)> {
        self.links.rtts()
    }

    /// This region's model servers that are out after failures.
    pub(crate) fn instances_out(&self) -> u64 {
        self.egress.instances().iter().filter(|instance| !instance.serving).count() as u64
    }

    /// Whether this node's own upstreams serve a model.
    #[cfg(test)]
    pub(crate) fn serves_locally(&self, model: &base::ModelName) -> bool {
        self.egress.serves(wire::call::ServeAt::Replicas, model)
    }

    /// Whether a link to an edge of a region stands.
    #[cfg(test)]
    pub(crate) fn reaches(&self, region: &str) -> bool {
        let links = self.view.load();
        links.edges().iter().any(|link| link.region.as_str() == region && link.rtt.is_some())
    }

    /// Tries until something answers. What each attempt came to goes into the call's account.
    ///
    /// # Errors
    /// [`Rejection`]: the last failure, or that there was nothing to try.
    pub(crate) async fn dispatch(
        &self,
        call: &Call,
        route: &mut Route,
        account: &mut Account,
    ) -> Result<Begun, Rejection> {
        self.retries.lock().call();
        let mut tries = Tries::default();
        let mut next = self.next(route);
        let (mut last, mut over, mut unfit) = (None, None, None);
        // The first target that had no place: the one to wait at.
        let mut full = None;
        while let Some((mut leg, place)) = next {
            let attempt = &leg.attempt;
            let bound = *route.bound(&attempt.candidate).ok_or_else(nothing_left)?;
            let limited = account.enter(route, &attempt.candidate).err();
            if limited.is_some() || !account.cover(attempt).await {
                over = limited.or(over);
                route.leave_out_models(&[attempt.candidate.index]);
                next = self.next(route);
                continue;
            }
            let outbound = match self.outbound(account, call, route, (attempt, &bound), place) {
                Ok(outbound) => outbound,
                Err(Unsent::TooLate) => return Err(too_late()),
                Err(Unsent::Unfit(why)) => {
                    unfit.get_or_insert(why);
                    route.leave_out_models(&[attempt.candidate.index]);
                    next = self.next(route);
                    continue;
                }
            };
            let is_told = outbound.telling.is_some();
            let failed = match self.attempt(&mut leg, (outbound, bound), call, route, account).await {
                Ok(begun) => {
                    if base::mutant!(AskedBehindAnswer)
                        && let Ok(again) = self.outbound(account, call, route, (&leg.attempt, &bound), place)
                    {
                        self.ask_again(again);
                    }
                    return Ok(begun);
                }
                Err(failed) => failed,
            };
            account.failed(&failed);
            let mut failed = *failed;
            // Its body is in the target's API, and no error of the caller's.
            failed.failure.body.take_if(|_| is_told);
            let tried = tried(&failed);
            route.failed(&leg.attempt, culprit(&leg.attempt.path, &tried));
            let is_free = leg.attempt.path == Path::Direct && failed.tail.hops.is_empty();
            let again = self.again(&mut tries, &tried, is_free);
            last = Some(failed.failure);
            next = match again {
                None => None,
                Some(again) => {
                    if again == Some(Again::InLine) {
                        full.get_or_insert_with(|| leg.clone());
                    }
                    match self.after_failure(route) {
                        Some(other) => Some((other, Duration::ZERO)),
                        None => self.once_more(leg, again, full.take(), &mut tries).await,
                    }
                }
            };
        }
        let over = over.map(|limited: Box<Limited>| errors::over(&limited, self.host.now()));
        let unfit = unfit.map(Rejection::from);
        Err(explained(
            last.map(Rejection::from).or(unfit).or(over).unwrap_or_else(nothing_left),
            route.course(),
        ))
    }

    fn next(&self, route: &mut Route) -> Option<(Leg, Duration)> {
        route.next(&self.view.load(), &self.regions).map(|leg| (leg, Duration::ZERO))
    }

    /// One attempt, until its answer has begun. Where a second copy of it answers first, `leg` becomes that one's.
    async fn attempt(
        &self,
        leg: &mut Leg,
        (outbound, bound): (Outbound, Bound),
        call: &Call,
        route: &mut Route,
        account: &mut Account,
    ) -> Result<Begun, Box<Failed>> {
        let Outbound { head, body, losses, telling } = outbound;
        account.attempt(&leg.attempt, bound, losses);
        if !account.record_intent(head.place_ms > 0) {
            let why = "This node's disk cannot record the call. Send it again in a moment.";
            return Err(Failed::given_up(Code::StorageFull, why, false));
        }
        let mut flight = self.regions.begin(leg, &head);
        let asking = Asking { stream: route.stream(), session: route.course().session };
        let waiting = self.scores.begin(&leg.attempt.candidate, &head.tenant, asking);
        let answers = self.egress.answers().share(&head.tenant);
        let sent = if leg.may_move() {
            // Boxed, so that calls with nowhere else to go do not carry its state.
            Box::pin(self.race((leg, &mut flight), (head, body), route, account)).await
        } else {
            self.send(&leg.attempt.path, (head, body), Some(account)).await
        };
        let begun = match sent {
            Ok(mut reply) => {
                account.note(std::mem::take(&mut reply.notes));
                account.keyed(reply.provider_key.take());
                first_byte::begin(reply, call.flows(), telling.as_ref(), &answers, account.left()).await
            }
            Err(failed) => Err(failed),
        };
        match (&mut flight, &begun) {
            (Some(flight), Ok(Begun { rest: Rest::Ended(tail), .. })) => flight.answered(tail.usage.as_ref()),
            (Some(flight), Ok(_flowing)) => flight.answered(None),
            (Some(flight), Err(failed)) => flight.failed(failed),
            (None, _) => {}
        }
        if let Some(waiting) = waiting {
            waiting.end(&begun);
        }
        account.flies(flight.filter(|_| begun.is_ok()));
        begun
    }

    /// The next attempt of a call that has lost time already: it waits for a dial only when no link that stands leads on.
    fn after_failure(&self, route: &mut Route) -> Option<Leg> {
        let links = self.view.load();
        let stands = |link: &Link| self.links.live(link.first_hop()).is_some();
        let best = route.next(&links, &self.regions)?;
        match &best.attempt.path {
            Path::Peer(link) | Path::Central(link) if !stands(link) => {
                route.next(&links.only(stands), &self.regions).or(Some(best))
            }
            Path::Peer(_) | Path::Central(_) | Path::Local | Path::Direct => Some(best),
        }
    }

    /// The planted fault: a timer for a second attempt that the first one's answer did not stop.
    fn ask_again(&self, outbound: Outbound) {
        let (host, egress) = (self.host.clone(), self.egress.clone());
        drop(self.host.spawn("asked-again", async move {
            host.sleep(Duration::from_millis(200)).await;
            drop(egress.serve(outbound.head, outbound.body, None).await);
        }));
    }

    fn outbound(
        &self,
        account: &Account,
        call: &Call,
        route: &Route,
        target: (&Attempt, &Bound),
        place: Duration,
    ) -> Result<Outbound, Unsent> {
        let open = account.view().ok_or(Unsent::TooLate)?;
        let number = open.attempts + 1;
        let elapsed = self.host.now().since(open.times.begun_anew.unwrap_or(open.arrival.started));
        let attempt =
            Trying { number, trace: open.span_of(number), elapsed, place, session: route.course().session };
        convert::outbound(&open.arrival, &open.caller, call, target, attempt)
    }

    /// One copy of an attempt; a second one has no account to leave word in.
    async fn send(
        &self,
        path: &Path,
        (head, body): (CallHead, Payload),
        account: Option<&mut Account>,
    ) -> Exchange {
        match path {
            Path::Local => self.egress.serve(head, body, account.and_then(Account::left)).await,
            Path::Direct => self.providers.serve(head, body, account.and_then(Account::left)).await,
            Path::Peer(link) | Path::Central(link) => self.forward(link, (head, body), account).await,
        }
    }

    async fn forward(
        &self,
        link: &Link,
        (head, body): (CallHead, Payload),
        mut account: Option<&mut Account>,
    ) -> Exchange {
        let connection = match self.links.live(link.first_hop()) {
            Some(connection) if link.via.is_some() => {
                self.regions.metrics.moved("detoured");
                connection.toward(link.node.clone())
            }
            Some(connection) => connection,
            None if link.via.is_some() => return Err(unreachable(link, false)),
            None => {
                let patience = Duration::from_millis(head.timeouts.connect_ms.into());
                let address = link.address();
                match self.host.timeout(patience, self.links.connect(&address)).await {
                    Ok(Ok(connection)) => connection,
                    Ok(Err(error)) => {
                        tracing::debug!(node = %link.node, %error, "a link does not stand");
                        return Err(unreachable(link, false));
                    }
                    Err(_late) => return Err(unreachable(link, false)),
                }
            }
        };
        if let Some(account) = &mut account {
            account.linked(self.host.now());
        }
        self.egress.forward(&connection, head, body, account.and_then(Account::left)).await
    }

    /// Whether another attempt may follow: `None` if not, else how the same target may be tried again. An attempt that
    /// `is_free` never left this process, so the next one takes nothing from the retry budget.
    fn again(&self, tries: &mut Tries, tried: &Tried, is_free: bool) -> Option<Option<Again>> {
        let now = self.host.now();
        match tries.after(tried, now.as_nanos()) {
            Next::Stop => None,
            // A call that found no place has cost nobody anything.
            Next::Elsewhere { else_again: Some(Again::InLine) } => Some(Some(Again::InLine)),
            Next::Elsewhere { else_again } => {
                (is_free || self.retries.lock().take(now)).then_some(else_again)
            }
        }
    }

    /// There is no other target: the first that had no place for the call, where it now waits for one, or else the same
    /// again after the wait that may help.
    async fn once_more(
        &self,
        attempt: Leg,
        again: Option<Again>,
        full: Option<Leg>,
        tries: &mut Tries,
    ) -> Option<(Leg, Duration)> {
        if let Some(full) = full {
            tries.wait_in_line();
            return Some((full, IN_LINE));
        }
        match again? {
            Again::After(wait) => {
                tries.back_off();
                self.host.sleep(wait).await;
            }
            Again::InLine => {}
        }
        Some((attempt, Duration::ZERO))
    }
}

fn tried(failed: &Failed) -> Tried {
    Tried {
        code: failed.failure.code,
        reached_upstream: failed.tail.reached_upstream,
        retry_after: failed.failure.retry_after_ms.map(|ms| Duration::from_millis(ms.into())),
    }
}

/// Whether a failure speaks against the node that was asked, what it knows, or what serves the model there.
const fn culprit(path: &Path, tried: &Tried) -> Culprit {
    match tried.code {
        // Central may reach a provider that this edge cannot, or have a newer credential.
        Code::UpstreamUnreachable | Code::UpstreamAuth | Code::NoTarget if matches!(path, Path::Direct) => {
            Culprit::Node
        }
        _ if tried.is_unknown() => Culprit::Configuration,
        Code::MeshUnreachable | Code::Draining | Code::Overloaded | Code::ConfigStale => Culprit::Node,
        _of_the_upstream => Culprit::Upstream,
    }
}

fn nothing_left() -> Rejection {
    Rejection::new(
        Code::NoTarget,
        "No server of this model can be reached at the moment. Send the call again in a moment.",
    )
}

fn too_late() -> Rejection {
    Rejection::new(Code::DeadlineExceeded, "The call's time was over before a model answered.")
}

fn unreachable(link: &Link, reached: bool) -> Box<Failed> {
    let message = if link.role == Role::Central {
        "The central nodes that relay calls to the model's provider cannot be reached at the moment."
    } else {
        "The region that serves the model cannot be reached at the moment."
    };
    Failed::given_up(Code::MeshUnreachable, message, reached)
}

/// Where nothing could be reached, the caller is told what kept the call from places that work.
fn explained(rejection: Rejection, course: &Course) -> Rejection {
    let residency = &course.residency;
    match (rejection.code(), course.held_back) {
        (Code::NoTarget | Code::UpstreamUnreachable | Code::MeshUnreachable, why)
            if residency.regions().is_some() =>
        {
            let message = format!(
                "No server of this model is available within your data residency ({residency}), and the call was sent nowhere else. {}",
                why.unwrap_or("Send it again in a moment.")
            );
            Rejection::new(Code::ResidencyUnavailable, message).retry_after(Duration::from_secs(1))
        }
        (Code::NoTarget, Some(why)) => {
            Rejection::new(Code::NoTarget, why).retry_after(Duration::from_secs(5))
        }
        (_, _) => rejection,
    }
}

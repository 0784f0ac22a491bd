//! Billing of clients that disconnect: nothing while no upstream has the call, an estimate once one may have it.

use std::sync::Arc;
use std::time::Duration;

use base::{Amount, Unit};
use runtime::{AbortOnDrop, BoxFuture, Host, HostParts, TaskSpawner};
use test_kit::{TestResponse, fixtures};
use tokio::task::AbortHandle;
use wire::catalog::{Budget, Catalog, Window};
use wire::ledger::{Outcome, Receipt};

use super::instances::waiting;
use super::peering::Pair;
use super::server::{Behaviour, MockServer};
use super::world::TestEdge;

#[tokio::test]
async fn who_leaves_the_line_of_a_model_server_here_pays_nothing() {
    let server = MockServer::start(&Host::real(), Behaviour::Silent).await;
    let world = TestEdge::start(&server.url, |_, catalog| one_place(catalog)).await;
    leave_the_line(&world, &world, &server, "tiny").await;
}

#[tokio::test]
async fn who_leaves_the_line_of_a_model_server_of_another_region_pays_nothing() {
    let pair = Pair::with(Behaviour::Silent, one_place).await;
    leave_the_line(&pair.here, &pair.there, &pair.server, "remote").await;
}

/// Three clients of `here` disconnect: one queued at `there`, one whose call the model server has, and one whose call
/// reached the server after queueing.
async fn leave_the_line(here: &TestEdge, there: &TestEdge, server: &MockServer, model: &str) {
    let _central = here.fund(&budget());
    let working = calls(here, model);
    server.open(1).await;
    let leaver = calls(here, model);
    waiting(there, "interactive", 1).await;
    let served_later = calls(here, model);
    waiting(there, "interactive", 2).await;

    drop(leaver);
    let receipts = here.receipts(1).await;
    free(&receipts[0]);
    waiting(there, "interactive", 1).await;
    assert_eq!(here.in_progress(), 2);

    drop(working);
    held(&here.receipts(2).await[1]);
    waiting(there, "interactive", 0).await;
    server.open(1).await;
    drop(served_later);
    held(&here.receipts(3).await[2]);
    server.open(0).await;

    here.quiet().await;
    let ended = here.host.timeout(Duration::from_secs(1), here.edge.settled()).await;
    ended.expect("nobody waits for word of a call any more");
    assert_eq!(here.edge.budgets.open_calls(), 0, "every hold is back");
    assert_eq!((here.receipts(3).await.len(), server.requests().len()), (3, 2));
}

#[tokio::test]
async fn a_drain_waits_for_word_of_the_calls_that_were_left() {
    let pair = Pair::with(Behaviour::Silent, one_place).await;
    let Pair { mut here, there, server } = pair;
    let _central = [here.fund(&budget()), there.fund(&budget())];
    let _working = calls(&there, "remote");
    server.open(1).await;
    let leaver = calls(&here, "remote");
    waiting(&there, "interactive", 1).await;
    drop(leaver);
    here.draining.stop();
    here.host.timeout(Duration::from_secs(4), here.running.drain()).await.expect("it drains");
    assert_eq!(here.edge.budgets.open_calls(), 0, "no account is open");
    free(&here.receipts(1).await[0]);
}

#[tokio::test]
async fn a_call_of_which_nobody_can_be_heard_is_charged_an_estimate_and_once() {
    for crowded in [false, true] {
        let host = Host::real();
        let tasks = Arc::new(Ending(Arc::clone(&host.parts().tasks)));
        let ending = Host::from_parts(HostParts { tasks, ..host.parts().clone() });
        let pair = Pair::on(if crowded { host } else { ending }, Behaviour::Silent, one_place).await;
        let Pair { here, there, server } = pair;
        let _central = [here.fund(&budget()), there.fund(&budget())];
        let _working = calls(&there, "remote");
        server.open(1).await;
        // The limit of pending settlements is reached, or the waiting task is dropped.
        let places: Option<Vec<_>> =
            crowded.then(|| std::iter::from_fn(|| here.edge.reserve_settlement()).collect());
        let leaver = calls(&here, "remote");
        waiting(&there, "interactive", 1).await;
        drop(leaver);
        here.quiet().await;
        held(&here.receipts(1).await[0]);
        waiting(&there, "interactive", 0).await;
        assert_eq!((here.receipts(1).await.len(), here.edge.budgets.open_calls()), (1, 0));
        drop(places);
    }
}

/// A task spawner that drops pending settlements, as a node that shuts down does.
#[derive(Debug)]
struct Ending(Arc<dyn TaskSpawner>);

impl TaskSpawner for Ending {
    fn spawn(&self, name: &'static str, task: BoxFuture<'static, ()>) -> AbortHandle {
        let task = if name == "left" { Box::pin(std::future::ready(())) } else { task };
        self.0.spawn(name, task)
    }

    fn compute(&self, work: Box<dyn FnOnce() + Send>) {
        self.0.compute(work);
    }
}

fn free(receipt: &Receipt) {
    assert_eq!((receipt.outcome, receipt.estimated), (Outcome::CallerGone, false), "{receipt:?}");
    assert_eq!(charged(receipt), Amount(0), "{receipt:?}");
}

fn held(receipt: &Receipt) {
    assert_eq!((receipt.outcome, receipt.estimated), (Outcome::CallerGone, true), "{receipt:?}");
    assert_eq!(charged(receipt), Amount(1), "{receipt:?}");
}

/// The amount that the budget paid.
fn charged(receipt: &Receipt) -> Amount {
    receipt.charges.first().map_or(Amount(0), |charge| charge.amount)
}

/// A client of a model, which disconnects when dropped.
fn calls(world: &TestEdge, model: &str) -> AbortOnDrop<TestResponse> {
    let caller = world.caller();
    let body = format!(r#"{{"model":"{model}","messages":[{{"role":"user","content":"hi"}}]}}"#);
    world.host.spawn("call", async move { caller.chat(body).await }).abort_on_drop()
}

/// Every model server takes one call at a time, and a budget pays for calls.
fn one_place(catalog: &mut Catalog) {
    for model in catalog.models.values_mut() {
        model.replicas.iter_mut().for_each(|replica| replica.concurrency = Some(1));
    }
    catalog.budgets.insert(budget().name, budget());
}

fn budget() -> Budget {
    Budget { window: Window::Total, ..fixtures::budget("acme-day", Unit::Requests) }
}

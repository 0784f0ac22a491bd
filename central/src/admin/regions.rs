//! Regions and placement: what operators see of them, and their orders.

use std::time::Duration;

use axum::extract::State;
use axum::{Extension, Json};
use central_core::regions::{Cause, Rollout, Steer};
use central_core::{Command, Reply};
use wire::regions::{Latch, Order, OrderKind, SiteName};

use super::error::Refused;
use super::extract::{Named, Whole};
use super::members::audit;
use super::{Answer, By, Door, Operator, Shared, parsed};
use crate::api;

pub(super) async fn list(State(door): Shared) -> Json<api::Regions> {
    Json(door.regions.overview())
}

pub(super) async fn plan(State(door): Shared) -> Json<api::TrafficPlan> {
    Json(door.regions.traffic())
}

pub(super) async fn drain(
    State(door): Shared,
    Extension(by): By,
    Named(site): Named<SiteName>,
    Whole(body): Whole,
) -> Answer<api::Regions> {
    door.order(&by, "drain", OrderKind::Drain, site, parsed(&body)?).await
}

pub(super) async fn shift(
    State(door): Shared,
    Extension(by): By,
    Named(site): Named<SiteName>,
    Whole(body): Whole,
) -> Answer<api::Regions> {
    door.order(&by, "shift", OrderKind::Shift, site, parsed(&body)?).await
}

pub(super) async fn latch(
    State(door): Shared,
    Extension(by): By,
    Named(site): Named<SiteName>,
    Whole(body): Whole,
) -> Answer<api::Regions> {
    let api::SiteLatch { model, replica } = parsed(&body)?;
    let latch = Latch { site, model, replica };
    door.steer(&by, "latch", &latch.to_string(), Steer::Latch(latch, Cause::Operator)).await?;
    Ok(Json(door.regions.overview()))
}

pub(super) async fn give_back(
    State(door): Shared,
    Extension(by): By,
    Named(site): Named<SiteName>,
    Whole(body): Whole,
) -> Answer<api::Regions> {
    let api::SiteReturn { model } = parsed(&body)?;
    let what = model.as_ref().map_or_else(|| site.to_string(), |model| format!("{model} at {site}"));
    door.steer(&by, "return", &what, Steer::Return(site, model)).await?;
    Ok(Json(door.regions.overview()))
}

pub(super) async fn placement(State(door): Shared) -> Answer<api::Placement> {
    door.consensus.read_index().await?;
    Ok(Json(door.regions.placement()))
}

pub(super) async fn propose(State(door): Shared) -> Answer<api::Proposal> {
    door.consensus.read_index().await?;
    door.regions
        .propose_placement()
        .await
        .map(Json)
        .map_err(|_gone| Refused::internal("the search broke off"))
}

pub(super) async fn apply(
    State(door): Shared,
    Extension(by): By,
    Whole(body): Whole,
) -> Answer<api::Placement> {
    let rollout: Rollout = parsed(&body)?;
    door.steer(
        &by,
        "apply placement",
        &format!("{} moves", rollout.waves.iter().flatten().count()),
        Steer::Place(rollout),
    )
    .await?;
    Ok(Json(door.regions.placement()))
}

pub(super) async fn auto(
    State(door): Shared,
    Extension(by): By,
    Whole(body): Whole,
) -> Answer<api::Placement> {
    let api::Auto { on } = parsed(&body)?;
    door.steer(&by, "automatic placement", if on { "on" } else { "off" }, Steer::Auto(on)).await?;
    Ok(Json(door.regions.placement()))
}

impl Door {
    async fn order(
        &self,
        by: &Operator,
        action: &str,
        kind: OrderKind,
        site: SiteName,
        asked: api::SiteOrder,
    ) -> Answer<api::Regions> {
        let span = asked.for_s.map(Duration::from_secs);
        if span.is_some_and(|span| span.is_zero() || span > Order::LONGEST) {
            return Err(Refused::bad_request(
                "an order holds for a second at least, and for 72 hours at most",
            ));
        }
        self.steer(by, action, &site.to_string(), Steer::Order { site, kind, span, force: asked.force })
            .await?;
        Ok(Json(self.regions.overview()))
    }

    async fn steer(&self, by: &Operator, action: &str, what: &str, steer: Steer) -> Result<(), Refused> {
        let done = match self.consensus.propose(Command::Steer(steer)).await {
            Ok(Reply::Refused(refusal)) => Err(refusal.into()),
            Ok(_done) => Ok(()),
            Err(error) => Err(error.into()),
        };
        audit(by, action, what, &done);
        // So that the answer shows it. It is done, whether or not this succeeds.
        if done.is_ok() {
            drop(self.consensus.read_index().await);
        }
        done
    }
}

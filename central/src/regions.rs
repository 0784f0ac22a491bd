//! Central's part in scheduling across regions (`docs/regions.md`). The deciding is the package `scheduler`'s.
//!
//! Every node hears every edge (`survey`) and pushes what the log has agreed on. The leader alone concludes something of it: plans
//! and verdicts here, what waits for a human in `latches`, where replicas run in `placer`. What operators are shown is `views`.

mod latches;
mod placer;
mod problem;
mod survey;
mod views;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use central_core::regions::{Regions as Agreed, Steer};
use central_core::{Command, Reply, State};
use mesh::{Identity, MeshError, Receiver, Sender};
use runtime::{Bound, Host, Lock};
use scheduler::{Event, Forecast, Planner, Round};
use telemetry::metrics::PlanMetrics;
use tokio::sync::watch;
use wire::codec;
use wire::frame::Kind;
use wire::regions::{Bulletin, Table, Update};

use crate::consensus::Consensus;
use crate::sessions::Sessions;
use survey::Survey;

const TICK: Duration = Duration::from_millis(250);
/// Between two plans, and between two confirmations of one.
const ROUND: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub(crate) struct Regions {
    host: Host,
    consensus: Consensus,
    sessions: Sessions,
    metrics: PlanMetrics,
    survey: Lock<Survey>,
    /// What edges are told.
    agreed: watch::Sender<Arc<Agreed>>,
}

impl Regions {
    pub(crate) fn new(
        host: &Host,
        consensus: &Consensus,
        sessions: &Sessions,
        metrics: PlanMetrics,
    ) -> Arc<Self> {
        let survey = Lock::new(Survey::new(host.now()));
        Arc::new(Self {
            host: host.clone(),
            consensus: consensus.clone(),
            sessions: sessions.clone(),
            metrics,
            survey,
            agreed: watch::Sender::default(),
        })
    }

    pub(crate) fn tasks(self: &Arc<Self>, data: &Path) -> [Bound<()>; 4] {
        [
            self.host.spawn("regions", Arc::clone(self).follow()).bound(),
            self.host.spawn("planner", Arc::clone(self).keep_planning()).bound(),
            self.host.spawn("placer", Arc::clone(self).keep_placing()).bound(),
            self.host.spawn("forecasts", Arc::clone(self).keep_forecasts(data.join("forecasts"))).bound(),
        ]
    }

    /// Hears an edge's digests and sends it the plan, until its stream ends.
    pub(crate) async fn serve(
        &self,
        edge: &Identity,
        sender: Sender,
        mut receiver: Receiver,
    ) -> Result<(), MeshError> {
        let hearing = async {
            loop {
                let digest = receiver.expect(Kind::RPC_REQUEST).await?;
                let agreed = Arc::clone(&self.agreed.borrow());
                self.survey.lock().hear(edge, digest, &agreed.legend, self.host.now());
            }
        };
        tokio::select! {
            biased;
            ended = hearing => ended,
            ended = self.push(edge, sender) => ended,
        }
    }

    /// Only a node in contact with a majority speaks, so whatever it says is also a confirmation.
    async fn push(&self, edge: &Identity, mut sender: Sender) -> Result<(), MeshError> {
        sender.set_priority(1);
        let (mut news, mut last_table, mut last_notice) = (self.agreed.subscribe(), None::<Table>, None);
        loop {
            while !self.sessions.is_current() {
                self.host.sleep(TICK).await;
            }
            let agreed = Arc::clone(&news.borrow_and_update());
            let (table, notice) = (agreed.table(&edge.region), Some(agreed.notice(&edge.node, &edge.region)));
            let update = match &last_table {
                None => Update::Whole(table.clone()),
                Some(last) if last.stamp == table.stamp => Update::Current,
                Some(last) => Update::Delta(table.since(last)),
            };
            let age_ms = self.consensus.wall().as_millis().saturating_sub(table.at.as_millis());
            let changed = if notice == last_notice { None } else { notice.clone() };
            sender.send(Kind::RPC_REPLY, &Bulletin { notice: changed, update, age_ms }).await?;
            (last_table, last_notice) = (Some(table), notice);
            let _news_or_round = self.host.timeout(ROUND, news.changed()).await;
        }
    }

    /// Keeps the survey and what edges are told up with the log.
    async fn follow(self: Arc<Self>) {
        loop {
            let (catalog, agreed) = self.consensus.read(|state| (state.shared_catalog(), state.regions()));
            self.survey.lock().look(&catalog, &agreed, self.host.now(), self.consensus.wall());
            if agreed.stamp != self.agreed.borrow().stamp {
                let Agreed { legend, plan, .. } = &*agreed;
                let headroom = legend.pools().filter_map(|(model, pool)| {
                    plan.headroom.get(&pool).map(|spare| (model.to_string(), [spare.now, spare.after_loss]))
                });
                self.metrics.planned(
                    legend.sites().map(|(name, site)| (name.to_string(), plan.down.contains(site))),
                    headroom,
                );
                self.agreed.send_replace(agreed);
            }
            self.host.sleep(TICK).await;
        }
    }

    async fn keep_planning(self: Arc<Self>) {
        // A node that has just started has heard too little.
        self.host.sleep(ROUND).await;
        let mut due = self.host.now();
        loop {
            let (agreed, now) = (self.consensus.read(State::regions), self.host.now());
            let is_upset = self.survey.lock().judge(agreed.plan.down, now) != agreed.plan.down
                || agreed.orders.in_force(self.consensus.wall()) != agreed.plan.orders;
            if (is_upset || now >= due) && self.consensus.leads() {
                due = now + ROUND;
                self.plan(agreed, is_upset).await;
            }
            if self.consensus.leads() {
                self.latch().await;
            }
            self.host.sleep(TICK).await;
        }
    }

    async fn plan(&self, agreed: Arc<Agreed>, is_upset: bool) {
        let (conditions, at, last) =
            (self.survey.lock().conditions(self.host.now()), self.consensus.wall(), Arc::clone(&agreed));
        if conditions.pools.is_empty() && agreed.plan.headroom.is_empty() && !is_upset {
            return;
        }
        let solving =
            self.host.compute(move || Planner::default().plan(&last.plan, &conditions, &last.orders, at));
        let Ok(Some(Round { plan, events })) = solving.await else { return };
        let down = plan.down;
        if !self.propose(Command::Steer(Steer::Plan(agreed.stamp, Arc::new(plan)))).await {
            return;
        }
        for (region, site) in agreed.legend.sites() {
            match (agreed.plan.down.contains(site), down.contains(site)) {
                (false, true) => tracing::warn!(%region, "a region is down"),
                (true, false) => tracing::info!(%region, "a region is up again"),
                (_, _) => {}
            }
        }
        events.into_iter().for_each(|event| tell(event, &agreed));
    }

    /// Whether the log took what the leader concluded. What it did not is concluded again.
    async fn propose(&self, command: Command) -> bool {
        let why = match self.consensus.propose(command).await {
            Ok(Reply::Refused(refusal)) => refusal.to_string(),
            Ok(_taken) => return true,
            Err(error) => error.to_string(),
        };
        tracing::info!(why, "a conclusion about regions was not taken");
        false
    }

    /// Each node learns the pattern of demand for itself, and keeps it over restarts. A file that is lost is learned again.
    async fn keep_forecasts(self: Arc<Self>, path: PathBuf) {
        if let Some(known) =
            self.host.disk().read(&path).await.ok().and_then(|bytes| codec::decode_state(&bytes).ok())
        {
            self.survey.lock().forecasts = known;
        }
        loop {
            self.host.sleep(Forecast::STEP).await;
            let Some(known) = self.survey.lock().learn(self.consensus.wall()).cloned() else { continue };
            let Ok(Ok(bytes)) = self.host.compute(move || codec::encode_state(&known)).await else {
                continue;
            };
            if let Err(error) = runtime::write_atomic(self.host.disk().as_ref(), &path, bytes.into()).await {
                tracing::warn!(%error, "cannot write the forecasts down");
            }
        }
    }
}

fn tell(event: Event, agreed: &Agreed) {
    let model = |pool| {
        agreed
            .legend
            .pools()
            .find(|(_, other)| *other == pool)
            .map(|(model, _)| tracing::field::display(model))
    };
    match event {
        Event::Deficit(pool, spare) if spare.now < 0 => {
            tracing::warn!(model = model(pool), tokens_per_s = -spare.now, "a model lacks capacity");
        }
        Event::Deficit(pool, spare) => tracing::warn!(
            model = model(pool),
            tokens_per_s = -spare.after_loss,
            "a model cannot spare a region"
        ),
        Event::Covered(pool) => tracing::info!(model = model(pool), "a model has enough capacity again"),
        Event::Greedy => tracing::warn!("the plan took too long, and part of it is greedy"),
    }
}

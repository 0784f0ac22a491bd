//! A stand-in for ClickHouse on the operator's machine, with the outages that the scenario gives it.

mod tables;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use base::Mono;
use bytes::Bytes;
use http::{Request, Response};
use runtime::Lock;
use test_kit::{Body, Handler, HttpOptions, serve_connection};

use super::ConfigOperator;
use crate::deployment::CLICKHOUSE;
use crate::scenario::{ClickHouseSpec, DurationRange};
use tables::Database;

/// How long a stalled insert keeps its client waiting, and how late a delayed one takes effect.
const DELAY: Duration = Duration::from_millis(2_500);

/// The server, which all of its connections share.
struct ClickHouseServer {
    actor: ConfigOperator,
    spec: ClickHouseSpec,
    /// The time from which the scenario's periods count.
    origin: Mono,
    database: Lock<Database>,
}

impl ConfigOperator {
    /// Starts the server, which runs until the end of the run. Its periods count from `settle` after now.
    pub fn start_clickhouse(&self, spec: ClickHouseSpec, settle: Duration) {
        let origin = self.recorder.now() + settle;
        let server =
            Arc::new(ClickHouseServer { actor: self.clone(), spec, origin, database: Lock::default() });
        self.recorder
            .write(|history| history.clickhouse = Some(crate::history::ClickHouseHistory::default()));
        self.spawn("clickhouse", async move {
            let host = server.actor.operator.host();
            let Ok(listener) = host.listen(([0, 0, 0, 0], CLICKHOUSE).into()).await else { return };
            while let Ok((stream, _peer)) = listener.accept().await {
                let serving = Arc::clone(&server);
                let handler = Handler::new(move |request| Arc::clone(&serving).respond(request));
                let options = HttpOptions { closes: true, omits_date: true, ..HttpOptions::default() };
                let serving = serve_connection(host, stream, options, handler);
                server.actor.spawn("clickhouse connection", async move { drop(serving.await) });
            }
        });
    }
}

impl ClickHouseServer {
    async fn respond(self: Arc<Self>, request: Request<Bytes>) -> io::Result<Response<Body>> {
        let statement = request.into_body();
        let host = self.actor.operator.host().clone();
        let is_insert = statement.starts_with(b"INSERT");
        let fault = (is_insert && self.is_within(&self.spec.unreliable)).then(|| host.random_u64() % 8);
        if self.is_within(&self.spec.away) || fault == Some(0) {
            return Err(io::Error::other("the server is away"));
        }
        if fault == Some(1) {
            let server = Arc::clone(&self);
            self.actor.spawn("clickhouse insert", async move {
                host.sleep(DELAY).await;
                drop(server.execute(&statement));
            });
            return Err(io::Error::other("the insert takes effect later"));
        }
        // A statement that is cut short stores its whole rows.
        let stored = if fault == Some(2) { statement.slice(..statement.len() * 3 / 4) } else { statement };
        let result = self.execute(&stored).filter(|_rows| !matches!(fault, Some(2 | 3)));
        if is_insert && self.is_within(&self.spec.stalls) {
            host.sleep(DELAY).await;
        }
        result
            .map(|rows| Response::new(test_kit::body::full(rows)))
            .ok_or_else(|| io::Error::other("no response"))
    }

    fn execute(&self, statement: &[u8]) -> Option<Vec<u8>> {
        self.actor
            .recorder
            .write(|history| self.database.lock().execute(statement, history.clickhouse.as_mut()?))
    }

    fn is_within(&self, periods: &[DurationRange]) -> bool {
        let now = self.actor.recorder.now();
        periods.iter().any(|period| (self.origin + period.least..self.origin + period.most).contains(&now))
    }
}

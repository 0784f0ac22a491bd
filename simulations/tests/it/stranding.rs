//! Tests the bounds on stranded credit in docs/design/leases.md, in a simulated mesh. Idle credit at one edge reaches a call
//! at another before that call is rejected. An idle edge keeps only standing credit. The credit held by a vanished edge
//! is bounded, and is released when the edge returns or the window ends.

#![cfg(test)]

use std::time::Duration;

use base::Amount;
use central::api::{ApplyRequest, LeasesResponse, LedgerRow};
use central_core::yaml::{ResolvedSecrets, SourceFile};
use http::Method;
use simulations::caller::SimClient;
use simulations::deployment::{Deployment, MODELS, MeshLayout};
use simulations::engine::{EngineOptions, Link, PowerLoss, World, run};

const KEY: &str = "sk-of-the-only-tenant-0123456789abcdef0123456789abcdef";
/// What a call costs, in nano-dollars: its hold is its charge.
const CENT: u64 = 10_000_000;
const HALF_DOLLAR: u64 = 50 * CENT;
const LIMIT: u64 = 100 * HALF_DOLLAR;
const MS: Duration = Duration::from_millis(1);
const SECOND: Duration = Duration::from_secs(1);

/// Round trips are 30 ms here; a grant takes two, the leader's tick and a disk.
const GRANT: Duration = Duration::from_millis(200);
const RECALLED: Duration = Duration::from_millis(600);
const IDLE: Duration = Duration::from_secs(2);

#[test]
#[ignore = "long; `.ci/full slow` runs it"]
fn no_call_is_refused_while_credit_lies_idle_elsewhere() {
    for seed in 0..3 {
        run(&EngineOptions::seed(seed), elsewhere).unwrap();
    }
}

#[test]
#[ignore = "long; `.ci/full slow` runs it"]
fn an_edge_without_calls_gives_back_all_but_its_standing_credit() {
    run(&EngineOptions::seed(3), idle).unwrap();
}

#[test]
#[ignore = "long; `.ci/full slow` runs it"]
fn what_a_vanished_edge_strands_is_bounded_and_comes_back_with_it() {
    run(&EngineOptions::seed(4), vanished).unwrap();
}

#[test]
#[ignore = "long; `.ci/full slow` runs it"]
fn what_a_vanished_edge_strands_ends_with_the_window() {
    run(&EngineOptions::seed(5), forgotten).unwrap();
}

#[test]
#[ignore = "long; `.ci/full slow` runs it"]
fn a_budget_that_returns_after_an_hour_pays_for_exactly_its_remainder() {
    run(&EngineOptions { limit: 4_500 * SECOND, ..EngineOptions::seed(6) }, removed).unwrap();
}

async fn elsewhere(world: World) {
    let mesh = CreditFixture::start(&world, "total").await;
    for _call in 0..60 {
        assert_eq!(mesh.call("edge-eu", "half-dollar").await, 200);
        world.sleep(20 * MS).await;
    }
    // The other edge had no credit, and the first one has some that nobody needs any more.
    for call in 0..40 {
        let began = world.now();
        assert_eq!(mesh.call("edge-us", "half-dollar").await, 200, "{call}");
        let took = world.now().since(began);
        assert!(took <= RECALLED + GRANT, "{call}: {took:?}");
    }
    for _call in 0..5 {
        assert_eq!(mesh.call("edge-us", "half-dollar").await, 402, "all is spent");
    }
    assert_eq!(mesh.row().await.left, Amount(0));
}

async fn idle(world: World) {
    let mesh = CreditFixture::start(&world, "total").await;
    for _call in 0..40 {
        assert_eq!(mesh.call("edge-eu", "cent").await, 200);
        world.sleep(20 * MS).await;
    }
    world.sleep(IDLE + GRANT).await;
    let standing = mesh.unspent_at("edge-eu").await;
    assert!((16 * CENT..=(LIMIT - 40 * CENT) / 20).contains(&standing.0), "{standing:?}");
    world.sleep(60 * SECOND).await;
    let idle_credit = Amount(LIMIT / 100);
    assert_eq!(mesh.unspent_at("edge-us").await, idle_credit);
    assert_eq!(mesh.row().await.outstanding, standing.saturating_add(idle_credit));

    let without = "budgets: [{name: all, tenant: only, unit: usd, window: total, limit: 50, standing_ms: 0}]";
    assert!(mesh.deployment.apply("central-eu", without).await.unwrap().changed);
    world.sleep(SECOND).await;
    assert_eq!(mesh.row().await.outstanding, Amount(0));
}

async fn vanished(world: World) {
    let mesh = CreditFixture::start(&world, "total").await;
    let began = world.now();
    let calls = 200;
    for _call in 0..calls {
        assert_eq!(mesh.call("edge-eu", "cent").await, 200);
        world.sleep(40 * MS).await;
    }
    let rate = calls * CENT * 1_000 / u64::try_from(world.now().since(began).as_millis()).unwrap();
    mesh.deployment.machine("edge-eu").unwrap().power_off(PowerLoss::Torn);
    // A stop returns the other edge's credit, so what remains is the lost edge's.
    mesh.deployment.stop("edge-us");
    world.sleep(10 * SECOND).await;
    let row = mesh.row().await;
    let stranded = row.outstanding.saturating_add(row.orphaned).0;
    mesh.deployment.start("edge-us");
    world.sleep(5 * SECOND).await;
    // Demand for the horizon and a grant and sixteen calls, or standing credit; an edge gives back what exceeds that by six tenths.
    let most = (rate * 5 + rate / 2 + 16 * CENT).max(LIMIT / 20) * 16 / 10;
    assert!(stranded <= most, "{stranded} of at most {most}");

    // All else is spent where an edge lives, and nothing of what is stranded.
    let mut paid = 0;
    while mesh.call("edge-us", "half-dollar").await == 200 {
        paid += HALF_DOLLAR;
    }
    let row = mesh.row().await;
    assert!(row.left < Amount(HALF_DOLLAR) && calls * CENT + paid + stranded <= LIMIT, "{row:?}");

    mesh.deployment.start("edge-eu");
    let began = world.now();
    while mesh.row().await.left.0 + CENT * 40 < stranded {
        assert!(world.now().since(began) < 10 * SECOND, "{:?}", mesh.row().await);
        world.sleep(50 * MS).await;
    }
}

async fn forgotten(world: World) {
    let mesh = CreditFixture::start(&world, "minute").await;
    for _call in 0..40 {
        assert_eq!(mesh.call("edge-eu", "cent").await, 200);
        world.sleep(20 * MS).await;
    }
    mesh.deployment.machine("edge-eu").unwrap().power_off(PowerLoss::Torn);
    world.sleep(61 * SECOND).await;
    assert_eq!(mesh.call("edge-us", "half-dollar").await, 200);
    world.sleep(4 * SECOND).await;
    let row = mesh.row().await;
    assert!(row.open && row.orphaned == Amount(0) && row.outstanding.0 <= LIMIT / 20, "{row:?}");
    assert!(
        row.left.0 + row.outstanding.0 + HALF_DOLLAR >= LIMIT,
        "a new window has all of its limit: {row:?}"
    );
}

/// Central retains the removed budget `all` and drops `brief`. The edges ask about both after 65 minutes.
async fn removed(world: World) {
    let mesh = CreditFixture::with_centrals(&world, "total", vec!["eu"]).await;
    let brief = "budgets: [{name: brief, tenant: only, unit: usd, window: minute, limit: 500}, ";
    let both = catalog("total").replace("budgets: [", brief);
    let budgets = both.lines().find(|line| line.starts_with("budgets:")).unwrap();
    let edges = ["edge-eu", "edge-us"];
    mesh.replace_catalog(&world, &both).await;
    mesh.expect_calls(edges, 10, 200).await;
    let dropped = mesh.row_of("brief").await.unwrap().id;

    mesh.replace_catalog(&world, &both.replace(budgets, "budgets: []")).await;
    // Central compacts the ledger only while it applies entries.
    for edge in edges.repeat(67) {
        assert_eq!(mesh.call(edge, "cent").await, 200);
        world.sleep(30 * SECOND).await;
    }
    assert!(mesh.row_of("brief").await.is_none());
    let retained = mesh.row_of("all").await.unwrap();
    assert_eq!(retained.granted - retained.returned, u128::from(20 * HALF_DOLLAR));

    mesh.replace_catalog(&world, &both).await;
    mesh.expect_calls(edges, 40, 200).await;
    mesh.expect_calls(edges, 1, 402).await;
    assert_ne!(mesh.row_of("brief").await.unwrap().id, dropped);
}

struct CreditFixture {
    deployment: Deployment,
    caller: SimClient,
}

impl CreditFixture {
    async fn start(world: &World, window: &str) -> Self {
        Self::with_centrals(world, window, vec!["eu", "us", "ap"]).await
    }

    async fn with_centrals(world: &World, window: &str, centrals: Vec<&'static str>) -> Self {
        world.default_link(Link { delay: 15 * MS, jitter: 2 * MS, ..Link::default() });
        let layout =
            MeshLayout { centrals, edges: vec!["eu", "us"], models: vec!["us"], ..MeshLayout::default() };
        let deployment = Deployment::new(world, &layout).await.unwrap();
        assert!(deployment.apply("central-eu", &catalog(window)).await.unwrap().changed);
        let mesh = Self { deployment, caller: SimClient::new(world.machine("caller").start(), KEY) };
        for edge in ["edge-eu", "edge-us"] {
            while mesh.call(edge, "free").await != 200 {
                world.sleep(20 * MS).await;
            }
        }
        mesh
    }

    async fn call(&self, edge: &str, model: &str) -> u16 {
        self.caller.chat(edge, model, false).await.map_or(0, |answer| answer.status)
    }

    /// Makes `count` calls of half a dollar at each edge.
    async fn expect_calls(&self, edges: [&str; 2], count: usize, status: u16) {
        for edge in edges {
            for call in 0..count {
                assert_eq!(self.call(edge, "half-dollar").await, status, "{edge}: {call}");
            }
        }
    }

    /// Applies `text` with pruning, and lets it reach the edges.
    async fn replace_catalog(&self, world: &World, text: &str) {
        let files = vec![SourceFile { name: "scenario.yaml".to_owned(), text: text.to_owned() }];
        let secrets = ResolvedSecrets::default();
        let request = ApplyRequest { files, prune: true, note: String::new(), base: None, secrets };
        assert!(self.deployment.operator().apply_files("central-eu", &request).await.unwrap().changed);
        world.sleep(SECOND).await;
    }

    /// A window of a budget, which may be removed.
    async fn row_of(&self, budget: &str) -> Option<LedgerRow> {
        let ledger = self.deployment.operator().ledger("central-eu").await.unwrap();
        assert!(ledger.balanced, "{ledger:?}");
        ledger.rows.into_iter().find(|row| row.budget.as_str() == budget)
    }

    /// The credit that `edge` has, by central's ledger.
    async fn unspent_at(&self, edge: &str) -> Amount {
        let operator = self.deployment.operator();
        let leases: LeasesResponse =
            operator.ask("central-eu", Method::GET, "/v1/leases", &()).await.unwrap();
        Amount(leases.rows.iter().filter(|row| row.edge.as_str() == edge).map(|row| row.unspent.0).sum())
    }

    /// The open window.
    async fn row(&self) -> LedgerRow {
        let ledger = self.deployment.operator().ledger("central-eu").await.unwrap();
        assert!(ledger.balanced, "{ledger:?}");
        ledger.rows.into_iter().find(|row| row.open).unwrap()
    }
}

fn catalog(window: &str) -> String {
    let model = |name: &str, price: &str| {
        let replica =
            |region| format!("{{name: {region}-1, region: {region}, url: \"http://model-us:{MODELS}\"}}");
        format!(
            "- {{name: {name}, price: {{input: 0, output: 0, call: {price}}}, context: 8192, output_cap: 64, replicas: [{}, {}]}}\n",
            replica("eu"),
            replica("us")
        )
    };
    format!(
        "tenants: [{{name: only}}]\n\
         apps: [{{tenant: only, name: web}}]\n\
         keys: [{{name: only-key, tenant: only, app: web, secret: {KEY}}}]\n\
         budgets: [{{name: all, tenant: only, unit: usd, window: {window}, limit: 50, horizon_ms: 5000}}]\n\
         models:\n{}{}{}",
        model("cent", "0.01"),
        model("half-dollar", "0.50"),
        model("free", "0")
    )
}

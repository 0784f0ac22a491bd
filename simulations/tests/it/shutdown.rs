//! Tests that a node that stops gracefully first writes what it had queued.

#![cfg(test)]

use std::time::Duration;

use simulations::caller::SimClient;
use simulations::deployment::{Deployment, MODELS, MeshLayout, PROVIDER_KEY};
use simulations::engine::{DiskFaults, EngineOptions, Link, PowerLoss, World, run};

const EDGE: &str = "edge-eu";
const CENTRAL: &str = "central-eu";
const MS: Duration = Duration::from_millis(1);
const SECOND: Duration = Duration::from_secs(1);

#[test]
fn an_edge_restarts_without_central_with_the_keys_and_credentials_that_it_had_at_its_graceful_stop() {
    for seed in 0..4 {
        for arrival in [Arrival::DuringWrite, Arrival::AfterStop] {
            run(&EngineOptions::seed(seed), move |world| restart_after_a_rotation(world, arrival)).unwrap();
        }
    }
}

/// When the last change reaches the edge.
#[derive(Clone, Copy, Debug)]
enum Arrival {
    /// While the change before it is being written.
    DuringWrite,
    /// While the edge waits for central to acknowledge its final report.
    AfterStop,
}

async fn restart_after_a_rotation(world: World, arrival: Arrival) {
    world.default_link(Link { delay: MS, ..Link::default() });
    let layout = MeshLayout {
        centrals: vec!["eu"],
        edges: vec!["eu"],
        models: vec!["provider"],
        ..MeshLayout::default()
    };
    let mesh = Deployment::new(&world, &layout).await.unwrap();
    let edge = mesh.machine(EDGE).unwrap();
    let central = mesh.machine(CENTRAL).unwrap();
    let host = world.machine("caller").start();
    let status = async |generation| {
        let response = SimClient::new(host.clone(), &key(generation)).chat(EDGE, "hosted", false).await;
        response.ok().map(|response| response.status)
    };
    mesh.apply(CENTRAL, &catalog(1, PROVIDER_KEY)).await.unwrap();
    until(&world, "the first key", async || status(1).await == Some(200)).await;

    match arrival {
        Arrival::DuringWrite => {
            edge.disk_faults(|disk| disk.sync_jitter = 500 * MS);
            mesh.apply(CENTRAL, &catalog(2, "sk-mistyped")).await.unwrap();
        }
        Arrival::AfterStop => world.change_link(central, edge, |link| link.delay = 200 * MS),
    }
    mesh.apply(CENTRAL, &catalog(3, PROVIDER_KEY)).await.unwrap();
    world.sleep(20 * MS).await;
    stop(&world, &mesh, EDGE).await;
    edge.power_off(PowerLoss::Unsynced);

    central.crash();
    edge.disk_faults(|disk| *disk = DiskFaults::default());
    mesh.start(EDGE);
    until(&world, "a response", async || status(1).await.is_some()).await;
    let statuses = [status(1).await, status(2).await, status(3).await];
    assert_eq!(statuses, [401, 401, 200].map(Some), "{arrival:?}");
}

#[test]
fn a_backup_that_was_downloaded_just_before_a_graceful_stop_is_in_the_audit_log() {
    for centrals in [vec!["eu"], vec!["eu", "us", "ap"]] {
        run(&EngineOptions::seed(1), move |world| stop_after_a_download(world, centrals)).unwrap();
    }
}

async fn stop_after_a_download(world: World, centrals: Vec<&'static str>) {
    world.default_link(Link { delay: MS, ..Link::default() });
    let mesh = Deployment::new(&world, &MeshLayout { centrals, ..MeshLayout::default() }).await.unwrap();
    let operator = mesh.operator();
    mesh.apply(CENTRAL, "tenants: [{name: acme}]").await.unwrap();
    until(&world, "the audit log", async || operator.audit_export(CENTRAL).await.is_ok()).await;

    operator.backup(CENTRAL).await.unwrap();
    stop(&world, &mesh, CENTRAL).await;
    mesh.start(CENTRAL);
    mesh.apply(CENTRAL, "tenants: [{name: later}]").await.unwrap();
    let export = operator.audit_export(CENTRAL).await.unwrap();
    assert_eq!(export.matches("GET /v1/backup").count(), 1, "{export}");
}

async fn stop(world: &World, mesh: &Deployment, node: &str) {
    mesh.stop(node);
    until(world, "the exit", async || mesh.has_exited(node)).await;
    let log = world.log();
    assert!(
        !log.iter().any(|line| line.text.contains("stopping before the last writes")),
        "a writer did not end"
    );
}

async fn until(world: &World, what: &str, is_done: impl AsyncFn() -> bool) {
    let began = world.now();
    while !is_done().await {
        assert!(world.now().since(began) < 30 * SECOND, "never came: {what}");
        world.sleep(MS).await;
    }
}

fn key(generation: u8) -> String {
    format!("sk-generation-{generation}-0123456789abcdef0123456789abcdef")
}

/// A provider that the edge calls itself, and one key.
fn catalog(generation: u8, credential: &str) -> String {
    format!(
        "tenants: [{{name: acme}}]\napps: [{{tenant: acme, name: web}}]\n\
         keys: [{{name: web, tenant: acme, app: web, secret: {}}}]\n\
         providers: [{{name: vendor, base_url: \"http://model-provider:{MODELS}\", direct: [eu], credential: {credential}}}]\n\
         models: [{{name: hosted, provider: vendor, price: {{input: 1, output: 2}}, context: 8192, output_cap: 64}}]\n",
        key(generation)
    )
}

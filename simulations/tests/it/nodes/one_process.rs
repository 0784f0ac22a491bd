//! Tests nodes that are started as `portolan serve` starts them. Each keeps its own machine, so that a delay between them shows
//! which calls use the mesh.

use base::level::NEWEST_LEVEL;
use central::node::CentralNode;
use edge::node::BoundEdge;
use tokio::sync::oneshot;

use super::*;

/// The one-way delay from the edge to central. A whole call that bypasses the mesh takes less.
const MESH_DELAY: Duration = Duration::from_millis(150);

#[test]
fn calls_to_the_own_relay_bypass_the_mesh_and_are_each_billed_when_central_stops_first() {
    run(&EngineOptions::seed(37), central_stops_first).unwrap();
}

#[test]
fn a_new_edge_has_its_credentials_when_it_is_warm() {
    run(&EngineOptions::seed(38), warmed_up).unwrap();
}

async fn central_stops_first(world: World) {
    let cluster = start_with_own_relay(&world).await;
    let client = SimClient::new(cluster.host.clone(), KEY);
    cluster.pays("e1").await;
    world.sleep(SECOND).await;

    let began = world.now();
    assert_eq!(client.chat("e1", "cent", true).await.unwrap().status, 200);
    let taken = world.now().since(began);
    assert!(taken < MESH_DELAY, "{taken:?}");

    let provider = world.machines().into_iter().find(|machine| machine.name() == "provider").unwrap();
    provider.pause();
    let stop_central = async {
        world.sleep(SECOND).await;
        cluster.stop("c1");
        cluster.ended("c1").await.unwrap();
        provider.resume();
    };
    let (in_progress, ()) = futures_util::future::join(client.chat("e1", "cent", false), stop_central).await;
    assert_eq!(in_progress.unwrap().status, 200);
    assert_ne!(client.chat("e1", "cent", false).await.unwrap().status, 200);

    cluster.start_central(1, |ip| member(1, &ip.to_string()));
    cluster.until("the edge is attached", async || cluster.has_current_addresses().await).await;
    cluster.stop("e1");
    cluster.ended("e1").await.unwrap();
    cluster.check_nothing_is_left().await;
}

async fn warmed_up(world: World) {
    let cluster = Cluster::single(&world, NEWEST_LEVEL, DAY).await;
    cluster.issue("edge", "e1", DAY).await;
    cluster.start("e1", |_ip, host, stop| {
        Box::pin(async move {
            let mut edge = BoundEdge::bind(host, edge_config("e1", "")).await.unwrap();
            let warm = edge.accept_after(None);
            let running = edge.start(&stop, &stop).await.unwrap();
            warm.await.unwrap();
            let has_credentials = !running.handle().credentials().upstreams.is_empty();
            has_credentials.ok_or_else(|| "warm without credentials".to_owned())
        })
    });
    world.change_link(&cluster.pod("e1"), &cluster.pod("c1"), |link| link.delay = MESH_DELAY);
    let began = world.now();

    cluster.ended("e1").await.unwrap();

    assert!(world.now().since(began) < 2 * SECOND, "the warm-up timed out");
}

async fn start_with_own_relay(world: &World) -> Cluster {
    let cluster = Cluster::new(world, NEWEST_LEVEL).await;
    cluster.issue("central", "c1", DAY).await;
    cluster.issue("edge", "e1", DAY).await;
    let (offer, relay) = oneshot::channel();
    cluster.start("c1", |ip, host, stop| {
        Box::pin(async move {
            let config = central_config(1, &member(1, &ip.to_string()));
            let central = CentralNode::start(&host, config).await.unwrap();
            offer.send(central.relay()).unwrap();
            central.run_until(stop).await.map_err(|error| error.to_string())
        })
    });
    cluster.apply().await;
    cluster.start("e1", |_ip, host, stop| {
        Box::pin(async move {
            let mut edge = BoundEdge::bind(host, edge_config("e1", "deregister = true")).await.unwrap();
            edge.set_own_relay(relay.await.unwrap());
            edge.run(stop).await.map_err(|error| error.to_string())
        })
    });
    world.change_link(&cluster.pod("e1"), &cluster.pod("c1"), |link| link.delay = MESH_DELAY);
    cluster
}

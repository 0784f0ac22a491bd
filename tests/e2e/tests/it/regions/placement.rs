//! Tests that each driver starts, moves, swaps and stops replicas without failing any call.

use std::collections::BTreeMap;
use std::sync::Arc;

use http::request::Parts;
use test_kit::TestServer;
use tokio::sync::Mutex;

use super::server::{MockModel, ModelBehaviour, serve_json};
use super::*;

fn equip(mesh: &mut Mesh, region: &str, driver: &str) {
    mesh.reconfigure(region, |text| format!("{text}\n[placement]\ngpu_gb = 40\nnodes = [{{name = 'big', gpus = 8}}, {{name = 'small', gpus = 2}}]\n{driver}\n"));
}

async fn profile(mesh: &Mesh, more: &str) {
    apply(mesh, &format!("models: [{{name: m, serving: {{{SPEED}, placement: {{weights_gb: 50, cache_gb: 10, load_s: 1, {more}}}}}}}]")).await;
}

/// Waits until placement can use this many regions. A region may be down for a while after its edge's restart.
async fn drivers(mesh: &Mesh, count: usize) {
    let status =
        shown(mesh, "models placement status", |now| now["fleets"].as_object().unwrap().len() == count).await;
    for region in status["fleets"].as_object().unwrap().keys() {
        shown(mesh, "regions", |all| all["sites"][region]["state"] == "up").await;
    }
}

/// Calls at every edge, none of which may fail, until the replicas are these: `region version stage`.
async fn served_until(mesh: &Mesh, wanted: &[&str]) {
    until(&format!("{wanted:?}"), async || {
        for region in ["eu", "us", "ap"] {
            let answer = send(mesh, region, "", false).await.unwrap();
            assert_eq!(answer.status, 200, "{answer:?}");
        }
        let now = shown(mesh, "models placement status", |_| true).await;
        let mut all = Vec::new();
        for (region, fleet) in now["fleets"].as_object()? {
            all.extend(
                fleet["replicas"]
                    .as_array()?
                    .iter()
                    .map(|one| format!("{region} {} {}", one["version"], one["stage"]).replace('"', "")),
            );
        }
        (all == wanted).then_some(())
    })
    .await;
}

async fn everywhere(mesh: &Mesh, wanted: &str) {
    for region in ["eu", "us", "ap"] {
        comes(mesh, region, wanted).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_start_avoids_a_broken_node_and_outlasts_its_edge_and_a_dead_server_is_replaced() {
    let calls = Arc::<Mutex<Vec<String>>>::default();
    let loading = MockModel::start("first").await;
    let spare = MockModel::start("second").await;
    loading.mood.send_replace(ModelBehaviour::Failing);
    let address = Arc::new(Mutex::new(loading.server.address()));
    let shared = (Arc::clone(&calls), Arc::clone(&address));
    let hook = serve_json("127.0.0.1:0", move |head, asked| {
        let (calls, address) = shared.clone();
        async move {
            let facts = ["node", "upstream_model", "memory_gb"].map(|fact| asked[fact].as_str().unwrap());
            calls.lock().await.push(format!("{} {}", head.uri, facts.join(" ")));
            let status = if head.uri == "/start" && asked["node"] == "small" { 500 } else { 200 };
            let address = *address.lock().await;
            (status, json!({"url": format!("http://{address}")}).to_string())
        }
    })
    .await;
    let mut mesh = start();
    equip(&mut mesh, "eu", &format!("webhook.url = 'http://{}'", hook.address()));
    drivers(&mesh, 1).await;
    profile(&mesh, "regions: [eu]").await;
    operate(&mesh, "models placement apply --no-wait").unwrap();
    until("the warm-up", async || (loading.heard("Hi") > 1).then_some(())).await;
    shown(&mesh, "models placement status", |now| now["fleets"]["eu"]["replicas"][1].is_null()).await;

    mesh.reconfigure("eu", |same| same);
    loading.mood.send_replace(ModelBehaviour::Well);
    comes(&mesh, "eu", "first").await;
    calls.lock().await.sort();
    assert_eq!(*calls.lock().await, ["/start big m 40", "/start small m 40", "/stop small m 40"]);

    *address.lock().await = spare.server.address();
    drop(loading);
    comes(&mesh, "eu", "second").await;
    assert!(mesh::text(&mesh.edge("eu").log).contains("it refuses connections"));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long; `.ci/full slow` runs it"]
async fn a_webhook_moves_and_swaps_a_model_and_stops_nothing_that_has_a_call() {
    let running = Arc::<Mutex<BTreeMap<String, MockModel>>>::default();
    let fleet = Arc::clone(&running);
    let hook = serve_json("127.0.0.1:0", move |head, asked| {
        let fleet = Arc::clone(&fleet);
        async move {
            if head.uri == "/hook/stop" {
                fleet.lock().await.remove(&asked["replica"].to_string());
                return (204, String::new());
            }
            let model = MockModel::start(
                &["region", "version", "node", "gpus"].map(|fact| asked[fact].as_str().unwrap()).join(" "),
            )
            .await;
            let answer = json!({"url": format!("http://{}", model.server.address())}).to_string();
            model.mood.send_replace(ModelBehaviour::Holding);
            fleet.lock().await.insert(asked["replica"].to_string(), model);
            (200, answer)
        }
    })
    .await;
    let mut mesh = start();
    for region in ["eu", "us"] {
        equip(&mut mesh, region, &format!("webhook.url = 'http://{}/hook'", hook.address()));
    }
    drivers(&mesh, 2).await;
    profile(&mesh, "regions: [eu]").await;
    let stale = mesh.dir().join("plan.json");
    mesh::rewrite(&stale, &operate(&mesh, "models placement plan --json").unwrap());
    assert!(operate(&mesh, "models placement apply").unwrap().contains("start m in eu"));
    assert!(
        operate(&mesh, &format!("models placement apply -f {}", stale.display()))
            .unwrap_err()
            .contains("plan again")
    );
    mesh.reconfigure("eu", |same| same);
    everywhere(&mesh, "eu v1 small 0,1").await;
    drivers(&mesh, 2).await;

    let (long, ()) = tokio::join!(send(&mesh, "eu", "wait", false), async {
        until("the long call", async || {
            running.lock().await.values().any(|model| model.heard("wait") > 0).then_some(())
        })
        .await;
        profile(&mesh, "regions: [us]").await;
        // Placement leaves a region alone while it is down, as `eu` may still be after its edge's restart.
        let moves = |plan: &String| plan.contains("start m in us\nstop m in eu");
        until("a plan that moves it", async || operate(&mesh, "models placement plan").ok().filter(moves))
            .await;
        let applied = operate(&mesh, "models placement apply --no-wait").unwrap();
        assert!(moves(&applied), "{applied}");
        served_until(&mesh, &["eu v1 draining", "us v1 ready"]).await;
        profile(&mesh, "regions: [us], version: v2").await;
        served_until(&mesh, &["eu v1 draining", "us v2 ready"]).await;
        for model in running.lock().await.values() {
            model.mood.send_replace(ModelBehaviour::Well);
        }
    });
    assert_eq!(said(long), "eu v1 small 0,1");
    served_until(&mesh, &["us v2 ready"]).await;
    assert_eq!((outcome(&mesh, "eu").await.as_str(), running.lock().await.len()), ("us v2 big 0,1", 1));
    assert!(!operate(&mesh, "config show models").unwrap().contains("placed-"));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long; `.ci/full slow` runs it"]
async fn commands_keep_a_critical_model_in_two_regions_by_themselves_and_their_failure_is_told() {
    let mut mesh = start();
    let model = MockModel::start("it").await;
    let log = mesh.dir().join("commands");
    let command = |verb| {
        format!(
            "process.{verb} = ['sh', '-c', 'echo {verb} {{{{region}}}} {{{{version}}}} {{{{port}}}} >> {}; [ {verb}{{{{version}}}} != startbad ]']",
            log.display()
        )
    };
    for region in ["eu", "us"] {
        equip(
            &mut mesh,
            region,
            &format!(
                "{}\n{}\nprocess.url = 'http://{}'",
                command("start"),
                command("stop"),
                model.server.address()
            ),
        );
    }
    drivers(&mesh, 2).await;
    profile(&mesh, "critical: true").await;
    operate(&mesh, "models placement auto on").unwrap();
    everywhere(&mesh, "it").await;
    served_until(&mesh, &["eu v1 ready", "us v1 ready"]).await;
    assert!(model.heard("Hi") >= 6, "each was warmed");

    operate(&mesh, "models placement auto off").unwrap();
    profile(&mesh, "critical: true, version: bad").await;
    assert!(
        operate(&mesh, "models placement apply")
            .unwrap_err()
            .contains("m: a replica did not start: the command failed (exit status: 1)")
    );
    served_until(&mesh, &["eu v1 ready", "us v1 ready"]).await;
    assert!(mesh::text(&log).contains("stop eu bad 18001") && !mesh::text(&log).contains("stop eu v1"));
}

/// A minimal API server for one Deployment. A pod becomes ready the second time it is listed.
struct MockKubernetes {
    port: u16,
    made: u8,
    /// While set, no further pod becomes ready.
    is_loading: bool,
    pods: Vec<(Value, MockModel)>,
}

fn is_marked(pod: &Value) -> bool {
    pod["metadata"]["annotations"]["controller.kubernetes.io/pod-deletion-cost"].is_string()
}

impl MockKubernetes {
    async fn answer(&mut self, head: Parts, body: Value) -> (u16, Value) {
        let has = |name, value| head.headers.get(name).is_some_and(|given| given == value);
        match (head.method.as_str(), head.uri.to_string().as_str()) {
            _ if !has("authorization", "Bearer token") => (401, Value::Null),
            ("PATCH", _) if !has("content-type", "application/merge-patch+json") => (415, Value::Null),
            ("PATCH", "/apis/apps/v1/namespaces/ml/deployments/m/scale") => {
                let wanted = usize::try_from(body["spec"]["replicas"].as_u64().unwrap()).unwrap();
                // As in a ReplicaSet: unready pods go first, then the cheapest to delete, and of equals the newest.
                self.pods.retain(|(pod, _)| pod["status"]["phase"] != "Failed");
                self.pods.sort_by_key(|(pod, _)| {
                    (pod["status"]["conditions"][0]["status"] != "True", is_marked(pod))
                });
                self.pods.truncate(wanted);
                while self.pods.len() < wanted {
                    self.made += 1;
                    let name = format!("pod-{}", self.made);
                    let ip = format!("127.0.7.{}", self.made);
                    let model = MockModel::start_at(&format!("{ip}:{}", self.port), &name).await;
                    self.pods.push((json!({"metadata": {"name": name}, "status": {"podIP": ip, "conditions": [{"type": "Ready", "status": "False"}]}}), model));
                }
                (200, json!({"status": {"selector": "app=m"}}))
            }
            ("GET", "/api/v1/namespaces/ml/pods?labelSelector=app%3Dm") => {
                let list = json!({"items": self.pods.iter().map(|(pod, _)| pod).collect::<Vec<_>>()});
                self.pods
                    .iter_mut()
                    .filter(|_| !self.is_loading)
                    .for_each(|(pod, _)| pod["status"]["conditions"][0]["status"] = "True".into());
                (200, list)
            }
            (_, path) => {
                let name = path.trim_start_matches("/api/v1/namespaces/ml/pods/");
                let Some((pod, _)) = self.pods.iter_mut().find(|(pod, _)| pod["metadata"]["name"] == name)
                else {
                    return (404, Value::Null);
                };
                pod["metadata"]["annotations"] = body["metadata"]["annotations"].clone();
                (200, pod.clone())
            }
        }
    }
}

/// Gives `eu` a Kubernetes driver, whose pods listen on the port of `port_of`.
async fn kubernetes(mesh: &mut Mesh, port_of: &MockModel) -> (Arc<Mutex<MockKubernetes>>, TestServer) {
    let port = port_of.server.address().port();
    let token = mesh.dir().join("token");
    let cluster = Arc::new(Mutex::new(MockKubernetes { port, made: 0, is_loading: false, pods: Vec::new() }));
    let served = Arc::clone(&cluster);
    let api = serve_json("127.0.0.1:0", move |head, body| {
        let cluster = Arc::clone(&served);
        async move {
            let (status, answer) = cluster.lock().await.answer(head, body).await;
            (status, answer.to_string())
        }
    })
    .await;
    mesh::rewrite(&token, "token\n");
    equip(
        mesh,
        "eu",
        &format!(
            "kubernetes = {{url = 'http://{}', token_file = {token:?}, namespace = 'ml', deployment = '{{{{model}}}}', port = {port}}}",
            api.address()
        ),
    );
    (cluster, api)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "waits for drains and for the periodic check of pods"]
async fn a_drained_pod_that_kubernetes_keeps_is_adopted_and_a_lost_pod_is_replaced() {
    let mut mesh = start();
    let reserved = MockModel::start("").await;
    let (cluster, _api) = kubernetes(&mut mesh, &reserved).await;
    let pods = async |wanted: &[&str]| {
        until(&format!("{wanted:?}"), async || {
            let cluster = cluster.lock().await;
            let unmarked = cluster.pods.iter().all(|(pod, _)| !is_marked(pod));
            let names: Vec<_> =
                cluster.pods.iter().map(|(pod, _)| pod["metadata"]["name"].as_str()).collect();
            (unmarked && names.into_iter().flatten().eq(wanted.iter().copied())).then_some(())
        })
        .await;
    };
    drivers(&mesh, 1).await;
    profile(&mesh, "version: v1").await;
    operate(&mesh, "models placement apply").unwrap();
    everywhere(&mesh, "pod-1").await;

    cluster.lock().await.is_loading = true;
    cluster.lock().await.pods[0].1.mood.send_replace(ModelBehaviour::Holding);
    let (long, ()) = tokio::join!(send(&mesh, "eu", "wait", false), async {
        until("the long call", async || (cluster.lock().await.pods[0].1.heard("wait") > 0).then_some(()))
            .await;
        apply(&mesh, &format!("models: [{{name: m, replicas: [{}]}}]", reserved.replica("eu"))).await;
        shown(&mesh, "models placement status", |now| {
            now["fleets"]["eu"]["replicas"][0]["stage"] == "draining"
        })
        .await;
        profile(&mesh, "version: v1").await;
        operate(&mesh, "models placement apply --no-wait").unwrap();
        pods(&["pod-1", "pod-2"]).await;
        cluster.lock().await.pods[0].1.mood.send_replace(ModelBehaviour::Well);
    });
    assert_eq!(said(long), "pod-1");
    pods(&["pod-1"]).await;
    everywhere(&mesh, "pod-1").await;

    cluster.lock().await.is_loading = false;
    cluster.lock().await.pods[0].0["status"]["phase"] = "Failed".into();
    everywhere(&mesh, "pod-3").await;
    pods(&["pod-3"]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long; `.ci/full slow` runs it"]
async fn pods_of_one_deployment_load_together_and_only_a_crashing_one_is_replaced() {
    let mut mesh = start();
    let reserved = MockModel::start("").await;
    let (cluster, _api) = kubernetes(&mut mesh, &reserved).await;
    let made =
        async |count| until("the pods", async || (cluster.lock().await.made == count).then_some(())).await;
    cluster.lock().await.is_loading = true;
    drivers(&mesh, 1).await;
    profile(&mesh, "min_replicas: 3").await;
    operate(&mesh, "models placement apply --no-wait").unwrap();
    made(3).await;

    cluster.lock().await.pods[1].0["status"]["containerStatuses"] =
        json!([{"state": {"waiting": {"reason": "CrashLoopBackOff"}}}]);
    made(4).await;
    mesh.reconfigure("eu", |same| same);
    cluster.lock().await.is_loading = false;

    shown(&mesh, "models placement status", |now| now["models"]["m"]["ready"] == 3).await;
    let cluster = cluster.lock().await;
    let names: Vec<_> = cluster.pods.iter().filter_map(|(pod, _)| pod["metadata"]["name"].as_str()).collect();
    assert_eq!(names, ["pod-1", "pod-3", "pod-4"]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long; `.ci/full slow` runs it"]
async fn a_deployment_grows_and_loses_the_very_pod_that_was_drained() {
    let mut mesh = start();
    let reserved = MockModel::start("").await;
    let (cluster, _api) = kubernetes(&mut mesh, &reserved).await;
    drivers(&mesh, 1).await;
    profile(&mesh, "version: v1").await;
    operate(&mesh, "models placement apply").unwrap();
    everywhere(&mesh, "pod-1").await;
    profile(&mesh, "version: v2").await;
    served_until(&mesh, &["eu v2 ready"]).await;
    assert_eq!((outcome(&mesh, "us").await.as_str(), cluster.lock().await.pods.len()), ("pod-2", 1));

    apply(&mesh, &format!("models: [{{name: m, replicas: [{}]}}]", reserved.replica("eu"))).await;
    served_until(&mesh, &[]).await;
    assert!(cluster.lock().await.pods.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long; `.ci/full slow` runs it"]
async fn a_start_that_does_not_end_stops_nothing_dies_with_its_edge_and_can_be_called_off() {
    let mut mesh = start();
    let model = MockModel::start("it").await;
    let pids = mesh.dir().join("pids");
    for (region, start) in [
        ("eu", "true".to_owned()),
        ("us", format!("tail -f /dev/null & echo $! >> {}; wait", pids.display())),
    ] {
        equip(
            &mut mesh,
            region,
            &format!(
                "process = {{start = ['sh', '-c', '{start}'], stop = ['true'], check = ['false'], url = 'http://{}'}}",
                model.server.address()
            ),
        );
    }
    let starts = async |alive: &[bool]| {
        until("the starts", async || {
            mesh::text_so_far(&pids)
                .lines()
                .map(|pid| mesh::lives(pid.parse().unwrap()))
                .eq(alive.iter().copied())
                .then_some(())
        })
        .await;
    };
    drivers(&mesh, 2).await;
    profile(&mesh, "regions: [eu]").await;
    operate(&mesh, "models placement apply").unwrap();
    everywhere(&mesh, "it").await;
    profile(&mesh, "regions: [ap]").await;
    assert!(operate(&mesh, "models placement apply").unwrap_err().contains("no room for m"));
    profile(&mesh, "regions: [us]").await;
    for _ in 0..2 {
        assert!(operate(&mesh, "models placement apply --no-wait").unwrap().contains("stop m in eu"));
        served_until(&mesh, &["eu v1 ready", "us v1 starting"]).await;
    }
    starts(&[true]).await;
    mesh.reconfigure("us", |same| same);
    starts(&[false, true]).await;
    drivers(&mesh, 2).await;
    profile(&mesh, "regions: [eu]").await;
    operate(&mesh, "models placement apply").unwrap();
    starts(&[false, false]).await;

    operate(&mesh, "regions cordon eu --model m").unwrap();
    apply(&mesh, &format!("models: [{{name: m, replicas: [{}]}}]", model.replica("us"))).await;
    shown(&mesh, "models placement status", |now| now["goals"]["eu"]["replicas"] == json!({})).await;
    shown(&mesh, "regions", |all| all["latches"][0]["site"] == "eu").await;
}

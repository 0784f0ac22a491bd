//! Deletes tenants and gives their names to others while edges are cut off or without power, applies wrong files, and
//! restores a backup that lacks a tenant. The invariants:
//!
//! - `retained`: a tenant that was not erased can read all that it stored.
//! - `isolated`: no tenant can read what another stored.
//! - `erased`: within a minute of an edge's return, its disk has no text of an erased tenant.

use std::error::Error;
use std::path::Path;
use std::time::Duration;

use base::NodeId;
use base::mutant::Mutant;
use bytes::Bytes;
use central::api::ApplyRequest;
use central::backup::{RestoreTarget, restore, verify};
use central_core::yaml::{ResolvedSecrets, SourceFile};
use http::header::CONTENT_TYPE;
use http::{Method, Request, Response};
use runtime::Host;
use serde_json::{Value, json};

use crate::caller::SimClient;
use crate::deployment::{CALLS, Deployment, MODELS, MeshLayout};
use crate::engine::{CutMode, Machine, PowerLoss, World};
use crate::invariants::Violation;

const CENTRAL: &str = "central-eu";
const EDGES: [&str; 2] = ["edge-eu", "edge-us"];
const DIRECTORIES: [&str; 4] = ["/data/files", "/data/responses", "/data/content", "/data/failures"];
const SECOND: Duration = Duration::from_secs(1);
const DEADLINE_S: u32 = 60;

type StepResult<T = ()> = Result<T, Box<dyn Error + Send + Sync>>;

/// One holder of a tenant's name.
struct Customer {
    name: &'static str,
    /// The text in all that it stores.
    mark: String,
    is_deleted: bool,
    /// The paths of its objects, each with the edge that stores it.
    objects: Vec<(&'static str, String)>,
}

struct Drill {
    world: World,
    mesh: Deployment,
    clients: Host,
    customers: Vec<Customer>,
    violations: Vec<Violation>,
}

/// Plays one seed, and returns the violations.
pub(super) fn play(seed: u64, mutant: Option<Mutant>) -> Vec<Violation> {
    super::play_drill(seed, mutant, perform)
}

async fn perform(world: World) -> StepResult<Vec<Violation>> {
    let centrals = vec!["eu"];
    let edges = vec!["eu", "us"];
    let models = vec!["eu", "us"];
    let layout = MeshLayout { centrals, edges, models, ..MeshLayout::default() };
    let mesh = Deployment::new(&world, &layout).await?;
    let mut random = world.random("deletions");
    let clients = world.machine("clients").start();
    let mut drill = Drill { world, mesh, clients, customers: Vec::new(), violations: Vec::new() };
    drill.add("steady").await?;
    drill.store().await?;
    drill.apply_wrong_files().await?;
    for is_restored in [false, true, false] {
        if is_restored {
            drill.lose_and_add_again().await?;
        }
        if !drill.present().any(|customer| customer.name == "acme") {
            drill.add("acme").await?;
            drill.store().await?;
        }
        let [first, second] = EDGES;
        let away = if random.below(2) == 0 { first } else { second };
        drill.delete_without(away, random.below(2) == 0, random.below(2) == 0).await?;
        drill.check().await?;
    }
    drill.opt_out().await?;
    Ok(drill.violations)
}

impl Drill {
    fn present(&self) -> impl Iterator<Item = &Customer> {
        self.customers.iter().filter(|customer| !customer.is_deleted)
    }

    fn machine(&self, name: &str) -> StepResult<Machine> {
        Ok(self.mesh.machine(name).ok_or("no such machine")?.clone())
    }

    fn client(&self, customer: &Customer) -> SimClient {
        SimClient::new(self.clients.clone(), &secret(customer))
    }

    async fn add(&mut self, name: &'static str) -> StepResult {
        let mark = format!("plans-{}-of-{name}", self.customers.len());
        self.customers.push(Customer { name, mark, is_deleted: false, objects: Vec::new() });
        self.apply().await
    }

    /// Deletes `acme` while one edge is away.
    async fn delete_without(&mut self, edge: &str, loses_power: bool, is_replaced: bool) -> StepResult {
        if loses_power {
            self.machine(edge)?.power_off(PowerLoss::Torn);
            // Stored responses are not synced.
            for customer in self.customers.iter_mut().filter(|customer| customer.name != "acme") {
                customer.objects.retain(|(at, path)| *at != edge || !path.contains("responses"));
            }
        } else {
            self.world.partition(&[self.machine(edge)?], &[self.machine(CENTRAL)?], CutMode::Drop);
        }
        self.customers.iter_mut().for_each(|customer| customer.is_deleted |= customer.name == "acme");
        self.apply().await?;
        if is_replaced {
            self.add("acme").await?;
        }
        self.erase("acme").await?;
        self.world.sleep(2 * SECOND).await;
        self.world.heal();
        if loses_power {
            self.mesh.start(edge);
        }
        if is_replaced { self.store().await } else { self.wait_for_edges().await }
    }

    async fn erase(&self, name: &str) -> StepResult {
        let path = format!("/v1/retained/{name}");
        Ok(self.mesh.operator().ask::<Value>(CENTRAL, Method::DELETE, &path, &()).await.map(drop)?)
    }

    /// Runs for a while, and through a restart, without the tenants, without their apps, and with stricter settings.
    async fn apply_wrong_files(&mut self) -> StepResult {
        let places = self.places_of("-of-steady").await?;
        for wrong in [
            json!({"tenants": [], "apps": [], "keys": []}),
            json!({"apps": [], "keys": []}),
            json!({"tenants": [{"name": "steady", "store_responses": false, "residency": ["eu"]}]}),
        ] {
            self.apply_with(&wrong).await?;
            self.wait_for_edges().await?;
            self.machine("edge-us")?.crash();
            self.mesh.start("edge-us");
            self.world.sleep(15 * SECOND).await;
            self.apply().await?;
            self.wait_for_edges().await?;
            self.check().await?;
        }
        let left = self.places_of("-of-steady").await?;
        if left == places { Ok(()) } else { Err(format!("wrong files left text only in {left:?}").into()) }
    }

    /// Erases what a present tenant's settings exclude, and nothing else.
    async fn opt_out(&self) -> StepResult {
        let tenants: Vec<_> =
            self.present().map(|one| json!({"name": one.name, "store_responses": false})).collect();
        self.apply_with(&json!({"tenants": tenants})).await?;
        self.erase("steady").await?;
        self.world.sleep(75 * SECOND).await;
        let [erased, kept] = [self.places_of("-of-steady").await?, self.places_of("-of-late").await?];
        let has = |places: &[String], dir: &str| places.iter().any(|place| place.ends_with(dir));
        let found = ["files", "responses", "content"].map(|dir| [has(&erased, dir), has(&kept, dir)]);
        if found == [[true, true], [false, true], [false, true]] {
            return Ok(());
        }
        Err(format!("the erased tenant's text is in {erased:?}, and another's in {kept:?}").into())
    }

    /// Restores a backup from before a tenant's creation, restarts an edge, and applies the files again.
    async fn lose_and_add_again(&mut self) -> StepResult {
        let backup = self.mesh.operator().backup(CENTRAL).await?;
        self.add("late").await?;
        self.store().await?;
        let central = self.machine(CENTRAL)?;
        central.power_off(PowerLoss::Torn);
        central
            .run("restore", restore_from(central.start(), backup))
            .await
            .map_err(|_ended| "the restore was interrupted")??;
        self.mesh.start(CENTRAL);
        self.wait_for_edges().await?;
        self.machine("edge-us")?.crash();
        self.mesh.start("edge-us");
        self.world.sleep(6 * SECOND).await;
        self.apply().await?;
        self.wait_for_edges().await?;
        self.check().await
    }

    async fn apply(&self) -> StepResult {
        self.apply_with(&Value::Null).await
    }

    /// Makes the configuration that of the present customers, except for the lists in `replaced`. The limit of the model
    /// `slow` keeps batches running.
    async fn apply_with(&self, replaced: &Value) -> StepResult {
        let each = |object: fn(&Customer) -> Value| self.present().map(object).collect::<Value>();
        let replicas = ["eu", "us"]
            .map(|at| json!({"name": at, "region": at, "url": format!("http://model-{at}:{MODELS}")}));
        let mut text = json!({
            "tenants": each(|one| json!({"name": one.name, "content_log": {"regions": ["eu", "us"]}})),
            "apps": each(|one| json!({"tenant": one.name, "name": "app"})),
            "keys": each(|one| json!({"name": one.name, "tenant": one.name, "app": "app", "secret": secret(one)})),
            "models": [
                {"name": "chat", "output_cap": 8, "replicas": replicas},
                {"name": "slow", "output_cap": 8, "replicas": replicas, "limits": {"requests_per_min": 1}},
            ],
        });
        if let Some(lists) = text.as_object_mut() {
            lists.extend(replaced.as_object().cloned().unwrap_or_default());
        }
        let files = vec![SourceFile { name: "tenants.yaml".to_owned(), text: text.to_string() }];
        let request = ApplyRequest {
            files,
            prune: true,
            note: String::new(),
            base: None,
            secrets: ResolvedSecrets::default(),
        };
        // Only this call waits for a leader.
        self.mesh.apply(CENTRAL, &text.to_string()).await?;
        Ok(self.mesh.operator().apply_files(CENTRAL, &request).await.map(drop)?)
    }

    async fn wait_for_edges(&self) -> StepResult {
        for _second in 0..DEADLINE_S {
            self.world.sleep(SECOND).await;
            let Ok(status) = self.mesh.operator().status(CENTRAL).await else { continue };
            let current = status
                .edges
                .iter()
                .filter(|edge| edge.attached_to.is_some() && edge.epoch == Some(status.epoch));
            if current.count() == EDGES.len() && status.awaited_edges.is_empty() {
                return Ok(());
            }
        }
        Err("the edges do not get the configuration".into())
    }

    /// Lets the newest customer leave a file, a running batch, a response and a failure at each edge.
    async fn store(&mut self) -> StepResult {
        self.wait_for_edges().await?;
        let mut customer = self.customers.pop().ok_or("no customer")?;
        let client = self.client(&customer);
        let mark = &customer.mark;
        let body = json!({"model": "slow", "input": mark});
        let line = |id| {
            json!({"custom_id": format!("{mark}-{id}"), "method": "POST", "url": "/v1/responses", "body": body}).to_string()
        };
        let part = "--b\r\nContent-Disposition: form-data; name=";
        let lines = [1, 2, 3].map(line).join("\n");
        let form = format!(
            "{part}\"purpose\"\r\n\r\nbatch\r\n{part}\"file\"; filename=\"f\"\r\n\r\n{lines}\r\n--b--\r\n"
        );
        for edge in EDGES {
            let upload = Request::post("/v1/files").header(CONTENT_TYPE, "multipart/form-data; boundary=b");
            let file = id_of(&client.send(edge, CALLS, upload, form.clone().into()).await?)?;
            let batch =
                json!({"input_file_id": file, "endpoint": "/v1/responses", "completion_window": "24h"});
            for (path, body) in
                [("/v1/batches", batch), ("/v1/responses", json!({"model": "chat", "input": mark}))]
            {
                let id = id_of(&client.post(edge, CALLS, path, body.to_string()).await?)?;
                customer.objects.push((edge, format!("{path}/{id}")));
            }
            customer.objects.push((edge, format!("/v1/files/{file}/content")));
            client.chat(edge, mark, false).await?;
        }
        self.world.sleep(SECOND).await;
        let places = self.places_of(mark).await?;
        self.customers.push(customer);
        let is_everywhere = places.len() == EDGES.len() * DIRECTORIES.len();
        if is_everywhere { Ok(()) } else { Err(format!("a tenant's text is only in {places:?}").into()) }
    }

    async fn check(&mut self) -> StepResult {
        let mut found = Vec::new();
        for owner in &self.customers {
            for reader in self.customers.iter().filter(|one| !one.is_deleted && one.name == owner.name) {
                let (invariant, expected) =
                    if reader.mark == owner.mark { ("retained", 200) } else { ("isolated", 404) };
                for (edge, path) in &owner.objects {
                    let status = self
                        .client(reader)
                        .send(edge, CALLS, Request::get(path), Bytes::new())
                        .await?
                        .status();
                    found.extend(
                        (status != expected)
                            .then(|| (invariant, format!("{path} of {}: {status}", owner.mark))),
                    );
                }
            }
        }
        let deadline = self.world.now() + DEADLINE_S * SECOND;
        for Customer { mark, .. } in self.customers.iter().filter(|customer| customer.is_deleted) {
            while !self.places_of(mark).await?.is_empty() && self.world.now() < deadline {
                self.world.sleep(SECOND).await;
            }
            found.extend(
                self.places_of(mark).await?.iter().map(|place| ("erased", format!("{mark} is in {place}"))),
            );
        }
        let at_ms = Some(self.world.now().as_nanos() / 1_000_000);
        self.violations.extend(found.into_iter().map(|(invariant, what)| Violation {
            invariant,
            at_ms,
            what,
        }));
        Ok(())
    }

    /// The directories of the edges that have a file with this text.
    async fn places_of(&self, text: &str) -> StepResult<Vec<String>> {
        let mut places = Vec::new();
        for edge in EDGES {
            let disk = self.machine(edge)?.disk();
            for dir in DIRECTORIES {
                for name in disk.list(Path::new(dir)).await.unwrap_or_default() {
                    let file = disk.read(&Path::new(dir).join(name)).await.unwrap_or_default();
                    places.extend(
                        String::from_utf8_lossy(&file).contains(text).then(|| format!("{edge}:{dir}")),
                    );
                }
            }
        }
        places.dedup();
        Ok(places)
    }
}

fn secret(customer: &Customer) -> String {
    format!("sk-{:-<48}", customer.mark)
}

fn id_of(response: &Response<Bytes>) -> StepResult<String> {
    let body: Value = serde_json::from_slice(response.body())?;
    Ok(body
        .get("id")
        .and_then(Value::as_str)
        .ok_or_else(|| format!("nothing was stored: {body}"))?
        .to_owned())
}

async fn restore_from(host: Host, backup: Bytes) -> StepResult {
    let path = Path::new("/data/backup");
    runtime::write_atomic(host.disk().as_ref(), path, backup).await?;
    let backup = verify(&host, path, &mut |_done, _size| {}).await?;
    let node = backup.member(&CENTRAL.parse()?).ok_or("the backup lacks the node")?.clone();
    let target = RestoreTarget::new("/data".into(), NodeId(1), node);
    Ok(Box::pin(restore(&host, backup, &target, &mut |_done, _size| {})).await.map(drop)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_deleted_tenants_lose_their_content() {
        assert_eq!(play(1, None), []);
    }

    #[test]
    #[ignore = "long; `.ci/full slow` runs it"]
    fn deletions_hold_their_invariants_for_many_seeds() {
        for seed in 2..12 {
            assert_eq!(play(seed, None), [], "seed {seed}");
        }
    }
}

//! A property test: random changes by the files, the operator and tenants' admins, with deletions and restarts.
//!
//! The gateway always starts, a secret that left the files is refused, no marked text reaches a forbidden server or
//! another tenant, and none is on disk after `tenants erase`. `PROPTEST_RNG_SEED` selects the sequences, and a
//! failure prints the steps.

use std::collections::BTreeSet;

use super::*;

const TENANTS: [&str; 2] = ["acme", "globex"];
/// The header for which a rule keeps a request in house.
const CONFIDENTIAL: &str = "x-data-class: confidential\r\n";
/// The parts of the file that come and go.
const OPTIONS: [&str; 4] = ["spare model", "last resort", "tenants' lists", "cache"];

#[test]
fn policies_hold_through_a_random_sequence_of_changes() {
    play(0, 60);
}

#[test]
#[ignore = "starts the gateway about fifty times"]
fn policies_hold_through_many_random_sequences() {
    (1..=3).for_each(|case| play(case, 150));
}

fn play(case: u64, steps: usize) {
    let seed: u64 = std::env::var("PROPTEST_RNG_SEED").map_or(1, |seed| seed.parse().unwrap());
    let mut world = World::start(seed.wrapping_mul(1_000).wrapping_add(case));
    for _step in 0..steps {
        world.step();
    }
    world.check_isolation();
    assert!(
        world.site.prompts.try_iter().any(|prompt| prompt.contains("secret-of")),
        "nothing was served in house"
    );
    world.customers.iter_mut().for_each(|customer| customer.is_in_file = false);
    assert!(file_with(&world.site.path("data"), "-of-customer-").is_some(), "nothing was stored");
    world.end_conflicts();
    assert!(world.customers.iter().all(|customer| customer.is_deleted));
    world.check_isolation();
    world.check_erasure();
}

/// One holder of a tenant's name, from its creation to its deletion.
#[derive(Default)]
struct Customer {
    name: &'static str,
    is_in_file: bool,
    is_deleted: bool,
    /// The secret of its key in the file.
    key: String,
    minted: Vec<String>,
    /// Its admin's token, once the tenant exists.
    token: Option<String>,
    /// The paths of the objects that it has stored.
    stored: Vec<String>,
}

struct World {
    gateway: Running,
    /// The gateway's directory, and the in-house server.
    site: Site,
    vendor: Site,
    random: u64,
    customers: Vec<Customer>,
    options: BTreeSet<&'static str>,
    /// Secrets that the file has replaced.
    replaced: Vec<String>,
    steps: Vec<String>,
}

impl World {
    fn start(random: u64) -> Self {
        let site = Site::new();
        site.write("config.yaml", "tenants: [{name: ops}]");
        let mut world = Self {
            gateway: site.serve(""),
            site,
            vendor: Site::new(),
            random,
            customers: Vec::new(),
            options: [OPTIONS[0]].into(),
            replaced: Vec::new(),
            steps: vec![format!("sequence {random}")],
        };
        TENANTS.into_iter().for_each(|name| world.add_customer(name));
        world.load(None);
        world
    }

    /// A number below `bound`, from Knuth's linear congruential generator.
    fn draw(&mut self, bound: usize) -> usize {
        self.random =
            self.random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        usize::try_from(self.random >> 33).unwrap() % bound
    }

    fn new_secret(&mut self) -> String {
        format!("sk-sequence-{:012}", self.draw(1 << 31))
    }

    fn add_customer(&mut self, name: &'static str) {
        let key = self.new_secret();
        self.customers.push(Customer { name, is_in_file: true, key, ..Customer::default() });
    }

    fn step(&mut self) {
        let name = TENANTS[self.draw(TENANTS.len())];
        let at = self.customers.iter().rposition(|customer| customer.name == name).unwrap();
        match self.draw(16) {
            _any if self.customers[at].is_deleted => {
                self.add_customer(name);
                self.load(None);
                self.check_isolation();
            }
            0..=6 => self.send_marked_text(at),
            7..=9 => self.change_as_tenant(at),
            10 => self.change_as_operator(name),
            11 => self.end_conflicts(),
            _other => self.change_file(at),
        }
    }

    fn change_file(&mut self, at: usize) {
        match self.draw(4) {
            0 => self.customers[at].is_in_file ^= true,
            1 => {
                let secret = self.new_secret();
                self.replaced.push(std::mem::replace(&mut self.customers[at].key, secret));
            }
            _other => self.options = &self.options.clone() ^ &[OPTIONS[self.draw(OPTIONS.len())]].into(),
        }
        let signal = [None, None, Some("TERM"), Some("KILL")][self.draw(4)];
        self.load(signal);
    }

    fn file(&self, probe: &str) -> Value {
        let [has_spare, has_last_resort, has_lists, has_cache] =
            OPTIONS.map(|one| self.options.contains(one));
        let mut tenants = vec![json!({"name": "ops"})];
        let mut apps = vec![json!({"tenant": "ops", "name": "a"})];
        let mut keys = vec![json!({"name": "probe", "tenant": "ops", "app": "a", "secret": probe})];
        for Customer { name, key, .. } in self.customers.iter().filter(|customer| customer.is_in_file) {
            let mut tenant = json!({"name": name, "content_log": {"regions": ["local"]}});
            if has_lists {
                tenant["models"] = json!(["chat"]);
            }
            tenants.push(tenant);
            apps.push(json!({"tenant": name, "name": "a", "limits": {"concurrency": 50}}));
            keys.push(json!({"name": name, "tenant": name, "app": "a", "secret": key}));
        }
        let model = |name, provider| json!({"name": name, "provider": provider, "output_cap": 64, "price": {"input": 1, "output": 2}});
        let mut models = vec![model("house", "house"), model("vendor", "vendor"), model("backup", "vendor")];
        models.extend(has_spare.then(|| model("spare", "vendor")));
        let rule =
            json!({"name": "keep", "when": r#""x-data-class" in request.headers"#, "targets": ["house"]});
        let mut route = json!({"name": "chat", "targets": ["vendor"], "rules": [rule]});
        if has_last_resort {
            route["last_resort"] = json!("backup");
        }
        if has_cache {
            route["cache"] = json!({"ttl_s": 600});
        }
        let providers = [("house", &self.site), ("vendor", &self.vendor)]
            .map(|(name, site)| json!({"name": name, "base_url": site.provider}));
        json!({"tenants": tenants, "apps": apps, "keys": keys, "providers": providers, "models": models, "routes": [route]})
    }

    /// Writes the file, and reloads it or restarts after `signal`.
    fn load(&mut self, signal: Option<&str>) {
        let probe = self.new_secret();
        let file = self.file(&probe);
        self.steps.push(format!("load after {signal:?}: {:?} {}", self.options, file["keys"]));
        self.site.write("config.yaml", &file.to_string());
        self.gateway.signal(signal.unwrap_or("HUP"));
        if signal.is_some() {
            self.gateway.process.wait().unwrap();
            self.gateway = self.site.serve("");
        }
        // A new secret takes effect in a conflict too, so it shows when the edge has this version of the file.
        let status = |key: &str| http(&self.gateway.url, "GET /v1/models", key, "").0;
        until(|| status(&probe) == 200);
        let dropped = self.customers.iter().filter(|customer| !customer.is_in_file);
        for ended in dropped.flat_map(|one| one.minted.iter().chain([&one.key])).chain(&self.replaced) {
            assert!(matches!(status(ended), 401 | 403), "{ended} still works");
        }
        let tenants = self.site.json("config show tenants --json --mesh data");
        for (at, customer) in self.customers.iter_mut().enumerate().filter(|(_at, one)| !one.is_deleted) {
            let exists =
                tenants["tenants"].as_array().unwrap().iter().any(|one| one["name"] == customer.name);
            customer.is_deleted = !exists && !customer.is_in_file;
            if exists && customer.token.is_none() {
                let create = format!(
                    "auth tokens create t{at} --role admin --tenant {} --json --mesh data",
                    customer.name
                );
                customer.token = self.site.json(&create)["secret"].as_str().map(str::to_owned);
            }
        }
    }

    fn run_as_admin(&self, token: &str, line: &str) -> Output {
        let admin = self.site.info()["admin"][0].as_str().unwrap().to_owned();
        let line = format!("{line} --json --admin {admin} --ca data/pki/ca.pem");
        let output = self.site.command(&line).env("PORTOLAN_TOKEN", token).output().unwrap();
        assert_ne!(output.status.code(), Some(2), "{output:?}");
        output
    }

    fn change_as_tenant(&mut self, at: usize) {
        let name = self.customers[at].name;
        let number = self.steps.len();
        let Some(token) = self.customers[at].token.clone() else { return };
        let budget =
            json!({"name": format!("b{number}"), "key": name, "unit": "usd", "window": "day", "limit": 9});
        self.site.write("tenant.yaml", &json!({"budgets": [budget]}).to_string());
        let changes = [
            (format!("keys create k{number} --tenant {name} --app a"), true),
            (format!("keys create k{number} --tenant {name} --app a --model spare"), true),
            (format!("keys create {} --tenant {name} --app a", TENANTS[number % TENANTS.len()]), true),
            ("config apply -f tenant.yaml".to_owned(), true),
            (format!("config edit app {name}/a limits.concurrency=20"), true),
            (format!("config edit app {name}/a limits.concurrency=99"), false),
            (format!("config edit app {name}/a owner=api"), false),
            (format!("config delete key {name} --yes"), false),
        ];
        let (line, is_allowed) = &changes[self.draw(changes.len())];
        let output = self.run_as_admin(&token, line);
        self.steps.push(format!("customer {at}: {line}: {}", output.status));
        assert!(!output.status.success() || (*is_allowed && self.customers[at].is_in_file), "{output:?}");
        let response: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
        self.customers[at].minted.extend(response["secret"].as_str().map(str::to_owned));
    }

    fn change_as_operator(&mut self, tenant: &str) {
        let name = format!("o{}", self.steps.len());
        let files = [
            json!({"routes": [{"name": name, "owner": "api", "targets": ["spare"]}]}),
            json!({"routes": [{"name": name, "owner": "api", "targets": ["house"], "tenants": [tenant]}]}),
            json!({"budgets": [{"name": name, "owner": "api", "tenant": tenant, "unit": "usd", "window": "day", "limit": 9}]}),
        ];
        let file = files[self.draw(files.len())].to_string();
        self.site.write("operator.yaml", &file);
        self.steps.push(format!(
            "operator: {file}: {}",
            self.site.run("config apply -f operator.yaml --mesh data").status
        ));
    }

    /// Deletes every object of the API, after which the file must apply.
    fn end_conflicts(&mut self) {
        self.steps.push("operator: delete the API's objects".to_owned());
        let all = self.site.json("config show --json --mesh data");
        for kind in ["budgets", "keys", "routes"] {
            let own = all[kind].as_array().into_iter().flatten().filter(|object| object["owner"] == "api");
            let names: Vec<_> = own.filter_map(|object| object["name"].as_str()).collect();
            if !names.is_empty() {
                self.site.json(&format!("config delete {kind} {} --yes --json --mesh data", names.join(" ")));
            }
        }
        self.load(None);
        until(|| self.site.info()["reload_error"].is_null());
        for customer in self.customers.iter().filter(|customer| customer.is_in_file) {
            assert_eq!(http(&self.gateway.url, "GET /v1/models", &customer.key, "").0, 200);
        }
    }

    fn send_marked_text(&mut self, at: usize) {
        let (class, header) =
            [("secret", CONFIDENTIAL), ("secret", CONFIDENTIAL), ("text", "")][self.draw(3)];
        let start = if self.draw(6) == 0 { "fail" } else { "read" };
        let text = format!("{start} this {class}{}", mark(at));
        let way = self.draw(4);
        let chat = json!({"model": "chat", "max_tokens": 9, "messages": [{"role": "user", "content": text}]});
        let post = |path: &str, media_type: &str, body: String| {
            let headers = format!("{header}content-type: {media_type}\r\n");
            let response = exchange(
                &self.gateway.url,
                &format!("POST {path}"),
                &self.customers[at].key,
                &headers,
                &body,
            );
            let body: Value =
                serde_json::from_str(response.split_once("\r\n\r\n").unwrap().1).unwrap_or_default();
            body["id"].as_str().map(str::to_owned)
        };
        let post_json = |path, body: Value| post(path, "application/json", body.to_string());
        let stored = match way {
            0 => post_json("/v1/chat/completions", chat).and(None),
            1 => post_json("/v1/messages", chat).and(None),
            2 => post_json("/v1/responses", json!({"model": "chat", "input": text}))
                .map(|id| format!("/v1/responses/{id}/input_items")),
            _batch => {
                let line =
                    json!({"custom_id": "1", "method": "POST", "url": "/v1/chat/completions", "body": chat});
                let part = "--b\r\ncontent-disposition: form-data; name=";
                let form = format!(
                    "{part}\"purpose\"\r\n\r\nbatch\r\n{part}\"file\"; filename=\"a.jsonl\"\r\n\r\n{line}\r\n--b--\r\n"
                );
                post("/v1/files", "multipart/form-data; boundary=b", form).map(|id| {
                    post_json(
                        "/v1/batches",
                        json!({"input_file_id": id, "endpoint": line["url"], "completion_window": "24h"}),
                    );
                    format!("/v1/files/{id}/content")
                })
            }
        };
        self.steps.push(format!("customer {at} sends {text:?} in way {way}, and stores {stored:?}"));
        self.customers[at].stored.extend(stored);
        self.check_vendor();
    }

    fn check_vendor(&self) {
        let leaked = self.vendor.prompts.try_iter().find(|prompt| prompt.contains("secret-of"));
        assert_eq!(leaked, None, "the vendor got confidential text");
    }

    /// Every customer, also a deleted one, tries to read what the others have stored and logged.
    fn check_isolation(&self) {
        self.check_vendor();
        for (at, reader) in self.customers.iter().enumerate() {
            let paths = self.customers.iter().flat_map(|customer| &customer.stored);
            let mut seen: String = paths
                .map(|path| exchange(&self.gateway.url, &format!("GET {path}"), &reader.key, "", ""))
                .collect();
            if let Some(token) = &reader.token {
                let log = self.run_as_admin(token, &format!("requests content show {}", reader.name));
                seen.push_str(&String::from_utf8_lossy(&log.stdout));
            }
            let forbidden = (0..self.customers.len()).filter(|other| *other != at || !reader.is_in_file);
            assert_eq!(forbidden.map(mark).find(|mark| seen.contains(mark)), None, "read by customer {at}");
        }
    }

    fn check_erasure(&mut self) {
        let data = self.site.path("data");
        assert!(file_with(&data, "-of-customer-").is_some(), "nothing was kept");
        for name in TENANTS {
            let erased = self.site.run(&format!("tenants erase {name} --json --mesh data"));
            // A sequence need not use every name.
            assert!(erased.status.success() || stderr(&erased).contains("has or had"), "{erased:?}");
        }
        assert!(!self.site.run("tenants erase misspelt --json --mesh data").status.success());
        until(|| {
            let found = file_with(&data, "-of-customer-");
            self.steps.push(format!("marked text in {found:?}"));
            self.steps.dedup();
            found.is_none()
        });
    }
}

impl Drop for World {
    #[expect(clippy::print_stderr, reason = "the test harness shows it for a failed test")]
    fn drop(&mut self) {
        eprintln!("{}", self.steps.join("\n"));
    }
}

/// The end of every text that a customer sends.
fn mark(customer: usize) -> String {
    format!("-of-customer-{customer}.")
}

fn file_with(path: &Path, text: &str) -> Option<PathBuf> {
    match fs::read_dir(path) {
        Ok(entries) => entries.flatten().find_map(|entry| file_with(&entry.path(), text)),
        Err(_not_a_directory) => {
            String::from_utf8_lossy(&fs::read(path).ok()?).contains(text).then(|| path.to_owned())
        }
    }
}

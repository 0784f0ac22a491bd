//! `portolan serve` without arguments, across restarts, and `portolan reload`.

use super::*;

#[test]
fn a_restart_keeps_edits_and_the_consoles_port_and_follows_the_environment() {
    let site = Site::new();
    let moved = Site::new();
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    assert!(!site.run(&format!("serve --listen {}", taken.local_addr().unwrap())).status.success());
    let (gateway, first) = start(&site, &site.provider);
    let key = word_after(&first, "Key: ");
    let body = r#"{"model": "gpt-5-mini", "messages": [{"role": "user", "content": "hi"}]}"#;
    let ask = |gateway: &Running| http(&gateway.url, "POST /v1/chat/completions", key, body).0;
    assert_eq!(ask(&gateway), 200, "{first}");
    site.json("budgets edit monthly --limit 77 --json");
    assert_eq!(
        site.json("tenants create Équipe --budget 5 --key ann@example.com --json")["key"]["tenant"],
        "equipe"
    );
    site.json("keys delete ann@example.com --json");
    site.json("tenants delete Équipe --json");
    drop(gateway);

    site.write("portolan.yaml", "tenants: [{name: filed}]");
    let (gateway, second) = start(&site, &moved.provider);
    assert!(!second.contains(key) && ask(&gateway) == 200 && moved.prompts.try_recv().is_ok(), "{second}");
    let [before, after] =
        [&first, &second].map(|text| word_after(text, "Console: ").split('#').next().unwrap());
    // The gateway of another test may have taken the default port meanwhile.
    assert!(before == after || before.ends_with(":7600/"), "{before} became {after}");
    assert_eq!(site.json("budgets show monthly --json")["limit"], "77");
    assert_eq!(site.json("keys list --json").as_array().unwrap().len(), 1);
    site.json("providers delete openai --json");
    drop(gateway);
    assert!(start(&site, &site.provider).1.contains("Providers: none"));
}

#[test]
fn an_optional_file_replaces_the_setup_unless_it_is_absent() {
    let site = Site::new();
    let serve = |data: &str| {
        let mut command = site.command("serve --optional-file linked.yaml --listen 127.0.0.1:0");
        command.env("PORTOLAN_DATA", data);
        command
    };
    assert!(spawn(&mut serve("plain")).1.contains("Key: "));

    std::os::unix::fs::symlink("config.yaml", site.path("linked.yaml")).unwrap();
    assert!(stderr(&serve("data").output().unwrap()).contains("linked.yaml"));

    site.configure(&[("filed", KEY)]);
    let _gateway = spawn(&mut serve("data"));
    assert_eq!(site.key_names(), ["filed"]);
}

#[test]
fn a_token_finds_the_local_gateway_and_never_falls_back_to_its_certificate() {
    let site = Site::new();
    let _gateway = start(&site, &site.provider);
    let created = site.json("auth tokens create job --role viewer --json");
    let token = created["secret"].as_str().unwrap();
    let run = |token: &str, line: &str| site.command(line).env("PORTOLAN_TOKEN", token).output().unwrap();
    assert!(run(token, "keys list").status.success());
    assert!(!run(token, "keys create other").status.success());
    assert!(stderr(&run("", "keys create other")).contains("PORTOLAN_TOKEN is empty"));
}

#[test]
fn a_reload_reports_its_result_and_neither_it_nor_a_rollback_ends_a_pause() {
    let site = Site::new();
    site.configure(&[("first", KEY)]);
    let gateway = site.serve("");
    site.json("keys pause first --json --mesh data");
    site.configure(&[("first", KEY), ("second", SECOND_KEY)]);
    let reloaded = site.json("reload --json --mesh data");
    assert!(reloaded["text"].as_str().unwrap().contains("+ key second"), "{reloaded}");
    until(|| chat(&gateway.url, SECOND_KEY, "hi").0 == 200);
    assert!(stderr(&site.run("config rollback 1 --mesh data")).contains("`paused` of key first"));
    assert_eq!(chat(&gateway.url, KEY, "hi").0, 401);
    site.json("keys resume first --json --mesh data");
    until(|| chat(&gateway.url, KEY, "hi").0 == 200);

    site.write("config.yaml", "tenants: [{name: t, wieght: 1}]");
    let refused = site.run("reload --mesh data");
    assert!(refused.status.code() == Some(3) && stderr(&refused).contains("config.yaml:1:"), "{refused:?}");
}

#[test]
fn a_second_start_names_the_flag_or_the_variable_that_it_lacks() {
    let site = Site::new();
    let (gateway, _printed) = start(&site, &site.provider);
    assert!(stderr(&site.run("serve --listen 127.0.0.1:0")).contains("add --setup"));
    drop(gateway);

    let mut command = site.command("serve --listen 127.0.0.1:0");
    command.env("OPENAI_API_KEY", "another-key").stderr(fs::File::create(site.path("log")).unwrap());
    let _gateway = spawn(&mut command);
    until(|| fs::read_to_string(site.path("log")).unwrap().contains("OPENAI_BASE_URL or"));
}

#[test]
fn a_gateway_is_never_its_own_provider_but_can_be_anothers() {
    let site = Site::new();
    let (gateway, printed) = start(&site, &site.provider);
    let key = word_after(&printed, "Key: ");
    let url = gateway.url.clone();
    drop(gateway);
    let (gateway, _printed) = start_with_key(&site, &url, key);
    assert_eq!(send(&gateway, key, "gpt-5-mini").0, 200);

    let outer = Site::new();
    let (front, printed) = start_with_key(&outer, &gateway.url, key);
    let front_key = word_after(&printed, "Key: ");
    assert_eq!(send(&front, front_key, "gpt-5-mini").0, 200);
    site.write("key", front_key);
    site.json(&format!("providers edit openai --base-url {} --key-file key --json", front.url));
    let (status, body) = send(&front, front_key, "gpt-5-mini");
    assert!(status == 400 && body.contains("has come back"), "{status} {body}");
}

/// Returns the status and the whole response.
pub(super) fn send(gateway: &Running, key: &str, model: &str) -> (u16, String) {
    let body = format!(r#"{{"model": "{model}", "messages": [{{"role": "user", "content": "hi"}}]}}"#);
    let response =
        exchange(&gateway.url, "POST /v1/chat/completions", key, "content-type: application/json\r\n", &body);
    (response[9..12].parse().unwrap(), response)
}

/// Starts a gateway with an OpenAI key for the imitation at `provider`, and returns its output.
pub(super) fn start(site: &Site, provider: &str) -> (Running, String) {
    start_with_key(site, provider, "a-provider-key")
}

fn start_with_key(site: &Site, provider: &str, key: &str) -> (Running, String) {
    let mut command = site.command("serve --listen 127.0.0.1:0");
    command.env("OPENAI_API_KEY", key).env("OPENAI_BASE_URL", format!("{provider}/v1"));
    spawn(&mut command)
}

fn spawn(command: &mut Command) -> (Running, String) {
    let mut running =
        Running { process: command.stdout(Stdio::piped()).spawn().unwrap(), url: String::new() };
    let mut reader = BufReader::new(running.process.stdout.take().unwrap());
    let mut printed = String::new();
    while !printed.contains("Console: ") {
        assert!(reader.read_line(&mut printed).unwrap() > 0, "{printed}");
    }
    running.url.push_str(word_after(&printed, "ready at ").trim_end_matches("/v1"));
    (running, printed)
}

pub(super) fn word_after<'a>(text: &'a str, label: &str) -> &'a str {
    text.split_once(label).unwrap().1.split(' ').next().unwrap()
}

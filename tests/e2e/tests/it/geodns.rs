//! Tests an edge as a name server with real processes: DNS answers follow load, failure, recovery and draining, even
//! without central.

use geo::testing::{country, database};
use runtime::Host;
use tests::mesh::{self, Mesh};
use tests::until::until;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use zone::testing::{ParsedDnsResponse, ZONE, query};

const EU: &str = "192.0.2.1";
const US: &str = "192.0.2.2";
const AP: &str = "192.0.2.3";

/// Of the edge in `us`.
const CONNECTIONS: usize = 8;

#[tokio::test]
#[ignore = "long; `.ci/full slow` runs it"]
async fn answers_follow_the_edges() {
    let mut mesh = Mesh::start(env!("CARGO_BIN_EXE_node"));
    mesh.reconfigure("us", |text| {
        format!("lame_duck_ms = 600000\n{text}\n[guard]\nconnections = {CONNECTIONS}\n")
    });
    let port = name_server(&mut mesh, ZONE).await;
    for edge in ["eu", "us", "ap"] {
        shows(&mesh, &format!("portolan_dns_edge_up{{edge=\"edge-{edge}\"}} 1")).await;
    }
    answers(port, "api.mesh.test", &[US, EU]).await;
    shows(&mesh, "portolan_geo_connections_total{country=\"unknown\"}").await;
    shows(&mesh, "portolan_geo_requests_total{country=\"unknown\"}").await;
    mesh.operate(&["regions", "evacuate", "us"]).unwrap();
    answers(port, "api.mesh.test", &[EU, AP]).await;
    mesh.operate(&["regions", "resume", "us"]).unwrap();
    answers(port, "api.mesh.test", &[US, EU]).await;

    mesh.facts.nodes.iter().filter(|node| node.role == "central").for_each(|node| mesh::kill(node.pid));

    let mut crowd = Vec::new();
    for _ in 0..CONNECTIONS {
        crowd.push(get(&mesh, "us", "/healthz HTTP/1.1").await);
    }
    shows(&mesh, "portolan_dns_edge_shed_ratio{edge=\"edge-us\"} 0.1").await;

    mesh::kill(mesh.edge("us").pid);
    answers(port, "api.mesh.test", &[EU, AP]).await;
    answers(port, "api.us.mesh.test", &[US]).await;

    mesh.restart("edge-us");
    answers(port, "api.mesh.test", &[US, EU]).await;

    mesh.terminate("edge-us");
    answers(port, "api.mesh.test", &[EU, AP]).await;
    assert!(mesh.ended("edge-us").is_none(), "it left the answers while it still served");
    mesh::kill(mesh.edge("us").pid);
}

#[tokio::test]
async fn an_edge_of_the_own_region_is_heard_and_one_in_the_wrong_region_is_not_told() {
    let mut mesh = Mesh::start(env!("CARGO_BIN_EXE_node"));
    let [pki, out] =
        ["pki", "credentials/edge-eu2"].map(|dir| format!("{}/mesh/{dir}", mesh.dir().display()));
    let issue = [
        "nodes", "pki", "issue", "--role", "edge", "--region", "eu", "--node", "edge-eu2", "--dir", &pki,
        "--out", &out,
    ];
    assert!(mesh.portolan(&issue).status.success());
    mesh.reconfigure("ap", |text| text.replace("edge-ap", "edge-eu2"));
    let zone = ZONE.replace("\"us\"", "\"ca\"").replace("\"edge-eu\"", "\"edge-eu2\"");
    let port = name_server(&mut mesh, &zone).await;
    shows(&mesh, "portolan_dns_edge_up{edge=\"edge-eu2\"} 1").await;
    answers(port, "api.mesh.test", &[EU]).await;
}

#[tokio::test]
async fn an_unlisted_edge_enters_the_answers_and_its_drain_shows_to_balancers_only() {
    let mut mesh = Mesh::start(env!("CARGO_BIN_EXE_node"));
    mesh.reconfigure("us", |text| format!("public_addresses = [\"192.0.2.9\"]\n{text}"));
    let port = name_server(&mut mesh, &ZONE.replace("edge-us", "replaced")).await;
    answers(port, "api.us.mesh.test", &["192.0.2.9"]).await;

    until("the drain", async || mesh.operate(&["regions", "drain", "us", "--force"]).ok()).await;
    answers(port, "api.mesh.test", &[EU, AP]).await;
    let is_ready = async |region, request| {
        let mut page = String::new();
        get(&mesh, region, request).await.read_to_string(&mut page).await.unwrap();
        page.contains(" 200 ")
    };
    until("a failing probe", async || (!is_ready("us", "/readyz HTTP/1.0").await).then_some(())).await;
    assert!(is_ready("us", "/readyz HTTP/1.0\r\nuser-agent: kube-probe/1.34").await);
    assert!(is_ready("us", "/readyz?exclude=drain HTTP/1.0").await);
    assert!(is_ready("eu", "/readyz HTTP/1.0").await);
    assert!(mesh.operate(&["status"]).unwrap().contains("us is drained"));
    let status: serde_json::Value = mesh.operate(&["status", "--json"]).unwrap().parse().unwrap();
    assert_eq!(status["drains"][0]["site"], "us");
}

#[tokio::test]
async fn a_managed_zone_waits_for_its_port_and_is_served_after_a_restart_without_other_nodes() {
    let mut mesh = Mesh::start(env!("CARGO_BIN_EXE_node"));
    for (region, address) in [("eu", "127.0.0.1"), ("us", "127.0.0.2")] {
        mesh.reconfigure(region, |text| {
            format!("managed_dns = true\npublic_addresses = [\"{address}\"]\n{text}")
        });
    }
    let host = Host::real();
    let taken = host.listen(([127, 0, 0, 1], 0).into()).await.unwrap();
    let silent = host.listen(([127, 0, 0, 1], 0).into()).await.unwrap();
    let [port, silent_port] = [&taken, &silent].map(|listener| listener.local_addr().unwrap().port());
    let enable = |domain: &str| {
        let line = format!(
            "dns enable {domain} --dns-port {port} --https-port {silent_port} --acme-directory http://127.0.0.1:{silent_port}/dir"
        );
        mesh.operate(&line.split(' ').collect::<Vec<_>>())
    };
    assert!(enable("*.test").unwrap_err().contains("must be a domain"));
    let printed = until("a name server", async || enable("Mesh.test.").ok()).await;
    assert!(printed.contains("NS    ns-127-0-0-2.mesh.test."), "{printed}");
    let status = || mesh.operate(&["dns", "status", "--json"]).unwrap();
    until("the report", async || status().contains("cannot serve DNS on 127.0.0.1").then_some(())).await;

    drop(taken);
    answers(port, "ns-127-0-0-2.mesh.test", &["127.0.0.2"]).await;
    // No edge has a certificate.
    answers(port, "api.mesh.test", &[]).await;
    mesh.operate(&["dns", "disable", "--yes"]).unwrap();
    until("a closed port", async || host.connect("127.0.0.1", port).await.err()).await;
    mesh::kill(mesh.edge("us").pid);
    let printed = enable("mesh.test").unwrap();
    assert!(!printed.contains("127-0-0-2"), "a name server of the earlier zone is gone: {printed}");
    mesh.restart("edge-us");
    answers(port, "ns-127-0-0-2.mesh.test", &["127.0.0.2"]).await;

    mesh.terminate("edge-eu");
    until("the stop", async || mesh.ended("edge-eu")).await;
    mesh.facts.nodes.iter().filter(|node| node.role == "central").for_each(|node| mesh::kill(node.pid));
    mesh::kill(mesh.edge("us").pid);
    mesh.restart("edge-eu");
    answers(port, "ns-127-0-0-2.mesh.test", &["127.0.0.2"]).await;
}

/// Makes the edge in `eu` one, and gives its port.
async fn name_server(mesh: &mut Mesh, zone: &str) -> u16 {
    let file = mesh.dir().join("places.mmdb");
    let places = database(&[("12.0.0.0/8", country("US"))]);
    runtime::write_atomic(&**Host::real().disk(), &file, places.into()).await.unwrap();
    mesh.reconfigure("eu", |text| format!("{text}\n[geo]\ndatabases = [{file:?}]\n{zone}"));
    until("the name server's port", async || {
        let log = mesh::text_so_far(&mesh.edge("eu").log);
        let line = log.lines().find(|line| line.contains("answers DNS queries"))?;
        line.split_once("127.0.0.1:")?.1.split(|c: char| !c.is_ascii_digit()).next()?.parse().ok()
    })
    .await
}

/// Waits until a client in the United States is told these addresses.
async fn answers(port: u16, name: &str, addresses: &[&str]) {
    let query = query(name, 1, "12.0.0.0");
    until(&format!("{addresses:?} for {name}"), async || {
        let mut stream = Host::real().connect("127.0.0.1", port).await.ok()?;
        stream.write_u16(query.len().try_into().ok()?).await.ok()?;
        stream.write_all(&query).await.ok()?;
        let mut answer = vec![0; stream.read_u16().await.ok()?.into()];
        stream.read_exact(&mut answer).await.ok()?;
        (ParsedDnsResponse::read(&answer)?.addresses == addresses).then_some(())
    })
    .await;
}

/// Waits for a line among the name server's metrics.
async fn shows(mesh: &Mesh, line: &str) {
    until(line, async || {
        let mut page = String::new();
        get(mesh, "eu", "/metrics HTTP/1.0").await.read_to_string(&mut page).await.ok()?;
        page.contains(line).then_some(())
    })
    .await;
}

async fn get(mesh: &Mesh, region: &str, what: &str) -> runtime::ByteStream {
    let port = mesh.plain(region).rsplit(':').next().unwrap().parse().unwrap();
    let mut stream = Host::real().connect("127.0.0.1", port).await.unwrap();
    stream.write_all(format!("GET {what}\r\nhost: localhost\r\n\r\n").as_bytes()).await.unwrap();
    stream
}

//! Output of `up`: `mesh.json` for programs, and a summary with example commands for people.

use std::time::Duration;

use commands::admin::console::STARTUP_LINK_NOTE;
use commands::failure::{CliError, CliResult};
use commands::files::{self, ReadAccess};
use commands::out::{self, shell_quote};
use serde_json::{Value, json};

use super::children::ChildProcesses;
use super::files::GeneratedFiles;
use super::layout::LocalMeshLayout;
use super::upstream::DemoUpstream;
use super::wan;

pub(super) fn mesh_info(
    layout: &LocalMeshLayout,
    generated: &GeneratedFiles,
    children: &ChildProcesses,
    console: Option<&str>,
) -> CliResult {
    let admin: Vec<String> = layout.centrals.iter().map(|central| central.admin.to_string()).collect();
    let mesh_info = json!({
        "ca": generated.ca,
        "key": generated.key,
        "operator": generated.operator,
        "admin": admin,
        "console": console,
        "nodes": nodes(layout, children),
        "demo": layout.demos.iter().map(|demo| json!({
            "name": demo.name,
            "region": demo.region,
            "pid": children.pid(&demo.name),
            "url": format!("http://{}", demo.listen),
        })).collect::<Vec<_>>(),
    });
    let text = serde_json::to_string_pretty(&mesh_info).map_err(CliError::local)?;
    // The file contains the demo key and the sign-in link.
    files::write(&layout.path(files::MESH_INFO_FILE), &format!("{text}\n"), ReadAccess::Owner)
}

fn nodes(layout: &LocalMeshLayout, children: &ChildProcesses) -> Vec<Value> {
    let centrals = layout.centrals.iter().map(|node| {
        json!({
            "name": node.name,
            "role": "central",
            "console": format!("http://{}/", node.console),
            "region": node.region,
            "pid": children.pid(&node.name),
            "log": layout.log(&node.name),
            "config": layout.config(&node.name),
        })
    });
    let edges = layout.edges.iter().map(|node| {
        json!({
            "name": node.name,
            "role": "edge",
            "region": node.region,
            "pid": children.pid(&node.name),
            "url": format!("https://{}", node.secure),
            "plain": format!("http://{}", node.plain),
            "log": layout.log(&node.name),
            "config": layout.config(&node.name),
        })
    });
    centrals.chain(edges).collect()
}

pub(super) fn print_next_steps(
    layout: &LocalMeshLayout,
    generated: &GeneratedFiles,
    children: &ChildProcesses,
    upstream: Option<&DemoUpstream>,
    took: Duration,
) {
    let table = out::Table::of(&layout.edges)
        .column("edge", |edge| &edge.name)
        .column("HTTPS (1.1, 2, 3)", |edge| format!("https://{}", edge.secure))
        .column("HTTP", |edge| format!("http://{}", edge.plain))
        .column("local models", |edge| {
            let own = layout.demos.iter().any(|demo| demo.region == edge.region.as_str());
            if own { "demo-small, demo-embedding" } else { "none (forwards to other regions)" }
        })
        .build();
    out::line(format_args!(
        "A mesh of {} central nodes and {} regions is ready ({:.1} s).\n\n{}",
        layout.centrals.len(),
        layout.regions.len(),
        took.as_secs_f64(),
        table.text(2)
    ));
    if layout.uses_link_emulator() {
        out::line(format_args!(
            "Emulating the latency between {}.\n",
            wan::describe_locations(&layout.regions)
        ));
    }
    let plain = layout.edges.iter().map(|edge| edge.plain).next_back();
    let (Some(far), Some(near)) = (plain, layout.edges.first()) else { return };
    let ca = shell_quote(&generated.ca);
    let key = &generated.key;
    out::line("Send a request (the x-portolan-debug header shows which node served it, and how):\n");
    let body =
        "{\"model\": \"demo-small\", \"messages\": [{\"role\": \"user\", \"content\": \"Where are you?\"}]}";
    out::line(format_args!(
        "  curl -i http://{far}/v1/chat/completions -H 'authorization: Bearer {key}' \\\n    \
         -H 'content-type: application/json' -H 'x-portolan-debug: true' -d '{body}'\n"
    ));
    out::line(format_args!(
        "  curl -N --http2 --cacert {ca} https://{}/v1/chat/completions -H 'authorization: Bearer {key}' \\\n    \
         -H 'content-type: application/json' -d '{}'\n",
        near.secure,
        body.replace("demo-small\"", "demo-large\", \"stream\": true")
    ));
    out::line(format_args!(
        "  OPENAI_BASE_URL=http://{far}/v1 OPENAI_API_KEY={key} python3 -c 'from openai import OpenAI; \\\n    \
         print(OpenAI().chat.completions.create(model=\"demo\", messages=[{{\"role\": \"user\", \"content\": \"Hello\"}}]))'\n"
    ));
    if let Some(upstream) = upstream {
        let names: Vec<_> = upstream.names().iter().map(ToString::to_string).collect();
        out::line(format_args!("Models from --upstream, called through central: {}", names.join(", ")));
        out::line(
            "They cost $0 here, whatever the server charges, so the demo's budget does not limit them.",
        );
        out::line(
            "To enforce a budget, give them a `price` with `portolan config apply`, or use `portolan serve`.\n",
        );
    }
    let portolan = shell_quote(children.executable());
    let mesh = shell_quote(layout.home());
    out::line(format_args!(
        "Inspect the mesh:\n\n  {portolan} status --mesh {mesh}\n  {portolan} regions list --mesh {mesh}\n  \
         {portolan} config show --mesh {mesh}\n  {portolan} budgets ledger check --mesh {mesh}\n"
    ));
    out::line(format_args!("Simulate a region outage:\n\n{}", outage_commands(layout, children).text(2)));
}

pub(super) fn print_console(layout: &LocalMeshLayout, children: &ChildProcesses, link: Option<&str>) {
    let portolan = shell_quote(children.executable());
    let mesh = shell_quote(layout.home());
    let command = format!("`{portolan} console --mesh {mesh}`");
    match link {
        Some(link) => out::line(format_args!(
            "Open the console:\n\n  {link}\n\nThe link {STARTUP_LINK_NOTE}. For another, run {command}."
        )),
        None => out::line(format_args!("For a link to the console, run {command}.")),
    }
}

/// For each region, the commands that pause and resume all its processes.
fn outage_commands(layout: &LocalMeshLayout, children: &ChildProcesses) -> out::Table {
    let pids = |region: &base::RegionName| {
        let centrals = layout.centrals.iter().map(|node| (node.region.as_str(), &node.name));
        let edges = layout.edges.iter().map(|node| (node.region.as_str(), &node.name));
        let demos = layout.demos.iter().map(|demo| (demo.region.as_str(), &demo.name));
        let own = centrals.chain(edges).chain(demos).filter(|(of, _name)| *of == region.as_str());
        own.map(|(_of, name)| children.pid(name).to_string()).collect::<Vec<_>>().join(" ")
    };
    out::Table::of(&layout.regions)
        .column("region", |region| region)
        .column("pause", |region| format!("kill -STOP {}", pids(region)))
        .column("resume", |region| format!("kill -CONT {}", pids(region)))
        .build()
}

//! The lines that `portolan serve` prints when it is ready.

use std::io::IsTerminal as _;
use std::path::Path;

use commands::admin::console::STARTUP_LINK_NOTE;
use commands::admin::keys::FIRST_TENANT;
use commands::args::AdminArgs;
use commands::init::example_request;
use commands::{context, environment, out};

use super::setup::{FIRST_BUDGET, FIRST_KEY, SetupSummary};
use super::state::{RunningInfo, ServeState};

/// Secrets stay out of systemd's journal. A link makes its reader an admin, so one that works from another machine
/// enters a log only at the first start, when a container's user has no other way in.
pub(crate) fn print(
    info: &RunningInfo,
    state: &ServeState,
    data: &Path,
    setup: Option<&SetupSummary>,
    is_console_local: bool,
) {
    let is_terminal = std::io::stdout().is_terminal();
    let shows_secrets = is_terminal || environment::variable("JOURNAL_STREAM").is_none();
    let is_found =
        context::mesh_directory(&AdminArgs::default()).is_ok_and(|found| found.as_deref() == Some(data));
    let mesh = if is_found { String::new() } else { format!(" --mesh {}", out::shell_quote(data)) };
    let mut lines = vec![format!("Portolan is ready at {}/v1 (see `portolan status{mesh}`)", info.url)];
    lines.extend(machine_line(state));
    let secret = setup.and_then(|setup| setup.secret.as_deref());
    if let Some(SetupSummary { providers, model, .. }) = setup {
        lines.push(match (providers.is_empty(), model) {
            (true, None) => {
                "Providers: none; set a key such as OPENAI_API_KEY and restart, or add one in the console"
                    .to_owned()
            }
            (true, Some(_own)) => "Providers: your own servers".to_owned(),
            (false, _) => format!("Providers: {}", providers.join(", ")),
        });
        let secret = secret.filter(|_secret| shows_secrets);
        lines.push(match secret {
            Some(secret) => format!("Key: {secret} (shown only now; key {FIRST_KEY} of tenant {FIRST_TENANT}, ${FIRST_BUDGET} a month)"),
            None => format!("Key: `portolan keys create NAME{mesh}` prints a new one"),
        });
        if secret.is_some() && !is_terminal {
            lines.push(format!(
                "  If others can read this output, run `portolan keys rotate {FIRST_KEY} --overlap 0s{mesh}`."
            ));
        }
        lines.extend(
            model.iter().map(|model| {
                format!("Try:\n  {}", example_request(&info.url, secret.unwrap_or("$KEY"), model))
            }),
        );
    }
    let command = format!("`portolan console{mesh}`");
    let shows_link = is_terminal || is_console_local || secret.is_some();
    lines.push(match info.console.as_deref() {
        Some(link) if shows_secrets && shows_link => {
            format!("Console: {link} ({STARTUP_LINK_NOTE}; {command} prints another)")
        }
        Some(link) => {
            let address = link.split_once('#').map_or(link, |(address, _code)| address);
            format!("Console: {address} (takes an admin token; {command} prints a sign-in link)")
        }
        None => format!("Console: {command} prints a sign-in link"),
    });
    out::line(lines.join("\n"));
}

pub(crate) fn print_edge_only(info: &RunningInfo, state: &ServeState) {
    let machine = machine_line(state).unwrap_or_default();
    out::line(format_args!(
        "Portolan is ready at {}/v1 (an edge only; run commands at a member)\n{machine}",
        info.url
    ));
}

/// `None` for a gateway that no other machine can reach.
fn machine_line(state: &ServeState) -> Option<String> {
    let edge = state.edge.as_ref()?;
    let name = state.joined.as_ref().map_or("serve", |joined| joined.name.as_str());
    let central =
        state.member_id().map(|_id| format!("{} and ", state.central.advertise)).unwrap_or_default();
    Some(format!("Machine: {name} in region {}, at UDP {central}{}", state.region, edge.advertise))
}

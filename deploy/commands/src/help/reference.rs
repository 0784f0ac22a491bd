//! Generates the commands' entries in `docs/reference/cli.md`.

use clap::{Arg, ArgAction, Command};

use super::{GROUPS, UNGROUPED, tree};

/// The commands whose entries explain each option. The others leave that to `--help`.
const DETAILED: [&str; 2] = ["portolan serve", "portolan up"];

/// Options that the page's introduction covers, in addition to those under the heading `Connection`.
const COMMON_OPTIONS: [&str; 3] = ["color", "json", "yes"];

const LINE_WIDTH: usize = 100;

#[test]
fn generated_command_reference_is_current() {
    let mut root = tree().disable_help_subcommand(true);
    root.build();
    let is_ungrouped = |name: &&str| GROUPS.iter().all(|(_heading, names)| !names.contains(name));
    let others: Vec<_> = subcommands(&root).map(Command::get_name).filter(is_ungrouped).collect();
    let section = |heading: &str, names: &[&str]| {
        let commands = names.iter().filter_map(|name| root.find_subcommand(name));
        let text: String = commands.map(|command| entries(command, "portolan", "###")).collect();
        if text.is_empty() { text } else { format!("## {heading}\n\n{text}") }
    };
    let grouped = GROUPS.map(|(heading, names)| section(heading, names)).concat();
    let page = grouped + &section(UNGROUPED, &others);
    generated::check_page("docs/reference/cli.md", &page).unwrap();
}

/// The entries of a command and of its subcommands.
fn entries(command: &Command, parent: &str, heading: &str) -> String {
    let path = format!("{parent} {}", command.get_name());
    let about = command.get_about().unwrap_or_else(|| panic!("{path} has no description"));
    let mut text = format!("{heading} `{path}`\n\n{about}.\n\n");
    let mut arguments: Vec<_> = command.get_arguments().filter(|argument| is_own(argument)).collect();
    arguments.sort_by_key(|argument| !argument.is_positional());
    if DETAILED.contains(&path.as_str()) {
        let rows: String = arguments.into_iter().map(row).collect();
        text += &format!("| Option | Meaning |\n|---|---|\n{rows}\n");
    } else if !arguments.is_empty() && !command.is_subcommand_required_set() {
        text += &format!("```text\n{}\n```\n\n", synopsis(&path, &arguments));
    }
    text.extend(subcommands(command).map(|child| entries(child, &path, "####")));
    text
}

fn subcommands(command: &Command) -> impl Iterator<Item = &Command> {
    let mut shown: Vec<_> = command.get_subcommands().filter(|child| !child.is_hide_set()).collect();
    shown.sort_by_key(|child| child.get_display_order());
    shown.into_iter()
}

fn is_own(argument: &Arg) -> bool {
    !argument.is_hide_set()
        && !matches!(argument.get_action(), ArgAction::Help | ArgAction::Version)
        && argument.get_help_heading() != Some("Connection")
        && !argument.get_long().is_some_and(|long| COMMON_OPTIONS.contains(&long))
}

fn synopsis(path: &str, arguments: &[&Arg]) -> String {
    let mut text = path.to_owned();
    for argument in arguments {
        let spelled = spelling(argument);
        let word = if argument.is_required_set() { spelled } else { format!("[{spelled}]") };
        let is_full = text.lines().next_back().map_or(0, str::len) + word.len() >= LINE_WIDTH;
        text.extend([if is_full { "\n    " } else { " " }, word.as_str()]);
    }
    text
}

fn row(argument: &Arg) -> String {
    let mut meaning = argument.get_help().map(ToString::to_string).unwrap_or_default();
    if let Some(value) = argument.get_default_values().first()
        && argument.get_action().takes_values()
    {
        meaning += &format!(" [default: {}]", value.to_string_lossy());
    }
    if let Some(variable) = argument.get_env() {
        meaning += &format!(" [env: {}]", variable.to_string_lossy());
    }
    let [option, meaning] = [spelling(argument), meaning].map(|cell| cell.replace('|', "\\|"));
    format!("| `{option}` | {meaning} |\n")
}

/// An argument as it is typed, such as `-f|--file FILE…` or `--format table|csv`.
fn spelling(argument: &Arg) -> String {
    let flags = [
        argument.get_short().map(|short| format!("-{short}")),
        argument.get_long().map(|long| format!("--{long}")),
    ];
    let flags = flags.into_iter().flatten().collect::<Vec<_>>().join("|");
    if !argument.get_action().takes_values() {
        return flags;
    }
    let choices = argument.get_possible_values();
    let choices: Vec<_> = choices.iter().filter(|one| !one.is_hide_set()).map(|one| one.get_name()).collect();
    let value = if choices.is_empty() {
        argument.get_value_names().unwrap_or_default().join(" ")
    } else {
        choices.join("|")
    };
    let more = if matches!(argument.get_action(), ArgAction::Append) && !value.ends_with('…') {
        "…"
    } else {
        ""
    };
    format!("{flags} {value}{more}").trim_start().to_owned()
}

//! The command tree as users see it: grouped help, examples, shell completions and man pages.

#[cfg(test)]
mod reference;
#[cfg(test)]
mod tests;

use std::ffi::OsString;
use std::path::Path;

use clap::{ColorChoice, Command, CommandFactory as _, FromArgMatches as _};
use settings::escape_controls;

use crate::args::CliArgs;
use crate::args::objects::VERBS;
use crate::failure::{CliError, CliResult};
use crate::files::{self, ReadAccess};
use crate::out;

/// The headings of the top-level help, and their commands in order.
const GROUPS: [(&str, &[&str]); 7] = [
    ("Getting started", &["serve", "up", "console", "status", "doctor"]),
    ("Models and tools", &["providers", "models", "routes", "guardrails", "mcp", "cache"]),
    ("Tenants and access", &["tenants", "keys", "people", "budgets", "auth"]),
    ("Requests and spend", &["requests", "explain", "usage"]),
    ("Operation", &["config", "reload", "audit", "backup", "recover", "regions", "dns", "nodes"]),
    ("Separate nodes", &["edge", "central", "probe"]),
    ("Shell", &["completions", "man", "help"]),
];

/// The heading of commands that are in no group.
const UNGROUPED: &str = "Other";

/// Pairs of lines, a comment and a command line, for the commands whose definitions have no examples.
const EXAMPLES: &str = include_str!("help/examples.txt");

/// The most examples in one help text.
const MAX_EXAMPLES: usize = 6;

/// Parses the process's arguments. The error is either help to print or a usage error.
pub fn parse(arguments: &[OsString]) -> Result<CliArgs, clap::Error> {
    let mut command = grouped(tree()).color(color_choice(arguments));
    let arguments = protect_negated_terms(arguments);
    let matches = command.try_get_matches_from_mut(&arguments).map_err(|error| {
        // The parser quotes arguments as they are, so take the error for their escaped form.
        let escaped = arguments.iter().map(|one| escape_controls(&one.to_string_lossy()).into_owned());
        command.try_get_matches_from_mut(escaped).err().unwrap_or(error)
    })?;
    CliArgs::from_arg_matches(&matches).map_err(|error| error.format(&mut command))
}

/// Puts a space before each negated term of `requests list`, such as `-tenant:acme`, so that the parser does not
/// take it for flags. A query ignores the space.
fn protect_negated_terms(arguments: &[OsString]) -> Vec<OsString> {
    let is_search = arguments.iter().skip_while(|word| *word != "requests").any(|word| word == "list");
    let is_negated_term = |word: &&str| {
        let term = word.strip_prefix('-').filter(|rest| !rest.starts_with('-'));
        is_search && term.is_some_and(|term| term.contains(':') || term.starts_with("req_"))
    };
    let protect = |word: &OsString| match word.to_str().filter(is_negated_term) {
        Some(term) => OsString::from(format!(" {term}")),
        None => word.clone(),
    };
    arguments.iter().map(protect).collect()
}

/// Rewrites a message of the admin API that starts with `FIELD:` or `FIELD=`, so that it names the flags of the command
/// in `arguments`. `None` if that command has no argument for the field.
pub fn name_flags(arguments: &[OsString], message: &str) -> Option<String> {
    let mut root = CliArgs::command();
    let all_matches = root.try_get_matches_from_mut(protect_negated_terms(arguments)).ok()?;
    let mut command = &root;
    let mut matches = &all_matches;
    while let Some((name, inner)) = matches.subcommand() {
        (command, matches) = (command.find_subcommand(name)?, inner);
    }
    let (field, rest) = message.split_at(message.find([':', '='])?);
    let mut text = flag_of(command, field)?;
    // Every second part is between backticks, and may be another field.
    for (at, part) in rest.split('`').enumerate() {
        let flag = if at.is_multiple_of(2) { None } else { flag_of(command, part) };
        text.push_str(if at == 0 { "" } else { "`" });
        text.push_str(flag.as_deref().unwrap_or(part));
    }
    Some(text)
}

/// The flag, or the name of the positional argument, that sets a field of the admin API.
fn flag_of(command: &Command, field: &str) -> Option<String> {
    let alias = match field {
        "q" => return Some("query".to_owned()),
        "from" => "since",
        "to" => "until",
        other => other.trim_suffix("_s"),
    };
    let find = |id: &str| command.get_arguments().find(|one| one.get_id().as_str() == id);
    let argument = find(field).or_else(|| find(alias))?;
    match argument.get_long() {
        Some(long) => Some(format!("--{long}")),
        None => argument.get_value_names()?.first().map(|name| name.as_str().to_owned()),
    }
}

/// Finds `--color` ahead of parsing, because it also applies to help and to usage errors.
fn color_choice(arguments: &[OsString]) -> ColorChoice {
    let words: Vec<_> =
        arguments.iter().map(|one| one.to_string_lossy()).take_while(|one| one != "--").collect();
    let mut values =
        words.iter().enumerate().filter_map(|(at, word)| match word.strip_prefix("--color")? {
            "" => words.get(at + 1).map(|value| &**value),
            joined => joined.strip_prefix('='),
        });
    values.next_back().and_then(|value| value.parse().ok()).unwrap_or_default()
}

/// All commands with their examples.
fn tree() -> Command {
    let pairs: Vec<_> = EXAMPLES.lines().step_by(2).zip(EXAMPLES.lines().skip(1).step_by(2)).collect();
    CliArgs::command()
        .mut_subcommands(put_verbs_first)
        .mut_subcommands(|command| with_examples(command, "portolan", &pairs))
}

fn put_verbs_first(noun: Command) -> Command {
    noun.mut_subcommands(|child| {
        let later = VERBS.len() + child.get_display_order();
        let order = VERBS.iter().position(|verb| *verb == child.get_name()).unwrap_or(later);
        child.display_order(order)
    })
}

/// Gives a command and its subcommands their examples. A command's help also shows the first of its subcommands.
fn with_examples(command: Command, parent: &str, pairs: &[(&str, &str)]) -> Command {
    let path = format!("{parent} {}", command.get_name());
    let command = command.mut_subcommands(|child| with_examples(child, &path, pairs));
    if command.get_after_help().is_some() {
        return command;
    }
    let is_own =
        |line: &str| line.strip_prefix(&path).is_some_and(|rest| rest.is_empty() || rest.starts_with(' '));
    let own = pairs.iter().filter(|(_comment, line)| is_own(line)).take(MAX_EXAMPLES);
    let examples: Vec<_> = own.map(|(comment, line)| format!("  {comment}\n  {line}")).collect();
    if examples.is_empty() {
        return command;
    }
    command.after_help(format!("Examples:\n{}", examples.join("\n")))
}

/// Lists the subcommands under the headings of [`GROUPS`]. The list stays one paragraph under `Commands:` with names
/// indented by two spaces, because scripts parse it.
fn grouped(command: Command) -> Command {
    let visible = command.get_subcommands().filter(|one| !one.is_hide_set());
    let mut rows: Vec<_> = visible
        .map(|one| (one.get_name(), one.get_about().map(ToString::to_string).unwrap_or_default()))
        .collect();
    rows.push(("help", "Print the help of a command".to_owned()));
    let width = rows.iter().map(|(name, _about)| name.len()).max().unwrap_or_default();
    let is_grouped = |name: &&str| GROUPS.iter().any(|(_heading, names)| names.contains(name));
    let others: Vec<&str> =
        rows.iter().map(|(name, _about)| *name).filter(|name| !is_grouped(name)).collect();
    let header = *command.get_styles().get_header();
    let literal = *command.get_styles().get_literal();
    let mut list = format!("{header}Commands:{header:#}\n");
    let mut add_group = |heading: &str, names: &[&str]| {
        list.push_str(&format!(" {header}{heading}{header:#}\n"));
        for (name, about) in names.iter().filter_map(|name| rows.iter().find(|row| row.0 == *name)) {
            list.push_str(&format!("  {literal}{name:width$}{literal:#}  {about}\n"));
        }
    };
    GROUPS.iter().for_each(|(heading, names)| add_group(heading, names));
    if !others.is_empty() {
        add_group(UNGROUPED, &others);
    }
    command.help_template(format!(
        "{{about-with-newline}}\n{{usage-heading}} {{usage}}\n\n{list}\n{header}Options:{header:#}\n{{options}}{{after-help}}"
    ))
}

/// `portolan completions`.
pub fn completions(shell: clap_complete::Shell) {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut tree(), "portolan", &mut script);
    out::document(&String::from_utf8_lossy(&script));
}

/// `portolan man`: writes one page per command into `dir`.
pub fn man(dir: &Path) -> CliResult {
    files::make_dir(dir)?;
    let mut command = tree().disable_help_subcommand(true);
    command.build();
    write_pages(&command, dir)
}

fn write_pages(command: &Command, dir: &Path) -> CliResult {
    // The generator puts the text after the options under the heading EXTRA, and lets its lines run together.
    let extra = command.get_after_help().map(ToString::to_string).unwrap_or_default();
    let page = clap_mangen::Man::new(command.clone().after_help(None::<&str>))
        .source(concat!("Portolan ", env!("CARGO_PKG_VERSION")))
        .manual("Portolan manual");
    let mut bytes = Vec::new();
    page.render(&mut bytes).map_err(CliError::local)?;
    let mut text = String::from_utf8_lossy(&bytes).into_owned();
    text.push_str(&match extra.strip_prefix("Examples:\n") {
        Some(examples) => format!(".SH EXAMPLES\n.nf\n{}.fi\n", roff_lines(examples)),
        None if extra.is_empty() => String::new(),
        None => format!(".SH NOTES\n{}", roff_lines(&extra)),
    });
    files::write(&dir.join(page.get_filename()), &text, ReadAccess::All)?;
    command.get_subcommands().filter(|one| !one.is_hide_set()).try_for_each(|one| write_pages(one, dir))
}

/// Escapes text for roff, so that it can be pasted from the page into a shell.
fn roff_lines(text: &str) -> String {
    let escape = |line: &str| {
        let line = line.replace('\\', "\\e").replace('-', "\\-").replace('\'', "\\(aq").replace('~', "\\(ti");
        format!("\\&{}\n", line.trim_start())
    };
    text.lines().map(escape).collect()
}

//! Colours: when each stream gets them, and the styles in use.

use std::io::{self, IsTerminal as _};
use std::sync::OnceLock;

use clap::ColorChoice;
use clap::builder::styling::{AnsiColor, Style};

use crate::environment;

pub(crate) const HEADING: Style = Style::new().bold();
pub(crate) const GOOD: Style = AnsiColor::Green.on_default();
pub(crate) const WARNING: Style = AnsiColor::Yellow.on_default();
pub(crate) const BAD: Style = AnsiColor::Red.on_default();
pub(crate) const HINT: Style = AnsiColor::Cyan.on_default();

/// Whether standard output and standard error are coloured. Unset means neither.
static COLORED: OnceLock<(bool, bool)> = OnceLock::new();

/// Applies `--color` to the rest of the process.
pub fn init(choice: ColorChoice) {
    let is_unwanted = environment::variable("NO_COLOR").is_some()
        || environment::variable("TERM").is_some_and(|term| term == "dumb");
    let decide = |is_terminal: bool| match choice {
        ColorChoice::Always => true,
        ColorChoice::Never => false,
        ColorChoice::Auto => is_terminal && !is_unwanted,
    };
    COLORED.get_or_init(|| (decide(io::stdout().is_terminal()), decide(io::stderr().is_terminal())));
}

pub(super) fn for_stdout(style: Style, text: &str) -> String {
    paint(COLORED.get().is_some_and(|(stdout, _stderr)| *stdout), style, text)
}

pub(super) fn for_stderr(style: Style, text: &str) -> String {
    paint(COLORED.get().is_some_and(|(_stdout, stderr)| *stderr), style, text)
}

fn paint(is_colored: bool, style: Style, text: &str) -> String {
    if is_colored { format!("{style}{text}{style:#}") } else { text.to_owned() }
}

//! Checks the conventions that every command follows.

use super::*;

/// Commands that print no result: they run until they are stopped, or write a file in a fixed format.
const WITHOUT_JSON: [&str; 9] =
    ["serve", "up", "edge", "central", "nodes edge", "nodes central", "nodes demo", "completions", "man"];

/// Every command that can be run, with its words after `portolan`.
fn runnable() -> Vec<(String, Command)> {
    let mut root = tree().disable_help_subcommand(true);
    root.build();
    let mut pending: Vec<_> = root.get_subcommands().map(|one| (one.get_name().to_owned(), one)).collect();
    let mut found = Vec::new();
    while let Some((path, command)) = pending.pop() {
        if command.is_hide_set() {
            continue;
        }
        pending.extend(command.get_subcommands().map(|one| (format!("{path} {}", one.get_name()), one)));
        if !command.is_subcommand_required_set() {
            found.push((path, command.clone()));
        }
    }
    found
}

/// The `portolan` invocations in a command's examples, split into words as a shell would.
fn examples(command: &Command) -> Vec<Vec<String>> {
    let text = command.get_after_help().map(ToString::to_string).unwrap_or_default().replace("\\\n", " ");
    let invocations = |line: &str| {
        let words = shell_words(line);
        let parts = words.split(|word| ["|", "&&", "||", "&"].contains(&word.as_str()));
        let invocation = |part: &[String]| {
            let words = part.iter().skip_while(|word| word.contains('=') || *word == "sudo");
            words.take_while(|word| !word.starts_with(['>', '<'])).cloned().collect::<Vec<_>>()
        };
        parts
            .map(invocation)
            .filter(|words| words.first().is_some_and(|word| word == "portolan"))
            .collect::<Vec<_>>()
    };
    text.lines().flat_map(invocations).collect()
}

fn shell_words(line: &str) -> Vec<String> {
    let mut words = Vec::new();
    let mut word = String::new();
    let mut quote = None;
    for character in line.chars().chain([' ']) {
        match (quote, character) {
            (None, '#') if word.is_empty() => break,
            (None, '"' | '\'') => quote = Some(character),
            (None, ' ') => words.extend(Some(std::mem::take(&mut word)).filter(|word| !word.is_empty())),
            (Some(open), _) if open == character => quote = None,
            _other => word.push(character),
        }
    }
    words
}

fn parse_words(words: &[&str]) -> Result<CliArgs, clap::Error> {
    parse(&words.iter().map(OsString::from).collect::<Vec<_>>())
}

#[test]
fn the_top_level_help_lists_every_command_once_in_one_paragraph() {
    let mut command = grouped(tree().subcommand(Command::new("newcomer").about("Has no group")));
    let help = command.render_help().to_string();
    let list = help.split_once("\nCommands:\n").unwrap().1.split_once("\n\n").unwrap().0;
    let mut listed: Vec<_> =
        list.lines().filter_map(|line| line.strip_prefix("  ")?.split(' ').next()).collect();
    let mut all: Vec<_> =
        command.get_subcommands().filter(|one| !one.is_hide_set()).map(Command::get_name).collect();
    listed.sort_unstable();
    all.sort_unstable();
    assert_eq!(listed, all);
    assert!(list.split_once("\n Other\n").unwrap().1.contains("Has no group"), "{list}");
    for name in GROUPS.iter().flat_map(|(_heading, names)| *names) {
        assert!(all.contains(name), "{name} is in a group but is no command");
    }
}

#[test]
fn every_command_has_an_example_and_every_example_parses() {
    let mut faults = Vec::new();
    let mut parser = tree();
    for (path, command) in runnable() {
        let examples = examples(&command);
        if !examples.iter().any(|words| words.join(" ").starts_with(&format!("portolan {path}"))) {
            faults.push(format!("{path} has no example"));
        }
        for words in examples {
            let words = protect_negated_terms(&words.iter().map(OsString::from).collect::<Vec<_>>());
            faults.extend(
                parser.try_get_matches_from_mut(&words).err().map(|error| format!("{words:?}: {error}")),
            );
        }
    }
    assert!(faults.is_empty(), "{faults:#?}");
    for (at, line) in EXAMPLES.lines().enumerate() {
        assert!(line.starts_with(["# ", "portolan "][at % 2]), "{line}");
    }
}

#[test]
fn every_command_that_prints_a_result_takes_json() {
    let lacks_json = |command: &Command| command.get_arguments().all(|one| one.get_long() != Some("json"));
    let mut lacking: Vec<_> =
        runnable().into_iter().filter(|one| lacks_json(&one.1)).map(|one| one.0).collect();
    let mut expected = WITHOUT_JSON;
    lacking.sort_unstable();
    expected.sort_unstable();
    assert_eq!(lacking, expected);
}

#[test]
fn the_context_may_stand_before_or_after_the_command() {
    for words in [["portolan", "--context", "prod", "reload"], ["portolan", "reload", "--context", "prod"]] {
        let crate::args::tree::Command::Reload(report) = parse_words(&words).unwrap().command else {
            panic!()
        };
        assert_eq!(report.reach.context.as_deref(), Some("prod"));
    }
}

#[test]
fn a_usage_error_escapes_the_argument_that_it_quotes() {
    let error = parse_words(&["portolan", "config", "rollback", "1\u{1b}[2J\nerror: forged"]).unwrap_err();
    let text = error.render().ansi().to_string();
    assert!(text.contains(r"1\u001b[2J\nerror: forged"), "{text}");
}

#[test]
fn the_color_option_is_found_before_parsing() {
    let choice = |words: &[&str]| color_choice(&words.iter().map(OsString::from).collect::<Vec<_>>());
    assert_eq!(choice(&["status", "--color", "never", "--help"]), ColorChoice::Never);
    assert_eq!(choice(&["--color=always"]), ColorChoice::Always);
    assert_eq!(choice(&["get", "--", "--color=always"]), ColorChoice::Auto);
}

#[test]
fn every_command_has_a_man_page_with_its_examples() {
    let dir = tempfile::tempdir().unwrap();
    man(dir.path()).unwrap();
    let page = |name: &str| files::read(&dir.path().join(format!("{name}.1"))).unwrap();
    for (path, _command) in runnable() {
        assert!(page(&format!("portolan-{}", path.replace(' ', "-"))).contains(".SH SYNOPSIS"), "{path}");
    }
    assert!(page("portolan").contains("PORTOLAN_MESH"));
    assert!(page("portolan-keys-revoke").ends_with("\\&portolan keys revoke ci \\-\\-yes\n.fi\n"));
}

#[test]
fn an_error_of_the_admin_api_names_the_flag_of_its_field() {
    for (line, message, expected) in [
        ("requests capture start acme --reason r --for 2h", "duration_s: too long", Some("--for: too long")),
        (
            "requests list -is:retry",
            "from: is after `to`, not `x`",
            Some("--since: is after `--until`, not `x`"),
        ),
        ("requests list a", "q: term 1 is wrong", Some("query: term 1 is wrong")),
        ("usage currency set EUR 0", "per_usd: must be positive", Some("PER_USD: must be positive")),
        ("keys rotate ci", "overlap_s: too long", Some("--overlap: too long")),
        ("usage --user-hash 1", "user_hash=1: too short", Some("--user-hash=1: too short")),
        ("config history", "nothing was changed: too large", None),
    ] {
        let words: Vec<_> = ["portolan"].into_iter().chain(line.split(' ')).map(OsString::from).collect();
        assert_eq!(name_flags(&words, message).as_deref(), expected, "{line}");
    }
}

#[test]
fn a_search_takes_negated_terms_between_flags_and_no_age_without_a_unit() {
    let search = |words: &[&str]| parse_words(&[&["portolan", "requests", "list"][..], words].concat());
    let parsed = search(&["-tenant:acme", "--since", "30s", "is:retry", "--", "-app:web"]).unwrap();
    let crate::args::tree::Command::Requests(crate::args::tree::Requests::List(options)) = parsed.command
    else {
        panic!()
    };
    let terms: Vec<_> = options.terms.iter().map(|term| term.trim()).collect();
    assert_eq!(terms, ["-tenant:acme", "is:retry", "-app:web"]);
    assert_eq!(options.since.as_deref(), Some("30s"));
    assert!(search(&["--since", "15"]).unwrap_err().to_string().contains("needs a unit"));
    assert!(search(&["--until", "1700000000000"]).is_ok());
    assert!(search(&["-x"]).is_err());
}

#[test]
fn a_malformed_request_id_gets_its_form() {
    let error = parse_words(&["portolan", "explain", "123"]).unwrap_err().to_string();
    assert!(error.contains("must be \"req_\" and 32 hexadecimal digits"), "{error}");
}

#[test]
fn every_kind_of_object_has_the_same_verbs() {
    use crate::args::objects::nouns::ALL as NOUNS;
    let paths: Vec<_> = runnable().into_iter().map(|(path, _command)| path).collect();
    for kind in wire::catalog::ObjectKind::ALL {
        assert!(NOUNS.iter().any(|noun| noun.kind == kind), "no noun has {kind:?}");
    }
    for path in NOUNS.iter().flat_map(|noun| VERBS.map(|verb| format!("{} {verb}", noun.path.join(" ")))) {
        assert!(paths.contains(&path), "{path} is missing");
    }
}

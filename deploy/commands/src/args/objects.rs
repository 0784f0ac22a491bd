//! The verbs that every kind of object has, and their options. [`nouns`] declares what differs between the kinds.

pub(crate) mod nouns;

use std::marker::PhantomData;

use clap::builder::NonEmptyStringValueParser;
use clap::{Arg, ArgAction, ArgMatches, Args as _, Command, FromArgMatches, Subcommand};
use wire::catalog::ObjectKind;

use super::{ConfirmArgs, EditArgs, ReportArgs};

pub(crate) const VERBS: [&str; 5] = ["list", "show", "create", "edit", "delete"];

/// The commands of one kind of object.
#[derive(Debug)]
pub struct Noun {
    pub path: &'static [&'static str],
    pub kind: ObjectKind,
    /// One object in a sentence, such as "a route".
    one: &'static str,
    /// The verbs that have a command of their own.
    own_verbs: &'static [&'static str],
    /// The fields that `list` shows, as dotted paths.
    pub columns: &'static [&'static str],
    flags: &'static [Flag],
    /// For examples: a name, the options of `create`, and those of `edit`.
    example: [&'static str; 3],
}

/// An option of `create` and `edit`.
#[derive(Debug)]
pub(crate) struct Flag {
    pub(crate) long: &'static str,
    /// Empty for a switch.
    value_name: &'static str,
    pub(crate) effect: FlagEffect,
    help: &'static str,
}

/// The way in which an option changes objects. Options that give items of the same list are joined.
#[derive(Clone, Copy, Debug)]
pub(crate) enum FlagEffect {
    /// Sets the field at this path; a switch sets it to true.
    Field(&'static str),
    /// Gives items of the list at this path.
    Items(&'static str),
    /// Gives replicas by their URLs.
    Replicas,
    /// Gives those replicas their region.
    ReplicaRegion,
    /// Sets this bound of a placed model, for the mesh or for single regions.
    ReplicaBound(&'static str),
    /// Refers to a credential in this kind of source.
    Credential(&'static str),
    /// Replaces the authentication by this scheme.
    AuthScheme(&'static str),
    /// Gives routing rules.
    RoutingRules,
    /// Gives a guardrail rules with this field and this action.
    GuardrailRules(&'static str, &'static str),
    /// Adds the object to a list in objects of this kind.
    ApplyTo(ObjectKind),
    /// An option of `create` alone, for a further object or step.
    Extra,
}

/// A parsed verb of a noun.
#[derive(Debug)]
pub struct ObjectArgs {
    pub(crate) noun: &'static Noun,
    pub verb: ObjectVerb,
}

#[derive(Debug)]
pub enum ObjectVerb {
    List(ReportArgs),
    Show(String, ReportArgs),
    Write(WriteArgs),
    Delete(Vec<String>, ConfirmArgs, EditArgs),
}

/// The options of `create` or `edit`.
#[derive(Debug)]
pub struct WriteArgs {
    pub(crate) is_new: bool,
    pub name: String,
    /// The options that were given, with their values.
    pub(crate) flags: Vec<(&'static Flag, Vec<String>)>,
    /// Assignments of the form `PATH=VALUE`.
    pub fields: Vec<String>,
    pub edit: EditArgs,
}

impl WriteArgs {
    pub fn values(&self, long: &str) -> Option<&[String]> {
        self.flags.iter().find(|(flag, _values)| flag.long == long).map(|(_flag, values)| values.as_slice())
    }

    pub fn value(&self, long: &str) -> Option<&str> {
        self.values(long)?.last().map(String::as_str)
    }
}

/// A type that stands for a noun.
pub trait Declared {
    const NOUN: &Noun;
}

/// The common verbs of the noun `N`, as subcommands.
#[derive(Debug)]
pub struct Verbs<N>(pub ObjectArgs, PhantomData<N>);

impl<N: Declared> Subcommand for Verbs<N> {
    fn augment_subcommands(command: Command) -> Command {
        command.subcommands(N::NOUN.verbs().map(|verb| N::NOUN.verb(verb)))
    }

    fn augment_subcommands_for_update(command: Command) -> Command {
        Self::augment_subcommands(command)
    }

    fn has_subcommand(name: &str) -> bool {
        N::NOUN.verbs().any(|verb| verb == name)
    }
}

impl<N: Declared> FromArgMatches for Verbs<N> {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let missing = || clap::Error::new(clap::error::ErrorKind::MissingSubcommand);
        let (verb, matches) = matches.subcommand().ok_or_else(missing)?;
        Ok(Self(ObjectArgs { noun: N::NOUN, verb: N::NOUN.parse_verb(verb, matches)? }, PhantomData))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        Self::from_arg_matches(matches).map(|parsed| *self = parsed)
    }
}

impl Noun {
    /// Whether its objects are the models with `dialect: mcp`.
    pub(crate) fn is_mcp(&self) -> bool {
        self.path == ["mcp"]
    }

    /// The words of one of its commands.
    pub fn command(&self, verb: &str) -> String {
        format!("portolan {} {verb}", self.path.join(" "))
    }

    fn verbs(&self) -> impl Iterator<Item = &'static str> {
        VERBS.into_iter().filter(|verb| !self.own_verbs.contains(verb))
    }

    fn flags(&self, is_new: bool) -> impl Iterator<Item = &'static Flag> {
        self.flags.iter().filter(move |flag| is_new || !matches!(flag.effect, FlagEffect::Extra))
    }

    fn verb(&self, verb: &'static str) -> Command {
        let command = Command::new(verb);
        let one = self.one;
        let [example, created, edited] = self.example;
        let value_name = if self.kind == ObjectKind::App { "TENANT/APP" } else { "NAME" };
        let name = Arg::new("name").value_name(value_name).required(true).help(format!("Name of {one}"));
        let (command, about, rest) = match verb {
            "list" => {
                let bare = one.split_once(' ').map_or(one, |(_article, bare)| bare);
                (ReportArgs::augment_args(command), format!("List {bare}s"), String::new())
            }
            "show" => {
                let about = format!("Show the settings of {one}");
                (ReportArgs::augment_args(command.arg(name)), about, format!(" {example}"))
            }
            "delete" => {
                let command = ConfirmArgs::augment_args(command.arg(name.action(ArgAction::Append)));
                let about = format!("Delete {one}, unless another object uses it");
                (EditArgs::augment_args(command), about, format!(" {example}"))
            }
            _create_or_edit => {
                let fields = Arg::new("fields").value_name("PATH=VALUE").action(ArgAction::Append);
                let fields =
                    fields.help("Any field of the configuration reference, and its value; null removes it");
                let command =
                    command.args([name, fields]).args(self.flags(verb == "create").map(Flag::argument));
                let (about, options) = match verb {
                    "create" if self.kind == ObjectKind::Tenant => {
                        ("Create a tenant with its budget, and print its first key".to_owned(), created)
                    }
                    "create" => (format!("Create {one}"), created),
                    _edit => (format!("Change settings of {one}; a given list replaces the old one"), edited),
                };
                (EditArgs::augment_args(command), about, format!(" {example} {options}"))
            }
        };
        command
            .about(about)
            .long_about(None::<&str>)
            .after_help(format!("Examples:\n  {}{rest}", self.command(verb)))
    }

    fn parse_verb(&self, verb: &str, matches: &ArgMatches) -> Result<ObjectVerb, clap::Error> {
        let all =
            |id: &str| matches.get_many::<String>(id).into_iter().flatten().cloned().collect::<Vec<_>>();
        let given = |flag: &'static Flag| match flag.value_name {
            "" => matches.get_flag(flag.long).then_some((flag, Vec::new())),
            _named => matches.contains_id(flag.long).then(|| (flag, all(flag.long))),
        };
        Ok(match verb {
            "list" => ObjectVerb::List(ReportArgs::from_arg_matches(matches)?),
            "show" => ObjectVerb::Show(all("name").concat(), ReportArgs::from_arg_matches(matches)?),
            "delete" => ObjectVerb::Delete(
                all("name"),
                ConfirmArgs::from_arg_matches(matches)?,
                EditArgs::from_arg_matches(matches)?,
            ),
            _create_or_edit => ObjectVerb::Write(WriteArgs {
                is_new: verb == "create",
                name: all("name").concat(),
                flags: self.flags(verb == "create").filter_map(given).collect(),
                fields: all("fields"),
                edit: EditArgs::from_arg_matches(matches)?,
            }),
        })
    }
}

impl Flag {
    fn argument(&self) -> Arg {
        let argument = Arg::new(self.long).long(self.long).help(self.help);
        let argument = match self.long {
            "region" if matches!(self.effect, FlagEffect::ReplicaRegion) => argument.requires("url"),
            "base-url" => argument.visible_alias("url"),
            "fallback" => argument.requires("model"),
            "budget-window" | "budget-time-zone" => argument.requires("budget"),
            "key-file" => argument.conflicts_with("key-env"),
            "client-credentials" => argument.conflicts_with_all(["key-env", "key-file"]),
            "no-key" => argument.conflicts_with("key"),
            _independent => argument,
        };
        if self.value_name.is_empty() {
            return argument.action(ArgAction::SetTrue);
        }
        // An unset shell variable must not remove a limit.
        let argument = argument.value_name(self.value_name).value_parser(NonEmptyStringValueParser::new());
        match self.effect {
            _any if self.value_name.ends_with(",…") => {
                argument.action(ArgAction::Append).value_delimiter(',')
            }
            FlagEffect::Replicas | FlagEffect::RoutingRules | FlagEffect::GuardrailRules(..) => {
                argument.action(ArgAction::Append)
            }
            _single => argument,
        }
    }
}

//! A compiled condition: a type-checked tree in which every field that is read is known.

use regex_automata::meta::Regex;

use crate::field_cache::CachedField;
use crate::operators::{Arithmetic, Comparison, UnaryOperator};
use crate::value::{EvalError, Value};
use crate::variable::{MapVariable, Variable};

/// The reason why a condition is refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct ConditionError {
    /// The place of the mistake in the expression, in bytes.
    pub offset: usize,
    /// The problem and a hint.
    pub message: String,
}

impl ConditionError {
    pub(crate) fn new(offset: usize, message: impl Into<String>) -> Self {
        Self { offset, message: message.into() }
    }
}

/// A value that the call supplies, and may lack.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Field {
    Variable(Variable),
    Entry(MapVariable, String),
    /// A top-level member of the body.
    Body(String),
}

/// Selects fields.
pub(crate) type FieldFilter = fn(&Field) -> bool;

impl Field {
    /// Whether the field is the same for all calls of a key.
    pub(crate) const fn is_of_key(&self) -> bool {
        matches!(
            self,
            Self::Variable(Variable::Tenant | Variable::App | Variable::Key | Variable::Environment)
                | Self::Entry(MapVariable::Labels, _)
        )
    }

    /// Whether a client decides to send the field, and so could give it any value.
    pub(crate) const fn is_of_client(&self) -> bool {
        matches!(
            self,
            Self::Variable(Variable::Scenario | Variable::MaxTokens)
                | Self::Entry(MapVariable::Headers | MapVariable::Query, _)
                | Self::Body(_)
        )
    }

    /// Whether the client or the caller's description may lack the field.
    pub(crate) const fn is_optional(&self) -> bool {
        self.is_of_client()
            || matches!(
                self,
                Self::Variable(Variable::Environment | Variable::Country)
                    | Self::Entry(MapVariable::Labels, _)
            )
    }

    /// Whether the field depends on the rule's time zone.
    pub(crate) const fn is_time(&self) -> bool {
        matches!(
            self,
            Self::Variable(Variable::Hour | Variable::Minute | Variable::TimeOfDay | Variable::Weekday)
        )
    }
}

/// The macros that test the elements of a list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Quantifier {
    All,
    Exists,
    ExistsOne,
}

/// A checked expression. A `u16` is the index of [`EvalError::Missing`].
#[derive(Clone, Debug)]
pub(crate) enum Node {
    Constant(Value<'static>),
    List(Vec<Value<'static>>),
    Field(Field, u16),
    /// A field that the route's conditions read more than once.
    Cached(CachedField),
    Has(Field),
    /// The current element of the enclosing quantifier.
    Element,
    /// A JSON value, and a member's name or an element's index.
    Index(Box<[Self; 2]>, u16),
    /// Whether a JSON object has a member.
    HasMember(Box<Self>, String),
    And(Box<[Self; 2]>),
    Or(Box<[Self; 2]>),
    Conditional(Box<[Self; 3]>),
    Unary(UnaryOperator, Box<Self>),
    Compare(Comparison, Box<[Self; 2]>),
    Arithmetic(Arithmetic, Box<[Self; 2]>),
    Matches(Box<Self>, Box<Regex>),
    /// A list and a predicate.
    Quantified(Quantifier, Box<[Self; 2]>),
}

impl Node {
    pub(crate) fn reads(&self, is_wanted: &dyn Fn(&Field) -> bool) -> bool {
        let any = |nodes: &[Self]| nodes.iter().any(|node| node.reads(is_wanted));
        match self {
            Self::Constant(_) | Self::List(_) | Self::Element => false,
            Self::Field(field, _) | Self::Has(field) => is_wanted(field),
            Self::Cached(cached) => cached.source.reads(is_wanted),
            Self::HasMember(node, _) | Self::Unary(_, node) | Self::Matches(node, _) => node.reads(is_wanted),
            Self::Index(pair, _)
            | Self::And(pair)
            | Self::Or(pair)
            | Self::Compare(_, pair)
            | Self::Arithmetic(_, pair)
            | Self::Quantified(_, pair) => any(pair.as_slice()),
            Self::Conditional(parts) => any(parts.as_slice()),
        }
    }

    pub(crate) fn operands_mut(&mut self) -> &mut [Self] {
        match self {
            Self::Constant(_)
            | Self::List(_)
            | Self::Element
            | Self::Field(..)
            | Self::Cached(_)
            | Self::Has(_) => &mut [],
            Self::HasMember(node, _) | Self::Unary(_, node) | Self::Matches(node, _) => {
                std::slice::from_mut(node)
            }
            Self::Index(pair, _)
            | Self::And(pair)
            | Self::Or(pair)
            | Self::Compare(_, pair)
            | Self::Arithmetic(_, pair)
            | Self::Quantified(_, pair) => pair.as_mut_slice(),
            Self::Conditional(parts) => parts.as_mut_slice(),
        }
    }
}

/// A CEL expression of type bool that has passed all checks.
#[derive(Clone, Debug)]
pub struct Condition {
    pub(crate) root: Node,
    /// The fields that it reads, as an operator would write them.
    pub(crate) fields: Vec<String>,
    /// The top-level members of the body among them.
    pub(crate) body_members: Vec<String>,
    pub(crate) cost: u32,
}

impl Condition {
    /// Parses and checks an expression.
    ///
    /// # Errors
    /// [`ConditionError`] for its first mistake, an unsupported form, or a limit that it exceeds.
    pub fn compile(source: &str) -> Result<Self, ConditionError> {
        let (tree, positions) = crate::parse::parse(source)?;
        crate::check::check(&tree, &positions)
    }

    /// An estimate of the work of one evaluation, in operators.
    pub const fn cost(&self) -> u32 {
        self.cost
    }

    /// Whether the condition reads or tests the caller's label `name`.
    pub fn reads_label(&self, name: &str) -> bool {
        self.reads_entry(MapVariable::Labels, name)
    }

    pub(crate) fn reads_entry(&self, map: MapVariable, name: &str) -> bool {
        self.root.reads(&|field| matches!(field, Field::Entry(own, key) if *own == map && key == name))
    }

    /// Whether the condition reads or tests the caller's environment.
    pub fn reads_environment(&self) -> bool {
        self.root.reads(&|field| matches!(field, Field::Variable(Variable::Environment)))
    }

    /// Whether the error is a missing variable that describes no caller: a budget, or one that an example leaves out.
    pub(crate) fn lacks_only_context(&self, error: EvalError) -> bool {
        let EvalError::Missing(index) = error else { return false };
        let variable = self.fields.get(usize::from(index)).and_then(|name| Variable::named(name));
        variable.is_some_and(|variable| !Field::Variable(variable).is_optional())
    }

    /// Describes an error of this condition. The text holds nothing from the call.
    pub(crate) fn describe(condition: Option<&Self>, error: EvalError) -> String {
        match error {
            EvalError::Missing(index) => {
                let field = condition.and_then(|condition| condition.fields.get(usize::from(index)));
                format!("{} is missing", field.map_or("a field", String::as_str))
            }
            EvalError::Type => "a value has the wrong type".to_owned(),
            EvalError::Arithmetic => "an integer overflows or is divided by zero".to_owned(),
            EvalError::Limit => "the request is too large to examine".to_owned(),
            EvalError::Invalid => "this edge cannot compile the condition".to_owned(),
        }
    }
}

//! Type-checks operators and function calls.

use cel::common::ast::{CallExpr, IdedExpr, operators};
use regex_automata::meta::Regex;

use super::{Checked, Checker, Operand, Typed, map_name};
use crate::condition::{ConditionError, Field, Node};
use crate::operators::{Arithmetic, Comparison, UnaryOperator};
use crate::value::Value;
use crate::variable::{MapVariable, Type, suggestion};

/// Each function with the way in which it is called.
const FUNCTIONS: [(&str, &str); 13] = [
    ("size", "size(x) or x.size()"),
    ("contains", "text.contains(part)"),
    ("startsWith", "text.startsWith(prefix)"),
    ("endsWith", "text.endsWith(suffix)"),
    ("matches", "text.matches(\"pattern\")"),
    ("lowerAscii", "text.lowerAscii()"),
    ("upperAscii", "text.upperAscii()"),
    ("int", "int(x)"),
    ("double", "double(x)"),
    ("has", "has(x.field)"),
    ("exists", "list.exists(x, condition)"),
    ("all", "list.all(x, condition)"),
    ("exists_one", "list.exists_one(x, condition)"),
];

const PATTERN_COST: u32 = 50;

/// The size of a compiled pattern.
const MAX_PATTERN_BYTES: usize = 256 << 10;

#[derive(Clone, Copy)]
enum BinaryOperator {
    Compare(Comparison),
    Arithmetic(Arithmetic),
}

impl<'a> Checker<'a> {
    pub(super) fn call(&mut self, call: &'a CallExpr, offset: usize) -> Checked<Typed> {
        let name = call.func_name.as_str();
        // The parser places a function call at its bracket.
        let before = self.positions.source.get(..offset).map(str::trim_end);
        let offset = before.and_then(|before| before.strip_suffix(name)).map_or(offset, str::len);
        let operands: Vec<&IdedExpr> = call.target.as_deref().into_iter().chain(&call.args).collect();
        let is_method = call.target.is_some();
        let (node, value_type) = match (name, operands.as_slice()) {
            (operators::LOGICAL_AND, [left, right]) => {
                (Node::And(Box::new([self.boolean(left)?, self.boolean(right)?])), Type::Bool)
            }
            (operators::LOGICAL_OR, [left, right]) => {
                (Node::Or(Box::new([self.boolean(left)?, self.boolean(right)?])), Type::Bool)
            }
            (operators::CONDITIONAL, [test, then, otherwise]) => self.conditional(test, then, otherwise)?,
            (operators::INDEX, [container, key]) => return self.index(container, key, offset),
            (operators::IN, [wanted, container]) => (self.membership(wanted, container)?, Type::Bool),
            ("matches", [text, pattern]) => (self.matches(text, pattern)?, Type::Bool),
            (_, [operand]) => {
                let operator = unary_operator(name, is_method).ok_or_else(|| unknown(name, offset))?;
                let operand = self.value(operand)?;
                let value_type = unary_type(operator, &operand)?;
                (Node::Unary(operator, Box::new(operand.node)), value_type)
            }
            (_, [left, right]) => {
                let operator = binary_operator(name, is_method).ok_or_else(|| unknown(name, offset))?;
                let left = self.value(left)?;
                let right = self.value(right)?;
                let value_type = binary_type(operator, &left, &right, offset)?;
                let operands = Box::new([left.node, right.node]);
                match operator {
                    BinaryOperator::Compare(comparison) => (Node::Compare(comparison, operands), value_type),
                    BinaryOperator::Arithmetic(operator) => {
                        (Node::Arithmetic(operator, operands), value_type)
                    }
                }
            }
            _other => return Err(unknown(name, offset)),
        };
        Ok(Typed::new(node, value_type, offset))
    }

    fn conditional(
        &mut self,
        test: &'a IdedExpr,
        then: &'a IdedExpr,
        otherwise: &'a IdedExpr,
    ) -> Checked<(Node, Type)> {
        let test = self.boolean(test)?;
        let then = self.value(then)?;
        let otherwise = self.value(otherwise)?;
        let (value_type, otherwise) = if [then.value_type, otherwise.value_type].contains(&Type::Json) {
            (Type::Json, otherwise.node)
        } else {
            (then.value_type, otherwise.of_type(then.value_type)?)
        };
        Ok((Node::Conditional(Box::new([test, then.node, otherwise])), value_type))
    }

    fn index(&mut self, container: &'a IdedExpr, key: &'a IdedExpr, offset: usize) -> Checked<Typed> {
        let container = self.operand(container)?;
        let key = self.value(key)?;
        let container = match container {
            Operand::Value(container) => container,
            Operand::Namespace(name) => {
                return Err(ConditionError::new(
                    offset,
                    format!("write a dot and the field's name after {name}"),
                ));
            }
            Operand::Map(map) => {
                let (field, value_type, path) = self.literal_entry(map, &key)?;
                return Ok(Typed {
                    node: Node::Field(field, self.register(&path)),
                    value_type,
                    offset,
                    path,
                });
            }
        };
        let value_type = match (container.value_type, key.value_type) {
            (Type::Json, Type::Int | Type::Text | Type::Json) => Type::Json,
            (Type::List(element_type), Type::Int) => *element_type,
            (container, key) => {
                let message = format!("{} cannot be indexed by {}", container.describe(), key.describe());
                return Err(ConditionError::new(offset, message));
            }
        };
        let path = match &key.node {
            Node::Constant(Value::Int(index)) => format!("{}[{index}]", container.path),
            Node::Constant(Value::Text(name)) => format!("{}[{name:?}]", container.path),
            _computed => format!("{}[]", container.path),
        };
        let node = Node::Index(Box::new([container.node, key.node]), self.register(&path));
        Ok(Typed { node, value_type, offset, path })
    }

    fn literal_entry(&mut self, map: Option<MapVariable>, key: &Typed) -> Checked<(Field, Type, String)> {
        let not_literal = || key.error(format!("a key of {} must be a string in quotes", map_name(map)));
        self.entry(map, key.literal_text().ok_or_else(not_literal)?, key.offset)
    }

    fn membership(&mut self, wanted: &'a IdedExpr, container: &'a IdedExpr) -> Checked<Node> {
        let wanted = self.value(wanted)?;
        let offset = self.offset(container);
        let container = match self.operand(container)? {
            Operand::Value(container) => container,
            Operand::Map(map) => return Ok(Node::Has(self.literal_entry(map, &wanted)?.0)),
            Operand::Namespace(name) => {
                return Err(ConditionError::new(
                    offset,
                    format!("use has({name}.field) to test for a field"),
                ));
            }
        };
        match container.value_type {
            Type::Json => {}
            Type::List(element_type) if are_comparable(wanted.value_type, *element_type) => {}
            Type::List(element_type) => {
                let wanted = wanted.value_type.describe();
                let held = element_type.describe();
                return Err(container.error(format!("cannot look for {wanted} where each element is {held}")));
            }
            Type::Text => {
                return Err(container.error("expected a list, found a string; use text.contains(part)"));
            }
            other => return Err(container.error(format!("expected a list, found {}", other.describe()))),
        }
        check_literals(&wanted, &container)?;
        Ok(Node::Compare(Comparison::In, Box::new([wanted.node, container.node])))
    }

    fn matches(&mut self, text: &'a IdedExpr, pattern: &'a IdedExpr) -> Checked<Node> {
        let text = self.value(text)?.of_type(Type::Text)?;
        let pattern = self.value(pattern)?;
        let source =
            pattern.literal_text().ok_or_else(|| pattern.error("a pattern must be a string in quotes"))?;
        self.add_cost(PATTERN_COST, pattern.offset)?;
        let config = Regex::config().nfa_size_limit(Some(MAX_PATTERN_BYTES)).onepass(false);
        let compiled = Regex::builder().configure(config).build(source).map_err(|error| {
            pattern.error(error.syntax_error().map_or_else(
                || "the pattern is too costly; lower its repetition counts".to_owned(),
                // The lines before the last repeat the pattern.
                |syntax| {
                    let text = syntax.to_string();
                    format!(
                        "invalid pattern: {}",
                        text.lines().last().unwrap_or_default().trim_start_matches("error: ")
                    )
                },
            ))
        })?;
        Ok(Node::Matches(Box::new(text), Box::new(compiled)))
    }
}

fn unknown(name: &str, offset: usize) -> ConditionError {
    let message = match FUNCTIONS.iter().find(|(known, _usage)| *known == name) {
        Some((_name, usage)) => format!("wrong arguments; write {usage}"),
        None if matches!(name, "timestamp" | "duration" | "now") || name.starts_with("get") => {
            format!("{name}() is not supported; use time.of_day and time.weekday, with `time_zone`")
        }
        None => format!("no function {name}(); {}", suggestion(name, &FUNCTIONS.map(|(name, _usage)| name))),
    };
    ConditionError::new(offset, message)
}

fn unary_operator(name: &str, is_method: bool) -> Option<UnaryOperator> {
    Some(match (name, is_method) {
        (operators::LOGICAL_NOT, _) => UnaryOperator::Not,
        (operators::NEGATE, _) => UnaryOperator::Negate,
        ("size", _) => UnaryOperator::Size,
        ("lowerAscii", true) => UnaryOperator::LowerAscii,
        ("upperAscii", true) => UnaryOperator::UpperAscii,
        ("int", false) => UnaryOperator::ToInt,
        ("double", false) => UnaryOperator::ToDouble,
        _unknown => return None,
    })
}

fn binary_operator(name: &str, is_method: bool) -> Option<BinaryOperator> {
    Some(match (name, is_method) {
        (operators::EQUALS, _) => BinaryOperator::Compare(Comparison::Equal),
        (operators::NOT_EQUALS, _) => BinaryOperator::Compare(Comparison::NotEqual),
        (operators::LESS, _) => BinaryOperator::Compare(Comparison::Less),
        (operators::LESS_EQUALS, _) => BinaryOperator::Compare(Comparison::LessOrEqual),
        (operators::GREATER, _) => BinaryOperator::Compare(Comparison::Greater),
        (operators::GREATER_EQUALS, _) => BinaryOperator::Compare(Comparison::GreaterOrEqual),
        (operators::ADD, _) => BinaryOperator::Arithmetic(Arithmetic::Add),
        (operators::SUBSTRACT, _) => BinaryOperator::Arithmetic(Arithmetic::Subtract),
        (operators::MULTIPLY, _) => BinaryOperator::Arithmetic(Arithmetic::Multiply),
        (operators::DIVIDE, _) => BinaryOperator::Arithmetic(Arithmetic::Divide),
        (operators::MODULO, _) => BinaryOperator::Arithmetic(Arithmetic::Remainder),
        ("contains", true) => BinaryOperator::Compare(Comparison::Contains),
        ("startsWith", true) => BinaryOperator::Compare(Comparison::StartsWith),
        ("endsWith", true) => BinaryOperator::Compare(Comparison::EndsWith),
        _unknown => return None,
    })
}

fn unary_type(operator: UnaryOperator, operand: &Typed) -> Checked<Type> {
    let given = operand.value_type;
    let convertible = (given.is_number() || given == Type::Text, "a number or a string");
    let ((is_accepted, expected), result) = match operator {
        UnaryOperator::Not => ((given == Type::Bool, "a bool"), Type::Bool),
        UnaryOperator::Negate => ((given.is_number(), "a number"), given),
        UnaryOperator::Size => {
            ((matches!(given, Type::Text | Type::List(_)), "a string or a list"), Type::Int)
        }
        UnaryOperator::LowerAscii | UnaryOperator::UpperAscii => {
            ((given == Type::Text, "a string"), Type::Text)
        }
        UnaryOperator::ToInt => (convertible, Type::Int),
        UnaryOperator::ToDouble => (convertible, Type::Double),
    };
    if is_accepted || given == Type::Json {
        Ok(result)
    } else {
        Err(operand.error(format!("expected {expected}, found {}", given.describe())))
    }
}

fn binary_type(operator: BinaryOperator, left: &Typed, right: &Typed, offset: usize) -> Checked<Type> {
    let types = [left.value_type, right.value_type];
    let refuse = |verb: &str, hint: &str| {
        let [left, right] = types.map(Type::describe);
        Err(ConditionError::new(offset, format!("cannot {verb} {left} and {right}{hint}")))
    };
    match operator {
        BinaryOperator::Arithmetic(operator) => match (operator, types) {
            (_, [Type::Int, Type::Int]) => Ok(Type::Int),
            (Arithmetic::Remainder, _) => refuse("take the remainder of", "; convert them with int()"),
            (_, [Type::Json, Type::Json]) => Ok(Type::Json),
            (_, [Type::Double | Type::Json, Type::Double | Type::Json]) => Ok(Type::Double),
            (Arithmetic::Add, [Type::Text | Type::Json, Type::Text | Type::Json]) => Ok(Type::Text),
            _other => refuse("calculate with", "; convert one with int() or double(), or write 2.0 for 2"),
        },
        BinaryOperator::Compare(Comparison::Contains | Comparison::StartsWith | Comparison::EndsWith) => {
            let wrong =
                [left, right].into_iter().find(|one| !matches!(one.value_type, Type::Text | Type::Json));
            wrong.map_or(Ok(Type::Bool), |wrong| {
                let hint = if matches!(wrong.value_type, Type::List(_)) { "; write x in list" } else { "" };
                Err(wrong.error(format!("expected a string, found {}{hint}", wrong.value_type.describe())))
            })
        }
        _comparison if !are_comparable(left.value_type, right.value_type) => {
            let hint = match types {
                [Type::Null, _] | [_, Type::Null] => "; use has() to test for a field",
                [Type::Text, other] | [other, Type::Text] if other.is_number() => {
                    "; convert the string with int()"
                }
                _other => "",
            };
            refuse("compare", hint)
        }
        BinaryOperator::Compare(Comparison::Equal | Comparison::NotEqual) => {
            check_literals(left, right).map(|()| Type::Bool)
        }
        _order if types.iter().any(|one| matches!(one, Type::Null | Type::List(_))) => refuse("order", ""),
        _order => check_literals(left, right).map(|()| Type::Bool),
    }
}

fn are_comparable(left: Type, right: Type) -> bool {
    match (left, right) {
        (Type::Json, _) | (_, Type::Json) => true,
        (Type::List(left), Type::List(right)) => are_comparable(*left, *right),
        _other => left == right || (left.is_number() && right.is_number()),
    }
}

/// Refuses a comparison of a variable with a string that it never holds.
fn check_literals(left: &Typed, right: &Typed) -> Checked<()> {
    for (one, other) in [(left, right), (right, left)] {
        let Node::Field(Field::Variable(variable), _index) = &one.node else { continue };
        let literals = match &other.node {
            Node::Constant(value) => std::slice::from_ref(value),
            Node::List(values) => values,
            _computed => continue,
        };
        let mut texts = literals.iter().filter_map(|literal| literal.as_text().ok());
        texts.try_for_each(|text| variable.check_text(text)).map_err(|why| other.error(why))?;
    }
    Ok(())
}

//! Type-checks a parsed expression and converts it to the tree that is evaluated.
//!
//! Variables are read by a dotted name, and entries of maps by a literal key. Every other use of a namespace or a map is
//! refused, so the fields that a condition reads are exactly those that it names.

mod calls;

use cel::common::ast::{ComprehensionExpr, Expr, IdedExpr, LiteralValue, SelectExpr, SourceInfo, operators};

use crate::condition::{Condition, ConditionError, Field, Node, Quantifier};
use crate::value::Value;
use crate::variable::{BODY, MapVariable, Type, Variable, all_names, suggestion};

/// The limit of [`Condition::cost`]. An operator, a field or a literal costs 1.
const MAX_COST: u32 = 1_000;

/// The factor on the cost of a quantifier's predicate.
const ASSUMED_ELEMENTS: u32 = 10;

const NAMESPACES: [&str; 5] = ["request", "prompt", "caller", "budget", "time"];

type Checked<T> = Result<T, ConditionError>;

/// An expression that has a value.
struct Typed {
    node: Node,
    value_type: Type,
    /// The start of the expression's own token, in bytes.
    offset: usize,
    /// The expression as a field path, if it is one.
    path: String,
}

/// An expression, or a name that is only the start of one.
enum Operand {
    Value(Typed),
    Namespace(&'static str),
    /// `None` is the body.
    Map(Option<MapVariable>),
}

struct Checker<'a> {
    positions: &'a SourceInfo,
    /// The name, type and list of the enclosing quantifier's variable.
    element: Option<(&'a str, Type, String)>,
    fields: Vec<String>,
    body_members: Vec<String>,
    cost: u32,
}

pub(crate) fn check(tree: &IdedExpr, positions: &SourceInfo) -> Checked<Condition> {
    let mut checker =
        Checker { positions, element: None, fields: Vec::new(), body_members: Vec::new(), cost: 0 };
    let root = checker.boolean(tree)?;
    let Checker { fields, body_members, cost, .. } = checker;
    Ok(Condition { root, fields, body_members, cost })
}

impl Typed {
    const fn new(node: Node, value_type: Type, offset: usize) -> Self {
        Self { node, value_type, offset, path: String::new() }
    }

    fn error(&self, message: impl Into<String>) -> ConditionError {
        ConditionError::new(self.offset, message)
    }

    fn literal_text(&self) -> Option<&str> {
        if let Node::Constant(Value::Text(text)) = &self.node { Some(text) } else { None }
    }

    /// The node, if it can have the type `wanted`.
    fn of_type(self, wanted: Type) -> Checked<Node> {
        if self.value_type == wanted || self.value_type == Type::Json {
            return Ok(self.node);
        }
        let hint = if wanted == Type::Bool { "; compare it with a value" } else { "" };
        Err(self.error(format!("expected {}, found {}{hint}", wanted.describe(), self.value_type.describe())))
    }
}

const fn map_name(map: Option<MapVariable>) -> &'static str {
    match map {
        Some(map) => map.name(),
        None => BODY,
    }
}

impl<'a> Checker<'a> {
    fn offset(&self, expression: &IdedExpr) -> usize {
        self.positions.offset_for(expression.id).map_or(0, |(start, _stop)| start as usize)
    }

    fn add_cost(&mut self, cost: u32, offset: usize) -> Checked<()> {
        self.cost += cost * if self.element.is_some() { ASSUMED_ELEMENTS } else { 1 };
        if self.cost > MAX_COST {
            let message = format!(
                "is too costly: the limit of {MAX_COST} is reached here; split it into several rules"
            );
            return Err(ConditionError::new(offset, message));
        }
        Ok(())
    }

    fn boolean(&mut self, expression: &'a IdedExpr) -> Checked<Node> {
        self.value(expression)?.of_type(Type::Bool)
    }

    fn value(&mut self, expression: &'a IdedExpr) -> Checked<Typed> {
        let message = match self.operand(expression)? {
            Operand::Value(value) => return Ok(value),
            Operand::Namespace(name) => {
                format!("{name} is not a value; use one of {}", fields_of(name).join(", "))
            }
            Operand::Map(map) => {
                format!("{0} cannot be used as a whole; name one entry, as in {0}[\"name\"]", map_name(map))
            }
        };
        // The parser places a selection at its dot.
        let dot = usize::from(matches!(expression.expr, Expr::Select(_)));
        Err(ConditionError::new(self.offset(expression) + dot, message))
    }

    fn operand(&mut self, expression: &'a IdedExpr) -> Checked<Operand> {
        let offset = self.offset(expression);
        self.add_cost(1, offset)?;
        let value = match &expression.expr {
            Expr::Ident(name) => return self.identifier(name, offset),
            Expr::Select(select) => return self.select(select, offset),
            Expr::Literal(literal) => constant(literal, offset)?,
            Expr::List(list) => self.list(&list.elements, offset)?,
            Expr::Call(call) => self.call(call, offset)?,
            Expr::Comprehension(comprehension) => self.quantifier(comprehension, offset)?,
            Expr::Map(_) | Expr::Struct(_) | Expr::Unspecified => {
                return Err(ConditionError::new(
                    offset,
                    "map and message literals are not supported; use a list",
                ));
            }
        };
        Ok(Operand::Value(value))
    }

    fn identifier(&self, name: &str, offset: usize) -> Checked<Operand> {
        if let Some((_name, value_type, list)) = self.element.as_ref().filter(|(own, ..)| *own == name) {
            let element = Typed::new(Node::Element, *value_type, offset);
            return Ok(Operand::Value(Typed { path: format!("{list}[]"), ..element }));
        }
        if let Some(namespace) = NAMESPACES.into_iter().find(|namespace| *namespace == name) {
            return Ok(Operand::Namespace(namespace));
        }
        let before = self.positions.source.get(..offset).and_then(|before| before.strip_suffix('-'));
        if before.is_some_and(|before| before.ends_with(char::is_alphanumeric)) {
            let hint = r#"write a name that has a hyphen in brackets, as in request.headers["x-tier"]"#;
            return Err(ConditionError::new(offset, format!("no variable `{name}`; {hint}")));
        }
        let qualified = all_names().into_iter().find(|full| full.split('.').nth(1) == Some(name));
        let hint = qualified.map_or_else(
            || format!("put a string in quotes, or start with one of {}", NAMESPACES.join(", ")),
            |full| format!("did you mean {full}?"),
        );
        Err(ConditionError::new(offset, format!("no variable `{name}`; {hint}")))
    }

    /// `operand.field`, or `has(operand.field)`.
    fn select(&mut self, select: &'a SelectExpr, offset: usize) -> Checked<Operand> {
        let operand = self.operand(&select.operand)?;
        let name = &select.field;
        let from = offset.max(self.offset(&select.operand));
        let found = self.positions.source.get(from..).and_then(|rest| rest.find(&format!(".{name}")));
        let offset = found.map_or(offset, |found| from + found + 1);
        let (field, value_type, path) = match operand {
            Operand::Namespace(namespace) => {
                let path = format!("{namespace}.{name}");
                let Some(variable) = Variable::named(&path) else {
                    return map_of(namespace, name, select.test)
                        .map_err(|why| ConditionError::new(offset, why));
                };
                (Field::Variable(variable), variable.value_type(), path)
            }
            Operand::Map(map) => self.entry(map, name, offset)?,
            Operand::Value(object) if object.value_type != Type::Json => {
                let message = format!("{} has no field `{name}`", object.value_type.describe());
                return Err(ConditionError::new(offset, message));
            }
            Operand::Value(object) if select.test => {
                let node = Node::HasMember(Box::new(object.node), name.clone());
                return Ok(Operand::Value(Typed::new(node, Type::Bool, offset)));
            }
            Operand::Value(object) => {
                let key = Value::Text(name.clone().into());
                let path = format!("{}.{name}", object.path);
                let node = Node::Index(Box::new([object.node, Node::Constant(key)]), self.register(&path));
                return Ok(Operand::Value(Typed { node, value_type: Type::Json, offset, path }));
            }
        };
        Ok(Operand::Value(if select.test {
            Typed::new(Node::Has(field), Type::Bool, offset)
        } else {
            Typed { node: Node::Field(field, self.register(&path)), value_type, offset, path }
        }))
    }

    /// The field of a map's entry, with its type and path.
    fn entry(
        &mut self,
        map: Option<MapVariable>,
        key: &str,
        offset: usize,
    ) -> Checked<(Field, Type, String)> {
        let Some(map) = map else {
            self.body_members.push(key.to_owned());
            return Ok((Field::Body(key.to_owned()), Type::Json, format!("{BODY}.{}", key.escape_debug())));
        };
        let key = map.check_key(key).map_err(|why| ConditionError::new(offset, why))?;
        let path = format!("{}[{key:?}]", map.name());
        Ok((Field::Entry(map, key), Type::Text, path))
    }

    /// The index by which an error names a missing field.
    fn register(&mut self, path: &str) -> u16 {
        self.fields.push(path.to_owned());
        u16::try_from(self.fields.len() - 1).unwrap_or(u16::MAX)
    }

    fn list(&mut self, elements: &'a [IdedExpr], offset: usize) -> Checked<Typed> {
        let mut values = Vec::new();
        let mut common = None;
        for element in elements {
            let element = self.value(element)?;
            let own = element.value_type;
            let Node::Constant(value) = element.node else {
                return Err(element.error("a list may hold only numbers, strings and bools; use == and ||"));
            };
            common = Some(match common.unwrap_or(own) {
                same if same == own => same,
                // Mixed numbers are checked at run time.
                Type::Int | Type::Double | Type::Json if own.is_number() => Type::Json,
                other => {
                    let message = format!("a list mixes {} and {}", other.describe(), own.describe());
                    return Err(ConditionError::new(element.offset, message));
                }
            });
            values.push(value);
        }
        let element_type = match common {
            Some(Type::Bool) => &Type::Bool,
            Some(Type::Int) => &Type::Int,
            Some(Type::Double) => &Type::Double,
            Some(Type::Text) => &Type::Text,
            _any => &Type::Json,
        };
        Ok(Typed::new(Node::List(values), Type::List(element_type), offset))
    }

    fn quantifier(&mut self, comprehension: &'a ComprehensionExpr, offset: usize) -> Checked<Typed> {
        let error = |message: &str| Err(ConditionError::new(offset, message));
        let Some((quantifier, predicate)) = expanded_macro(comprehension) else {
            return error("map() and filter() are not supported; use exists(), all() or exists_one()");
        };
        if self.element.is_some() {
            return error("exists(), all() and exists_one() cannot be nested; the time would be quadratic");
        }
        let list = self.value(&comprehension.iter_range)?;
        let element_type = match list.value_type {
            Type::List(element_type) => *element_type,
            Type::Json => Type::Json,
            other => return Err(list.error(format!("expected a list, found {}", other.describe()))),
        };
        self.element = Some((&comprehension.iter_var, element_type, list.path));
        let predicate = self.boolean(predicate)?;
        self.element = None;
        Ok(Typed::new(Node::Quantified(quantifier, Box::new([list.node, predicate])), Type::Bool, offset))
    }
}

/// The quantifier and predicate from which the parser has built a loop.
fn expanded_macro(comprehension: &ComprehensionExpr) -> Option<(Quantifier, &IdedExpr)> {
    let (Expr::Literal(_), Expr::Call(step)) = (&comprehension.accu_init.expr, &comprehension.loop_step.expr)
    else {
        return None;
    };
    match (step.func_name.as_str(), step.args.as_slice()) {
        (operators::LOGICAL_AND, [_result, predicate]) => Some((Quantifier::All, predicate)),
        (operators::LOGICAL_OR, [_result, predicate]) => Some((Quantifier::Exists, predicate)),
        (operators::CONDITIONAL, [predicate, ..]) => Some((Quantifier::ExistsOne, predicate)),
        _other => None,
    }
}

fn constant(literal: &LiteralValue, offset: usize) -> Checked<Typed> {
    let (value, value_type) = match literal {
        LiteralValue::Null => (Value::Null, Type::Null),
        LiteralValue::Boolean(flag) => (Value::Bool(*flag.inner()), Type::Bool),
        LiteralValue::Int(number) => (Value::Int(*number.inner()), Type::Int),
        LiteralValue::Double(number) => (Value::Double(*number.inner()), Type::Double),
        LiteralValue::String(text) => (Value::Text(text.inner().to_owned().into()), Type::Text),
        LiteralValue::UInt(_) => {
            return Err(ConditionError::new(offset, "uint is not supported; remove the `u`"));
        }
        LiteralValue::Bytes(_) => {
            return Err(ConditionError::new(offset, "bytes are not supported; use a string"));
        }
    };
    Ok(Typed::new(Node::Constant(value), value_type, offset))
}

/// Resolves a field of a namespace that is not a [`Variable`].
fn map_of(namespace: &str, name: &str, is_test: bool) -> Result<Operand, String> {
    let path = format!("{namespace}.{name}");
    let map = MapVariable::named(&path);
    if map.is_none() && path != BODY {
        let elsewhere = all_names().into_iter().find(|full| full.split('.').nth(1) == Some(name));
        let hint = elsewhere
            .map_or_else(|| suggestion(name, &fields_of(namespace)), |full| format!("did you mean {full}?"));
        return Err(format!("{namespace} has no field `{name}`; {hint}"));
    }
    if is_test {
        return Err(format!("{path} is always present; test for one entry, as in \"name\" in {path}"));
    }
    Ok(Operand::Map(map))
}

fn fields_of(namespace: &str) -> Vec<&'static str> {
    all_names().into_iter().filter_map(|name| name.strip_prefix(namespace)?.strip_prefix('.')).collect()
}

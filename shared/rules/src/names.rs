//! Finds the names of apps and keys that a condition treats differently from others.

use base::WallMs;
use wire::calendar::BudgetTimeZone;

use crate::condition::{Condition, Field, FieldFilter, Node};
use crate::evaluate::{Evaluator, Facts};
use crate::value::Value;
use crate::variable::{MapVariable, Variable};

impl Condition {
    /// Whether a caller of `tenant` may get another result because its app has this name.
    pub fn singles_out_app(&self, tenant: &str, name: &str) -> bool {
        let known = |field: &Field| matches!(field, Field::Variable(Variable::Tenant | Variable::App));
        self.singles_out(NamedCaller { tenant, variable: Variable::App, name }, known)
    }

    /// Whether a caller of `tenant` may get another result because its key has this name.
    pub fn singles_out_key(&self, tenant: &str, name: &str) -> bool {
        let known = |field: &Field| matches!(field, Field::Variable(Variable::Tenant | Variable::Key));
        self.singles_out(NamedCaller { tenant, variable: Variable::Key, name }, known)
    }

    /// Compares the name with the empty one, which no caller has.
    fn singles_out(&self, named: NamedCaller<'_>, known: FieldFilter) -> bool {
        let unnamed = NamedCaller { name: "", ..named };
        let evaluators = [&named, &unnamed].map(|facts| Evaluator::partial(facts, known, 0));
        differs(&self.root, named.variable, &evaluators)
    }
}

/// A caller of which only the tenant and one name are known.
#[derive(Clone, Copy)]
struct NamedCaller<'a> {
    tenant: &'a str,
    variable: Variable,
    name: &'a str,
}

impl Facts for NamedCaller<'_> {
    fn variable(&self, variable: Variable) -> Option<Value<'_>> {
        Some(Value::Text(if variable == self.variable { self.name } else { self.tenant }.into()))
    }

    fn entry(&self, _map: MapVariable, _key: &str) -> Option<Value<'_>> {
        None
    }

    fn body(&self) -> &[u8] {
        b"{}"
    }

    fn time(&self) -> Option<WallMs> {
        None
    }
}

/// Whether the evaluators may disagree about `node`. A comparison of the name with an unknown value may.
fn differs(node: &Node, variable: Variable, evaluators: &[Evaluator<'_>; 2]) -> bool {
    if !node.reads(&|field| *field == Field::Variable(variable)) {
        return false;
    }
    let zone = BudgetTimeZone::default();
    if let [Ok(named), Ok(unnamed)] = evaluators.each_ref().map(|one| one.holds_node(node, &zone)) {
        return named != unnamed;
    }
    let operands = if let Node::And(pair) | Node::Or(pair) = node {
        pair.as_slice()
    } else if let Node::Conditional(parts) = node {
        parts.as_slice()
    } else if let Node::Unary(_operator, operand) = node {
        std::slice::from_ref(&**operand)
    } else {
        return true;
    };
    operands.iter().any(|operand| differs(operand, variable, evaluators))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_singled_out_only_where_it_can_change_the_result() {
        for (when, expected) in [
            (r#"caller.app == "ops""#, [true, false]),
            (r#"!(caller.app in ["ops", "ci"]) && request.stream"#, [true, false]),
            (r#"request.stream || caller.app.startsWith("w")"#, [false, true]),
            (r#"caller.tenant == "other" && request.stream && caller.app == "ops""#, [false, false]),
            (r#"caller.key == "ops""#, [false, false]),
            ("caller.app == caller.labels.home", [true, true]),
        ] {
            let condition = Condition::compile(when).unwrap();
            assert_eq!(
                ["ops", "web"].map(|name| condition.singles_out_app("acme", name)),
                expected,
                "{when}"
            );
        }
    }
}

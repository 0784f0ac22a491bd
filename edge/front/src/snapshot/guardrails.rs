//! Compiled guardrails. Each is compiled once, when its definition changes, and shared by every call that it applies to.

use std::sync::{Arc, OnceLock};

use base::{Name, SharedMap};
use egress::{FairSemaphore, FetchPool};
use guardrails::{Action, RuleSet, RuleSpec};
use ring::digest::{self, Digest, SHA256};
use wire::catalog::guardrail::{GuardrailMode, GuardrailOptions};
use wire::catalog::{Catalog, Guardrail};

/// All guardrails by name. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct GuardrailTable(SharedMap<Name, Arc<CompiledGuardrail>>);

/// A guardrail with its automata, or with the connections to its external guard.
#[derive(Debug)]
pub struct CompiledGuardrail {
    pub definition: Guardrail,
    pub digest: Digest,
    /// `None` for an external guard, and for rules that this release cannot compile.
    pub rules: Option<RuleSet>,
    redaction: OnceLock<Option<RuleSet>>,
    /// Limits the concurrent calls of an external guard.
    pub slots: OnceLock<Arc<FairSemaphore>>,
    pub connections: FetchPool,
}

impl GuardrailTable {
    /// The table for `new`, given that this is the table for `old`.
    pub(super) fn successor(&self, old: &Catalog, new: &Catalog) -> Self {
        let mut next = self.clone();
        for change in old.guardrails.diff(&new.guardrails) {
            match change.new {
                Some(new) => next.0.insert(new.name.clone(), Arc::new(CompiledGuardrail::new(new))),
                None => next.0.remove(change.key),
            };
        }
        next
    }

    pub fn get(&self, name: &Name) -> Option<&Arc<CompiledGuardrail>> {
        self.0.get(name)
    }
}

impl CompiledGuardrail {
    fn new(definition: &Guardrail) -> Self {
        Self {
            digest: digest::digest(&SHA256, &serde_json::to_vec(definition).unwrap_or_default()),
            rules: compile(
                definition,
                (definition.mode == GuardrailMode::Observe).then_some(Action::Observe),
            ),
            redaction: OnceLock::new(),
            slots: OnceLock::new(),
            connections: FetchPool::default(),
            definition: definition.clone(),
        }
    }

    pub const fn name(&self) -> &Name {
        &self.definition.name
    }

    pub fn is_enforced(&self) -> bool {
        self.definition.mode == GuardrailMode::Enforce
    }

    /// The options that take effect, which in the mode `observe` are none that change or refuse a call.
    pub fn options(&self) -> GuardrailOptions {
        let options = self.definition.options;
        if self.is_enforced() {
            options
        } else {
            GuardrailOptions { rechecks_history: options.rechecks_history, ..Default::default() }
        }
    }

    pub fn is_external(&self) -> bool {
        self.definition.external().is_some()
    }

    /// The rules with every match masked, for the content log. The first call compiles them.
    pub fn redaction(&self) -> Option<&RuleSet> {
        self.redaction.get_or_init(|| compile(&self.definition, Some(Action::Mask))).as_ref()
    }
}

/// Compiles a guardrail's rules, with `action` in place of their own if it is given.
fn compile(definition: &Guardrail, action: Option<Action>) -> Option<RuleSet> {
    if definition.external().is_some() {
        return None;
    }
    let specs = definition.rules().iter().map(RuleSpec::from);
    let specs: Vec<_> =
        specs.map(|spec| RuleSpec { action: action.unwrap_or(spec.action), ..spec }).collect();
    let compiled = RuleSet::compile(&specs).ok();
    if compiled.is_none() {
        tracing::error!(guardrail = %definition.name, "cannot compile a guardrail; upgrade this edge to central's release");
    }
    compiled
}

//! Names the action and the target of each command for its audit record.

use base::{Name, NanoUsd, TenantName};
use wire::catalog::ObjectId;
use wire::regions::OrderKind;

use crate::access::sources::SourceCommand;
use crate::access::{AdminTokenCommand, tenant_of};
use crate::acme::AcmeChange;
use crate::audit::{AuditCommand, DiffOperation, ObjectDiff};
use crate::catalog::rename::RegionRename;
use crate::events::EventCommand;
use crate::identities::{IdentityCommand, token_id};
use crate::ledger::{Decision, DecisionKind};
use crate::regions::SteerCommand;
use crate::registration::RegistrationCommand;
use crate::removal::RemovalCommand;
use crate::rollouts::{RolloutChange, RolloutCommand, RolloutPhase};
use crate::state::ReplicatedState;
use crate::tenants::retention::Erasure;
use crate::{CatalogChange, Command, CredentialId, StagedChange};

/// The description of a command, taken before it is applied.
#[derive(Debug, Default)]
pub(super) struct AuditSubject {
    pub(super) action: &'static str,
    pub(super) target: String,
    /// The tenant of a change that has no diff.
    pub(super) tenant: Option<TenantName>,
    /// The reason for a change that begins no epoch.
    pub(super) note: String,
    /// The credentials that the command replaces.
    pub(super) credentials: Vec<ObjectDiff>,
    /// Whether the command, unless refused, gets a record even if the configuration stays the same.
    pub(super) is_change: bool,
}

impl AuditSubject {
    fn new(action: &'static str, target: impl ToString, is_change: bool) -> Self {
        Self { action, target: target.to_string(), is_change, ..Self::default() }
    }
}

impl ReplicatedState {
    /// `is_requested` tells an operator's command from one of central's own.
    pub(super) fn audit_subject(&self, command: &Command, is_requested: bool) -> AuditSubject {
        let subject = |action, is_change| AuditSubject { action, is_change, ..AuditSubject::default() };
        match command {
            Command::ChangeCatalog(change) | Command::Staged(StagedChange::Commit { change, .. }) => {
                catalog_subject(change)
            }
            Command::ChangeKeys(_) => subject("keys.change", false),
            Command::Impose(named) => AuditSubject {
                tenant: self.catalog.object(&named.0).and_then(|one| tenant_of(&self.catalog, &one).cloned()),
                note: named.1.iter().map(String::as_str).collect::<Vec<_>>().join(", "),
                ..AuditSubject::new("config.impose", &named.0, true)
            },
            Command::KeySetFetched(fetch) => AuditSubject {
                note: format!("signing keys {}", fetch.key_ids()),
                ..AuditSubject::new("issuer.keys", &fetch.issuer, fetch.changes_keys(&self.catalog))
            },
            Command::Rollback { to, .. } => {
                AuditSubject::new("config.rollback", format!("epoch {to}"), false)
            }
            Command::Revert(revert) => {
                AuditSubject::new("config.rollback", format!("objects of epoch {}", revert.0), false)
            }
            Command::RenameRegion(rename) => self.rename_subject(&rename.0),
            Command::ShareLimits(is_shared) => AuditSubject::new(
                "limits.default",
                if *is_shared { "shared" } else { "edge" },
                *is_shared != self.identities.shares_limits,
            ),
            Command::RaiseLevel { to } => AuditSubject::new("level.raise", to, *to > self.level()),
            Command::SetMembers(members) => {
                let listed: Vec<_> = members.iter().map(|(id, node)| format!("{id} {}", node.name)).collect();
                AuditSubject::new("members.change", listed.join(", "), *members != self.registry.members)
            }
            Command::Decide(decision) => self.decision_subject(decision),
            Command::Steer(steer) => self.steering_subject(steer, is_requested),
            Command::SetPlacedReplicas(region, _ready) => {
                AuditSubject::new("placement.replicas", region, false)
            }
            Command::Identity(identity) => identity_subject(identity),
            Command::AdminToken(command) => self.admin_token_subject(command),
            Command::Console(command) => subject("console.link", command.adds_link()),
            Command::Acme(acme) => match &acme.change {
                AcmeChange::Account(_) => subject("acme.account", true),
                AcmeChange::Certificate(name, _) => AuditSubject::new("acme.certificate", name, true),
            },
            Command::Recover(recovery) => AuditSubject::new("mesh.recover", &recovery.edge, false),
            Command::Removal(command) => self.removal_subject(command),
            Command::RefreshCredential(refresh) => AuditSubject {
                credentials: vec![credential_diff(&refresh.of)],
                ..subject(
                    "credential.refresh",
                    self.credentials.get(&refresh.of).is_some_and(|sealed| sealed.nonce == refresh.replaces),
                )
            },
            Command::ServerRegistration(registration) => registration_subject(registration),
            Command::Verified(run) => AuditSubject::new("model.verify", &run.model, is_requested),
            Command::Erase(Erasure::Tenant(name)) => AuditSubject::new("tenant.erase", name, true),
            // The deletion has its own record.
            Command::Erase(Erasure::Deletion(_)) => subject("tenant.erase", false),
            Command::PurgeCache(purge) => AuditSubject::new("cache.purge", &purge.scope, false),
            Command::ApproveTools(change) => AuditSubject::new("mcp.approvals", &change.server, false),
            Command::FeedRead(_) => subject("provider.status", false),
            Command::Rollout(rollout) => match &**rollout {
                RolloutCommand::Start { spec, .. } => AuditSubject::new("rollout.start", &spec.name, false),
                RolloutCommand::Change(change) => self.rollout_subject(change),
                RolloutCommand::Report { .. } => subject("rollout.change", false),
            },
            Command::Audit(audit) => match &**audit {
                AuditCommand::SetKey { key, .. } => AuditSubject::new("audit.key", &key.public, true),
                AuditCommand::Trim(before) => AuditSubject {
                    note: "the log reached its size limit".to_owned(),
                    ..AuditSubject::new(
                        "audit.trim",
                        format!("records below {before}"),
                        *before > self.audit.expired(),
                    )
                },
                AuditCommand::Record(_) | AuditCommand::Expire(_) => subject("audit", false),
            },
            Command::UsageStore(command) if **command == crate::usage_store::UsageStoreCommand::Cancel => {
                subject("usage.cancel_migration", is_requested)
            }
            Command::UsageStore(_) => subject("usage.migrate", is_requested),
            Command::Events(command) => event_subject(command),
            Command::Staged(_) => subject("config.change", false),
            _other => subject("state.change", is_requested),
        }
    }

    fn rename_subject(&self, RegionRename { from, to }: &RegionRename) -> AuditSubject {
        let is_change = from != to && self.renamed_regions().get(from) != Some(to);
        AuditSubject::new("region.rename", format!("{from} to {to}"), is_change)
    }

    fn removal_subject(&self, command: &RemovalCommand) -> AuditSubject {
        let pending = &self.registry.removals;
        match command {
            RemovalCommand::Begin(target, _) => {
                AuditSubject::new("removal.begin", target, !pending.contains_key(target))
            }
            RemovalCommand::Finish(target) => {
                AuditSubject::new("removal.finish", target, pending.contains_key(target))
            }
            RemovalCommand::SetMove((target, objects)) => {
                AuditSubject::new("removal.force", target, objects.is_some() && pending.contains_key(target))
            }
            RemovalCommand::Recover(_) => AuditSubject::new("mesh.recover", "", true),
        }
    }

    /// A pause changes the rollout's record but not the configuration.
    fn rollout_subject(&self, change: &RolloutChange) -> AuditSubject {
        let action = match change.phase {
            RolloutPhase::Aborted => "rollout.abort",
            RolloutPhase::Promoted => "rollout.promote",
            RolloutPhase::Paused => "rollout.pause",
            RolloutPhase::Running | RolloutPhase::Finished => "rollout.change",
        };
        let is_change = self.rollouts.get(&change.name).is_some_and(|record| !change.is_made_in(record));
        AuditSubject { note: change.note.clone(), ..AuditSubject::new(action, &change.name, is_change) }
    }

    fn decision_subject(&self, decision: &Decision) -> AuditSubject {
        let is_new = !self.ledger.decisions().any(|known| known.decision.id == decision.id);
        let subject = match &decision.kind {
            DecisionKind::Lost { edge, refund: false, .. } => {
                AuditSubject::new("credit.write_off", edge, is_new)
            }
            DecisionKind::Lost { edge, refund: true, .. } => AuditSubject::new("credit.refund", edge, is_new),
            DecisionKind::Reserve((edge, _)) => AuditSubject::new("credit.reserve", edge, is_new),
            DecisionKind::Reprice(done) => {
                let [since, until] = [done.terms.since, done.terms.until].map(base::WallMs::as_millis);
                let target = format!("model {} from {since} until {until} {:+}", done.model, done.amount);
                AuditSubject::new("credit.reprice", target, is_new)
            }
            DecisionKind::RefundCrash(crash) => {
                let target = format!("{} life {}", crash.edge, crash.incarnation);
                AuditSubject::new("credit.refund_crash", target, is_new)
            }
            DecisionKind::Correct { budget, amount, credit, .. }
            | DecisionKind::CorrectUser { budget, amount, credit, .. } => {
                let target = format!("budget {budget} {}{}", if *credit { '-' } else { '+' }, amount.0);
                AuditSubject {
                    tenant: self.budget_tenant(budget),
                    ..AuditSubject::new("credit.correct", target, is_new)
                }
            }
        };
        AuditSubject { note: format!("decision {}: {}", decision.id, decision.reason), ..subject }
    }

    fn admin_token_subject(&self, command: &AdminTokenCommand) -> AuditSubject {
        let (action, changed) = match command {
            AdminTokenCommand::Create(hash, token) => {
                ("admin_token.create", self.admin_tokens().get(hash).is_none().then_some(&**token))
            }
            AdminTokenCommand::Revoke(hash) => {
                ("admin_token.revoke", self.admin_tokens().get(hash).filter(|token| token.revoked.is_none()))
            }
            AdminTokenCommand::Used(_) => ("admin_token.use", None),
        };
        let Some(token) = changed else { return AuditSubject::new(action, "", false) };
        let role = token.identity.grant.as_ref().map_or("by bindings", |grant| grant.role.as_str());
        AuditSubject {
            tenant: token.identity.tenant().cloned(),
            note: format!("role {role}, for {} s", token.expires.since(token.created).as_secs()),
            ..AuditSubject::new(action, &token.identity.name, true)
        }
    }

    fn budget_tenant(&self, budget: &Name) -> Option<TenantName> {
        let budget = self.catalog.object(&ObjectId::Budget(budget.clone()))?;
        tenant_of(&self.catalog, &budget).cloned()
    }

    /// Traffic plans and the waves of a placement follow the load, and get no record.
    fn steering_subject(&self, steer: &SteerCommand, is_requested: bool) -> AuditSubject {
        match steer {
            SteerCommand::Order { site, kind: OrderKind::Drain, .. } => {
                AuditSubject::new("region.drain", site, true)
            }
            SteerCommand::Order { site, kind: OrderKind::Shift, .. } => {
                AuditSubject::new("region.shift", site, true)
            }
            SteerCommand::Return(site, None) => AuditSubject::new("region.return", site, true),
            SteerCommand::Return(site, Some(model)) => {
                AuditSubject::new("region.return", format!("{site} {model}"), true)
            }
            SteerCommand::Latch(latch, cause) => {
                let replica = latch.replica.as_ref().map(|name| format!(" {name}")).unwrap_or_default();
                let target = format!("{} {}{replica}", latch.site, latch.model);
                let subject =
                    AuditSubject::new("region.latch", target, !self.regions.latches.contains_key(latch));
                AuditSubject { note: cause.as_str().to_owned(), ..subject }
            }
            SteerCommand::Place(_) => AuditSubject::new("placement.apply", "", true),
            SteerCommand::Auto(is_on) => AuditSubject::new("placement.auto", is_on, true),
            SteerCommand::Plan(..) | SteerCommand::NextWave(_) => {
                AuditSubject::new("region.plan", "", is_requested)
            }
        }
    }
}

fn catalog_subject(change: &CatalogChange) -> AuditSubject {
    let credentials = change.credentials.iter().map(|(of, _sealed)| credential_diff(of)).collect();
    AuditSubject { action: "config.change", credentials, ..AuditSubject::default() }
}

/// The progress of deliveries gets no record.
fn event_subject(command: &EventCommand) -> AuditSubject {
    match command {
        EventCommand::SetCurrency(Some(currency)) => AuditSubject {
            note: format!("{} for a dollar", settings::decimal::text(NanoUsd(currency.nanos_per_usd))),
            ..AuditSubject::new("currency.set", &currency.code, true)
        },
        EventCommand::SetCurrency(None) => AuditSubject::new("currency.clear", "", true),
        EventCommand::AcceptGaps(upto) => AuditSubject {
            note: format!("up to log entry {}", upto),
            ..AuditSubject::new("usage.accept_gaps", "", true)
        },
        EventCommand::KafkaExported(_) | EventCommand::Observe(_) | EventCommand::Progress { .. } => {
            AuditSubject::new("state.change", "", false)
        }
    }
}

fn credential_diff(of: &CredentialId) -> ObjectDiff {
    let object = format!("credential of {of}");
    ObjectDiff { object, operation: DiffOperation::Update, fields: Vec::new(), truncated: false }
}

/// The caller compares the identities to find out whether the command changed them.
fn identity_subject(command: &IdentityCommand) -> AuditSubject {
    let (action, target) = match command {
        IdentityCommand::Source(command) => {
            let SourceCommand::Transfer { from, credentials, .. } = &**command else {
                return AuditSubject::new("operator.admit", "", false);
            };
            let note = credentials.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
            return AuditSubject { note, ..AuditSubject::new("credentials.transfer", from, true) };
        }
        IdentityCommand::SetIssuer(Some(_)) => ("ca.delegate", String::new()),
        IdentityCommand::SetIssuer(None) => ("ca.withdraw", String::new()),
        IdentityCommand::CreateToken(hash, terms) => {
            let kind = if terms.is_for_machines { " machine" } else { "" };
            ("join_token.create", format!("{} for {}{kind} in {}", token_id(hash), terms.role, terms.region))
        }
        IdentityCommand::RevokeToken(hash) => ("join_token.revoke", token_id(hash)),
        IdentityCommand::Join { token, name, .. } => {
            ("node.join", format!("{name} with {}", token_id(token)))
        }
        IdentityCommand::JoinMachine(join) => {
            ("node.join", format!("machine at {} with {}", join.host.0, token_id(&join.token)))
        }
        IdentityCommand::Revoke { role, name } => ("node.revoke", format!("{role} {name}")),
        IdentityCommand::Deregister { edge: name, .. } | IdentityCommand::Release(name) => {
            ("node.remove", name.to_string())
        }
        IdentityCommand::SetAdminAddress((name, address)) => {
            ("node.address", format!("admin API of {name} at {}", address.as_deref().unwrap_or("loopback")))
        }
        IdentityCommand::Expire((name, _registered)) => ("node.expire", name.to_string()),
        IdentityCommand::SetHost(name, (host, port)) => ("node.address", format!("{name} at {host}:{port}")),
    };
    AuditSubject::new(action, target, false)
}

fn registration_subject(command: &RegistrationCommand) -> AuditSubject {
    let (action, target) = match command {
        RegistrationCommand::IssueToken { model, .. } => ("replica_token.create", model.to_string()),
        RegistrationCommand::RevokeToken { model, .. } => ("replica_token.revoke", model.to_string()),
        RegistrationCommand::Add { model, replica, .. } => {
            ("replica.register", format!("{} of {model} at {}", replica.name, replica.url))
        }
        RegistrationCommand::Remove { region, .. } => ("replica.deregister", region.to_string()),
    };
    AuditSubject::new(action, target, false)
}

//! Writes the audit records of each command while it is applied. Whatever changes the configuration gets records,
//! whoever proposed it; [`subject`] lists the other commands that do.

mod subject;

use std::sync::Arc;

use base::level::FIRST_LEVEL;
use base::{Feature, Revision, WallMs};
use wire::catalog::Catalog;

use super::{ApplyTime, ReplicatedState};
use crate::audit::diff::{self, TenantDiffs};
use crate::audit::{
    AuditActor, AuditCategory, AuditCommand, AuditContext, AuditEntry, AuditEvent, AuditHead, AuditRecord,
    AuditResult, AuditState, RaftMembers, members,
};
use crate::{Command, CommandReply, StateEffect};
use subject::AuditSubject;

impl ReplicatedState {
    /// The replicated part of the audit log.
    pub const fn audit(&self) -> &AuditState {
        &self.audit
    }

    /// The audit log's extent.
    pub fn audit_head(&self) -> AuditHead {
        let audit = self.audit();
        AuditHead { era: self.era.0, size: audit.size(), root: audit.root(), expired: audit.expired() }
    }

    /// Applies a membership entry of the Raft log at `revision`, and returns its records. Such an entry has no time, so
    /// they repeat that of the record before.
    pub fn apply_membership(
        &mut self,
        revision: Revision,
        old: &RaftMembers,
        new: &RaftMembers,
    ) -> Vec<AuditEntry> {
        let changes = members::between(old, new);
        if self.level() == FIRST_LEVEL || changes.is_empty() {
            return Vec::new();
        }
        let event = AuditEvent::new(AuditCategory::Change, AuditActor::system("raft"), "", "members.commit");
        let template = self.new_record(revision, self.audit.newest_time(), event);
        let append = |changes| self.audit.append(AuditRecord { changes, ..template.clone() });
        diff::split(changes).into_iter().map(append).collect()
    }

    /// Applies one command, and adds its audit records to `records`.
    pub(super) fn apply_audited(
        &mut self,
        now: ApplyTime,
        command: &Command,
        effects: &mut Vec<StateEffect>,
        records: &mut Vec<AuditEntry>,
    ) -> CommandReply {
        let (context, command) = match command {
            Command::Attributed(attributed) => (Some(&attributed.context), &attributed.command),
            other => (None, other),
        };
        if let Some(reply) = context.and_then(|context| self.audit.reply_to(context.id)) {
            return reply.clone();
        }
        let mut subject = self.audit_subject(command, context.is_some());
        let catalog = self.shared_catalog();
        let identities =
            matches!(command, Command::Identity(_) | Command::Recover(_)).then(|| self.identities.clone());
        let reply = self.apply_command(now, command, effects);
        // Nodes of the first release keep no audit log; all members must reach the same state.
        if self.level() == FIRST_LEVEL || matches!(reply, CommandReply::Refused(_) | CommandReply::Superseded)
        {
            return reply;
        }
        self.history.attribute(catalog.epoch, context);
        subject.is_change |= identities.is_some_and(|before| before != self.identities);
        // A fetch that finds the same keys changes only their time.
        let is_confirmation = matches!(command, Command::KeySetFetched(_)) && !subject.is_change;
        let has_new_catalog = !is_confirmation && !Arc::ptr_eq(&catalog, self.catalog.shared());
        if has_new_catalog && self.supports(Feature::ImposedRestrictions) {
            // A rollback also restores what tenants had set.
            let author =
                context.filter(|_| !matches!(command, Command::Rollback { .. } | Command::Revert(_)));
            let level = self.level();
            self.imposed.follow(&catalog, &self.catalog, author.map(|context| &context.actor), level);
        }
        let before = records.len();
        if let Command::Audit(audit) = command
            && let AuditCommand::Record(events) = &**audit
        {
            for event in events {
                let record = self.new_record(now.stamp.revision, now.at, event.clone());
                records.push(self.audit.append(record));
            }
        } else if subject.is_change || has_new_catalog {
            self.record_change(now, (context, subject), &catalog, records);
        }
        // A decision is recognized by its own ID, and its reply can be large.
        if let Some(context) =
            context.filter(|_| records.len() > before && !matches!(command, Command::Decide(_)))
        {
            self.audit.remember(context.id, reply.clone());
        }
        reply
    }

    /// Appends the records of a change that no command names, which was applied to the configuration `old`.
    pub(super) fn record_own_change(
        &mut self,
        now: ApplyTime,
        (action, note): (&'static str, &str),
        old: &Catalog,
        records: &mut Vec<AuditEntry>,
    ) {
        let subject =
            AuditSubject { action, note: note.to_owned(), is_change: true, ..AuditSubject::default() };
        self.record_change(now, (None, subject), old, records);
    }

    /// Appends the record of a restore, which no log entry holds.
    pub(super) fn record_restore(&mut self, revision: Revision, at: WallMs, note: &str) -> AuditEntry {
        let event = AuditEvent::new(AuditCategory::Change, AuditActor::system("restore"), "", "mesh.restore");
        let record = self.new_record(revision, at, event.with_result(AuditResult::Done, note));
        let epoch = Some(self.epoch().0);
        self.audit.append(AuditRecord { epoch, ..record })
    }

    /// Appends the records of a command that was applied to the configuration `old`: at least one for each tenant whose
    /// objects changed, and none if nothing changed.
    fn record_change(
        &mut self,
        now: ApplyTime,
        (context, subject): (Option<&AuditContext>, AuditSubject),
        old: &Catalog,
        records: &mut Vec<AuditEntry>,
    ) {
        let mut diffs: TenantDiffs = diff::between(old, &self.catalog);
        let epoch = self.history.records().next_back().filter(|record| record.epoch != old.epoch);
        if diffs.is_empty() && epoch.is_none() && !subject.is_change {
            return;
        }
        if diffs.is_empty() || !subject.credentials.is_empty() {
            diffs.entry(subject.tenant).or_default().extend(subject.credentials);
        }
        let (actor, request) = match context {
            Some(context) => (context.actor.clone(), context.request.as_str()),
            None => (AuditActor::system(epoch.map_or("central", |record| record.by.as_str())), ""),
        };
        let event = AuditEvent::new(AuditCategory::Change, actor, request, subject.action)
            .with_target(&subject.target)
            .with_result(
                AuditResult::Done,
                epoch.map_or(subject.note.as_str(), |record| record.note.as_str()),
            );
        let epoch = epoch.map(|record| record.epoch.0);
        let template = AuditRecord { epoch, ..self.new_record(now.stamp.revision, now.at, event) };
        for (tenant, objects) in diffs {
            if base::mutant!(TenantChangeNotAudited) && tenant.is_some() {
                continue;
            }
            for changes in diff::split(objects) {
                let tenant = tenant.as_ref().map(ToString::to_string);
                records.push(self.audit.append(AuditRecord { tenant, changes, ..template.clone() }));
            }
        }
    }

    /// A record that has no sequence number yet.
    fn new_record(&self, revision: Revision, at: WallMs, event: AuditEvent) -> AuditRecord {
        let AuditEvent { category, actor, request, action, target, tenant, result, note, count } = event;
        let time = at.as_millis();
        let era = self.era.0;
        let entry = revision.0;
        let position = AuditRecord { time, era, entry, ..AuditRecord::default() };
        AuditRecord { category, actor, request, action, target, tenant, result, note, count, ..position }
    }
}

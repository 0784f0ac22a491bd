//! Ends each credential whose source has ended, in the log entry that ends the source.
//!
//! No command knows what depends on it. After any that may end a source, [`ReplicatedState::end_orphans`] checks all
//! credentials, until none is left to end. An end is final: a source that returns revives nothing.

use base::{Feature, Name, UserHash, WallMs};
use wire::catalog::Catalog;

use super::catalog::ChangeAuthor;
use super::{ApplyTime, ReplicatedState};
use crate::access::sources::{
    Credential, CredentialsBySource, FirstOperator, MAX_OPERATORS, MAX_USERS, SourceCommand, Sources,
};
use crate::access::{AdminTokenCommand, Grants, Principal, TokenIdentity};
use crate::audit::AuditEntry;
use crate::identities::IdentityCommand;
use crate::keys::personal;
use crate::registration::{self, RegistrationCommand};
use crate::{Command, CommandRejection, CommandReply, StateEffect};

/// The author of the epochs that follow from sources.
const AUTHOR: &str = "central";
const TRANSFER_NOTE: &str = "take over replica tokens";
/// Maximum number of credentials that an audit record names.
const MAX_NAMED: usize = 32;

impl ReplicatedState {
    /// Applies one command, and ends the credentials that lose their source before or by it.
    pub(super) fn apply_with_sources(
        &mut self,
        now: ApplyTime,
        command: &Command,
        effects: &mut Vec<StateEffect>,
        records: &mut Vec<AuditEntry>,
    ) -> CommandReply {
        if self.sources.next_check.is_some_and(|due| due <= now.at) {
            self.end_orphans(now, &self.shared_catalog(), (None, None), effects, records);
        }
        let had_sources = self.supports(Feature::CredentialSources);
        let old = self.shared_catalog();
        let reply = self.apply_audited(now, command, effects, records);
        if !self.supports(Feature::CredentialSources) || matches!(reply, CommandReply::Refused(_)) {
            return reply;
        }
        // The command may have begun an era.
        let now = ApplyTime { stamp: base::Stamp { era: self.era, ..now.stamp }, ..now };
        let author = if let Command::Attributed(one) = command { Some(&one.context.actor) } else { None };
        if !had_sources {
            self.begin_sources(now.at, author);
            if let Some(author) = author {
                let next = self.with_replica_tokens(&self.inherited_credentials(now.at), &author.name);
                self.publish_own(now, next, ("credentials.transfer", TRANSFER_NOTE), effects, records);
            }
        }
        self.retire_machines(now, command.inner(), author.is_some(), effects);
        if !had_sources || may_end_sources(command.inner()) || changes_access(&old, &self.catalog) {
            let author = author.and_then(|actor| actor.name.parse().ok());
            self.end_orphans(now, &old, (author, signed_in_user(command.inner())), effects, records);
        }
        reply
    }

    /// `old` is the configuration before the command, and `user` the one whom it signed in. The certificate of its `author`
    /// loses its source and stays, so that no admin locks itself out.
    fn end_orphans(
        &mut self,
        now: ApplyTime,
        old: &Catalog,
        (author, user): (Option<Name>, Option<UserHash>),
        effects: &mut Vec<StateEffect>,
        records: &mut Vec<AuditEntry>,
    ) {
        let revocations = self.identities.revoked.clone();
        let mut ended = self.follow_machines(now.at);
        let mut next = Catalog::clone(&self.catalog);
        self.follow_bindings(&mut next);
        self.publish_own(now, next, ("roles.bind", "write down implied role bindings"), effects, records);
        self.refresh_principals();

        let mut next = Catalog::clone(&self.catalog);
        while let orphans @ [_, ..] = self.orphans(now.at, &ended).as_slice() {
            for orphan in orphans {
                if let Some(author) =
                    author.clone().filter(|name| *orphan == Credential::Certificate(name.clone()))
                {
                    self.sources.operators.insert(author, std::collections::BTreeSet::new());
                } else if !ended.contains(orphan) {
                    self.end_credential(now, orphan, &mut next);
                    ended.push(orphan.clone());
                }
            }
        }
        let mut sessions = self.console_sessions.clone();
        sessions.end_of(|principal| self.is_barred(principal));
        self.console_sessions = sessions;
        personal::end_orphans(&mut next, old, &self.sources.users, user);
        self.publish_own(
            now,
            next,
            ("credentials.end", "end credentials with their sources"),
            effects,
            records,
        );
        // The names get a record of their own, because tenants read those of their keys.
        if !ended.is_empty() {
            let mut named: Vec<String> = ended.iter().take(MAX_NAMED).map(ToString::to_string).collect();
            named.extend((ended.len() > MAX_NAMED).then(|| format!("and {} more", ended.len() - MAX_NAMED)));
            self.record_own_change(
                now,
                ("credentials.end", &named.join(", ")),
                &self.shared_catalog(),
                records,
            );
        }
        if revocations != self.identities.revoked {
            self.nodes_changed(now, effects);
        }
        let sources = self.credentials_by_source(now.at);
        let tokens = self.admin_tokens.listed(now.at).filter(|(_hash, token)| token.is_valid(now.at));
        let used =
            tokens.filter(|(_hash, one)| sources.contains_key(&format!("token:{}", one.identity.name)));
        self.sources.next_check = used.map(|(_hash, token)| token.expires).min();
    }

    /// Publishes `next` with an audit record, if it differs from the configuration.
    fn publish_own(
        &mut self,
        now: ApplyTime,
        next: Catalog,
        (action, note): (&'static str, &str),
        effects: &mut Vec<StateEffect>,
        records: &mut Vec<AuditEntry>,
    ) {
        let old = self.shared_catalog();
        if !old.changes_to(&next).is_empty() {
            let author = ChangeAuthor { by: AUTHOR.to_owned(), note: note.to_owned() };
            self.publish(now, self.candidate(next), author, effects);
            self.record_own_change(now, (action, note), &old, records);
        }
    }

    /// The valid credentials that can change their owner.
    pub fn credentials_by_source(&self, at: WallMs) -> CredentialsBySource {
        let mut all = CredentialsBySource::new();
        let mut add = |source: &str, credential| all.entry(source.to_owned()).or_default().push(credential);
        for (name, sources) in self.sources.operators.iter() {
            if self.identities.revocation(base::Role::Operator, name).is_none() {
                sources.iter().for_each(|source| add(source, Credential::Certificate(name.clone())));
            }
        }
        for (hash, token) in self.admin_tokens.listed(at).filter(|(_hash, token)| token.is_valid(at)) {
            let TokenIdentity { name, creator, .. } = &token.identity;
            add(&creator.to_string(), Credential::AdminToken(name.clone(), *hash));
        }
        // A used token stays, because its node may have to repeat the request.
        for (hash, token) in &self.identities.tokens {
            if at < token.expires() && !token.is_used_up() {
                add(&token.terms.by, Credential::JoinToken(*hash));
            }
        }
        for model in self.catalog.models.values() {
            for token in model.policy.registration.iter().flat_map(|terms| &terms.tokens) {
                add(&token.by, Credential::ReplicaToken(model.name.clone(), token.name.clone()));
            }
        }
        all
    }

    /// The credentials that end with `sources`, directly or through each other, if the certificate `kept` stays.
    pub fn dependents(&self, mut sources: Vec<String>, kept: Option<&str>, at: WallMs) -> Vec<Credential> {
        let mut all = self.credentials_by_source(at);
        let mut found = Vec::new();
        while let Some(source) = sources.pop() {
            let mut own = all.remove(&source).unwrap_or_default();
            own.retain(|one| !matches!(one, Credential::Certificate(name) if Some(name.as_str()) == kept));
            sources.extend(own.iter().filter_map(Credential::holder));
            found.extend(own);
        }
        found
    }

    /// The credentials whose source has ended, except those that are `ended` already.
    fn orphans(&self, at: WallMs, ended: &[Credential]) -> Vec<Credential> {
        let mut orphans = Vec::new();
        for (source, credentials) in self.credentials_by_source(at) {
            let is_admin = std::cell::LazyCell::new(|| self.is_admin(&source, at));
            let has_source = |credential: &Credential| match credential {
                Credential::AdminToken(_name, hash) => self.admin_tokens.get(hash).is_some_and(|token| {
                    !self.is_barred(&token.identity.creator) && token.identity.is_backed(&self.catalog)
                }),
                Credential::Certificate(_) | Credential::JoinToken(_) | Credential::ReplicaToken(..) => {
                    *is_admin
                }
            };
            orphans.extend(credentials.into_iter().filter(|one| !has_source(one) && !ended.contains(one)));
        }
        orphans
    }

    /// Whether the caller who is displayed as `source` is an admin of the mesh.
    pub(super) fn is_admin(&self, source: &str, at: WallMs) -> bool {
        let principal = match source.split_once(':') {
            None => source.parse().ok().map(|name| self.certificate_holder(&name)),
            Some(("member", name)) => name.parse().ok().map(Principal::Member),
            Some(("token", name)) => {
                let mut tokens = self.admin_tokens.listed(at).map(|(_hash, token)| token);
                let token = tokens.find(|token| token.is_valid(at) && token.identity.name.as_str() == name);
                token.map(|token| Principal::Token(Box::new(token.identity.clone())))
            }
            Some((_user, id)) => {
                let Some(user) = id.split_once(':').and_then(Principal::bare_user) else { return false };
                // The groups of a user who has not signed in since the upgrade are unknown.
                let Some(known) = self.last_sign_in(&user) else { return !self.is_barred(&user) };
                Some(known.clone())
            }
        };
        principal.is_some_and(|one| !self.is_barred(&one) && Grants::of(&one, &self.catalog).is_mesh_admin())
    }

    fn end_credential(&mut self, now: ApplyTime, credential: &Credential, next: &mut Catalog) {
        match credential {
            Credential::Certificate(name) => {
                self.end_operator(now.at, name);
            }
            Credential::AdminToken(_name, hash) => {
                self.change_admin_tokens(now, &AdminTokenCommand::Revoke(*hash));
            }
            Credential::JoinToken(hash) => {
                self.identities.tokens.remove(hash);
            }
            Credential::ReplicaToken(model, name) => {
                if let Some(hash) = registration::token_mut(next, model, name).map(|token| token.hash) {
                    registration::revoke(next, model, &hash);
                }
            }
        }
    }

    /// Gives the creators of tokens and the holders of sessions their present groups and kind of certificate.
    fn refresh_principals(&mut self) {
        let catalog = self.shared_catalog();
        let groups = std::cell::LazyCell::new(|| Principal::bound_groups(&catalog));
        let present = |stored: &Principal| match stored.certificate() {
            Some(name) => Some(self.certificate_holder(name)),
            None => self.last_sign_in(stored).map(|user| user.with_groups(&groups)),
        };
        let mut tokens = self.admin_tokens.clone();
        let mut sessions = self.console_sessions.clone();
        tokens.replace_creators(|_hash, token| present(&token.creator));
        sessions.replace_holders(|session| match session.source.and_then(|hash| tokens.get(&hash)) {
            Some(token) => Some(Principal::Token(Box::new(token.identity.clone()))),
            None => present(&session.principal),
        });
        (self.admin_tokens, self.console_sessions) = (tokens, sessions);
    }

    pub(super) fn change_sources(
        &mut self,
        now: ApplyTime,
        command: &SourceCommand,
        effects: &mut Vec<StateEffect>,
    ) -> CommandReply {
        match command {
            SourceCommand::Admit(name, issued) if self.awaits_operator(name, *issued) => {
                if self.sources.first_operator == FirstOperator::Awaited {
                    self.sources.first_operator = FirstOperator::Named(name.clone());
                } else {
                    self.identities.confirmed_admins.insert(name.clone());
                }
            }
            SourceCommand::Issue(name, source) => return self.record_issue(name, source),
            SourceCommand::SignIn(user, stated) => self.record_sign_in(user, *stated),
            SourceCommand::Transfer { from, to, credentials } => {
                self.transfer(now, (from, to), credentials, effects);
            }
            SourceCommand::Admit(..) | SourceCommand::Check => {}
        }
        CommandReply::Done
    }

    fn record_issue(&mut self, name: &Name, source: &str) -> CommandReply {
        // All certificates of a name share its roles and its end.
        let has_other_source =
            self.sources.operators.get(name).is_some_and(|own| !own.is_empty() && !own.contains(source));
        let is_implied = matches!(self.certificate_holder(name), Principal::Certificate(_));
        if (has_other_source || is_implied) && source != name.as_str() {
            let fault =
                format!("{name} is the name of a certificate that you did not issue; choose another name");
            return CommandReply::Refused(CommandRejection::Invalid(vec![fault]));
        }
        let operators = &mut self.sources.operators;
        if operators.len() >= MAX_OPERATORS && !operators.contains_key(name) {
            let fault = format!("central knows {MAX_OPERATORS} operators, the maximum; reuse a name");
            return CommandReply::Refused(CommandRejection::Invalid(vec![fault]));
        }
        operators.get_or_insert_default(name).extend((source != name.as_str()).then(|| source.to_owned()));
        CommandReply::Done
    }

    /// At the limit, the users with neither a key nor a role make room.
    fn record_sign_in(&mut self, user: &Principal, at: WallMs) {
        let Some(hash) = user.end_user().filter(|_hash| !self.sources.has_later_sign_in(user, at)) else {
            return;
        };
        let catalog = self.shared_catalog();
        let Sources { users, stated, .. } = &mut self.sources;
        if users.len() >= MAX_USERS && !users.contains_key(&hash) {
            users.retain(|hash, user| {
                !personal::keys_of(&catalog, *hash).is_empty()
                    || Grants::of(user, &catalog) != Grants::default()
            });
            stated.retain(|hash, _at| users.contains_key(hash));
        }
        if users.len() < MAX_USERS || users.contains_key(&hash) {
            users.insert(hash, user.clone());
            stated.insert(hash, at);
        }
    }

    /// Gives `heir` everything that the operators of these central nodes' machines created.
    pub(super) fn inherit(
        &mut self,
        now: ApplyTime,
        centrals: &[Name],
        heir: &Principal,
        effects: &mut Vec<StateEffect>,
    ) {
        let mut all = self.credentials_by_source(now.at);
        for operator in self.machine_operators(centrals) {
            self.transfer(now, (&operator, heir), &all.remove(&operator).unwrap_or_default(), effects);
        }
    }

    fn transfer(
        &mut self,
        now: ApplyTime,
        (from, to): (&String, &Principal),
        credentials: &[Credential],
        effects: &mut Vec<StateEffect>,
    ) {
        let mut own = self.credentials_by_source(now.at).remove(from).unwrap_or_default();
        own.retain(|credential| credentials.contains(credential));
        let owner = to.to_string();
        for credential in &own {
            if let Credential::Certificate(name) = credential
                && let Some(sources) = self.sources.operators.get_mut(name)
            {
                sources.remove(from);
                sources.extend((owner != name.as_str()).then(|| owner.clone()));
            } else if let Credential::JoinToken(hash) = credential
                && let Some(token) = self.identities.tokens.get_mut(hash)
            {
                token.terms.by.clone_from(&owner);
            }
        }
        self.admin_tokens.replace_creators(|hash, token| {
            own.contains(&Credential::AdminToken(token.name.clone(), *hash)).then(|| to.clone())
        });
        let next = self.candidate(self.with_replica_tokens(&own, &owner));
        self.publish(now, next, ChangeAuthor { by: owner, note: TRANSFER_NOTE.to_owned() }, effects);
    }

    /// The configuration in which `owner` is the source of the replica tokens among `credentials`.
    fn with_replica_tokens(&self, credentials: &[Credential], owner: &str) -> Catalog {
        let mut next = Catalog::clone(&self.catalog);
        for credential in credentials {
            if let Credential::ReplicaToken(model, name) = credential
                && let Some(token) = registration::token_mut(&mut next, model, name)
            {
                owner.clone_into(&mut token.by);
            }
        }
        next
    }
}

/// Whether a command may end a source outside the configuration, or add a credential whose source has just ended.
fn may_end_sources(command: &Command) -> bool {
    match command {
        Command::AdminToken(token) => !matches!(token, AdminTokenCommand::Used(_)),
        Command::ServerRegistration(change) => {
            matches!(**change, RegistrationCommand::IssueToken { .. })
        }
        Command::Identity(_) | Command::Removal(_) | Command::SetMembers(_) | Command::Recover(_) => true,
        _other => false,
    }
}

fn changes_access(old: &Catalog, new: &Catalog) -> bool {
    old.epoch != new.epoch
        && (old.role_bindings != new.role_bindings
            || old.issuers != new.issuers
            || personal::changed_terms(old, new).next().is_some())
}

fn signed_in_user(command: &Command) -> Option<UserHash> {
    let Command::Identity(IdentityCommand::Source(change)) = command else { return None };
    if let SourceCommand::SignIn(user, _stated) = &**change { user.end_user() } else { None }
}

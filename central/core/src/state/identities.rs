//! Applies commands about identities: tokens, joins, revocations and deregistration.
//!
//! A name has one holder. A token gets a name only if nobody holds it, its holder was revoked, or its holder was an edge
//! of the same region that has deregistered or expired. In the last two cases the former holder's certificates stay or become revoked.

use std::time::Duration;

use base::{Feature, KeyHash, Name, RegionName, Role, WallMs};

use super::{ApplyTime, ReplicatedState};
use crate::identities::{
    Identities, IdentityCommand, IdentityRejection, JoinRecord, MAX_TOKENS, MachineRejection, NameRecord,
    RevokedIdentity, TokenRecord, TokenTerms,
};
use crate::{CommandRejection, CommandReply, StateEffect};

/// The name of an edge that joined and never registered is free after this long.
const REGISTRATION_GRACE: Duration = Duration::from_secs(300);

/// The result of a command: whether the list of nodes or the directory changed.
type Changed = Result<bool, IdentityRejection>;

/// The effect of a permitted join.
struct JoinPlan {
    /// The token with this use counted.
    token: TokenRecord,
    /// The time of issue of the node's certificates.
    issued: WallMs,
    /// Whether the name had another holder, whose certificates must be refused.
    replaces: bool,
}

impl ReplicatedState {
    /// The join tokens, names and revocations.
    pub const fn identities(&self) -> &Identities {
        &self.identities
    }

    pub(super) fn change_identities(
        &mut self,
        now: ApplyTime,
        command: &IdentityCommand,
        effects: &mut Vec<StateEffect>,
    ) -> CommandReply {
        let changed = match command {
            IdentityCommand::Source(command) => return self.change_sources(now, command, effects),
            IdentityCommand::SetIssuer(issuer) => {
                self.identities.issuer.clone_from(issuer);
                Ok(true)
            }
            IdentityCommand::CreateToken(hash, terms) => self.create_token(now.at, *hash, terms),
            IdentityCommand::RevokeToken(hash) => {
                self.identities.tokens.remove(hash);
                Ok(false)
            }
            IdentityCommand::Join { token, name, key } => self.join(now.at, *token, name, *key),
            IdentityCommand::JoinMachine(join) => self.join_machine(now.at, join),
            IdentityCommand::Revoke { role, name } => self.revoke_identity(now.at, *role, name),
            IdentityCommand::Deregister { edge, boot } => self.deregister(now.at, edge, *boot),
            IdentityCommand::Release(name) => self.release(now.at, name),
            IdentityCommand::Expire((edge, registered)) => self.expire_edge(now, edge, *registered, effects),
            IdentityCommand::SetAdminAddress((name, address)) => {
                let is_member = self.registry.members.values().any(|member| member.name == *name);
                match address.clone().filter(|_address| is_member) {
                    Some(address) => self.identities.admin_addresses.insert(name.clone(), address),
                    None => self.identities.admin_addresses.remove(name),
                };
                Ok(false)
            }
            IdentityCommand::SetHost(name, host) => {
                Ok(self.identities.hosts.insert(name.clone(), host.clone()).as_ref() != Some(host))
            }
        };
        match changed {
            Ok(true) => self.nodes_changed(now, effects),
            Ok(false) => {}
            Err(why) => return CommandReply::Refused(CommandRejection::Identity(why)),
        }
        CommandReply::Done
    }

    fn create_token(&mut self, at: WallMs, hash: KeyHash, terms: &TokenTerms) -> Changed {
        if self.identities.issuer.is_none() {
            return Err(IdentityRejection::NoIssuer);
        }
        if terms.role == Role::Operator {
            return Err(IdentityRejection::OperatorToken);
        }
        let tokens = &mut self.identities.tokens;
        if tokens.len() >= MAX_TOKENS && !tokens.contains_key(&hash) {
            tokens.retain(|_hash, token| at < token.expires() && !token.is_used_up());
            if tokens.len() >= MAX_TOKENS {
                return Err(IdentityRejection::TooManyTokens);
            }
        }
        tokens.entry(hash).or_insert_with(|| TokenRecord { terms: terms.clone(), created: at, used: 0 });
        Ok(false)
    }

    /// Checks a join without applying it, so that a request that would be rejected needs no log entry.
    ///
    /// # Errors
    /// The rejection that [`IdentityCommand::Join`] would get at `at`.
    pub fn check_join(
        &self,
        at: WallMs,
        token: KeyHash,
        name: &Name,
        key: KeyHash,
    ) -> Result<(), IdentityRejection> {
        self.plan_join(at, token, name, key).map(drop)
    }

    fn join(&mut self, at: WallMs, hash: KeyHash, name: &Name, key: KeyHash) -> Changed {
        let JoinPlan { token, issued, replaces } = self.plan_join(at, hash, name, key)?;
        let role = token.terms.role;
        let region = token.terms.region.clone();
        let joined = Some(JoinRecord { token: hash, key, issued });
        self.identities.record_name(name, NameRecord { role, region, joined, released: None })?;
        if replaces && self.registry.edges.get(name).is_some_and(|former| former.expiry.is_some()) {
            self.registry.edges.remove(name);
        }
        if replaces {
            self.identities
                .revoked
                .insert((role, name.clone()), RevokedIdentity { at, readmitted: Some(issued), until: None });
        }
        self.identities.tokens.insert(hash, token);
        Ok(replaces)
    }

    fn plan_join(
        &self,
        at: WallMs,
        hash: KeyHash,
        name: &Name,
        key: KeyHash,
    ) -> Result<JoinPlan, IdentityRejection> {
        let token = self.identities.tokens.get(&hash).ok_or(IdentityRejection::UnknownToken)?.clone();
        let role = token.terms.role;
        let region = token.terms.region.clone();
        if token.terms.is_for_machines && role == Role::Central {
            return Err(MachineRejection::MemberToken.into());
        }
        if at >= token.expires() {
            return Err(IdentityRejection::ExpiredToken);
        }
        if let Some(only) = token.terms.name.as_ref().filter(|only| *only != name) {
            return Err(IdentityRejection::OtherName(only.clone()));
        }
        let before = self.identities.names.get(name).cloned();
        let earlier = before.as_ref().and_then(|record| record.joined);
        // The holder itself asks again: its response was lost, or its certificate has expired.
        let is_same_node =
            before.as_ref().is_some_and(|record| record.role == role && record.region == region);
        let own = earlier.filter(|joined| is_same_node && joined.key == key);
        let is_repeat = own.is_some_and(|joined| joined.token == hash);
        if token.is_used_up() && !is_repeat {
            return Err(IdentityRejection::UsedToken(token.used));
        }
        let revoked = self.identities.revocation(role, name).copied();
        match revoked {
            Some(_) if earlier.is_some_and(|joined| joined.key == key) => {
                return Err(IdentityRejection::RevokedKey(name.clone()));
            }
            Some(revoked) if token.created <= revoked.at => {
                return Err(IdentityRejection::TokenBeforeRevocation(name.clone()));
            }
            Some(_) | None => {}
        }
        if own.is_none() && !self.is_name_free(at, name, &token.terms) {
            return Err(IdentityRejection::NameTaken(name.clone()));
        }
        let replaces =
            own.is_none() && (revoked.is_some() || before.is_some_and(|record| record.role == role));
        if replaces {
            self.identities.check_revocation_limit(role, name)?;
        }
        let issued = own.map_or_else(|| issue_time(at, earlier), |joined| joined.issued);
        let used = token.used.saturating_add(u32::from(!is_repeat));
        Ok(JoinPlan { token: TokenRecord { used, ..token }, issued, replaces })
    }

    fn is_name_free(&self, at: WallMs, name: &Name, terms: &TokenTerms) -> bool {
        let is_revoked = |role| self.identities.revocation(role, name).is_some();
        let is_released = |record: &NameRecord| {
            let is_unused = self.supports(Feature::Expiry)
                && record.role == Role::Edge
                && record.joined.is_some_and(|joined| at.since(joined.issued) >= REGISTRATION_GRACE);
            (record.released.is_some() || is_unused)
                && record.role == terms.role
                && record.region == terms.region
        };
        !self.is_member(name)
            && (self.registry.edges.get(name).is_none_or(|edge| edge.expiry.is_some())
                || is_revoked(Role::Edge))
            && self
                .identities
                .names
                .get(name)
                .is_none_or(|record| is_revoked(record.role) || is_released(record))
    }

    pub(super) fn is_member(&self, name: &Name) -> bool {
        self.registry.members.values().any(|member| member.name == *name)
    }

    /// Revokes every certificate of an identity, and returns whether that is new. The credit of a revoked edge stays
    /// leased: only an operator can tell whether it was spent.
    ///
    /// # Errors
    /// [`IdentityRejection`] for a member of central, or if the list of revocations is full.
    pub fn revoke_identity(
        &mut self,
        at: WallMs,
        role: Role,
        name: &Name,
    ) -> Result<bool, IdentityRejection> {
        if role == Role::Central && self.is_member(name) {
            return Err(IdentityRejection::Member(name.clone()));
        }
        if self.identities.revocation(role, name).is_some() {
            return Ok(false);
        }
        self.identities.check_revocation_limit(role, name)?;
        self.identities
            .revoked
            .insert((role, name.clone()), RevokedIdentity { at, readmitted: None, until: None });
        if let Some(edge) = self.registry.edges.get_mut(name).filter(|_edge| role == Role::Edge) {
            edge.left = true;
        }
        if role == Role::Central {
            self.forget_machine_member(at, name);
        }
        Ok(true)
    }

    fn deregister(&mut self, at: WallMs, edge: &Name, boot: u64) -> Changed {
        let Some(node) = self.registry.edges.get(edge).filter(|node| node.boot == boot || node.left) else {
            return Ok(false);
        };
        if !self.ledger.is_settled(edge) {
            return Err(IdentityRejection::Unsettled(edge.clone()));
        }
        let region = node.region.clone();
        let is_expired = node.expiry.is_some();
        self.release_registered(at, edge, region)?;
        if is_expired {
            self.ledger.stop_awaiting(edge);
        }
        self.registry.edges.remove(edge);
        Ok(true)
    }

    /// Lets another edge of `region` join under the name of a registered edge.
    pub(super) fn release_registered(
        &mut self,
        at: WallMs,
        edge: &Name,
        region: RegionName,
    ) -> Result<(), IdentityRejection> {
        let known = self.identities.names.get(edge);
        // A record of another role or region belongs to a node that joined after this edge was revoked.
        if known.is_none_or(|record| record.role == Role::Edge && record.region == region) {
            let joined = known.and_then(|record| record.joined);
            self.identities
                .record_name(edge, NameRecord { role: Role::Edge, region, joined, released: Some(at) })?;
        }
        Ok(())
    }

    /// An edge that has registered in the meantime keeps its name.
    fn release(&mut self, at: WallMs, edge: &Name) -> Changed {
        if self.registry.edges.contains_key(edge) {
            return Ok(false);
        }
        if !self.ledger.is_settled(edge) {
            return Err(IdentityRejection::Unsettled(edge.clone()));
        }
        if let Some(record) = self.identities.names.get_mut(edge).filter(|record| record.role == Role::Edge) {
            record.released.get_or_insert(at);
        }
        Ok(false)
    }

    /// Lets an edge register unless its certificate, first issued at `issued`, is revoked. The check at its handshake may
    /// precede a join under its name. An edge that deregistered takes its name back.
    pub(super) fn admit_edge(
        &mut self,
        edge: &Name,
        issued: Option<WallMs>,
    ) -> Result<(), IdentityRejection> {
        let covers = |revoked: &RevokedIdentity| {
            revoked.readmitted.is_none_or(|from| issued.is_some_and(|issued| issued < from))
        };
        if self.identities.revoked.get(&(Role::Edge, edge.clone())).is_some_and(covers) {
            return Err(IdentityRejection::Revoked(edge.clone()));
        }
        if let Some(record) = self.identities.names.get_mut(edge) {
            record.released = None;
        }
        Ok(())
    }
}

/// The time of issue for a name's new holder: whole seconds, as in a certificate, and later than the former holder's.
pub(super) fn issue_time(at: WallMs, earlier: Option<JoinRecord>) -> WallMs {
    let after_earlier = earlier.map_or(0, |joined| joined.issued.as_millis().saturating_add(1_000));
    WallMs::from_millis((at.as_millis().div_ceil(1_000).saturating_mul(1_000)).max(after_earlier))
}

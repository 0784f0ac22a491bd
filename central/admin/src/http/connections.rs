//! The table of the admin listener's connections, which bounds their number without letting anyone lock others out.
//!
//! Each kind of [`Holder`] has a pool. When a pool is full, the holder with the most connections in it loses its oldest;
//! among tenants' holders, only those of the tenant with the most are considered. An address has no lower limit of its own, because all clients behind a proxy or a NAT share one.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv6Addr};
use std::sync::Arc;

use base::TenantName;
use central_core::access::{ConsoleCredential, Principal};
use runtime::{Lock, StopHandle, StopToken};
use wire::catalog::Catalog;

/// Maximum number of connections in one pool.
const POOL_SIZE: usize = 256;

/// The holder of a connection, as far as it is known.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Holder {
    /// Has shown no credentials with a role. An IPv6 address stands for its /64, which one host can own.
    Stranger(IpAddr),
    /// The actor of a bearer token or a session, with a role in the whole mesh.
    Bearer(String),
    /// Such an actor with roles only in these tenants.
    Member(BTreeSet<TenantName>, String),
    /// The session of an API key, with its tenant.
    Key(BTreeSet<TenantName>, String),
    /// The name in a certificate.
    Certificate(String),
}

impl Holder {
    /// The holder of a bearer token or a session.
    fn of(principal: &Principal, catalog: &Catalog) -> Self {
        match ConsoleCredential::scope_of(principal, catalog) {
            None => Self::Bearer(principal.to_string()),
            Some(tenants) if matches!(principal, Principal::Key(_)) => {
                Self::Key(tenants, principal.to_string())
            }
            Some(tenants) => Self::Member(tenants, principal.to_string()),
        }
    }

    /// A tenant's admin can multiply its tokens and keys, so their connections also count together.
    const fn tenants(&self) -> Option<&BTreeSet<TenantName>> {
        match self {
            Self::Member(tenants, _name) | Self::Key(tenants, _name) => Some(tenants),
            Self::Stranger(_) | Self::Bearer(_) | Self::Certificate(_) => None,
        }
    }
}

/// All open connections.
#[derive(Clone, Debug, Default)]
pub(crate) struct ConnectionTable(Arc<Lock<Table>>);

#[derive(Debug, Default)]
struct Table {
    next_id: u64,
    /// By age, each with the handle that closes it.
    open: BTreeMap<u64, (Holder, StopHandle)>,
}

/// The place of one connection in the table, until it is dropped.
#[derive(Debug)]
pub(crate) struct ConnectionSlot {
    table: ConnectionTable,
    id: u64,
}

impl ConnectionTable {
    /// Adds a new connection, which must close when the token says so.
    pub(crate) fn admit(&self, peer: IpAddr) -> (ConnectionSlot, StopToken) {
        let (closer, evicted) = StopHandle::new();
        let mut table = self.0.lock();
        let id = table.next_id;
        let holder = Holder::Stranger(network(peer));
        table.next_id += 1;
        // Also among its own group, because a load balancer gives a flood and an operator the same address.
        if let Some((victim, _has_more)) = table.victim(&holder) {
            table.close(victim);
        }
        table.open.insert(id, (holder, closer));
        (ConnectionSlot { table: self.clone(), id }, evicted)
    }
}

/// An IPv4 address, or the /64 of an IPv6 address.
pub(crate) fn network(peer: IpAddr) -> IpAddr {
    match peer.to_canonical() {
        IpAddr::V6(address) => IpAddr::V6(Ipv6Addr::from_bits(address.to_bits() & (u128::MAX << 64))),
        v4 @ IpAddr::V4(_) => v4,
    }
}

impl Table {
    /// If the pool of `newcomer` is full: the oldest connection of its largest holder, and whether that one has more of
    /// the pool than `newcomer`.
    fn victim(&self, newcomer: &Holder) -> Option<(u64, bool)> {
        let kind = std::mem::discriminant(newcomer);
        let pool = self.open.iter().filter(|(_id, (holder, _closer))| std::mem::discriminant(holder) == kind);
        if pool.clone().count() < POOL_SIZE {
            return None;
        }
        let mut groups: BTreeMap<&Holder, (u64, usize)> = BTreeMap::new();
        let mut of_tenants: BTreeMap<Option<&BTreeSet<TenantName>>, usize> = BTreeMap::new();
        for (id, (holder, _closer)) in pool {
            groups.entry(holder).or_insert((*id, 0)).1 += 1;
            *of_tenants.entry(holder.tenants()).or_default() += 1;
        }
        let share = |holder: &Holder| {
            let of_tenant = of_tenants.get(&holder.tenants()).copied().unwrap_or_default();
            (of_tenant, groups.get(holder).map_or(0, |(_oldest, count)| *count))
        };
        let shares =
            groups.iter().map(|(holder, (oldest, _count))| (share(holder), std::cmp::Reverse(*oldest)));
        shares.max().map(|(largest, oldest)| (oldest.0, largest > share(newcomer)))
    }

    fn close(&mut self, id: u64) {
        if let Some((_holder, closer)) = self.open.remove(&id) {
            closer.stop();
        }
    }
}

impl ConnectionSlot {
    /// As [`Self::promote`], for the holder of a bearer token or a session.
    pub(crate) fn promote_caller(&self, principal: &Principal, catalog: &Catalog) -> bool {
        // Finding a caller's roles reads every binding, so only a connection's first request does it.
        let is_stranger = self
            .table
            .0
            .lock()
            .open
            .get(&self.id)
            .map(|(holder, _closer)| matches!(holder, Holder::Stranger(_)));
        is_stranger.is_some_and(|is_stranger| !is_stranger || self.promote(Holder::of(principal, catalog)))
    }

    /// Moves a stranger's connection to the pool of `holder`. Returns false if that pool is full and nobody has more of
    /// it than `holder`, whose requests in progress are worth more than a further one.
    pub(crate) fn promote(&self, holder: Holder) -> bool {
        let mut table = self.table.0.lock();
        match table.open.get(&self.id) {
            Some((Holder::Stranger(_), _closer)) => {}
            known => return known.is_some(),
        }
        if let Some((victim, has_more)) = table.victim(&holder) {
            if !has_more {
                return false;
            }
            table.close(victim);
        }
        if let Some((place, _closer)) = table.open.get_mut(&self.id) {
            *place = holder;
        }
        true
    }
}

impl Drop for ConnectionSlot {
    fn drop(&mut self) {
        self.table.0.lock().open.remove(&self.id);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn connect(table: &ConnectionTable, address: &str) -> (ConnectionSlot, StopToken) {
        table.admit(address.parse().unwrap())
    }

    fn closed(connections: &[(ConnectionSlot, StopToken)]) -> usize {
        connections.iter().filter(|(_slot, evicted)| evicted.is_requested()).count()
    }

    #[test]
    fn a_flood_closes_only_its_own_oldest_connections() {
        let table = ConnectionTable::default();
        let others = [connect(&table, "192.0.2.1"), connect(&table, "2001:db8::1")];
        assert!(others[1].0.promote(Holder::Bearer("ann".to_owned())));
        let flood: Vec<_> = (0..300).map(|host| connect(&table, &format!("2001:db8::{host:x}"))).collect();
        assert_eq!((closed(&others), closed(&flood[..45]), closed(&flood)), (0, 45, 45));
        assert_eq!(table.0.lock().open.len(), POOL_SIZE + 1);
        assert!(!flood[0].0.promote(Holder::Bearer("bob".to_owned())), "a closed connection has no place");
        drop((others, flood));
        assert!(table.0.lock().open.is_empty());
    }

    #[test]
    fn tenants_and_strangers_behind_one_proxy_close_no_connection_of_an_operator_or_a_key() {
        let table = ConnectionTable::default();
        let catalog = Catalog::default();
        let join = |principal: &Principal| {
            let connection = connect(&table, "192.0.2.1");
            connection.0.promote_caller(principal, &catalog).then_some(connection)
        };
        let operator = Principal::Certificate("root".parse().unwrap());
        let key = Principal::Key("k".parse().unwrap());
        let good: Vec<_> = [&operator, &operator, &key].into_iter().filter_map(join).collect();
        let user = |number: u32| Principal::User {
            issuer: "sso".parse().unwrap(),
            subject: number.to_string(),
            groups: Vec::new(),
            profile: None,
        };
        let members: Vec<_> = (0..300).filter_map(|number| join(&user(number))).collect();
        let flood: Vec<_> = (0..300).map(|_attempt| connect(&table, "192.0.2.1")).collect();
        assert_eq!((good.len(), closed(&good), closed(&members), closed(&flood)), (3, 0, 44, 44));
    }

    #[test]
    fn a_tenant_with_many_callers_closes_no_connection_of_another() {
        let table = ConnectionTable::default();
        let join = |tenant: &str, caller: u32| {
            let connection = connect(&table, "192.0.2.1");
            let tenant = tenant.parse::<TenantName>().unwrap();
            assert!(connection.0.promote(Holder::Member(BTreeSet::from([tenant]), caller.to_string())));
            connection
        };
        let quiet = [join("globex", 0), join("globex", 0)];
        let noisy: Vec<_> = (1..=300).map(|caller| join("acme", caller)).collect();
        assert_eq!((closed(&quiet), closed(&noisy)), (0, 46));
    }

    #[test]
    fn a_caller_who_fills_a_pool_gives_way_to_others() {
        let table = ConnectionTable::default();
        let join = |holder: Holder| {
            let connection = connect(&table, "192.0.2.1");
            connection.0.promote(holder).then_some(connection)
        };
        let noisy: Vec<_> =
            (0..300).filter_map(|_attempt| join(Holder::Bearer("noisy".to_owned()))).collect();
        let emergency = join(Holder::Certificate("root".to_owned()));
        assert_eq!((noisy.len(), closed(&noisy), emergency.is_some()), (POOL_SIZE, 0, true));
        let quiet = join(Holder::Bearer("quiet".to_owned()));
        assert_eq!((quiet.is_some(), closed(&noisy[..1]), closed(&noisy)), (true, 1, 1));
    }
}

//! The table of the admin listener's connections, which bounds their number without letting anyone lock others out.
//!
//! Strangers, holders of bearer tokens and holders of certificates have a pool each. When a pool is full, the group with
//! the most connections in it loses its oldest.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::Arc;

use runtime::{Lock, StopHandle, StopToken};

/// Maximum number of connections in one pool.
const POOL_SIZE: usize = 256;

/// The holder of a connection, as far as it is known.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Holder {
    /// Has shown no credentials with a role. An IPv6 address stands for its /64, which one host can own.
    Stranger(IpAddr),
    /// The actor of a bearer token.
    Bearer(String),
    /// The name in a certificate.
    Certificate(String),
}

/// All open connections.
#[derive(Clone, Debug, Default)]
pub(super) struct ConnectionTable(Arc<Lock<Table>>);

#[derive(Debug, Default)]
struct Table {
    next_id: u64,
    /// By age, each with the handle that closes it.
    open: BTreeMap<u64, (Holder, StopHandle)>,
}

/// The place of one connection in the table, until it is dropped.
#[derive(Debug)]
pub(super) struct ConnectionSlot {
    table: ConnectionTable,
    id: u64,
}

impl ConnectionTable {
    /// Adds a new connection, which must close when the token says so.
    pub(super) fn admit(&self, peer: IpAddr) -> (ConnectionSlot, StopToken) {
        let ((closer, evicted), mut table) = (StopHandle::new(), self.0.lock());
        let (id, holder) = (table.next_id, Holder::Stranger(network(peer)));
        table.next_id += 1;
        // Also among its own group, because a load balancer gives a flood and an operator the same address.
        if let Some((victim, _count)) = table.victim(&holder) {
            table.close(victim);
        }
        table.open.insert(id, (holder, closer));
        (ConnectionSlot { table: self.clone(), id }, evicted)
    }
}

/// An IPv4 address, or the /64 of an IPv6 address.
pub(super) fn network(peer: IpAddr) -> IpAddr {
    match peer.to_canonical() {
        IpAddr::V6(address) => IpAddr::V6(Ipv6Addr::from_bits(address.to_bits() & (u128::MAX << 64))),
        v4 @ IpAddr::V4(_) => v4,
    }
}

impl Table {
    /// If the pool of `newcomer` is full: the oldest connection of its largest group, and that group's size.
    fn victim(&self, newcomer: &Holder) -> Option<(u64, usize)> {
        let kind = std::mem::discriminant(newcomer);
        let pool = self.open.iter().filter(|(_id, (holder, _closer))| std::mem::discriminant(holder) == kind);
        if pool.clone().count() < POOL_SIZE {
            return None;
        }
        let mut groups: BTreeMap<&Holder, (u64, usize)> = BTreeMap::new();
        for (id, (holder, _closer)) in pool {
            groups.entry(holder).or_insert((*id, 0)).1 += 1;
        }
        groups.into_values().max_by_key(|(oldest, count)| (*count, std::cmp::Reverse(*oldest)))
    }

    fn close(&mut self, id: u64) {
        if let Some((_holder, closer)) = self.open.remove(&id) {
            closer.stop();
        }
    }
}

impl ConnectionSlot {
    /// Moves a stranger's connection to the pool of `holder`. Returns false if that pool is full and nobody has more of
    /// it than `holder`, whose requests in progress are worth more than a further one.
    pub(super) fn promote(&self, holder: Holder) -> bool {
        let mut table = self.table.0.lock();
        match table.open.get(&self.id) {
            Some((Holder::Stranger(_), _closer)) => {}
            known => return known.is_some(),
        }
        if let Some((victim, largest)) = table.victim(&holder) {
            if table.open.values().filter(|(other, _closer)| *other == holder).count() >= largest {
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

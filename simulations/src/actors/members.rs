//! Operators' view of central's membership, and their changes to it: transferring leadership and replacing a
//! permanently lost member.

use std::sync::Arc;
use std::time::Duration;

use base::NodeId;
use central::api::AddMemberRequest;
use runtime::{Lock, StopToken};
use simulation_hooks::Random;

use super::ConfigOperator;
use crate::deployment::{MESH, NodeLocation};
use crate::faults::FaultInjector;
use crate::history::NodeOperation;
use crate::http::ExchangeError;
use crate::schedule::successor;

/// Before a member is added again that could not be.
const AGAIN: Duration = Duration::from_millis(500);

/// The central nodes that operators contact. Clones share state.
#[derive(Clone, Debug)]
pub struct CentralMembers {
    first: Arc<Vec<NodeLocation>>,
    names: Arc<Lock<Vec<String>>>,
}

impl CentralMembers {
    /// Those that the mesh began with, numbered from 1; their successors are numbered on.
    pub fn new(first: Vec<NodeLocation>) -> Self {
        let names = first.iter().map(|spot| spot.name.clone()).collect();
        Self { first: Arc::new(first), names: Arc::new(Lock::new(names)) }
    }

    /// All of them.
    pub fn names(&self) -> Vec<String> {
        self.names.lock().clone()
    }

    /// Any of them.
    pub fn any(&self, random: &mut Random) -> String {
        let count = self.names.lock().len() as u64;
        self.at(usize::try_from(random.below(count)).unwrap_or(0))
    }

    /// One after the other.
    pub fn at(&self, turn: usize) -> String {
        let names = self.names.lock();
        names.get(turn % names.len().max(1)).cloned().unwrap_or_default()
    }

    /// One after the other, without the one called `lost`.
    pub fn others(&self, lost: &str, turn: usize) -> String {
        let names = self.names.lock();
        let others: Vec<&String> = names.iter().filter(|name| *name != lost).collect();
        others.get(turn % others.len().max(1)).map_or_else(String::new, |name| (*name).clone())
    }

    /// The number of the node called `name`, and its region.
    fn number(&self, name: &str) -> Option<(NodeId, &NodeLocation)> {
        let count = self.first.len();
        let named = self.first.iter().enumerate().find_map(|(at, spot)| {
            let later = if spot.name == name { 0 } else { count };
            let is_it = spot.name == name || successor(&spot.name) == name;
            is_it.then_some((at + 1 + later, spot))
        });
        named.map(|(number, spot)| (NodeId(number as u64), spot))
    }

    fn replace(&self, old: &str, new: &str) {
        for name in self.names.lock().iter_mut().filter(|name| *name == old) {
            new.clone_into(name);
        }
    }
}

impl ConfigOperator {
    /// Lets the node called `name` lead: asks each central node until one says that it does.
    pub fn start_transfer(&self, name: String) {
        let this = self.clone();
        self.spawn("operator transfers", async move {
            let Some((to, _)) = this.centrals.number(&name) else { return };
            let mut last = None;
            for node in this.centrals.names() {
                match this.operator.transfer(&node, to).await {
                    Ok(_members) => return this.operated("transfer", &name, None),
                    Err(error) => last = Some(error),
                }
            }
            this.operated("transfer", &name, last.as_ref());
        });
    }

    /// Lets the mesh use the newest format level: retries until every node supports it.
    pub fn start_raising(&self, name: String, stop: StopToken) {
        let this = self.clone();
        self.spawn("operator raises the level", async move {
            let mut last = None;
            for turn in 0.. {
                match this.operator.raise_level(&this.centrals.at(turn), wire::LEVEL).await {
                    Ok(_changed) => return this.operated("raise_level", &name, None),
                    Err(error) => last = Some(error),
                }
                if stop.is_requested() {
                    break;
                }
                this.operator.host().sleep(AGAIN).await;
            }
            this.operated("raise_level", &name, last.as_ref());
        });
    }

    /// Puts the machine that stands ready in the place of the node called `old`: asks until it has its vote.
    pub fn start_replacing(&self, field: &FaultInjector, old: String, stop: StopToken) {
        let this = self.clone();
        let field = field.clone();
        self.spawn("operator replaces", async move {
            let new = successor(&old);
            field.appear(&new);
            let mut last = None;
            for turn in 0.. {
                match this.replace(&old, &new, turn).await {
                    Ok(()) => {
                        this.centrals.replace(&old, &new);
                        return this.operated("replace", &new, None);
                    }
                    Err(error) => last = Some(error),
                }
                if stop.is_requested() {
                    break;
                }
                this.operator.host().sleep(AGAIN).await;
            }
            this.operated("replace", &new, last.as_ref());
        });
    }

    async fn replace(&self, old: &str, new: &str, turn: usize) -> Result<(), ExchangeError> {
        let numbers = self.centrals.number(old).zip(self.centrals.number(new));
        let host = self.operator.host();
        let ((replaces, _), (id, spot)) = numbers.ok_or(ExchangeError::Gone)?;
        let found = host.lookup(new, MESH).await.map_err(ExchangeError::broken("looking the node up"))?;
        let mesh = found.first().copied().ok_or(ExchangeError::Gone)?;
        let name = new.parse().map_err(ExchangeError::broken("naming the node"))?;
        let region = spot.region.parse().map_err(ExchangeError::broken("naming the region"))?;
        let new = AddMemberRequest {
            id,
            name,
            region,
            mesh: mesh.into(),
            replaces: Some(replaces),
            no_vote: false,
        };
        self.operator.replace(&self.centrals.others(old, turn), &new).await.map(drop)
    }

    fn operated(&self, what: &'static str, machine: &str, error: Option<&ExchangeError>) {
        let at = self.recorder.now();
        let machine = machine.to_owned();
        let failed = error.map(super::operator::told);
        self.recorder.write(|history| history.operated.push(NodeOperation { at, what, machine, failed }));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn successors_are_numbered_on_and_asked_in_place_of_those_they_follow() {
        let spot = |name: &str| NodeLocation { name: name.to_owned(), region: "eu".to_owned() };
        let centrals = CentralMembers::new(vec![spot("a"), spot("b"), spot("c")]);
        let number = |name: &str| centrals.number(name).map(|(id, _)| id.0);
        assert_eq!(["b", "b-2", "c-2", "d"].map(number), [Some(2), Some(5), Some(6), None]);
        assert_eq!([0, 1, 2].map(|turn| centrals.others("b", turn)), ["a", "c", "a"]);
        centrals.replace("b", "b-2");
        assert_eq!(centrals.names(), ["a", "b-2", "c"]);
    }
}

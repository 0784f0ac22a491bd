//! What happens when all is well again: nobody wants credit, sessions stand, and what is sent arrives.
//!
//! The rules by which an edge speaks here are those of the product, no more: it says what is new, repeats it until central
//! heard it, and asks what became of an ask that was never answered.

use super::EDGES;
use super::central::EdgeIncarnation;
use super::world::{ModelMessage, ModelState, ProtocolModel};

/// Answer to an ask, then return, then nothing.
const ROUNDS: usize = 3;

/// Whether all credit comes back that was not spent, and is not out with a life that no disk remembers.
pub(crate) fn all_credit_returns(protocol: ProtocolModel, world: &ModelState) -> bool {
    let mut world = world.clone();
    world.sent.clear();
    for at in 0..EDGES {
        attach(&mut world, at);
        for _round in 0..ROUNDS {
            exchange_report(protocol, &mut world, at);
        }
    }
    world.ledger.holders().all(|(life, holder)| {
        holder.closed || holder.charged() == holder.spent || world.forgotten.contains(&life)
    })
}

fn attach(world: &mut ModelState, at: usize) {
    world.attach(at);
    let held: Vec<_> =
        world.edges[at].incarnations.iter().map(|(life, known)| (*life, known.account.held)).collect();
    for (incarnation, held) in held {
        (0..held).for_each(|_call| world.settle(EdgeIncarnation { edge: at, incarnation }, 0));
    }
    write_all(world, at);
    let final_reports: Vec<_> = world.edges[at].final_reports(false).collect();
    for (incarnation, spent) in final_reports {
        world.ledger.close(EdgeIncarnation { edge: at, incarnation }, spent);
    }
}

/// One report and its answer.
fn exchange_report(protocol: ProtocolModel, world: &mut ModelState, at: usize) {
    let edge = &mut world.edges[at];
    if let Some(account) = edge.account_mut() {
        account.returned += account.available();
    }
    edge.queue_record(0);
    write_all(world, at);
    let row: Option<ModelMessage> = protocol.next_report(&world.ledger, &mut world.edges[at], (at, false));
    let response = row.and_then(|row| protocol.commit(&mut world.ledger, row, 0));
    if let Some(response) = response {
        protocol.deliver(&mut world.edges, response);
    }
}

fn write_all(world: &mut ModelState, at: usize) {
    while world.edges[at].queued_records() > 0 {
        world.edges[at].write();
    }
}

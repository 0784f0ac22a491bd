//! `portolan nodes members`: lists and changes the membership of the central Raft cluster.

use base::NodeId;
use central_api::{AddMemberRequest, TransferRequest, routes};

use super::status::members_table;
use crate::args::Members;
use crate::confirm::confirm;
use crate::failure::CliResult;
use crate::out;

pub fn run(command: &Members) -> CliResult {
    let (Members::List(report)
    | Members::Add { report, .. }
    | Members::Remove { report, .. }
    | Members::Transfer { report, .. }) = command;
    report.run(async |admin| {
        let members = match command {
            Members::List(_) => admin.call(routes::LIST_MEMBERS).await?,
            Members::Add { id, name, region, mesh_address, replaces, no_vote, .. } => {
                let new = AddMemberRequest {
                    id: NodeId(*id),
                    name: name.clone(),
                    region: region.clone(),
                    mesh: mesh_address.clone(),
                    replaces: replaces.map(NodeId),
                    no_vote: *no_vote,
                };
                admin.send(routes::ADD_MEMBER, &new).await?
            }
            Members::Remove { id, confirm: ask, .. } => {
                confirm(
                    &format!("Permanently remove member {id} from the mesh at {}?", admin.address()),
                    ask.yes,
                )?;
                admin.call(routes::REMOVE_MEMBER.at(id)).await?
            }
            Members::Transfer { to, .. } => {
                admin.send(routes::TRANSFER_LEADERSHIP, &TransferRequest { to: NodeId(*to) }).await?
            }
        };
        let leader = members.members.iter().find(|member| Some(member.id) == members.leader);
        out::report(report.json, &members, || {
            members_table(&members.members, leader.map(|member| &member.name)).print(0);
        })
    })
}

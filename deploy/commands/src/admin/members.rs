//! `portolan nodes members`: lists and changes the membership of the central Raft cluster.

use base::{Name, NodeId, RegionName};
use central_api::{AddMemberRequest, MembersResponse, TransferRequest, routes};
use settings::HostPort;

use super::status::members_table;
use crate::client::AdminClient;
use crate::failure::CliResult;

pub(super) async fn list(admin: &AdminClient, as_json: bool) -> CliResult {
    show(&admin.call(routes::LIST_MEMBERS).await?, as_json)
}

pub(crate) const fn add_request(
    id: u64,
    name: Name,
    region: RegionName,
    mesh: HostPort,
    replaces: Option<u64>,
    no_vote: bool,
) -> AddMemberRequest {
    let replaces = match replaces {
        Some(id) => Some(NodeId(id)),
        None => None,
    };
    AddMemberRequest { id: NodeId(id), name, region, mesh, replaces, no_vote }
}

pub(super) async fn add(admin: &AdminClient, new: &AddMemberRequest, as_json: bool) -> CliResult {
    show(&admin.send(routes::ADD_MEMBER, new).await?, as_json)
}

pub(super) async fn remove(admin: &AdminClient, id: u64, as_json: bool) -> CliResult {
    show(&admin.call(routes::REMOVE_MEMBER.at(id)).await?, as_json)
}

pub(super) async fn transfer(admin: &AdminClient, to: u64, as_json: bool) -> CliResult {
    show(&admin.send(routes::TRANSFER_LEADERSHIP, &TransferRequest { to: NodeId(to) }).await?, as_json)
}

fn show(members: &MembersResponse, as_json: bool) -> CliResult {
    if as_json {
        return super::print_json(members);
    }
    let leader = members.members.iter().find(|member| Some(member.id) == members.leader);
    members_table(&members.members, leader.map(|member| &member.name)).print(0);
    Ok(())
}

//! `portolan members`: lists and changes the membership of the central Raft cluster.

use base::{Name, NodeId, RegionName};
use central::api::{AddMemberRequest, MembersResponse, TransferRequest};
use settings::HostPort;

use super::status::members_table;
use crate::client::AdminClient;
use crate::failure::CliResult;
use crate::out;

pub(super) async fn list(admin: &AdminClient, as_json: bool) -> CliResult {
    let members: MembersResponse = admin.get("/v1/members").await?;
    if as_json {
        return super::print_json(&members);
    }
    show(&members);
    Ok(())
}

pub(super) const fn add_request(
    id: u64,
    name: Name,
    region: RegionName,
    mesh: HostPort,
    replaces: Option<u64>,
) -> AddMemberRequest {
    let replaces = match replaces {
        Some(id) => Some(NodeId(id)),
        None => None,
    };
    AddMemberRequest { id: NodeId(id), name, region, mesh, replaces }
}

pub(super) async fn add(admin: &AdminClient, new: &AddMemberRequest) -> CliResult {
    show(&admin.post("/v1/members", new).await?);
    Ok(())
}

pub(super) async fn remove(admin: &AdminClient, id: u64) -> CliResult {
    show(&admin.delete(&format!("/v1/members/{id}")).await?);
    Ok(())
}

pub(super) async fn transfer(admin: &AdminClient, to: u64) -> CliResult {
    show(&admin.post("/v1/members/transfer", &TransferRequest { to: NodeId(to) }).await?);
    Ok(())
}

fn show(members: &MembersResponse) {
    let leader = members.members.iter().find(|member| Some(member.id) == members.leader);
    out::raw(&members_table(&members.members, leader.map(|member| &member.name)).text(0));
}

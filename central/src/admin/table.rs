//! Declares the routes of configuration, the cluster, the ledger and regions.

use central_core::access::Permission::{
    Administer, ChangeConfig, CorrectLedger, Operate, ReadConfig, ReadMesh, ReadUsage,
};

use super::requests::request_id_schema;
use super::routes::Routes;
use super::{
    MAX_FILES_BODY_BYTES, backup, catalog, credit, edit, members, reads, refusals, regions, route,
    verification,
};
use crate::api;

pub(super) fn routes(routes: &mut Routes) {
    configuration_routes(routes);
    cluster_routes(routes);
    ledger_routes(routes);
    diagnostic_routes(routes);
    region_routes(routes);
}

fn configuration_routes(routes: &mut Routes) {
    routes
        .get("/v1/catalog", reads::catalog, ReadConfig)
        .describe("get_catalog", "Returns every object in the form that `apply` reads, without secrets.")
        .returns::<api::CatalogResponse>();
    routes
        .get("/v1/epochs", reads::epochs, ReadConfig)
        .describe("list_epochs", "Lists the retained epochs, at most 64, newest first.");
    routes
        .get("/v1/propagation", reads::propagation, ReadConfig)
        .describe(
            "get_propagation",
            "Lists which edges have every change of the configuration, keys included.",
        )
        .query::<u64>("revision", "The `revision` of an earlier response, to ignore the changes since then.");
    routes
        .post("/v1/plan", catalog::plan, ChangeConfig)
        .describe("plan_files", "Returns the changes that applying the files would make, and their errors.")
        .takes::<api::ApplyRequest>()
        .returns::<api::PlanResponse>()
        .max_body(MAX_FILES_BODY_BYTES);
    routes
        .post("/v1/apply", catalog::apply, ChangeConfig)
        .describe("apply_files", "Applies configuration files atomically, as one epoch.")
        .takes::<api::ApplyRequest>()
        .max_body(MAX_FILES_BODY_BYTES);
    routes
        .post("/v1/delete", edit::delete, ChangeConfig)
        .describe("delete_objects", "Deletes objects of one kind; 422 lists those that still refer to them.");
    routes
        .post("/v1/set", edit::set, ChangeConfig)
        .describe("set_fields", "Sets fields of one object, and keeps its other fields and its secrets.");
    routes.post("/v1/rollback", catalog::roll_back, ChangeConfig).describe(
        "roll_back",
        "Creates an epoch with an earlier one's content; 409 if it would give access back unconfirmed.",
    );
    routes
        .post("/v1/keys/{name}/revoke", catalog::revoke, ChangeConfig)
        .describe("revoke_key", "Revokes a key's secret permanently.");
    routes
        .post("/v1/verify", verification::verify, Operate)
        .describe("verify_model", "Verifies a model with paid requests, which can take five minutes.");
}

fn cluster_routes(routes: &mut Routes) {
    routes
        .get("/v1/status", reads::status, ReadMesh)
        .describe("get_status", "Returns this node's view of the mesh, also without a majority.")
        .returns::<api::StatusResponse>();
    routes
        .get("/v1/members", members::list, ReadMesh)
        .describe("list_members", "Lists the members of central.");
    routes
        .post("/v1/members", members::add, Administer)
        .describe("add_member", "Adds a learner, which becomes a voter once it has caught up.");
    routes
        .delete("/v1/members/{id}", members::remove, Administer)
        .describe("remove_member", "Removes a member permanently.");
    routes
        .post("/v1/members/transfer", members::transfer, Administer)
        .describe("transfer_leadership", "Makes a voter the leader.");
    routes.post("/v1/level", catalog::raise_level, Administer).describe(
        "raise_level",
        "Raises the format level, once all central nodes and attached edges support it.",
    );
    routes
        .get("/v1/backup", backup::download, Administer)
        .describe("download_backup", "Streams a backup; a failure midway ends it early, so verify the file.")
        .query::<bool>("local", "Whether to send this node's state without asking a majority.")
        .returns_bytes("application/octet-stream");
    routes
        .get("/metrics", reads::metrics, ReadMesh)
        .describe("get_metrics", "Returns this node's metrics.")
        .returns_bytes("text/plain")
        .returns_bytes("application/openmetrics-text");
}

fn ledger_routes(routes: &mut Routes) {
    routes
        .get("/v1/ledger", reads::ledger, ReadMesh)
        .describe("get_ledger", "Returns the totals of each budget window, and whether they balance.")
        .query::<bool>("unbalanced", "Whether to list only the windows that do not balance.");
    routes
        .get("/v1/leases", reads::leases, ReadMesh)
        .describe("list_leases", "Lists the credit of each budget window at each incarnation of an edge.");
    routes.post("/v1/budgets/{name}/corrections", credit::correct, CorrectLedger).describe(
        "correct_budget",
        "Corrects a budget's spending; 409 if a credit exceeds the amount spent.",
    );
    routes
        .post("/v1/edges/{name}/lost", credit::declare_lost, CorrectLedger)
        .describe("declare_edge_lost", "Writes off or refunds an edge's credit; 409 while it is attached.");
    routes
        .get("/v1/crashes", credit::crashes, ReadMesh)
        .describe("list_crashes", "Lists the charged crashes of edges, newest first.");
    routes
        .post("/v1/edges/{name}/crashes/{life}/refund", credit::refund_crash, CorrectLedger)
        .describe("refund_crash", "Refunds the charges for the crash of one incarnation of an edge.");
    routes
        .get("/v1/decisions", credit::decisions, ReadMesh)
        .describe("list_decisions", "Lists operators' decisions about credit, newest first.");
}

fn diagnostic_routes(routes: &mut Routes) {
    routes
        .get("/v1/refusals/{request}", refusals::refusal, ReadUsage)
        .describe("get_refusal", "Explains why an edge refused a request; 404 if no edge remembers it.")
        .path_params = vec![request_id_schema()];
    routes
        .get("/v1/failures/{request}", refusals::failure, ReadUsage)
        .describe("get_failure", "Returns a request's record in the edges' failure logs; needs no majority.")
        .path_params = vec![request_id_schema()];
    routes
        .post(route::EXPLAIN_PATH, route::explain, ReadConfig)
        .describe("explain_route", "Explains how an edge would route a request; 409 below format level 2.");
    routes
        .get("/v1/clocks", reads::clocks, ReadMesh)
        .describe("get_clocks", "Compares the wall clocks of central's members.");
}

fn region_routes(routes: &mut Routes) {
    routes
        .get("/v1/regions", regions::list, ReadMesh)
        .describe("get_regions", "Returns this node's view of sites, models and latches.");
    routes
        .get("/v1/regions/plan", regions::plan, ReadMesh)
        .describe("get_traffic_plan", "Returns the traffic weights by model, residency and region.");
    routes
        .post("/v1/regions/{site}/drain", regions::drain, Operate)
        .describe("drain_site", "Drains a region or a provider; 409 if requests would have nowhere to go.");
    routes.post("/v1/regions/{site}/shift", regions::shift, Operate).describe(
        "shift_site",
        "Moves traffic off a site at once; 409 if requests would have nowhere to go.",
    );
    routes
        .post("/v1/regions/{site}/latch", regions::latch, Operate)
        .describe("latch_model", "Takes a model or a replica at a site out of service until it is returned.");
    routes
        .post("/v1/regions/{site}/return", regions::return_site, Operate)
        .describe("return_site", "Returns a site, or one model at it, to service.");
    routes
        .get("/v1/placement", regions::placement, ReadMesh)
        .describe("get_placement", "Returns the fleets, their goals and the pending waves.");
    routes
        .post("/v1/placement/plan", regions::propose, Operate)
        .describe("plan_placement", "Proposes a placement, and changes nothing.");
    routes.post("/v1/placement/apply", regions::apply, Operate).describe(
        "apply_placement",
        "Applies a proposal's `rollout`; 409 if another was applied in between.",
    );
    routes
        .post("/v1/placement/auto", regions::auto, Operate)
        .describe("set_auto_placement", "Turns automatic placement on or off.");
}

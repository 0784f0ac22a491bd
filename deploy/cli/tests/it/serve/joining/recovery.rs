//! Tests of `portolan recover` and the removal of machines, and of restoring the mesh that they leave.

use super::*;

#[test]
fn a_learner_takes_over_from_the_only_voter_and_its_backup_can_be_restored() {
    let site = Site::new();
    site.configure(&[("first", KEY)]);
    let first = site.serve("--region eu --advertise 127.0.0.1:0");
    let survivor = start(&site, &format!("--data us --join {} {LOCAL}", invite(&site, "us")));
    let token = invite(&site, "ap --edge-only");
    assert_eq!(chat(&survivor.url, KEY, "hi").0, 200);
    refuses(&site, "recover --mesh us", 5, "in contact with a majority");
    refuses(&site, "nodes replace serve --mesh us", 5, "serve-central is running");
    refuses(&site, "regions delete us --mesh us", 5, "`portolan regions remove`");

    drop(first);
    refuses(&site, "recover --json --mesh us", 2, "nothing was changed");
    assert_eq!(
        site.json("recover --yes --keep-credentials --json --mesh us")["lost"].as_array().unwrap().len(),
        2
    );
    assert_eq!(chat(&survivor.url, KEY, "hi").0, 200);
    until(|| site.json("budgets ledger check --json --mesh us")["rows"][0]["receipts"] == 2 * CALL_COST);
    assert_eq!(site.json("nodes replace serve-edge --json --mesh us")["region"], "eu");
    stop(start(&site, &format!("--data ap --join {token} {LOCAL}")));
    refuses(&site, "regions remove ap --mesh us", 5, "ap-1-edge does not answer");
    assert_eq!(site.json("regions remove ap --force --json --mesh us")["edges"], json!(["ap-1-edge"]));

    site.json("backup saved --json --mesh us");
    stop(survivor);
    assert_eq!(site.json("backup restore saved --data us --json")["member"], 2);
    assert_eq!(chat(&start(&site, "--data us --listen 127.0.0.1:0 --log error").url, KEY, "hi").0, 200);

    // A new directory has the names of the revoked first machine.
    fs::create_dir(site.path("new")).unwrap();
    fs::copy(site.path("us/seal.keys"), site.path("new/seal.keys")).unwrap();
    site.json("backup restore saved --data new --json");
    let gateway = start(&site, "--data new --listen 127.0.0.1:0 --log error");
    site.json("budgets leases lost us-1-edge --reason gone --json --mesh new");
    until(|| chat(&gateway.url, KEY, "hi").0 == 200);
}

#[test]
fn the_removal_of_a_running_member_moves_its_objects_or_says_why_it_cannot() {
    let site = Site::new();
    site.configure(&[("first", KEY)]);
    let first = site.serve("--region eu --advertise 127.0.0.1:0");
    let mut member = start(&site, &format!("--data us --join {} {LOCAL}", invite(&site, "us")));
    let part = "--b\r\ncontent-disposition: form-data; name=";
    let form = format!("{part}purpose\r\n\r\nbatch\r\n{part}file; filename=f\r\n\r\nkept\r\n--b--\r\n");
    let headers = "content-type: multipart/form-data; boundary=b\r\n";
    let uploaded = exchange(&member.url, "POST /v1/files", KEY, headers, &form);
    let file: Value = serde_json::from_str(uploaded.split_once("\r\n\r\n").unwrap().1).unwrap();
    let read = format!("GET /v1/files/{}/content", file["id"].as_str().unwrap());
    let id = &site.json("nodes members list --json --mesh data")["members"][1]["id"];
    let remove = format!("nodes members remove {id} --yes --json --mesh data");

    let set_residency = |value: &str| {
        let changed = site.json(&format!("tenants edit t residency={value} --json --mesh data"));
        until(|| {
            let status = site.json("status --json --mesh data");
            status["edges"].as_array().unwrap().iter().all(|edge| edge["epoch"] == changed["epoch"])
        });
    };
    refuses(&site, "nodes delete us-1-edge --yes --mesh data", 5, "us-1-edge is running");
    set_residency("[us]");
    refuses(&site, &remove, 5, "no other edge in us");
    set_residency("null");
    site.json(&remove);
    member.process.wait().unwrap();
    assert!(exchange(&first.url, &read, KEY, "", "").contains("kept"));
}

#[test]
fn a_restore_into_the_same_directory_counts_the_spending_of_a_gateway_that_stopped_cleanly() {
    let site = Site::new();
    site.configure(&[("first", KEY)]);
    let mut gateway = site.serve("");
    assert_eq!(chat(&gateway.url, KEY, "hi").0, 200);
    let reported = || {
        let report = site.json("usage --by tenant --json --mesh data");
        report["rows"].as_array().unwrap().iter().map(|row| row["cost"].as_u64().unwrap()).sum::<u64>()
    };
    until(|| reported() == CALL_COST);
    site.json("backup saved --json --mesh data");
    for calls in [2, 3] {
        assert_eq!(chat(&gateway.url, KEY, "hi").0, 200);
        stop(gateway);
        site.json("backup restore saved --data data --yes --json");
        gateway = site.serve("");
        until(|| site.json("status --json --mesh data")["awaited_edges"] == json!([]));
        assert_eq!([site.spent(), reported()], [calls * CALL_COST; 2]);
    }
}

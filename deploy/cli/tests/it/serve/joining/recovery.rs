//! Tests of `portolan recover` and `portolan nodes replace`, and of restoring the mesh that they leave.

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
    assert_eq!(site.json("recover --yes --keep-credentials --json --mesh us")["lost"].as_array().unwrap().len(), 2);
    assert_eq!(chat(&survivor.url, KEY, "hi").0, 200);
    until(|| site.json("ledger check --json --mesh us")["rows"][0]["receipts"] == 2 * CALL_COST);
    assert_eq!(site.json("nodes replace serve-edge --json --mesh us")["region"], "eu");
    stop(start(&site, &format!("--data ap --join {token} {LOCAL}")));
    refuses(&site, "regions remove ap --mesh us", 5, "ap-1-edge does not answer");
    assert_eq!(site.json("regions remove ap --force --json --mesh us")["edges"], json!(["ap-1-edge"]));

    site.json("backup saved --json --mesh us");
    stop(survivor);
    assert_eq!(site.json("restore saved --data us --json")["member"], 2);
    assert_eq!(chat(&start(&site, "--data us --listen 127.0.0.1:0 --log error").url, KEY, "hi").0, 200);

    // A new directory has the names of the revoked first machine.
    fs::create_dir(site.path("new")).unwrap();
    fs::copy(site.path("us/seal.keys"), site.path("new/seal.keys")).unwrap();
    site.json("restore saved --data new --json");
    let gateway = start(&site, "--data new --listen 127.0.0.1:0 --log error");
    site.json("leases lost us-1-edge --reason gone --json --mesh new");
    until(|| chat(&gateway.url, KEY, "hi").0 == 200);
}

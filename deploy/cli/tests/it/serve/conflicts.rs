//! A gateway that has served starts again, although its files cannot be applied.

use super::*;

#[test]
fn a_conflict_is_reported_and_revokes_and_ends_with_its_cause() {
    let site = Site::new();
    site.configure(&[("first", KEY), ("second", SECOND_KEY)]);
    let gateway = site.serve("");
    site.write(
        "more.yaml",
        "budgets: [{name: pin, owner: api, key: second, unit: usd, window: day, limit: 1}]",
    );
    site.json("config apply -f more.yaml --json --mesh data");
    drop(gateway);

    site.configure(&[("first", KEY), ("new", APPLIED_KEY)]);
    let gateway = site.serve("");
    assert_eq!([KEY, SECOND_KEY, APPLIED_KEY].map(|key| chat(&gateway.url, key, "hi").0), [200, 401, 401]);
    let admin = site.info()["admin"][0].as_str().unwrap().to_owned();
    for target in
        ["--data data".to_owned(), format!("--admin {admin} --credentials data/credentials/operator")]
    {
        let checked = site.run(&format!("doctor {target}"));
        let is_named = String::from_utf8_lossy(&checked.stdout).contains("budget pin");
        assert!(checked.status.code() == Some(6) && is_named, "{checked:?}");
    }
    site.json("config delete budget pin --yes --json --mesh data");
    until(|| site.info()["reload_error"].is_null());
    assert_eq!(site.key_names(), ["first", "new"]);
}

#[test]
fn a_missing_secret_does_not_stop_a_start_but_an_invalid_file_does() {
    let site = Site::new();
    let configure = |revoked: bool| {
        let second = json!({"name": "b", "secret": SECOND_KEY, "revoked": revoked});
        site.write(
            "config.yaml",
            &json!({"keys": [{"name": "a", "secret": {"file": "key"}}, second]}).to_string(),
        );
    };
    configure(false);
    site.write("key", KEY);
    drop(site.serve(""));

    fs::remove_file(site.path("key")).unwrap();
    configure(true);
    let gateway = site.serve("");
    let status = |key| http(&gateway.url, "GET /v1/models", key, "").0;
    assert_eq!([KEY, SECOND_KEY].map(status), [200, 401]);
    site.write("key", APPLIED_KEY);
    until(|| status(APPLIED_KEY) == 200);
    drop(gateway);

    for text in ["", "keys: [{name: a, colour: red}]", "routes: [{name: r, targets: [absent]}]"] {
        site.write("config.yaml", text);
        assert_eq!(
            site.run("serve -f config.yaml --data data --listen 127.0.0.1:0").status.code(),
            Some(3),
            "{text}"
        );
    }
}

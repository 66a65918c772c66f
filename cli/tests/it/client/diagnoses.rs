//! Commands name the real cause of a problem, and its remedy.

use roadstead_synthetic::registry::Fault;

use super::console::Console;

#[tokio::test(flavor = "multi_thread")]
async fn the_page_of_a_firewall_is_not_blamed_on_the_credentials() {
    let console = Console::new().await;
    let password = console.env.write("password", "the right password");
    console.env.upstream.set_faults([Fault::bare_status(403, "<h1>Access blocked</h1>")]);

    let tested = console.fails(1, &["upstream", "test", "local"]);
    assert!(tested.contains("firewall") && !tested.contains("credentials"), "{tested}");

    let updated =
        console.does(&["upstream", "update", "local", "--username=robot", "--password-file", &password, "--yes"]);
    assert!(updated.contains("could not be tested") && updated.contains("firewall"), "{updated}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rate_limit_and_an_outage_are_not_blamed_on_the_url() {
    for (fault, cause) in
        [(Fault::status(503, "UNAVAILABLE"), "is failing"), (Fault::status(429, "TOOMANYREQUESTS"), "rate limit")]
    {
        let console = Console::new().await;
        console.env.upstream.set_faults([fault]);

        let tested = console.fails(1, &["upstream", "test", "local"]);
        assert!(tested.contains(cause) && !tested.contains("URL"), "{tested}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_list_of_upstreams_shows_settings_that_delay_changes() {
    let console = Console::new().await;
    let url = console.env.upstream.url().replace("127.0.0.1", "127.0.0.2");
    let name = console.json(&["upstream", "create", &url])["name"].as_str().unwrap().to_owned();
    assert_eq!(format!("http://{name}"), url);
    assert!(!console.does(&["upstream", "list"]).contains("TTL"));

    console.does(&["upstream", "update", &name, "--ttl", "1315008m", "--on-not-found", "stale"]);
    let list = console.does(&["upstream", "list"]);
    assert!(list.contains("TTL 1315008m (913d), stale on 404"), "{list}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_password_that_another_upstream_has_is_refused_with_its_name() {
    let console = Console::new().await;
    let url = console.env.upstream.url();
    let [first, second] = ["first", "second"].map(|name| console.env.write(name, &format!("{name} password")));
    for (name, file) in [("first", &first), ("second", &second)] {
        console.does(&["upstream", "create", name, &url, "--username=robot", "--password-file", file, "--yes"]);
    }

    let refusal = console.fails(1, &["upstream", "update", "second", "--password-file", &first, "--yes"]);

    assert!(refusal.contains("upstream `first` already has") && refusal.contains("another account"), "{refusal}");
}

#[tokio::test(flavor = "multi_thread")]
async fn revoking_the_only_admin_token_says_how_to_recover_and_that_works() {
    let console = Console::new().await;
    console.does(&["token", "create", "spare", "--role", "admin"]);
    assert!(!console.types(&["token", "revoke", "spare"]).err.contains("only admin token"));

    let revoked = console.types(&["token", "revoke", "admin"]);
    assert!(revoked.err.contains("delete the `admin-token` file and restart"), "{revoked:?}");

    std::fs::remove_file(console.env.data("admin-token")).unwrap();
    console.restarted().does(&["token", "list"]);
}

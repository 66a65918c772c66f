//! What the pages tell about an upstream: its pull limit, its connection, and its failures.

use roadstead_synthetic::registry::{Auth, Config, Credentials, Fault, TokenAuth, Upstream};

use super::browser::Browser;
use crate::test_env::{TAG, TestEnv};
use roadstead_testkit::{Roadstead, TIMEOUT};

/// The fields that the form of an upstream always has, and the button that skips the test.
pub(super) const SETTINGS: [(&str, &str); 6] = [
    ("ttl_seconds", "60"),
    ("stale_if_error_seconds", "60"),
    ("host_only", "true"),
    ("on_error", "stop"),
    ("on_not_found", "stale"),
    ("action", "force"),
];

#[tokio::test(flavor = "multi_thread")]
async fn a_pull_limit_that_runs_low_is_a_problem_on_the_overview() {
    let env = TestEnv::new().await;
    let roadstead = env.start();
    let admin = Browser::admin(&env, &roadstead).await;
    assert!(!admin.open("/ui/upstreams").await.html.contains("Pulls left"));

    let headers = [("ratelimit-limit", "200;w=21600"), ("ratelimit-remaining", "38;w=21600")];
    env.upstream.set_faults(headers.map(|(name, value)| Fault::header(name, value).on_manifests()));
    env.pull(&roadstead, TAG).await;

    let overview = admin.open("/ui/").await.html;
    assert!(overview.contains("Upstream <code>local</code> allows only 38 more pulls"), "{overview}");
    for address in ["/ui/upstreams", "/ui/upstreams/1", "/ui/registries/1"] {
        let page = admin.open(address).await;
        assert!(page.html.contains("38 of 200"), "{address}: {}", page.html);
    }
    assert!(admin.open("/ui/upstreams/1").await.html.contains("Pulls since "));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_form_asks_what_a_common_registry_needs() {
    let env = TestEnv::new().await;
    let roadstead = env.start();
    let admin = Browser::admin(&env, &roadstead).await;
    let form = async |kind| admin.open(&format!("/ui/registries/1/add?kind={kind}")).await.html;
    assert!(form("ecr").await.contains("Secret access key"));
    assert!(!form("mcr").await.contains("field-username"));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_test_of_plain_http_claims_no_valid_certificate() {
    let env = TestEnv::new().await;
    let roadstead = env.start();
    let admin = Browser::admin(&env, &roadstead).await;

    let url = env.upstream.url();
    let page = admin.send("/ui/registries/1/add", &[("name", "plain"), ("url", &url), ("action", "test")]).await;
    assert_eq!(page.headline(), "New upstream Test passed");
    assert!(page.html.contains("Registry API found") && !page.html.contains("Certificate is valid"), "{}", page.html);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_page_of_a_failed_pull_draws_when_the_failures_began() {
    let env = TestEnv::new().await;
    let roadstead = env.start();
    let admin = Browser::admin(&env, &roadstead).await;
    env.upstream.set_faults([Fault::status(503, "UNAVAILABLE").on_manifests()]);
    for tag in ["2", "3"] {
        assert!(env.get(&roadstead, &format!("manifests/{tag}")).await.status().is_server_error());
    }

    let drawn = async {
        let chart = "Last 12 hours: 2 requests failed for any reason";
        while !admin.open("/ui/why?q=library/demo:2").await.html.contains(chart) {}
    };
    tokio::time::timeout(TIMEOUT, drawn).await.expect("the chart has both requests");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pasted_key_keeps_its_lines_and_goes_to_a_token_host_only_if_it_is_typed() {
    let env = TestEnv::new().await;
    let roadstead = env.start();
    let admin = Browser::admin(&env, &roadstead).await;
    let key = "{\n\"}".repeat(4096);
    let credentials = Some(Credentials::new("me", &key));
    let realm_host = Some("localhost".to_owned());
    env.upstream.set_auth(Auth::Token(TokenAuth { credentials, realm_host, anonymous: false, ..TokenAuth::default() }));
    let url = env.upstream.url();
    let save = async |token_host: &str, password: &str| {
        let times = [("ttl_seconds", "60"), ("stale_if_error_seconds", "60"), ("action", "save")];
        let fields =
            [("name", "local"), ("url", &url), ("username", "me"), ("password", password), ("token_host", token_host)];
        admin.send("/ui/upstreams/1", &[&fields[..], &times[..]].concat()).await
    };
    let pasted = key.replace('\n', "\r\n");

    let refused = save("", &pasted).await.html;
    assert!(refused.contains("<textarea id=\"field-password\"") && refused.contains("issues tokens from another host"));
    assert_eq!(save("localhost", &pasted).await.status, 303);
    assert_eq!(save("localhost", "").await.status, 303);
    assert!(save("other.example", "").await.html.contains("be blank"));
}

#[tokio::test(flavor = "multi_thread")]
async fn no_form_opens_an_account_to_anonymous_clients_unasked() {
    let env = TestEnv::new().await;
    let roadstead = env.start();
    let admin = Browser::admin(&env, &roadstead).await;
    let (url, warning) = (env.upstream.url() + "/paid", "could then pull, without a token");
    let open = [("name", "all"), ("official_images", "true"), ("anonymous_pull", "true")];
    assert_eq!(admin.send("/ui/registries/1/edit", &open).await.status, 303, "it has no account yet");

    let form = |username| {
        [&SETTINGS[..], &[("name", "paid"), ("url", &url), ("username", username), ("password", "secret")]].concat()
    };
    let accepted = ("accept_hazards", "account_published");
    let (paid, other_account) = (form("me"), form("other"));
    assert!(admin.send("/ui/registries/1/add", &paid).await.html.contains(warning));
    assert_eq!(admin.send("/ui/registries/1/add", &[&paid[..], &[accepted]].concat()).await.status, 303);
    assert!(admin.send("/ui/upstreams/2", &other_account).await.html.contains(warning));
    admin.send("/ui/upstreams/2/remove", &[("registry", "1"), ("confirmed", "paid")]).await;
    assert!(admin.send("/ui/registries/1/share", &[("upstream_id", "2")]).await.html.contains(warning));
    admin.send("/ui/registries/1/share", &[("upstream_id", "2"), accepted]).await;

    assert_eq!(admin.send("/ui/registries/1/edit", &open[..2]).await.status, 303);
    assert!(admin.send("/ui/registries/1/edit", &open).await.html.contains(warning));
}

/// The first pull command on a page that ends with a placeholder, as the path of a request for the manifest of `app:1`.
fn manifest_path(html: &str) -> String {
    let (before, _) = html.split_once("/IMAGE:TAG").unwrap_or_else(|| panic!("no command: {html}"));
    let (_, name) = before.rsplit_once("docker pull ").unwrap();
    format!("/v2/{}/app/manifests/1", name.split_once('/').unwrap().1)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_private_upstream_with_a_port_has_a_pull_command_that_works() {
    let env = TestEnv::new().await;
    env.upstream.push("app", TAG, &env.image);
    let hub = Upstream::start(Config::default()).await.unwrap();
    let hub_url = hub.url().replace("127.0.0.1", "localhost");
    let roadstead = Roadstead::start(env.serve(&["--upstream", &format!("docker.io={hub_url}")]));
    let admin = Browser::admin(&env, &roadstead).await;
    let url = env.upstream.url();
    let fields = [("name", "corp"), ("url", &url), ("username", "me"), ("password", "secret")];
    assert_eq!(admin.send("/ui/registries/1/add", &[&SETTINGS[..], &fields].concat()).await.status, 303);
    let get = async |path: &str| {
        env.client.get(format!("{}{path}", roadstead.url)).bearer_auth(env.admin_token()).send().await.unwrap()
    };

    for page in ["/ui/upstreams/2", "/ui/registries/1"] {
        let path = manifest_path(&admin.open(page).await.html);
        assert_eq!(get(&path).await.status(), 200, "{page}: {path}");
    }
    let advice = get("/v2/all/team/app/manifests/1").await.text().await.unwrap();
    assert!(advice.contains("as in 127.0.0.1/team/app"), "{advice}");

    for page in ["/ui/registries/1", "/ui/registries/1/edit"] {
        let html = admin.open(page).await.html;
        assert!(html.contains("Pulls from “corp” require a token. Other images need none"), "{html}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_client_setup_has_a_pull_command_for_every_upstream() {
    let env = TestEnv::new().await;
    let roadstead = env.start();
    let admin = Browser::admin(&env, &roadstead).await;

    for number in 2..=7 {
        let (name, url) = (format!("corp{number}"), format!("{}/{number}", env.upstream.url()));
        let host = format!("{name}.example");
        let fields = [("name", name.as_str()), ("url", &url), ("stands_for", &host), ("accept_hazards", "all")];
        let added = admin.send("/ui/registries/1/add", &[&SETTINGS[..], &fields].concat()).await;
        assert_eq!(added.status, 303, "{}", added.html);

        let html = admin.open(&added.location).await.html;
        assert!(html.contains(&format!("/all/{host}/IMAGE:TAG")), "{html}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_password_without_a_username_is_refused_in_a_sentence() {
    let env = TestEnv::new().await;
    let roadstead = env.start();
    let admin = Browser::admin(&env, &roadstead).await;
    let url = env.upstream.url();

    let fields = [("name", "corp"), ("url", &url), ("username", ""), ("password", "secret"), ("action", "test")];
    let html = admin.send("/ui/registries/1/add", &fields).await.html;

    assert!(html.contains("The test did not run. Username can&#39;t be blank."), "{html}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_trailing_slash_in_the_url_keeps_the_password() {
    let env = TestEnv::new().await;
    let roadstead = env.start();
    let admin = Browser::admin(&env, &roadstead).await;
    let save = async |url: &str, password: &str| {
        let fields = [("name", "local"), ("url", url), ("username", "me"), ("password", password)];
        admin.send("/ui/upstreams/1", &[&SETTINGS[..], &fields, &[("accept_hazards", "all")]].concat()).await
    };
    let url = env.upstream.url();
    assert_eq!(save(&url, "secret").await.status, 303);

    assert_eq!(save(&format!("{url}/"), "").await.status, 303);
    assert!(save(&format!("{url}/other"), "").await.html.contains("be blank"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lone_star_in_a_filter_is_expanded_or_refused() {
    let env = TestEnv::new().await;
    let roadstead = env.start();
    let admin = Browser::admin(&env, &roadstead).await;

    for (filter, expected) in [("*:latest", "Add the filter “deny **:latest”?"), ("allow *", "is ambiguous")] {
        let html = admin.send("/ui/upstreams/1/filters", &[("filter", filter)]).await.html;
        assert!(html.contains(expected), "{filter}: {html}");
    }
}

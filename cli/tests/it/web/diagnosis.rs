//! The audit log, and the page that explains a failed pull.

use roadstead_synthetic::registry::Fault;
use roadstead_testkit::eventually;

use super::browser::Browser;
use crate::test_env::{TAG, TestEnv};

#[tokio::test(flavor = "multi_thread")]
async fn the_headline_and_the_csv_of_the_audit_log_follow_the_filter() {
    let env = TestEnv::new().await;
    let roadstead = env.start();
    let browser = Browser::named(&env, &roadstead, "@formula", "maintainer").await;
    env.pull(&roadstead, TAG).await;
    env.get(&roadstead, "manifests/gone").await;
    let csv = async |query: &str| browser.open(&format!("/ui/audit/csv?{query}")).await.html;
    eventually("both pulls are recorded", async || csv("image=demo").await.lines().count() == 3).await;

    let page = browser.open("/ui/audit?image=demo").await;
    assert_eq!(page.headline(), "Audit log");
    let html = page.html.replace('\u{a0}', " ");
    assert!(html.contains("1 pull and 1 failed pull for “demo” in the last 7 days."), "{html}");
    assert!(page.html.contains("/ui/audit/csv?image=demo"));
    let failed = browser.open("/ui/audit?failed=true&days=1").await.html.replace('\u{a0}', " ");
    assert!(failed.contains("<p>1 failed pull in the last 24 hours."), "{failed}");
    let sign_ins = csv("kind=sign_in").await;
    assert!(sign_ins.contains(",'@formula,signed in,") && !sign_ins.contains("pulled"), "{sign_ins}");
}

#[tokio::test(flavor = "multi_thread")]
async fn every_download_tells_a_spreadsheet_that_it_is_utf_8() {
    let env = TestEnv::new().await;
    let roadstead = env.start();
    let admin = Browser::admin(&env, &roadstead).await;

    for path in ["/ui/audit/csv", "/ui/adoption/csv", "/ui/who?image=library/demo&csv=yes"] {
        let file = admin.request(reqwest::Method::GET, path).send().await.unwrap().bytes().await.unwrap();

        let first_column = file.strip_prefix("\u{feff}".as_bytes()).unwrap_or_else(|| panic!("{path}: {file:?}"));
        assert!(first_column[0].is_ascii_lowercase() && file.ends_with(b"\r\n"), "{path}: {file:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_overview_gives_no_all_clear_after_a_restart_in_an_outage() {
    let env = TestEnv::new().await;
    let roadstead = env.start();
    env.pull(&roadstead, TAG).await;
    env.upstream.set_faults([Fault::status(500, "UNKNOWN")]);
    assert_eq!(env.get(&roadstead, "manifests/new").await.status(), 502);
    roadstead.stop();

    let roadstead = env.start();
    let overview = Browser::admin(&env, &roadstead).await.open("/ui/").await.html;

    assert!(overview.contains("Status incomplete") && overview.contains("Failed earlier"), "{overview}");
    assert!(!overview.contains("Nothing needs attention") && !overview.contains("Healthy"), "{overview}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_auditor_pages_through_a_period_and_is_offered_no_change() {
    let env = TestEnv::new().await;
    let roadstead = env.start();
    let auditor = Browser::with_role(&env, &roadstead, "auditor").await;
    env.pull(&roadstead, TAG).await;
    for number in 0..120 {
        env.get(&roadstead, &format!("manifests/gone-{number}")).await;
    }

    let first = auditor.open("/ui/audit?client=127.0.0.1&from=2020-01-01").await.html;
    let (before_link, _) = first.split_once("\">Older records").unwrap();
    let second = auditor.open(&before_link.rsplit('"').next().unwrap().replace("&#38;", "&")).await.html;
    assert_eq!([&first, &second].map(|html| html.matches("See why").count()), [100, 20]);
    assert!(first.contains(r#"value="2020-01-01T00:00""#) && !second.contains("Older records"), "{first}");

    let past = auditor.open("/ui/audit?from=2020-01-01&to=2020-01-31").await.html;
    assert!(past.contains("No records between 1 Jan 2020 00:00:00 UTC and 1 Feb 2020 00:00:00 UTC."), "{past}");
    assert!(auditor.open("/ui/audit?client=runner").await.html.contains("be an IP address"));

    let who = auditor.open(&format!("/ui/who?image=sha256:{:064}", 1)).await.html;
    assert!(who.contains("No pulls recorded") && !who.contains("Recall digest"), "{who}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_address_of_an_explanation_can_be_shared_and_has_no_secret_of_the_log() {
    let env = TestEnv::new().await;
    let roadstead = env.start();
    let error = r#"pinging container registry c: Get "https://c/v2/": http: server gave HTTP response to HTTPS client"#;
    let log = format!("PASSWORD=hunter2\n{error}\n{}", "Cleaning up\n".repeat(25_000));
    let address = Browser::admin(&env, &roadstead).await.send("/ui/why", &[("text", &log)]).await.location;
    assert!(!address.contains("hunter2"), "{address}");
    let colleague = Browser::with_role(&env, &roadstead, "reader").await;
    let page = colleague.open(&address).await;
    assert_eq!(page.headline(), "Pull diagnosis Failed");
    assert!(page.html.contains("The pull failed because the client refuses plain HTTP."), "{}", page.html);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_explanation_of_a_refusal_begins_with_the_message_of_the_rule() {
    let env = TestEnv::new().await;
    let roadstead = env.start();
    let admin = Browser::admin(&env, &roadstead).await;
    let rule = [("effect", "deny"), ("image", "**"), ("reason", "ask the platform team"), ("add", "deny **")];
    assert_eq!(admin.send("/ui/policy/rule", &rule).await.status, 303);
    assert_eq!(env.get(&roadstead, "manifests/1").await.status(), 403);

    let html = admin.open("/ui/why?q=library/demo:1").await.html;
    let (answer, _) = html.split_once("Timeline of request").unwrap();
    assert!(answer.contains("ask the platform team"), "{answer}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_pulls_of_a_team_are_shown_with_the_period_of_its_adoption_report() {
    let env = TestEnv::new().await;
    let roadstead = env.start();
    let auditor = Browser::with_role(&env, &roadstead, "auditor").await;
    env.pull(&roadstead, TAG).await;

    let team = auditor.open("/ui/adoption/team?name=anonymous").await.html;
    let (before_link, _) = team.split_once("\">View pulls").unwrap();
    let link = before_link.rsplit('"').next().unwrap().replace("&#38;", "&");
    let pulls = auditor.open(&link).await.html.replace('\u{a0}', " ");

    let first_day = &link.split_once("from=").unwrap().1[.."2027-01-01".len()];
    assert!(pulls.contains(&format!(r#"value="{first_day}T00:00""#)), "{pulls}");
    assert!(pulls.contains("<p>1 pull by "), "{pulls}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_name_with_a_port_in_its_middle_gets_the_name_that_works() {
    let env = TestEnv::new().await;
    let roadstead = env.start();
    let admin = Browser::admin(&env, &roadstead).await;
    let log = "$ docker pull cache.example/all/registry.example:5000/app:1\ninvalid reference format";

    let address = admin.send("/ui/why", &[("text", log)]).await.location;

    let page = admin.open(&address).await.html;
    assert!(page.contains("pull cache.example/all/registry.example/app:1 instead"), "{page}");
}

//! The list of images, the page of one, and the search.

use reqwest::Method;
use reqwest::header::CONTENT_DISPOSITION;
use roadstead_synthetic::image::Image;
use roadstead_testkit::{Roadstead, eventually};

use super::browser::{Browser, Page};
use crate::test_env::{TAG, TestEnv};

const PAGE: &str = "/ui/images/library/demo:1?registry=1";

fn short(digest: &str) -> &str {
    &digest["sha256:".len()..][..12]
}

/// Pulls the tag, moves it at the upstream, and pulls it again. Returns the newer image.
async fn pull_two_digests(env: &TestEnv, roadstead: &Roadstead, admin: &Browser) -> Image {
    env.pull(roadstead, TAG).await;
    env.until_recorded(roadstead).await;

    let newer = Image::builder(2).layers(&[100]).build();
    env.upstream.push("library/demo", TAG, &newer);
    admin.send(PAGE, &[]).await;
    assert_eq!(env.get(roadstead, "manifests/1").await.headers()["docker-content-digest"], newer.digest());
    env.until_recorded(roadstead).await;
    newer
}

#[tokio::test(flavor = "multi_thread")]
async fn an_image_is_downloaded_listed_and_purged_after_a_question() {
    let env = TestEnv::new().await;
    let roadstead = env.start();
    let maintainer = Browser::with_role(&env, &roadstead, "maintainer").await;
    let name = env.full_name("library/demo");
    assert_eq!(maintainer.open(PAGE).await.headline(), format!("{name}:1 Not cached"));

    assert_eq!(maintainer.send(PAGE, &[]).await.location, PAGE);
    env.until_recorded(&roadstead).await;
    let page = maintainer.open(PAGE).await;
    assert_eq!(page.headline(), format!("{name}:1 Serving"));
    assert!(page.html.contains(&format!("Serving {} from the cache.", short(env.image.digest()))), "{}", page.html);

    let purge = [("change", "purge"), ("image", "1/library/demo"), ("confirmed", "yes")];
    // A change ends the listing that the gateway keeps.
    Browser::with_role(&env, &roadstead, "reader").await;
    assert!(maintainer.open("/ui/images").await.html.contains("The cache holds 1 image (1.05\u{a0}MB)."));
    assert_eq!(maintainer.send("/ui/images", &purge[..2]).await.headline(), format!("Purge {name}?"));
    assert_eq!(maintainer.send("/ui/images", &purge).await.location, "/ui/images");
    assert!(maintainer.open("/ui/images").await.html.contains("No images are cached yet."));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tag_is_shown_as_served_after_its_ttl_but_not_after_its_deletion() {
    let env = TestEnv::new().await;
    let roadstead = env.start();
    env.pull(&roadstead, TAG).await;
    env.until_recorded(&roadstead).await;
    let admin = Browser::admin(&env, &roadstead).await;
    let name = env.full_name("library/demo");

    eventually("the TTL has ended", async || admin.open(PAGE).await.html.contains("The next pull checks")).await;
    let page = admin.open(PAGE).await;
    assert_eq!(page.headline(), format!("{name}:1 Serving"));
    assert!(!page.html.to_lowercase().contains("expired"), "{}", page.html);

    env.upstream.remove("library/demo", TAG);
    assert_eq!(env.get(&roadstead, "manifests/1").await.status(), 404);
    eventually("the tag is marked", async || admin.open(PAGE).await.html.contains("gone at the upstream")).await;
    let page = admin.open(PAGE).await;
    assert_eq!(page.headline(), format!("{name}:1 Not found"));
    assert!(page.html.contains("is no longer available at") && !page.html.contains("Serving"), "{}", page.html);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_list_has_a_column_of_tags_and_no_filter_without_images() {
    let env = TestEnv::new().await;
    let roadstead = env.start();
    env.pull(&roadstead, TAG).await;
    env.until_recorded(&roadstead).await;
    let html = Browser::admin(&env, &roadstead).await.open("/ui/images").await.html;
    assert!(html.contains("Pulled tags") && !html.contains("only=failing") && !html.contains("status="), "{html}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reader_can_neither_purge_nor_download() {
    let env = TestEnv::new().await;
    let roadstead = env.start();
    env.pull(&roadstead, TAG).await;
    env.until_recorded(&roadstead).await;
    let reader = Browser::with_role(&env, &roadstead, "reader").await;
    for target in ["/ui/images", PAGE] {
        let page = reader.open(target).await;
        assert!(page.html.contains("<b>demo</b>") && !page.html.contains("Purge"), "{}", page.html);
    }
    let purge = [("change", "purge"), ("image", "1/library/demo"), ("confirmed", "yes")];
    assert_eq!(reader.send("/ui/images", &purge).await.status, 403);
    assert_eq!(reader.send(PAGE, &[]).await.status, 403);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_search_with_one_hit_leads_to_it() {
    let env = TestEnv::new().await;
    let roadstead = env.start();
    env.pull(&roadstead, TAG).await;
    env.until_recorded(&roadstead).await;
    let admin = Browser::admin(&env, &roadstead).await;
    let digest = env.image.digest();
    let page = |reference: &str| format!("/ui/images/{}{reference}?registry=1", env.full_name("library/demo"));

    for (text, expected) in [
        ("demo", page("").as_str()),
        ("docker%20pull%20demo:1", &page(":1")),
        (short(digest), &format!("/ui/who?image={}", short(digest))),
        (&format!("demo@{digest}"), &format!("/ui/who?image={digest}")),
        ("CVE-2027-1234", "/ui/who?image=CVE-2027-1234"),
        ("local", "/ui/upstreams/1"),
        ("audit%20log", "/ui/audit"),
    ] {
        assert_eq!(admin.open(&format!("/ui/search?q={text}")).await.location, expected, "{text}");
    }
    assert!(admin.open("/ui/search?q=manifest%20unknown").await.headline().starts_with("Pull diagnosis"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_password_in_a_searched_text_gets_into_no_url() {
    let env = TestEnv::new().await;
    let roadstead = env.start();
    let admin = Browser::admin(&env, &roadstead).await;
    for page in ["/ui/search", "/ui/images"] {
        let html = admin.open(page).await.html;
        assert!(html.contains(r#"role="search" method="post" action="/ui/search""#), "{html}");
    }
    assert_eq!(admin.send("/ui/search", &[("in", "images"), ("q", "demo")]).await.location, "/ui/images?q=demo");

    for text in ["Error: login failed for robot:hunter2", "docker login -p hunter2", "https://robot:hunter2@a.example"]
    {
        let fields = [("in", "images"), ("q", text)];
        let in_dialog = Page::of(admin.form("/ui/search", &fields[1..]).header("hx-request", "true")).await;
        for page in [admin.send("/ui/search", &fields).await, in_dialog] {
            let links = page.html.split("href=\"").skip(1).filter_map(|rest| rest.split('"').next());
            assert!(!links.chain([page.location.as_str()]).any(|url| url.contains("hunter2")), "{text}: {}", page.html);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_fresh_tag_is_checked_at_its_upstream_on_request() {
    let env = TestEnv::new().await;
    let roadstead = env.start();
    env.pull(&roadstead, "1").await;
    env.until_recorded(&roadstead).await;
    let newer = Image::builder(2).layers(&[100]).build();
    env.upstream.push("library/demo", "1", &newer);
    let admin = Browser::admin(&env, &roadstead).await;
    let page = "/ui/images/library/demo:1?registry=1";
    assert!(admin.open(page).await.html.contains("Check for an update"));
    admin.send(page, &[]).await;
    assert_eq!(env.get(&roadstead, "manifests/1").await.headers()["docker-content-digest"], newer.digest());
}

#[tokio::test(flavor = "multi_thread")]
async fn denying_an_image_leads_to_a_rule_of_the_group() {
    let env = TestEnv::new().await;
    let roadstead = env.start();
    let maintainer = Browser::with_role(&env, &roadstead, "maintainer").await;
    env.pull(&roadstead, TAG).await;
    env.until_recorded(&roadstead).await;

    let html = maintainer.open(PAGE).await.html;
    let (before, _) = html.split_once("\">Deny this image").unwrap();
    let (_, address) = before.rsplit_once('"').unwrap();
    assert!(address.starts_with("/ui/policy/rule?effect=deny") && address.ends_with("demo&#38;in=1"), "{address}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_page_and_the_list_show_a_recall_and_the_digest_that_is_served_instead() {
    let env = TestEnv::new().await;
    let roadstead = env.start();
    let alice = Browser::named(&env, &roadstead, "alice", "maintainer").await;
    let newer = pull_two_digests(&env, &roadstead, &alice).await;
    let recall = [("change", "recall"), ("reason", "steals credentials")];
    let recalled = alice.send(&format!("/ui/who?image={}", newer.digest()), &recall).await;
    assert_eq!(recalled.headline(), format!("Digest {} Recalled", short(newer.digest())));
    let (result, _) = recalled.html.split_once("Roadstead does not know about pulls that bypassed it").unwrap();
    assert!(result.contains(&format!("now serves <code>{}</code>", short(env.image.digest()))), "{result}");

    let page = alice.open(PAGE).await;
    assert_eq!(page.headline(), format!("{}:1 Newest image recalled", env.full_name("library/demo")));
    let sentence =
        format!("Serving {}. {} was recalled by alice (token)", short(env.image.digest()), short(newer.digest()));
    for text in [sentence.as_str(), "“steals credentials”", "Recalled</span>", "Serving</span>", ">1 team</a>"] {
        assert!(page.html.contains(text), "{text} is missing from {}", page.html);
    }

    let reader = Browser::with_role(&env, &roadstead, "reader").await;
    let html = reader.open(PAGE).await.html;
    assert!(html.contains(&sentence) && !html.contains("Pulled by") && !html.contains("/ui/who"), "{html}");

    let is_listed = async || alice.open("/ui/images?status=recalled").await.html.contains("1 tag recalled");
    eventually("the list shows the recall", is_listed).await;
    let list = alice.open("/ui/images?status=recalled").await.html;
    assert!(list.contains("badge warn") && !list.contains("badge bad"), "the older digest is still served: {list}");
    assert!(alice.open("/ui/images?status=in_cooldown").await.html.contains("No images match this filter"));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_overview_and_the_audit_log_name_a_recalled_image() {
    let env = TestEnv::new().await;
    let roadstead = env.start();
    let maintainer = Browser::with_role(&env, &roadstead, "maintainer").await;
    env.pull(&roadstead, TAG).await;
    env.until_recorded(&roadstead).await;
    let (name, digest) = (env.full_name("library/demo"), env.image.digest());

    let recall = [("change", "recall"), ("reason", "steals credentials")];
    maintainer.send(&format!("/ui/who?image={digest}"), &recall).await;

    let overview = maintainer.open("/ui/").await.html;
    assert!(overview.contains(&format!("<code>{name}@{}</code> was recalled", short(digest))), "{overview}");
    let event = format!("recalled image {name} ({digest})");
    eventually("the audit log has the recall", async || maintainer.open("/ui/audit").await.html.contains(&event)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn each_required_check_has_a_column() {
    let env = TestEnv::new().await;
    let roadstead = env.start();
    let admin = Browser::admin(&env, &roadstead).await;
    env.pull(&roadstead, TAG).await;
    env.until_recorded(&roadstead).await;
    let rule = [("effect", "require"), ("image", "**"), ("check", "signed"), ("add", "require ** passes signed")];
    assert_eq!(admin.send("/ui/policy/rule", &rule).await.status, 303);

    let page = admin.open(PAGE).await;
    assert_eq!(page.headline(), format!("{}:1 Waiting for check", env.full_name("library/demo")));
    assert!(page.html.contains("<th scope=\"col\" class=\"p2\">signed</th>"), "{}", page.html);
    assert!(page.html.contains("Pulls are refused.") && !page.html.contains("Serving"), "{}", page.html);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_image_that_nobody_has_pulled_is_not_listed_as_serving() {
    let env = TestEnv::new().await;
    let roadstead = env.start();
    let admin = Browser::admin(&env, &roadstead).await;
    admin.send(PAGE, &[]).await;

    let is_listed = async || admin.open("/ui/images").await.html.contains(">No recent pulls</span>");
    eventually("the list shows the download", is_listed).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_short_digest_that_has_left_the_cache_leads_to_its_clients_and_their_csv() {
    let env = TestEnv::new().await;
    let roadstead = env.start();
    let admin = Browser::admin(&env, &roadstead).await;
    env.pull(&roadstead, TAG).await;
    env.until_recorded(&roadstead).await;
    admin.send("/ui/images", &[("change", "purge"), ("image", "1/library/demo"), ("confirmed", "yes")]).await;

    let digest = env.image.digest();
    let found = admin.send("/ui/search", &[("q", short(digest))]).await;
    let address = admin.open(&found.location).await.location;
    assert_eq!(address, format!("/ui/who?image={digest}"));
    let html = admin.open(&address).await.html;
    assert!(html.contains("Pulled by 1 team") && html.contains("Recall digest"), "{html}");
    let (_, table) = html.split_once(">Who pulled</h2>").unwrap();
    let (table, _) = table.split_once("</table>").unwrap();
    assert!(!table.contains(short(digest)) && !table.contains("demo"), "the rows repeat the image: {table}");

    let csv = admin.open(&format!("{address}&csv=yes")).await.html;
    assert!(csv.lines().count() == 2 && csv.contains(digest), "{csv}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_name_of_an_incomplete_csv_file_says_so() {
    let env = TestEnv::new().await;
    let roadstead = env.start();
    let admin = Browser::admin(&env, &roadstead).await;
    env.pull(&roadstead, TAG).await;
    env.until_recorded(&roadstead).await;

    // The image has never been scanned, so the search for a finding is incomplete.
    for (subject, name) in [(env.image.digest(), "pulls.csv"), ("CVE-2027-1234", "pulls-incomplete.csv")] {
        let csv = admin.request(Method::GET, &format!("/ui/who?image={subject}&csv=yes")).send().await.unwrap();
        assert_eq!(csv.headers()[CONTENT_DISPOSITION], format!("attachment; filename=\"{name}\""));
        assert!(csv.text().await.unwrap().trim_start_matches('\u{feff}').starts_with("group_id,team,"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_search_without_results_is_not_an_all_clear() {
    let env = TestEnv::new().await;
    let roadstead = env.start();
    let admin = Browser::admin(&env, &roadstead).await;
    env.pull(&roadstead, TAG).await;
    env.until_recorded(&roadstead).await;

    let unknown = admin.open("/ui/who?image=0123456789ab").await;
    assert_eq!(unknown.headline(), "Pull history Not searched");
    assert!(unknown.html.contains("This does not mean that nobody pulled the image."), "{}", unknown.html);

    let unscanned = admin.open("/ui/who?image=CVE-2027-1234").await;
    assert_eq!(unscanned.headline(), "CVE-2027-1234 Incomplete results");

    let reader = Browser::with_role(&env, &roadstead, "reader").await;
    for text in ["CVE-2027-1234", "0123456789ab"] {
        let html = reader.open(&format!("/ui/search?q={text}")).await.html;
        assert!(html.contains("Pull history was not searched"), "{html}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn signature_tags_are_hidden_until_they_are_asked_for() {
    let env = TestEnv::new().await;
    let signature = format!("{}.sig", env.image.digest().replace(':', "-"));
    env.upstream.push("library/demo", &signature, &Image::builder(2).layers(&[100]).build());
    let roadstead = env.start();
    env.pull(&roadstead, TAG).await;
    assert_eq!(env.get(&roadstead, &format!("manifests/{signature}")).await.status(), 200);
    env.until_recorded(&roadstead).await;

    let admin = Browser::admin(&env, &roadstead).await;
    let html = admin.open(PAGE).await.html;
    assert!(html.contains("Show 1 signature or attachment tag") && !html.contains(&signature), "{html}");
    assert!(admin.open(&format!("{PAGE}&attachments=yes")).await.html.contains(&signature));
}

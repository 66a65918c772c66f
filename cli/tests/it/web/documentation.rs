//! The documentation that the server serves.

use std::collections::BTreeMap;

use reqwest::Method;
use reqwest::header::CONTENT_TYPE;
use url::Url;

use super::browser::Browser;
use crate::test_env::TestEnv;

/// The values of an attribute in the content of a page.
fn values<'a>(html: &'a str, attribute: &str) -> Vec<&'a str> {
    let content = html.split_once("<main").and_then(|(_, rest)| rest.split_once("</main>")).unwrap_or_default().0;
    content.split(attribute).skip(1).map(|rest| rest.split('"').next().unwrap()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn without_a_token_every_link_leads_to_a_page_and_its_heading() {
    let env = TestEnv::new().await;
    let roadstead = env.start();
    let stranger = Browser { client: env.client.clone(), url: roadstead.url.clone(), cookie: String::new() };
    let start = stranger.open("/ui/docs").await.location;

    let mut waiting = vec![Url::parse(&format!("{}{start}", roadstead.url)).unwrap()];
    let mut pages = BTreeMap::new();
    while let Some(address) = waiting.pop() {
        if !pages.contains_key(address.path()) {
            let page = stranger.open(address.path()).await;
            assert_eq!(page.status, 200, "{address}");
            let links = [" href=\"", " src=\""].into_iter().flat_map(|attribute| values(&page.html, attribute));
            let targets = links.filter(|link| !link.contains("://")).map(|link| address.join(link).unwrap());
            // The demo's test follows the links from its tour into the interface.
            let is_tour = address.path() == "/ui/docs/start/demo.md";
            waiting.extend(targets.filter(|target| !is_tour || target.path().starts_with("/ui/docs")));
            pages.insert(address.path().to_owned(), page.html);
        }
        let anchors = values(&pages[address.path()], " id=\"");
        assert!(address.fragment().is_none_or(|anchor| anchors.contains(&anchor)), "{address}");
    }

    assert!(pages["/ui/docs/fixing/my-pull-fails.md"].contains("<table>"));
    assert!(pages["/ui/docs/start/demo.md"].contains("<a href=\"/ui/policy/recalls\">"));
    assert!(pages.contains_key("/ui/docs/images/why.png") && pages.contains_key("/ui/docs/SECURITY.md"));
    assert!(pages["/ui/docs/running/helm.md"].contains("<code>deploy/helm/values.yaml</code>"));
    assert!(pages["/ui/docs/reference/commands.md"].contains("<code><span class=\"nowrap\">--owns</span>"));
    assert_eq!(stranger.open("/ui/docs/book.toml").await.status, 404);

    // A browser shows a drawing only if it has the right media type.
    for (picture, media_type) in [("why.png", "image/png"), ("pull-path.svg", "image/svg+xml")] {
        let response = stranger.request(Method::GET, &format!("/ui/docs/images/{picture}")).send().await.unwrap();
        assert_eq!(response.headers()[CONTENT_TYPE], media_type);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_search_needs_no_token_and_every_result_leads_to_its_section() {
    let env = TestEnv::new().await;
    let roadstead = env.start();
    let stranger = Browser { client: env.client.clone(), url: roadstead.url.clone(), cookie: String::new() };

    let results = stranger.open("/ui/docs/search?q=webhooks").await.html;
    assert!(results.contains("/ui/docs/guides/notices.md#") && results.contains("<mark>"), "{results}");
    for (path, anchor) in values(&results, " href=\"").into_iter().filter_map(|link| link.split_once('#')) {
        assert!(values(&stranger.open(path).await.html, " id=\"").contains(&anchor), "{path}#{anchor}");
    }

    let cluster = stranger.open("/ui/docs/search?q=high+availability").await.html;
    assert!(cluster.contains("/ui/docs/running/cluster.md#"), "{cluster}");
    let savings = stranger.open("/ui/docs/search?q=savings").await.html;
    assert!(savings.contains("<mark>") && !savings.contains("endpoints.md#"), "{savings}");

    let nothing = stranger.open("/ui/docs/search?q=%22%3E%3Cxyzzy%3E").await.html;
    assert!(nothing.contains("No section matches") && !nothing.contains("<xyzzy"), "{nothing}");

    let admin = Browser::admin(&env, &roadstead).await;
    let offered = admin.open("/ui/search?q=xyzzy").await.html;
    assert!(offered.contains("/ui/docs/search?q=xyzzy"), "{offered}");
}

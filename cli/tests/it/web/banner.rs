//! The operator's message at the top of every page.

use roadstead_testkit::Roadstead;

use super::browser::Browser;
use crate::test_env::TestEnv;

#[tokio::test(flavor = "multi_thread")]
async fn the_banner_is_shown_before_and_after_signing_in() {
    let env = TestEnv::new().await;
    let banner = "Staging. [Get help](/ui/help)";
    let roadstead = Roadstead::start(env.serve(&["--upstream", &env.upstream_arg(), "--ui-banner", banner]));
    let stranger = Browser { client: env.client.clone(), url: roadstead.url.clone(), cookie: String::new() };
    let admin = Browser::admin(&env, &roadstead).await;

    for page in [stranger.open("/ui/sign-in").await, admin.open("/ui/").await, admin.open("/ui/missing").await] {
        assert!(page.html.contains("Staging. <a href=\"/ui/help\">Get help</a>"), "{}", page.html);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_tour_of_the_demo_is_shown_only_if_the_banner_links_to_it() {
    for (banner, has_tour) in [("Staging", false), ("[Take the tour](/ui/?tour=1)", true)] {
        let env = TestEnv::new().await;
        let roadstead = Roadstead::start(env.serve(&["--upstream", &env.upstream_arg(), "--ui-banner", banner]));

        let page = Browser::admin(&env, &roadstead).await.open("/ui/?tour=2").await;

        assert_eq!(page.html.contains("Read the advisory"), has_tour, "{}", page.html);
    }
}

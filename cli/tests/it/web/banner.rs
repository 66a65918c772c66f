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

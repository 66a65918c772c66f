//! The web interface in headless Chromium, with skopeo as the client. `browser/story.js` has the steps, and checks each page with axe.

use roadstead_testkit::{Sandbox, repository};

use crate::support::is_long;
use crate::support::public_registries::{self, CA_FILE};

#[tokio::test(flavor = "multi_thread")]
async fn an_operator_gets_from_a_new_installation_to_the_explanation_of_a_failed_pull() {
    let sandbox = Sandbox::new();
    let _upstreams = public_registries::start(&sandbox).await;
    let roadstead = sandbox.serve(&format!("--data-dir data --anonymous-pull false --upstream-ca {CA_FILE}"));
    sandbox.write("banner", &roadstead.printed_so_far());
    sandbox.set("ROADSTEAD_SCREENSHOTS", std::env::var_os("ROADSTEAD_SCREENSHOTS").unwrap_or_default());
    let story = repository("tests/e2e/browser/story.js");
    println!("{}", sandbox.run(&format!("node '{}' . {}", story.display(), if is_long() { "long" } else { "" })));
}

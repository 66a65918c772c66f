//! Each hazard fails an apply, until the provider block accepts its kind.

use roadstead_synthetic::image::Image;
use roadstead_synthetic::registry::{Config, Upstream};

use super::terraform_fixture::{TerraformFixture, assert_contains};
use crate::support::GATEWAY;

const CODE: &str = r#"
provider "roadstead" {
  accept_hazards = []
}
resource "roadstead_upstream" "used" {
  group_id = 1
  name = "used"
  url = "URL"
  stands_for = "docker.io"
  host_only = false
}
resource "roadstead_upstream" "private" {
  group_id = 1
  name = "private"
  url = "http://127.0.0.1:1"
  owns = ["platform/**"]
  username = "robot"
  password_wo = "secret"
  password_wo_version = 1
}
resource "roadstead_upstream" "other" {
  group_id = 1
  name = "other"
  url = "http://127.0.0.1:2"
  stands_for = "other.example"
  host_only = false
}
resource "roadstead_registry" "ci" {
  group_id = 1
  name = "ci"
  anonymous_pull = false
  official_images = true
  upstream_ids = [roadstead_upstream.private.id, roadstead_upstream.used.id, roadstead_upstream.other.id]
}
resource "roadstead_gitlab" "company" {
  url = "https://gitlab.example"
  rules = [{ project = "shop/web", group_id = 1, role = "reader" }]
}
resource "roadstead_rules" "default" {
  group_id = 1
  rules = [{ effect = "warn", image = "**" }]
}"#;

#[tokio::test(flavor = "multi_thread")]
async fn terraform_needs_each_hazard_accepted() {
    let project = TerraformFixture::start();
    let upstream = Upstream::start(Config::default()).await.unwrap();
    upstream.push("library/app", "1", &Image::builder(1).layers(&[10]).build());
    let url = upstream.url();
    project.write(&CODE.replace("URL", &url));
    project.apply();

    project.sandbox.run(&format!("curl -fsS -u admin:$ROADSTEAD_TOKEN http://{GATEWAY}/v2/ci/library/app/manifests/1"));
    project.sandbox.until("roadstead rule try 'deny **' --output json | jq -e '.images > 0'");

    let (warn, require) = (r#"effect = "warn""#, r#"effect = "require", check = "signed""#);
    for (kind, old, new) in [
        ("access_widened", "shop/web", "*/*"),
        ("ownership_lost", "platform/**", "tools/**"),
        ("source_changed", "used.id, roadstead_upstream.other.id", "other.id, roadstead_upstream.used.id"),
        ("source_changed", "other.example", "docker.io"),
        ("pulls_refused", "official_images = true", "official_images = false"),
        ("pulls_refused", warn, require),
        ("check_skipped", require, warn),
        ("cache_lost", url.as_str(), format!("{url}/moved").as_str()),
        ("account_published", "anonymous_pull = false", "anonymous_pull = true"),
        ("pulls_refused", ", roadstead_upstream.other.id, roadstead_upstream.used.id", ""),
    ] {
        project.edit(old, new);
        assert_contains(&project.only_error("apply -auto-approve"), &format!("add {kind} to the provider's"));

        let accepting = format!(r#"accept_hazards = ["{kind}"]"#);
        project.edit("accept_hazards = []", &accepting);
        project.apply();
        project.edit(&accepting, "accept_hazards = []");
    }

    project.terraform("destroy -auto-approve");
}

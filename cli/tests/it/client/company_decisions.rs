//! What `image recall`, `release`, `accept` and `pin` say when both the company and a group have a say. The commands that
//! they advise are run.

use roadstead_synthetic::image::Image;

use super::console::{CommandOutput, Console};
use super::rules::IMAGE;
use crate::test_env::{REPOSITORY, TAG};

/// The group `shop`, which shares the company's upstream, and has its own for `shop.example`.
struct Shop {
    console: Console,
}

impl Shop {
    async fn new() -> Self {
        let console = Console::new().await;
        let url = format!("{}/v2/library", console.env.upstream.url().trim_end_matches('/'));
        console.does(&["group", "create", "shop"]);
        console.does(&["upstream", "link", "local", "--registry", "shop"]);
        console.does(&[
            "upstream",
            "create",
            "own",
            &url,
            "--registry",
            "shop",
            "--stands-for",
            "shop.example",
            "--yes",
        ]);
        for group in ["shop", "default"] {
            let file = format!("{group}.token");
            console.does(&["token", "create", group, "--group", group, "--role", "maintainer", "--out", &file]);
        }
        Self { console }
    }

    /// Runs a command as a maintainer of `group`.
    fn types_in(&self, group: &str, arguments: &[&str]) -> CommandOutput {
        self.console.types(&[arguments, &["--token-file", &format!("{group}.token")]].concat())
    }

    /// The digest that the group gets for the tag of a repository, or the text of the refusal.
    async fn pull(&self, name: &str) -> Result<String, String> {
        let token = std::fs::read_to_string(self.console.env.path("shop.token")).unwrap();
        let url = format!("{}/v2/shop_all/{name}/manifests/{TAG}", self.console.roadstead.url);
        let request = self.console.env.client.get(url).bearer_auth(token.trim());
        let response = request.send().await.unwrap();
        match response.headers().get("docker-content-digest") {
            Some(digest) => Ok(digest.to_str().unwrap().to_owned()),
            None => Err(response.text().await.unwrap()),
        }
    }

    async fn until_known(&self, image: &str) {
        let history = || self.types_in("shop", &["image", "history", image]).out;
        self.console.until(|| history().contains("current")).await;
    }
}

/// The arguments of the last command that a message advises in backticks.
fn advised(message: &str) -> Vec<&str> {
    let (_, command) = message.rsplit_once("`roadstead ").unwrap_or_else(|| panic!("no command in {message}"));
    let (command, _) = command.split_once('`').unwrap();
    let parts = command.split('\'').enumerate();
    parts.flat_map(|(at, part)| if at % 2 == 1 { vec![part] } else { part.split_whitespace().collect() }).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_maintainer_releases_an_image_of_a_shared_upstream_after_a_refused_pull() {
    let shop = Shop::new().await;
    shop.console.env.pull(&shop.console.roadstead, TAG).await;
    shop.console.does(&["rule", "create", "cooldown ** 3d strict", "--group", "shop", "--yes"]);
    let release = ["image", "release", IMAGE, "--yes"];

    let unpulled = shop.types_in("shop", &release);
    assert!(unpulled.err.contains("pull it, even if that is refused"), "{unpulled:?}");

    shop.pull(REPOSITORY).await.unwrap_err();
    shop.console.until(|| shop.types_in("shop", &release).code == Some(0)).await;
    assert_eq!(shop.pull(REPOSITORY).await.unwrap(), shop.console.env.image.digest());
}

#[tokio::test(flavor = "multi_thread")]
async fn an_image_under_the_rules_of_both_groups_is_released_in_two_advised_steps() {
    for is_company_first in [true, false] {
        let shop = Shop::new().await;
        for (group, rule) in [("default", "cooldown ** 7d strict"), ("shop", "cooldown ** 3d strict")] {
            shop.console.does(&["rule", "create", rule, "--group", group, "--yes"]);
        }
        let refusal = shop.pull("shop.example/demo").await.unwrap_err();
        shop.until_known("shop.example/demo:1").await;
        let advice = refusal.replace("IMAGE", "shop.example/demo:1");
        let by_company = [&advised(&advice)[..], &["--yes"]].concat();

        let forbidden = shop.types_in("shop", &by_company);
        assert!(forbidden.err.contains("only an admin can release"), "{forbidden:?}");

        let first = if is_company_first {
            shop.console.types(&by_company)
        } else {
            shop.types_in("shop", &["image", "release", "shop.example/demo:1", "--yes"])
        };
        assert!(first.code == Some(1) && first.err.contains("clients still do not get the digest"), "{first:?}");
        shop.pull("shop.example/demo").await.unwrap_err();

        shop.console.does(&[&advised(&first.err)[..], &["--yes"]].concat());
        assert_eq!(shop.pull("shop.example/demo").await.unwrap(), shop.console.env.image.digest());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn maintainers_are_sent_to_an_admin_to_end_the_companys_hold() {
    let shop = Shop::new().await;
    let digest = shop.pull("shop.example/demo").await.unwrap();
    shop.until_known("shop.example/demo:1").await;

    let recalled = shop.types_in("default", &["image", "recall", &digest, "--reason", "it is poisoned"]).out;
    assert!(recalled.starts_with("Recalled 1 digest in all groups."), "{recalled}");
    assert!(recalled.contains("also binds the other groups") && recalled.contains("ask an admin to run"), "{recalled}");
    assert!(!recalled.contains("shop"), "{recalled}");

    let fixed = Image::builder(78).layers(&[100]).build();
    shop.console.env.upstream.push(REPOSITORY, TAG, &fixed);
    let refused = shop.types_in("shop", &["image", "accept", "shop.example/demo", "--yes"]);
    assert_eq!(refused.code, Some(1), "{refused:?}");
    shop.console.does(&[&advised(&refused.err)[..], &["--yes"]].concat());
    assert_eq!(shop.pull("shop.example/demo").await.unwrap(), fixed.digest());
}

#[tokio::test(flavor = "multi_thread")]
async fn pin_and_unpin_say_when_the_company_decides() {
    let shop = Shop::new().await;
    let digest = shop.pull("shop.example/demo").await.unwrap();
    shop.until_known("shop.example/demo:1").await;
    let pin = ["image", "pin", "shop.example/demo:1", &digest, "--reason", "it works"];

    shop.console.does(&["rule", "create", &format!("pin shop.example/demo:1 to {digest}"), "--yes"]);
    let overruled = shop.types_in("shop", &pin);
    assert!(overruled.err.contains("is pinned by the group `default`"), "{overruled:?}");

    let inherited = shop.types_in("shop", &["image", "unpin", "shop.example/demo:1"]);
    assert!(inherited.err.contains("is pinned by the group `default`"), "{inherited:?}");
    shop.console.does(&[&advised(&inherited.err)[..], &["--yes"]].concat());

    shop.console.does(&["rule", "create", "cooldown ** 3d strict", "--yes"]);
    let refused = shop.types_in("shop", &pin);
    assert!(refused.err.contains("does not lift the rules of the group `default`"), "{refused:?}");
}

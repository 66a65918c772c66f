//! What the pages show and offer when the company's rules, recalls and holds bind a second group.

use roadstead_synthetic::image::Image;
use roadstead_testkit::{Roadstead, command};

use super::browser::Browser;
use super::policy::until_it_shows;
use crate::test_env::{REPOSITORY, TAG, TestEnv};

const RULES: &str = "/ui/policy";
const SHOP_RULES: &str = "/ui/policy?group=2";
const SHOP_WITHHELD: &str = "/ui/policy/withheld?group=2";
const SHOP_RECALLS: &str = "/ui/policy/recalls?group=2";
const SHOP_TAG: &str = "/ui/images/library/demo:1?registry=2";

/// The groups `default` and `shop`, each with a maintainer. They share an upstream, and `shop` has pulled `library/demo:1`.
struct Company {
    env: TestEnv,
    roadstead: Roadstead,
    admin: Browser,
    of_default: Browser,
    of_shop: Browser,
}

/// Runs a command as the admin. Its arguments are separated by `|`.
fn run(env: &TestEnv, roadstead: &Roadstead, line: &str) {
    let mut command = command(&env.path(""), &Vec::from_iter(line.split('|')));
    command.env("ROADSTEAD_URL", &roadstead.url).env("ROADSTEAD_TOKEN", env.admin_token());
    let output = command.output().unwrap();
    assert!(output.status.success(), "{line}: {output:?}");
}

fn shop_token(env: &TestEnv) -> String {
    std::fs::read_to_string(env.path("shop.token")).unwrap().trim().to_owned()
}

impl Company {
    async fn new() -> Self {
        let env = TestEnv::new().await;
        let roadstead = env.start();
        run(&env, &roadstead, "group|create|shop");
        run(&env, &roadstead, "upstream|link|local|--registry|shop");
        run(&env, &roadstead, "token|create|lead|--group|shop|--role|maintainer|--out|shop.token");

        let company = Self {
            admin: Browser::admin(&env, &roadstead).await,
            of_default: Browser::with_role(&env, &roadstead, "maintainer").await,
            of_shop: Browser::sign_in(&env, &roadstead, &shop_token(&env)).await,
            env,
            roadstead,
        };
        company.pull_in_shop().await;
        company.env.until_recorded(&company.roadstead).await;
        company
    }

    fn run(&self, line: &str) {
        run(&self.env, &self.roadstead, line);
    }

    async fn pull_in_shop(&self) {
        let url = format!("{}/v2/virtual_registries/container/2/{REPOSITORY}/manifests/{TAG}", self.roadstead.url);
        let response = self.env.client.get(url).bearer_auth(shop_token(&self.env)).send().await.unwrap();
        response.error_for_status().unwrap().bytes().await.unwrap();
    }

    /// Moves the tag to a new image, and waits until the tag's page in `shop` shows that image.
    async fn publish(&self, seed: u64) -> Image {
        let image = Image::builder(seed).layers(&[100]).build();
        self.env.upstream.push(REPOSITORY, TAG, &image);
        self.admin.send(SHOP_TAG, &[]).await;
        until_it_shows(&self.of_shop, SHOP_TAG, image.digest()).await;
        image
    }

    fn digest_page(&self, group: u64, image: &Image) -> String {
        format!("/ui/who?group={group}&image={}@{}", self.env.full_name(REPOSITORY), image.digest())
    }
}

/// Opens a page, which must contain each text of `shown` and none of `hidden`.
async fn assert_page(browser: &Browser, target: &str, shown: &[&str], hidden: &[&str]) {
    let html = browser.open(target).await.html.replace("&#38;", "&").replace("<wbr>", "");
    for text in shown {
        assert!(html.contains(text), "{target} lacks {text}: {html}");
    }
    for text in hidden {
        assert!(!html.contains(text), "{target} has {text}: {html}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_reads_the_company_rules_in_pages_and_cannot_edit_them() {
    let company = Company::new().await;
    let public = (0..120)
        .map(|number| format!("{{ effect = 'deny', image = 'quay.io/a{number}/**', reason = 'number {number};' }},"));
    let private = "{ effect = 'deny', image = 'secret.example/**' }";
    company
        .env
        .write("rules.toml", &format!("[[group]]\npath = 'default'\nrules = [{}{private}]", String::from_iter(public)));
    company.run("apply|-f|rules.toml|--yes");

    let shop = &company.of_shop;
    assert_page(shop, RULES, &["Company rules", "1 to 50 of 120"], &["Edit", "Delete", "umber 50;"]).await;
    assert_page(shop, "/ui/policy?inherited=3", &["umber 119;"], &["secret"]).await;
    assert_page(shop, "/ui/policy?q=A77", &["umber 77;"], &["umber 7;", "Next"]).await;
    assert_page(&company.admin, SHOP_RULES, &["Edit in the group “default”"], &["Delete"]).await;
    assert_page(shop, "/ui/registries/2", &["The company’s rules apply"], &["No rules or pins apply"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_maintainer_of_the_company_is_offered_only_local_changes() {
    let company = Company::new().await;
    company.run("team|create|bound|acme/bound");
    company.run("team|create|free|acme/free");
    company.run("rule|create|deny quay.io/** for bound|--yes");
    company.run("rule|create|deny ghcr.io/** in all for free|--yes");
    company.env.pull(&company.roadstead, TAG).await;

    let for_all = [
        (RULES, "Edit: deny quay.io"),
        (RULES, "Pin a tag"),
        ("/ui/settings/teams", "Edit bound"),
        ("/ui/policy/rule", "All registries of all groups"),
        ("/ui/policy/rule", "group:NAME"),
        ("/ui/policy/rule?effect=pin", "Save pin"),
        ("/ui/images/library/demo:1?registry=1", "Pin…"),
    ];
    for (target, action) in for_all {
        assert_page(&company.admin, target, &[action], &[]).await;
        assert_page(&company.of_default, target, &[], &[action]).await;
    }

    assert_page(
        &company.of_default,
        RULES,
        &["Company rule for these clients", "Only this group", "Edit: deny ghcr.io"],
        &[],
    )
    .await;
    assert_page(&company.of_default, "/ui/settings/teams", &["Edit free"], &[]).await;
    let prefilled = "/ui/policy/rule?effect=deny&image=gcr.io/a&in=1";
    assert_page(&company.of_default, prefilled, &["deny gcr.io/a in all"], &[]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_form_adds_a_rule_for_one_group() {
    let company = Company::new().await;
    let rule = [("effect", "warn"), ("image", "**"), ("teams", "group:shop"), ("add", "warn ** for group:shop")];
    assert_eq!(company.admin.send("/ui/policy/rule", &rule).await.location, RULES);
    assert_page(&company.of_shop, RULES, &["for group:shop"], &[]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_an_admin_is_offered_to_release_an_image_from_the_company_cooldown() {
    let company = Company::new().await;
    company.run("rule|create|cooldown ** 3d|--yes");
    let new = company.publish(2).await;

    until_it_shows(&company.of_shop, SHOP_WITHHELD, "from group default").await;
    assert_page(&company.of_shop, SHOP_WITHHELD, &["Only an admin"], &["withheld/release"]).await;
    assert_page(&company.of_shop, SHOP_TAG, &["Company rule"], &["Release…"]).await;

    let release = company.digest_page(1, &new) + "&release=yes";
    assert_page(&company.admin, SHOP_WITHHELD, &["withheld/release"], &[]).await;
    assert_page(&company.admin, SHOP_TAG, &[&release], &[]).await;
    assert_page(&company.of_default, &release, &["only to your group"], &[]).await;

    company.admin.send(&release, &[("change", "release")]).await;
    assert_page(&company.of_shop, SHOP_WITHHELD, &["No images are withheld"], &[]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_is_not_offered_to_change_the_company_pin() {
    let company = Company::new().await;
    company.env.pull(&company.roadstead, TAG).await;
    company.publish(2).await;
    assert_page(&company.of_shop, SHOP_TAG, &["Pin…", "Roll back…"], &[]).await;

    company.run(&format!("image|pin|library/demo:1|{}|--reason|works|--yes", company.env.image.digest()));
    until_it_shows(&company.of_shop, SHOP_TAG, "the company has pinned the tag").await;
    assert_page(&company.of_shop, SHOP_TAG, &[], &["Pin…", "Unpin…", "Roll back…"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_an_admin_is_offered_to_undo_the_company_recall_or_to_end_its_hold() {
    let company = Company::new().await;
    company.env.pull(&company.roadstead, TAG).await;
    let compromised = company.publish(2).await;
    let [in_default, in_shop] = [1, 2].map(|group| company.digest_page(group, &compromised));

    assert_page(&company.of_default, &in_default, &["in all groups", "Only an admin can undo"], &[]).await;
    company.of_default.send(&in_default, &[("change", "recall"), ("reason", "steals credentials")]).await;

    let actions = ["Undo recall", ">Undo<", "recalls/accept"];
    for (browser, target, text) in [
        (&company.of_default, in_default.as_str(), "only an admin can undo"),
        (&company.of_default, "/ui/policy/recalls", "in all groups"),
        (&company.of_shop, &in_shop, "the company’s decision"),
        (&company.of_shop, SHOP_RECALLS, "by the company"),
        (&company.of_shop, SHOP_TAG, "The recall is the company’s"),
    ] {
        assert_page(browser, target, &[text], &actions).await;
    }

    // The admin's forms act in the company, even on the pages of another group.
    let accept = format!("recalls/accept?repository={}&group=1", company.env.full_name(REPOSITORY));
    assert_page(&company.admin, SHOP_RECALLS, &[&accept], &[]).await;
    let page = company.admin.open(SHOP_RECALLS).await;
    let mut undo = page.hidden_fields(">Undo<");
    undo.extend([("digest", compromised.digest()), ("confirmed", "yes")]);
    company.admin.send("/ui/policy/recalls/undo?group=2", &undo).await;
    assert_page(&company.of_shop, SHOP_RECALLS, &["No recalls or releases"], &[]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rule_that_the_company_overrules_is_marked() {
    let company = Company::new().await;
    company.run("rule|create|allow quay.io/a/b|--group|shop|--yes");
    assert_page(&company.of_shop, SHOP_RULES, &[], &["Overruled"]).await;

    company.run("rule|create|deny quay.io/**|--yes");

    assert_page(&company.of_shop, SHOP_RULES, &["Overruled", "the company rule “deny quay.io/**” applies"], &[]).await;
}

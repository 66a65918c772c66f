//! The form for the rules of a group.

use roadstead_synthetic::image::Image;

use super::browser::{Browser, Page};
use crate::test_env::{TAG, TestEnv};

const FORM: &str = "/ui/policy/rule";
const LIST: &str = "/ui/policy";

/// The texts of the rules on the Policy page.
async fn listed(browser: &Browser) -> Vec<String> {
    let html = browser.open(LIST).await.html;
    html.split("name=\"rule\" value=\"").skip(1).map(|rest| rest.split_once('"').unwrap().0.to_owned()).collect()
}

/// Follows the link `label` of the first rule, and adds the rule that it fills in, with `changes`.
async fn edit(browser: &Browser, label: &str, changes: &[(&str, &str)]) -> Page {
    let html = browser.open(LIST).await.html;
    let (before, _) = html.split_once(&format!("\" aria-label=\"{label}: ")).expect(&html);
    let link = before.rsplit_once('"').unwrap().1.replace("&#38;", "&");
    let form = browser.open(&link).await;
    assert_eq!(form.headline(), "Edit rule");
    assert!(form.html.contains("type=\"hidden\" name=\"edited\""), "{}", form.html);

    let filled: Vec<_> = url::form_urlencoded::parse(link.split_once('?').unwrap().1.as_bytes()).collect();
    let mut fields: Vec<(&str, &str)> = filled.iter().map(|(name, value)| (&**name, &**value)).collect();
    fields.retain(|(name, _)| changes.iter().all(|(changed, _)| changed != name));
    save(browser, &[&fields[..], changes].concat()).await
}

/// Saves a rule, and confirms it if the form warns, for example that its teams have pulled nothing.
async fn save(browser: &Browser, fields: &[(&str, &str)]) -> Page {
    let page = browser.send(FORM, &[fields, &[("add", "new")]].concat()).await;
    let Some((before, _)) = page.html.split_once("\">Save anyway") else { return page };
    let rule = before.rsplit_once('"').unwrap().1;
    browser.send(FORM, &[fields, &[("add", rule)]].concat()).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rule_is_added_in_one_step_or_the_form_says_why_not() {
    let env = TestEnv::new().await;
    let roadstead = env.start();
    let admin = Browser::admin(&env, &roadstead).await;
    let deny = async |image, add| admin.send(FORM, &[("effect", "deny"), ("image", image), ("add", add)]).await;

    assert!(deny("library/demo", "").await.html.contains("It would have refused"));
    assert!(deny("Demo", "new").await.html.contains("a character that is not allowed"));
    // The second value confirms the doubts about another rule.
    for add in ["new", "deny ghcr.io/**"] {
        let html = deny("qauy.io/**", add).await.html;
        assert!(html.contains("No upstream serves the host of qauy.io/**"), "{html}");
        assert!(html.contains("value=\"deny qauy.io/**\">Save anyway"), "{html}");
    }
    assert_eq!(listed(&admin).await, [""; 0]);

    assert_eq!(deny("qauy.io/**", "deny qauy.io/**").await.location, LIST);
    assert_eq!(deny("library/demo", "new").await.location, LIST);
    let completed = format!("deny {}", env.full_name("library/demo"));
    assert_eq!(listed(&admin).await, ["deny qauy.io/**", &completed]);
    assert_eq!(env.get(&roadstead, "manifests/1").await.status(), 403);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_warning_is_edited_and_then_turned_into_a_replacement() {
    let env = TestEnv::new().await;
    let hardened = Image::builder(2).layers(&[100]).build();
    env.upstream.push("hardened/demo", TAG, &hardened);
    let roadstead = env.start();
    let admin = Browser::admin(&env, &roadstead).await;
    let [name, target] = ["library/demo:1", "hardened/demo:1"].map(|image| env.full_name(image));
    let warning = [("effect", "warn"), ("image", "library/demo:2"), ("instead", "hardened/demo:1"), ("add", "new")];
    assert_eq!(admin.send(FORM, &warning).await.location, LIST);

    assert_eq!(edit(&admin, "Edit", &[("image", "library/demo:1")]).await.location, LIST);
    assert_eq!(listed(&admin).await, [format!("warn {name}")]);

    assert_eq!(edit(&admin, "Replace now", &[]).await.location, LIST);
    assert_eq!(listed(&admin).await, [format!("replace {name} with {target}")]);
    assert_eq!(env.get(&roadstead, "manifests/1").await.headers()["docker-content-digest"], hardened.digest());
}

#[tokio::test(flavor = "multi_thread")]
async fn the_form_names_the_rule_that_a_new_one_displaces() {
    let env = TestEnv::new().await;
    let roadstead = env.start();
    let admin = Browser::admin(&env, &roadstead).await;
    let send =
        async |effect, add| admin.send(FORM, &[("effect", effect), ("image", "library/demo"), ("add", add)]).await;
    let name = env.full_name("library/demo");
    assert_eq!(send("allow", "new").await.location, LIST);

    let tried = send("deny", "").await.html;
    assert!(tried.contains(&format!("This replaces the existing rule “allow {name}”.")), "{tried}");
    assert_eq!(send("deny", "new").await.location, LIST);
    assert_eq!(listed(&admin).await, [format!("deny {name}")]);
}

#[tokio::test(flavor = "multi_thread")]
async fn named_teams_and_dates_are_picked_and_survive_an_edit() {
    let env = TestEnv::new().await;
    let roadstead = env.start();
    let admin = Browser::admin(&env, &roadstead).await;
    let teams = env.client.patch(format!("{}/api/v1/groups/1/teams", roadstead.url));
    let teams = teams.header("content-type", "application/json").body(r#"{"teams":{"shop":["acme/shop"]}}"#);
    assert_eq!(teams.bearer_auth(env.admin_token()).send().await.unwrap().status(), 200);

    let form =
        admin.open(&format!("{FORM}?teams=shop,anonymous&from=2099-01-15&until=2099-02-01T08:00:00Z")).await.html;
    assert!(form.contains("name=\"team\" value=\"shop\" checked") && form.contains("value=\"anonymous\""), "{form}");
    assert!(form.contains("type=\"date\" id=\"field-from\""), "{form}");
    assert!(form.contains("type=\"text\" id=\"field-until\""), "a date picker would drop the time: {form}");

    let picked = [("effect", "warn"), ("image", "library/demo"), ("team", "shop"), ("teams", "anonymous")];
    assert_eq!(save(&admin, &picked).await.location, LIST);
    assert_eq!(edit(&admin, "Edit", &[]).await.location, LIST);
    let rules = listed(&admin).await;
    assert!(rules.len() == 1 && rules[0].contains("shop") && rules[0].contains("anonymous"), "{rules:?}");
}

//! A real Gitea as an upstream and as a single sign-on provider. Run these tests with `cargo xtask gitea`.

use roadstead_testkit::documentation::page;
use roadstead_testkit::{Process, Sandbox};
use serde_json::{Value, json};

use crate::support::distribution::{self, Distribution};
use crate::support::{ADMIN_TOKEN_FILE, GATEWAY, PREFIX};

const ADDRESS: &str = "127.0.0.1:3000";
/// The password of every account.
const PASSWORD: &str = "correct-horse";

const SETTINGS: &str = "
[server]
HTTP_ADDR = 127.0.0.1
ROOT_URL = http://127.0.0.1:3000/
DISABLE_SSH = true
[database]
DB_TYPE = sqlite3
[security]
INSTALL_LOCK = true
";

/// Runs Gitea as `nobody`, because it refuses to run as root.
const GITEA: &str =
    "setpriv --reuid nobody --regid nogroup --clear-groups env -C /run/gitea HOME=/run/gitea USER=nobody ./gitea";

#[tokio::test(flavor = "multi_thread")]
async fn an_unreadable_organization_does_not_pause_the_upstream_but_a_wrong_password_does() {
    let sandbox = Sandbox::new();
    let _gitea = start_gitea(&sandbox);
    push_images(&sandbox, &["platform/first", "platform/second", "platform/third", "finance/app"]).await;

    sandbox.write("password", PASSWORD);
    let upstream = format!("name = 'gitea'\nurl = 'http://{ADDRESS}'\nusername = 'member'\npassword_file = 'password'");
    sandbox.write("roadstead.toml", &format!("[[upstream]]\n{upstream}"));
    let roadstead = sandbox.serve("--config roadstead.toml --anonymous-pull true");
    let pull = |image: &str| format!("skopeo copy --src-tls-verify=false docker://{PREFIX}/{image} dir:pulled");
    let is_paused = async || roadstead.metric("roadstead_upstream_credentials_refused").await > 0.0;
    sandbox.run(&pull("platform/first:1"));

    // The second pull starts with the remembered challenge and the cached token.
    for image in ["finance/app:1", "finance/app:2"] {
        let error = sandbox.fails(&pull(image));
        assert!(error.contains("manifest unknown"), "{error}");
    }
    assert!(!is_paused().await);
    sandbox.run(&pull("platform/second:1"));

    sandbox.run(&format!("{GITEA} admin user change-password --username member --password another-password"));
    sandbox.fails(&pull("platform/third:1"));
    assert!(is_paused().await);
}

#[test]
fn only_members_of_a_team_get_its_role_by_single_sign_on() {
    let sandbox = Sandbox::new();
    let _gitea = start_gitea(&sandbox);

    let callback = format!("http://{GATEWAY}/ui/sign-in/callback");
    let application = json!({ "name": "Roadstead", "confidential_client": true, "redirect_uris": [callback] });
    let application = gitea_api(&sandbox, "POST", "user/applications/oauth2", &application);
    let client_id = application["client_id"].as_str().unwrap();
    sandbox.write("secret", application["client_secret"].as_str().unwrap());

    let guide = page("guides/single-sign-on")
        .with("https://images.example.com", &format!("http://{GATEWAY}"))
        .with("https://gitlab.example.com", &format!("http://{ADDRESS}"))
        .with("/run/credentials/roadstead.service/secret_oidc", "secret")
        .with("CLIENT_ID", client_id);
    let settings = guide.block_after("## 2. Configure the server").0;
    let scopes = guide.block_after("For Gitea, add this line to `[oidc]`:").0;
    sandbox.write("roadstead.toml", &format!("{settings}{scopes}"));
    let _roadstead = sandbox.serve("--config roadstead.toml");

    sandbox.set("ROADSTEAD_URL", format!("http://{GATEWAY}"));
    sandbox.set("ROADSTEAD_TOKEN", sandbox.read(ADMIN_TOKEN_FILE));
    sandbox.run(&format!(
        "roadstead sign-in create oidc groups=platform:developers --role maintainer --name Gitea \
         --issuer http://{ADDRESS} --audience {client_id}"
    ));
    sandbox.until("curl -fsSL $ROADSTEAD_URL/ui/sign-in | grep 'Continue with Gitea'");

    let admitted = sign_in(&sandbox, "member");
    assert!(admitted.contains("member@example.com (maintainer)"), "{admitted}");

    let refused = sign_in(&sandbox, "owner");
    assert!(refused.contains("No sign-in rule gives you access") && refused.contains("finance:owners"), "{refused}");
}

/// Starts Gitea with the private organizations `platform` and `finance`, which belong to the user `owner`. The user
/// `member` is only in the team `developers` of `platform`, which may read images.
fn start_gitea(sandbox: &Sandbox) -> Process {
    // The program is copied, because `nobody` may have no access to the directory of the checkout.
    sandbox.write("/run/gitea/custom/conf/app.ini", SETTINGS);
    sandbox.run(r#"cp "$TOOLS/gitea/bin/gitea" /run/gitea; chown -R nobody /run/gitea"#);
    sandbox.run(&format!("{GITEA} migrate"));
    for user in ["owner", "member"] {
        sandbox.run(&format!(
            "{GITEA} admin user create --username {user} --email {user}@example.com --password {PASSWORD} \
             --must-change-password=false"
        ));
    }

    let process = sandbox.start("gitea", &format!("{GITEA} web"));
    sandbox.until(&format!("curl -fsS http://{ADDRESS}/api/healthz"));

    for organization in ["platform", "finance"] {
        gitea_api(sandbox, "POST", "orgs", &json!({ "username": organization, "visibility": "private" }));
    }
    let team = json!({ "name": "developers", "permission": "read", "units": ["repo.packages"] });
    let team = gitea_api(sandbox, "POST", "orgs/platform/teams", &team);
    gitea_api(sandbox, "PUT", &format!("teams/{}/members/member", team["id"]), &json!({}));

    process
}

/// Calls Gitea's API as `owner`. The call must succeed.
fn gitea_api(sandbox: &Sandbox, method: &str, path: &str, body: &Value) -> Value {
    let response = sandbox.run(&format!(
        "curl -sS --fail-with-body -u owner:{PASSWORD} -X {method} http://{ADDRESS}/api/v1/{path} --json '{body}'"
    ));
    serde_json::from_str(&response).unwrap_or_default()
}

/// Pushes a different image to each repository at Gitea, with the tag `1`.
async fn push_images(sandbox: &Sandbox, repositories: &[&str]) {
    let source = Distribution::start(sandbox);
    for repository in repositories {
        source.push_image(repository, &["amd64"]).await;
        sandbox.run(&format!(
            "skopeo copy --src-tls-verify=false --dest-tls-verify=false --dest-creds owner:{PASSWORD} \
             docker://{}/{repository}:1 docker://{ADDRESS}/{repository}:1",
            distribution::ADDRESS
        ));
    }
}

/// Goes through the authorization code flow as a browser would, and returns the page that Roadstead shows at its end.
fn sign_in(sandbox: &Sandbox, user: &str) -> String {
    let browser = format!("curl -sSL --cookie {user}.cookies --cookie-jar {user}.cookies");
    sandbox.run(&format!("{browser} --fail http://{GATEWAY}/ui/sign-in/oidc"));
    let consent_page = sandbox
        .run(&format!("{browser} --fail http://{ADDRESS}/user/login -d user_name={user} -d password={PASSWORD}"));

    let fields = ["_csrf", "client_id", "state", "scope", "nonce", "redirect_uri"]
        .map(|name| format!("--data-urlencode '{name}={}'", form_value(&consent_page, name)))
        .join(" ");
    sandbox.run(&format!("{browser} http://{ADDRESS}/login/oauth/grant -d granted=true {fields}"))
}

fn form_value<'a>(html: &'a str, name: &str) -> &'a str {
    let Some((_, rest)) = html.split_once(&format!(r#"name="{name}" value=""#)) else {
        panic!("the page has no field `{name}`:\n{html}")
    };
    rest.split('"').next().unwrap()
}

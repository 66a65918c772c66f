//! Each hazard through a command, `apply` and a form. `tests/e2e` does the same with Terraform. The chart runs `apply`.

use roadstead_api::hazard::HazardKind;

use super::console::Console;
use crate::test_env::TAG;
use crate::web::browser::Browser;

/// One change in the form of each client. `URL` and `HOST` stand for the address of the upstream `local`.
struct Case {
    kind: HazardKind,
    setup: &'static [&'static [&'static str]],
    command: &'static [&'static str],
    file: &'static str,
    page: &'static str,
    form: Vec<(&'static str, &'static str)>,
    /// A part of the hazard's message.
    message: &'static str,
}

/// Adds an upstream that is asked before `local`, but denies the image in use.
const FILTERED_FIRST: &[&[&str]] = &[
    &["upstream", "create", "first", "http://127.0.0.1:1", "--filter", "deny library/**", "--host-only", "false"],
    &["upstream", "move", "first", "1"],
];

/// The settings form of an upstream, with these fields and the ones that it requires.
fn upstream_form(fields: &[(&'static str, &'static str)]) -> Vec<(&'static str, &'static str)> {
    let required = [
        ("ttl_seconds", "60"),
        ("stale_if_error_seconds", "60"),
        ("on_error", "stop"),
        ("on_not_found", "stale"),
        ("action", "force"),
    ];
    [fields, required.as_slice()].concat()
}

/// The most common way to cause a hazard of each kind.
fn case(kind: HazardKind) -> Case {
    match kind {
        HazardKind::AccountPublished => Case {
            kind,
            setup: &[&["upstream", "update", "local", "--username", "robot", "--password-file", "password"]],
            command: &["registry", "update", "all", "--anonymous-pull"],
            file: "[[registry]]\nname = 'all'\nanonymous_pull = true",
            page: "/ui/registries/1/edit",
            form: vec![("name", "all"), ("official_images", "true"), ("anonymous_pull", "true")],
            message: "could then pull, without a token",
        },
        HazardKind::OwnershipLost => Case {
            kind,
            setup: &[&["upstream", "create", "inner", "http://127.0.0.1:1", "--owns", "platform/**"]],
            command: &["upstream", "unlink", "inner"],
            file: "[[registry]]\nname = 'all'\nupstreams = ['local']",
            page: "/ui/upstreams/2/remove",
            form: vec![("registry", "1"), ("confirmed", "inner")],
            message: "could then serve the names platform/**",
        },
        HazardKind::SourceChanged => Case {
            kind,
            setup: &[&["upstream", "create", "second", "http://127.0.0.1:1", "--host-only", "false"]],
            command: &["upstream", "move", "second", "1"],
            file: "[[registry]]\nname = 'all'\nupstreams = ['second', 'local']",
            page: "/ui/registries/1/move",
            form: vec![("link", "2"), ("position", "1")],
            message: "could serve different images under the same names",
        },
        HazardKind::CacheLost => Case {
            kind,
            setup: &[],
            command: &["upstream", "update", "local", "--upstream-url", "URL/other"],
            file: "[[upstream]]\nname = 'local'\nurl = 'URL/other'",
            page: "/ui/upstreams/1",
            form: upstream_form(&[("name", "local"), ("url", "URL/other")]),
            message: "are deleted, including those that the upstream no longer has",
        },
        HazardKind::PinnedImageLost => unreachable!("a file cannot cause it alone; see `confirmations.rs`"),
        HazardKind::PullsRefused => Case {
            kind,
            setup: &[],
            command: &["upstream", "filter", "create", "local", "allow other/**"],
            file: "[[upstream]]\nname = 'local'\nurl = 'URL'\nfilters = [{ effect = 'allow', image = 'other/**' }]",
            page: "/ui/upstreams/1/filters",
            form: vec![("filter", "allow other/**"), ("confirmed", "yes")],
            message: "would no longer serve 1 image in use",
        },
        HazardKind::CheckSkipped => Case {
            kind,
            setup: &[&["rule", "create", "require ** passes signed"]],
            command: &["rule", "delete", "require ** passes signed"],
            file: "[[group]]\npath = 'default'\nrules = []",
            page: "/ui/policy/rule/delete",
            form: vec![("rule", "require ** passes signed"), ("confirmed", "yes")],
            message: "that the rules currently hold back",
        },
        HazardKind::AccessWidened => Case {
            kind,
            setup: &[&["sign-in", "create", "oidc", "sub=alice", "--issuer", "https://id.example", "--audience", "a"]],
            command: &["sign-in", "create", "oidc", "sub=*", "--issuer", "https://id.example", "--audience", "a"],
            file: "[[identity_provider]]\nname = 'other'\nkind = 'generic'\nissuer = 'https://other.example'\n\
                   audience = 'a'\nrules = [{ claims = { sub = '*' }, role = 'admin' }]",
            page: "/ui/settings/providers/1/rules",
            form: vec![("claims", "sub = *"), ("role", "admin")],
            message: "Everyone at the provider gets the role",
        },
    }
}

/// One case for each kind, and some less obvious changes.
fn cases() -> impl Iterator<Item = Case> {
    let lost_sources = [
        Case {
            kind: HazardKind::PullsRefused,
            setup: &[],
            command: &["upstream", "unlink", "local"],
            file: "[[registry]]\nname = 'all'\nupstreams = []",
            page: "/ui/upstreams/1/remove",
            form: vec![("registry", "1"), ("confirmed", "local")],
            message: "would fail without",
        },
        Case {
            kind: HazardKind::SourceChanged,
            setup: FILTERED_FIRST,
            command: &["upstream", "filter", "delete", "first", "deny library/**"],
            file: "[[upstream]]\nname = 'first'\nurl = 'http://127.0.0.1:1'\nfilters = []",
            page: "/ui/upstreams/2/filters/delete",
            form: vec![("filter", "deny library/**")],
            message: "would be looked up at",
        },
        Case {
            kind: HazardKind::SourceChanged,
            setup: &[&["upstream", "create", "first", "http://127.0.0.1:1"], &["upstream", "move", "first", "1"]],
            command: &["upstream", "update", "first", "--stands-for", "HOST"],
            file: "[[upstream]]\nname = 'first'\nurl = 'http://127.0.0.1:1'\nstands_for = 'HOST'",
            page: "/ui/upstreams/2",
            form: upstream_form(&[("name", "first"), ("url", "http://127.0.0.1:1"), ("stands_for", "HOST")]),
            message: "could serve different images under the same names",
        },
        Case {
            kind: HazardKind::PullsRefused,
            setup: &[&["upstream", "update", "local", "--stands-for", "docker.io"]],
            command: &["registry", "update", "all", "--official-images=false"],
            file: "[[registry]]\nname = 'all'\nofficial_images = false",
            page: "/ui/registries/1/edit",
            form: vec![("name", "all")],
            message: "could no longer be pulled by their short names",
        },
        Case {
            kind: HazardKind::PullsRefused,
            setup: &[&["upstream", "update", "local", "--stands-for", "docker.io"]],
            command: &["upstream", "update", "local", "--stands-for", ""],
            file: "[[upstream]]\nname = 'local'\nurl = 'URL'\nstands_for = ''",
            page: "/ui/upstreams/1",
            form: upstream_form(&[("name", "local"), ("url", "URL"), ("stands_for", "")]),
            message: "could no longer be pulled from docker.io",
        },
    ];
    let denied_image = Case {
        kind: HazardKind::PullsRefused,
        setup: &[],
        command: &["upstream", "filter", "create", "local", "deny library/demo"],
        file: "[[upstream]]\nname = 'local'\nurl = 'URL'\nfilters = [{ effect = 'deny', image = 'library/demo' }]",
        page: "/ui/upstreams/1/filters",
        form: vec![("filter", "deny library/demo"), ("confirmed", "yes")],
        message: "would no longer serve 1 image in use",
    };
    let lost_exception = Case {
        kind: HazardKind::AccessWidened,
        setup: &[
            &[
                "sign-in",
                "create",
                "gitlab-job",
                "project=a/**",
                "--issuer",
                "https://g.example",
                "--role",
                "maintainer",
            ],
            &["sign-in", "create", "gitlab-job", "project=a/fork", "--issuer", "https://g.example"],
        ],
        command: &["sign-in", "delete", "a/fork"],
        file: "[gitlab]\nurl = 'https://g.example'\nrules = [{ project = 'a/**', role = 'maintainer' }]",
        page: "/ui/settings/gitlab/rules/delete",
        form: vec![("project", "a/fork"), ("confirmed", "yes")],
        message: "those who match it would get the role maintainer",
    };
    let kinds = HazardKind::ALL.iter().copied().filter(|kind| *kind != HazardKind::PinnedImageLost);
    kinds.map(case).chain(lost_sources).chain([denied_image, lost_exception])
}

impl Console {
    /// Pulls the image, and waits until it is cached and counts as in use.
    pub(super) async fn use_the_image(&self) {
        self.env.pull(&self.roadstead, TAG).await;
        self.env.until_recorded(&self.roadstead).await;
        self.until(|| self.json(&["rule", "try", "deny **"])["images"] != 0).await;
    }

    fn with_url(&self, text: &str) -> String {
        let url = self.env.upstream.url();
        text.replace("URL", &url).replace("HOST", url.trim_start_matches("http://"))
    }
}

async fn prepared(case: &Case) -> Console {
    let console = Console::new().await;
    console.use_the_image().await;
    console.env.write("password", "secret");
    for &command in case.setup {
        console.does(&[command, &["--yes"]].concat());
    }
    console
}

/// The command changes nothing until it accepts this very kind.
fn needs_acceptance(console: &Console, command: &[&str], kind: HazardKind, message: &str) {
    let before = console.does(&["export"]);
    let others: Vec<&str> = HazardKind::ALL.iter().filter(|other| **other != kind).map(|other| other.name()).collect();
    let others = others.join(",");

    for flags in [&[][..], &["--accept", "none"], &["--accept", &others]] {
        let refusal = console.fails(1, &[command, flags].concat()).split_whitespace().collect::<Vec<_>>().join(" ");
        assert!(refusal.contains(message) && refusal.contains(kind.name()), "{command:?} {flags:?}: {refusal}");
    }
    assert_eq!(console.does(&["export"]), before, "{command:?}");

    console.does(&[command, &["--accept", kind.name()]].concat());
    assert_ne!(console.does(&["export"]), before, "{command:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_command_needs_each_hazard_accepted() {
    for case in cases() {
        let kind = case.kind;
        let console = prepared(&case).await;
        let command: Vec<String> = case.command.iter().map(|word| console.with_url(word)).collect();
        let command: Vec<&str> = command.iter().map(String::as_str).collect();
        needs_acceptance(&console, &command, kind, case.message);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn apply_needs_each_hazard_accepted() {
    for case in cases() {
        let kind = case.kind;
        let console = prepared(&case).await;
        let harmless_first_step = "[[registry]]\nname = 'new'\n";
        let file = console.env.write("change.toml", &format!("{harmless_first_step}{}", console.with_url(case.file)));

        assert!(console.does(&["apply", "-f", &file, "--dry-run"]).contains(&format!("Hazard {kind}: ")), "{kind}");
        needs_acceptance(&console, &["apply", "-f", &file], kind, case.message);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_form_needs_each_hazard_accepted() {
    for case in cases() {
        let kind = case.kind;
        let console = prepared(&case).await;
        let admin = Browser::admin(&console.env, &console.roadstead).await;
        let values: Vec<_> = case.form.iter().map(|(name, value)| (*name, console.with_url(value))).collect();
        let mut form: Vec<_> = values.iter().map(|(name, value)| (*name, value.as_str())).collect();
        let before = console.does(&["export"]);

        let html = admin.send(case.page, &form).await.html;
        assert!(html.contains(case.message) && !html.contains('`'), "{kind}: {html}");
        assert_eq!(console.does(&["export"]), before, "{kind}");

        form.push(("accept_hazards", kind.name()));
        for (name, _) in &form {
            assert!(html.contains(&format!("type=\"hidden\" name=\"{name}\"")), "{kind}: the page repeats {name}");
        }
        let (_, accepted) = html.split_once("name=\"accept_hazards\" value=\"").unwrap();
        let accepted = accepted.split('"').next().unwrap();
        assert!(accepted.starts_with(kind.name()), "{kind}: {accepted}");
        *form.last_mut().unwrap() = ("accept_hazards", accepted);
        assert_eq!(admin.send(case.page, &form).await.status, 303, "{kind}");
        assert_ne!(console.does(&["export"]), before, "{kind}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_question_before_a_removal_includes_its_hazards() {
    let case = case(HazardKind::OwnershipLost);
    let console = prepared(&case).await;
    let admin = Browser::admin(&console.env, &console.roadstead).await;

    for page in ["/ui/upstreams/2/remove", "/ui/upstreams/2/delete"] {
        let html = admin.send(page, &[("registry", "1")]).await.html;
        assert!(html.contains(case.message) && html.contains("value=\"ownership_lost:"), "{page}: {html}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_plain_request_to_the_api_of_gitlab_is_not_examined() {
    let console = prepared(&case(HazardKind::OwnershipLost)).await;
    let url = format!("{}/api/v4/virtual_registries/container/upstreams/2", console.roadstead.url);
    let delete = || console.env.client.delete(&url).bearer_auth(console.env.admin_token());

    assert_eq!(delete().header("x-error-codes", "true").send().await.unwrap().status(), 409);
    assert_eq!(delete().send().await.unwrap().status(), 204);
}

#[tokio::test(flavor = "multi_thread")]
async fn deleting_the_last_allow_filter_publishes_the_account() {
    let case = case(HazardKind::AccountPublished);
    let console = prepared(&case).await;
    console.does(&["upstream", "filter", "create", "local", "allow library/**", "--yes"]);
    console.does(&[case.command, &["--yes"]].concat());

    let command = ["upstream", "filter", "delete", "local", "allow library/**"];
    needs_acceptance(&console, &command, HazardKind::AccountPublished, case.message);
}

#[tokio::test(flavor = "multi_thread")]
async fn passing_an_image_in_use_to_the_next_upstream_changes_its_source() {
    let console = Console::new().await;
    console.use_the_image().await;
    console.does(&["upstream", "create", "next", "http://127.0.0.1:1", "--host-only", "false", "--yes"]);

    let commands: [&[&str]; 2] = [
        &["upstream", "update", "local", "--owns", "corp/**", "--accept", "pulls_refused"],
        &["upstream", "filter", "create", "local", "deny library/**", "--accept", "pulls_refused"],
    ];
    for command in commands {
        let refusal = console.fails(1, command).split_whitespace().collect::<Vec<_>>().join(" ");
        assert!(refusal.contains("source_changed") && refusal.contains("at `next` instead of `local`"), "{refusal}");
    }

    console.does(&["upstream", "update", "local", "--owns", "corp/**", "--owns", "library/**"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn routine_changes_of_a_registry_in_use_ask_nothing() {
    let console = Console::new().await;
    console.use_the_image().await;
    let commands: [&[&str]; 7] = [
        &["upstream", "update", "local", "--ttl", "5m"],
        &["upstream", "create", "inner", "http://127.0.0.1:1", "--owns", "platform/app/**"],
        &["upstream", "update", "inner", "--owns", "platform/**"],
        &["upstream", "move", "inner", "1"],
        &["upstream", "filter", "create", "local", "deny unused/**"],
        &["registry", "update", "all", "--anonymous-pull"],
        &["rule", "create", "deny library/demo:unused"],
    ];
    for command in commands {
        console.does(command);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_rules_of_a_renamed_registry_do_not_count_as_new() {
    let console = Console::new().await;
    console.use_the_image().await;
    console.does(&["rule", "create", "deny ** in all", "--yes"]);

    // A rename alone is not examined.
    let change = r#"{"name": "jobs", "anonymous_pull": true}"#;
    let request = console.env.client.patch(format!("{}/api/v1/registries/1", console.roadstead.url));
    let request = request.bearer_auth(console.env.admin_token()).header("content-type", "application/json");
    let response = request.body(change).send().await.unwrap();

    assert_eq!(response.status(), 200, "{}", response.text().await.unwrap());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_missing_replacement_needs_acceptance_in_a_command_and_in_a_file() {
    let file = "[[group]]\npath = 'default'\nrules = [{ effect = 'replace', image = 'docker.io/library/demo', instead = \
                'docker.io/library/absent' }]";

    for command in [&["rule", "create", "replace library/demo with library/absent"][..], &["apply", "-f", "rules.toml"]]
    {
        let console = Console::new().await;
        console.does(&["upstream", "update", "local", "--stands-for", "docker.io"]);
        console.use_the_image().await;
        console.env.write("rules.toml", file);

        needs_acceptance(&console, command, HazardKind::PullsRefused, "does not exist");
    }
}

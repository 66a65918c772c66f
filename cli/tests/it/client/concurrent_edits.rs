//! An edit that has succeeded is not undone by another one that started before it.

use super::console::Console;
use crate::web::browser::Browser;

#[tokio::test(flavor = "multi_thread")]
async fn members_that_are_added_at_the_same_time_all_join_the_team() {
    let console = Console::new().await;
    console.does(&["team", "create", "shop", "shop/first"]);

    let members: Vec<String> = (0..12).map(|number| format!("shop/project-{number}")).collect();
    std::thread::scope(|scope| {
        for member in &members {
            scope.spawn(|| console.does(&["team", "add-member", "shop", member]));
        }
    });

    let team = &console.json(&["team", "show", "shop"])["teams"]["shop"];
    assert_eq!(team.as_array().unwrap().len(), members.len() + 1, "{team}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_form_is_refused_if_its_settings_changed_after_it_was_opened() {
    let console = Console::new().await;
    let admin = Browser::admin(&console.env, &console.roadstead).await;
    console.does(&["team", "create", "shop", "shop/first"]);
    console.does(&["sign-in", "create", "oidc", "sub=a", "--issuer", "https://id.example", "--role", "maintainer"]);

    let forms: [(&str, &[(&str, &str)]); 6] = [
        ("/ui/settings/teams/form?name=shop", &[("members", "shop/second")]),
        ("/ui/registries/1/edit", &[("name", "renamed"), ("official_images", "true")]),
        ("/ui/settings/sign-in-rules/1", &[("claims", "sub = a"), ("role", "reader")]),
        ("/ui/settings/cleanup", &[("enabled", "true"), ("keep_n_days_after_download", "14"), ("cadence", "7")]),
        (
            "/ui/settings/providers/1",
            &[
                ("name", "b"),
                ("kind", "generic"),
                ("issuer", "https://id.example"),
                ("audience", &console.roadstead.url),
            ],
        ),
        (
            "/ui/upstreams/1",
            &[
                ("name", "renamed"),
                ("url", &console.env.upstream.url()),
                ("ttl_seconds", "60"),
                ("stale_if_error_seconds", "60"),
                ("on_error", "stop"),
                ("on_not_found", "stale"),
                ("action", "force"),
            ],
        ),
    ];

    for (page, fields) in forms {
        let html = admin.open(page).await.html;
        let (_, rest) = html.split_once("name=\"version\" value=\"").unwrap_or_else(|| panic!("{page}: {html}"));
        let form = [fields, &[("version", rest.split('"').next().unwrap())]].concat();

        assert_eq!(admin.send(page, &form).await.status, 303, "{page}");
        let refused = admin.send(page, &form).await.html;
        assert!(refused.contains("someone else has changed these settings"), "{page}: {refused}");
    }
}

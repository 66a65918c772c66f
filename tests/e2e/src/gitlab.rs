//! Scripts for GitLab's Container Virtual Registry run unchanged, and jobs of GitLab CI sign in with their job token.

use std::collections::HashSet;

use axum::http::{HeaderMap, StatusCode};
use axum::routing::get;
use axum::{Json, Router};
use roadstead_synthetic::registry::Kind;
use roadstead_testkit::cluster::ADMIN_TOKEN;
use roadstead_testkit::{Sandbox, eventually, repository};
use serde_json::{Value, json};

use crate::support::engines::{remove_images, start_docker};
use crate::support::public_registries::{self, CA_FILE};

/// The address of the GitLab that [`start_gitlab`] imitates.
pub const GITLAB_URL: &str = "http://gitlab.example:8929";

const HOST: &str = "images.example:8080";
/// The group that the script names.
const GROUP: u64 = 785_414;

#[tokio::test(flavor = "multi_thread")]
async fn the_example_script_works_with_a_local_server_after_a_login() {
    let sandbox = Sandbox::new();
    let _upstreams = public_registries::start(&sandbox).await;
    sandbox.set("ROADSTEAD_ADMIN_TOKEN", ADMIN_TOKEN);
    let _roadstead = sandbox.serve(&format!("--upstream-ca {CA_FILE}"));
    let _docker = start_docker(&sandbox, "{}");
    sandbox.run(&format!("docker login -u admin --password-stdin 127.0.0.1:8080 <<<{ADMIN_TOKEN}"));

    let listed = sandbox.run(&example_script("127.0.0.1:8080"));
    assert!(listed.contains("python/manifests/3.13"), "{listed}");

    sandbox.run("docker logout 127.0.0.1:8080");
    let refused = sandbox.fails("docker pull 127.0.0.1:8080/virtual_registries/container/2/python:3.13");
    assert!(refused.contains("`roadstead login`"), "{refused}");
    sandbox.run("docker pull 127.0.0.1:8080/all/library/alpine:3.20");

    sandbox.run(&format!(
        "ln -s roadstead bin/docker-credential-roadstead
         ROADSTEAD_TOKEN={ADMIN_TOKEN} roadstead login
         docker pull 127.0.0.1:8080/virtual_registries/container/2/python:3.13"
    ));
}

/// The command that runs `four_registries.py`.
fn example_script(host: &str) -> String {
    format!(
        "GITLAB_URL=http://{host} GITLAB_TOKEN={ADMIN_TOKEN} DHI_USERNAME=user DHI_PASSWORD=secret PYTHONPATH='{0}/src' \
         python3 -B '{0}/examples/four_registries.py'",
        repository("clients/python").display()
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn a_script_sets_up_four_registries_and_jobs_pull_from_them() {
    let sandbox = Sandbox::new();
    let upstreams = public_registries::start(&sandbox).await;
    sandbox.set("ROADSTEAD_ADMIN_TOKEN", ADMIN_TOKEN);
    let roadstead = sandbox.serve(&format!("--anonymous-pull false --upstream-ca {CA_FILE}"));
    let _docker = start_docker(&sandbox, &json!({ "insecure-registries": [HOST] }).to_string());
    let login = |password: &str, address: &str| {
        format!("docker login -u gitlab-ci-token --password-stdin {address} <<<{password}")
    };
    let api = |method: &str, path: &str, body: Value| {
        sandbox.run(&format!(
            "curl -fsS -X {method} -H 'PRIVATE-TOKEN: {ADMIN_TOKEN}' -H 'X-Accept-Hazards: all' --json '{body}' http://{HOST}/api/{path}"
        ))
    };

    sandbox.run(&login(ADMIN_TOKEN, HOST));
    let listed = sandbox.run(&example_script(HOST));

    let entries = public_registries::images().map(|image| format!("   {}", image.replace(':', "/manifests/")));
    for expected in entries
        .iter()
        .map(String::as_str)
        .chain(["3. Microsoft (https://mcr.microsoft.com, 48 h)", "prometheus/blobs/sha256:"])
    {
        assert!(listed.contains(expected), "`{expected}` is not in:\n{listed}");
    }
    assert_eq!(
        listed.lines().collect::<HashSet<_>>().len(),
        listed.lines().count(),
        "nothing is listed twice:\n{listed}"
    );

    let registries: Value =
        api("GET", &format!("v4/groups/{GROUP}/-/virtual_registries/container/registries"), json!({})).parse().unwrap();
    assert_eq!(registries[0]["group_id"], GROUP);
    let id = &registries[0]["id"];
    assert!(
        !api("GET", &format!("v4/virtual_registries/container/registries/{id}/upstreams"), json!({}))
            .contains("secret")
    );

    let quay = upstreams[3].counters();
    assert!(
        quay.of(Kind::CdnGet) > 0 && quay.cdn_authorizations() == 0,
        "blobs come from the CDN, which gets no credentials"
    );

    start_gitlab().await;
    let rules = [("platform/**", GROUP), ("other/**", 1)]
        .map(|(project, group)| json!({ "project": project, "group_id": group, "role": "reader" }));
    api("PUT", "v1/gitlab", json!({ "url": GITLAB_URL, "rules": rules }));
    let path = format!("virtual_registries/container/{id}");
    sandbox.run(&format!("docker logout {HOST}; {}", login("glcbt-64_platform", HOST)));
    let requests = || upstreams.iter().map(|upstream| upstream.counters().total()).collect::<Vec<_>>();
    let before = requests();
    for image in public_registries::images() {
        sandbox.run(&format!("{}; docker pull -q {HOST}/{path}/{image}", remove_images("docker")));
    }
    assert_eq!(requests(), before, "a valid cached image needs no upstream");
    sandbox.run(&login("glcbt-64_platform", &format!("{HOST}/{path}")));
    sandbox.fails(&login("glcbt-64_ended", HOST));

    // As docker pulls: a token from /jwt/auth, then the manifest.
    let jwt_for = |password: &str| {
        let url = format!("http://{HOST}/jwt/auth?service=dependency_proxy&scope=repository:{path}/python:pull");
        sandbox.json(&format!("curl -fsS -u gitlab-ci-token:{password} '{url}'"))["token"].as_str().unwrap().to_owned()
    };
    let status_with = |jwt: &str| {
        sandbox.run(&format!("curl -sS -o /dev/null -w '%{{http_code}}' --oauth2-bearer {jwt} http://{HOST}/v2/{path}/python/manifests/3.13"))
    };
    assert_eq!(status_with(&jwt_for("glcbt-64_platform")), "200");
    assert_eq!(status_with(&jwt_for("glcbt-64_other")), "404", "a job of another group");

    let created: Value =
        api("POST", "v1/tokens", json!({ "name": "ci", "group_id": GROUP, "role": "reader" })).parse().unwrap();
    let token = created["token"].as_str().unwrap();
    let jwt = jwt_for(token);
    assert_eq!(status_with(&jwt), "200");
    api("DELETE", &format!("v1/tokens/{}", created["id"]), json!({}));
    eventually("the JWT of the revoked token is refused", async || status_with(&jwt) == "401").await;
    sandbox.fails(&login(token, HOST));

    roadstead.stop();
    for secret in [token, &jwt, "glcbt-64_platform", ADMIN_TOKEN] {
        assert_eq!(
            sandbox.output(&format!("grep -rlaF {secret} roadstead-data logs/roadstead")).code,
            Some(1),
            "{secret} was stored"
        );
    }
}

/// A GitLab with four jobs. Its responses are those in GitLab's documentation of `GET /api/v4/job`.
pub async fn start_gitlab() {
    async fn job(headers: HeaderMap) -> (StatusCode, Json<Value>) {
        let (id, project, status) = match headers.get("job-token").and_then(|token| token.to_str().ok()) {
            Some("glcbt-64_platform") => (1, "platform/web", "running"),
            Some("glcbt-64_other") => (2, "other/app", "running"),
            Some("glcbt-64_ended") => (3, "platform/web", "success"),
            Some("glcbt-64_billing") => (4, "platform/billing", "running"),
            _ => return (StatusCode::UNAUTHORIZED, Json(json!({ "message": "401 Unauthorized" }))),
        };
        let job = json!({
            "id": id, "name": "build", "stage": "build", "status": status, "ref": "main",
            "user": { "id": 1, "username": "alice" },
            "pipeline": { "id": 6, "project_id": 42, "ref": "main", "status": "running" },
            "project": { "ci_job_token_scope_enabled": false },
            "web_url": format!("{GITLAB_URL}/{project}/-/jobs/{id}"),
        });
        (StatusCode::OK, Json(job))
    }
    let listener = tokio::net::TcpListener::bind("127.0.0.1:8929").await.unwrap();
    tokio::spawn(axum::serve(listener, Router::new().route("/api/v4/job", get(job))).into_future());
}

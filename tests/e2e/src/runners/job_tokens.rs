//! The recipes for shared GitLab runners. Each test does GitLab Runner's part itself, with the guide's `config.toml`.
//! The job `chart` runs the recipe for Kubernetes with a real kubelet.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE;
use roadstead_testkit::Sandbox;
use roadstead_testkit::documentation::{Text, page};
use serde_json::{Value, json};

use super::docker_in_docker::CURRENT_DOCKER;
use super::fixture::{RunnerFixture, start_cri, trust_public_registries};
use super::{CTR_HOSTS, cri};
use crate::gitlab::{GITLAB_URL, start_gitlab};
use crate::guides::installation::{follow, start_server};
use crate::support::distribution::ACCEPT;
use crate::support::public_registries::{self, CA_FILE};

/// The tokens of running jobs of `platform/web` and `platform/billing`.
const WEB: &str = "glcbt-64_platform";
const BILLING: &str = "glcbt-64_billing";

/// Starts GitLab, lets its jobs sign in, and returns the guide.
async fn accept_job_tokens(sandbox: &Sandbox) -> Text {
    start_gitlab().await;
    sandbox.run("echo 127.0.0.1 gitlab.example >>/etc/hosts; roadstead token create pool --out runner.token");

    let guide = page("guides/shared-runners").with("https://gitlab.example.com", GITLAB_URL);
    follow(sandbox, &guide.chapter("Accept job tokens"));
    guide
}

/// The table `[[runners]]` of a recipe.
fn runner_settings(guide: &Text, recipe: &str) -> toml::Value {
    let settings: toml::Table = guide.block_after(&format!("<!-- file: {recipe} -->")).0.parse().unwrap();
    settings["runners"][0].clone()
}

/// The login for `host` that a recipe gives the job with this token.
fn login(guide: &Text, recipe: &str, host: &str, job_token: &str) -> Value {
    let variable =
        runner_settings(guide, recipe)["environment"][0].as_str().unwrap().replace("$CI_JOB_TOKEN", job_token);
    let logins: Value = variable.strip_prefix("DOCKER_AUTH_CONFIG=").unwrap().parse().unwrap();
    logins["auths"][host].clone()
}

#[test]
fn scripts_do_not_get_the_runners_login_but_keep_their_own() {
    let sandbox = Sandbox::new();
    let guide = page("guides/shared-runners");

    for recipe in ["kubernetes", "docker"] {
        let settings = runner_settings(&guide, recipe);
        let of_runner = settings["environment"][0].as_str().unwrap().strip_prefix("DOCKER_AUTH_CONFIG=").unwrap();
        let encoded = r#"{"auths":{"ghcr.io":{"auth":"YTpi"}}}"#;
        let of_registry = r#"{"auths":{"registry.example":{"username":"gitlab-ci-token","password":"glcbt-1"}}}"#;
        sandbox.write(
            "job.sh",
            &format!("{}\necho \"$DOCKER_AUTH_CONFIG\"", settings["pre_build_script"].as_str().unwrap()),
        );

        for (value, expected) in [(of_runner, ""), (encoded, encoded), (of_registry, of_registry)] {
            sandbox.set("DOCKER_AUTH_CONFIG", value);
            assert_eq!(sandbox.run("busybox sh -e job.sh"), expected, "{recipe}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn docker_names_the_project_for_a_prefixed_name() {
    let sandbox = Sandbox::new();
    let runner = RunnerFixture::start(&sandbox);
    runner.registry.push_image("library/app", &["amd64"]).await;
    let guide = accept_job_tokens(&sandbox).await;
    sandbox.run("cat company.pem >>system.pem");
    let _runner = runner.with_docker_restarted();

    let mut login = login(&guide, "docker", "images.example.com", WEB);
    login["serveraddress"] = json!("images.example.com");
    let progress = sandbox.run(&format!(
        "curl -fsS --unix-socket /run/docker.sock -X POST -H 'X-Registry-Auth: {}' \
         'http://docker/images/create?fromImage=images.example.com/all/library/app:1'",
        URL_SAFE.encode(login.to_string())
    ));

    assert!(progress.contains("Downloaded newer image"), "{progress}");
    sandbox.until("roadstead image who library/app:1 | grep job:platform/web");
}

#[tokio::test(flavor = "multi_thread")]
async fn builds_in_docker_in_docker_name_each_job_whichever_user_it_runs_as() {
    let sandbox = Sandbox::new();
    let runner = RunnerFixture::start(&sandbox);
    for repository in ["library/first", "library/second", "library/third"] {
        runner.registry.push_image(repository, &["amd64"]).await;
    }
    let guide = accept_job_tokens(&sandbox).await;
    follow(&sandbox, &guide.chapter("Builds in Docker-in-Docker"));
    CURRENT_DOCKER.import(&sandbox);

    // GitLab Runner keeps a volume without a host path for later jobs, and lets all users write to it.
    let settings = runner_settings(&guide, "builds");
    let [template, shared] =
        [0, 1].map(|position| settings["docker"]["volumes"][position].as_str().unwrap().to_owned());
    sandbox.run("mkdir -m 777 shared");
    let volumes = format!("--volume {template} --volume $PWD/shared:{shared}");
    sandbox.write("pre-build.sh", settings["pre_build_script"].as_str().unwrap());

    for (user, token, image, project) in [
        (1000, WEB, "first", "platform/web"),
        (1001, BILLING, "second", "platform/billing"),
        (0, WEB, "third", "platform/web"),
    ] {
        let service = CURRENT_DOCKER.start(&sandbox, &volumes);
        sandbox.run(&format!(
            "docker run --rm -i --user {user} --env CI_JOB_TOKEN={token} {volumes} dind sh -e <pre-build.sh"
        ));
        sandbox.run(&format!("{}; echo FROM {image}:1 | docker build -", service.shell));

        sandbox.until(&format!("roadstead image who library/{image}:1 | grep job:{project}"));
    }

    // A boot script has put the runner's token back. A second token would make the files invalid, and so bypass Roadstead.
    sandbox.run("roadstead client-config install dind --mode enforce --token-file runner.token");
    let service = CURRENT_DOCKER.start(&sandbox, &volumes);
    sandbox.run(&format!("docker run --rm -i --env CI_JOB_TOKEN={WEB} {volumes} dind sh -e <pre-build.sh"));
    sandbox.run(&format!("{}; echo FROM first:1 | docker build -", service.shell));
    assert_eq!(runner.direct_requests(), [""; 0]);
}

fn kubelet_pulls(sandbox: &Sandbox, image: &str, login: Option<&Value>) -> bool {
    let login = login.map(|login| ["username", "password"].map(|key| login[key].as_str().unwrap()));
    cri::pull(sandbox, image, login).is_ok()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_with_job_tokens_gets_through_an_outage_once_the_runner_sends_none() {
    const IMAGE: &str = "docker.io/library/alpine:3.20";
    let sandbox = Sandbox::new();
    let _upstreams = public_registries::start(&sandbox).await;
    let roadstead = start_server(&sandbox, "", &format!("--upstream-ca {CA_FILE}"));
    trust_public_registries(&sandbox);
    let _containerd = start_cri(&sandbox);

    let guide = accept_job_tokens(&sandbox).await;
    follow(&sandbox, &guide.chapter("The Kubernetes executor"));
    let login = login(&guide, "kubernetes", "docker.io", WEB);
    assert!(kubelet_pulls(&sandbox, IMAGE, Some(&login)) && !kubelet_pulls(&sandbox, IMAGE, None));

    roadstead.stop();
    assert!(sandbox.run("roadstead client-config mode fallback").contains("DOCKER_AUTH_CONFIG"));

    assert!(!kubelet_pulls(&sandbox, IMAGE, Some(&login)), "Docker Hub rejects the job's token");
    assert!(kubelet_pulls(&sandbox, IMAGE, None));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_download_does_not_send_a_jobs_token_to_the_origin() {
    let sandbox = Sandbox::new();
    let runner = RunnerFixture::start_current(&sandbox);
    runner.registry.push_image("library/app", &["amd64"]).await;
    let guide = accept_job_tokens(&sandbox).await;
    follow(&sandbox, &guide.chapter("The Kubernetes executor"));
    let login = login(&guide, "kubernetes", "docker.io", WEB);

    // Roadstead can resolve the name during the outage, but has no layers.
    sandbox.run(&format!(
        "curl -fsS --cacert company.pem --oauth2-bearer {WEB} -H 'Accept: {ACCEPT}' \
         'https://images.example.com/all/v2/library/app/manifests/1?ns=docker.io'; touch outage"
    ));
    assert!(!kubelet_pulls(&sandbox, "docker.io/library/app:1", Some(&login)));
    assert_eq!(runner.direct_requests(), [""; 0]);

    sandbox.run("rm outage");
    sandbox.until(&format!("ctr images pull {CTR_HOSTS} --user job:{WEB} docker.io/library/app:1"));
    let report = sandbox.output("roadstead doctor").printed;
    assert!(report.contains("is configured without a fallback"), "{report}");
}

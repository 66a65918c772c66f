//! Which failures of pulls page someone, on a single server. `cluster::trials::paging` has those of a cluster.

use std::time::Duration;

use futures::future::join_all;
use reqwest::{Method, StatusCode};
use roadstead_synthetic::image::Image;
use roadstead_synthetic::index::Index;
use roadstead_synthetic::registry::{Auth, Config, Credentials, Effect, Fault, Kind, Upstream};
use roadstead_testkit::cluster::ADMIN_TOKEN;
use roadstead_testkit::{Roadstead, Sandbox, eventually};
use tokio::time::timeout;

use super::fleet::{Fleet, apps};
use crate::cluster::alerts::Monitoring;
use crate::gitlab::{GITLAB_URL, start_gitlab};

/// An image that the admin token can pull unless a test prevents that.
const WORKING: &str = "library/app0:1";

/// A server that requires tokens, and has served `app0` to `app4` to the token `runners`. Its upstreams `hub` and `quay`
/// have `app0` to `app19` and `tools/lint`, respectively.
struct Company {
    fleet: Fleet,
    token: String,
    hub: Upstream,
    _quay: Upstream,
    server: Option<Roadstead>,
    sandbox: Sandbox,
}

impl Company {
    async fn start() -> Self {
        let hub = Upstream::start(Config::default()).await.unwrap();
        for number in 0..20 {
            hub.push(&format!("library/app{number}"), "1", &Image::builder(number).layers(&[200_000]).build());
        }
        let quay = Upstream::start(Config::default()).await.unwrap();
        quay.push("tools/lint", "1", &Image::builder(100).layers(&[1000]).build());

        let sandbox = Sandbox::new();
        sandbox.set("ROADSTEAD_ADMIN_TOKEN", ADMIN_TOKEN);
        sandbox.set("ROADSTEAD_TOKEN", ADMIN_TOKEN);
        let server = sandbox.serve(&format!(
            "--anonymous-pull false --upstream hub={} --upstream quay={}",
            hub.url(),
            quay.url()
        ));
        sandbox.run("roadstead upstream update hub --stands-for docker.io --yes");
        sandbox.run("roadstead token create runners --out runners.token");

        let fleet = Fleet::new(&server.url, &server.admin_url);
        let token = sandbox.read("runners.token").trim().to_owned();
        fleet.pull(&token, &apps(0..5), 1, 200).await;
        Self { fleet, token, hub, _quay: quay, server: Some(server), sandbox }
    }

    async fn pull(&self, images: &[String], times: usize, expected: u16) {
        self.fleet.pull(&self.token, images, times, expected).await;
    }

    async fn pull_from(&self, machines: u8, images: &[String], expected: u16) {
        self.fleet.pull_from(machines, &self.token, images, expected).await;
    }

    /// Pushes 20 new tags to the repositories that have been served, and returns their names.
    fn push_commits(&self) -> Vec<String> {
        let push = |commit: u64| {
            let (repository, tag) = (format!("library/app{}", commit % 5), format!("commit-{commit}"));
            self.hub.push(&repository, &tag, &Image::builder(200 + commit).layers(&[1000]).build());
            format!("{repository}:{tag}")
        };
        (0..20).map(push).collect()
    }

    /// Waits until a pull of each image has found that the upstream does not confirm it.
    async fn until_unconfirmed(&self, images: &[String]) {
        for image in images {
            let path = image.replace(':', "/manifests/");
            eventually("the tag is served unconfirmed", async || {
                let response = self.fleet.send(Method::HEAD, &self.token, &path).await.unwrap();
                assert_eq!(response.status(), 200, "{image}");
                response.headers()["cache-status"].to_str().unwrap().contains("ttl=")
            })
            .await;
        }
    }

    fn restart(&mut self) {
        self.server.take().unwrap().stop();
        let server = self.sandbox.serve("--anonymous-pull false");
        self.fleet = Fleet::new(&server.url, &server.admin_url);
        self.server = Some(server);
    }

    fn monitoring(&self) -> Monitoring {
        Monitoring::of_server(&self.sandbox, &self.server.as_ref().unwrap().admin_url)
    }

    async fn assert_pages(&self, cause: &str) {
        self.monitoring().until_pages_are(&["RoadsteadPullsFailing"]).await;
        self.fleet.assert_reported(&self.sandbox, Some(cause)).await;
    }

    async fn assert_nobody_is_paged(&self) {
        self.fleet.until_counted(ADMIN_TOKEN, WORKING).await;
        assert_eq!(self.monitoring().pages().await, [""; 0]);
        self.fleet.assert_reported(&self.sandbox, None).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_that_is_down_pages() {
    let mut company = Company::start().await;
    let monitoring = company.monitoring();

    company.server.take().unwrap().kill();

    assert_eq!(monitoring.pages().await, ["RoadsteadNoGateway"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rule_that_denies_most_pulls_pages() {
    let company = Company::start().await;

    company.sandbox.run("roadstead rule create 'deny docker.io/**' --yes");
    company.pull(&apps(0..5), 10, 403).await;
    company.pull(&["tools/lint:1".to_owned()], 15, 200).await;

    company.assert_pages("rule").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_recalled_image_that_many_jobs_request_pages_nobody() {
    let company = Company::start().await;

    company.sandbox.run("roadstead image recall library/app4:1 --reason 'steals credentials'");
    for _ in 0..10 {
        company.pull_from(20, &apps(4..5), 403).await;
    }
    company.pull(&apps(0..4), 5, 200).await;

    company.assert_nobody_is_paged().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rule_that_ends_every_job_at_the_same_first_image_pages() {
    let company = Company::start().await;

    company.sandbox.run("roadstead rule create 'deny docker.io/library/app0' --yes");
    company.pull_from(30, &apps(0..1), 403).await;

    company.assert_pages("rule").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_upstream_that_denies_access_to_its_repositories_pages_also_after_a_restart() {
    let mut company = Company::start().await;
    company.restart();
    let new_tags = company.push_commits();

    company.hub.set_faults([Fault::status(403, "DENIED").on_manifests()]);
    company.pull(&new_tags, 1, 404).await;

    company.assert_pages("not_found").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_upstream_that_has_lost_the_layers_of_new_tags_pages() {
    let company = Company::start().await;
    let new_tags = company.push_commits();

    company.hub.set_faults([Fault::status(404, "BLOB_UNKNOWN").on(Kind::BlobGet)]);
    company.pull(&new_tags, 1, 404).await;

    company.assert_pages("not_found").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_upstream_that_has_lost_the_platforms_of_new_tags_pages() {
    let company = Company::start().await;

    for commit in 0..20 {
        let repository = format!("library/app{}", commit % 5);
        let index = Index::of_platforms(300 + commit, &[("linux", "amd64")], &[1000]);
        company.hub.push(&repository, &format!("commit-{commit}"), index.manifest());
        for (reference, expected) in [(&*format!("commit-{commit}"), 200), (index.images()[0].digest(), 404)] {
            let path = format!("{repository}/manifests/{reference}");
            assert_eq!(company.fleet.send(Method::GET, &company.token, &path).await.unwrap().status(), expected);
        }
    }

    company.assert_pages("not_found").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_digest_that_has_never_existed_pages_nobody_but_an_unlinked_one_does() {
    let company = Company::start().await;
    let pinned = |seed| [format!("library/app0@{}", Image::builder(seed).layers(&[200_000]).build().digest())];
    company.pull(&pinned(0), 1, 200).await;

    company.pull_from(50, &pinned(999), 404).await;
    company.assert_nobody_is_paged().await;

    company.sandbox.run("roadstead upstream unlink hub --yes");
    company.pull_from(20, &pinned(0), 404).await;
    company.assert_pages("not_found").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn runners_that_pull_some_private_or_denied_images_from_the_origin_page_nobody() {
    let company = Company::start().await;
    company.sandbox.run("roadstead rule create 'deny docker.io/library/app3' --yes");
    company.sandbox.run("roadstead rule create 'deny docker.io/library/app4' --yes");
    company.hub.set_faults([Fault::status(403, "DENIED").in_repository("acme/private")]);

    for (number, repository) in ["acme/private", "library/app3", "library/app4"].repeat(5).into_iter().enumerate() {
        let image = Image::builder(number as u64).layers(&[10; 8]).build();
        let send = async |method, path| {
            company.fleet.send_to_mirror(method, &company.token, &format!("{repository}/{path}")).await
        };
        assert!(send(Method::HEAD, "manifests/1".to_owned()).await.unwrap().status().is_client_error());
        for blob in image.blobs() {
            send(Method::GET, format!("blobs/{}", blob.digest())).await.unwrap();
        }
    }
    company.pull(&apps(0..3), 10, 200).await;

    company.assert_nobody_is_paged().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_revoked_token_pages_also_after_a_restart() {
    let mut company = Company::start().await;

    company.sandbox.run("roadstead token revoke runners");
    company.restart();
    company.pull(&apps(0..1), 15, 401).await;

    company.assert_pages("sign_in").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_expired_token_pages() {
    let company = Company::start().await;

    company.sandbox.run("roadstead token create short --expires-in 1s --out short.token");
    company.sandbox.until("! ROADSTEAD_TOKEN=$(cat short.token) roadstead whoami");
    company.fleet.pull(company.sandbox.read("short.token").trim(), &apps(0..5), 3, 401).await;

    company.assert_pages("sign_in").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deleted_sign_in_rule_pages() {
    const JOB_TOKEN: &str = "glcbt-64_platform";
    let company = Company::start().await;
    company.sandbox.hosts("127.0.0.1 gitlab.example");
    start_gitlab().await;
    company
        .sandbox
        .run(&format!("roadstead sign-in create gitlab-job 'project=platform/**' --issuer {GITLAB_URL} --yes"));
    company.fleet.pull(JOB_TOKEN, &apps(0..1), 1, 200).await;

    let rule = company.sandbox.run("roadstead sign-in list | awk '/platform/ { print $1 }'");
    company.sandbox.run(&format!("roadstead sign-in delete '{rule}' --yes"));
    // Neither way of signing in has enough failures by itself.
    company.fleet.pull(JOB_TOKEN, &apps(0..1), 6, 401).await;
    for _ in 0..6 {
        assert_eq!(company.fleet.log_in(JOB_TOKEN).await, StatusCode::UNAUTHORIZED);
    }

    company.assert_pages("sign_in").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stranger_with_wrong_credentials_pages_nobody() {
    let company = Company::start().await;

    for password in ["rst_guessed", "glcbt-guessed", "eyJguessed"] {
        company.fleet.pull(password, &apps(0..5), 10, 401).await;
        for _ in 0..20 {
            assert_eq!(company.fleet.log_in(password).await, StatusCode::UNAUTHORIZED);
        }
    }

    company.assert_nobody_is_paged().await;
    assert!(company.sandbox.run("roadstead status").contains("none failed"));
}

#[tokio::test(flavor = "multi_thread")]
async fn unlinking_docker_hub_pages_also_after_a_restart() {
    let mut company = Company::start().await;

    company.sandbox.run("roadstead upstream unlink hub --yes");
    company.restart();
    company.pull(&["tools/lint:1".to_owned()], 60, 200).await;
    company.pull(&apps(0..5), 4, 404).await;

    company.assert_pages("not_found").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn lookups_of_build_caches_future_tags_and_signatures_page_nobody() {
    let company = Company::start().await;

    for number in 0..5 {
        let repository = format!("library/app{number}");
        let digest = Image::builder(number).layers(&[200_000]).build().digest().to_string();
        let signature = format!("{}.sig", digest.replace(':', "-"));
        company.pull(&["buildcache", "2", &signature].map(|tag| format!("{repository}:{tag}")), 10, 404).await;
        company.fleet.send(Method::GET, &company.token, &format!("{repository}/referrers/{digest}")).await.unwrap();
    }

    company.assert_nobody_is_paged().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn errors_for_a_few_percent_of_the_pulls_page() {
    let company = Company::start().await;

    company.hub.set_faults([Fault::status(500, "UNKNOWN").on_manifests()]);
    company.pull(&apps(0..5), 30, 200).await;
    company.pull(&apps(5..17), 1, 502).await;

    company.assert_pages("upstream_unavailable").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn layers_that_break_off_for_a_few_percent_of_the_pulls_page() {
    let company = Company::start().await;

    company.hub.set_faults([Fault::new(Effect::Corrupt { at: 100_000 }).on(Kind::BlobGet)]);
    company.pull(&apps(0..5), 30, 200).await;
    for image in apps(5..17) {
        assert_ne!(company.fleet.pull_once(&company.token, &image).await.ok(), Some(StatusCode::OK));
    }

    company.assert_pages("damaged_content").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_that_hang_up_page_only_if_they_were_left_waiting() {
    let company = Company::start().await;
    let pull_for = async |seconds| {
        let images = apps(5..20);
        let pulls = images.iter().map(|image| company.fleet.pull_once(&company.token, image));
        assert!(timeout(Duration::from_secs(seconds), join_all(pulls)).await.is_err());
    };
    company.hub.set_faults([Fault::new(Effect::Hold).on(Kind::BlobGet)]);

    pull_for(3).await;
    company.assert_nobody_is_paged().await;

    pull_for(18).await;
    company.monitoring().until_pages_are(&["RoadsteadPullsFailing"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_upstream_that_is_down_pages_nobody_while_the_cache_serves_nearly_everything() {
    let company = Company::start().await;

    company.hub.stop().await;
    company.pull(&apps(0..5), 70, 200).await;
    company.pull(&apps(5..15), 1, 502).await;
    company.pull(&apps(5..6), 50, 502).await;

    company.assert_nobody_is_paged().await;
    company.monitoring().until_alerts_are(&["RoadsteadNeedsAttention/upstream_failing"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_outage_pages_nobody_when_every_tag_is_served_unconfirmed() {
    let company = Company::start().await;

    company.hub.set_faults([Fault::status(503, "UNAVAILABLE")]);
    company.until_unconfirmed(&apps(0..5)).await;
    company.pull(&apps(0..5), 20, 200).await;

    company.monitoring().until_alerts_are(&["RoadsteadNeedsAttention/upstream_failing"]).await;
    assert_eq!(company.monitoring().pages().await, [""; 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rejected_password_pages_although_every_pull_is_served() {
    let company = Company::start().await;
    company.hub.set_auth(Auth::Basic(Credentials::new("robot", "secret")));
    company.sandbox.write("password", "secret");
    company.sandbox.run("roadstead upstream update hub --username robot --password-file password --yes");
    company.pull(&apps(0..5), 1, 200).await;

    company.hub.set_auth(Auth::Basic(Credentials::new("robot", "another")));
    company.until_unconfirmed(&apps(0..5)).await;

    company.monitoring().until_pages_are(&["RoadsteadNeedsAttention/credentials_refused"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_night_without_pulls_or_with_one_retrying_pod_pages_nobody() {
    let mut company = Company::start().await;
    company.sandbox.run("roadstead rule create 'deny docker.io/library/app4' --yes");
    company.restart();
    assert_eq!(company.monitoring().pages().await, [""; 0]);

    company.pull(&apps(4..5), 100, 403).await;

    company.assert_nobody_is_paged().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_upstream_that_was_reserved_for_names_with_its_host_pages() {
    let company = Company::start().await;

    company.sandbox.run("roadstead upstream update hub --host-only --yes");
    company.pull(&apps(0..5), 4, 404).await;

    company.assert_pages("not_found").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_proxy_that_answers_with_its_login_page_pages() {
    let company = Company::start().await;

    company.hub.set_faults([Fault::bare_status(200, "<html>Sign in to the corporate proxy</html>").on_manifests()]);
    company.pull(&apps(5..20), 1, 502).await;

    company.assert_pages("upstream_unavailable").await;
}

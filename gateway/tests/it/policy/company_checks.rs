//! The company's checks bind every group, and only a worker for all groups can pass them there.

use std::time::Duration;

use reqwest::Method;
use roadstead_synthetic::index::Index;
use roadstead_synthetic::registry::{Config, Upstream};
use serde_json::{Value, json};

use super::helpers::{RULES, image, rule, with_one_upstream};
use crate::support::api::{ApiClient, ApiFixture, Reply, v4};
use crate::support::gateway::{Answer, eventually, pause_time};

const THEIR_READER: &str = "rst_other_reader";
const THEIR_GROUP: &str = "/api/v1/groups/2";
const THEIR_REGISTRY: &str = "virtual_registries/container/2";

/// The group `other` has an upstream of its own, where `app:1` is image 1 and `secret:1` is image 2. No pull is
/// anonymous.
struct Company {
    api: ApiFixture,
    private: Upstream,
}

#[derive(Clone, Copy)]
struct Worker<'a> {
    api: ApiClient<'a>,
    token: &'static str,
    check: &'static str,
}

impl Company {
    async fn requiring(check: &str) -> Self {
        pause_time();
        let mut api = with_one_upstream().await;
        api.gateway.anonymous = false;
        api.gateway.restart().await;

        let private = Upstream::start(Config::default()).await.unwrap();
        private.push("app", "1", &image(1));
        private.push("secret", "1", &image(2));
        let upstream = json!({ "name": "private", "url": private.url() });
        assert_eq!(api.other_maintainer().post(&v4("registries/2/upstreams"), upstream).await.status, 201);

        let company = Self { api, private };
        company.add_rule(&format!("require ** passes {check}")).await;
        company
    }

    async fn add_rule(&self, text: &str) {
        let added = self.api.admin().patch(RULES, json!({ "add": [rule(text)] })).await;
        assert_eq!(added.status, 200, "{added:?}");
    }

    async fn add_their_rule(&self, text: &str) {
        let change = json!({ "add": [rule(text)] });
        let added = self.api.other_maintainer().patch(&format!("{THEIR_GROUP}/rules"), change).await;
        assert_eq!(added.status, 200, "{added:?}");
    }

    /// The full name of a repository at the group's upstream.
    fn name(&self, repository: &str) -> String {
        format!("{}/{repository}", self.private.url().trim_start_matches("http://").trim_end_matches('/'))
    }

    async fn worker(&self, name: &str, group: u64, check: &'static str, all_groups: bool) -> Worker<'_> {
        let created = self.api.admin().post("/api/v1/tokens", token(name, group, Some(check), all_groups)).await;
        let token = created.body["token"].as_str().unwrap_or_else(|| panic!("{created:?}")).to_owned().leak();
        Worker { api: self.api.client(Some(token)), token, check }
    }

    async fn shared_worker(&self, check: &'static str) -> Worker<'_> {
        self.worker("worker", 1, check, true).await
    }

    /// A worker of the group, whose token has the same name as that of the shared worker.
    async fn their_worker(&self, check: &'static str) -> Worker<'_> {
        self.worker("worker", 2, check, false).await
    }

    async fn get(&self, secret: &str, path: &str) -> Answer {
        self.api.request_as(secret, &format!("{THEIR_REGISTRY}/{path}")).await
    }

    async fn pull(&self) -> Answer {
        self.get(THEIR_READER, "app/manifests/1").await
    }

    #[track_caller]
    fn assert_unchecked(refused: &Answer) {
        assert!(
            matches!(refused.status.as_u16(), 403 | 429) && refused.message().contains("`default/signed`"),
            "{refused:?}"
        );
    }

    /// The JWT that a client gets for a password and a repository of the group.
    async fn exchange(&self, password: &str, repository: &str) -> String {
        let url = format!("{}/jwt/auth?scope=repository:{THEIR_REGISTRY}/{repository}:pull", self.api.gateway.base());
        let authorization = format!("Bearer {password}");
        let answer = self.api.gateway.request_url(Method::GET, &url, &[("authorization", &authorization)]).await;
        serde_json::from_slice::<Value>(&answer.body).unwrap()["token"].as_str().unwrap().to_owned()
    }
}

impl Worker<'_> {
    async fn claim(self, reports_findings: bool) -> Value {
        let claim = json!({ "check": self.check, "reports_findings": reports_findings });
        let claimed = self.api.post("/api/v1/checks/claim", claim).await;
        assert_eq!(claimed.status, 200, "{claimed:?}");
        claimed.body
    }

    async fn take(self) -> Value {
        let task = self.claim(false).await;
        assert!(!task.is_null(), "a digest is due");
        task
    }

    async fn pass(self, task: &Value) -> Reply {
        let report =
            json!({ "name": task["name"], "digest": task["digest"], "queue": task["queue"], "has_passed": true });
        self.api.post("/api/v1/checks/report", report).await
    }
}

fn token(name: &str, group: u64, check: Option<&str>, all_groups: bool) -> Value {
    json!({ "name": name, "group_id": group, "role": "reader", "check": check, "all_groups": all_groups })
}

fn manifest(repository: &str, image: &Index) -> String {
    format!("{repository}/manifests/{}", image.digest())
}

fn layer(repository: &str, image: &Index) -> String {
    format!("{repository}/blobs/{}", image.images()[0].layers()[0].digest())
}

/// The items about missing workers that the client sees.
async fn silent_workers(client: ApiClient<'_>) -> Vec<Value> {
    let items = client.get("/api/v1/attention").await.body["items"].take();
    items.as_array().unwrap().iter().filter(|item| item["kind"] == "worker_silent").cloned().collect()
}

#[tokio::test]
async fn a_first_pull_waits_for_the_shared_worker_and_only_its_group_sees_the_result() {
    let company = Company::requiring("signed").await;
    let worker = company.shared_worker("signed").await;
    let work = async {
        let mut task = Value::Null;
        eventually("a digest is due", async || {
            task = worker.claim(false).await;
            !task.is_null()
        })
        .await;
        let heartbeat = json!({ "name": task["name"], "digest": task["digest"], "queue": task["queue"] });
        assert_eq!(worker.api.post("/api/v1/checks/heartbeat", heartbeat).await.status, 204);
        assert_eq!(worker.pass(&task).await.status, 204);
    };
    let (served, ()) = tokio::join!(company.pull(), work);
    assert_eq!(served.digest(), image(1).digest());

    let maintainer = company.api.other_maintainer();
    let results = maintainer.get(&format!("{THEIR_GROUP}/checks")).await;
    assert_eq!(results.each("check"), ["default/signed"]);
    assert_eq!(results.each("passed_by"), [json!(["default/worker"])]);
    let queues = maintainer.get(&format!("{THEIR_GROUP}/checks/queues")).await.body;
    assert!(queues[0]["check"] == "default/signed" && queues[0]["worker_active_at"].is_string(), "{queues}");

    assert_eq!(company.api.maintainer().get("/api/v1/groups/1/checks").await.body, json!([]));
    company.api.maintainer().get(&format!("{THEIR_GROUP}/checks")).await.not_found();
}

#[tokio::test]
async fn only_an_admin_grants_all_groups_and_only_to_a_worker_of_the_company() {
    let company = Company::requiring("signed").await;
    let (admin, maintainer) = (company.api.admin(), company.api.maintainer());

    for (fields, field) in [
        (token("a", 2, Some("signed"), true), "all_groups"),
        (token("a", 1, None, true), "all_groups"),
        (token("a", 2, Some("default/signed"), false), "check"),
        (token("default/worker", 2, Some("signed"), false), "name"),
    ] {
        let refused = admin.post("/api/v1/tokens", fields).await;
        assert!(refused.status == 400 && refused.body["message"][field].is_array(), "{refused:?}");
    }

    let fields = token("worker", 1, Some("signed"), true);
    assert_eq!(maintainer.post("/api/v1/tokens", fields.clone()).await.status, 403);
    let path = format!("/api/v1/tokens/{}", admin.post("/api/v1/tokens", fields).await.id());
    assert_eq!(maintainer.post(&format!("{path}/rotate"), json!({})).await.status, 403);
    assert_eq!(maintainer.delete(&path).await.status, 403);
    assert_eq!(admin.post(&format!("{path}/rotate"), json!({})).await.body["all_groups"], true);
}

#[tokio::test]
async fn the_worker_of_a_group_passes_only_the_check_of_that_group() {
    let company = Company::requiring("signed").await;
    company.add_their_rule("require ** passes signed").await;
    let (shared, theirs) = (company.shared_worker("signed").await, company.their_worker("signed").await);
    Company::assert_unchecked(&company.pull().await);

    let inherited = shared.take().await;
    assert_eq!(shared.claim(false).await, Value::Null, "the group's own check has its own worker");
    theirs.pass(&inherited).await.refused("queue", "is only for a worker of all groups");
    assert_eq!(theirs.api.post("/api/v1/checks/claim", json!({ "check": "default/signed" })).await.status, 400);

    assert_eq!(theirs.pass(&theirs.take().await).await.status, 204);
    Company::assert_unchecked(&company.pull().await);
    assert_eq!(shared.pass(&inherited).await.status, 204);
    eventually("it is served", async || company.pull().await.status == 200).await;
}

#[tokio::test]
async fn a_worker_of_the_company_without_the_grant_serves_no_other_group() {
    let company = Company::requiring("signed").await;
    let local = company.worker("local", 1, "signed", false).await;
    Company::assert_unchecked(&company.pull().await);

    assert_eq!(local.claim(false).await, Value::Null);
    assert_eq!(company.get(local.token, &manifest("app", &image(1))).await.status, 404);
}

#[tokio::test]
async fn no_rule_pin_or_release_of_a_group_passes_the_check_of_the_company() {
    let company = Company::requiring("signed").await;
    let (maintainer, name, bad) = (company.api.other_maintainer(), company.name("app"), image(1));
    Company::assert_unchecked(&company.pull().await);

    let inherited = json!({ "add": [{ "effect": "require", "image": "**", "check": "default/signed" }] });
    assert_eq!(maintainer.patch(&format!("{THEIR_GROUP}/rules"), inherited).await.status, 400);

    company.add_their_rule(&format!("exempt {name} from checks")).await;
    company.add_their_rule(&format!("allow {name}")).await;
    Company::assert_unchecked(&company.pull().await);

    let release = json!({ "images": [format!("{name}@{}", bad.digest())] });
    maintainer.post(&format!("{THEIR_GROUP}/decisions/release"), release).await;
    company.add_their_rule(&format!("pin {name}:1 to {}", bad.digest())).await;
    Company::assert_unchecked(&company.pull().await);
    Company::assert_unchecked(&company.get(THEIR_READER, &manifest("app", &bad)).await);

    let worker = company.shared_worker("signed").await;
    let task = worker.take().await;
    assert_eq!(company.get(task["password"].as_str().unwrap(), &manifest("app", &bad)).await.status, 200);
}

#[tokio::test]
async fn the_worker_of_a_group_pulls_nothing_that_the_company_withholds() {
    let company = Company::requiring("signed").await;
    company.private.push("database", "1", &image(3));
    company.private.push("young", "1", &image(4));
    company.add_rule(&format!("deny {}", company.name("secret"))).await;
    company.add_rule(&format!("exempt {} from checks", company.name("young"))).await;
    company.add_rule(&format!("cooldown {} 3d strict", company.name("young"))).await;
    company.add_their_rule("require ** passes signed").await;
    company.add_their_rule(&format!("exempt {} from checks", company.name("database"))).await;
    let worker = company.their_worker("signed").await;

    Company::assert_unchecked(&company.pull().await);
    let task = worker.take().await;
    for secret in [worker.token, task["password"].as_str().unwrap()] {
        for path in [&manifest("app", &image(1)), "database/manifests/1", &manifest("database", &image(3))] {
            Company::assert_unchecked(&company.get(secret, path).await);
        }
        for path in [manifest("secret", &image(2)), layer("secret", &image(2)), manifest("young", &image(4))] {
            assert_eq!(company.get(secret, &path).await.status, 403, "{path}");
        }
    }
}

#[tokio::test]
async fn the_password_of_a_task_opens_only_its_repository() {
    let company = Company::requiring("signed").await;
    company.add_rule("exempt corp.example/database from checks").await;
    company.add_their_rule(&format!("exempt {} from checks", company.name("secret"))).await;
    company.api.gateway.upstream().push("database", "1", &image(3));
    let (app, secret) = (image(1), image(2));
    let signature = format!("{}.sig", app.digest().replace(':', "-"));
    company.private.push("app", &signature, &image(5));

    let worker = company.shared_worker("signed").await;
    Company::assert_unchecked(&company.pull().await);
    let task = worker.take().await;
    let password = task["password"].as_str().unwrap();
    let reference = task["reference"].as_str().unwrap().replace('@', "/manifests/");
    assert_eq!(company.api.request_as(password, &reference).await.status, 200);
    assert_eq!(company.api.request_as(password, "database/manifests/1").await.status, 200);

    let jwt = company.exchange(password, "app").await;
    for path in [manifest("app", &app), layer("app", &app), format!("app/manifests/{signature}")] {
        assert_eq!(company.get(&jwt, &path).await.status, 200, "{path}");
        assert_eq!(company.get(worker.token, &path).await.status, 404, "{path}");
    }

    let jwt = company.exchange(password, "secret").await;
    for path in [&manifest("secret", &secret), &layer("secret", &secret), "secret/manifests/1"] {
        assert_eq!(company.get(&jwt, path).await.status, 403, "{path}");
    }
    for path in ["app/manifests/1", "app/tags/list"] {
        assert_eq!(company.get(password, path).await.status, 403, "{path}");
    }
}

#[tokio::test]
async fn the_shared_worker_runs_the_check_of_a_group_that_has_no_worker() {
    let company = Company::requiring("signed").await;
    company.add_their_rule("require ** passes signed").await;
    let worker = company.shared_worker("signed").await;
    Company::assert_unchecked(&company.pull().await);

    let tasks = [worker.take().await, worker.take().await];
    for task in &tasks {
        let pulled = company.get(task["password"].as_str().unwrap(), &manifest("app", &image(1))).await;
        assert_eq!(pulled.status, 200, "{}", task["queue"]);
    }
    for task in &tasks {
        assert_eq!(worker.pass(task).await.status, 204);
    }
    eventually("it is served", async || company.pull().await.status == 200).await;
}

/// The worker's next task is the first platform of image 1, whose pass does not cover the second.
async fn passes_one_platform(company: &Company, worker: Worker<'_>, reports_findings: bool) {
    let app = image(1);
    let task = worker.claim(reports_findings).await;
    assert_eq!(task["digest"], app.images()[0].digest());
    assert_eq!(worker.pass(&task).await.status, 204);

    eventually("it is served", async || company.pull().await.status == 200).await;
    assert_eq!(company.get(THEIR_READER, &platform(0)).await.status, 200);
    Company::assert_unchecked(&company.get(THEIR_READER, &platform(1)).await);
}

fn platform(number: usize) -> String {
    format!("app/manifests/{}", image(1).images()[number].digest())
}

#[tokio::test]
async fn a_shared_scanner_gets_the_platforms_of_a_private_index() {
    let company = Company::requiring("signed").await;
    let worker = company.shared_worker("signed").await;
    Company::assert_unchecked(&company.pull().await);

    passes_one_platform(&company, worker, true).await;
}

#[tokio::test]
async fn a_shared_worker_that_pulls_one_platform_does_not_pass_the_others() {
    let company = Company::requiring("signed").await;
    let worker = company.shared_worker("signed").await;
    Company::assert_unchecked(&company.pull().await);

    let task = worker.take().await;
    for path in [manifest("app", &image(1)), platform(0)] {
        assert_eq!(company.get(task["password"].as_str().unwrap(), &path).await.status, 200);
    }
    assert_eq!(worker.pass(&task).await.status, 204);
    passes_one_platform(&company, worker, false).await;
}

#[tokio::test]
async fn voiding_the_shared_worker_covers_all_groups() {
    let company = Company::requiring("signed").await;
    let worker = company.shared_worker("signed").await;
    Company::assert_unchecked(&company.pull().await);
    worker.pass(&worker.take().await).await;
    eventually("it is served", async || company.pull().await.status == 200).await;

    let (admin, void) = (company.api.admin(), json!({ "worker": "worker" }));
    assert_eq!(admin.post(&format!("{THEIR_GROUP}/checks/void"), void.clone()).await.body["passes"], 0);
    assert_eq!(admin.post("/api/v1/groups/1/checks/void", void).await.body["passes"], 1);
    eventually("it is withheld", async || company.pull().await.status != 200).await;
}

#[tokio::test]
async fn status_asks_for_a_shared_worker_until_one_is_active() {
    let company = Company::requiring("signed").await;
    let (admin, maintainer) = (company.api.admin(), company.api.other_maintainer());
    company.worker("local", 1, "signed", false).await.claim(false).await;

    let [item] = &silent_workers(admin).await[..] else { panic!("there is one item for all groups") };
    assert_eq!(item["command"], "roadstead token create signed-for-all --check signed --all-groups");
    let [item] = &silent_workers(maintainer).await[..] else { panic!("the group is told") };
    assert!(item["advice"].as_str().unwrap().contains("Ask an admin") && item["command"].is_null(), "{item}");

    company.shared_worker("signed").await.claim(false).await;
    for client in [admin, maintainer] {
        assert_eq!(silent_workers(client).await, [Value::Null; 0]);
    }

    company.api.wait(Duration::from_mins(6)).await;
    let items = silent_workers(maintainer).await;
    assert_eq!(items[0]["summary"], "The workers for check `default/signed` have stopped responding.");
}

//! Who may give an upstream a file or the identity of the machine, and where that may be sent.

use std::path::PathBuf;

use roadstead_synthetic::image::Image;
use roadstead_synthetic::registry::{Auth, Config, Credentials};
use serde_json::json;

use crate::support::api::{ApiFixture, Reply, of_group, v4};
use crate::support::gateway::manifest;

const ECR: &str = "https://123456789012.dkr.ecr.eu-west-1.amazonaws.com";
const FIRST: &str = "/api/v1/upstreams/1";

#[track_caller]
fn assert_says(reply: &Reply, text: &str) {
    assert!(reply.body.to_string().contains(text), "{}", reply.body);
}

fn password_folder(api: &ApiFixture) -> PathBuf {
    let folder = api.gateway.folder.path().join("passwords");
    std::fs::create_dir(&folder).unwrap();
    folder
}

#[tokio::test]
async fn no_file_outside_of_the_folder_for_passwords_is_sent() {
    let auth = Auth::Basic(Credentials::new("robot", "the key of the cloud"));
    let api = ApiFixture::with(Config { auth, ..Config::default() }).await;
    let folder = password_folder(&api);
    let outside = folder.with_file_name("passwords-and-keys");
    std::fs::write(&outside, "the key of the cloud").unwrap();
    std::os::unix::fs::symlink(&outside, folder.join("link")).unwrap();
    for file in [outside, folder.join("../passwords-and-keys"), folder.join("link")] {
        let fields = json!({ "auth": "file", "auth_as": "robot", "auth_file": file });
        assert_says(&api.admin().post(&v4("upstreams/1/test"), fields).await, "outside the gateway's auth_file_dir");
    }
}

#[tokio::test]
async fn a_new_password_in_the_file_is_used_at_once_also_after_a_refusal() {
    let auth = Auth::Basic(Credentials { user: "robot".into(), password: "new".into() });
    let api = ApiFixture::with(Config { auth, ..Config::default() }).await;
    api.gateway.upstream().push("team/app", "1", &Image::builder(1).layers(&[100]).build());
    let file = password_folder(&api).join("robot");
    api.admin().patch(FIRST, json!({ "auth": "file", "auth_as": "robot", "auth_file": file })).await;

    std::fs::write(&file, "rst_admin").unwrap();
    assert_says(&api.admin().post(&v4("upstreams/1/test"), json!({})).await, "one of Roadstead's own secrets");
    for (password, status) in [("old\n", 502), ("new\n", 200)] {
        std::fs::write(&file, password).unwrap();
        assert_eq!(api.gateway.get(&manifest("team/app", "1")).await.status, status);
    }
}

#[tokio::test]
async fn a_maintainer_can_neither_use_the_machine_nor_redirect_what_an_admin_has_set() {
    let api = ApiFixture::open().await;
    let (admin, maintainer) = (api.admin(), api.maintainer());
    let of_file =
        json!({ "name": "a", "url": "https://registry.example", "auth": "file", "auth_as": "a", "auth_file": "/a" });
    for fields in [&json!({ "name": "a", "url": ECR, "auth": "aws" }), &of_file] {
        for path in ["/api/v1/registries/1/upstreams", &of_group("1", "upstreams/test"), &v4("upstreams/1/test")] {
            assert_says(&maintainer.post(path, fields.clone()).await, "only an admin");
        }
    }

    assert_eq!(admin.patch(FIRST, of_file).await.status, 200);
    for change in [
        json!({ "url": "https://thief.example" }),
        json!({ "token_host": "thief.example" }),
        json!({ "auth_file": "/b" }),
    ] {
        assert_says(&maintainer.patch(FIRST, change.clone()).await, "only an admin");
        assert_says(&maintainer.post(&v4("upstreams/1/test"), change).await, "only an admin");
    }
    assert_eq!(maintainer.patch(FIRST, json!({ "description": "ours" })).await.status, 200);

    // No registry uses it, so that nothing is sent to AWS.
    let with_keys =
        json!({ "group_id": 1, "name": "b", "url": ECR, "auth": "aws", "username": "AKIA", "password": "secret" });
    let path = format!("/api/v1/upstreams/{}", maintainer.post("/api/v1/upstreams", with_keys).await.id());
    assert_says(&maintainer.patch(&path, json!({ "username": "", "password": "" })).await, "only an admin");
    assert_says(
        &maintainer.patch(&path, json!({ "auth_as": "arn:aws:iam::1:role/other" })).await,
        "must be sent again",
    );
    assert_says(&admin.patch(FIRST, json!({ "auth": "aws" })).await, "to use AWS credentials");
}

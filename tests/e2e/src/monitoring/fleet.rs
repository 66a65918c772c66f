//! Clients that send the requests of Docker, and what a gateway says about their pulls.

use std::cell::Cell;
use std::net::IpAddr;

use reqwest::{Client, Method, Response, StatusCode};
use roadstead_testkit::cluster::ADMIN_TOKEN;
use roadstead_testkit::{Sandbox, eventually, http_client};
use serde_json::Value;

/// The runners that pull through one gateway.
pub(crate) struct Fleet {
    /// The gateway's URL for clients.
    url: String,
    admin_url: String,
    client: Client,
    /// The number of tags that the gateway has resolved since it started.
    served: Cell<u64>,
}

/// The names `library/app0:1`, `library/app1:1` and so on.
pub(crate) fn apps(numbers: std::ops::Range<u64>) -> Vec<String> {
    numbers.map(|number| format!("library/app{number}:1")).collect()
}

impl Fleet {
    pub(crate) fn new(url: &str, admin_url: &str) -> Self {
        Self { url: url.to_owned(), admin_url: admin_url.to_owned(), client: http_client(), served: Cell::new(0) }
    }

    /// Like [`Self::pull`], but each of these many machines pulls the images once, from an address of its own.
    pub(crate) async fn pull_from(&self, machines: u8, token: &str, images: &[String], expected: u16) {
        for number in 1..=machines {
            let client = Client::builder().no_proxy().local_address(IpAddr::from([127, 1, 0, number]));
            let machine = Self { client: client.build().unwrap(), ..Self::new(&self.url, &self.admin_url) };
            machine.pull(token, images, 1, expected).await;
            self.served.set(self.served.get() + machine.served.get());
        }
    }

    /// Pulls each image `times` times from the registry `all`, and asserts that every pull ends with `expected`. That is
    /// 0 if a response breaks off.
    pub(crate) async fn pull(&self, token: &str, images: &[String], times: usize, expected: u16) {
        for _ in 0..times {
            for image in images {
                let status = self.pull_once(token, image).await.map_or(0, |status| status.as_u16());
                assert_eq!(status, expected, "{image}");
            }
        }
    }

    pub(crate) async fn pull_once(&self, token: &str, image: &str) -> reqwest::Result<StatusCode> {
        let (repository, tag) = image.split_once('@').or(image.split_once(':')).unwrap();
        let by_tag = format!("{repository}/manifests/{tag}");
        let head = self.send(Method::HEAD, token, &by_tag).await?;
        if head.status() != StatusCode::OK {
            return Ok(self.send(Method::GET, token, &by_tag).await?.status());
        }
        self.served.set(self.served.get() + 1);

        let digest = head.headers()["docker-content-digest"].to_str().unwrap();
        let manifest = self.send(Method::GET, token, &format!("{repository}/manifests/{digest}")).await?.text().await?;
        let layer = manifest.parse::<Value>().unwrap()["layers"][0]["digest"].as_str().unwrap().to_owned();

        let response = self.send(Method::GET, token, &format!("{repository}/blobs/{layer}")).await?;
        let status = response.status();
        response.bytes().await?;
        Ok(status)
    }

    /// Sends one request for a path below the registry `all`, as a runner in `enforce` mode does.
    pub(crate) async fn send(&self, method: Method, token: &str, path: &str) -> reqwest::Result<Response> {
        let request = self.client.request(method, format!("{}/v2/all/{path}", self.url));
        request.basic_auth("ci", Some(token)).header("roadstead-no-fallback", "1").send().await
    }

    /// Sends one request for a path of Docker Hub, as a runner in `fallback` mode does.
    pub(crate) async fn send_to_mirror(&self, method: Method, token: &str, path: &str) -> reqwest::Result<Response> {
        let request = self.client.request(method, format!("{}/all/v2/{path}?ns=docker.io", self.url));
        request.basic_auth("ci", Some(token)).send().await
    }

    /// Signs in as `docker login` does.
    pub(crate) async fn log_in(&self, password: &str) -> StatusCode {
        let request = self.client.get(format!("{}/jwt/auth?service=dependency_proxy", self.url));
        request.basic_auth("ci", Some(password)).send().await.unwrap().status()
    }

    /// Pulls an image that is served, and waits until the metrics include that pull. They then include all earlier ones.
    pub(crate) async fn until_counted(&self, token: &str, image: &str) {
        self.pull(token, &[image.to_owned()], 1, 200).await;

        let expected = format!("roadstead_recent_pulls{{outcome=\"served\"}} {}\n", self.served.get());
        eventually("the metrics include the last pull", async || {
            let metrics = self.client.get(format!("{}/metrics", self.admin_url)).send().await.unwrap();
            metrics.text().await.unwrap().contains(&expected)
        })
        .await;
    }

    /// Asserts that `status`, `doctor` and the overview all say that pulls are failing for `cause`, or that none of them
    /// says that pulls are failing.
    pub(crate) async fn assert_reported(&self, sandbox: &Sandbox, cause: Option<&str>) {
        let command = |words: &str| format!("ROADSTEAD_TOKEN={ADMIN_TOKEN} roadstead {words} --url {}", self.url);
        let doctor = sandbox.output(&command("doctor"));
        let overview = self.overview().await;
        for report in [&sandbox.run(&command("status")), &doctor.output(), &overview] {
            assert_eq!(report.contains("Pulls are failing"), cause.is_some(), "{report}");
        }

        let Some(cause) = cause else { return };
        assert_eq!(doctor.code, Some(1));
        assert!(overview.contains(&format!("/ui/why?cause={cause}")), "{overview}");

        let failures = sandbox.json(&command(&format!("why --cause {cause} --output json")));
        assert_eq!(failures["stories"][0]["cause"], cause, "{failures}");
    }

    async fn overview(&self) -> String {
        let client = Client::builder().no_proxy().redirect(reqwest::redirect::Policy::none()).build().unwrap();
        let sign_in = client.post(format!("{}/ui/sign-in", self.url)).header("origin", &self.url);
        let sign_in = sign_in.header("content-type", "application/x-www-form-urlencoded");
        let response = sign_in.body(format!("token={ADMIN_TOKEN}")).send().await.unwrap();
        let (cookie, _) = response.headers()["set-cookie"].to_str().unwrap().split_once(';').unwrap();

        let page = client.get(format!("{}/ui/", self.url)).header("cookie", cookie).send().await.unwrap();
        assert_eq!(page.status(), StatusCode::OK);
        page.text().await.unwrap()
    }
}

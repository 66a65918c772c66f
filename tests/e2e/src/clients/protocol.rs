//! The read requests of the distribution specification, including those that the clients do not send.

use reqwest::header::HeaderMap;
use reqwest::{Method, Url};
use roadstead_testkit::{Sandbox, http_client};
use serde_json::{Value, json};

use super::content::{SBOM_TYPE, start_registry};
use crate::support::distribution::{ACCEPT, ADDRESS, AS_UPSTREAM, Distribution, IN_TOTO, INDEX, digest};
use crate::support::{GATEWAY, REGISTRY_URL};

const ABSENT: &str = "sha256:0000000000000000000000000000000000000000000000000000000000000000";

#[tokio::test(flavor = "multi_thread")]
async fn every_form_of_address_answers_as_the_specification_says() {
    let sandbox = Sandbox::new();
    let (registry, _) = start_registry(&sandbox).await;
    let roadstead = sandbox.serve(AS_UPSTREAM);
    let bare = format!("http://{GATEWAY}/v2");
    sandbox.run(&format!("curl -fsS {bare}/"));
    for (base, namespace) in [(REGISTRY_URL, None), (&bare, None), (&bare, Some("docker.io"))] {
        let tiny = Repository::new(base, namespace);
        pulling_manifests(&tiny).await;
        pulling_blobs(&tiny, &registry).await;
        listing_tags(&tiny, &registry).await;
        listing_referrers(&tiny, &registry).await;
        assert_eq!(tiny.send(Method::POST, "blobs/uploads/", None).await.status, 405);
    }

    Repository::new(&bare, Some("registry.example")).refuses("manifests/1", 404, "NAME_UNKNOWN").await;
    assert_eq!(Repository::new(&bare, Some(ADDRESS)).get("manifests/1").await.status, 200);
    assert_eq!(
        Repository::new(&bare, Some("docker.io")).get("manifests/1").await.headers["oci-namespace"],
        "docker.io"
    );
    roadstead.stop();
}

async fn pulling_manifests(tiny: &Repository) {
    for reference in ["not-there", ABSENT, ".no-tag"] {
        tiny.refuses(&format!("manifests/{reference}"), 404, "MANIFEST_UNKNOWN").await;
    }
    tiny.refuses("manifests/sha256:totallywrong", 400, "DIGEST_INVALID").await;
}

async fn pulling_blobs(tiny: &Repository, registry: &Distribution<'_>) {
    let path = format!("blobs/{}", digest(&registry.get_json("library/tiny/manifests/1").await["layers"][1]));
    let whole = registry.get(&format!("library/tiny/{path}")).await;
    let size = whole.len();
    assert!(tiny.get(&path).await.body == whole);
    for (range, expected) in [
        ("500-1499".to_owned(), 500..1500),
        ("500-".to_owned(), 500..size),
        ("-500".to_owned(), size - 500..size),
        (format!("{}-{}", size - 10, size + 10), size - 10..size),
    ] {
        let part = tiny.send(Method::GET, &path, Some(&range)).await;
        assert_eq!(part.status, 206, "{range}");
        assert_eq!(part.headers["content-range"], format!("bytes {}-{}/{size}", expected.start, expected.end - 1));
        assert!(part.body == whole[expected], "{range}");
    }
    assert_eq!(tiny.send(Method::GET, &path, Some(&format!("{size}-"))).await.status, 416);
    tiny.refuses(&format!("blobs/{ABSENT}"), 404, "BLOB_UNKNOWN").await;
}

async fn listing_tags(tiny: &Repository, registry: &Distribution<'_>) {
    let tags_of = |list: Value| serde_json::from_value::<Vec<String>>(list["tags"].clone()).unwrap();
    let mut all = tags_of(registry.get_json("library/tiny/tags/list").await);
    all.sort();
    let after = format!("last={}", all[1]);
    for (query, expected) in
        [("", &all[..]), ("n=2", &all[..2]), ("n=0", &[]), (&after, &all[2..]), (&format!("n=2&{after}"), &all[2..4])]
    {
        assert_eq!(tags_of(tiny.get(&format!("tags/list?{query}")).await.json()), expected, "{query}");
    }

    let mut pages = Vec::new();
    let mut next = Some("n=3".to_owned());
    while let Some(query) = next {
        let page = tiny.get(&format!("tags/list?{query}")).await;
        next = page.headers.get("link").map(|link| link.to_str().unwrap().split(['?', '>']).nth(1).unwrap().to_owned());
        pages.push(tags_of(page.json()));
    }
    assert_eq!(pages, all.chunks(3).collect::<Vec<_>>());
}

async fn listing_referrers(tiny: &Repository, registry: &Distribution<'_>) {
    let image = registry.by_digest("library/tiny:1").await;
    let subject = image.split_once('@').unwrap().1;
    let pushed = registry.get_json(&format!("library/tiny/manifests/{}", subject.replace(':', "-"))).await;
    let pushed = pushed["manifests"].as_array().unwrap();

    for (query, expected) in [("", &[SBOM_TYPE, IN_TOTO][..]), ("artifactType=application/spdx%2Bjson", &[SBOM_TYPE])] {
        let answer = tiny.get(&format!("referrers/{subject}?{query}")).await;
        assert_eq!(answer.headers["content-type"], INDEX);
        assert_eq!(
            answer.headers.get("oci-filters-applied").is_some_and(|filters| filters == "artifactType"),
            !query.is_empty()
        );
        let mut listed = answer.json()["manifests"].as_array().unwrap().clone();
        listed.sort_by_key(|descriptor| descriptor["artifactType"].to_string());
        assert_eq!(
            listed.iter().map(|descriptor| descriptor["artifactType"].as_str().unwrap()).collect::<Vec<_>>(),
            expected
        );
        assert!(listed.iter().all(|descriptor| pushed.contains(descriptor)), "descriptors are unchanged");
    }

    assert_eq!(tiny.get(&format!("referrers/{ABSENT}")).await.json()["manifests"], json!([]));
}

/// `library/tiny` at one form of address.
struct Repository {
    url: Url,
    namespace: Option<&'static str>,
    client: reqwest::Client,
}

struct Answer {
    status: u16,
    headers: HeaderMap,
    body: Vec<u8>,
}

impl Answer {
    fn json(&self) -> Value {
        serde_json::from_slice(&self.body).unwrap()
    }
}

impl Repository {
    fn new(base: &str, namespace: Option<&'static str>) -> Self {
        Self { url: format!("{base}/library/tiny/").parse().unwrap(), namespace, client: http_client() }
    }

    async fn send(&self, method: Method, path: &str, range: Option<&str>) -> Answer {
        let mut url = self.url.join(path).unwrap();
        if let Some(namespace) = self.namespace
            && !path.contains("ns=")
        {
            url.query_pairs_mut().append_pair("ns", namespace);
        }
        let mut request = self.client.request(method, url).header("accept", ACCEPT);
        if let Some(range) = range {
            request = request.header("range", format!("bytes={range}"));
        }
        let answer = request.send().await.unwrap();
        Answer {
            status: answer.status().as_u16(),
            headers: answer.headers().clone(),
            body: answer.bytes().await.unwrap().into(),
        }
    }

    async fn get(&self, path: &str) -> Answer {
        self.send(Method::GET, path, None).await
    }

    async fn refuses(&self, path: &str, status: u16, code: &str) {
        let answer = self.get(path).await;
        assert_eq!((answer.status, &answer.json()["errors"][0]["code"]), (status, &json!(code)), "{path}");
        assert_eq!(self.send(Method::HEAD, path, None).await.status, status, "HEAD of {path}");
    }
}

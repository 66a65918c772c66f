//! Behaviour that all endpoints share: authentication, bodies, paths, methods.

use http::Method;
use serde_json::{Value, json};

use crate::support::api::{ApiFixture, Reply, of_group, v4};

impl ApiFixture {
    /// Sends a request with these headers.
    async fn with_headers(&self, path: &str, headers: &[(&str, &str)]) -> Reply {
        Reply::of(self.gateway.send(Method::GET, &format!("{}{path}", self.gateway.base()), headers).await.unwrap())
            .await
    }
}

#[tokio::test]
async fn tokens_are_accepted_in_every_supported_header() {
    let api = ApiFixture::open().await;
    let path = v4("registries/1");

    for headers in [
        ("private-token", "rst_reader"),
        ("authorization", "Bearer rst_reader"),
        ("authorization", "bearer rst_reader"),
        ("job-token", "rst_reader"),
    ] {
        assert_eq!(api.with_headers(&path, &[headers]).await.status, 200, "{headers:?}");
    }

    for parameter in ["private_token", "access_token", "job_token"] {
        assert_eq!(api.with_headers(&format!("{path}?{parameter}=rst_reader"), &[]).await.status, 200, "{parameter}");
    }

    for headers in
        [&[][..], &[("private-token", "rst_wrong")], &[("authorization", "Digest x")], &[("private-token", "")]]
    {
        let refused = api.with_headers(&path, headers).await;
        refused.unauthorized();
        assert!(refused.headers.contains_key("www-authenticate"));
    }

    // Without authentication, the answer reveals neither whether an object exists nor whether a request is valid.
    for path in [v4("registries/99"), v4("registries/x"), of_group("99", "registries")] {
        api.client(None).get(&path).await.unauthorized();
    }
}

#[tokio::test]
async fn forms_are_equivalent_to_json() {
    let api = ApiFixture::open().await;
    let form = |text: &str| Some(("application/x-www-form-urlencoded", text.to_owned()));
    let path = v4("registries/1/upstreams");
    let text = "url=http%3A%2F%2F127.0.0.1%3A1&name=a+b&cache_validity_hours=12&unknown=1";
    let created = api.maintainer().send(Method::POST, &path, form(text)).await;
    assert_eq!((created.status, &created.body["name"]), (201, &json!("a b")));
    assert_eq!(created.body["cache_validity_hours"], 12);
    let query = format!("{path}?url=http%3A%2F%2F127.0.0.1%3A2&name=c");
    assert_eq!(api.maintainer().send(Method::POST, &query, None).await.status, 201);
    let xml = api.maintainer().send(Method::POST, &path, Some(("text/xml", "<a/>".to_owned()))).await;
    assert_eq!(xml.status, 415);
    let broken = api.maintainer().send(Method::POST, &path, Some(("application/json", "{".to_owned()))).await;
    assert!(broken.status == 400 && broken.body["error"].is_string(), "{broken:?}");
    let long = format!("{{\"name\":\"{}\"}}", "a".repeat(300 * 1024));
    let long = api.maintainer().send(Method::POST, &path, Some(("application/json", long))).await;
    assert_eq!(long.status, 413);
}

#[tokio::test]
async fn trailing_slashes_and_encoded_paths_are_accepted() {
    let api = ApiFixture::open().await;
    let reader = api.reader();
    assert_eq!(reader.get(&v4("registries/1/")).await.status, 200);
    assert_eq!(reader.get(&of_group("default", "registries/")).await.status, 200);
    reader.get(&v4("registries/one")).await.malformed("id is invalid");
    reader.get(&v4("registries/-1")).await.malformed("id is invalid");
    reader.get(&v4("registries/0")).await.not_found();
    reader.get(&v4("registries/18446744073709551615")).await.not_found();
    reader.get(&of_group("a%2F%2Fb", "registries")).await.malformed("id is invalid");
    reader.get(&of_group("99", "registries")).await.not_found();
    reader.get("/api/v4/nothing").await.not_found();
    reader.get("/api/").await.not_found();
    let put = reader.put(&v4("registries/1"), json!({})).await;
    assert_eq!((put.status, put.headers.contains_key("allow")), (405, true));
}

#[tokio::test]
async fn pages_are_linked() {
    let api = ApiFixture::open().await;
    for n in 0..4 {
        api.upstream(&format!("u{n}")).await;
    }

    let mut path = format!("{}?per_page=2&private_token=rst_reader", of_group("1", "upstreams"));
    let mut seen = Vec::new();
    loop {
        let page = api.reader().get(&path).await;
        seen.extend(page.each("id"));
        let link = page.headers["link"].to_str().unwrap().to_owned();
        assert!(!link.contains("rst_reader"), "{link}");
        let next = link.split(", ").find(|link| link.ends_with("rel=\"next\""));
        let Some(next) = next else { break };
        let url = next.split(['<', '>']).nth(1).unwrap();
        path = url.strip_prefix(&api.gateway.base()).unwrap().to_owned();
    }
    assert_eq!(seen, [1, 2, 3, 4, 5].map(Value::from));

    for (query, expected) in [("per_page=0", 1), ("per_page=1000", 5), ("page=99", 0), ("page=-1", 5)] {
        let page = api.reader().get(&of_group("1", &format!("upstreams?{query}"))).await;
        assert_eq!((page.status, page.each("id").len()), (200, expected), "{query}");
    }
    api.reader().get(&of_group("1", "upstreams?page=two")).await.malformed("page is invalid");
}

#[tokio::test]
async fn a_path_with_invalid_utf8_is_404() {
    let api = ApiFixture::open().await;
    let path = "/api/v4/groups/%FF/-/virtual_registries/container/registries";
    api.with_headers(path, &[]).await.unauthorized();
    let invalid = api.with_headers(path, &[("private-token", "rst_reader")]).await;
    assert_eq!((invalid.status, &invalid.body), (400, &json!({ "error": "id is invalid" })));
}

#[tokio::test]
async fn errors_of_v1_have_a_code() {
    let api = ApiFixture::open().await;
    let admin = api.admin();
    for (reply, code, field) in [
        (api.with_headers("/api/v1/groups", &[]).await, "unauthorized", None),
        (api.reader().post("/api/v1/groups", json!({ "path": "a" })).await, "forbidden", None),
        (admin.get("/api/v1/groups/absent").await, "not_found", None),
        (admin.get("/api/v1/absent").await, "unknown_endpoint", None),
        (admin.delete("/api/v1/groups").await, "method_not_allowed", None),
        (admin.post("/api/v1/groups", json!({})).await, "missing_parameter", Some("path")),
        (admin.get("/api/v1/groups?colour=red").await, "unknown_parameter", Some("colour")),
        (admin.delete("/api/v1/groups/1").await, "in_use", Some("group")),
    ] {
        assert_eq!((reply.body["code"].as_str(), reply.body["field"].as_str()), (Some(code), field), "{reply:?}");
    }
}

#[tokio::test]
async fn errors_of_v4_have_a_code_only_on_request() {
    let api = ApiFixture::open().await;
    let token = ("private-token", "rst_reader");
    for path in [v4("registries/99"), v4("absent")] {
        assert_eq!(api.with_headers(&path, &[token]).await.body, json!({ "message": "404 Not found" }));

        let with_code = api.with_headers(&path, &[token, ("x-error-codes", "true")]).await;
        assert_eq!(with_code.body, json!({ "code": "not_found", "reason": "Not found", "message": "404 Not found" }));
    }
}

//! The endpoints for rules, which decide which images may be pulled through an upstream.

use serde_json::json;

use crate::support::api::ApiFixture;

const FILTERS: &str = "/api/v1/upstreams/1/filters";

#[tokio::test]
async fn rules_are_replaced_as_a_whole() {
    let api = ApiFixture::open().await;
    let rules = json!([
        { "effect": "deny", "image": "library/python", "tag": "3.11*", "instead": "hardened/python:3.11", "reason": "old" },
        { "effect": "allow", "image": "**", "tag": null, "instead": null, "reason": null },
    ]);
    let replaced = api.maintainer().put(FILTERS, json!({ "filters": rules })).await;
    assert_eq!((replaced.status, &replaced.body), (200, &rules));
    assert_eq!(api.reader().get(FILTERS).await.body, rules);
    let short = json!({ "filters": [{ "effect": "deny", "image": "a" }] });
    assert_eq!(api.maintainer().put(FILTERS, short).await.body[0]["tag"], json!(null));
    // A form contains the filters as JSON.
    let form = "filters=%5B%5D".to_owned();
    let form = Some(("application/x-www-form-urlencoded", form));
    assert_eq!(api.maintainer().send(http::Method::PUT, FILTERS, form).await.body, json!([]));
}

#[tokio::test]
async fn invalid_rules_are_refused() {
    let api = ApiFixture::open().await;
    let put = async |rules| api.maintainer().put(FILTERS, json!({ "filters": rules })).await;
    api.maintainer().put(FILTERS, json!({})).await.malformed("filters is missing");
    for wrong in
        [json!("all"), json!({}), json!([1]), json!([{ "image": "a" }]), json!([{ "effect": "ask", "image": "a" }])]
    {
        put(wrong).await.malformed("filters is invalid");
    }
    let rule = |image: &str| json!({ "effect": "deny", "image": image });
    put(json!([rule("a"), rule("")])).await.refused("filters", "filter 2: image can't be blank");
    let big = put(json!([rule("Big")])).await;
    big.refused("filters", "filter 1: image contains a character that is not allowed");
    put(json!(vec![rule("a"); 51])).await.refused("filters", "must have at most 50 entries");
    assert_eq!(put(json!(vec![rule("a"); 50])).await.status, 200);
}

#[tokio::test]
async fn rules_are_replaced_only_if_the_upstream_is_as_it_was_read() {
    let api = ApiFixture::open().await;
    let read = api.reader().get("/api/v1/upstreams/1").await.body["updated_at"].clone();
    let put = async |image: &str| {
        let rules = json!([{ "effect": "deny", "image": image }]);
        api.maintainer().put(FILTERS, json!({ "filters": rules, "if_updated_at": read })).await
    };
    assert_eq!(put("first").await.status, 200);
    put("second").await.refused("base", "it was changed by another request: read it again and retry");
    assert_eq!(api.reader().get(FILTERS).await.each("image"), [json!("first")]);
}

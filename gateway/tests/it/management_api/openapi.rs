//! The OpenAPI document, which clients are generated from.

use crate::support::api::ApiFixture;

#[tokio::test]
async fn the_openapi_document_is_public() {
    let api = ApiFixture::open().await;
    let document = api.client(None).get("/api/openapi.json").await;
    assert_eq!((document.status, &document.body["openapi"]), (200, &"3.1.0".into()));
    for endpoint in roadstead_api_server::endpoints() {
        let operation = &document.body["paths"][endpoint.path.replace("{*", "{")];
        let operation = &operation[endpoint.method.as_str().to_ascii_lowercase()];
        assert_eq!(operation["operationId"], endpoint.id, "{}", endpoint.path);
        assert!(
            endpoint.id.starts_with(char::is_lowercase) && endpoint.id.chars().all(char::is_alphanumeric),
            "{}",
            endpoint.id
        );
    }
    assert_eq!(api.client(None).post("/api/openapi.json", ().into()).await.status, 405);
}

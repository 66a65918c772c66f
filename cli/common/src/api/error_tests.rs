use serde_json::json;

use super::*;

#[test]
fn all_forms_of_error_bodies_are_read() {
    for (body, said) in [
        (json!({"message": "404 Not found"}), Some("404 Not found")),
        (json!({"error": "name is missing"}), Some("name is missing")),
        (
            json!({"message": {"group": ["already has an upstream"], "url": ["is blocked", "is long"]}}),
            Some("group already has an upstream; url is blocked; url is long"),
        ),
        (json!({"message": "\u{1b}[2J"}), Some("?[2J")),
        (json!({"message": 7}), None),
        (json!([]), None),
    ] {
        assert_eq!(error_message(body.to_string().as_bytes()).as_deref(), said, "{body}");
    }
    assert_eq!(error_message(b"<html>"), None);
}

#[test]
fn the_404_of_a_proxy_does_not_mean_that_an_object_is_gone() {
    let (text, origin) = (String::new, &TokenSource::None);
    let own = Box::new(ErrorBody::new(ApiErrorCode::NotFound, "in any words"));
    assert!(ApiError::of_code(text(), text(), own, text(), text(), origin).is_not_found());

    let message = Some("404 Not found".to_owned());
    assert!(!ApiError::of_status(text(), text(), StatusCode::NOT_FOUND, message, origin).is_not_found());
}

#[test]
fn the_403_of_a_proxy_is_not_blamed_on_the_token() {
    let (text, origin) = (String::new, &TokenSource::None);
    let own = Box::new(ErrorBody::new(ApiErrorCode::Forbidden, "in any words"));
    assert!(matches!(ApiError::of_code(text(), text(), own, text(), text(), origin), ApiError::Forbidden { .. }));

    let of_proxy = ApiError::of_status(text(), text(), StatusCode::FORBIDDEN, None, origin);
    assert!(matches!(of_proxy, ApiError::NotRoadstead { .. }), "{of_proxy}");
}

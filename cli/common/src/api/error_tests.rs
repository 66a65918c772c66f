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
    let is_gone = |message: &str| {
        let (text, message) = (String::new, Some(message.to_owned()));
        ApiError::of_status(text(), text(), StatusCode::NOT_FOUND, message, text(), &TokenSource::None).is_not_found()
    };
    assert_eq!(["404 Not found", "no route for this host"].map(is_gone), [true, false]);
}

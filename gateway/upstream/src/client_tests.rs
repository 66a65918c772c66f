//! Tests of what is read from response headers.

use http::HeaderValue;
use http::header::{LOCATION, RETRY_AFTER};
use proptest::prelude::*;
use roadstead_proto::time::Timestamp;

use super::*;
use crate::protocol::redirect_url::redirect_target;
use crate::protocol::status::retry_after;

fn parse_wait(text: &str, now: u64) -> Option<Duration> {
    let mut headers = HeaderMap::new();
    headers.insert(RETRY_AFTER, HeaderValue::from_str(text).ok()?);
    retry_after(&headers, Timestamp(now))
}

fn target_of(from: &str, location: &str) -> Option<Url> {
    let mut headers = HeaderMap::new();
    headers.insert(LOCATION, HeaderValue::from_str(location).ok()?);
    redirect_target(&Url::parse(from).expect("a URL"), &headers).ok()
}

#[test]
fn a_date_in_retry_after_counts_from_the_date_of_the_response() {
    let headers = [("retry-after", "Wed, 21 Oct 2015 07:28:30 GMT"), ("date", "Wed, 21 Oct 2015 07:28:00 GMT")];
    let headers = headers.into_iter().map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap())).collect();
    assert_eq!(retry_after(&headers, Timestamp(0)), Some(Duration::from_secs(30)));
}

#[test]
fn retry_after_is_a_number_of_seconds_or_a_date() {
    for (text, seconds) in [
        ("120", Some(120)),
        (" 0 ", Some(0)),
        ("Thu, 01 Jan 1970 00:01:40 GMT", Some(90)),
        ("Thu, 01 Jan 1970 00:00:01 GMT", Some(0)),
        ("99999999999999999999999", Some(24 * 3600)),
        ("Fri, 31 Dec 9999 23:59:59 GMT", Some(24 * 3600)),
        ("", None),
        ("-1", None),
        ("+1", None),
        ("1.5", None),
        ("soon", None),
    ] {
        assert_eq!(parse_wait(text, 10_000), seconds.map(Duration::from_secs), "{text}");
    }
}

#[test]
fn a_redirect_never_carries_a_password_and_never_leaves_tls() {
    let from = "https://registry.example/v2/a/blobs/x";
    for (location, target) in [
        ("https://cdn.example/x?sig=1", Some("https://cdn.example/x?sig=1")),
        ("/else?y", Some("https://registry.example/else?y")),
        ("//cdn.example/x", Some("https://cdn.example/x")),
        ("https://me:hunter2@cdn.example/x", Some("https://cdn.example/x")),
        ("http://cdn.example/x", None),
        ("file:///etc/passwd", None),
        ("data:text/plain,x", None),
        ("https://", None),
    ] {
        assert_eq!(target_of(from, location).as_ref().map(Url::as_str), target, "{location}");
    }
}

proptest! {
    /// A date gives the same wait as its distance in seconds. No wait is longer than a day.
    #[test]
    fn a_date_gives_the_same_wait_as_its_distance_in_seconds(now in 0_u64..4_000_000_000, wait in 0_u64..200_000) {
        let date = std::time::UNIX_EPOCH + Duration::from_secs(now + wait);
        let by_date = parse_wait(&httpdate::fmt_http_date(date), now * 1000);
        prop_assert_eq!(by_date, parse_wait(&wait.to_string(), 0));
        prop_assert_eq!(by_date, Some(Duration::from_secs(wait.min(24 * 3600))));
    }

    #[test]
    fn any_text_is_a_bounded_wait_or_none(text in "[0-9]{0,30}|[ -~]{0,40}|(Mon|Sun), [0-9]{2} Jan [0-9]{4} [0-9:]{8} GMT", now: u64) {
        prop_assert!(parse_wait(&text, now).is_none_or(|wait| wait <= limits::RATE_WINDOW_MAX));
    }

    #[test]
    fn redirect_targets_are_http_urls_and_never_leave_tls(
        from in "https?://registry\\.example(:5000)?/v2/a/blobs/x",
        location in "((https?|ftp|HTTP|javascript):)?(//)?([a-z]{0,3}(:[a-z]{0,2})?@)?[a-z.]{0,8}(:[0-9]{1,5})?[/?#a-z.:@\\\\]{0,8}|[ -~]{0,20}",
    ) {
        let Some(target) = target_of(&from, &location) else { return Ok(()) };
        prop_assert!(matches!(target.scheme(), "http" | "https"), "{}", target);
        prop_assert!(from.starts_with("http:") || target.scheme() == "https", "{}", target);
        prop_assert!(target.has_host() && target.username().is_empty() && target.password().is_none(), "{}", target);
    }
}

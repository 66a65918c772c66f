//! Upstream faults during a blob download.

use roadstead_synthetic::registry::{self, Auth, Effect, Fault, Kind, Redirect, TokenAuth};

use super::cases;
use super::runner::{ClientResult, Pull, case};

const MISSED: u64 = 4_000_000;

/// A fault of the request for the layer.
fn on_get(effect: Effect) -> Fault {
    Fault::new(effect).on(Kind::BlobGet)
}

fn status(status: u16, code: &str) -> Fault {
    Fault::status(status, code).on(Kind::BlobGet)
}

fn redirecting() -> registry::Config {
    registry::Config { redirect: Some(Redirect::default()), ..registry::Config::default() }
}

fn with_tokens() -> registry::Config {
    registry::Config { auth: Auth::Token(TokenAuth::default()), ..registry::Config::default() }
}

fn gets(blobs: u64) -> [(Kind, u64); 1] {
    [(Kind::BlobGet, blobs)]
}

fn redirected(blobs: u64, targets: u64) -> [(Kind, u64); 2] {
    [(Kind::BlobGet, blobs), (Kind::CdnGet, targets)]
}

cases! {
    the_connection_is_reset_in_the_middle => case("the connection is reset in the middle of 60 MB, once")
        .layer(60_000_000)
        .with_faults([on_get(Effect::Reset { after: 40_000_000 }).times(1)])
        .requests(gets(2)).sending_at_most(125),
    the_connection_is_reset_ten_times => case("the connection is reset ten times, each time 500 kB further on")
        .with_faults([on_get(Effect::Truncate { after: 500_000 }).times(10)])
        .requests(gets(11)).sending_at_most(105),
    a_body_ends_early => case("the connection is closed cleanly before the end, three times")
        .with_faults([on_get(Effect::Truncate { after: 1_000_000 }).times(3)])
        .requests(gets(4)).sending_at_most(100),
    a_body_stalls => case("the body stalls in the middle")
        .with_faults([on_get(Effect::Hang { after: MISSED }).times(1)]).short_timeouts()
        .requests(gets(2)).sending_at_most(105),
    a_body_never_progresses => case("every connection is closed at once, before the first byte")
        .with_faults([on_get(Effect::Truncate { after: 0 })])
        .expect(ClientResult::Interrupted).requests(gets(11)),
    ranges_are_ignored => case("`Range` is ignored when the download is resumed")
        .with_faults([on_get(Effect::Truncate { after: MISSED }).times(1), Fault::new(Effect::IgnoreRange)])
        .requests(gets(2)).sending_at_most(150),
    ranges_are_refused => case("400 three times when the download is resumed, so it restarts from the beginning")
        .with_faults([on_get(Effect::Truncate { after: MISSED }).times(1), status(400, "UNSUPPORTED").skip(1).times(3), on_get(Effect::WrongRange { by: 10 })])
        .requests(gets(5)).sending_at_most(150),
    another_range_is_sent => case("a range other than the requested one is sent, once")
        .with_faults([on_get(Effect::Truncate { after: MISSED }).times(1), on_get(Effect::WrongRange { by: 10 }).skip(1).times(1)])
        .requests(gets(3)),
    the_blob_is_deleted_in_the_middle => case("404 when the download is resumed")
        .with_faults([on_get(Effect::Truncate { after: MISSED }).times(1), status(404, "BLOB_UNKNOWN").skip(1)])
        .expect(ClientResult::Interrupted).requests(gets(2)),
    the_token_expires_in_the_middle => case("the token expires in the middle, and the connection is closed")
        .with_registry(with_tokens())
        .with_faults([on_get(Effect::ExpireTokens { after: 1 }).times(1).skip(1), on_get(Effect::Truncate { after: MISSED }).times(1).skip(1)])
        .requests([(Kind::BlobGet, 4), (Kind::Token, 2)]),
    a_byte_is_wrong_early => case("one byte at the beginning is wrong")
        .with_faults([on_get(Effect::Corrupt { at: 10 })]).expect(ClientResult::Interrupted),
    a_byte_is_wrong_at_the_end => case("the last byte is wrong")
        .with_faults([on_get(Effect::Corrupt { at: 8_999_999 })]).expect(ClientResult::Interrupted),
    a_body_is_endless => case("the body continues past its end and never stops")
        .with_faults([on_get(Effect::Endless)]).pull(Pull::LayerOfManifest).expect(ClientResult::Interrupted),
    a_body_is_shorter_than_in_the_manifest => case("`Content-Length` is smaller than the size in the manifest")
        .with_faults([on_get(Effect::WrongLength { by: -1000 })]).pull(Pull::LayerOfManifest)
        .expect(ClientResult::Interrupted).requests(gets(1)),
    a_page_instead_of_the_blob => case("200 and an HTML page instead of the blob")
        .with_faults([on_get(Effect::Garbage)]).pull(Pull::LayerOfManifest).expect(ClientResult::InterruptedOrBadGateway),
    the_last_chunk_is_missing => case("no `Content-Length`, and the connection is closed after the last byte, before the end of the chunks")
        .with_faults([on_get(Effect::Chunked), on_get(Effect::Truncate { after: 9_000_000 }).times(1)]).requests(gets(2)),
    the_size_is_unknown => case("no `Content-Length`").with_faults([on_get(Effect::Chunked)]),
    the_connection_is_dropped_before_the_answer => case("the connection is dropped before the response, once")
        .with_faults([on_get(Effect::Disconnect).times(1)]).requests(gets(2)),
    every_connection_is_dropped => case("every connection is dropped before the response")
        .with_faults([on_get(Effect::Disconnect)]).expect(ClientResult::Error(502, "UNAVAILABLE")).requests(gets(4)),
    no_answer => case("no response")
        .with_faults([on_get(Effect::Hold)]).short_timeouts()
        .requests([(Kind::BlobGet, 1), (Kind::Ping, 1)]).expect(ClientResult::Error(504, "UNAVAILABLE")),
    no_answer_after_the_manifest => case("no response")
        .with_faults([on_get(Effect::Hold)]).short_timeouts().pull(Pull::LayerOfManifest)
        .requests([(Kind::BlobGet, 1), (Kind::Ping, 1)]).expect(ClientResult::Interrupted),
    a_server_error => case("500").with_faults([status(500, "UNKNOWN")]).expect(ClientResult::Error(502, "UNAVAILABLE"))
        .requests(gets(3)),
    an_outage_in_the_middle => case("503 twice when the download is resumed")
        .with_faults([on_get(Effect::Truncate { after: MISSED }).times(1), status(503, "UNAVAILABLE").skip(1).times(2)])
        .requests(gets(4)).sending_at_most(100),
    too_many_requests => case("429").with_faults([status(429, "TOOMANYREQUESTS")]).expect(ClientResult::Error(429, "TOOMANYREQUESTS"))
        .requests(gets(8)),
    too_many_requests_in_the_middle => case("429 with `Retry-After: 1` when the download is resumed, once")
        .with_faults([
            on_get(Effect::Truncate { after: MISSED }).times(1),
            status(429, "TOOMANYREQUESTS").skip(1).times(1),
            Fault::header("retry-after", "1").on(Kind::BlobGet).skip(1).times(1),
        ])
        .requests(gets(3)),
    a_blob_is_missing => case("404").with_faults([status(404, "BLOB_UNKNOWN")]).expect(ClientResult::Error(404, "BLOB_UNKNOWN")),
    a_blob_is_denied => case("403 with the code `DENIED`").with_faults([status(403, "DENIED")])
        .requests([(Kind::BlobGet, 1), (Kind::Ping, 1)]).expect(ClientResult::Error(404, "BLOB_UNKNOWN")),
    a_403_without_the_code_denied => case("403 with a plain-text body")
        .with_faults([Fault::bare_status(403, "Your Authorization Token has expired").on(Kind::BlobGet)])
        .expect(ClientResult::Error(502, "UNAVAILABLE")),
    a_redirect_has_expired => case("the redirect's target returns 403 because the signature has expired, once")
        .with_registry(redirecting()).with_faults([Fault::bare_status(403, "expired").on(Kind::CdnGet).times(1)]).requests(redirected(2, 2)),
    a_redirect_expires_in_the_middle => case("the signature expires in the middle, and the connection is closed")
        .with_registry(redirecting())
        .with_faults([
            Fault::new(Effect::ExpireRedirects { after: 1 }).on(Kind::CdnGet).times(1),
            Fault::new(Effect::Truncate { after: MISSED }).on(Kind::CdnGet).times(1),
        ])
        .requests(redirected(2, 2)).sending_at_most(100),
    a_redirect_leads_nowhere => case("the redirect's target always returns 404")
        .with_registry(redirecting()).with_faults([Fault::bare_status(404, "gone").on(Kind::CdnGet)])
        .expect(ClientResult::Error(502, "UNAVAILABLE")).requests(redirected(2, 2)),
    a_redirect_loop => case("the redirect leads back to itself")
        .with_faults([Fault::redirect_to("{registry}{target}").on(Kind::BlobGet)])
        .expect(ClientResult::Error(502, "UNAVAILABLE")).requests(gets(6)),
    a_redirect_to_an_unsupported_scheme => case("the redirect leads to a URL that is not HTTP or HTTPS")
        .with_faults([Fault::redirect_to("ftp://127.0.0.1/x").on(Kind::BlobGet)]).expect(ClientResult::Error(502, "UNAVAILABLE")),
    a_slow_upstream => case("15 MB/s, and the response is delayed by 300 ms")
        .with_faults([on_get(Effect::Latency { millis: 300 }), Fault::bandwidth(15_000_000).on(Kind::BlobGet)]),
}

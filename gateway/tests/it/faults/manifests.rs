//! Upstream faults during a manifest request.

use roadstead_synthetic::registry::{Effect, Fault, Kind};

use super::cases;
use super::runner::{Case, ClientResult, Pull, case};

/// A pull by tag.
fn tag(fault: &'static str, by: impl IntoIterator<Item = Fault>) -> Case {
    case(fault).with_faults(by).pull(Pull::Tag).layer(1000).requests([(Kind::ManifestGet, 1)])
}

fn on_get(effect: Effect) -> Fault {
    Fault::new(effect).on(Kind::ManifestGet)
}

fn status(status: u16, code: &str) -> Fault {
    Fault::status(status, code).on_manifests()
}

const SCHEMA_1: &str = r#"{"schemaVersion":1,"name":"a/b","tag":"x","fsLayers":[],"signatures":[{"protected":"e30"}]}"#;

const BAD_GATEWAY: ClientResult = ClientResult::Error(502, "UNAVAILABLE");

cases! {
    a_manifest_is_wrong => tag("one byte is wrong, and `Docker-Content-Digest` matches the correct manifest",
        [on_get(Effect::Corrupt { at: 10 })]).expect(BAD_GATEWAY),
    a_manifest_by_digest_is_wrong => tag("one byte is wrong, and there is no `Docker-Content-Digest`",
        [on_get(Effect::Corrupt { at: 10 }), on_get(Effect::OmitDigest)]).pull(Pull::Digest).expect(BAD_GATEWAY),
    a_manifest_is_cut_short => tag("the body is shorter than its `Content-Length`", [on_get(Effect::Truncate { after: 10 })])
        .expect(BAD_GATEWAY).requests([(Kind::ManifestGet, 2)]),
    a_manifest_has_a_wrong_length => tag("`Content-Length` is too large, but the body matches its digest",
        [on_get(Effect::WrongLength { by: 1 })]).expect(ClientResult::Complete).stored(),
    a_manifest_is_endless => tag("the body continues past its end and never stops", [on_get(Effect::Endless)])
        .expect(BAD_GATEWAY),
    a_page_instead_of_a_manifest => tag("200 and an HTML page instead of the manifest", [on_get(Effect::Garbage)])
        .expect(BAD_GATEWAY),
    the_digest_header_is_missing => tag("no `Docker-Content-Digest`", [Fault::new(Effect::OmitDigest)]),
    the_digest_header_is_wrong => tag("`Docker-Content-Digest` is the digest of other content",
        [Fault::new(Effect::WrongDigest)]).expect(BAD_GATEWAY),
    the_etag_is_missing => tag("no `ETag`", [Fault::new(Effect::OmitEtag)]),
    head_is_refused => tag("HEAD returns 405", [Fault::refuse_head()]),
    a_manifest_is_missing => tag("404", [status(404, "MANIFEST_UNKNOWN")])
        .expect(ClientResult::Error(404, "MANIFEST_UNKNOWN")),
    a_manifest_is_denied => tag("403 with the code `DENIED`", [status(403, "DENIED")])
        .requests([(Kind::ManifestGet, 1), (Kind::Ping, 1)])
        .expect(ClientResult::Error(404, "MANIFEST_UNKNOWN")),
    a_manifest_is_forbidden_by_policy => tag("412 with the code `PROJECTPOLICYVIOLATION`", [status(412, "PROJECTPOLICYVIOLATION")])
        .expect(ClientResult::Error(403, "PROJECTPOLICYVIOLATION")),
    a_manifest_is_unavailable_for_legal_reasons => tag("451 with a plain-text body", [Fault::bare_status(451, "by order").on_manifests()])
        .expect(ClientResult::Error(403, "DENIED")),
    a_manifest_is_of_schema_1 => tag("a signed schema 1 manifest", [Fault::bare_status(200, SCHEMA_1).on_manifests()])
        .expect(ClientResult::Error(415, "UNSUPPORTED")),
    a_manifest_is_unavailable => tag("503 with a plain-text body", [Fault::bare_status(503, "later").on_manifests()])
        .expect(BAD_GATEWAY).requests([(Kind::ManifestGet, 3)]),
    manifests_are_limited => tag("429", [status(429, "TOOMANYREQUESTS")])
        .expect(ClientResult::Error(429, "TOOMANYREQUESTS")).requests([(Kind::ManifestGet, 8)]),
    a_manifest_request_times_out => tag("no response", [Fault::new(Effect::Hold)]).short_timeouts()
        .expect(ClientResult::Error(504, "UNAVAILABLE")),
    a_manifest_body_stalls => tag("the body stalls", [on_get(Effect::Hang { after: 10 })]).short_timeouts()
        .expect(ClientResult::Error(504, "UNAVAILABLE")),
}

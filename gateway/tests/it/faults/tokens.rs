//! Faults of the token endpoint.

use roadstead_synthetic::registry::{
    self, Auth, Credentials, Effect, Fault, Kind, TokenAuth, TokenField, TokenRefusal,
};

use super::cases;
use super::runner::{Case, ClientResult, Pull, case};

fn registry(auth: TokenAuth) -> registry::Config {
    registry::Config { auth: Auth::Token(auth), ..registry::Config::default() }
}

/// A pull by tag from a registry that requires a token.
fn tag(fault: &'static str, by: impl IntoIterator<Item = Fault>) -> Case {
    let case = case(fault).with_registry(registry(TokenAuth::default())).with_faults(by).pull(Pull::Tag).layer(1000);
    case.requests([(Kind::ManifestGet, 1), (Kind::Token, 1)]).expect(BAD_GATEWAY)
}

fn at_endpoint(effect: Effect) -> Fault {
    Fault::new(effect).on(Kind::Token)
}

const BAD_GATEWAY: ClientResult = ClientResult::Error(502, "UNAVAILABLE");

fn credentials() -> Option<Credentials> {
    Some(Credentials::new("user", "right"))
}

cases! {
    the_endpoint_fails => tag("the token endpoint returns 500", [Fault::status(500, "UNKNOWN").on(Kind::Token)])
        .requests([(Kind::ManifestGet, 3), (Kind::Token, 3)]),
    the_endpoint_limits => tag("the token endpoint returns 429", [Fault::status(429, "TOOMANYREQUESTS").on(Kind::Token)])
        .expect(ClientResult::Error(429, "TOOMANYREQUESTS")).requests([(Kind::ManifestGet, 8), (Kind::Token, 3)]),
    the_endpoint_is_silent => tag("the token endpoint does not respond", [at_endpoint(Effect::Hold)]).short_timeouts()
        .expect(ClientResult::Error(504, "UNAVAILABLE")),
    the_endpoint_answers_with_a_page => tag("200 and an HTML page instead of a token", [at_endpoint(Effect::Garbage)]),
    the_endpoint_is_endless => tag("the token endpoint's response never ends", [at_endpoint(Effect::Endless)]),
    the_endpoint_refuses_anonymous_clients => tag("the token endpoint refuses an anonymous pull of this repository (401)", [])
        .with_registry(registry(TokenAuth { private: ["a/b".to_owned()].into(), refusal: TokenRefusal::Unauthorized, ..TokenAuth::default() }))
        .expect(ClientResult::Error(404, "MANIFEST_UNKNOWN")),
    the_registry_refuses_a_valid_token => tag("the token is issued without the scope, and the registry returns 401", [])
        .with_registry(registry(TokenAuth { private: ["a/b".to_owned()].into(), ..TokenAuth::default() }))
        .expect(ClientResult::Error(404, "MANIFEST_UNKNOWN")).requests([(Kind::ManifestGet, 2), (Kind::Token, 1)]),
    the_credentials_are_refused => tag("the token endpoint refuses the stored credentials (401)", [])
        .with_registry(registry(TokenAuth { credentials: credentials(), anonymous: false, ..TokenAuth::default() }))
        .signed_in("user", "wrong").requests([(Kind::ManifestGet, 1), (Kind::Token, 2)]),
    the_challenge_is_only_at_the_root => tag("anonymous clients get 404, and only `/v2/` returns a challenge", [
            Fault::status(404, "NAME_UNKNOWN").on(Kind::ManifestGet).times(1),
        ])
        .with_registry(registry(TokenAuth { credentials: credentials(), anonymous: false, ..TokenAuth::default() }))
        .signed_in("user", "right")
        .expect(ClientResult::Complete).stored().requests([(Kind::ManifestGet, 2), (Kind::Ping, 1), (Kind::Token, 1)]),
    the_endpoint_has_moved => tag("the token endpoint redirects", [
            Fault::redirect_to("{registry}{target}").on(Kind::Token).times(1),
        ])
        .expect(ClientResult::Complete).stored().requests([(Kind::ManifestGet, 2), (Kind::Token, 2)]),
    the_challenge_names_another_scope => tag("the challenge has a placeholder as its scope", [])
        .with_registry(registry(TokenAuth { challenge_scope: Some("repository:user/image:pull".into()), ..TokenAuth::default() }))
        .expect(ClientResult::Complete).stored().requests([(Kind::ManifestGet, 2), (Kind::Token, 1)]),
    the_token_has_a_wrong_length => tag("`Content-Length` is too large, but the token response is complete", [at_endpoint(Effect::WrongLength { by: 1 })])
        .expect(ClientResult::Complete).stored().requests([(Kind::ManifestGet, 2), (Kind::Token, 1)]),
    only_access_token_is_present => tag("the response has `access_token` only, and no lifetime", [])
        .with_registry(registry(TokenAuth { field: TokenField::AccessToken, expires_in: None, ..TokenAuth::default() }))
        .expect(ClientResult::Complete).stored().requests([(Kind::ManifestGet, 2), (Kind::Token, 1)]),
}

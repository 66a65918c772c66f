use async_trait::async_trait;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::HeaderValue;
use proptest::prelude::*;
use roadstead_base::http_exchange::{ExchangeError, ForbiddenAddress, HttpExchange, HttpRequest, HttpResponse};
use roadstead_base::oci::pull_path::RepositoryAddress;
use roadstead_base::secrets::encryption::{Keyring, Purpose};
use roadstead_base::secrets::signing_key;
use roadstead_metadata::snapshot::TokenIndex;
use roadstead_proto::clock::ManualClock;
use roadstead_proto::configuration::Configuration;
use roadstead_proto::configuration::registry::{GroupId, SigningKeyId};
use roadstead_proto::configuration::token::Role;
use roadstead_proto::configuration::token::SigningKey;
use roadstead_proto::configuration::upstream::UpstreamUrl;

use super::jwt::JwtGrant;
use super::scope::Scopes;
use super::*;

/// A network without CI systems.
struct NoNetwork;

#[async_trait]
impl HttpExchange for NoNetwork {
    async fn check_address(&self, _: &UpstreamUrl) -> Result<(), ForbiddenAddress> {
        Ok(())
    }

    async fn send(&self, request: HttpRequest) -> Result<HttpResponse, ExchangeError> {
        panic!("unexpected request: {request:?}");
    }
}

const NOW: Timestamp = Timestamp(1_000_000);

fn token() -> Token {
    Token {
        rotation: None,
        check: None,
        all_groups: false,
        id: TokenId(1),
        name: "ci".into(),
        hash: TokenHash::of("rst_good"),
        group: GroupId(1),
        role: Role::Reader,
        created_at: Timestamp(0),
        expires_at: Some(NOW.after(limits::JWT_LIFETIME * 2)),
    }
}

/// A snapshot with these tokens and signing keys.
fn snapshot(keys: &[u64], tokens: Vec<Token>) -> Snapshot {
    let keyring = Keyring::generate().unwrap();
    let key = |id: &u64| {
        let key_pair = signing_key::generate().unwrap();
        SigningKey {
            id: SigningKeyId(*id),
            sealed: keyring.seal(Purpose::SigningKey, &key_pair.private).unwrap(),
            public: key_pair.public,
            created_at: Timestamp(0),
            retired_at: None,
        }
    };
    let signing_keys = keys.iter().map(key).collect();
    Snapshot::build(Configuration { tokens, signing_keys, ..Configuration::default() }, &keyring)
}

/// Runs a future to its end. These tests use no network.
fn block_on<T>(future: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(future)
}

fn authenticator() -> Authenticator {
    let clock: Arc<dyn Clock> = Arc::new(ManualClock::at(NOW));
    let providers = IdentityProviders::new(Arc::new(NoNetwork), Arc::clone(&clock));
    Authenticator::new(providers, Arc::new(OutdatedSecrets::new(clock)))
}

fn authenticate(snapshot: &Snapshot, value: &str, now: Timestamp) -> Result<Principal, AuthError> {
    let mut headers = HeaderMap::new();
    headers.insert(AUTHORIZATION, HeaderValue::from_str(value).unwrap());
    block_on(authenticator().authenticate(&headers, snapshot, [127, 0, 0, 1].into(), &ManualClock::at(now)))
}

fn bearer_jwt(snapshot: &Snapshot, subject: Subject, now: Timestamp) -> String {
    let scopes = Scopes::requested(["repository:virtual_registries/container/7/a/b:pull"].into_iter(), None);
    let grant = JwtGrant { subject, admission: None, name: "ci".into(), scopes: Some(scopes), task: None };
    format!("Bearer {}", jwt::issue(&snapshot.signing, &grant, limits::JWT_LIFETIME, now).unwrap().expose())
}

#[test]
fn a_jwt_expires_with_the_secret_that_it_was_issued_for() {
    use roadstead_proto::configuration::token::{PreviousSecret, TokenRotation};

    let end_of_overlap = NOW.after(limits::JWT_LIFETIME / 2);
    let previous = vec![PreviousSecret { hash: token().hash, generation: 0, expires_at: end_of_overlap }];
    let rotation = Some(TokenRotation { generation: 1, at: NOW, previous });
    let snapshot = snapshot(&[1], vec![Token { hash: TokenHash::of("rst_new"), rotation, ..token() }]);
    let jwt_of_first_secret = bearer_jwt(&snapshot, Subject::Token(1), NOW);

    for credentials in ["Bearer rst_good", &jwt_of_first_secret] {
        assert!(authenticate(&snapshot, credentials, NOW).is_ok());
        assert_eq!(authenticate(&snapshot, credentials, end_of_overlap).err(), Some(AuthError::Unknown));
    }
    assert!(authenticate(&snapshot, "Bearer rst_new", end_of_overlap).is_ok());
}

#[test]
fn basic_and_bearer() {
    let snapshot = snapshot(&[], vec![token()]);
    let basic = |pair: &str| format!("Basic {}", STANDARD.encode(pair));
    assert!(matches!(authenticate(&snapshot, "Bearer rst_good", NOW), Ok(Principal::Authenticated(_))));
    assert!(matches!(authenticate(&snapshot, &basic("user:rst_good"), NOW), Ok(Principal::Authenticated(_))));
    let end = token().expires_at.unwrap();
    assert_eq!(authenticate(&snapshot, &basic("user:rst_good"), end).err(), Some(AuthError::Unknown));
    assert_eq!(authenticate(&snapshot, "Bearer rst_bad", NOW).err(), Some(AuthError::Unknown));
    for value in ["", "Bearer", "Digest x", "Basic !!!", &basic("nocolon")] {
        assert_eq!(authenticate(&snapshot, value, NOW).err(), Some(AuthError::Malformed), "{value}");
    }
    let anonymous = block_on(authenticator().authenticate(
        &HeaderMap::new(),
        &snapshot,
        [127, 0, 0, 1].into(),
        &ManualClock::at(NOW),
    ));
    assert!(matches!(anonymous, Ok(Principal::Anonymous)));
}

#[test]
fn a_jwt_of_a_clock_that_was_far_ahead_is_refused() {
    let snapshot = snapshot(&[1], vec![token()]);
    let jwt = bearer_jwt(&snapshot, Subject::Token(1), NOW.after(2 * limits::LOGIN_TOKEN_LIFETIME));
    assert_eq!(authenticate(&snapshot, &jwt, NOW).err(), Some(AuthError::Unknown));
}

#[test]
fn a_jwt_is_valid_for_its_scopes_until_it_expires() {
    let snapshot = snapshot(&[1, 2], vec![token()]);
    let jwt = bearer_jwt(&snapshot, Subject::Token(1), NOW);

    let Ok(Principal::Authenticated(principal)) = authenticate(&snapshot, &jwt, NOW) else {
        panic!("the JWT is refused")
    };
    assert_eq!((principal.group, principal.role, principal.name().name), (GroupId(1), Role::Reader, "ci"));

    for (name, covered) in [
        ("virtual_registries/container/7/a/b", true),
        ("virtual_registries/container/7/a", false),
        ("virtual_registries/container/8/a/b", false),
        ("a/b", false),
    ] {
        let RepositoryAddress { registry, repository } = RepositoryAddress::parse(name).unwrap();
        assert_eq!(principal.covers(registry, &repository), covered, "{name}");
    }

    assert!(
        authenticate(&snapshot, &jwt, NOW.after(limits::JWT_LIFETIME).before(std::time::Duration::from_secs(1)))
            .is_ok()
    );
    assert_eq!(authenticate(&snapshot, &jwt, NOW.after(limits::JWT_LIFETIME)).err(), Some(AuthError::Unknown));
}

#[test]
fn a_jwt_is_refused_once_its_token_or_rule_is_removed() {
    let mut snapshot = snapshot(&[1], vec![token()]);
    let jwt = bearer_jwt(&snapshot, Subject::Token(1), NOW);
    let of_a_rule = bearer_jwt(&snapshot, Subject::SignInRule(1), NOW);
    let of_a_project = bearer_jwt(&snapshot, Subject::Project("platform/ci".into()), NOW);
    assert!(authenticate(&snapshot, &jwt, NOW).is_ok());
    for jwt in [&of_a_rule, &of_a_project] {
        assert_eq!(authenticate(&snapshot, jwt, NOW).err(), Some(AuthError::Unknown), "the rule does not exist");
    }
    snapshot.tokens = TokenIndex::from_iter([]);
    assert_eq!(authenticate(&snapshot, &jwt, NOW).err(), Some(AuthError::Unknown), "the token was revoked");
}

#[test]
fn a_retired_key_verifies_until_its_last_jwt_has_expired() {
    let keyring = Keyring::generate().unwrap();
    let key_pair = signing_key::generate().unwrap();
    let key = |retired_at| SigningKey {
        id: SigningKeyId(1),
        sealed: keyring.seal(Purpose::SigningKey, &key_pair.private).unwrap(),
        public: key_pair.public,
        created_at: Timestamp(0),
        retired_at,
    };
    let with_key = |retired_at| {
        let tokens = vec![Token { expires_at: None, ..token() }];
        Snapshot::build(Configuration { tokens, signing_keys: vec![key(retired_at)], ..Default::default() }, &keyring)
    };

    let retired = with_key(Some(NOW));
    assert!(retired.signing.current().is_none());

    // A stolen key can still sign after it is retired.
    for (at, accepted) in [(NOW, true), (NOW.after(limits::LOGIN_TOKEN_LIFETIME + limits::CLOCK_LEEWAY), false)] {
        let jwt = bearer_jwt(&with_key(None), Subject::Token(1), at);
        assert_eq!(authenticate(&retired, &jwt, at).is_ok(), accepted, "{at}");
    }
}

#[test]
fn a_jwt_of_another_installation_is_refused() {
    let local = snapshot(&[1], vec![token()]);
    let foreign = snapshot(&[1], vec![token()]);
    let jwt = bearer_jwt(&foreign, Subject::Token(1), NOW);
    assert!(authenticate(&foreign, &jwt, NOW).is_ok());
    assert_eq!(
        authenticate(&local, &jwt, NOW).err(),
        Some(AuthError::Unknown),
        "signed by another key with the same id"
    );
    let local_jwt = bearer_jwt(&local, Subject::Token(1), NOW);
    let (signed_part, signature) = local_jwt.rsplit_once('.').unwrap();
    let reversed: String = signature.chars().rev().collect();
    assert_eq!(authenticate(&local, &format!("{signed_part}.{reversed}"), NOW).err(), Some(AuthError::Unknown));
}

#[test]
fn a_roadstead_jwt_is_not_accepted_as_a_password() {
    let snapshot = snapshot(&[1], vec![token()]);
    let jwt = bearer_jwt(&snapshot, Subject::Token(1), NOW);
    let password = Secret::new(jwt.strip_prefix("Bearer ").unwrap());
    let result = block_on(authenticator().sign_in(&password, &snapshot, [127, 0, 0, 1].into(), NOW));
    assert!(result.is_err(), "a JWT could be renewed without end");
}

proptest! {
    /// Only the token itself is accepted.
    #[test]
    fn other_credentials_are_refused(
        value in "(Bearer|Basic|Digest|bearer)? {0,2}[ -~]{0,30}",
        pair in "[ -~]{0,20}",
        similar in "rst_goo|RST_GOOD|rst_good[!-~]|[!-~]rst_good|rst good",
    ) {
        let snapshot = snapshot(&[], vec![token()]);
        let basic = format!("Basic {}", STANDARD.encode(&pair));
        let is_accepted = |value: &str| authenticate(&snapshot, value, NOW).is_ok();
        prop_assert_eq!(is_accepted(&value), value.trim_end().ends_with(" rst_good") && value.starts_with(['B', 'b']));
        prop_assert_eq!(is_accepted(&basic), pair.split_once(':').is_some_and(|(_, token)| token == "rst_good"));
        let similar_token = format!("Bearer {similar}");
        prop_assert!(!is_accepted(&similar_token));
    }
}

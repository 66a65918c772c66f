//! Tokens, signing keys, identity providers and sign-in rules.

use std::time::Duration;

use roadstead_proto::configuration::ConfigurationQuota;
use roadstead_proto::configuration::gitlab_project_rules::{ProjectRule, ProjectRules};
use roadstead_proto::configuration::identity_provider::{
    Claim, Claims, Jwks, ProviderKind, ProviderSettings, SignInRuleSettings,
};
use roadstead_proto::configuration::registry::{GroupId, IdentityProviderId, SignInRuleId, SigningKeyId, TokenId};
use roadstead_proto::configuration::token::{Role, Token, TokenHash, TokenUse};
use roadstead_proto::error::ErrorCode;
use roadstead_proto::limits;
use roadstead_proto::metadata::command::{Command, CreateToken, PutToken};
use roadstead_proto::metadata::outcome::{Changed, Outcome};
use roadstead_proto::metadata::query::TokenView;
use roadstead_proto::metadata::refusal::Refusal;
use roadstead_proto::time::Timestamp;
use roadstead_state::read;
use roadstead_state::table::{FORMER_SECRETS, REVOKED_SECRETS};

use crate::state_fixture::{MANY, StateFixture, sealed};

const ONE: GroupId = GroupId(1);
const TWO: GroupId = GroupId(2);

/// Groups 1 and 2.
fn groups() -> StateFixture {
    let mut state = StateFixture::new();
    state.registry("1", "hub");
    state.registry("2", "hub");
    state
}

fn create_token(group: GroupId, name: &str, text: &str) -> Command {
    Command::CreateToken(CreateToken {
        check: None,
        all_groups: false,
        name: name.parse().unwrap(),
        hash: TokenHash::of(text),
        group,
        role: Role::Reader,
        expires_at: Some(Timestamp(9_000)),
    })
}

impl StateFixture {
    fn token(&mut self, group: GroupId, name: &str, text: &str) -> TokenId {
        match self.propose(create_token(group, name, text)) {
            Ok(Outcome::TokenCreated(id)) => id,
            other => panic!("expected a token, got {other:?}"),
        }
    }

    fn tokens(&self, group: Option<GroupId>) -> Vec<TokenView> {
        read::tokens(&self.rows, group).unwrap()
    }

    fn last_used_at(&self, token: TokenId) -> Option<Timestamp> {
        self.tokens(None).into_iter().find(|view| view.token.id == token).and_then(|view| view.last_used_at)
    }
}

#[test]
fn a_revoked_secret_is_remembered_for_a_week() {
    let mut state = groups();
    let former = |state: &StateFixture| {
        let secrets = state.configuration().former_secrets.into_iter();
        secrets.map(|secret| (secret.hash, secret.expires_at)).collect::<Vec<_>>()
    };
    let first = state.token(ONE, "first", "rst_a");
    let second = state.token(ONE, "second", "rst_b");

    state.propose(Command::RevokeToken(first)).unwrap();
    assert_eq!(former(&state), [(TokenHash::of("rst_a"), Some(state.now))]);

    // The second token has been expired for more than a week by then.
    state.now = state.now.after(Duration::from_hours(8 * 24));
    state.propose(Command::RevokeToken(second)).unwrap();
    assert_eq!(former(&state), []);
}

#[test]
fn tokens_for_single_jobs_do_not_displace_the_former_secret_of_a_fleet() {
    let mut state = groups();
    let fleet = state.token(ONE, "fleet", "rst_fleet");
    state.now = state.now.after(Duration::from_secs(1));
    state.propose(Command::RevokeToken(fleet)).unwrap();

    for job in 0..1001 {
        let token = state.token(ONE, "job", &format!("rst_{job}"));
        state.propose(Command::RevokeToken(token)).unwrap();
    }

    let former = state.configuration().former_secrets;
    assert_eq!(former.len(), 1000);
    assert!(former.iter().any(|secret| secret.name == "fleet"));
}

#[test]
fn a_created_token_has_the_requested_settings() {
    let mut state = groups();
    let applied = state.apply(create_token(TWO, "ci", "rst_a"));
    assert_eq!(applied.outcome, Ok(Outcome::TokenCreated(TokenId(1))));
    assert_eq!(applied.changes[0].kind, Changed::Configuration, "gateways are notified");
    let expected = Token {
        rotation: None,
        check: None,
        all_groups: false,
        id: TokenId(1),
        name: "ci".to_owned(),
        hash: TokenHash::of("rst_a"),
        group: TWO,
        role: Role::Reader,
        created_at: state.now,
        expires_at: Some(Timestamp(9_000)),
    };
    assert_eq!(state.tokens(None), [TokenView { token: expected, last_used_at: None }]);
    state.assert_refused(create_token(GroupId(3), "ci", "rst_b"), Refusal::NoGroup(GroupId(3)));
}

#[test]
fn the_name_of_a_token_is_unique_within_its_group_and_its_hash_everywhere() {
    let mut state = groups();
    let first = state.token(ONE, "ci", "rst_a");
    state.assert_refused(create_token(ONE, "ci", "rst_b"), Refusal::NameTaken);
    state.assert_refused(create_token(TWO, "ci", "rst_a"), Refusal::TokenTaken);
    let second = state.token(TWO, "ci", "rst_b");
    let ids = |state: &StateFixture, group| state.tokens(group).iter().map(|view| view.token.id).collect::<Vec<_>>();
    assert_eq!(ids(&state, Some(ONE)), [first]);
    assert_eq!(ids(&state, Some(TWO)), [second]);
    assert_eq!(ids(&state, None), [first, second]);
    assert_eq!(ids(&state, Some(GroupId(9))), []);
}

#[test]
fn a_revoked_token_is_removed_and_its_id_is_not_reused() {
    let mut state = groups();
    let first = state.token(ONE, "ci", "rst_a");
    let second = state.token(ONE, "other", "rst_b");
    state.propose(Command::RecordTokenUses(vec![TokenUse { token: second, used_at: Timestamp(5) }])).unwrap();
    let applied = state.apply(Command::RevokeToken(second));
    assert_eq!((applied.outcome, applied.changes.len()), (Ok(Outcome::Done), 1));
    assert_eq!(state.configuration().tokens.iter().map(|token| token.id).collect::<Vec<_>>(), [first]);
    state.assert_refused(Command::RevokeToken(second), Refusal::NoToken(second));
    assert_eq!(Refusal::NoToken(second).code(), ErrorCode::NotFound);
    let third = state.token(ONE, "other", "rst_b");
    assert_eq!(
        (third, state.last_used_at(third)),
        (TokenId(3), None),
        "the new token has its own id and no recorded use"
    );
}

#[test]
fn the_latest_use_is_kept_and_not_announced() {
    let mut state = groups();
    let one = state.token(ONE, "a", "rst_a");
    let two = state.token(ONE, "b", "rst_b");
    let used = |token, at| TokenUse { token, used_at: Timestamp(at) };
    let deleted = used(TokenId(99), 7);
    let applied = state.apply(Command::RecordTokenUses(vec![used(one, 50), deleted, used(two, 10), used(one, 40)]));
    assert_eq!((applied.outcome, applied.changes), (Ok(Outcome::Done), vec![]));
    assert_eq!((state.last_used_at(one), state.last_used_at(two)), (Some(Timestamp(50)), Some(Timestamp(10))));
    state.propose(Command::RecordTokenUses(vec![used(one, 30), used(two, 20)])).unwrap();
    assert_eq!((state.last_used_at(one), state.last_used_at(two)), (Some(Timestamp(50)), Some(Timestamp(20))));
}

#[test]
fn a_use_that_a_wrong_clock_has_dated_in_the_future_hides_no_later_one() {
    let mut state = groups();
    let token = state.token(ONE, "a", "rst_a");
    for used_at in [Timestamp(1_000_000_000), state.now] {
        state.propose(Command::RecordTokenUses(vec![TokenUse { token, used_at }])).unwrap();
    }
    assert_eq!(state.last_used_at(token), Some(state.now));
}

#[test]
fn the_token_of_the_first_start_does_not_replace_one_of_another_group() {
    let mut state = groups();
    let other = state.token(TWO, "admin", "rst_a");
    let put = |text| {
        Command::PutToken(PutToken {
            name: "admin".to_owned(),
            hash: TokenHash::of(text),
            group: ONE,
            role: Role::Admin,
            expires_at: None,
        })
    };
    state.propose(put("rst_b")).unwrap();
    state.propose(put("rst_c")).unwrap();
    let tokens: Vec<_> = state.tokens(None).into_iter().map(|view| (view.token.id, view.token.hash)).collect();
    assert_eq!(tokens, [(other, TokenHash::of("rst_a")), (TokenId(2), TokenHash::of("rst_c"))]);
}

pub(crate) fn add_key(newest: Option<u64>) -> Command {
    Command::AddSigningKey { sealed: sealed(1), public: [7; 32], newest: newest.map(SigningKeyId) }
}

#[test]
fn only_one_of_several_gateways_adds_the_first_signing_key() {
    let mut state = StateFixture::new();
    assert_eq!(state.propose(add_key(None)), Ok(Outcome::SigningKeyAdded(SigningKeyId(1))));
    state.assert_refused(add_key(None), Refusal::Changed);
    let [key] = &state.configuration().signing_keys[..] else { panic!("expected one signing key") };
    assert_eq!((key.public, &key.sealed, key.created_at, key.retired_at), ([7; 32], &sealed(1), state.now, None));
    assert_eq!(state.propose(add_key(Some(1))), Ok(Outcome::SigningKeyAdded(SigningKeyId(2))));
    state.assert_refused(add_key(Some(1)), Refusal::Changed);
}

#[test]
fn a_retired_key_is_kept_for_a_day() {
    let mut state = StateFixture::new();
    state.propose(add_key(None)).unwrap();
    state.propose(add_key(Some(1))).unwrap();

    let retired = state.now;
    assert_eq!(state.apply(Command::RetireSigningKey(SigningKeyId(1))).changes.len(), 1);
    state.now = state.now.after(limits::SIGNING_KEY_KEPT);
    assert_eq!(
        state.apply(Command::RetireSigningKey(SigningKeyId(1))).changes,
        [],
        "a repeated command changes nothing"
    );

    state.propose(Command::ResealSigningKey { id: SigningKeyId(1), sealed: sealed(2) }).unwrap();
    state.propose(add_key(Some(2))).unwrap();
    let keys = |state: &StateFixture| -> Vec<_> {
        state.configuration().signing_keys.iter().map(|key| (key.id.0, key.retired_at, key.sealed.nonce[0])).collect()
    };
    assert_eq!(keys(&state), [(1, Some(retired), 2), (2, None, 1), (3, None, 1)]);

    state.now = state.now.after(Duration::from_millis(1));
    state.propose(add_key(Some(3))).unwrap();
    assert_eq!(keys(&state), [(2, None, 1), (3, None, 1), (4, None, 1)]);

    let missing = SigningKeyId(1);
    state.assert_refused(Command::RetireSigningKey(missing), Refusal::NoSigningKey(missing));
    state.assert_refused(Command::ResealSigningKey { id: missing, sealed: sealed(1) }, Refusal::NoSigningKey(missing));
}

fn provider(name: &str) -> ProviderSettings {
    ProviderSettings {
        name: name.parse().unwrap(),
        kind: ProviderKind::GitHub,
        issuer: "https://token.actions.example".parse().unwrap(),
        audience: "roadstead".parse().unwrap(),
        jwks: Jwks::Discovery,
    }
}

pub(crate) fn put_provider(id: Option<u64>, name: &str, at_most: usize) -> Command {
    Command::PutIdentityProvider { id: id.map(IdentityProviderId), settings: provider(name), at_most }
}

pub(crate) fn sign_in_rule(provider: u64, group: GroupId) -> SignInRuleSettings {
    let claim = Claim { name: "sub".parse().unwrap(), value: "repo:org/*".parse().unwrap() };
    let provider = IdentityProviderId(provider);
    SignInRuleSettings { provider, claims: Claims::new(vec![claim]).unwrap(), group, role: Role::Reader }
}

pub(crate) fn put_rule(id: Option<u64>, settings: SignInRuleSettings, at_most: usize) -> Command {
    Command::PutSignInRule { id: id.map(SignInRuleId), settings, at_most }
}

#[test]
fn providers_are_created_replaced_and_removed() {
    let mut state = groups();
    let put = |id| Ok(Outcome::IdentityProviderPut(IdentityProviderId(id)));

    assert_eq!(state.propose(put_provider(None, "github", 2)), put(1));
    let created = state.now;
    state.now = created.after(Duration::from_secs(1));
    assert_eq!(state.propose(put_provider(None, "gitlab", 2)), put(2));

    state.assert_refused(put_provider(None, "third", 2), Refusal::TooManyIdentityProviders(2));
    state.assert_refused(put_provider(None, "gitlab", MANY), Refusal::NameTaken);
    state.assert_refused(put_provider(Some(1), "gitlab", MANY), Refusal::NameTaken);
    let missing = IdentityProviderId(9);
    state.assert_refused(put_provider(Some(9), "ninth", MANY), Refusal::NoIdentityProvider(missing));

    assert_eq!(
        state.propose(put_provider(Some(1), "hub", 2)),
        put(1),
        "replacing a provider does not count against the limit"
    );
    assert_eq!(state.propose(put_provider(Some(1), "hub", 2)), put(1), "a provider can keep its name");
    let rows = state.configuration().identity_providers;
    assert_eq!(rows[0].settings, provider("hub"));
    assert_eq!((rows[0].created_at, rows[0].updated_at), (created, state.now));

    state.assert_refused(Command::DeleteIdentityProvider(missing), Refusal::NoIdentityProvider(missing));
    state.propose(Command::DeleteIdentityProvider(IdentityProviderId(2))).unwrap();
    assert_eq!(state.propose(put_provider(None, "gitlab", 2)), put(3), "ids are never reused");
}

#[test]
fn sign_in_rules_belong_to_a_provider() {
    let mut state = groups();
    for name in ["github", "gitlab"] {
        state.propose(put_provider(None, name, MANY)).unwrap();
    }

    let put = |id| Ok(Outcome::SignInRulePut(SignInRuleId(id)));
    assert_eq!(state.propose(put_rule(None, sign_in_rule(1, ONE), 1)), put(1));
    assert_eq!(state.propose(put_rule(None, sign_in_rule(2, ONE), 1)), put(2), "rules of other providers do not count");

    state.assert_refused(put_rule(None, sign_in_rule(1, ONE), 1), Refusal::TooManySignInRules(1));
    state.assert_refused(put_rule(Some(2), sign_in_rule(1, ONE), 1), Refusal::TooManySignInRules(1));
    state.assert_refused(put_rule(None, sign_in_rule(9, ONE), 1), Refusal::NoIdentityProvider(IdentityProviderId(9)));
    state.assert_refused(put_rule(None, sign_in_rule(1, GroupId(9)), MANY), Refusal::NoGroup(GroupId(9)));
    state.assert_refused(put_rule(Some(9), sign_in_rule(1, ONE), MANY), Refusal::NoSignInRule(SignInRuleId(9)));

    assert_eq!(state.propose(put_rule(Some(1), sign_in_rule(1, TWO), 1)), put(1));
    assert_eq!(state.configuration().sign_in_rules[0].settings, sign_in_rule(1, TWO));
    assert_eq!(state.propose(put_rule(None, sign_in_rule(2, TWO), MANY)), put(3));

    state.propose(Command::DeleteSignInRule(SignInRuleId(3))).unwrap();
    state.assert_refused(Command::DeleteSignInRule(SignInRuleId(3)), Refusal::NoSignInRule(SignInRuleId(3)));
    state.propose(Command::DeleteIdentityProvider(IdentityProviderId(1))).unwrap();
    let remaining: Vec<_> = state.configuration().sign_in_rules.iter().map(|rule| rule.id.0).collect();
    assert_eq!(remaining, [2]);
}

fn project_rules(group: GroupId) -> ProjectRules {
    let rule = ProjectRule { project: "platform/**".parse().unwrap(), group, role: Role::Reader };
    ProjectRules::new(vec![rule]).unwrap()
}

pub(crate) fn put_gitlab(url: &str, group: GroupId) -> Command {
    Command::PutGitLab { url: url.parse().unwrap(), rules: project_rules(group) }
}

#[test]
fn there_is_at_most_one_gitlab_instance() {
    let mut state = groups();
    state.assert_refused(put_gitlab("https://gitlab.example", GroupId(9)), Refusal::NoGroup(GroupId(9)));
    state.propose(put_gitlab("https://gitlab.example", ONE)).unwrap();
    state.propose(put_gitlab("https://other.example", TWO)).unwrap();
    let instance = state.configuration().gitlab.unwrap();
    // A second change within the same millisecond still gets another time, by which clients detect it.
    assert_eq!(
        (instance.url.as_str(), instance.rules, instance.updated_at.0),
        ("https://other.example", project_rules(TWO), state.now.0 + 1)
    );
    assert_eq!(state.apply(Command::DeleteGitLab).changes.len(), 1);
    assert_eq!(state.configuration().gitlab, None);
    assert_eq!(state.apply(Command::DeleteGitLab).changes, [], "there was no instance");
}

fn set_admin(text: &str) -> Command {
    Command::SetAdminToken(TokenHash::of(text))
}

#[test]
fn an_admin_token_that_was_replaced_or_revoked_is_never_stored_again() {
    let mut state = groups();
    state.propose(set_admin("first")).unwrap();
    assert_eq!(state.propose(set_admin("second")), Ok(Outcome::TokenCreated(TokenId(2))));
    assert_eq!(state.apply(set_admin("second")).changes, []);
    state.assert_refused(set_admin("first"), Refusal::FormerAdminToken);
    assert_eq!(state.configuration().admin_token().map(|token| token.hash), Some(TokenHash::of("second")));

    state.propose(Command::RevokeToken(TokenId(2))).unwrap();
    state.assert_refused(set_admin("second"), Refusal::FormerAdminToken);
    state.token(TWO, "ci", "of a reader");
    state.assert_refused(set_admin("of a reader"), Refusal::TokenTaken);
}

/// A command as gateways send it.
fn from_gateway(command: Command) -> Command {
    command.within(ConfigurationQuota { per_group: u64::MAX, total: u64::MAX })
}

#[test]
fn a_revoked_or_rotated_secret_is_refused_for_more_than_a_year() {
    let mut state = groups();
    let [revoked, rotated] = ["revoked", "rotated"].map(|name| state.token(ONE, name, name));
    let rotation =
        Command::RotateToken { id: rotated, hash: TokenHash::of("new"), expires_at: None, overlap: Duration::ZERO };
    for command in [Command::RevokeToken(revoked), rotation] {
        state.propose(from_gateway(command)).unwrap();
    }

    state.sweep_after_days(370);
    state.sweep_after_days(2);
    // A revocation deletes the former secrets that are older than a week.
    let late = state.token(ONE, "late", "late");
    state.propose(from_gateway(Command::RevokeToken(late))).unwrap();
    assert!(!FORMER_SECRETS.contains(&state.rows, TokenHash::of("revoked")).unwrap());

    for secret in ["revoked", "rotated"] {
        state.assert_refused(from_gateway(create_token(TWO, "again", secret)), Refusal::TokenTaken);
        state.assert_refused(Command::SetAdminToken(TokenHash::of(secret)), Refusal::TokenTaken);
    }

    state.sweep_after_days(30);
    state.sweep_after_days(2);
    assert!(!REVOKED_SECRETS.contains(&state.rows, TokenHash::of("revoked")).unwrap());
}

#[test]
fn a_secret_that_version_0_1_has_revoked_is_refused_too() {
    let mut state = groups();
    let token = state.token(ONE, "ci", "leaked");
    state.propose(Command::RevokeToken(token)).unwrap();

    state.assert_refused(from_gateway(create_token(ONE, "ci", "leaked")), Refusal::TokenTaken);
}

//! Tokens, signing keys, identity providers and cleanup policies are stored and returned completely.

use roadstead_proto::configuration::cleanup_policy::{Cadence, CleanupSettings};
use roadstead_proto::configuration::gitlab_project_rules::{ProjectRule, ProjectRules};
use roadstead_proto::configuration::identity_provider::{
    Claim, Claims, Jwks, ProviderKind, ProviderSettings, SignInRuleSettings,
};
use roadstead_proto::configuration::registry::{
    GroupId, IdentityProviderId, RegionId, SignInRuleId, SigningKeyId, TokenId,
};
use roadstead_proto::configuration::rule::{Effect, Rule, Rules};
use roadstead_proto::configuration::secret::SealedSecret;
use roadstead_proto::configuration::token::{Role, TokenHash, TokenUse};
use roadstead_proto::metadata::command::{Command, CreateToken, UpdateCleanupPolicy};
use roadstead_proto::metadata::outcome::Outcome;
use roadstead_proto::metadata::query::{Consistency, TokensQuery};
use roadstead_proto::metadata::refusal::Refusal;
use roadstead_proto::metadata::{Leases, MetaError, MetaStore, MetaStoreExt as _};
use roadstead_proto::time::Timestamp;

use super::helpers::*;

const GROUP: GroupId = GroupId(1);

pub(super) async fn tokens_are_created_used_and_revoked<S: MetaStore + Leases>(store: &S) {
    store.propose(two_upstreams()).await.expect("bootstrap");
    let create = Command::CreateToken(CreateToken {
        check: None,
        all_groups: false,
        name: "ci".parse().expect("a name"),
        hash: TokenHash::of("rst_ci"),
        group: GROUP,
        role: Role::Maintainer,
        expires_at: Some(Timestamp(5_000)),
    });
    assert_eq!(store.propose(create.clone()).await, Ok(Outcome::TokenCreated(TokenId(1))));
    assert_eq!(store.propose(create).await, Err(MetaError::Refused(Refusal::NameTaken)));
    let used = TokenUse { token: TokenId(1), used_at: Timestamp(70) };
    store.propose(Command::RecordTokenUses(vec![used])).await.expect("recorded");
    for group in [None, Some(GROUP)] {
        let tokens = store.query(&TokensQuery(group), Consistency::Linearizable).await.expect("the tokens");
        let [view] = &tokens[..] else { panic!("expected one token, got {tokens:?}") };
        assert_eq!(
            (view.token.name.as_str(), view.token.role, view.last_used_at),
            ("ci", Role::Maintainer, Some(Timestamp(70)))
        );
    }
    assert_eq!(store.query(&TokensQuery(Some(GroupId(2))), Consistency::Linearizable).await, Ok(vec![]));
    assert_eq!(store.propose(Command::RevokeToken(TokenId(1))).await, Ok(Outcome::Done));
    assert_eq!(store.query(&TokensQuery(None), Consistency::Linearizable).await, Ok(vec![]));
    assert_eq!(
        store.propose(Command::RevokeToken(TokenId(1))).await,
        Err(MetaError::Refused(Refusal::NoToken(TokenId(1))))
    );
}

pub(super) async fn every_change_of_the_configuration_is_announced<S: MetaStore + Leases>(store: &S) {
    store.propose(two_upstreams()).await.expect("bootstrap");
    let sealed = SealedSecret { key_id: [1; 8], nonce: [2; 12], ciphertext: vec![3; 40] };
    let add = Command::AddSigningKey { sealed: sealed.clone(), public: [4; 32], newest: None };
    let claim = Claim { name: "sub".parse().expect("a name"), value: "repo:org/*".parse().expect("a pattern") };
    let provider = Command::PutIdentityProvider {
        id: None,
        settings: ProviderSettings {
            name: "github".parse().expect("a name"),
            kind: ProviderKind::GitHub,
            issuer: "https://issuer.example".parse().expect("an address"),
            audience: "roadstead".parse().expect("a text"),
            jwks: Jwks::Url("https://issuer.example/keys".parse().expect("an address")),
        },
        at_most: 9,
    };
    let rule = Command::PutSignInRule {
        id: None,
        settings: SignInRuleSettings {
            provider: IdentityProviderId(1),
            claims: Claims::new(vec![claim]).expect("a claim"),
            group: GROUP,
            role: Role::Reader,
        },
        at_most: 9,
    };
    let project = ProjectRule { project: "platform/**".parse().expect("a pattern"), group: GROUP, role: Role::Reader };
    let gitlab = Command::PutGitLab {
        url: "https://gitlab.example".parse().expect("an address"),
        rules: ProjectRules::new(vec![project.clone()]).expect("a rule"),
    };
    let mut settings = settings("a", "https://a.example");
    let deny = Rule {
        tag: Some("*-rc".parse().expect("a pattern")),
        instead: Some("library/python:3.13".parse().expect("a note")),
        reason: Some("not released".parse().expect("a note")),
        ..Rule::new(Effect::Deny, "library/*".parse().expect("a pattern"))
    };
    settings.rules = Rules::new(vec![deny]).expect("a rule");
    let start = store.configuration(Consistency::Linearizable).await.expect("the configuration");
    let mut watch = store.watch(start.revision).await.expect("a watch");
    for (command, outcome) in [
        (add, Outcome::SigningKeyAdded(SigningKeyId(1))),
        (Command::RetireSigningKey(SigningKeyId(1)), Outcome::Done),
        (provider, Outcome::IdentityProviderPut(IdentityProviderId(1))),
        (rule, Outcome::SignInRulePut(SignInRuleId(1))),
        (gitlab, Outcome::Done),
        (Command::CreateCleanupPolicy { group: GROUP, settings: CleanupSettings::default() }, Outcome::Done),
        (
            Command::UpdateUpstream { id: start.upstreams[0].id, settings: settings.clone(), if_updated_at: None },
            Outcome::Done,
        ),
    ] {
        assert_eq!(store.propose(command.clone()).await, Ok(outcome), "{command:?}");
        tokio::time::timeout(TIMEOUT, watch.next_change()).await.expect("a change in time").expect("a change");
    }
    let now = store.configuration(Consistency::Linearizable).await.expect("the configuration");
    assert_eq!((&now.signing_keys[0].sealed, now.signing_keys[0].public), (&sealed, [4; 32]));
    assert!(now.signing_keys[0].retired_at.is_some());
    assert_eq!(now.identity_providers[0].settings.name.as_str(), "github");
    assert_eq!(now.sign_in_rules[0].settings.claims.as_slice().len(), 1);
    assert_eq!(now.gitlab.expect("an instance").rules.as_slice(), [project]);
    assert_eq!(now.cleanup_policies[0].settings, CleanupSettings::default());
    assert_eq!(now.upstreams[0].settings, settings);
    assert!(now.registries[0].routing > start.registries[0].routing, "new rules invalidate the routes");
    assert_eq!(now.upstreams[0].epoch, start.upstreams[0].epoch, "cache entries stay valid");
}

pub(super) async fn a_group_has_one_cleanup_policy_which_waits_until_it_is_due<S: MetaStore + Leases>(store: &S) {
    store.propose(two_upstreams()).await.expect("bootstrap");
    let create = Command::CreateCleanupPolicy { group: GROUP, settings: CleanupSettings::default() };
    store.propose(create.clone()).await.expect("created");
    assert_eq!(store.propose(create).await, Err(MetaError::Refused(Refusal::HasCleanupPolicy(GROUP))));
    let daily = UpdateCleanupPolicy {
        group: GROUP,
        enabled: Some(true),
        keep: None,
        cadence: Some(Cadence::new(1).expect("a cadence")),
        notify_on_success: None,
        notify_on_failure: None,
    };
    store.propose(Command::UpdateCleanupPolicy(daily)).await.expect("changed");
    // The store uses its own clock: the run is due in a day, and cannot begin earlier.
    let region = RegionId::default_region();
    let early = Command::EvictUnused { region, group: GROUP, protected: Vec::new(), confirmed: Timestamp(u64::MAX) };
    store.propose(early).await.expect("nothing to do");
    let configuration = store.configuration(Consistency::Linearizable).await.expect("read");
    assert_eq!(configuration.cleanup_policies[0].last_run, None);
    assert_eq!(store.propose(Command::DeleteCleanupPolicy(GROUP)).await, Ok(Outcome::Done));
}

//! Strategies that generate the values for the property tests.

use std::time::Duration;

use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;

use crate::cache::entry::{
    BlobLocation, CachedEntry, ContentAccess, ContentKind, Descriptor, EntryRef, ObjectKey, Touch, Usage,
};
use crate::cache::lease::{
    AccessByHead, AcquireRequest, Acquired, Completion, FetchedContent, GatewayId, Holder, LeaseKey, SessionId,
    TagOutcome,
};
use crate::cache::object::{EvictObjects, Evicted, SizedObject};
use crate::configuration::cleanup_policy::{Cadence, CleanupSettings, KeepDays};
use crate::configuration::counterpart::CounterpartExceptions;
use crate::configuration::gitlab_project_rules::{ProjectRule, ProjectRules};
use crate::configuration::identity_provider::{
    Claim, Claims, Jwks, ProviderKind, ProviderSettings, SignInRuleSettings, WebUrl,
};
use crate::configuration::registry::{
    GroupId, GroupRef, IdentityProviderId, LinkId, RegionId, RegistryId, SignInRuleId, SigningKeyId, TokenId,
    UpstreamId, WarmUp, WarmUpRun,
};
use crate::configuration::rule::{Effect, GroupRules, OwnedImages, Rule, Rules};
use crate::configuration::secret::SealedSecret;
use crate::configuration::token::{Role, TokenHash, TokenUse};
use crate::configuration::upstream::{
    ApprovedSettings, Auth, AuthMethod, AutomaticLimits, CredentialId, Credentials, OnError, OnNotFound,
    RegistryBaseUrl, Rotation, SourceId, UpstreamSettings,
};
use crate::epoch::{Epoch, FencingToken, Revision};
use crate::image::digest::{Algorithm, Digest};
use crate::image::media_type::MediaType;
use crate::image::name::Reference;
use crate::image::pattern::Pattern;
use crate::metadata::command::{
    Bootstrap, Command, CreateRegistry, CreateToken, PutToken, UpdateCleanupPolicy, UpdateRegistry,
};
use crate::metadata::fleet::{OutdatedSecretUse, RateReading, Registration, Report, SourceFailure, SourceStatus};
use crate::metadata::outcome::{CompletionResult, Outcome};
use crate::metadata::refusal::Refusal;
use crate::text::{Description, DisplayName};
use crate::time::Timestamp;

pub(super) fn digest() -> impl Strategy<Value = Digest> {
    (any::<bool>(), any::<[u8; 32]>(), any::<[u8; 32]>()).prop_map(|(long, a, b)| match long {
        false => Digest::Sha256(a),
        true => Digest::from_hash(Algorithm::Sha512, &[a, b].concat()).expect("64 bytes"),
    })
}

pub(super) fn warm_up() -> impl Strategy<Value = WarmUp> {
    (vec("[a-z:]{1,9}", 0..3), vec("[a-z/]{1,9}", 0..3), any::<u32>()).prop_map(|(images, platforms, every_hours)| {
        let run = WarmUpRun { ended_at: Timestamp(1), failed: 2, images: images.clone(), errors: images.clone() };
        let last_run = (!images.is_empty()).then_some(run);
        WarmUp { pulled_days: None, images, platforms, every_hours, last_run }
    })
}

pub(super) fn time() -> impl Strategy<Value = Timestamp> {
    any::<u64>().prop_map(Timestamp)
}

pub(super) fn kind() -> impl Strategy<Value = ContentKind> {
    prop_oneof![Just(ContentKind::Blob), Just(ContentKind::Manifest)]
}

pub(super) fn role() -> impl Strategy<Value = Role> {
    prop_oneof![
        Just(Role::Reader),
        Just(Role::Auditor),
        Just(Role::GlobalAuditor),
        Just(Role::Maintainer),
        Just(Role::Admin)
    ]
}

pub(super) fn media() -> impl Strategy<Value = MediaType> {
    "[!-~][ -~]{0,30}".prop_map(|text| text.parse().expect("a media type"))
}

pub(super) fn region() -> impl Strategy<Value = RegionId> {
    "[a-z0-9-]{1,63}".prop_map(|text| text.parse().expect("a region"))
}

pub(super) fn object() -> impl Strategy<Value = ObjectKey> {
    (digest(), any::<u64>()).prop_map(|(digest, token)| ObjectKey { digest, token: FencingToken(token) })
}

pub(super) fn entry() -> impl Strategy<Value = EntryRef> {
    let reference = prop_oneof![
        "[a-zA-Z0-9_][a-zA-Z0-9._-]{0,10}".prop_map(|tag| Reference::Tag(tag.parse().expect("a tag"))),
        digest().prop_map(Reference::Digest),
    ];
    (any::<u64>(), "[a-z0-9]{1,4}(/[a-z0-9]{1,4}){0,2}", reference).prop_map(|(upstream, name, reference)| EntryRef {
        upstream: UpstreamId(upstream),
        repository: name.parse().expect("a name"),
        reference,
    })
}

pub(super) fn lease_key() -> impl Strategy<Value = LeaseKey> {
    let blob = (region(), ".{0,20}", any::<[u8; 16]>(), digest()).prop_map(|(region, origin, credential, digest)| {
        let source = SourceId { base: RegistryBaseUrl::from_stored(origin), credential: CredentialId(credential) };
        LeaseKey::Blob { region, source, digest }
    });
    prop_oneof![blob, entry().prop_map(LeaseKey::Manifest)]
}

pub(super) fn descriptor() -> impl Strategy<Value = Descriptor> {
    (digest(), any::<u64>(), media(), kind()).prop_map(|(digest, size, media_type, kind)| Descriptor {
        digest,
        size,
        media_type,
        kind,
    })
}

pub(super) fn sealed() -> impl Strategy<Value = SealedSecret> {
    (any::<[u8; 8]>(), any::<[u8; 12]>(), any::<Vec<u8>>()).prop_map(|(key_id, nonce, ciphertext)| SealedSecret {
        key_id,
        nonce,
        ciphertext,
    })
}

pub(super) fn credentials() -> impl Strategy<Value = Credentials> {
    let ids = (any::<[u8; 16]>(), vec(any::<[u8; 16]>().prop_map(CredentialId), 0..3));
    (".{0,9}", sealed(), ids, option::of((time(), any::<u64>()))).prop_map(
        |(username, password, (id, former_ids), rotation)| {
            let rotation = rotation.map(|(at, revision)| Rotation { at, revision: Revision(revision) });
            Credentials { username, password, id: CredentialId(id), former_ids, rotation }
        },
    )
}

pub(super) fn settings() -> impl Strategy<Value = UpstreamSettings> {
    let url = "https?://[a-z]{1,5}(:[1-9][0-9]{0,3})?(/[a-z]{1,4}){0,2}(/v2/[a-z]{1,4}){0,2}/?";
    let owns = vec("[a-z]{1,4}(/\\*{1,2})?", 0..3).prop_map(|owns| OwnedImages::parse(&owns).expect("patterns"));
    let choices = (any::<bool>(), any::<bool>(), rules(), owns);
    (url, ".{0,9}", option::of(".{0,9}"), option::of(credentials()), any::<(u64, u64)>(), choices).prop_map(
        |(url, name, description, credentials, (ttl, stale), (gone, next, rules, owns))| UpstreamSettings {
            url: url.parse().expect("an address"),
            name,
            description,
            credentials,
            ttl: Duration::from_millis(ttl),
            stale_if_error: Duration::from_millis(stale),
            on_not_found: if gone { OnNotFound::Gone } else { OnNotFound::Stale },
            on_error: if next { OnError::Next } else { OnError::Stop },
            rules,
            owns,
            ca: next.then(|| "pem".into()),
            created_for: gone.then(|| "token:ci".to_owned()),
            stands_for: gone.then(|| "quay.io".parse().expect("a host")),
            approved: ApprovedSettings { stands_for: gone, name: gone != next, hardened: next },
            host_only: gone,
            auth: Auth {
                method: if next { AuthMethod::Aws } else { AuthMethod::File },
                account: "a".into(),
                file: "/b".into(),
            },
            token_host: next.then(|| "git.example:8443".parse().expect("a host")),
            hardened: next,
            fall_through: gone,
            counterparts: CounterpartExceptions::parse(&["a:* = b:1", "c = none"][..2 * usize::from(gone)])
                .expect("exceptions"),
        },
    )
}

pub(super) fn fetched() -> impl Strategy<Value = FetchedContent> {
    let more = (kind(), vec(descriptor(), 0..4), option::of(any::<u64>()), any::<(bool, u64)>());
    (object(), region(), any::<u64>(), media(), more).prop_map(
        |(object, region, size, media_type, (kind, children, unreadable, (copied, group)))| FetchedContent {
            object,
            region,
            size,
            media_type,
            kind,

            children,
            unreadable: unreadable.map(FencingToken),
            copied,
            group: GroupId(group),
            is_prefetched: copied,
        },
    )
}

pub(super) fn decision() -> impl Strategy<Value = TagOutcome> {
    // Registry ids start at 1.
    let registry = || option::of((1..u64::MAX).prop_map(RegistryId));
    let names = (digest(), option::of(".{0,9}"), registry(), vec(any::<u64>(), 0..4), any::<(u64, u64)>()).prop_map(
        |(digest, upstream_etag, registry, not_here, (routing, age))| TagOutcome::Names {
            digest,
            upstream_etag,
            registry,
            not_here: not_here.into_iter().map(UpstreamId).collect(),
            routing: Revision(routing),
            age: Duration::from_millis(age),
            group: GroupId(age),
        },
    );
    let not_here =
        (any::<bool>(), registry()).prop_map(|(forbidden, registry)| TagOutcome::NotHere { forbidden, registry });
    prop_oneof![names, not_here]
}

pub(super) fn put_token() -> impl Strategy<Value = PutToken> {
    (".{0,9}", any::<[u8; 32]>(), any::<u64>(), role(), option::of(time())).prop_map(
        |(name, hash, group, role, expires_at)| PutToken {
            name,
            hash: TokenHash(hash),
            group: GroupId(group),
            role,
            expires_at,
        },
    )
}

pub(super) fn group_ref() -> impl Strategy<Value = GroupRef> {
    prop_oneof![
        (1..=u64::MAX >> 1).prop_map(|id| GroupRef::Id(GroupId(id))),
        "[a-z]{1,5}(/[a-z0-9_.-]{0,3}[a-z]){0,2}".prop_map(|path| GroupRef::Path(path.parse().expect("a path"))),
    ]
}

pub(super) fn name() -> impl Strategy<Value = DisplayName> {
    ".{0,9}[a-z]".prop_map(|text| text.parse().expect("a name"))
}

pub(super) fn description() -> impl Strategy<Value = Description> {
    ".{0,9}".prop_map(|text| text.parse().expect("a description"))
}

pub(super) fn cleanup() -> impl Strategy<Value = CleanupSettings> {
    let days = (1u64..=365, prop::sample::select(vec![1u64, 7, 14, 30, 90]));
    (any::<(bool, bool, bool)>(), days).prop_map(|((enabled, notify_on_success, notify_on_failure), (keep, every))| {
        let keep = KeepDays::new(keep).expect("days");
        let cadence = Cadence::new(every).expect("days");
        CleanupSettings { enabled, keep, cadence, notify_on_success, notify_on_failure }
    })
}

/// One rule of each effect, with every field.
pub(super) fn group_rules() -> GroupRules {
    let digest = Digest::sha256(b"");
    let texts = format!(
        "allow a.io/a; deny a.io/b:1 in ci; warn **/c from 2027-01-15 until 2027-02-01 for d, e; \
         replace a.io/f with a.io/g; pin a.io/h:1 to {digest}; cooldown ** 3d strict"
    );
    GroupRules::new(texts.split(';').map(|text| text.parse().expect("a rule")).collect()).expect("valid rules")
}

pub(super) fn rules() -> impl Strategy<Value = Rules> {
    let note = || option::of("[!-~]{1,9}".prop_map(|text| text.parse().expect("a note")));
    let tag = option::of("[a-zA-Z0-9._-]{1,5}[*]{0,2}".prop_map(|text| text.parse().expect("a pattern")));
    let rule = (any::<bool>(), "[a-z]{1,4}/[a-z*]{1,2}", tag, note(), note()).prop_map(
        |(allow, image, tag, instead, reason)| Rule {
            tag,
            instead,
            reason,
            ..Rule::new(if allow { Effect::Allow } else { Effect::Deny }, image.parse().expect("a pattern"))
        },
    );
    vec(rule, 0..4).prop_map(|rules| Rules::new(rules).expect("a valid number of rules"))
}

pub(super) fn pattern() -> impl Strategy<Value = Pattern> {
    "[a-z:/]{1,9}[*]{0,2}".prop_map(|text| text.parse().expect("a pattern"))
}

pub(super) fn web_url() -> impl Strategy<Value = WebUrl> {
    "https?://[a-z]{1,9}(/[a-z]{0,4})?".prop_map(|text| text.parse().expect("an address"))
}

pub(super) fn provider() -> impl Strategy<Value = ProviderSettings> {
    let kind = prop::sample::select(vec![
        ProviderKind::Generic,
        ProviderKind::GitLab,
        ProviderKind::GitHub,
        ProviderKind::Kubernetes,
    ]);
    let jwks = option::of(web_url()).prop_map(|url| url.map_or(Jwks::Discovery, Jwks::Url));
    (name(), kind, web_url(), name(), jwks).prop_map(|(name, kind, issuer, audience, jwks)| ProviderSettings {
        name,
        kind,
        issuer,
        audience,
        jwks,
    })
}

pub(super) fn sign_in_rule() -> impl Strategy<Value = SignInRuleSettings> {
    let claim = (name(), pattern()).prop_map(|(name, value)| Claim { name, value });
    (any::<(u64, u64)>(), vec(claim, 1..4), role()).prop_map(|((provider, group), claims, role)| SignInRuleSettings {
        provider: IdentityProviderId(provider),
        claims: Claims::new(claims).expect("a valid number of claims"),
        group: GroupId(group),
        role,
    })
}

pub(super) fn project_rules() -> impl Strategy<Value = ProjectRules> {
    let rule = (pattern(), any::<u64>(), role()).prop_map(|(project, group, role)| ProjectRule {
        project,
        group: GroupId(group),
        role,
    });
    vec(rule, 0..4).prop_map(|rules| ProjectRules::new(rules).expect("a valid number of rules"))
}

/// Commands for tokens, signing keys, identity providers and cleanup policies.
pub(super) fn access_command() -> impl Strategy<Value = Command> {
    let token = (name(), any::<[u8; 32]>(), any::<u64>(), role(), option::of(time())).prop_map(
        |(name, hash, group, role, expires_at)| {
            let hash = TokenHash(hash);
            let group = GroupId(group);
            Command::CreateToken(CreateToken { check: None, all_groups: false, name, hash, group, role, expires_at })
        },
    );
    let token_use = (any::<u64>(), time()).prop_map(|(token, used_at)| TokenUse { token: TokenId(token), used_at });
    let add = (sealed(), any::<[u8; 32]>(), option::of(any::<u64>())).prop_map(|(sealed, public, newest)| {
        Command::AddSigningKey { sealed, public, newest: newest.map(SigningKeyId) }
    });
    let provider = (option::of(any::<u64>()), provider(), any::<usize>()).prop_map(|(id, settings, at_most)| {
        Command::PutIdentityProvider { id: id.map(IdentityProviderId), settings, at_most }
    });
    let rule = (option::of(any::<u64>()), sign_in_rule(), any::<usize>())
        .prop_map(|(id, settings, at_most)| Command::PutSignInRule { id: id.map(SignInRuleId), settings, at_most });
    let update = (any::<u64>(), cleanup(), any::<[bool; 5]>()).prop_map(|(group, settings, has_field)| {
        Command::UpdateCleanupPolicy(UpdateCleanupPolicy {
            group: GroupId(group),
            enabled: has_field[0].then_some(settings.enabled),
            keep: has_field[1].then_some(settings.keep),
            cadence: has_field[2].then_some(settings.cadence),
            notify_on_success: has_field[3].then_some(settings.notify_on_success),
            notify_on_failure: has_field[4].then_some(settings.notify_on_failure),
        })
    });
    let by_age = (any::<u64>(), time()).prop_map(|(group, confirmed)| Command::EvictUnused {
        region: RegionId::default_region(),
        group: GroupId(group),
        protected: vec!["a/**".parse().expect("a pattern")],
        confirmed,
    });
    let by_quota =
        (any::<(u64, u64, Option<Vec<u8>>)>(), time()).prop_map(|((group, upstream, after), unused_since)| {
            let drops_tags = group % 2 == 0;
            let (group, upstream) = (GroupId(group), UpstreamId(upstream));
            Command::DropUnused { group, upstream, unused_since, drops_tags, spares_protected: true, after }
        });
    let numbered = (any::<u64>(), 0u8..5).prop_map(|(id, kind)| match kind {
        0 => Command::RevokeToken(TokenId(id)),
        1 => Command::RetireSigningKey(SigningKeyId(id)),
        2 => Command::DeleteIdentityProvider(IdentityProviderId(id)),
        3 => Command::DeleteSignInRule(SignInRuleId(id)),
        _ => Command::DeleteCleanupPolicy(GroupId(id)),
    });
    let named = prop_oneof![
        token,
        vec(token_use, 0..4).prop_map(Command::RecordTokenUses),
        add,
        (any::<u64>(), sealed()).prop_map(|(id, sealed)| Command::ResealSigningKey { id: SigningKeyId(id), sealed }),
        (any::<(u64, [u8; 16], u64)>(), sealed()).prop_map(|((upstream, id, at), password)| {
            Command::ResealCredentials {
                upstream: UpstreamId(upstream),
                password,
                id: CredentialId(id),
                if_updated_at: Timestamp(at),
            }
        }),
        provider,
        rule,
        (web_url(), project_rules()).prop_map(|(url, rules)| Command::PutGitLab { url, rules }),
        Just(Command::DeleteGitLab),
        (any::<u64>(), cleanup())
            .prop_map(|(group, settings)| Command::CreateCleanupPolicy { group: GroupId(group), settings }),
        update,
        by_age,
        by_quota,
    ];
    prop_oneof![2 => named, 1 => numbered]
}

/// Commands for groups and their rules, registries, upstreams and links.
pub(super) fn configuration_command() -> impl Strategy<Value = Command> {
    let create = (group_ref(), any::<bool>(), name(), option::of(description()), any::<usize>()).prop_map(
        |(group, create_group, name, description, at_most)| {
            Command::CreateRegistry(CreateRegistry {
                group,
                create_group,
                name,
                description,
                at_most,
                auto_upstreams: create_group,
            })
        },
    );
    let description = option::of(option::of(description()));
    let warm_up = option::of(option::of(warm_up()));
    let update = (any::<u64>(), option::of(name()), description, option::of(any::<bool>()), warm_up).prop_map(
        |(id, name, description, anonymous_pull, warm_up)| {
            let prefix = anonymous_pull.map(|is_set| if is_set { "ci".parse().ok() } else { None });
            Command::UpdateRegistry(UpdateRegistry {
                id: RegistryId(id),
                prefix,
                official_images: anonymous_pull,
                auto_upstreams: anonymous_pull,
                restored_host: anonymous_pull.and_then(|_| "nvcr.io".parse().ok()),
                name,
                description,
                anonymous_pull,
                warm_up,
            })
        },
    );
    let upstream = (any::<u64>(), settings(), any::<usize>()).prop_map(|(registry, settings, at_most)| {
        Command::CreateUpstream { registry: RegistryId(registry), settings, at_most }
    });
    let link = any::<(u64, u64, usize, bool)>().prop_map(|(registry, upstream, at_most, across_groups)| {
        Command::Link { registry: RegistryId(registry), upstream: UpstreamId(upstream), at_most, across_groups }
    });
    let automatic =
        (any::<u64>(), settings(), any::<[usize; 3]>(), time()).prop_flat_map(|(id, settings, limits, at)| {
            let [per_client, per_group, total] = limits;
            let limits = AutomaticLimits { per_client, per_group, total };
            let protected = vec!["app".parse().expect("a pattern")];
            prop_oneof![
                Just(Command::CreateAutomaticUpstream { registry: RegistryId(id), settings, limits }),
                Just(Command::ExpireAutomaticUpstream { id: UpstreamId(id), unused_since: at, protected }),
            ]
        });
    let for_declarations = prop_oneof![
        automatic,
        any::<(u64, Vec<u64>, usize, bool)>().prop_map(|(registry, upstreams, at_most, across_groups)| {
            let upstreams = upstreams.into_iter().map(UpstreamId).collect();
            Command::ReplaceLinks { registry: RegistryId(registry), upstreams, at_most, across_groups }
        }),
        "[a-z]{1,9}(/[a-z]{1,9})?".prop_map(|path| Command::CreateGroup(path.parse().unwrap())),
        any::<u64>().prop_map(|id| Command::DeleteGroup(GroupId(id))),
        any::<(u64, [bool; 3])>().prop_map(|(group, is_set)| {
            let [rules, unpinned, if_rules] = is_set.map(|is_set| group_rules().filtered(|_| is_set));
            Command::ChangeRules { group: GroupId(group), rules, unpinned, if_rules }
        }),
        (any::<u64>(), settings())
            .prop_map(|(group, settings)| Command::CreateUnlinkedUpstream { group: GroupId(group), settings }),
    ];
    prop_oneof![
        for_declarations,
        create,
        update,
        any::<u64>().prop_map(|id| Command::DeleteRegistry(RegistryId(id))),
        any::<u64>().prop_map(|id| Command::PurgeRegistry(RegistryId(id))),
        upstream,
        any::<u64>().prop_map(|id| Command::DeleteUpstream(UpstreamId(id))),
        link,
        any::<(u64, u32)>().prop_map(|(id, position)| Command::MoveLink { id: LinkId(id), position }),
        any::<u64>().prop_map(|id| Command::Unlink(LinkId(id))),
    ]
}

pub(super) fn command() -> impl Strategy<Value = Command> {
    let bootstrap = (".{0,9}", ".{0,9}", vec(settings(), 0..3)).prop_map(|(group_path, registry_name, upstreams)| {
        Command::Bootstrap(Bootstrap { group_path, registry_name, auto_upstreams: upstreams.is_empty(), upstreams })
    });
    let update = (any::<u64>(), settings(), option::of(time())).prop_map(|(id, settings, if_updated_at)| {
        Command::UpdateUpstream { id: UpstreamId(id), settings, if_updated_at }
    });
    let open = (".{0,9}", region(), ".{0,9}", ".{0,9}").prop_map(|(gateway, region, address, version)| {
        Command::OpenSession(Registration { gateway: GatewayId(gateway), region, address, version })
    });
    let acquire = (any::<(u64, u64)>(), lease_key(), entry(), region(), option::of(any::<u64>())).prop_map(
        |((session, epoch), key, entry, region, unreadable)| {
            let session = SessionId(session);
            let upstream_epoch = Epoch(epoch);
            let unreadable = unreadable.map(FencingToken);
            Command::Acquire(AcquireRequest { session, key, entry, upstream_epoch, region, unreadable })
        },
    );
    let release =
        (lease_key(), any::<u64>()).prop_map(|(key, token)| Command::Release { key, token: FencingToken(token) });
    let result = (option::of(fetched()), option::of(decision()));
    let complete =
        (lease_key(), any::<(u64, u64)>(), entry(), result).prop_map(|(key, (token, began), entry, (fetched, tag))| {
            let token = FencingToken(token);
            let began = Revision(began);
            Command::Complete(Completion { key, token, began, entry, fetched, tag })
        });
    let access_by_head = (entry(), any::<(u64, u64)>(), region(), media(), kind()).prop_map(
        |(entry, (epoch, began), region, media_type, kind)| {
            let upstream_epoch = Epoch(epoch);
            let began = Revision(began);
            Command::RecordAccess(AccessByHead {
                entry,
                upstream_epoch,
                began,
                region,
                media_type,
                kind,
                group: GroupId(epoch),
            })
        },
    );
    let touch = (entry(), any::<u64>(), time()).prop_map(|(entry, downloads, downloaded_at)| Touch {
        entry,
        group: GroupId(downloads),
        downloads,
        downloaded_at,
    });
    prop_oneof![
        9 => configuration_command(),
        9 => access_command(),
        12 => prop_oneof![
        bootstrap,
        update,
        any::<u64>().prop_map(|id| Command::PurgeUpstream(UpstreamId(id))),
        entry().prop_map(Command::PurgeEntry),
        put_token().prop_map(Command::PutToken),
        open,
        vec(any::<u64>().prop_map(SessionId), 0..4).prop_map(Command::EndSessions),
        vec(any::<String>(), 0..4).prop_map(Command::RemoveGateways),
        acquire,
        release,
        complete,
        access_by_head,
        (Just(RegionId::default_region()), vec(touch, 0..4))
            .prop_map(|(region, touches)| Command::RecordUsage { region, touches }),
        object_command(),
        ],
    ]
}

/// Commands for stored objects.
fn object_command() -> impl Strategy<Value = Command> {
    let region = RegionId::default_region;
    let sized = (object(), any::<u64>()).prop_map(|(object, size)| SizedObject { object, size });
    let protected = prop::sample::subsequence(
        vec!["library/**", "group a/b a/b:1.*", "group 7 a", "upstream my hub *:latest"],
        0..3,
    );
    prop_oneof![
        Just(Command::DropInvalidated),
        any::<u64>().prop_map(|at| Command::Sweep(Timestamp(at))),
        any::<[u8; 32]>().prop_map(|hash| Command::SetAdminToken(TokenHash(hash))),
        (any::<u64>(), protected).prop_map(move |(live_bytes, protected)| Command::EvictObjects(EvictObjects {
            region: region(),
            live_bytes,
            protected: protected.into_iter().map(|pattern| pattern.parse().unwrap()).collect(),
            forget_protected: live_bytes > 9,
            divided_bytes: live_bytes / 2,
        })),
        vec(sized, 0..3).prop_map(move |objects| Command::RetireObjects { region: region(), objects }),
        vec((any::<u64>().prop_map(Revision), object()), 0..3)
            .prop_map(move |objects| Command::ForgetRetired { region: region(), objects }),
    ]
}

pub(super) fn location() -> impl Strategy<Value = BlobLocation> {
    (object(), any::<u64>(), time()).prop_map(|(key, size, stored_at)| BlobLocation { key, size, stored_at })
}

pub(super) fn content_access() -> impl Strategy<Value = ContentAccess> {
    (any::<u64>(), media(), kind(), time(), any::<u64>()).prop_map(|(size, media_type, kind, created_at, epoch)| {
        ContentAccess {
            size,
            media_type,
            kind,

            created_at,
            create_revision: Revision(!epoch),
            upstream_epoch: Epoch(epoch),
        }
    })
}

pub(super) fn cached() -> impl Strategy<Value = CachedEntry> {
    let times = (time(), time(), time(), time());
    (entry(), kind(), digest(), times, (option::of(".{0,9}"), option::of(content_access()), any::<u64>())).prop_map(
        |(entry, kind, digest, (checked_at, created_at, updated_at, downloaded_at), (upstream_etag, content, n))| {
            let usage = Usage { downloads: n, downloaded_at };
            CachedEntry { entry, kind, digest, checked_at, created_at, updated_at, upstream_etag, content, usage }
        },
    )
}

pub(super) fn outcome() -> impl Strategy<Value = Result<Outcome, Refusal>> {
    let holder = (any::<(u64, u64)>(), ".{0,9}").prop_map(|((session, token), address)| {
        Acquired::Held(Holder { session: SessionId(session), token: FencingToken(token), address })
    });
    let stored = (location(), content_access()).prop_map(|(location, access)| Acquired::Stored { location, access });
    let granted = any::<u64>().prop_map(|token| Acquired::Granted(FencingToken(token)));
    let created = any::<(u64, u64, u32)>().prop_map(|(a, b, position)| match position % 3 {
        0 => Outcome::RegistryCreated { registry: RegistryId(a), group: GroupId(b) },
        1 if position % 2 == 0 => Outcome::TokenCreated(TokenId(a)),
        1 => Outcome::UpstreamCreated { upstream: UpstreamId(a), link: LinkId(b), position },
        _ if position % 5 == 0 => Outcome::SigningKeyAdded(SigningKeyId(a)),
        _ if position % 5 == 1 => Outcome::IdentityProviderPut(IdentityProviderId(a)),
        _ if position % 5 == 2 => Outcome::SignInRulePut(SignInRuleId(a)),
        _ if position % 10 == 3 => Outcome::GroupCreated(GroupId(a)),
        _ if position % 10 == 8 => Outcome::UnlinkedUpstreamCreated(UpstreamId(a)),
        _ => Outcome::Linked { link: LinkId(a), position },
    });
    let done = prop_oneof![
        Just(Outcome::Done),
        created,
        any::<(u64, bool)>().prop_map(|(entries, is_complete)| Outcome::InvalidatedDropped { entries, is_complete }),
        any::<(u64, bool)>().prop_map(|(rows, is_complete)| Outcome::Swept { rows, is_complete }),
        any::<(u64, u64, bool)>().prop_map(|(objects, bytes, is_complete)| Outcome::Evicted(Evicted {
            objects,
            bytes,
            is_complete
        })),
        any::<Option<Vec<u8>>>().prop_map(|next| Outcome::UnusedDropped { next }),
        any::<bool>().prop_map(|created| Outcome::Bootstrapped { created }),
        any::<u64>().prop_map(|id| Outcome::SessionOpened(SessionId(id))),
        prop_oneof![holder, stored, granted].prop_map(Outcome::Acquired),
        option::of(location()).prop_map(|location| Outcome::Completed(CompletionResult::Live(location))),
        Just(Outcome::Completed(CompletionResult::Outdated)),
    ];
    let refused = (any::<u64>(), any::<usize>()).prop_flat_map(|(id, limit)| {
        prop::sample::select(vec![
            Refusal::NoUpstream(UpstreamId(id)),
            Refusal::NoGroup(GroupId(id)),
            Refusal::NoGroupPath,
            Refusal::NoRegistry(RegistryId(id)),
            Refusal::NoLink(LinkId(id)),
            Refusal::OtherGroup(UpstreamId(id)),
            Refusal::NameTaken,
            Refusal::NoToken(TokenId(id)),
            Refusal::NoSigningKey(SigningKeyId(id)),
            Refusal::NoCleanupPolicy(GroupId(id)),
            Refusal::NoIdentityProvider(IdentityProviderId(id)),
            Refusal::NoSignInRule(SignInRuleId(id)),
            Refusal::PathTaken,
            Refusal::PrefixInUse(RegistryId(id)),
            Refusal::PrefixReserved,
            Refusal::FirstGroup,
            Refusal::HasRegistries,
            Refusal::HasUpstreams,
            Refusal::HasTokens,
            Refusal::HasJobRules,
            Refusal::TokenTaken,
            Refusal::FormerAdminToken,
            Refusal::HasCleanupPolicy(GroupId(id)),
            Refusal::TooManyIdentityProviders(limit),
            Refusal::TooManySignInRules(limit),
            Refusal::DuplicateUpstream(UpstreamId(id)),
            Refusal::AlreadyLinked,
            Refusal::AutomaticUpstream(UpstreamId(id)),
            Refusal::TooManyHostsOfClient(limit),
            Refusal::TooManyHostsOfGroup(limit),
            Refusal::TooManyHosts(limit),
            Refusal::OpensSharedUpstream(UpstreamId(id)),
            Refusal::OpenElsewhere(RegistryId(id)),
            Refusal::InvalidPosition,
            Refusal::TooManyRegistries(limit),
            Refusal::TooManyUpstreams(limit),
            Refusal::Changed,
            Refusal::NoSession,
            Refusal::LeaseLost,
            Refusal::EpochChanged,
            Refusal::NotFetched,
        ])
    });
    prop_oneof![done.prop_map(Ok), refused.prop_map(Err)]
}

pub(super) fn source_status() -> impl Strategy<Value = SourceStatus> {
    let millis = || any::<u64>().prop_map(Duration::from_millis);
    let rate = (option::of(any::<u64>()), any::<u64>(), millis(), millis())
        .prop_map(|(limit, remaining, window, age)| RateReading { limit, remaining, window, age });
    let rest = (option::of(millis()), any::<u64>(), option::of(millis()), option::of(millis()));
    (".{0,9}", any::<[u8; 16]>(), option::of(".{0,9}"), option::of(rate), rest).prop_map(
        |(origin, credential, counted, rate, (token_pause, group, signed_in, recovered))| SourceStatus {
            failure: signed_in.map(|age| SourceFailure {
                gateway: "a".into(),
                age,
                cause: origin.clone(),
                detail: format!("{origin}!"),
                refuses_credentials: token_pause.is_some(),
                renewal_failed: token_pause.is_none(),
                delays_revalidations: token_pause.is_some(),
            }),
            signed_in,
            recovered,
            group: GroupId(group),
            source: SourceId { base: RegistryBaseUrl::from_stored(origin), credential: CredentialId(credential) },
            counted,
            rate,
            token_pause,
        },
    )
}

pub(super) fn report() -> impl Strategy<Value = Report> {
    (any::<bool>(), any::<(u64, u64)>(), vec(source_status(), 0..3)).prop_map(
        |(draining, (downloads, requests), circuits)| Report {
            configuration: Revision(requests),
            unsent_since: draining.then_some(Timestamp(downloads)),
            deleted_content: Vec::new(),
            outdated_secrets: vec![OutdatedSecretUse {
                token: TokenId(downloads),
                name: "ci".to_owned(),
                group: GroupId(requests),
                generation: downloads / 2,
                was_refused: draining,
                age: Duration::from_millis(requests / 2),
            }],
            time: Timestamp(requests),
            draining,
            downloads,
            requests,
            circuits,
            released: Revision(downloads),
            read_objects: Vec::new(),
            disk_bytes: requests / 2,
            disk_limit_bytes: draining.then_some(requests),
            certificate_expires_at: draining.then_some(Timestamp(requests)),
        },
    )
}

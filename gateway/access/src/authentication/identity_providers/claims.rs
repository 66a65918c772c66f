//! Matches the claims of an OIDC ID token against the configured sign-in rules, which assign a group and a role.
//!
//! A rule matches a token that has all claims of the rule. If several rules match, the most specific one decides: the
//! one with the most claims, then the one with the narrower patterns, then the oldest.
//!
//! A claim name with dots can address a nested value: `kubernetes.io.serviceaccount.name` is the value in
//! `{"kubernetes.io": {"serviceaccount": {"name": …}}}`, unless a claim has the whole name.

use std::cmp::Reverse;

use roadstead_proto::configuration::identity_provider::{ProviderKind, SignInRule};
use roadstead_proto::configuration::team::GITHUB_REPOSITORY;
use roadstead_proto::image::pattern::Pattern;
use serde_json::{Map, Value};

/// Longest name of a job in logs and audit records, in characters.
const JOB_NAME_MAX: usize = 255;

pub(super) type Claims = Map<String, Value>;

/// Returns the most specific rule that matches.
pub(super) fn most_specific<'a>(
    rules: impl Iterator<Item = &'a SignInRule>,
    claims: &Claims,
) -> Option<&'a SignInRule> {
    rules
        .filter(|rule| satisfies(rule, claims))
        .max_by_key(|rule| (rule.settings.claims.specificity(), Reverse(rule.id)))
}

fn satisfies(rule: &SignInRule, claims: &Claims) -> bool {
    let mut required = rule.settings.claims.as_slice().iter();
    required.all(|claim| find(claims, claim.name.as_str()).is_some_and(|value| matches(value, &claim.value)))
}

/// Finds a claim by its exact name. If there is none, the name is split at a dot to look inside a nested object:
/// `a.b.c` is tried as `c` in `a.b`, and then as `b.c` in `a`.
pub(super) fn find<'a>(claims: &'a Claims, name: &str) -> Option<&'a Value> {
    if let Some(value) = claims.get(name) {
        return Some(value);
    }

    name.match_indices('.').rev().find_map(|(dot, _)| {
        let nested = claims.get(&name[..dot])?.as_object()?;
        find(nested, &name[dot + 1..])
    })
}

/// Whether a value matches a pattern. A list matches if any element does.
fn matches(value: &Value, pattern: &Pattern) -> bool {
    match value {
        Value::String(text) => pattern.matches(text),
        Value::Bool(_) | Value::Number(_) => pattern.matches(&value.to_string()),
        Value::Array(elements) => elements.iter().any(|element| !element.is_array() && matches(element, pattern)),
        Value::Null | Value::Object(_) => false,
    }
}

/// Whether `aud` is or contains an audience (RFC 7519 section 4.1.3).
pub(super) fn has_audience(claims: &Claims, audience: &str) -> bool {
    match claims.get("aud") {
        Some(Value::String(single)) => single == audience,
        Some(Value::Array(list)) => list.iter().any(|element| element.as_str() == Some(audience)),
        _ => false,
    }
}

/// The name of the job in logs and audit records.
pub(super) fn job_name(kind: ProviderKind, claims: &Claims) -> String {
    let text = |name: &str| match find(claims, name) {
        Some(Value::String(text)) => Some(text.clone()),
        Some(value @ Value::Number(_)) => Some(value.to_string()),
        _ => None,
    };
    let joined = |first: &str, word: &str, second: &str| Some(format!("{} {word} {}", text(first)?, text(second)?));

    let specific = match kind {
        ProviderKind::Generic => None,
        ProviderKind::GitLab => joined("project_path", "job", "job_id"),
        ProviderKind::GitHub => joined("repository", "run", "run_id").map(|name| format!("{GITHUB_REPOSITORY}{name}")),
        ProviderKind::Kubernetes => joined("sub", "in pod", "kubernetes.io.pod.name"),
    };
    let name = specific.or_else(|| text("sub")).unwrap_or_else(|| "unknown".to_owned());

    // The name is displayed and logged, and its content is not trusted.
    name.chars().filter(|char| !char.is_control()).take(JOB_NAME_MAX).collect()
}

#[cfg(test)]
mod tests {
    use roadstead_proto::configuration::identity_provider::{Claim, Claims as RequiredClaims, SignInRuleSettings};
    use roadstead_proto::configuration::registry::{GroupId, IdentityProviderId, SignInRuleId};
    use roadstead_proto::configuration::token::Role;
    use roadstead_proto::time::Timestamp;
    use serde_json::json;

    use roadstead_proto::epoch::Revision;

    use super::*;

    fn rule(id: u64, claims: &[(&str, &str)]) -> SignInRule {
        let claim = |(name, value): &(&str, &str)| Claim { name: name.parse().unwrap(), value: value.parse().unwrap() };
        SignInRule {
            id: SignInRuleId(id),
            admission: Revision(1),
            settings: SignInRuleSettings {
                provider: IdentityProviderId(1),
                claims: RequiredClaims::new(claims.iter().map(claim).collect()).unwrap(),
                group: GroupId(1),
                role: Role::Reader,
            },
            created_at: Timestamp(0),
            updated_at: Timestamp(0),
        }
    }

    fn claims(value: Value) -> Claims {
        let Value::Object(claims) = value else { panic!("the claims are not an object") };
        claims
    }

    fn of_gitlab() -> Claims {
        claims(json!({
            "iss": "https://gitlab.example", "sub": "project_path:platform/ci/tools:ref_type:branch:ref:release/1",
            "aud": "https://roadstead.example", "project_path": "platform/ci/tools", "project_id": "22", "job_id": "331",
            "namespace_path": "platform/ci", "ref": "release/1", "ref_type": "branch", "ref_protected": "true",
            "groups_direct": ["platform/ci", "guild"], "user_identities": [{"provider": "github", "extern_uid": "1"}],
        }))
    }

    fn of_github() -> Claims {
        claims(json!({
            "iss": "https://token.actions.githubusercontent.com", "sub": "repo:octo/app:ref:refs/heads/main",
            "aud": "https://roadstead.example", "repository": "octo/app", "repository_owner": "octo",
            "ref": "refs/heads/main", "run_id": "987", "run_attempt": "1", "environment": null,
        }))
    }

    fn of_kubernetes() -> Claims {
        claims(json!({
            "iss": "https://kubernetes.default.svc.cluster.local", "sub": "system:serviceaccount:builds:runner",
            "aud": ["https://roadstead.example", "other"],
            "kubernetes.io": {
                "namespace": "builds", "node": {"name": "worker-1", "uid": "5"}, "pod": {"name": "build-7", "uid": "6"},
                "serviceaccount": {"name": "runner", "uid": "7"}, "warnafter": 1_717_674_962_u64,
            },
        }))
    }

    #[test]
    fn patterns_match_strings_numbers_booleans_and_list_elements() {
        let odd = claims(json!({
            "text": "a/b", "number": 42, "fraction": 1.5, "yes": true, "nothing": null, "within": {"one": "x"},
            "list": ["a", 7, false, ["deep"], {"one": "x"}], "empty": [],
            "a.b": "whole", "a": {"b": "within", "c": {"d": "deep"}, "c.e": "dotted"}, "a.c": {"f": "long"},
        }));

        for (name, pattern, matches) in [
            ("text", "a/b", true),
            ("text", "a/*", true),
            ("text", "*", false),
            ("text", "**", true),
            ("text", "A/b", false),
            ("number", "42", true),
            ("number", "4*", true),
            ("number", "4", false),
            ("fraction", "1.5", true),
            ("yes", "true", true),
            ("yes", "false", false),
            ("nothing", "**", false),
            ("nothing", "null", false),
            ("within", "**", false),
            ("missing", "**", false),
            ("list", "a", true),
            ("list", "7", true),
            ("list", "false", true),
            ("list", "b", false),
            ("list", "deep", false),
            ("empty", "**", false),
            ("a.b", "whole", true),
            ("a.b", "within", false),
            ("a.c.d", "deep", true),
            ("a.c.e", "dotted", true),
            ("a.c.f", "long", true),
            ("a.c", "**", false),
            ("within.one", "x", true),
            ("text.one", "**", false),
            ("list.one", "**", false),
            (".", "**", false),
        ] {
            assert_eq!(satisfies(&rule(1, &[(name, pattern)]), &odd), matches, "{name} {pattern}");
        }
    }

    #[test]
    fn rules_match_the_claims_of_gitlab_github_and_kubernetes() {
        for (claims, required, matches) in [
            (of_gitlab(), &[("project_path", "platform/**")][..], true),
            (of_gitlab(), &[("project_path", "platform/*")], false),
            (of_gitlab(), &[("project_path", "platform/**"), ("ref_protected", "true")], true),
            (of_gitlab(), &[("project_path", "platform/**"), ("ref_protected", "false")], false),
            (of_gitlab(), &[("sub", "project_path:platform/**:ref_type:branch:ref:release/*")], true),
            (of_gitlab(), &[("groups_direct", "guild")], true),
            (of_gitlab(), &[("groups_direct", "platform/ci"), ("groups_direct", "guild")], true),
            (of_gitlab(), &[("groups_direct", "platform/ci"), ("groups_direct", "other")], false),
            (of_github(), &[("repository_owner", "octo"), ("ref", "refs/heads/main")], true),
            (of_github(), &[("repository", "octo/*")], true),
            (of_github(), &[("repository", "octopus/*")], false),
            (of_github(), &[("sub", "repo:octo/*")], false),
            (of_github(), &[("sub", "repo:octo/**")], true),
            (of_github(), &[("environment", "*")], false),
            (of_kubernetes(), &[("kubernetes.io.namespace", "builds")], true),
            (of_kubernetes(), &[("kubernetes.io.namespace", "other")], false),
            (
                of_kubernetes(),
                &[("kubernetes.io.namespace", "builds"), ("kubernetes.io.serviceaccount.name", "runner")],
                true,
            ),
            (of_kubernetes(), &[("kubernetes.io.pod.name", "build-*")], true),
            (of_kubernetes(), &[("kubernetes.io.serviceaccount", "**")], false),
            (of_kubernetes(), &[("sub", "system:serviceaccount:builds:*")], true),
            (of_kubernetes(), &[("aud", "other")], true),
        ] {
            assert_eq!(satisfies(&rule(1, required), &claims), matches, "{required:?}");
        }
    }

    #[test]
    fn the_most_specific_rule_decides() {
        for (rules, expected) in [
            (
                &[rule(1, &[("project_path", "platform/**")]), rule(2, &[("project_path", "platform/ci/*")])][..],
                Some(2),
            ),
            (
                &[rule(1, &[("project_path", "platform/ci/tools")]), rule(2, &[("project_path", "platform/**")])],
                Some(1),
            ),
            (
                &[
                    rule(1, &[("project_path", "platform/ci/tools")]),
                    rule(2, &[("project_path", "platform/**"), ("ref_protected", "true")]),
                ],
                Some(2),
            ),
            (
                &[
                    rule(1, &[("project_path", "platform/**")]),
                    rule(2, &[("project_path", "platform/**"), ("ref_protected", "false")]),
                ],
                Some(1),
            ),
            (&[rule(2, &[("job_id", "331")]), rule(1, &[("job_id", "331")])], Some(1)),
            (&[rule(1, &[("job_id", "331")]), rule(2, &[("job_id", "331")])], Some(1)),
            (&[rule(1, &[("project_path", "other/**")])], None),
            (&[], None),
        ] {
            let decided = most_specific(rules.iter(), &of_gitlab()).map(|rule| rule.id.0);
            assert_eq!(decided, expected, "{rules:?}");
        }
    }

    #[test]
    fn the_audience_is_a_string_or_a_list() {
        for (aud, expected) in [
            (json!("us"), true),
            (json!(["them", "us"]), true),
            (json!("US"), false),
            (json!("us "), false),
            (json!(["them"]), false),
            (json!([]), false),
            (json!([["us"]]), false),
            (json!({"us": true}), false),
            (json!(null), false),
        ] {
            assert_eq!(has_audience(&claims(json!({ "aud": aud })), "us"), expected, "{aud}");
        }
        assert!(!has_audience(&Claims::new(), "us"));
    }

    #[test]
    fn a_job_is_named_by_project_repository_or_service_account() {
        for (kind, claims, name) in [
            (ProviderKind::GitLab, of_gitlab(), "platform/ci/tools job 331"),
            (ProviderKind::GitHub, of_github(), "repo:octo/app run 987"),
            (ProviderKind::Kubernetes, of_kubernetes(), "system:serviceaccount:builds:runner in pod build-7"),
            (ProviderKind::Generic, of_github(), "repo:octo/app:ref:refs/heads/main"),
            (ProviderKind::GitLab, claims(json!({"sub": "a\nb"})), "ab"),
            (ProviderKind::Generic, Claims::new(), "unknown"),
        ] {
            assert_eq!(job_name(kind, &claims), name);
            assert_eq!(
                crate::authentication::identity_providers::external_identity::job_account(name),
                name.split([' ']).next().unwrap(),
                "{name}"
            );
        }
        let long = claims(json!({"sub": "ä".repeat(1000)}));
        assert_eq!(job_name(ProviderKind::Generic, &long).chars().count(), JOB_NAME_MAX);
    }
}

//! Reads and changes `policy.json`, which says which images podman, buildah and skopeo refuse, and for which they require
//! a signature.
//!
//! They choose the rule by an image's name, but look for its signature under the address that they download it from.
//! With a mirror, they therefore find none (<https://github.com/containers/image/issues/1175>).

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::podman::{USER_DIR, host_patterns, is_below};
use super::{Machine, broken, parse_json, read_json};

const FILE_NAME: &str = "policy.json";
/// The transport of images in registries.
const TRANSPORT: &str = "docker";
/// The scope of the images that no other scope covers.
const ANY_SCOPE: &str = "";

#[derive(Debug, Deserialize)]
pub(crate) struct SignaturePolicy {
    #[serde(skip)]
    pub(crate) file: PathBuf,
    default: Vec<Value>,
    /// The requirements by transport and scope.
    #[serde(default)]
    transports: BTreeMap<String, BTreeMap<String, Vec<Value>>>,
}

/// A change that makes a policy refuse all images outside some scopes, with what is needed to undo it.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct PolicyChange {
    /// The text of the policy before the change.
    original: String,
    /// The requirements that the change sets, by scope.
    scopes: BTreeMap<String, Vec<Value>>,
}

/// The user's own policy. If it exists, it replaces the system's for that user.
pub(crate) fn user_file(machine: &Machine) -> Option<PathBuf> {
    Some(machine.home.as_ref()?.join(USER_DIR).join(FILE_NAME))
}

pub(crate) fn system_file(machine: &Machine) -> PathBuf {
    machine.etc.join("containers").join(FILE_NAME)
}

impl SignaturePolicy {
    /// The policies that a configuration affects. The first is the one that applies to the current user.
    pub(crate) fn affected(machine: &Machine, is_for_user: bool) -> io::Result<Vec<Self>> {
        let mut policies = Vec::new();
        if let Some(file) = user_file(machine) {
            policies.extend(Self::read(file)?);
        }
        if policies.is_empty() || !is_for_user {
            policies.extend(Self::read(system_file(machine))?);
        }
        Ok(policies)
    }

    fn read(file: PathBuf) -> io::Result<Option<Self>> {
        read_json(&file)?.map(|json| Self::of(&file, &json)).transpose()
    }

    fn of(file: &Path, json: &Value) -> io::Result<Self> {
        let policy = Self::deserialize(json).map_err(|error| broken(file, &error.to_string()))?;
        Ok(Self { file: file.to_owned(), ..policy })
    }

    /// The requirements for a host, or for a path on it, unless a more specific scope has others.
    fn requirements(&self, scope: &str) -> &Vec<Value> {
        let host = scope.split('/').next().unwrap_or_default();
        let parents = scope.rmatch_indices('/').map(|(end, _)| scope[..end].to_owned());
        let mut covering = [scope.to_owned()].into_iter().chain(parents).chain(host_patterns(host));

        let Some(scopes) = self.transports.get(TRANSPORT) else { return &self.default };
        covering.find_map(|scope| scopes.get(&scope)).or(scopes.get(ANY_SCOPE)).unwrap_or(&self.default)
    }

    /// Whether any image of `host` needs a signature. A requirement of an unknown kind counts as such a need.
    pub(crate) fn requires_signatures(&self, host: &str) -> bool {
        let scopes = self.transports.get(TRANSPORT).into_iter().flatten();
        let of_paths = scopes.filter(|(scope, _)| is_below(scope, host)).map(|(_, list)| list);

        let mut requirements = of_paths.chain([self.requirements(host)]).flatten();
        requirements
            .any(|requirement| !matches!(requirement["type"].as_str(), Some("insecureAcceptAnything" | "reject")))
    }

    /// Whether the policy refuses the images of every host that it does not name.
    pub(crate) fn refuses_other_hosts(&self) -> bool {
        self.requirements(ANY_SCOPE).iter().any(|requirement| requirement["type"] == "reject")
    }
}

impl PolicyChange {
    /// Plans to refuse the images outside the `kept` scopes, whose requirements stay as they are. `original` is the text
    /// of the policy in `file`. `None` if it refuses other hosts already.
    pub(crate) fn keeping_only(file: &Path, original: &str, kept: &[String]) -> io::Result<Option<Self>> {
        let policy = SignaturePolicy::of(file, &parse_json(file, original)?)?;
        if policy.refuses_other_hosts() {
            return Ok(None);
        }

        let mut scopes: BTreeMap<_, _> =
            kept.iter().map(|scope| (scope.clone(), policy.requirements(scope).clone())).collect();
        scopes.insert(ANY_SCOPE.to_owned(), vec![json!({"type": "reject"})]);
        Ok(Some(Self { original: original.to_owned(), scopes }))
    }

    /// The text of the policy with this change.
    pub(crate) fn applied(&self, file: &Path) -> io::Result<String> {
        let mut policy = parse_json(file, &self.original)?;
        for (scope, requirements) in &self.scopes {
            policy["transports"][TRANSPORT][scope] = json!(requirements);
        }
        Ok(format!("{policy:#}\n"))
    }

    /// The `current` text of the policy without this change. Whatever someone else has changed since then stays.
    pub(crate) fn undone(&self, file: &Path, current: &str) -> io::Result<String> {
        let mut policy = parse_json(file, current)?;
        if policy == parse_json(file, &self.applied(file)?)? {
            return Ok(self.original.clone());
        }

        let original = parse_json(file, &self.original)?;
        let before = policy.clone();
        if let Some(scopes) = policy.pointer_mut(&format!("/transports/{TRANSPORT}")).and_then(Value::as_object_mut) {
            for (scope, requirements) in &self.scopes {
                if scopes.get(scope) != Some(&json!(requirements)) {
                    continue;
                }
                match original["transports"][TRANSPORT].get(scope) {
                    Some(former) => scopes.insert(scope.clone(), former.clone()),
                    None => scopes.remove(scope),
                };
            }
        }
        Ok(if policy == before { current.to_owned() } else { format!("{policy:#}\n") })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ORIGINAL: &str = r#"{"default": [{"type": "insecureAcceptAnything"}],
        "transports": {"docker": {"*.signed.example": [{"type": "signedBy", "keyPath": "key"}]}}}"#;

    fn changed() -> (PolicyChange, Value) {
        let kept = ["docker.io", "a.signed.example/team"].map(str::to_owned);
        let change = PolicyChange::keeping_only(Path::new(FILE_NAME), ORIGINAL, &kept).unwrap().unwrap();
        let policy = change.applied(Path::new(FILE_NAME)).unwrap().parse().unwrap();
        (change, policy)
    }

    #[test]
    fn refusing_other_hosts_keeps_the_requirements_of_the_remaining_ones() {
        let (_, policy) = changed();

        let scopes = &policy["transports"]["docker"];
        assert_eq!(scopes[""], json!([{"type": "reject"}]));
        assert_eq!(scopes["docker.io"], policy["default"]);
        assert_eq!(scopes["a.signed.example/team"], json!([{"type": "signedBy", "keyPath": "key"}]));
    }

    #[test]
    fn undoing_the_change_restores_the_text_or_keeps_later_edits() {
        let (change, mut policy) = changed();
        let undone = |policy: &Value| change.undone(Path::new(FILE_NAME), &policy.to_string()).unwrap();
        assert_eq!(undone(&policy), ORIGINAL);

        let mut expected: Value = ORIGINAL.parse().unwrap();
        for policy in [&mut policy, &mut expected] {
            policy["transports"]["docker"]["docker.io"] = json!([{"type": "reject"}]);
        }
        assert_eq!(undone(&policy).parse::<Value>().unwrap(), expected);
    }

    #[test]
    fn the_most_specific_scope_decides_for_a_host() {
        let [any, none, gpg, sigstore, unknown] =
            ["insecureAcceptAnything", "reject", "signedBy", "sigstoreSigned", "new"]
                .map(|kind| json!([{"type": kind}]));

        for (default, scopes, is_required) in [
            (&any, json!({}), false),
            (&none, json!({}), false),
            (&gpg, json!({}), true),
            (&unknown, json!({}), true),
            (&any, json!({"": sigstore}), true),
            (&gpg, json!({"": any}), false),
            (&any, json!({"a.example.com": gpg}), true),
            (&any, json!({"a.example.com": any, "a.example.com/team/app:1": sigstore}), true),
            (&any, json!({"*.com": gpg}), true),
            (&any, json!({"*.com": gpg, "*.example.com": any}), false),
            (&gpg, json!({"*.example.com": gpg, "a.example.com": any}), false),
            (&any, json!({"a.example.com:5000": gpg, "a.example.community/app": gpg, "*.a.example.com": gpg}), false),
        ] {
            let policy = json!({"default": default, "transports": {"docker": scopes, "dir": {"": gpg}}});

            let parsed = SignaturePolicy::deserialize(&policy).unwrap();

            assert_eq!(parsed.requires_signatures("a.example.com"), is_required, "{policy}");
        }
    }
}

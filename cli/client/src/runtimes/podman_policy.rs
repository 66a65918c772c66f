//! Reads `policy.json`, which says for which images podman, buildah and skopeo require a signature.
//!
//! They choose the rule by an image's name, but look for its signature under the address that they download it from.
//! With a mirror, they therefore find none (<https://github.com/containers/image/issues/1175>).

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;

use serde::Deserialize;

use super::podman::{USER_DIR, host_patterns, is_below};
use super::{Machine, broken, read_json};

const FILE_NAME: &str = "policy.json";
/// The transport of images in registries.
const TRANSPORT: &str = "docker";

#[derive(Debug, Deserialize)]
pub(crate) struct SignaturePolicy {
    #[serde(skip)]
    pub(crate) file: PathBuf,
    default: Vec<Requirement>,
    /// The requirements by transport and scope.
    #[serde(default)]
    transports: BTreeMap<String, BTreeMap<String, Vec<Requirement>>>,
}

#[derive(Debug, Deserialize)]
struct Requirement {
    #[serde(rename = "type")]
    kind: String,
}

impl SignaturePolicy {
    /// The policies that a configuration affects. A user's own policy replaces the system's, but only for that user.
    pub(crate) fn affected(machine: &Machine, is_for_user: bool) -> io::Result<Vec<Self>> {
        let mut policies = Vec::new();
        if let Some(home) = &machine.home {
            policies.extend(Self::read(home.join(USER_DIR).join(FILE_NAME))?);
        }
        if policies.is_empty() || !is_for_user {
            policies.extend(Self::read(machine.etc.join("containers").join(FILE_NAME))?);
        }
        Ok(policies)
    }

    fn read(file: PathBuf) -> io::Result<Option<Self>> {
        let Some(json) = read_json(&file)? else { return Ok(None) };
        let policy = Self::deserialize(json).map_err(|error| broken(&file, &error.to_string()))?;
        Ok(Some(Self { file, ..policy }))
    }

    /// Whether any image of `host` needs a signature. A requirement of an unknown kind counts as such a need.
    pub(crate) fn requires_signatures(&self, host: &str) -> bool {
        let scopes = self.transports.get(TRANSPORT);
        let of_host = host_patterns(host).chain([String::new()]).find_map(|scope| scopes?.get(&scope));
        let of_paths = scopes.into_iter().flatten().filter(|(scope, _)| is_below(scope, host)).map(|(_, list)| list);

        let mut requirements = of_paths.chain([of_host.unwrap_or(&self.default)]).flatten();
        requirements.any(|requirement| !["insecureAcceptAnything", "reject"].contains(&requirement.kind.as_str()))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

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

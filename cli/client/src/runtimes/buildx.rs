//! Generates the configuration of BuildKit, for builders that run outside the Docker engine.
//!
//! A mirror in `buildkitd.toml` always falls back to the origin. Only a source policy can prevent that: it renames each
//! image to one with Roadstead's prefix before BuildKit resolves it
//! (<https://docs.docker.com/build/building/variables/#experimental_buildkit_source_policy>).

use std::path::Path;

use serde_json::{Value, json};

use super::{Address, Mode};

/// The file that `docker buildx create` gives to a new builder, unless it is told to use another.
pub(crate) const SETTINGS_FILE: &str = "buildkitd.default.toml";
pub(crate) const POLICY_FILE: &str = "roadstead-policy.json";
/// The environment variable from which Buildx takes the path of a source policy, for each build.
pub(crate) const POLICY_VARIABLE: &str = "EXPERIMENTAL_BUILDKIT_SOURCE_POLICY";

/// Makes the virtual registry at `address` the mirror of `hosts`. `authorities` is the file with the server's CA.
pub(crate) fn buildkitd_toml(address: &Address, hosts: &[&str], authorities: Option<&Path>) -> String {
    let prefix = address.prefix();
    let mut tables: Vec<_> =
        hosts.iter().map(|host| format!("[registry.\"{host}\"]\n  mirrors = [\"{prefix}\"]\n")).collect();

    let mut of_server = String::new();
    if address.is_plain_http {
        of_server += "  http = true\n";
    }
    if let Some(path) = authorities {
        of_server += &format!("  ca = [{}]\n", toml::Value::from(path.display().to_string()));
    }
    if !of_server.is_empty() {
        tables.push(format!("[registry.\"{}\"]\n{of_server}", address.host));
    }
    tables.join("\n")
}

/// The rules of a source policy. `fallback` has none, so that the variable can stay set in both modes.
pub(crate) fn policy_rules(address: &Address, hosts: &[&str], mode: Mode) -> Vec<Value> {
    if mode == Mode::Fallback {
        return Vec::new();
    }

    let rule = |host: &&str| {
        json!({
            "action": "CONVERT",
            "selector": {"identifier": format!("docker-image://{host}/*")},
            "updates": {"identifier": format!("docker-image://{}/${{1}}", address.prefix_of(host))},
        })
    };
    hosts.iter().map(rule).collect()
}

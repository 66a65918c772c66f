//! Generates the configuration of BuildKit, for builders that run outside the Docker engine.
//!
//! A mirror in `buildkitd.toml` always falls back to the origin. Only a source policy can prevent that: it renames each
//! image to one with Roadstead's prefix before BuildKit resolves it
//! (<https://docs.docker.com/build/building/variables/#experimental_buildkit_source_policy>).

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::Path;

use serde_json::{Value, json};

use super::Address;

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

/// The rules of a source policy that send the images of `hosts` to Roadstead.
pub(crate) fn rules_for_hosts(address: &Address, hosts: &[&str]) -> Vec<Value> {
    let rule = |host: &&str| {
        json!({
            "action": "CONVERT",
            "selector": {"identifier": format!("docker-image://{host}/*")},
            "updates": {"identifier": format!("docker-image://{}/${{1}}", address.prefix_of(host))},
        })
    };
    hosts.iter().map(rule).collect()
}

/// The rules that follow [`rules_for_hosts`] to cover all other hosts, except the `exempt` ones and the builder's own
/// machine. BuildKit applies the rules again to a converted name, so Roadstead's host must be exempt.
pub(crate) fn rules_for_other_hosts(address: &Address, exempt: &[String]) -> Vec<Value> {
    const LOCAL: [&str; 2] = ["localhost", "127.0.0.1"];

    let hosts = exempt.iter().map(String::as_str).chain(LOCAL);
    let (with_port, without_port): (Vec<&str>, Vec<&str>) = hosts.partition(|host| host.contains(':'));
    let others = format!("^docker-image://({})/(.*)$", any_host_except(&without_port));

    let mut rules = vec![
        json!({
            "action": "CONVERT",
            "selector": {"identifier": others, "match_type": "REGEX"},
            "updates": {"identifier": format!("docker-image://{}/${{1}}/${{2}}", address.prefix())},
        }),
        // The path of an image cannot have a port. Of the rules that allow or deny a name, the last one wins.
        json!({"action": "DENY", "selector": {"identifier": "^docker-image://[^/]*:", "match_type": "REGEX"}}),
    ];
    let allowed = with_port.iter().map(|host| format!("{host}/*")).chain(LOCAL.map(|host| format!("{host}:*")));
    rules.extend(
        allowed.map(|names| json!({"action": "ALLOW", "selector": {"identifier": format!("docker-image://{names}")}})),
    );
    rules
}

/// A regular expression for every host without a port that is not among `hosts`. Go's expressions have no negation, so
/// it spells out each place at which a host can differ from them.
fn any_host_except(hosts: &[&str]) -> String {
    let mut rests: BTreeMap<String, Vec<&str>> = BTreeMap::new();
    for host in hosts {
        let mut chars = host.chars();
        let Some(first) = chars.next() else { continue };
        let literal = if first.is_ascii_alphanumeric() { first.to_string() } else { format!("\\{first}") };
        rests.entry(literal).or_default().push(chars.as_str());
    }

    let mut expression = format!("(?:[^/:{}][^/:]*", rests.keys().map(String::as_str).collect::<String>());
    for (first, rests) in &rests {
        write!(expression, "|{first}{}", any_host_except(rests)).expect("a string accepts any text");
    }
    expression + if hosts.contains(&"") { ")" } else { "|)" }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_matches_if_it_differs_from_each_exempt_one_or_is_shorter_or_longer() {
        assert_eq!(any_host_except(&["a"]), "(?:[^/:a][^/:]*|a(?:[^/:][^/:]*)|)");
        assert_eq!(any_host_except(&["a.", "a"]), r"(?:[^/:a][^/:]*|a(?:[^/:\.][^/:]*|\.(?:[^/:][^/:]*))|)");
    }
}

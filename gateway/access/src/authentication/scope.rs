//! Scopes of tokens: the repositories that a token is valid for (distribution's token scope documentation).

use roadstead_base::oci::pull_path::RepositoryAddress;
use roadstead_proto::configuration::registry::RegistryId;
use roadstead_proto::image::name::RepositoryName;

/// The maximum number of scopes in one token. Docker requests one or two.
const SCOPES_MAX: usize = 20;

/// The repositories that may be pulled.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Scopes(Vec<RepositoryAddress>);

impl Scopes {
    /// Parses the `scope` parameters of a token request into a list of repositories without duplicates. Each parameter
    /// may hold several scopes. Scopes other than pulls are ignored, because only pulls are ever granted. If a scope
    /// does not select a virtual registry, `registry` is used.
    pub fn requested<'a>(parameters: impl Iterator<Item = &'a str>, registry: Option<RegistryId>) -> Self {
        let mut addresses = Vec::new();
        for scope in parameters.flat_map(str::split_ascii_whitespace) {
            let Some(mut address) = parse_pull_scope(scope) else { continue };
            address.registry = address.registry.or(registry);
            if addresses.len() < SCOPES_MAX && !addresses.contains(&address) {
                addresses.push(address);
            }
        }
        Self(addresses)
    }

    /// Whether a repository may be pulled.
    pub fn contains(&self, registry: Option<RegistryId>, repository: &RepositoryName) -> bool {
        self.0.iter().any(|address| address.registry == registry && address.repository == *repository)
    }

    pub fn iter(&self) -> impl Iterator<Item = &RepositoryAddress> {
        self.0.iter()
    }
}

impl FromIterator<RepositoryAddress> for Scopes {
    fn from_iter<I: IntoIterator<Item = RepositoryAddress>>(addresses: I) -> Self {
        Self(addresses.into_iter().collect())
    }
}

/// Parses `repository:<name>:<actions>` if one of the actions is a pull. The name may contain no colon.
fn parse_pull_scope(scope: &str) -> Option<RepositoryAddress> {
    let (name, actions) = scope.strip_prefix("repository:")?.split_once(':')?;
    if !actions.split(',').any(|action| matches!(action, "pull" | "*")) {
        return None;
    }
    RepositoryAddress::parse(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn requested(parameters: &[&str]) -> Vec<String> {
        Scopes::requested(parameters.iter().copied(), None).iter().map(ToString::to_string).collect()
    }

    #[test]
    fn names_without_a_registry_belong_to_the_registry_of_the_endpoint() {
        let parameters = ["repository:a/b:pull", "repository:virtual_registries/container/1/a/b:pull"];
        let scopes = Scopes::requested(parameters.into_iter(), Some(RegistryId(7)));
        let addresses: Vec<String> = scopes.iter().map(ToString::to_string).collect();
        assert_eq!(addresses, ["virtual_registries/container/7/a/b", "virtual_registries/container/1/a/b"]);
    }

    #[test]
    fn several_parameters_with_several_scopes() {
        let addresses = requested(&[
            "repository:virtual_registries/container/1/library/alpine:pull repository:b:pull,push",
            "repository:c/d:*",
            "repository:b:pull",
        ]);
        assert_eq!(addresses, ["virtual_registries/container/1/library/alpine", "b", "c/d"]);
    }

    #[test]
    fn scopes_other_than_pulls_of_repositories_are_ignored() {
        for scope in [
            "",
            "registry:catalog:*",
            "repository:a:push",
            "repository:a:",
            "repository:a",
            "repository::pull",
            "repository:A:pull",
            "repository:virtual_registries/container/x/a:pull",
            "repository(plugin):a:pull",
        ] {
            assert_eq!(requested(&[scope]), [""; 0], "{scope}");
        }
    }

    #[test]
    fn the_number_of_scopes_is_limited() {
        let many = (0..SCOPES_MAX + 5).map(|at| format!("repository:a{at}:pull")).collect::<Vec<_>>().join(" ");
        assert_eq!(requested(&[&many]).len(), SCOPES_MAX);
    }
}

//! Images as people name them: in commands, Kubernetes manifests, compose files and pull commands.
//!
//! `nginx:1.27`, `docker.io/library/nginx:1.27` and `docker pull nginx:1.27` are the same image. A name of one word means
//! `library/…` at Docker Hub and its mirrors only. At other registries it means itself.

use std::str::FromStr;

use super::name::{Reference, RepositoryName, Tag};
use super::namespace::Namespace;
use crate::configuration::registry::RegistryId;
use crate::configuration::upstream::UpstreamSettings;

/// The path of a pull from Roadstead, after the host.
const PULL_PATH: &str = "virtual_registries/container/";
/// Options of pull commands that take no value. The word after any other option may be a password.
const SWITCHES: [&str; 12] = [
    "--all",
    "--all-platforms",
    "--all-tags",
    "--insecure",
    "--local",
    "--plain-http",
    "--quiet",
    "--skip-verify",
    "--tls-verify",
    "-a",
    "-k",
    "-q",
];

/// A parsed image reference.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ImageReference {
    /// The virtual registry, if the image is pulled from Roadstead by its path.
    pub registry: Option<RegistryId>,
    /// The host, such as `quay.io`.
    pub namespace: Option<Namespace>,
    /// With `library/` only if the text has it, or names Docker Hub. See [`Self::repositories`].
    pub repository: RepositoryName,
    /// A digest takes precedence over a tag.
    pub reference: Option<Reference>,
}

/// The text is not a valid [`ImageReference`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("is no image reference: write it as for docker pull, such as library/alpine:3.20")]
pub struct ImageReferenceError;

/// The image that a command of a container client pulls; a description if it names none or several, so that its passwords are not repeated. Any other text is returned as it is.
pub fn without_command(text: &str) -> &str {
    let words: Vec<&str> = text.split_whitespace().map(|word| word.trim_matches(['"', '\''])).collect();
    if let Some(image) = words.iter().find_map(|word| word.strip_prefix("docker://")) {
        return image;
    }
    let Some(program) = words.iter().skip(1).position(|word| *word == "pull") else { return text.trim() };
    let takes_value = |word: &str| word.starts_with('-') && !word.contains('=') && !SWITCHES.contains(&word);
    let mut images = words[program + 1..].windows(2).filter(|pair| !takes_value(pair[0]) && !pair[1].starts_with('-'));
    match (images.next(), images.next()) {
        (Some(pair), None) => pair[1],
        _ => "a pull command without a single image",
    }
}

/// The part of an image's name that a registry sees: without a pull command, a host and the path of a virtual registry. The
/// text may be a pattern.
pub fn without_registry(text: &str) -> &str {
    split(without_command(text)).map_or(text, |(_, _, name)| name)
}

/// Splits off the virtual registry or the host.
fn split(image: &str) -> Option<(Option<RegistryId>, Option<Namespace>, &str)> {
    if let Some((_, path)) = image.split_once(PULL_PATH) {
        let (registry, name) = path.split_once('/')?;
        return Some((Some(RegistryId(registry.parse().ok()?)), None, name));
    }
    let with_host =
        image.split_once('/').and_then(|(host, name)| Some((None, Some(Namespace::host(host).ok()?), name)));
    Some(with_host.unwrap_or((None, None, image)))
}

/// The name of an official image at Docker Hub, if this is a name of one word.
fn official(repository: &RepositoryName) -> Option<RepositoryName> {
    repository.has_one_segment().then(|| format!("library/{repository}").parse().ok())?
}

impl FromStr for ImageReference {
    type Err = ImageReferenceError;

    /// Parses `[host/]repository[:tag][@digest]`, alone or in a pull command.
    fn from_str(text: &str) -> Result<Self, ImageReferenceError> {
        fn part<T: FromStr>(text: &str) -> Result<T, ImageReferenceError> {
            text.parse().map_err(|_| ImageReferenceError)
        }
        let (registry, namespace, name) = split(without_command(text)).ok_or(ImageReferenceError)?;
        let (name, digest) = match name.split_once('@') {
            Some((name, digest)) => (name, Some(Reference::Digest(part(digest)?))),
            None => (name, None),
        };
        let (name, tag) = match name.rsplit_once(':') {
            Some((name, tag)) => (name, Some(Reference::Tag(part(tag)?))),
            None => (name, None),
        };
        let mut repository = part(name)?;
        if namespace.as_ref().is_some_and(Namespace::is_docker_hub) {
            repository = official(&repository).unwrap_or(repository);
        }
        Ok(Self { registry, namespace, repository, reference: digest.or(tag) })
    }
}

impl ImageReference {
    /// The tag or digest that a client pulls.
    pub fn reference_or_latest(&self) -> Reference {
        let latest = || Reference::Tag("latest".parse::<Tag>().expect("it is a tag"));
        self.reference.clone().unwrap_or_else(latest)
    }

    /// The repository at Docker Hub and its mirrors. A name with the path of a virtual registry is pulled as it is.
    pub fn repository_at_docker_hub(&self) -> RepositoryName {
        let is_short = self.registry.is_none() && self.namespace.is_none();
        official(&self.repository).filter(|_| is_short).unwrap_or_else(|| self.repository.clone())
    }

    /// The repositories that it may mean at these upstreams of a registry. The first one that exists is meant.
    /// `has_hub`: whether the registry has an upstream for Docker Hub.
    pub fn repositories(&self, upstreams: &[&UpstreamSettings], has_hub: bool) -> Vec<RepositoryName> {
        let written = self.repository.clone();
        let official = self.repository_at_docker_hub();
        let is_owned = upstreams.iter().any(|upstream| !upstream.is_docker_hub() && upstream.policy().owns(&written));
        if official == written || is_owned {
            vec![written]
        } else if !has_hub {
            // An upstream may be a mirror of Docker Hub without saying so.
            let may_be_mirror = upstreams.iter().any(|upstream| upstream.stands_for.is_none());
            [written].into_iter().chain(may_be_mirror.then_some(official)).collect()
        } else if upstreams.iter().all(|upstream| upstream.is_docker_hub()) {
            vec![official]
        } else {
            vec![official, written]
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::configuration::rule::OwnedImages;

    #[test]
    fn references_are_read_as_container_engines_read_them() {
        let digest = format!("sha256:{}", "a".repeat(64));
        for (image, registry, namespace, repository, reference) in [
            ("alpine", None, None, "alpine", "latest"),
            ("grafana/grafana:11", None, None, "grafana/grafana", "11"),
            (&format!("a/b:1@{digest}"), None, None, "a/b", digest.as_str()),
            ("docker.io/alpine:3.20", None, Some("docker.io"), "library/alpine", "3.20"),
            ("quay.io/prometheus/prometheus:v3", None, Some("quay.io"), "prometheus/prometheus", "v3"),
            ("localhost:5000/tool", None, Some("localhost:5000"), "tool", "latest"),
            ("ci.example/virtual_registries/container/7/library/alpine:3", Some(7), None, "library/alpine", "3"),
        ] {
            let parsed: ImageReference = image.parse().unwrap();
            let found = (parsed.registry.map(|id| id.0), parsed.namespace.as_ref().map(Namespace::as_str));
            assert_eq!(found, (registry, namespace), "{image}");
            assert_eq!(parsed.repository.as_str(), repository);
            assert_eq!(parsed.reference_or_latest().to_string(), reference);
        }
        let invalid = ["", "${IMAGE}", "quay.io/", "Alpine", "a:", "a@sha256:1", "a b", "docker pull", "pull a"];
        for image in invalid.into_iter().chain(["host/virtual_registries/container/x/a"]) {
            assert_eq!(image.parse::<ImageReference>(), Err(ImageReferenceError), "{image}");
        }
    }

    #[test]
    fn a_pasted_command_names_its_image() {
        for command in [
            "nginx:1.27",
            "docker pull nginx:1.27",
            "$ sudo docker image pull -q 'nginx:1.27'\n",
            "podman pull --tls-verify=false nginx:1.27 --platform linux/arm64",
            "ctr -n k8s.io images pull --user robot:secret nginx:1.27",
            "oras pull nginx:1.27 -u robot -p secret --retry 3",
            "skopeo copy --all docker://nginx:1.27 dir:nginx",
        ] {
            assert_eq!(without_command(command), "nginx:1.27", "{command}");
        }
        for command in ["podman pull --creds robot:secret a b", "docker pull a && docker pull b"] {
            assert!(command.parse::<ImageReference>().is_err() && !without_command(command).contains("secret"));
        }
        assert_eq!(without_registry("docker pull quay.io/team/*:1"), "team/*:1");
        assert_eq!(without_registry("host/virtual_registries/container/1/a/b"), "a/b");
    }

    #[test]
    fn one_word_is_an_official_image_at_docker_hub_and_its_mirrors_only() {
        let upstream = |url: &str| UpstreamSettings::new("a", url.parse().unwrap());
        let hub = upstream("https://docker.io");
        let other = upstream("https://internal.example");
        let mirror = UpstreamSettings { stands_for: Some(Namespace::docker_hub()), ..other.clone() };
        let quay = UpstreamSettings { stands_for: "quay.io".parse().ok(), ..other.clone() };
        let owner = UpstreamSettings { owns: OwnedImages::parse(&["tool"]).unwrap(), ..other.clone() };
        for (image, upstreams, expected) in [
            ("tool", &[&hub][..], &["library/tool"][..]),
            ("tool", &[&mirror], &["library/tool"]),
            ("tool", &[&quay], &["tool"]),
            ("tool", &[&other], &["tool", "library/tool"]),
            ("tool", &[&other, &hub], &["library/tool", "tool"]),
            ("tool", &[&owner, &hub], &["tool"]),
            ("internal.example/tool", &[&other, &hub], &["tool"]),
            ("host/virtual_registries/container/1/tool", &[&hub], &["tool"]),
        ] {
            let has_hub = upstreams.iter().any(|upstream| upstream.is_docker_hub());
            let found = image.parse::<ImageReference>().unwrap().repositories(upstreams, has_hub);
            assert_eq!(found.iter().map(RepositoryName::as_str).collect::<Vec<_>>(), expected, "{image}");
        }
    }
}

//! How each client is configured, and how it pulls.

use std::collections::BTreeMap;
use std::path::Path;

use roadstead_synthetic::content::{Content, digest_of};
use roadstead_testkit::documentation::{self, Text};
use roadstead_testkit::{Process, Sandbox, files, http_client};
use serde_json::Value;

use crate::support::GATEWAY;
use crate::support::distribution::{ACCEPT, ADDRESS, digest};
use crate::support::engines::{docker_version, remove_images, start_containerd, start_docker, use_given_docker};

pub const HOSTS_TOML: &str = "/etc/containerd/certs.d/docker.io/hosts.toml";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Client {
    Docker,
    Podman,
    Buildah,
    Skopeo,
    Containerd,
    /// Its Python library, because Debian does not have the command.
    Oras,
    /// Plain requests, for content that no installed client supports.
    Http,
}

/// The result of a pull: the digest of each file by its path, and what the client says about the image under other keys.
pub type Pulled = BTreeMap<String, String>;

/// A chapter of the clients' page, with the address and the image of the tests.
pub fn chapter(heading: &str) -> Text {
    documentation::page("guides/clients")
        .chapter(heading)
        .with("roadstead.example:8080", GATEWAY)
        .with("alpine:3.20", "tiny:1")
}

pub fn documented_file(heading: &str, path: &str) -> String {
    chapter(heading).block_after(&format!("`{path}`:")).0
}

impl Client {
    /// Writes its configuration as the documentation has it, and starts its daemon if it has one.
    pub fn set_up(self, sandbox: &Sandbox) -> Option<Process> {
        match self {
            Self::Docker => {
                use_given_docker(sandbox);
                let heading = if docker_version(sandbox) < 25 { "Docker before version 25" } else { "Docker" };
                return Some(start_docker(sandbox, &documented_file(heading, "/etc/docker/daemon.json")));
            }
            Self::Containerd => {
                sandbox.write(HOSTS_TOML, &documented_file("containerd", HOSTS_TOML));
                return Some(start_containerd(sandbox));
            }
            Self::Podman | Self::Buildah | Self::Skopeo => {
                let path = "/etc/containers/registries.conf";
                let direct = format!("\n[[registry]]\nlocation = '{ADDRESS}'\ninsecure = true\n");
                sandbox.write(path, &(documented_file("Podman, Buildah and Skopeo", path) + &direct));
            }
            Self::Oras => sandbox.write("pull.py", &documented_file("ORAS", "pull.py")),
            Self::Http => {}
        }
        None
    }

    /// Whether it unpacks images.
    pub fn is_engine(self) -> bool {
        !matches!(self, Self::Skopeo | Self::Oras | Self::Http)
    }

    /// Removes what the client has, and pulls a name.
    pub async fn pull(self, sandbox: &Sandbox, name: &str) -> Pulled {
        let run = |line: &str| sandbox.run(&format!("rm -rf pulled; mkdir pulled; {line}"));
        let unpack = "cp -a $root/bin $root/srv pulled";

        let identity = match self {
            Self::Docker => run(&format!(
                "{{ {}; docker pull -q {name}; container=$(docker container create {name}); \
                    docker export $container | tar -x -C pulled bin srv; docker container rm $container; }} >&2; \
                 docker image inspect -f '{{{{.Id}}}} {{{{index .RepoDigests 0}}}}' {name} | sed 's/ .*@/ /'",
                remove_images("docker")
            )),
            Self::Podman => run(&format!(
                "{{ {}; podman pull -q {name}; root=$(podman image mount {name}); {unpack}; podman image unmount {name}; }} >&2; \
                 podman image inspect -f '{{{{.Id}}}} {{{{.Digest}}}}' {name}",
                remove_images("podman")
            )),
            Self::Buildah => run(&format!(
                "{{ buildah rm -a; buildah rmi -af; buildah pull -q {name}; container=$(buildah from --pull-never {name}); \
                    root=$(buildah mount $container); {unpack}; }} >&2; \
                 buildah inspect -f '{{{{.FromImageID}}}} {{{{.FromImageDigest}}}}' $container"
            )),
            Self::Containerd => {
                sandbox.run(remove_images("containerd"));
                assert_eq!(sandbox.run("ctr content ls -q"), "");
                let option =
                    if name.starts_with("docker.io/") { "--hosts-dir /etc/containerd/certs.d" } else { "--plain-http" };
                run(&format!(
                    "root=$PWD/mounted; mkdir -p $root; \
                     {{ ctr images pull {option} {name}; ctr images mount {name} $root; {unpack}; ctr images unmount --rm $root; }} >&2; \
                     ctr images ls name=={name} | awk 'NR == 2 {{ print $2, $3 }}'; ctr content ls -q | sort"
                ))
            }
            Self::Skopeo => run(&format!("skopeo copy -q --all docker://{name} dir:pulled")),
            Self::Oras => run(&format!("python3 pull.py {name} pulled >&2")),
            Self::Http => return pull_by_requests(name).await,
        };

        let mut pulled = describe(&sandbox.path("pulled"));
        assert!(!pulled.is_empty(), "{self:?} has pulled no file of {name}");
        pulled.insert("identity".to_owned(), identity);
        pulled
    }
}

fn describe(directory: &Path) -> Pulled {
    let describe = |file: &Path| match file.read_link() {
        Ok(target) => format!("link to {}", target.display()),
        Err(_) => digest_of(&std::fs::read(file).unwrap()),
    };
    files(directory)
        .iter()
        .map(|file| (file.strip_prefix(directory).unwrap().display().to_string(), describe(file)))
        .collect()
}

/// Requests all manifests and blobs behind a name, however deeply nested. Returns the headers that clients rely on, by digest.
async fn pull_by_requests(name: &str) -> Pulled {
    let (host, path) = name.split_once('/').unwrap();
    let (repository, reference) = path.split_once('@').or_else(|| path.rsplit_once(':')).unwrap();
    // Names of Docker Hub are requested from Roadstead as containerd does.
    let (host, query) = if host == "docker.io" { (GATEWAY, "?ns=docker.io") } else { (host, "") };
    let client = http_client();
    let mut pulled = Pulled::new();
    let mut pending = vec![("manifests", reference.to_owned())];
    while let Some((kind, reference)) = pending.pop() {
        let url = format!("http://{host}/v2/{repository}/{kind}/{reference}{query}");
        // Debian's registry names a SHA-512 blob by its SHA-256 in the last of these.
        let names = &["content-length", "content-type", "docker-content-digest"][..if kind == "blobs" { 2 } else { 3 }];
        let headers = |answer: &reqwest::Response| {
            format!("{:?}", names.iter().map(|name| answer.headers().get(*name)).collect::<Vec<_>>())
        };
        let get = client.get(&url).header("accept", ACCEPT).send().await.unwrap().error_for_status().unwrap();
        let head = client.head(&url).header("accept", ACCEPT).send().await.unwrap();
        assert_eq!(headers(&get), headers(&head), "GET and HEAD of {url}");

        let body = get.bytes().await.unwrap();
        let actual =
            if reference.starts_with("sha512:") { Content::literal(body.clone()).sha512() } else { digest_of(&body) };
        assert!(!reference.contains(':') || actual == reference, "{url} has the digest {actual}");
        pulled.insert(actual, headers(&head));
        if kind == "manifests" {
            let manifest: Value = serde_json::from_slice(&body).unwrap();
            let list = |key: &str| manifest[key].as_array().into_iter().flatten();
            pending.extend(list("manifests").map(|child| ("manifests", digest(child).to_owned())));
            pending
                .extend(list("layers").chain(manifest.get("config")).map(|child| ("blobs", digest(child).to_owned())));
        }
    }
    pulled
}

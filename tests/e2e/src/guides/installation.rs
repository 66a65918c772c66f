//! What the guides assume: the server of "One server" at `images.example.com`, Docker, and the registries that they name.

use std::sync::Arc;

use roadstead_synthetic::registry::{Auth, Authority, Config, Credentials, Tls, Upstream};
use roadstead_testkit::documentation::{Text, is_printed, page};
use roadstead_testkit::{Process, Roadstead, Sandbox};

use crate::support::engines::start_docker;
use crate::support::public_registries::{self, CA_FILE};
use crate::support::push_attested;

const PRIVATE_HOSTS: [&str; 2] = ["registry.example.com", "registry.team-b.example"];
const SECRETS: &str = "/run/credentials/roadstead.service";
const DATA: &str = "/var/lib/roadstead/serve";

pub struct Installation {
    _roadstead: Roadstead,
    _docker: Process,
    _private: Upstream,
    public: Vec<Upstream>,
    /// Signs the certificates of further registries, which the server trusts.
    authority: Arc<Authority>,
    pub sandbox: Sandbox,
}

impl Installation {
    pub async fn start() -> Self {
        Self::with_tables("").await
    }

    /// The server also has these tables in its configuration.
    pub async fn with_tables(tables: &str) -> Self {
        let sandbox = Sandbox::new();
        let public = public_registries::start(&sandbox).await;
        push_attested(&public[0], "library/python", "3.13", 10);
        sandbox.set("HUB_USER", "user");
        sandbox.set("HUB_PASSWORD", "secret");
        for file in ["hub.password", "robot.password", &format!("{SECRETS}/secret_oidc")] {
            sandbox.write(file, "secret");
        }
        let authority = Arc::new(Authority::new("company"));
        let private = start_private_registry(&sandbox, Arc::clone(&authority)).await;
        let roadstead = start_server(&sandbox, tables, &format!("--upstream-ca {CA_FILE}"));

        let docker = start_docker(&sandbox, "{}");
        sandbox.set("DOCKER_BUILDKIT", "1");
        // The sandbox has no systemd. This is the `ExecReload` of Docker's unit, and the wait for its effect.
        let reload = "until docker info | grep -q 'Registry Mirrors'; do sleep 0.1; done";
        sandbox.write(
            "bin/systemctl",
            &format!("#!/bin/sh -e\n[ \"$*\" = 'reload docker' ]\nkill -HUP {}\n{reload}", docker.id()),
        );
        sandbox.run(
            "chmod +x bin/systemctl; docker login -u admin --password-stdin images.example.com <<<$ROADSTEAD_TOKEN",
        );
        Self { _roadstead: roadstead, _docker: docker, _private: private, public, authority, sandbox }
    }

    #[track_caller]
    pub fn follow(&self, name: &str) -> String {
        follow(&self.sandbox, &page(name))
    }

    /// Starts a stand-in for ghcr.io, and returns it with the digest of its `org/tool:1`.
    pub async fn start_ghcr(&self) -> (Upstream, String) {
        self.sandbox.run("echo 127.21.0.2 ghcr.io >>/etc/hosts");
        let tls = Tls { names: vec!["ghcr.io".to_owned()], ..Tls::new(Arc::clone(&self.authority)) };
        let config = Config { listen: ([127, 21, 0, 2], 443).into(), tls: Some(tls), ..Config::default() };

        let upstream = Upstream::start(config).await.unwrap();
        let digest = push_attested(&upstream, "org/tool", "1", 22);
        (upstream, digest)
    }

    /// Moves `library/python:3.13` at Docker Hub to a new image, and returns its digest.
    pub fn rebuild_python(&self, seed: u64) -> String {
        push_attested(&self.public[0], "library/python", "3.13", seed)
    }
}

/// Writes the files of a page and runs its commands, in one shell. They must succeed, and print the lines that the page shows.
#[track_caller]
pub fn follow(sandbox: &Sandbox, text: &Text) -> String {
    let mut script = vec!["set -x".to_owned()];
    let mut shown = String::new();
    for block in text.blocks() {
        if let Some(path) = block.file_name() {
            script.push(format!("cat >{path} <<'END'\n{}END", block.content.0));
        } else if block.is_run() {
            script.extend(block.content.commands());
            shown += &block.content.0.replace("\\\n", "");
        }
    }
    assert!(!shown.is_empty(), "no commands in:\n{}", text.0);
    let printed = sandbox.run(&script.join("\n"));
    println!("{printed}");
    for line in shown.lines().filter(|line| !line.starts_with("$ ")) {
        assert!(is_printed(line, &printed), "the commands did not print `{line}`");
    }
    printed
}

async fn start_private_registry(sandbox: &Sandbox, authority: Arc<Authority>) -> Upstream {
    sandbox.write(CA_FILE, &format!("{}\n{}", sandbox.read(CA_FILE), authority.pem()));
    sandbox.run(&format!("echo 127.21.0.1 {} >>/etc/hosts", PRIVATE_HOSTS.join(" ")));
    let config = Config {
        listen: ([127, 21, 0, 1], 443).into(),
        tls: Some(Tls { names: PRIVATE_HOSTS.map(str::to_owned).into(), ..Tls::new(authority) }),
        auth: Auth::Basic(Credentials::new("robot", "secret")),
        ..Config::default()
    };
    let upstream = Upstream::start(config).await.unwrap();
    push_attested(&upstream, "platform/app", "1.0", 20);
    push_attested(&upstream, "team-b/app", "1.0", 21);
    upstream
}

pub fn start_server(sandbox: &Sandbox, tables: &str, options: &str) -> Roadstead {
    sandbox.run(&format!(
        "echo 127.0.0.1 images.example.com >>/etc/hosts; mkdir -p {SECRETS}
         openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=images.example.com \
            -addext subjectAltName=DNS:images.example.com -keyout {SECRETS}/secret_tls.key -out {SECRETS}/secret_tls.pem"
    ));
    for variable in ["SSL_CERT_FILE", "CURL_CA_BUNDLE", "ROADSTEAD_CA"] {
        sandbox.set(variable, format!("{SECRETS}/secret_tls.pem"));
    }
    // The upstreams have port 443 of other loopback addresses.
    let settings = page("running/one-server").block_after("<!-- file: serve -->").with("0.0.0.0", "127.0.0.1");
    sandbox.write("serve.toml", &(settings.0 + tables));
    let roadstead = sandbox.serve(&format!("--config serve.toml --data-dir {DATA} {options}"));
    sandbox.set("ROADSTEAD_URL", "https://images.example.com");
    sandbox.set("ROADSTEAD_TOKEN", sandbox.read(&format!("{DATA}/admin-token")));
    roadstead
}

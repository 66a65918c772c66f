//! A runner with a current Docker, containerd and podman, a server, two origins under their real names, and two
//! without an upstream.

use roadstead_testkit::{Process, Roadstead, Sandbox};

use crate::support::distribution::{ADDRESS, Distribution};
use crate::support::engines::{DOCKER_SETTINGS, start_containerd, use_current_docker};
use crate::support::public_registries::CA_FILE;

/// Engines skip certificate checks for loopback addresses, so the servers get other ones.
pub const ORIGINS_ADDRESS: &str = "10.77.0.2";
pub const SERVER_ADDRESS: &str = "10.77.0.3";
const ORIGIN_HOSTS: [&str; 5] =
    ["docker.io", "index.docker.io", "registry-1.docker.io", "registry.hub.docker.com", "ghcr.io"];
/// Origins without an upstream. The first has a public address, which exists only in the test's network namespace.
pub const PUBLIC_HOST: &str = "registry.vendor.example.org";
pub const PRIVATE_HOST: &str = "registry.example.com";
const PUBLIC_ADDRESS: &str = "11.77.0.2";
const NEW_CERTIFICATE: &str = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes";
pub const CONTAINERD_STORE: &str = r#"{"features": {"containerd-snapshotter": true}}"#;

pub const CRI_SETTINGS: &str =
    "version = 3\n[plugins.'io.containerd.cri.v1.images'.registry]\nconfig_path = '/etc/containerd/certs.d'\n";

/// The account that may push to the origins, and pull their private images below `acme/`.
pub const USER: &str = "acme";
pub const PASSWORD: &str = "secret";

/// nginx gives the registry TLS and access control, and logs who has sent which credentials. While the file `outage`
/// exists, it answers 503. While `layer-outage` exists, it does so for blobs only. One host denies access with
/// a web page, and the others as a registry does.
const ORIGINS_CONF: &str = r#"
    daemon off;
    user root;
    events {}
    http {
        log_format requests '$request_method $uri "$http_user_agent" "$http_authorization"';
        access_log DIRECTORY/origins.log requests;
        map $request_method$uri $realm {
            ~^(GET|HEAD)/v2/(?!acme/). off;
            default registry;
        }
        map $host $denial {
            PUBLIC_HOST '<html><body>401 Authorization Required</body></html>';
            default '{"errors": [{"code": "UNAUTHORIZED", "message": "authentication required"}]}';
        }
        server {
            listen ORIGINS_ADDRESS:443 ssl;
            listen PUBLIC_ADDRESS:443 ssl;
            ssl_certificate DIRECTORY/origins.pem;
            ssl_certificate_key DIRECTORY/origins.key;
            client_max_body_size 0;
            set $failing "";
            auth_basic $realm;
            auth_basic_user_file DIRECTORY/htpasswd;
            error_page 401 @denied;
            location @denied { return 401 $denial; }
            location / {
                if (-e DIRECTORY/layer-outage) { set $failing $uri; }
                if ($failing ~ /blobs/sha) { return 503; }
                if (-e DIRECTORY/outage) { return 503; }
                proxy_pass http://REGISTRY_ADDRESS;
                proxy_set_header Host $host;
                proxy_set_header X-Forwarded-Proto https;
            }
        }
    }"#;

/// How a runner learns of the company's CA, which has issued the server's certificate. No image has that CA.
#[derive(Clone, Copy)]
pub enum Trust {
    /// `roadstead` is given the CA, and the engines learn of it only through `client-config`.
    Option,
    /// The CA is in the runner's trust store, so no command is given it.
    System,
}

pub struct RunnerFixture<'a> {
    pub sandbox: &'a Sandbox,
    /// The registry behind all origins.
    pub registry: Distribution<'a>,
    _roadstead: Roadstead,
    _processes: [Process; 2],
    docker: Process,
}

impl<'a> RunnerFixture<'a> {
    /// Starts everything. No engine is configured yet, and `ROADSTEAD_TOKEN` is the admin token.
    pub fn start(sandbox: &'a Sandbox) -> Self {
        Self::with_trust(sandbox, Trust::Option)
    }

    pub fn with_trust(sandbox: &'a Sandbox, trust: Trust) -> Self {
        Self::with_containerd(sandbox, trust, start_containerd)
    }

    /// Like [`Self::start`], but with a current podman, and with containerd 2.1 set up as on a Kubernetes node.
    pub fn start_current(sandbox: &'a Sandbox) -> Self {
        sandbox.run("ln -s $TOOLS/podman/bin/podman bin/");
        // This build of podman ignores the system's drop-ins. With this file, the installer writes the user's instead.
        sandbox.write(".config/containers/registries.conf", "");
        Self::with_containerd(sandbox, Trust::Option, start_cri)
    }

    fn with_containerd(sandbox: &'a Sandbox, trust: Trust, start_containerd: impl Fn(&Sandbox) -> Process) -> Self {
        sandbox.run(&format!("ip address add 10.77.0.1/24 dev lo; ip address add {PUBLIC_ADDRESS}/32 dev lo"));
        sandbox.hosts(&format!(
            "{ORIGINS_ADDRESS} {} {PRIVATE_HOST}\n{PUBLIC_ADDRESS} {PUBLIC_HOST}\n{SERVER_ADDRESS} images.example.com",
            ORIGIN_HOSTS.join(" ")
        ));
        create_certificate(sandbox, "origins", &[&ORIGIN_HOSTS[..], &[PUBLIC_HOST, PRIVATE_HOST]].concat());
        sandbox.run(&format!(
            "{NEW_CERTIFICATE} -subj /CN=company -keyout company.key -out company.pem
             {NEW_CERTIFICATE} -subj /CN=server -keyout server.key -out server.pem -CA company.pem -CAkey company.key \
             -addext basicConstraints=CA:FALSE -addext subjectAltName=DNS:images.example.com
             cp origins.pem system.pem"
        ));
        sandbox.set("SSL_CERT_FILE", sandbox.path("system.pem"));
        match trust {
            Trust::Option => sandbox.set("ROADSTEAD_CA", sandbox.path("company.pem")),
            Trust::System => _ = sandbox.run("cat company.pem >>system.pem"),
        }

        let registry = Distribution::start(sandbox);
        let origins = start_origins(sandbox);
        let roadstead = sandbox.serve(&format!(
            "--listen {SERVER_ADDRESS}:443 --tls-certificate server.pem --tls-key server.key \
             --upstream-ca origins.pem --allow-upstream-network {ORIGINS_ADDRESS}"
        ));
        sandbox.set("ROADSTEAD_URL", "https://images.example.com");
        sandbox.set("ROADSTEAD_TOKEN", sandbox.read("roadstead-data/admin-token"));

        prepare_podmans_helper(sandbox);
        let containerd = start_containerd(sandbox);
        let docker = start_current_docker(sandbox);
        Self { sandbox, registry, _roadstead: roadstead, _processes: [origins, containerd], docker }
    }

    pub fn with_docker_restarted(self) -> Self {
        self.docker.stop();
        Self { docker: start_dockerd(self.sandbox), ..self }
    }

    /// Creates the token `pool`, and configures all engines with it.
    pub fn enforce(&self) {
        self.sandbox.run("roadstead token create pool --output json | jq -r .token >runner.token");
        self.install("enforce");
    }

    pub fn install(&self, mode: &str) {
        for engine in ["docker", "containerd", "podman"] {
            self.sandbox
                .run(&format!("roadstead client-config install {engine} --mode {mode} --token-file runner.token"));
        }
    }

    /// The log lines of the requests that the origins have received from anyone but Roadstead.
    pub fn direct_requests(&self) -> Vec<String> {
        let log = self.sandbox.read("origins.log");
        log.lines().filter(|line| !line.to_lowercase().contains("\"roadstead/")).map(str::to_owned).collect()
    }
}

/// Gives the installer a folder for podman's credential helper.
pub fn prepare_podmans_helper(sandbox: &Sandbox) {
    sandbox.run("mount -t tmpfs programs /usr/local/bin");
    sandbox.set("PATH", sandbox.run("echo $PATH:/usr/local/bin"));
}

/// Lets engines that start later reach the synthetic public registries directly.
pub fn trust_public_registries(sandbox: &Sandbox) {
    sandbox.run(&format!("cat {CA_FILE} $SSL_CERT_FILE >trusted.pem"));
    sandbox.set("SSL_CERT_FILE", sandbox.path("trusted.pem"));
}

pub fn create_certificate(sandbox: &Sandbox, name: &str, hosts: &[&str]) {
    sandbox.run(&format!(
        "{NEW_CERTIFICATE} -subj /CN={name} -addext subjectAltName=DNS:{} -keyout {name}.key -out {name}.pem",
        hosts.join(",DNS:")
    ));
}

fn start_origins(sandbox: &Sandbox) -> Process {
    let settings = ORIGINS_CONF
        .replace("DIRECTORY", &sandbox.path("").display().to_string())
        .replace("ORIGINS_ADDRESS", ORIGINS_ADDRESS)
        .replace("PUBLIC_ADDRESS", PUBLIC_ADDRESS)
        .replace("PUBLIC_HOST", PUBLIC_HOST)
        .replace("REGISTRY_ADDRESS", ADDRESS);
    sandbox.write("origins.conf", &settings);
    sandbox.write("htpasswd", &format!("{USER}:{{PLAIN}}{PASSWORD}\n"));

    let nginx = sandbox.start("origins", "nginx -e stderr -c $PWD/origins.conf");
    sandbox
        .until(&format!("curl -fsS --cacert origins.pem -A roadstead/probe -u {USER}:{PASSWORD} https://ghcr.io/v2/"));
    nginx
}

/// Starts containerd 2.1, set up as on a Kubernetes node.
pub fn start_cri(sandbox: &Sandbox) -> Process {
    sandbox.run("ln -s $TOOLS/containerd/usr/bin/* bin/");
    sandbox.write("/etc/containerd/config.toml", CRI_SETTINGS);
    let engine = sandbox.start("containerd", "containerd");
    sandbox.until("ctr version");
    engine
}

pub fn start_current_docker(sandbox: &Sandbox) -> Process {
    use_current_docker(sandbox);
    sandbox.write(DOCKER_SETTINGS, CONTAINERD_STORE);
    start_dockerd(sandbox)
}

fn start_dockerd(sandbox: &Sandbox) -> Process {
    let engine = sandbox.start("dockerd", "dockerd");
    sandbox.until("docker version");
    engine
}

//! Runs one case: directly, and through Roadstead.

use std::fs;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use roadstead_synthetic::image::{Form, Image};
use roadstead_synthetic::index::Index;
use roadstead_synthetic::registry::{Config, Profile, Upstream};
use roadstead_testkit::{Process, Roadstead, Sandbox, TIMEOUT};
use serde_json::json;
use tokio::runtime::Runtime;
use tokio_util::task::AbortOnDropHandle;

use super::cases::{Case, LAYER_SIZE, Pull};
use crate::support::api::api;
use crate::support::engines::start_containerd;
use crate::support::{ADMIN_TOKEN_FILE, GATEWAY, is_long};

/// The time limit of a pull that may fail. Under some faults a client retries for minutes, or reads for ever. On a slow
/// machine, the limit can only cause a comparison to be skipped.
const PATIENCE: Duration = Duration::from_secs(10);
/// How often the responses that a fault has suspended are resumed.
const RELEASE_EVERY: Duration = Duration::from_millis(500);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Client {
    /// Waits and retries after a 429. Podman, Buildah and CRI-O use the same library.
    Skopeo,
    /// Retries at once after a 408 or 429, and resumes interrupted responses.
    Containerd,
}

/// The result of a pull. The error is the client's last line.
type Outcome = Result<(), String>;

/// The results of one case.
pub struct Trial {
    /// Whether the case's fault, if it has one, affected a request of the direct pull.
    pub has_met_the_fault: bool,
    /// Whether the affected image was pulled directly.
    pub succeeds_directly: bool,
    /// The pulls that failed only through Roadstead, with their errors.
    pub differences: Vec<(Pull, String)>,
}

/// A client and a Roadstead. Trials share nothing else: each has upstreams with their own addresses and content, and
/// its own virtual registry, so that all caches are cold.
pub struct Bench {
    client: Client,
    runtime: Runtime,
    next_site: AtomicU32,
    _roadstead: Roadstead,
    _containerd: Option<Process>,
    sandbox: Sandbox,
}

/// An upstream that is set up for a case.
struct Site {
    number: u32,
    upstream: Arc<Upstream>,
    _releases: AbortOnDropHandle<()>,
}

/// Where a client pulls from.
struct Source {
    prefix: String,
    /// `USER:PASSWORD`.
    login: Option<String>,
}

impl Bench {
    pub fn start(client: Client) -> Self {
        let sandbox = Sandbox::new();
        // The clients sync every file, which is slow on a real disk. The long run has too many images for memory.
        sandbox.add_disk("pulled", 1024);
        if !is_long() {
            sandbox.add_disk("/var/lib/containers", 1024);
            sandbox.add_disk("/var/lib/containerd", 1024);
        }

        Self {
            client,
            runtime: Runtime::new().unwrap(),
            next_site: AtomicU32::new(1),
            _roadstead: sandbox.serve(""),
            _containerd: (client == Client::Containerd).then(|| start_containerd(&sandbox)),
            sandbox,
        }
    }

    pub fn run(&self, case: &Case) -> Trial {
        let direct_site = self.start_site(case);
        let account = Profile::credentials();
        let login = case.signs_in.then(|| format!("{}:{}", account.user, account.password));
        let direct = Source { prefix: direct_site.upstream.addr().to_string(), login };

        let succeeds_directly = self.pull(case, &direct_site, &direct, Pull::Affected, PATIENCE).is_ok();
        let has_met_the_fault = case.disturbance.is_none() || direct_site.upstream.faults_applied() > 0;
        let mut trial = Trial { has_met_the_fault, succeeds_directly, differences: Vec::new() };

        // Only the other image is left to compare, and the case in which the same fault persists is harder on it.
        if !succeeds_directly && case.is_brief() && !case.affects_all_repositories() && !is_long() {
            return trial;
        }

        // The affected image is pulled even if that failed directly, because the attempt must not harm the other pull.
        let site = self.start_site(case);
        let roadstead = self.add_registry(case, &site);
        let limit = if succeeds_directly { TIMEOUT } else { PATIENCE };
        if let Err(error) = self.pull(case, &site, &roadstead, Pull::Affected, limit)
            && succeeds_directly
        {
            trial.differences.push((Pull::Affected, error));
        }

        if let Err(error) = self.pull(case, &site, &roadstead, Pull::Unaffected, TIMEOUT) {
            let control = self.pull(case, &direct_site, &direct, Pull::Unaffected, TIMEOUT);
            assert_eq!(control, Ok(()), "{case}: the fault was meant to spare the other image");
            trial.differences.push((Pull::Unaffected, error));
        }
        trial
    }

    fn start_site(&self, case: &Case) -> Site {
        let number = self.next_site.fetch_add(1, Ordering::Relaxed);
        let [_, _, high, low] = number.to_be_bytes();
        let cdn = Ipv4Addr::new(127, 2, high, low);
        let config = Config {
            listen: ([127, 1, high, low], 5000).into(),
            cdn_listen: (cdn, 5000).into(),
            cdn_host: Some(cdn.to_string()),
            ..case.config.clone()
        };
        let upstream = Arc::new(self.runtime.block_on(Upstream::start(config)).unwrap());

        let image = |seed, layers: &[u64]| {
            let builder = Image::builder(seed).layers(layers);
            if case.config.untyped_manifests { builder.untyped() } else { builder }.build()
        };
        let affected = image(u64::from(number) * 2, &[LAYER_SIZE; 3]);
        upstream.set_faults(case.faults(&affected));
        if case.has_affected_image {
            upstream.push(&case.repository(Pull::Affected), "1", &Index::new(Form::Oci, vec![affected]));
        }
        upstream.push(&case.repository(Pull::Unaffected), "1", &image(u64::from(number) * 2 + 1, &[1000]));

        let releases = self.runtime.spawn(release_regularly(Arc::clone(&upstream)));
        Site { number, upstream, _releases: AbortOnDropHandle::new(releases) }
    }

    /// Creates a virtual registry whose only upstream is the site.
    fn add_registry(&self, case: &Case, site: &Site) -> Source {
        let name = format!("site-{}", site.number);
        // The number of registries in a group is limited.
        let group = 1 + site.number / 100;
        let registries = format!("/api/v4/groups/{group}/-/virtual_registries/container/registries");
        let id = api(&self.sandbox, "POST", &registries, json!({ "name": name }))["id"].clone();

        let mut upstream = json!({ "name": name, "url": site.upstream.url() });
        if case.signs_in {
            upstream["username"] = Profile::credentials().user.into();
            upstream["password"] = Profile::credentials().password.into();
        }
        let upstreams = format!("/api/v4/virtual_registries/container/registries/{id}/upstreams");
        api(&self.sandbox, "POST", &upstreams, upstream);

        let login = format!("token:{}", self.sandbox.read(ADMIN_TOKEN_FILE));
        Source { prefix: format!("{GATEWAY}/virtual_registries/container/{id}"), login: Some(login) }
    }

    /// Pulls an image with all its blobs. Both clients verify the digests.
    fn pull(&self, case: &Case, site: &Site, source: &Source, pull: Pull, limit: Duration) -> Outcome {
        if pull == Pull::Unaffected && case.affects_all_repositories() {
            site.upstream.set_faults([]);
        }

        let name = format!("{}/{}:1", source.prefix, case.requested_repository(pull));
        let folder = format!("pulled/{}", site.number);
        let mut command = self.sandbox.program("timeout");
        command.args(["--verbose", "--signal=KILL", &limit.as_secs().to_string()]);
        match self.client {
            Client::Skopeo => {
                command.args(["skopeo", "copy", "--quiet", "--all", "--src-tls-verify=false"]);
                command.args(source.login.iter().map(|login| format!("--src-creds={login}")));
                command.args([format!("docker://{name}"), format!("dir:{folder}")]);
            }
            Client::Containerd => {
                command.args(["ctr", "content", "fetch", "--all-platforms", "--plain-http"]);
                command.args(source.login.iter().map(|login| format!("--user={login}")));
                command.arg(name);
            }
        }

        let output = command.output().unwrap();
        let _ = fs::remove_dir_all(self.sandbox.path(&folder));
        if output.status.success() {
            return Ok(());
        }
        Err(String::from_utf8_lossy(&output.stderr).trim().lines().last().unwrap_or_default().to_owned())
    }
}

/// Ends each `Hold` and `Hang`. The clients have no timeouts, so a direct pull would otherwise never succeed.
async fn release_regularly(upstream: Arc<Upstream>) {
    let mut ticks = tokio::time::interval(RELEASE_EVERY);
    loop {
        ticks.tick().await;
        upstream.release();
    }
}

//! Pulls an image with a client of this machine and checks that it came through the server.

use std::fmt;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::bail;
use roadstead_api::{Cause, FullRegistry, Pulled, PulledQuery, Time, WhyQuery, v1};
use roadstead_cli_common::api::{Api, ApiError};
use roadstead_cli_common::exit::progress;
use roadstead_cli_common::text_forms::shown;
use roadstead_cli_common::time_limits::POLL_EVERY;
use roadstead_proto::image_reference::{ImageReference, without_registry};
use roadstead_proto::text::shell_word;

use super::Check;
use super::Outcome::{Failed, Passed, Warning};
use super::clients::ClientState;
use crate::error::{ClientError, Result};
use crate::find::Named as _;
use crate::runtimes::docker::DockerEngine;
use crate::runtimes::{HUB, InstalledClient, Machine, Mode, Runtime, cri};

/// How long to wait for the test pull to appear in the audit log. A server process records its own pulls as soon as
/// they end. In a cluster, the wait may be too short if one process serves the pull and another answers the audit
/// query.
const AUDITED_WITHIN: Duration = Duration::from_secs(10);

/// A host that has no upstream, and that no name server knows.
const UNKNOWN_HOST: &str = "roadstead-doctor.invalid";

/// A pull with a container client.
pub(super) struct TestPull {
    puller: Puller,
    /// The virtual registry that should receive the pull.
    registry: u64,
    /// The name that is requested from that registry, without the server's host and the prefix.
    image: String,
    way: Way,
}

/// What makes the pull.
enum Puller {
    Program {
        program: PathBuf,
        arguments: Vec<String>,
    },
    /// The daemon's service for Kubernetes.
    Cri {
        socket: PathBuf,
        image: String,
    },
}

/// How the pull is meant to reach Roadstead.
enum Way {
    /// By the image's usual name, which tests the client's configuration for that host.
    Route {
        host: String,
        mode: Mode,
        /// Whether the client runs in a virtual machine, and so has another address than this command.
        is_in_virtual_machine: bool,
    },
    /// By a name that begins with the server's host and the prefix.
    Prefix(Option<MissingRoute>),
}

impl Puller {
    /// Pulls by the usual name, in the way that the machine's workloads do.
    async fn by_name(client: &InstalledClient, machine: &Machine, name: String) -> Self {
        if client.runtime == Runtime::Containerd {
            // On a node, `ctr` must not stand in for a CRI service that is broken or out of reach.
            let socket = cri::socket(machine);
            if cri::has_kubelet(machine) || cri::probe(&socket).await.is_ok() {
                return Self::Cri { socket, image: name };
            }
        }
        Self::Program { program: client.program.clone(), arguments: client.runtime.pull_by_name(machine, &name) }
    }

    /// Runs the client. The error is the last line of its output.
    async fn run(&self) -> Result<(), String> {
        progress(format_args!("Running {self}"));
        let (program, arguments) = match self {
            Self::Program { program, arguments } => (program, arguments),
            Self::Cri { socket, image } => return cri::pull(socket, image).await.map_err(|message| shown(&message)),
        };

        let output = Command::new(program).args(arguments).stdin(Stdio::null()).output();
        let output = output.map_err(|error| error.to_string())?;
        if output.status.success() {
            return Ok(());
        }

        let said = String::from_utf8_lossy(&output.stderr);
        Err(shown(said.lines().rev().find(|line| !line.trim().is_empty()).unwrap_or("no error message")))
    }
}

impl fmt::Display for Puller {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Program { program, arguments } => {
                let quoted = |word: &String| if word.starts_with("--") { word.clone() } else { shell_word(word) };
                let arguments: Vec<_> = arguments.iter().map(quoted).collect();
                write!(f, "`{} {}`", shell_word(program.display()), arguments.join(" "))
            }
            Self::Cri { socket, image } => write!(f, "a CRI pull at {} of `{image}`", socket.display()),
        }
    }
}

/// The client has no configuration that sends the image's host to Roadstead.
struct MissingRoute {
    client: &'static str,
    host: String,
    /// Whether the virtual registry requires a token.
    needs_token: bool,
}

impl MissingRoute {
    /// Adds the likely cause and its remedy to the `failure` of a pull through the virtual registry with this ID.
    fn explain(&self, api: &Api, registry: u64, failure: &str) -> String {
        let Self { client, host, needs_token } = self;
        let token_hint = if *needs_token {
            format!(" The registry requires a token, and doctor does not pass its own token to {client}.")
        } else {
            String::new()
        };
        format!(
            "{client} is not configured to pull from {host} through Roadstead.{token_hint} To configure it, run \
             `roadstead client-config install {client} --mode enforce --url {} --registry {registry} --token-file \
             FILE` with the runner's token. The registry's prefix was tried instead, and {failure}",
            shell_word(api.url())
        )
    }
}

impl TestPull {
    /// Prepares a pull of `name`, which is written as for `docker pull`.
    pub(super) async fn new(
        name: &str,
        state: &ClientState,
        machine: &Machine,
        registries: &[FullRegistry],
    ) -> Result<Self> {
        let ClientState { client, address, .. } = state;
        let image: ImageReference = name.parse().map_err(|_| ClientError::NoImage(name.to_owned()))?;
        let selected = registries.iter().find(|registry| registry.id() == address.registry);
        let image = image
            .with_prefix(|prefix| FullRegistry::with_prefix(registries, prefix).filter(|id| id.0 == address.registry))
            .unwrap_or(image);

        let host = image.namespace.as_ref().map_or(HUB, |host| host.as_str());
        let suffix = without_registry(name).trim_start_matches(|char| !matches!(char, ':' | '@'));
        let path = format!("{}{suffix}", image.repository);

        if let Some(route) = state.route(host)
            && let Some(registry) = route.registry(registries).filter(|registry| state.is_served(registry, route))
        {
            let puller = Puller::by_name(client, machine, format!("{host}/{path}")).await;
            let is_in_virtual_machine = client.engine.as_ref().is_some_and(DockerEngine::is_desktop);
            let way = Way::Route { host: host.to_owned(), mode: route.mode, is_in_virtual_machine };
            return Ok(Self { puller, registry: registry.id(), image: path, way });
        }

        let missing_route = state.route(host).is_none().then(|| MissingRoute {
            client: client.runtime.name(),
            host: host.to_owned(),
            needs_token: selected.is_some_and(|registry| registry.needs_token),
        });

        let mut in_name = path.clone();
        if let Some(host) = image.namespace.as_ref().filter(|host| !host.is_docker_hub()) {
            let is_served = |registry: &FullRegistry| {
                let can_be_created = registry.creates_upstreams && host.without_port() == host.as_str();
                can_be_created || registry.mirrors.iter().any(|served| served == host.as_str())
            };
            if !selected.is_some_and(is_served) {
                let registry = selected.map_or_else(|| address.registry.to_string(), FullRegistry::argument);
                bail!(roadstead_api::unknown_host(host, &registry));
            }
            // A host with a port is left out, because a repository path cannot contain a colon.
            if !host.as_str().contains(':') {
                in_name = format!("{host}/{path}");
            }
        }
        let arguments = client.runtime.pull_by_prefix(address, &in_name);
        let puller = Puller::Program { program: client.program.clone(), arguments };
        Ok(Self { puller, registry: address.registry, image: in_name, way: Way::Prefix(missing_route) })
    }

    /// Pulls the image, and checks that this server has served it to this machine.
    pub(super) async fn expect_success(&self, api: &Api) -> Check {
        let Self { puller, registry, image, way } = self;
        let before = match pulled(api, *registry, image, None).await {
            Ok(before) => before,
            Err(error) => return Check::failed("pull", &error),
        };

        if let Err(message) = puller.run().await {
            let failure = format!("{puller} failed: {message}");
            let says = match way {
                Way::Prefix(Some(missing)) => missing.explain(api, *registry, &failure),
                _ => failure,
            };
            return Check::new("pull", Failed, says);
        }

        // In a busy fleet, another runner may pull the same image at the same time.
        let needs_own_address = matches!(way, Way::Route { is_in_virtual_machine: false, .. });
        let is_proof = |after: &Pulled| after.pulled && (after.is_from_caller || !needs_own_address);
        let (outcome, result) = match wait_for_record(api, *registry, image, &before, is_proof).await {
            Ok(after) if is_proof(&after) => match way {
                Way::Route { .. } => (Passed, "was served by Roadstead: it is in the audit log"),
                Way::Prefix(_) => {
                    (Passed, "was served by Roadstead. This tests the prefix, not a mirror configuration")
                }
            },
            Ok(after) if after.pulled => (
                Failed,
                "may have come from elsewhere: Roadstead served the image, but not to this command's address. If the \
                 engine has another address, as behind a proxy, test with --refused instead",
            ),
            Ok(_) => (
                Failed,
                "came from elsewhere: Roadstead did not serve it; reload the engine, and check its log for \
                 configuration errors",
            ),
            Err(error) => return Check::failed("pull", &error),
        };
        Check::new("pull", outcome, format!("{puller} {result}"))
    }

    /// Tries to pull the image, and checks that this server refuses it and that the client then gives up.
    pub(super) async fn expect_refusal(&self, api: &Api) -> Check {
        let check = |outcome, result: &str| Check::new("refusal", outcome, format!("{} {result}", self.puller));
        let Way::Route { host, mode, .. } = &self.way else {
            return Check::new("refusal", Failed, "the client does not send pulls from this image's host to Roadstead");
        };

        let before = match pulled(api, self.registry, &self.image, None).await {
            Ok(before) => before,
            Err(error) => return Check::failed("refusal", &error),
        };
        let result = self.puller.run().await;
        let is_refused = match has_failed(api, &self.image, Some(Cause::Rule), &before).await {
            Ok(is_refused) => is_refused,
            Err(error) => return Check::failed("refusal", &error),
        };

        // The recorded refusal may be another machine's, so the client's own error has to name Roadstead too.
        match result {
            Ok(()) if is_refused && *mode == Mode::Fallback => check(
                Failed,
                "was refused by Roadstead, but the client got the image from elsewhere. To prevent that, run \
                 `roadstead client-config mode enforce`",
            ),
            Ok(()) if is_refused => {
                check(Failed, "was refused by Roadstead, but the client got the image from elsewhere")
            }
            Ok(()) => check(Failed, "succeeded: either no rule refuses the image, or the pull bypassed Roadstead"),
            Err(message) if !is_refused || !(message.contains(&api.host()) || message.contains("(request ")) => {
                check(Failed, &format!("failed, but not because of a rule: {message}"))
            }
            Err(_) if *mode == Mode::Fallback => {
                check(Failed, "was refused by Roadstead, but failed only because the client's fallback failed too")
            }
            Err(_) => check(
                Passed,
                &format!("failed as expected, because Roadstead refused the image. Refusals are enforced for {host}"),
            ),
        }
    }
}

/// Checks that the client asks Roadstead about a host without an upstream. `None` if its files do not tell it to.
///
/// The host does not exist, so any answer is Roadstead's. A client that falls back may print only its failure to connect
/// to the host, so the server's records decide then.
pub(super) async fn try_host_without_upstream(api: &Api, state: &ClientState, machine: &Machine) -> Option<Check> {
    let route = state.route(UNKNOWN_HOST)?;
    let image = format!("{UNKNOWN_HOST}/probe:1");
    let before = match pulled(api, state.address.registry, &image, None).await {
        Ok(before) => before,
        Err(error) => return Some(Check::failed("any host", &error)),
    };
    let puller = Puller::by_name(&state.client, machine, image.clone()).await;
    let message = puller.run().await.err().unwrap_or_default();

    let has_tried_origin = message.contains(&format!("{UNKNOWN_HOST}/v2/"));
    let mut is_answered = !has_tried_origin
        && (message.ends_with("not found") || message.contains("(request ") || message.contains(&api.host()));
    if route.mode == Mode::Fallback && !is_answered {
        is_answered = match has_failed(api, &image, None, &before).await {
            Ok(is_recorded) => is_recorded,
            Err(error) => return Some(Check::failed("any host", &error)),
        };
    }

    let (outcome, result) = match route.mode {
        Mode::Enforce if is_answered => (Passed, "reached Roadstead, so rules also apply to hosts without an upstream".to_owned()),
        Mode::Fallback if is_answered => (Passed, "reached Roadstead first, although that host has no upstream".to_owned()),
        _ if has_tried_origin => (
            Failed,
            "bypassed Roadstead, so rules are not enforced for hosts without an upstream. Reload the engine, and check \
             its log for configuration errors"
                .to_owned(),
        ),
        _ => (Warning, format!("does not show whether hosts without an upstream reach Roadstead: {message}")),
    };
    Some(Check::new("any host", outcome, format!("{puller} {result}")))
}

/// Polls the server until it reports a failed pull of `image` since `before.now_ms`, with this cause if one is given.
async fn has_failed(api: &Api, image: &str, cause: Option<Cause>, before: &Pulled) -> Result<bool, ApiError> {
    let deadline = Instant::now() + AUDITED_WITHIN;
    let query = WhyQuery { text: Some(image.to_owned()), cause, limit: Some(1) };
    loop {
        let why = api.call("look for the refusal", v1::WHY.fields(&query)).await?;
        let refused_at = why.stories.first().and_then(|story| Time::parse(story.at.as_str()));
        if refused_at.is_some_and(|at| at.0 >= before.now_ms) {
            return Ok(true);
        }
        if Instant::now() > deadline {
            return Ok(false);
        }
        tokio::time::sleep(POLL_EVERY).await;
    }
}

/// Polls the server until it reports a pull of `image` since `before.now_ms` that `is_proof` accepts, or until the
/// deadline. Returns the last answer.
async fn wait_for_record(
    api: &Api,
    registry: u64,
    image: &str,
    before: &Pulled,
    is_proof: impl Fn(&Pulled) -> bool,
) -> Result<Pulled, ApiError> {
    let deadline = Instant::now() + AUDITED_WITHIN + Duration::from_secs(before.delay_seconds.min(3600));
    if before.delay_seconds > 0 {
        progress(format_args!(
            "If another gateway served the pull, its audit record can take up to {} s to appear.",
            before.delay_seconds
        ));
    }

    loop {
        let after = pulled(api, registry, image, Some(before.now_ms)).await?;
        if is_proof(&after) || Instant::now() > deadline {
            return Ok(after);
        }
        tokio::time::sleep(POLL_EVERY).await;
    }
}

async fn pulled(api: &Api, registry: u64, image: &str, since_ms: Option<u64>) -> Result<Pulled, ApiError> {
    let query = PulledQuery { registry_id: registry, image: image.to_owned(), since_ms };
    Ok(api.call("look for the pull", v1::SHOW_PULLED.fields(&query)).await?.into_value())
}

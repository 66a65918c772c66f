//! Pulls an image with a client of this machine and checks that it came through the server.

use std::path::Path;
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
use super::Outcome::{Failed, Passed};
use super::clients::{ClientState, serves};
use crate::error::{ClientError, Result};
use crate::find::Named as _;
use crate::runtimes::{HUB, Machine};

/// How long to wait for the test pull to appear in the audit log. A server process records its own pulls as soon as
/// they end. In a cluster, the wait may be too short if one process serves the pull and another answers the audit
/// query.
const AUDITED_WITHIN: Duration = Duration::from_secs(10);

/// A pull with a container client.
pub(super) struct TestPull<'a> {
    program: &'a Path,
    arguments: Vec<String>,
    /// The virtual registry that should receive the pull.
    registry: u64,
    /// The name that is requested from that registry, without the server's host and the prefix.
    image: String,
    /// Whether the image is pulled by its usual name, which tests the client's configuration. Otherwise the name begins
    /// with the server's host and the prefix.
    uses_mirror: bool,
    missing_route: Option<MissingRoute>,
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
             FILE` with the pool's token. The registry's prefix was tried instead, and {failure}",
            shell_word(api.url())
        )
    }
}

impl<'a> TestPull<'a> {
    /// Prepares a pull of `name`, which is written as for `docker pull`.
    pub(super) fn new(
        name: &str,
        state: &'a ClientState,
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
            && let Some(registry) = route.registry(registries).filter(|registry| serves(registry, route))
        {
            let arguments = client.runtime.pull_by_name(machine, &format!("{host}/{path}"));
            return Ok(Self {
                program: &client.program,
                arguments,
                registry: registry.id(),
                image: path,
                uses_mirror: true,
                missing_route: None,
            });
        }

        let missing_route = state.route(host).is_none().then(|| MissingRoute {
            client: client.runtime.name(),
            host: host.to_owned(),
            needs_token: selected.is_some_and(|registry| registry.needs_token),
        });

        let mut in_name = path.clone();
        if let Some(host) = image.namespace.as_ref().filter(|host| !host.is_docker_hub()) {
            if selected.is_none_or(|registry| !registry.mirrors.iter().any(|served| served == host.as_str())) {
                bail!(roadstead_api::unknown_host(host, address.registry));
            }
            // A host with a port is left out, because a repository path cannot contain a colon.
            if !host.as_str().contains(':') {
                in_name = format!("{host}/{path}");
            }
        }
        let arguments = client.runtime.pull_by_prefix(address, &in_name);
        Ok(Self {
            program: &client.program,
            arguments,
            registry: address.registry,
            image: in_name,
            uses_mirror: false,
            missing_route,
        })
    }

    fn command_line(&self) -> String {
        let quoted = |word: &String| if word.starts_with("--") { word.clone() } else { shell_word(word) };
        let arguments: Vec<_> = self.arguments.iter().map(quoted).collect();
        format!("{} {}", shell_word(self.program.display()), arguments.join(" "))
    }

    /// Runs the client. The error is the last line of its output.
    fn run(&self) -> Result<(), String> {
        progress(format_args!("$ {}", self.command_line()));
        let output = Command::new(self.program).args(&self.arguments).stdin(Stdio::null()).output();
        let output = output.map_err(|error| error.to_string())?;
        if output.status.success() {
            return Ok(());
        }

        let said = String::from_utf8_lossy(&output.stderr);
        Err(shown(said.lines().rev().find(|line| !line.trim().is_empty()).unwrap_or("no error message")))
    }

    /// Pulls the image, and checks that this server has served it.
    pub(super) async fn expect_success(&self, api: &Api) -> Check {
        let command = self.command_line();
        let before = match pulled(api, self.registry, &self.image, None).await {
            Ok(before) => before,
            Err(error) => return Check::failed("pull", &error),
        };

        if let Err(message) = self.run() {
            let failure = format!("`{command}` failed: {message}");
            let says = match &self.missing_route {
                Some(missing) => missing.explain(api, self.registry, &failure),
                None => failure,
            };
            return Check::new("pull", Failed, says);
        }

        let (outcome, result) = match is_served(api, self.registry, &self.image, &before).await {
            Ok(true) if self.uses_mirror => (Passed, "was served by Roadstead: it is in the audit log"),
            Ok(true) => (Passed, "was served by Roadstead. This tests the prefix, not a mirror configuration"),
            Ok(false) => (
                Failed,
                "came from elsewhere: Roadstead did not serve it; reload the engine, and check its log for \
                 configuration errors",
            ),
            Err(error) => return Check::failed("pull", &error),
        };
        Check::new("pull", outcome, format!("`{command}` {result}"))
    }

    /// Tries to pull the image, and checks that this server refuses it and that the client then gives up.
    pub(super) async fn expect_refusal(&self, api: &Api) -> Check {
        let command = self.command_line();
        let check = |outcome, result: &str| Check::new("refusal", outcome, format!("`{command}` {result}"));
        if !self.uses_mirror {
            return Check::new("refusal", Failed, "the client does not send pulls from this image's host to Roadstead");
        }

        let before = match pulled(api, self.registry, &self.image, None).await {
            Ok(before) => before,
            Err(error) => return Check::failed("refusal", &error),
        };
        let result = self.run();
        match (is_refused(api, &self.image, &before).await, result) {
            (Err(error), _) => Check::failed("refusal", &error),
            (Ok(true), Err(_)) => check(Passed, "failed as expected, because Roadstead refused the image"),
            (Ok(true), Ok(())) => {
                check(Failed, "was refused by Roadstead, but the client got the image from elsewhere")
            }
            (Ok(false), Ok(())) => {
                check(Failed, "succeeded: either no rule refuses the image, or the pull bypassed Roadstead")
            }
            (Ok(false), Err(message)) => check(Failed, &format!("failed, but not because of a rule: {message}")),
        }
    }
}

/// Polls the server until it reports that a rule has refused `image` since `before.now_ms`.
async fn is_refused(api: &Api, image: &str, before: &Pulled) -> Result<bool, ApiError> {
    let deadline = Instant::now() + AUDITED_WITHIN;
    let query = WhyQuery { text: Some(image.to_owned()), cause: Some(Cause::Rule), limit: Some(1) };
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

/// Polls the server until it reports a pull of `image` that is newer than `before.now_ms`. Returns `false` if none
/// appears before the deadline.
async fn is_served(api: &Api, registry: u64, image: &str, before: &Pulled) -> Result<bool, ApiError> {
    let deadline = Instant::now() + AUDITED_WITHIN + Duration::from_secs(before.delay_seconds.min(3600));
    if before.delay_seconds > 0 {
        progress(format_args!(
            "If another gateway served the pull, its audit record can take up to {} s to appear.",
            before.delay_seconds
        ));
    }

    while !pulled(api, registry, image, Some(before.now_ms)).await?.pulled {
        if Instant::now() > deadline {
            return Ok(false);
        }
        tokio::time::sleep(POLL_EVERY).await;
    }
    Ok(true)
}

async fn pulled(api: &Api, registry: u64, image: &str, since_ms: Option<u64>) -> Result<Pulled, ApiError> {
    let query = PulledQuery { registry_id: registry, image: image.to_owned(), since_ms };
    Ok(api.call("look for the pull", v1::SHOW_PULLED.fields(&query)).await?.into_value())
}

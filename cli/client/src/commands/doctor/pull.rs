//! Pulls an image with a client of this machine and checks that it came through the server.

use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use roadstead_api::{Pulled, PulledQuery, v1};
use roadstead_cli_common::api::{Api, ApiError};
use roadstead_cli_common::exit::progress;
use roadstead_cli_common::text_forms::shown;
use roadstead_cli_common::time_limits::POLL_EVERY;
use roadstead_proto::text::shell_word;

use super::Check;
use super::Outcome::{Failed, Info, Passed};

/// How long to wait for the test pull to appear in the audit log. A server process records its own pulls as soon as
/// they end. In a cluster, the wait may be too short if one process serves the pull and another answers the audit
/// query.
const AUDITED_WITHIN: Duration = Duration::from_secs(10);

/// Pulls the image by running `program` with the arguments `words`, and checks whether this server has served it.
///
/// `uses_mirror` says that the image is pulled by its Docker Hub name, which tests the mirror configuration. Otherwise
/// the name begins with the server's host and the registry's prefix.
pub(super) async fn pull(
    api: &Api,
    registry: u64,
    image: &str,
    program: &Path,
    words: &[String],
    uses_mirror: bool,
) -> Check {
    let quoted = |word: &String| if word.starts_with("--") { word.clone() } else { shell_word(word) };
    let command =
        format!("{} {}", shell_word(program.display()), words.iter().map(quoted).collect::<Vec<_>>().join(" "));

    let before = match pulled(api, registry, image, None).await {
        Ok(before) => Some(before),
        // The registry does not exist. Another check reports that.
        Err(error) if error.is_not_found() => None,
        Err(error) => return Check::failed("pull", &error),
    };

    progress(format_args!("$ {command}"));
    let output = Command::new(program).args(words).stdin(Stdio::null()).output();
    match output {
        Err(error) => return Check::new("pull", Failed, format!("`{command}` cannot be started: {error}")),
        Ok(output) if !output.status.success() => {
            let said = String::from_utf8_lossy(&output.stderr);
            let last = said.lines().rev().find(|line| !line.trim().is_empty()).unwrap_or("no error message");
            return Check::new("pull", Failed, format!("`{command}` fails: {}", shown(last)));
        }
        Ok(_) => {}
    }

    let Some(before) = before else {
        return Check::new(
            "pull",
            Info,
            format!("`{command}` works, but the server does not say whether it has served it"),
        );
    };
    match is_served(api, registry, image, &before).await {
        Ok(true) if !uses_mirror => Check::new(
            "pull",
            Passed,
            format!("`{command}` was served by Roadstead. This tests the prefix, and no mirror"),
        ),
        Ok(true) => Check::new("pull", Passed, format!("`{command}` was served by Roadstead: it is in the audit log")),
        Ok(false) => {
            let says = format!(
                "`{command}` came from elsewhere: the server has not given it; reload the engine, and check in its log that it accepts its configuration"
            );
            Check::new("pull", Failed, says)
        }
        Err(error) => Check::failed("pull", &error),
    }
}

/// Polls the server until it reports a pull of `image` that is newer than `before.now_ms`. Returns `false` if none
/// appears before the deadline.
async fn is_served(api: &Api, registry: u64, image: &str, before: &Pulled) -> Result<bool, ApiError> {
    let deadline = Instant::now() + AUDITED_WITHIN + Duration::from_secs(before.delay_seconds.min(3600));
    if before.delay_seconds > 0 {
        progress(format_args!(
            "If another gateway has served the pull, its record takes up to {} s.",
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

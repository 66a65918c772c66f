//! `roadstead doctor`: checks a server, and whether the container clients of this machine pull through it.

mod clients;
mod coverage;
mod login;
mod pull;

use anyhow::ensure;
use roadstead_api::{AttentionQuery, AttentionSeverity, FullRegistry, v1};
use roadstead_cli_common::api::{Api, ApiError, Readiness, Received};
use roadstead_cli_common::exit::sentence;
use roadstead_cli_common::text_forms::shown;
use roadstead_proto::clock::{Clock as _, SystemClock};
use roadstead_proto::limits::EXPIRY_ERROR_DAYS;
use roadstead_proto::text::{counted, list};
use roadstead_proto::time::Timestamp;
use serde_json::json;

use self::Outcome::{Failed, Note, Passed, Remedy, Warning};
use self::clients::ClientState;
use self::pull::TestPull;
use super::client_config::installed::{OUTAGE_REMEDY, container_clients, is_configured, is_enforced};
use super::status::next_step;
use crate::error::{AlreadyReported, Result};
use crate::find::{Named as _, registry};
use crate::names::Names;
use crate::output::{CommandOutput, cell};
use crate::runtimes::{Address, InstalledClient, Machine, Runtime};

pub(crate) const LONG_ABOUT: &str = "\
Check a server, and whether this machine pulls through it.

On a machine that `client-config install` has configured, this command needs no options: it uses the installed server
address and token. It changes no settings. It checks that the server responds, that the token is valid, that container
clients can sign in and that the registry has upstreams. It also lists what needs attention, as `roadstead status` does.

For each installed client (docker, podman, containerd), it checks that the client reads its configuration and has a
valid token. It also reports which hosts bypass Roadstead, and whether a refused pull falls back to the origin.
Once a client uses Roadstead, those that do not are left out.

Use --pull to pull an image and verify that Roadstead served it. The image is pulled by its usual name if the client
sends that host to Roadstead, and with the registry's prefix otherwise. Use --refused with an image that a rule
refuses, to verify that the client cannot get it from somewhere else, and that it also asks Roadstead about a host
without an upstream. With containerd, both pull through the Container Runtime Interface (CRI), as the kubelet does.

A check is marked `ok` if it passed, `!!` if it needs a look, and `NO` if it failed. Lines without a mark are notes.
The last line sums them up.

The exit code is 1 if any line begins with NO. Errors, such as a failing upstream, an overdue backup or an expiry
within 14 days, count as failures. Warnings, such as a recall, do not.";

#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("test").multiple(true))]
pub struct Flags {
    /// The registry that clients should use, by ID or name [default: `all`, or the token's only registry]
    #[arg(long)]
    registry: Option<String>,
    /// Pull this image, written as for `docker pull`, and verify that Roadstead served it
    #[arg(long, value_name = "IMAGE", group = "test")]
    pull: Option<String>,
    /// Try to pull an image that a rule refuses, and verify that the client cannot get it elsewhere
    #[arg(long, value_name = "IMAGE", group = "test")]
    refused: Option<String>,
    /// Check only this client, and pull with it [default: check all, and prefer one that uses Roadstead for the pull]
    #[arg(long, value_enum, value_name = "CLIENT", requires = "test")]
    with: Option<Runtime>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Outcome {
    Passed,
    Failed,
    /// Something may not work as intended, or could not be checked.
    Warning,
    /// A fact or an optional next step. It has no mark.
    Note,
    /// The way out of an outage. It is printed first, as a paragraph of its own.
    Remedy,
}

/// Result of one check.
#[derive(Debug)]
struct Check {
    what: String,
    outcome: Outcome,
    says: String,
}

impl Check {
    fn new(what: impl Into<String>, outcome: Outcome, says: impl Into<String>) -> Self {
        Self { what: what.into(), outcome, says: says.into() }
    }

    fn failed(what: impl Into<String>, error: &(dyn std::error::Error + 'static)) -> Self {
        Self::new(what, Failed, sentence(error))
    }
}

pub async fn run(api: &Api, flags: Flags, machine: &Machine, say: impl Fn(CommandOutput)) -> Result<()> {
    let readiness = api.readiness("check the server").await;
    let is_serving = readiness.as_ref().is_ok_and(|readiness| readiness.status.is_success());
    let has_bad_certificate = matches!(readiness, Err(ApiError::Certificate { .. }));
    let readiness = readiness.map_err(|error| Check::failed("server", &error));

    let mut checks = Vec::new();
    let (registry, names) = match server(api, readiness, flags.registry.as_deref(), machine, &mut checks).await {
        Ok((registry, names)) => (Some(registry), names),
        Err(failed) => {
            checks.push(failed);
            (None, Names::default())
        }
    };

    // `address` is used to check the container clients and to suggest a configuration for them. If the virtual registry
    // could not be fetched, the address is built from the ID in `--registry`. Without such an ID, it is built for
    // registry 1, which every server creates on its first start.
    let address = match &registry {
        Some(registry) => Address::of_registry(api.address(), registry)?,
        None => {
            let id = flags.registry.as_ref().and_then(|text| text.parse().ok()).unwrap_or(1);
            Address::of(api.address(), id)
        }
    };

    let selected = Runtime::ALL.into_iter().filter(|runtime| flags.with.is_none_or(|with| with == *runtime));
    let mut installed: Vec<ClientState> = selected
        .filter_map(|runtime| InstalledClient::find(runtime, machine))
        .map(|client| {
            let address = client.address(api.address(), &address);
            ClientState::read(client, machine, address)
        })
        .collect();
    if installed.iter().any(ClientState::is_configured) {
        installed.retain(|client| !client.is_unused());
    }

    let is_down = !is_serving && !has_bad_certificate;
    if is_down && (installed.iter().any(ClientState::is_enforced) || is_enforced(machine, api.address())) {
        checks.insert(0, Check::new("outage", Remedy, OUTAGE_REMEDY));
    }

    // A client may use any virtual registry. If they cannot be listed, an earlier check has already failed.
    let mut registries = Vec::new();
    if registry.is_some() {
        registries = api.list("list registries", v1::LIST_REGISTRIES.unfiltered()).await?.into_value();
    }

    for client in &installed {
        let registries = registry.is_some().then_some(registries.as_slice());
        checks.extend(client.checks(api, registries, &names).await);
        if let Some(registries) = registries
            && client.client.runtime == Runtime::Podman
        {
            checks.extend(coverage::policy_check(api, machine, registries).await);
        }
        if has_bad_certificate {
            checks.extend(client.certificate_advice());
        }
    }
    for client in container_clients(machine) {
        checks.extend(coverage::container_checks(&client));
        if let Some(token) = &client.token {
            checks.push(clients::token_check(api, client.name, token).await);
        }
    }
    if installed.is_empty() && flags.with.is_none() {
        checks.push(Check::new("clients", Note, "docker, podman and ctr are not installed"));
    }

    let chosen = installed.iter().min_by_key(|state| !state.is_configured());
    let test_pull =
        async |name: &str, client| TestPull::new(api.without_own_host(name), client, machine, &registries).await;
    let is_test = flags.pull.is_some() || flags.refused.is_some();
    match chosen {
        None if !is_test => {}
        None if flags.with.is_none() => {
            checks.push(Check::new("pull", Failed, "there is no client to pull with; install docker, podman or ctr"));
        }
        None => checks.push(Check::new("pull", Failed, "the selected client is not installed")),
        Some(_) if registry.is_none() => {
            let outcome = if is_test { Failed } else { Note };
            checks.push(Check::new("pull", outcome, "not tested, because the registry could not be checked"));
        }
        Some(_) if !is_test => {
            let says = "not tested; add `--pull IMAGE` to test a pull, or `--refused IMAGE` to test enforcement";
            checks.push(Check::new("pull", Note, says));
        }
        Some(client) => {
            if let Some(name) = &flags.pull {
                checks.push(test_pull(name, client).await?.expect_success(api).await);
            }
            if let Some(name) = &flags.refused {
                checks.push(test_pull(name, client).await?.expect_refusal(api).await);
                checks.extend(pull::try_host_without_upstream(api, client, machine).await);
            }
        }
    }

    let mut verdict = verdict(&checks);
    if !installed.is_empty() && installed.iter().all(ClientState::is_unused) {
        verdict.push_str(" No mirror configuration was found.");
    }
    say(report(&checks).and(&format!("\n{verdict}\n")));

    ensure!(checks.iter().all(|check| check.outcome != Failed), AlreadyReported);
    Ok(())
}

/// Turns the response to `/readyz` into checks: whether the server is ready, which of its dependencies are unavailable,
/// and how long its certificate remains valid.
fn readiness_checks(url: &str, readiness: &Readiness, now: Timestamp) -> Vec<Check> {
    let Readiness { status, text, certificate_expires_at } = readiness;
    if !status.is_success() {
        return vec![Check::new("server", Failed, format!("{url} responded with {status}: {}", text.trim()))];
    }

    let mut checks = vec![Check::new("server", Passed, format!("{url} is ready"))];
    // The first line of `/readyz` says that the server is ready. Each further line names a problem.
    checks.extend(text.lines().skip(1).map(|problem| Check::new("server", Failed, problem)));
    if let Some(expires_at) = *certificate_expires_at {
        let days = now.days_until(expires_at);
        let outcome = if days >= EXPIRY_ERROR_DAYS { Passed } else { Failed };
        checks.push(Check::new(
            "certificate",
            outcome,
            format!("the server's certificate is valid for {days} more days"),
        ));
    }
    checks
}

/// Checks the server and the selected registry, and appends the results to `checks`. A failed check that the later ones
/// depend on is returned as the error.
async fn server(
    api: &Api,
    readiness: Result<Readiness, Check>,
    name: Option<&str>,
    machine: &Machine,
    checks: &mut Vec<Check>,
) -> Result<(FullRegistry, Names), Check> {
    checks.extend(readiness_checks(api.url(), &readiness?, SystemClock.now()));

    // The runner's token belongs to root, or the runner has none because its jobs bring their own.
    if !api.has_token() && is_configured(machine) {
        let says = "there is none that this user can read, so the registry and its status were not checked. Use sudo, \
                    `roadstead login` or --url and --token-file";
        return Err(Check::new("token", Warning, says));
    }

    let caller = api.call("check the token", v1::WHOAMI).await.map_err(|error| Check::failed("token", &error))?;
    checks.push(Check::new(
        "token",
        Passed,
        format!("`{}` is valid and has the {} role", cell(&caller.name), caller.role),
    ));
    checks.extend(login::check(api, caller.has_public_url).await);

    // An error is ignored here. If groups and registries cannot be listed, the registry check below fails too and
    // reports it.
    let names = async { Names::of_groups(api).await?.with_registries(api).await }.await.unwrap_or_default();
    let found = registry(api, name).await.map(Received::into_value);

    // The list is printed even if the registry cannot be read, as in an outage of the metadata.
    let registry_id = if name.is_some() { found.as_ref().ok().map(|found| found.id()) } else { None };
    checks.extend(attention(api, &AttentionQuery { registry_id }).await);

    let found = found.map_err(|error| Check::failed("registry", &*error))?;
    let upstreams = found.registry_upstreams.len() as u64;
    let open = match found {
        FullRegistry { only_accounts_need_token: true, .. } => "those with an account require a token",
        FullRegistry { needs_token: true, .. } => "pulls require a token",
        _ => "anonymous pulls are allowed",
    };
    let says = format!("registry `{}` has {}; {open}", names.registry(found.id()), counted(upstreams, "upstream"));
    let outcome = if upstreams > 0 { Passed } else { Failed };
    checks.push(Check::new("registry", outcome, says));
    Ok((found, names))
}

/// Lists what needs attention, according to the server. Only errors fail the check.
async fn attention(api: &Api, query: &AttentionQuery) -> Vec<Check> {
    let attention = match api.call("list what needs attention", v1::SHOW_ATTENTION.fields(query)).await {
        Ok(attention) => attention.into_value(),
        Err(error) => return vec![Check::failed("status", &error)],
    };

    let is_well = attention.problems() == 0 && attention.is_complete && !attention.pulls.have_mostly_failed();
    let mut checks = vec![Check::new("status", if is_well { Passed } else { Note }, attention.summary())];
    for item in &attention.items {
        let outcome = match item.severity {
            AttentionSeverity::Error => Failed,
            AttentionSeverity::Warning => Warning,
            _ => Note,
        };
        checks.push(Check::new("status", outcome, format!("{} {}", item.summary, next_step(item))));
    }
    checks
}

/// The last line of the report.
fn verdict(checks: &[Check]) -> String {
    let mut failed: Vec<&str> =
        checks.iter().filter(|check| check.outcome == Failed).map(|check| check.what.as_str()).collect();
    if !failed.is_empty() {
        let count = counted(failed.len() as u64, "check");
        failed.dedup();
        return format!("{count} failed: {}.", list(&failed));
    }

    match checks.iter().filter(|check| check.outcome == Warning).count() {
        0 => "All checks passed.".to_owned(),
        warnings => format!("No check failed, but see {} above.", counted(warnings as u64, "warning")),
    }
}

fn report(checks: &[Check]) -> CommandOutput {
    let width = checks.iter().map(|check| check.what.len()).max().unwrap_or(0);
    let mut text = String::new();
    for check in checks {
        let mark = match check.outcome {
            Passed => "ok",
            Failed => "NO",
            Warning => "!!",
            Note => "  ",
            Remedy => {
                text += &format!("{}\n\n", check.says);
                continue;
            }
        };
        text += &format!("{mark}  {:<width$}  {}\n", check.what, shown(&check.says));
    }

    let json = checks.iter().map(|check| {
        let well = matches!(check.outcome, Passed | Failed).then_some(check.outcome == Passed);
        json!({"check": check.what, "well": well, "says": check.says})
    });
    CommandOutput::new(text, json.collect())
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;
    use roadstead_cli_common::arguments::Format;

    #[test]
    fn an_unavailable_bucket_and_an_old_certificate_are_found() {
        let now = Timestamp(1_700_000_000_000);
        let readiness = Readiness {
            status: reqwest::StatusCode::OK,
            text: "ready\nthe object store is not responding\n".to_owned(),
            certificate_expires_at: Some(now.after(std::time::Duration::from_secs(3 * 24 * 3600))),
        };
        let checks = readiness_checks("https://a.example", &readiness, now);
        let found: Vec<_> = checks.iter().map(|check| (check.outcome, check.says.as_str())).collect();
        assert_eq!(
            found,
            [
                (Passed, "https://a.example is ready"),
                (Failed, "the object store is not responding"),
                (Failed, "the server's certificate is valid for 3 more days"),
            ]
        );
    }

    #[test]
    fn the_verdict_names_failures_and_counts_warnings() {
        let of = |outcome| verdict(&[Check::new("server", Passed, ""), Check::new("docker", outcome, "")]);
        assert_eq!(of(Note), "All checks passed.");
        assert_eq!(of(Warning), "No check failed, but see 1 warning above.");
        assert_eq!(of(Failed), "1 check failed: docker.");
    }

    #[test]
    fn failed_checks_stand_out() {
        let checks = [
            Check::new("server", Passed, "http://127.0.0.1:8080 lives"),
            Check::new("docker", Note, "it does not"),
            Check::new("pull", Failed, "it fails"),
        ];
        let text = "ok  server  http://127.0.0.1:8080 lives\n    docker  it does not\nNO  pull    it fails\n";
        assert_eq!(report(&checks).shown(Format::Table), text);
        let json: Value = serde_json::from_str(&report(&checks).shown(Format::Json)).unwrap();
        assert_eq!(json[2], json!({"check": "pull", "well": false, "says": "it fails"}));
    }
}

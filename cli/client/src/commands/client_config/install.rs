//! `roadstead client-config install`, `mode` and `remove`: manage the files with which a client sends its pulls to a
//! virtual registry.

use std::io;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail, ensure};
use pem::{EncodeConfig, LineEnding, Pem};
use roadstead_api::{Caller, FullRegistry, Role, v1};
use roadstead_cli_common::api::{Api, ApiError};
use roadstead_cli_common::exit::sentence;
use roadstead_cli_common::saved_logins::host_of;
use roadstead_cli_common::text_forms::{terminal, wrapped};
use roadstead_proto::image::namespace::Namespace;
use roadstead_proto::text::list;
use roadstead_proto::text_file;
use rustix::process::geteuid;
use serde_json::json;
use url::Url;

use super::allowlist;
use super::coverage::Coverage;
use super::existing_settings::{ExistingSettings, Findings};
use super::layout::{self, Client, Layout};
use super::managed_files::{FilePlan, create_public_folders, ensure_within};
use super::setup::{Options, Setup};
use super::warnings::{self, leading, paragraphs};
use crate::consent::Consent;
use crate::error::{InputError, Result};
use crate::find::{self, Named as _};
use crate::output::{CommandOutput, cell, time};
use crate::runtimes::docker::{DockerEngine, InsecureRegistries};
use crate::runtimes::docker_config::DockerConfig;
use crate::runtimes::{Address, FileSupport, InstalledClient, Machine, Mode, buildx, containerd, docker, hosts_toml};

pub(super) const LONG_ABOUT: &str = "\
Configure a container client on this machine to pull through Roadstead.

Pulls then go through Roadstead under their usual names, and pushes and logins still go to the origin. No restart is
needed. Docker and containerd send every host to Roadstead, and podman those that have an upstream. A machine that is
already configured keeps to the hosts with an upstream until you pass --all-hosts.

The token that you run this command with is written to the configuration files, so use the runner's token,
which must have the reader role. Run it again after you rotate the token. While the server is unreachable, it can
switch a configured machine to fallback, but never back to enforce.

The command never replaces a file that it did not write, but may add entries to podman's policy.json. If the new files
would cancel one of the machine's settings, it carries that setting over, or names it and asks for confirmation.";

const OTHER_USERS: &str =
    "Other users who have configured podman have their own files. Run this command as each of them.";
const CACHED_BY_BUILDER: &str =
    "`docker build` keeps the previous mode for recently used base images. To end that at once, restart Docker.";
const CANNOT_READ: &str = "cannot read the client's configuration (you may need sudo)";

// Not a doc comment: clap would print it.
#[derive(Debug, clap::Args)]
pub(super) struct Target {
    /// Change the files under this directory instead of /, for example to build a machine image
    #[arg(long, value_name = "DIRECTORY")]
    root: Option<PathBuf>,
    /// Show what would change, without changing anything
    #[arg(long)]
    dry_run: bool,
}

#[derive(Debug, clap::Args)]
pub(super) struct InstallFlags {
    /// The client to configure
    #[arg(value_enum)]
    client: Client,
    #[command(flatten)]
    target: Target,
    /// What happens when Roadstead refuses a pull or is unreachable
    #[arg(long, value_enum)]
    mode: Mode,
    /// Do not send pulls from this host through Roadstead; can be repeated
    #[arg(long, value_name = "HOST")]
    exclude: Vec<Namespace>,
    /// Configure this host although it has no upstream, so that Docker can push to it in `enforce` mode, or podman pulls
    /// from it through Roadstead; can be repeated
    #[arg(long, value_name = "HOST")]
    include: Vec<Namespace>,
    /// Cover every host on a machine that is already configured; asks first, and lists what would stop
    #[arg(long, conflicts_with = "no_token")]
    all_hosts: bool,
    /// Do not store a token, because the registry allows anonymous pulls or jobs bring their own tokens
    #[arg(long)]
    no_token: bool,
    #[command(flatten)]
    consent: Consent,
}

#[derive(Debug, clap::Args)]
pub(super) struct ModeFlags {
    /// The new mode
    #[arg(value_enum)]
    mode: Mode,
    /// The client to switch [default: all that are configured]
    #[arg(value_enum)]
    client: Option<Client>,
    #[command(flatten)]
    target: Target,
}

#[derive(Debug, clap::Args)]
pub(super) struct RemoveFlags {
    /// The client whose files to remove
    #[arg(value_enum)]
    client: Client,
    #[command(flatten)]
    target: Target,
}

/// What the server says. It is untrusted input for files that root writes, so the prefix is validated.
struct ServerAnswer {
    registry: FullRegistry,
    address: Address,
    /// For podman, see [`Setup::allowlist`].
    allowlist: Option<Vec<String>>,
    /// For Docker-in-Docker, the hosts whose upstream has no TLS.
    plain_upstreams: Vec<String>,
    /// The owner of the token. `None` for `--no-token`.
    token_owner: Option<Caller>,
}

pub(super) async fn install(
    api: &Api,
    flags: &InstallFlags,
    registry: Option<&str>,
    authorities: Option<&Path>,
    host: Machine,
) -> Result {
    let InstallFlags { client, target, mode, exclude, include, all_hosts, no_token, consent } = flags;
    let machine = target.machine(host)?;
    let layout = Layout::of(*client, &machine)?;
    let installed = Setup::read(layout.setup_folder()).context(CANNOT_READ)?;
    let running =
        client.runtime().filter(|_| !machine.is_image).and_then(|runtime| InstalledClient::find(runtime, &machine));
    let mut warnings = Vec::from_iter(check_client(*client, running.as_ref(), &machine)?);

    let token = api.token().filter(|_| !no_token).map(|token| token.expose().to_owned());
    let options = Options {
        url: api.address().clone(),
        has_token: token.is_some(),
        token,
        authorities: authorities.map(read_certificates).transpose()?,
        registry: registry.map(str::to_owned),
        excluded: exclude.iter().map(Namespace::to_string).collect(),
        included: include.iter().map(Namespace::to_string).collect(),
    };
    let answer = match ask_server(api, flags, registry).await {
        Ok(answer) => answer,
        Err(error) => {
            // In this mode, a new node may take jobs without the files, but their pods do not start without the folder.
            if *client == Client::Dind && *mode == Mode::Fallback && !target.dry_run {
                let folder = layout.setup_folder();
                ensure_within(&machine.root, folder)?;
                create_public_folders(folder).with_context(|| format!("cannot create {}", folder.display()))?;
            }
            return switch_in_outage(error, installed, &options, flags, &machine, &layout);
        }
    };

    // A company's CA may be only in this machine's trust store. All of the store is copied, so that the files still
    // work when the server gets a certificate from another of its CAs.
    let is_other_system = client.runtime().is_none() || (machine.is_image && machine.root != Path::new("/"));
    let needs_authorities = is_other_system && !answer.address.is_plain_http;

    let engine = running.as_ref().and_then(|client| client.engine.as_ref());
    let insecure =
        if *client == Client::Docker { InsecureRegistries::of(&machine.etc, engine)? } else { Default::default() };
    let coverage = Coverage { client: *client, layout: &layout, installed: installed.as_ref(), insecure: &insecure };

    let mut setup = Setup {
        mode: *mode,
        registry_id: answer.address.registry,
        prefix: answer.address.path.clone(),
        hosts: Vec::new(),
        all_hosts: *all_hosts || coverage.has_all_hosts_by_default(options.has_token),
        knows_referrers: engine.is_some_and(DockerEngine::knows_referrers),
        allowlist: answer.allowlist.clone(),
        credential_helpers: Vec::new(),
        system_authorities: needs_authorities.then(system_authorities).flatten(),
        options,
    };
    setup.hosts = coverage.hosts(&setup, &answer.registry)?;
    if setup.covers_all_hosts() && matches!(layout, Layout::HostFolders { .. }) {
        let mirror = setup.address().mirror();
        ensure!(
            hosts_toml::has_direct_entry(api, &mirror).await?,
            "nothing was changed: the server does not answer below {mirror}/_direct/, which clients need for private \
             images. Upgrade the server first, or let its proxy pass on that path"
        );
    }

    let existing = ExistingSettings {
        machine: &machine,
        insecure: &insecure,
        installed: installed.as_ref(),
        plain_upstreams: &answer.plain_upstreams,
    };
    let Findings { mut losses, warnings: of_settings } = existing.carry_over(*client, &layout, &mut setup)?;
    warnings.extend(of_settings);

    // A new machine is only told of these limits. One that is configured has not had them so far, and must confirm them.
    let mut notices = warnings::new_limits(*client, &layout, &setup, installed.as_ref());
    let is_extension = setup.covers_all_hosts() && !installed.as_ref().is_some_and(Setup::covers_all_hosts);
    if is_extension && coverage.is_configured() {
        losses.extend(warnings::dependency_on_server(&layout, &setup));
        losses.extend(notices.iter().cloned());
        if target.dry_run {
            notices.clear();
        }
    }

    let mut files = Vec::new();
    if let Layout::Podman { is_for_user, .. } = layout
        && setup.token().is_some()
    {
        files.extend(layout::podman_helper(&machine, is_for_user)?);
    }
    files.extend(layout.files(&setup)?);
    let plan = FilePlan::new(&machine.root, files, layout.candidates()?)?;

    let docker_config = docker_config(*client, &machine)?;
    if let Some(config) = &docker_config {
        losses.extend(lost_login(config, &setup, installed.as_ref())?);
        warnings.extend(config.credential_store(&answer.address.host)?.map(|store| {
            format!(
                "Docker takes its logins from docker-credential-{store}. Run `docker login` with the runner's token."
            )
        }));
    }

    if target.dry_run {
        warnings.extend(losses);
    } else {
        consent.ask(losses)?;
        if let (Some(config), Some(token)) = (&docker_config, setup.token()) {
            config.set_login(&answer.address.host, Some(&token))?;
        }
        plan.apply()?;
    }

    if answer.registry.needs_token && !setup.options.has_token {
        warnings.push("The registry needs a token, so pulls fail unless the job brings its own.".to_owned());
    }
    warnings.extend(warnings::of_job_tokens(*client, &setup, *mode));
    warnings.extend(warnings::of_setup(&setup, *client, &layout, &machine));
    warnings.extend(warnings::of_dependencies(&setup, *client, &machine));

    let changes = plan.describe(target.dry_run);
    let text =
        format!("{}{changes}\n{}{}", leading(&notices), summary(&setup, &layout, &answer), paragraphs(&warnings));
    let json = json!({
        "files": plan,
        "mode": mode,
        "hosts": setup.host_names(),
        "all_hosts": setup.covers_all_hosts(),
        "warnings": ([notices, warnings].concat()),
    });
    Ok(CommandOutput::new(text, json))
}

async fn ask_server(api: &Api, flags: &InstallFlags, registry: Option<&str>) -> Result<ServerAnswer> {
    let registry = find::registry(api, registry).await?.into_value();
    let token_owner = if flags.no_token { None } else { Some(runner_token(api).await?) };
    ensure!(
        token_owner.is_some() || !registry.needs_token || flags.client != Client::Docker,
        "registry `{}` needs a token, and Docker cannot send a job's login for an unchanged name; remove --no-token",
        cell(registry.name())
    );

    let address = Address::of_registry(api.address(), &registry)?;
    ensure!(
        !address.is_loopback || flags.client.runtime().is_some(),
        "a container cannot reach {}; set --url to an address of this server that is not a loopback address",
        address.url
    );

    let needs_allowlist = flags.client == Client::Podman && token_owner.is_some();
    let allowlist = if needs_allowlist { allowlist::fetch(api, &registry).await? } else { None };
    let plain_upstreams = if flags.client == Client::Dind { plain_upstreams(api).await? } else { Vec::new() };
    Ok(ServerAnswer { registry, address, allowlist, plain_upstreams, token_owner })
}

/// Lets configuration management switch to `fallback` while the server is down. It never switches back, because a run
/// with the usual arguments would then undo the way out of the outage.
///
/// Any other change fails, because a runner must not seem to have a new token when it does not.
fn switch_in_outage(
    error: anyhow::Error,
    installed: Option<Setup>,
    options: &Options,
    flags: &InstallFlags,
    machine: &Machine,
    layout: &Layout,
) -> Result {
    let Some(installed) = installed else { return Err(error) };
    let is_outage = error.downcast_ref::<ApiError>().is_some_and(ApiError::is_temporary);
    let is_dry_run = flags.target.dry_run;
    let mode = if installed.mode == Mode::Fallback { Mode::Fallback } else { flags.mode };

    if !is_outage || installed.options != *options || (flags.all_hosts && !installed.all_hosts) {
        if mode != flags.mode {
            return Err(error.context("nothing was changed, and the mode stays fallback"));
        }
        if mode == installed.mode || is_dry_run {
            return Err(error);
        }
        set_mode(machine, layout, installed, mode, false)?;
        return Err(error.context("the mode is now fallback, but nothing else was changed"));
    }

    let mut warnings = vec![format!("The list of hosts was not updated: {}", sentence(&*error))];
    if mode != flags.mode {
        let text = "The mode stays fallback, because every pull would fail while the server is unreachable. When it is \
                    back, run this command again.";
        warnings.push(text.to_owned());
    }
    warnings.extend(warnings::of_job_tokens(flags.client, &installed, mode));

    let plan = set_mode(machine, layout, installed, mode, is_dry_run)?;
    let text = format!("{}\nMode      {}\n{}", plan.describe(is_dry_run), meaning(mode), paragraphs(&warnings));
    Ok(CommandOutput::new(text, json!({"files": plan, "mode": mode, "warnings": warnings})))
}

/// Runs `client-config mode`. It contacts neither the server nor the clients, because either may hang. A client that
/// cannot be switched does not keep the others from being switched.
pub(super) fn switch(flags: &ModeFlags, host: Machine, say: impl Fn(CommandOutput)) -> Result<()> {
    let ModeFlags { mode, client, target } = flags;
    let machine = target.machine(host)?;

    let (mut clients, mut plans, mut warnings) = (Vec::new(), Vec::new(), Vec::new());
    let (mut notices, mut of_root, mut failures) = (Vec::new(), Vec::new(), Vec::new());
    for (other, layout) in Layout::all(&machine) {
        if client.is_some_and(|client| client != other) {
            continue;
        }
        match switch_client(&machine, &layout, flags) {
            Ok(None) => {}
            Ok(Some((setup, plan))) => {
                clients.push(other.name());
                plans.push(plan);
                notices.extend(warnings::new_limits(
                    other,
                    &layout,
                    &Setup { mode: *mode, ..setup.clone() },
                    Some(&setup),
                ));
                warnings.extend(warnings::of_job_tokens(other, &setup, *mode));
            }
            Err(error) if is_permission_denied(&error) => of_root.push(other.name()),
            Err(error) => failures.push(format!("{} was not switched: {}", other.name(), sentence(&*error))),
        }
    }

    // Each user switches their own podman and Buildx, before or after root switches the engines.
    if !of_root.is_empty() {
        let text = format!("Only root can switch {}. Run this command with sudo too.", list(&of_root));
        if clients.is_empty() { failures.push(text) } else { warnings.push(text) }
    }
    if clients.contains(&Client::Docker.name()) {
        warnings.push(CACHED_BY_BUILDER.to_owned());
    }
    if clients.contains(&Client::Podman.name()) {
        warnings.push(OTHER_USERS.to_owned());
    }

    if !clients.is_empty() {
        let plan = FilePlan::joined(plans);
        let (changes, names) = (plan.describe(target.dry_run), clients.join(", "));
        let (first, last) = (leading(&notices), paragraphs(&warnings));
        let text = format!("{first}{changes}\nClients   {names}\nMode      {}\n{last}", meaning(*mode));
        let warnings = [notices, warnings].concat();
        say(CommandOutput::new(text, json!({"files": plan, "mode": mode, "clients": clients, "warnings": warnings})));
    } else if failures.is_empty() {
        bail!(
            "there is nothing to switch: `roadstead client-config install` has not configured this machine. The files \
             of podman and buildx may belong to another user"
        );
    }
    ensure!(failures.is_empty(), "{}", failures.join("; "));
    Ok(())
}

/// Returns the client's setup and the changes, or `None` if the client is not configured.
fn switch_client(machine: &Machine, layout: &Layout, flags: &ModeFlags) -> Result<Option<(Setup, FilePlan)>> {
    let folder = layout.setup_folder();
    let Some(public) = Setup::read_without_token(folder)? else { return Ok(None) };

    let setup = match Setup::read(folder) {
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied && public.mode == flags.mode => {
            return Ok(Some((public, FilePlan::default())));
        }
        setup => setup?.context("its files were removed meanwhile")?,
    };
    Ok(Some((public, set_mode(machine, layout, setup, flags.mode, flags.target.dry_run)?)))
}

fn is_permission_denied(error: &anyhow::Error) -> bool {
    let cause = error.downcast_ref::<io::Error>();
    cause.is_some_and(|cause| cause.kind() == io::ErrorKind::PermissionDenied) && !geteuid().is_root()
}

fn set_mode(machine: &Machine, layout: &Layout, installed: Setup, mode: Mode, is_dry_run: bool) -> Result<FilePlan> {
    let plan = FilePlan::new(&machine.root, layout.files(&Setup { mode, ..installed })?, layout.candidates()?)?;
    if !is_dry_run {
        plan.apply()?;
    }
    Ok(plan)
}

pub(super) fn remove(RemoveFlags { client, target }: &RemoveFlags, host: Machine) -> Result {
    let machine = target.machine(host)?;
    let layout = Layout::of(*client, &machine)?;
    let mut candidates = layout.candidates()?;
    if *client == Client::Podman {
        candidates.extend(layout::removable_helpers(&machine));
    }
    let plan = FilePlan::new(&machine.root, layout.policy_files(None)?, candidates)?;

    if !target.dry_run {
        if let Some(config) = docker_config(*client, &machine)?
            && let Ok(Some(setup)) = Setup::read(layout.setup_folder())
            && config.login(&setup.address().host)? == setup.token()
        {
            config.set_login(&setup.address().host, None)?;
        }
        plan.apply()?;
    }

    let warning = match client {
        Client::Buildx => {
            Some(format!("Unset {}, because builds fail if its file is missing.", buildx::POLICY_VARIABLE))
        }
        Client::Podman => Some(OTHER_USERS.to_owned()),
        Client::Docker | Client::Containerd | Client::Dind => None,
    };
    Ok(CommandOutput::new(plan.describe(target.dry_run) + &paragraphs(warning.as_slice()), json!({"files": plan})))
}

/// Buildx gives a builder the logins of the `docker` command.
fn docker_config(client: Client, machine: &Machine) -> Result<Option<DockerConfig>> {
    let (Client::Buildx, Some(folder)) = (client, &machine.docker_dir) else { return Ok(None) };

    ensure_within(&machine.root, &folder.join(DockerConfig::FILE_NAME))?;
    Ok(Some(DockerConfig::in_folder(folder)))
}

fn lost_login(config: &DockerConfig, setup: &Setup, installed: Option<&Setup>) -> Result<Option<String>> {
    let host = setup.address().host;
    let login = config.login(&host)?;
    let is_lost = login.is_some()
        && setup.token().is_some()
        && login != setup.token()
        && login != installed.and_then(Setup::token);
    Ok(is_lost.then(|| format!("The runner's token will replace this user's `docker login` for {host}.")))
}

/// Checks that the command's own token may be stored on a runner, where jobs may be able to read it.
async fn runner_token(api: &Api) -> Result<Caller> {
    let caller = api.call("check the token", v1::WHOAMI).await?.into_value();
    ensure!(
        caller.token_id.is_some() && caller.role == Role::Reader,
        "`{}` cannot be stored on a runner, which needs a token with the reader role. Create one with `roadstead token \
         create NAME`, and pass it with --token-file",
        cell(&caller.name)
    );
    Ok(caller)
}

async fn plain_upstreams(api: &Api) -> Result<Vec<String>> {
    let upstreams = api.list("list upstreams", v1::LIST_UPSTREAMS.unfiltered()).await?;
    let urls = upstreams.iter().filter_map(|upstream| Url::parse(&upstream.common.url).ok());
    Ok(urls.filter(|url| url.scheme() == "http").map(|url| host_of(&url)).collect())
}

/// Reads only the certificates of a PEM file, because it may also contain a private key.
fn read_certificates(path: &Path) -> Result<String> {
    const BEGIN: &str = "-----BEGIN CERTIFICATE-----";
    const END: &str = "-----END CERTIFICATE-----";

    let pem =
        text_file::COMMENTED.open(path).map_err(|source| InputError::Authorities { path: path.to_owned(), source })?;
    let bodies = pem.split(BEGIN).skip(1).filter_map(|block| block.split_once(END));
    Ok(bodies.map(|(body, _)| format!("{BEGIN}{body}{END}\n")).collect())
}

/// The certificates of this machine's trust store as PEM. `None` if it is empty.
fn system_authorities() -> Option<String> {
    let certificates = rustls_native_certs::load_native_certs().certs;
    let blocks: Vec<_> = certificates.iter().map(|der| Pem::new("CERTIFICATE", der.to_vec())).collect();
    (!blocks.is_empty()).then(|| pem::encode_many_config(&blocks, EncodeConfig::new().set_line_ending(LineEnding::LF)))
}

impl Target {
    /// The machine whose files are changed.
    fn machine(&self, host: Machine) -> Result<Machine> {
        match &self.root {
            None => Ok(host),
            Some(root) if root.is_dir() => Ok(Machine::of_image(root)),
            Some(root) => bail!(InputError::Invalid(format!("--root {} is not a directory", root.display()))),
        }
    }
}

/// Fails if the client would ignore the files. The client in a machine image cannot be asked, so that gives a warning.
fn check_client(client: Client, running: Option<&InstalledClient>, machine: &Machine) -> Result<Option<String>> {
    let name = client.name();
    let support = match (client, running) {
        (_, Some(running)) => running.file_support(machine),
        (Client::Buildx | Client::Dind, None) => FileSupport::Supported,
        (_, None) if !machine.is_image => FileSupport::Unknown("it is not installed".to_owned()),
        (Client::Docker, None) => docker::file_support_of_image(&machine.etc)?,
        (Client::Containerd, None) => containerd::file_support_of_image(&machine.etc)?,
        (Client::Podman, None) => FileSupport::Supported,
    };

    match support {
        FileSupport::Supported => Ok(None),
        FileSupport::Ignored(reason) => bail!("nothing was changed: {reason}"),
        FileSupport::Unknown(requirement) if machine.is_image => {
            Ok(Some(format!("{name} was not checked: {requirement}. Run `roadstead doctor` on a running machine.")))
        }
        FileSupport::Unknown(reason) => bail!(
            "nothing was changed: cannot check whether {name} would read the files, because {reason}. Install and \
             start it, or skip the check with `--root /`"
        ),
    }
}

fn meaning(mode: Mode) -> &'static str {
    match mode {
        Mode::Enforce => "enforce: if Roadstead refuses a pull or is unreachable, the pull fails",
        Mode::Fallback => "fallback: if Roadstead refuses a pull or is unreachable, the client uses the origin",
    }
}

fn summary(setup: &Setup, layout: &Layout, ServerAnswer { registry, token_owner, .. }: &ServerAnswer) -> String {
    let token = match token_owner {
        Some(Caller { name, expires_at: Some(end), .. }) => format!("{}, valid until {} UTC", cell(name), time(end)),
        Some(Caller { name, .. }) => cell(name),
        None => "none".to_owned(),
    };
    let has_all_hosts = setup.covers_all_hosts() && matches!(layout, Layout::HostFolders { .. });
    let hosts = match &setup.options.excluded[..] {
        [] if has_all_hosts => "all".to_owned(),
        excluded if has_all_hosts => format!("all except {}", list(excluded)),
        _ => setup.host_names().join(", "),
    };
    let hosts = wrapped(&hosts, terminal::text_width().saturating_sub(10)).join("\n          ");
    let (registry, mode) = (cell(registry.name()), meaning(setup.mode));
    format!("Registry  {registry}\nHosts     {hosts}\nToken     {token}\nMode      {mode}\n")
}

//! What `client-config install` and `mode` tell the operator about the files that they write. Each warning is a paragraph.

use std::net::UdpSocket;

use roadstead_cli_common::text_forms::{shown, terminal, wrapped};
use url::Url;

use super::layout::{Client, DIND_DIR, Layout, scopes_for_podman};
use super::setup::Setup;
use crate::runtimes::podman_login::unused_token_warning;
use crate::runtimes::{Machine, Mode, buildx, containerd, docker};

/// Warnings that precede a command's output.
pub(super) fn leading(warnings: &[String]) -> String {
    warnings.iter().map(|warning| format!("{}\n\n", paragraph(warning))).collect()
}

/// Warnings that follow a command's output.
pub(super) fn paragraphs(warnings: &[String]) -> String {
    warnings.iter().map(|warning| format!("\n{}\n", paragraph(warning))).collect()
}

fn paragraph(warning: &str) -> String {
    wrapped(&format!("Warning: {}", shown(warning)), terminal::text_width()).join("\n")
}

/// What stops working on hosts without an upstream when `setup` replaces the `installed` one.
pub(super) fn new_limits(client: Client, layout: &Layout, setup: &Setup, installed: Option<&Setup>) -> Vec<String> {
    let known = installed.map(|installed| limits(client, layout, installed)).unwrap_or_default();
    limits(client, layout, setup).into_iter().filter(|limit| !known.contains(limit)).collect()
}

fn limits(client: Client, layout: &Layout, setup: &Setup) -> Vec<String> {
    let mut limits = Vec::new();
    if !setup.covers_all_hosts() {
        return limits;
    }

    let install = format!("`roadstead client-config install {}`", client.name());
    let push_remedy = format!("For each such host that jobs push to, add `--include HOST` to {install}.");
    if setup.mode == Mode::Enforce {
        limits.extend(match client {
            Client::Docker | Client::Dind => Some(format!(
                "In enforce mode, Docker before 29.7 cannot push to a host without an upstream, such as your own \
                 registry or localhost. {push_remedy}"
            )),
            Client::Containerd => Some(format!(
                "In enforce mode, ctr and nerdctl may be unable to push to a host without an upstream. {push_remedy}"
            )),
            Client::Podman if scopes_for_podman(setup).is_none() || layout.editable_policies().is_empty() => None,
            Client::Podman => Some(format!(
                "The rules deny other hosts, so podman's policy.json refuses their images, unless an `allow` rule names \
                 them. After you change such rules or add an upstream, run {install} again."
            )),
            Client::Buildx => Some(format!(
                "With the source policy, builds cannot use a base image that Roadstead cannot read, on any host. That \
                 includes private images, and hosts with a port. For such a host, add `--exclude HOST` to {install}."
            )),
        });
    }
    if client == Client::Dind {
        limits.push(format!(
            "From Docker 28, a job's `--insecure-registry` applies only to excluded hosts. For each host that needs it, \
             add `--exclude HOST` to {install}."
        ));
    }
    limits
}

/// What it means for an enforcing machine to send all hosts to Roadstead.
pub(super) fn dependency_on_server(layout: &Layout, setup: &Setup) -> Option<String> {
    let text = "Pulls from hosts without an upstream will fail if a rule refuses them, or while Roadstead is down. That \
                includes your own registries and localhost. To keep a host as it is, skip it with --exclude.";
    (setup.mode == Mode::Enforce && matches!(layout, Layout::HostFolders { .. })).then(|| text.to_owned())
}

pub(super) fn of_job_tokens(client: Client, setup: &Setup, mode: Mode) -> Option<String> {
    let text = match mode {
        Mode::Enforce => {
            "To keep job tokens from the origins, containerd no longer contacts these hosts at all. Pushes to them \
             with ctr or nerdctl fail on this machine."
        }
        Mode::Fallback => {
            "If a runner gives this node job tokens in DOCKER_AUTH_CONFIG, remove that line from its configuration \
             first. In fallback mode, containerd sends those tokens to the origins, and pulls fail where an origin \
             rejects them."
        }
    };
    client.may_forward_job_tokens(setup).then(|| text.to_owned())
}

/// Says which pulls the files leave out.
fn of_other_hosts(setup: &Setup, client: Client, layout: &Layout) -> Option<&'static str> {
    if !setup.options.has_token {
        return Some(
            "Pulls from other hosts bypass Roadstead. Without a token, they cannot be covered, because jobs' tokens \
             would reach the origins.",
        );
    }

    if client == Client::Podman && (setup.mode == Mode::Fallback || setup.allowlist.is_none()) {
        Some("podman cannot send other hosts to Roadstead, so their pulls bypass it. To add a host, use --include.")
    } else if !setup.all_hosts {
        Some(
            "Pulls from other hosts bypass Roadstead, because this machine was already configured. To cover them, run \
             this command once with --all-hosts.",
        )
    } else if client == Client::Podman && layout.editable_policies().is_empty() {
        Some(
            "The rules deny other hosts, but podman refuses them only if its policy.json does. This user has no such \
             file that could be changed, so run this command as root too.",
        )
    } else {
        None
    }
}

pub(super) fn of_setup(setup: &Setup, client: Client, layout: &Layout, machine: &Machine) -> Vec<String> {
    let address = setup.address();
    let has_direct_entry = setup.options.has_token && matches!(layout, Layout::HostFolders { .. });
    let of_mode = match setup.mode {
        Mode::Enforce if has_direct_entry => None,
        Mode::Enforce => Some(
            "A job's own credentials no longer give access to private images on these hosts. To keep using them, \
             exclude the host with --exclude, or add an upstream that can read the images.",
        ),
        Mode::Fallback => {
            Some("Rules, checks and recalls can be bypassed on this machine. To enforce them, use `--mode enforce`.")
        }
    };
    let mut warnings: Vec<String> =
        [of_mode, of_other_hosts(setup, client, layout)].into_iter().flatten().map(str::to_owned).collect();

    if let Some(token) = setup.token() {
        if address.is_plain_http && !address.is_loopback {
            warnings.push("The server does not use TLS, so the token is sent unencrypted.".to_owned());
        }
        if client == Client::Podman {
            warnings.push("The token is stored per user. Run this command as each user that pulls images.".to_owned());
            warnings.extend(unused_token_warning(&machine.auth_files, &address.prefix(), &token));
        }
    }

    match layout {
        Layout::HostFolders { .. } if client == Client::Dind => warnings.push(format!(
            "This applies only to containers that mount /etc/{DIND_DIR} at /etc/{}, where jobs then cannot write. \
             Docker 28 and later read the files for builds, and then ignore a job's `--registry-mirror`. `docker pull` \
             and `docker run` bypass Roadstead unless the job's engine has the containerd image store, and so do all \
             pulls of earlier versions.",
            docker::CERTS_DIR
        )),
        Layout::Buildx { final_folder, .. } if setup.mode == Mode::Enforce => warnings.push(format!(
            "This applies only to new builders. They still fall back to the origin unless the jobs have this variable: \
             {}={}. With it, `docker build` no longer finds base images that exist only on this machine.",
            buildx::POLICY_VARIABLE,
            final_folder.join(buildx::POLICY_FILE).display()
        )),
        Layout::Buildx { .. } => warnings.push("This applies only to new builders.".to_owned()),
        Layout::HostFolders { .. } | Layout::Podman { .. } => {}
    }
    warnings
}

/// Warns if the machine could need Roadstead in order to start Roadstead, or to start any pod.
pub(super) fn of_dependencies(setup: &Setup, client: Client, machine: &Machine) -> Vec<String> {
    let mut warnings = Vec::new();
    if setup.mode != Mode::Enforce || client.runtime().is_none() {
        return warnings;
    }

    if client == Client::Containerd
        && let Some(image) = containerd::pause_image(machine)
        && (setup.covers_all_hosts() || setup.host_names().contains(&image.host.as_str()))
        && !setup.exempt_hosts().contains(&image.host)
    {
        let host = &image.host;
        let when = if setup.options.has_token {
            "while Roadstead is down"
        } else {
            "while Roadstead is down or requires a token"
        };
        warnings.push(format!(
            "Every pod needs the pause image, {}. Unless it is already on this machine, no pod can start {when}. \
             Use `--exclude {host}`, and also exclude the hosts of the network plugin and, if it \
             runs in this cluster, of Roadstead's own image.",
            image.name
        ));
    }
    if !machine.is_image && is_this_machine(&setup.options.url) {
        let text = "Roadstead runs on this machine. If it runs in a container, exclude the host of its own image with \
                    --exclude, or the machine would need Roadstead in order to start Roadstead.";
        warnings.push(text.to_owned());
    }
    warnings
}

/// Only an address of this machine can be bound.
fn is_this_machine(url: &Url) -> bool {
    let addresses = url.socket_addrs(|| None).unwrap_or_default();
    addresses.iter().any(|address| UdpSocket::bind((address.ip(), 0)).is_ok())
}

//! `roadstead upstream`: manages upstreams, the remote registries that images are fetched from.

mod add;
mod columns;
mod consequences;
mod filter;
mod flags;
mod lookup_order;

use std::ffi::OsString;

use anyhow::bail;
use roadstead_api::error::ApiErrorCode;
use roadstead_api::{
    ConnectionFields, ConnectionTestFields, FullRegistry, FullUpstream, GroupName, GroupQuery, Upstream, UpstreamSpec,
    cache_is_lost, v1,
};
use roadstead_proto::text::shell_word;
use serde_json::json;

use self::columns::{COLUMNS, LIST_COLUMNS};
use self::flags::{PasswordArguments, Settings, connection, connection_update};
pub(super) use self::lookup_order::in_lookup_order;
use crate::consent::Acceptance;
use crate::error::{InputError, Result};
use crate::find::{Named as _, find, number};
use crate::names::Names;
use crate::output::{CommandOutput, cell, rows, table};
use crate::shared_upstreams::own_upstream;
use crate::upstream_failure;
use crate::upstream_password::PasswordTest;
use crate::url_flag::{self, OwnAddress};
use roadstead_cli_common::api::{Api, ApiError, Received};
use roadstead_cli_common::connection::ServerAccess;

/// Printed when an upstream gets an account, unless its registries allow anonymous pulls.
const NEEDS_TOKEN: &str =
    "Pulls that use its account need a token, even on the server's own machine. Sign in with `roadstead login`.\n";

#[derive(Debug, clap::Subcommand)]
pub enum Command {
    /// List upstreams
    List {
        /// Only list upstreams that this group owns or uses, by ID or path
        #[arg(long, conflicts_with = "registry")]
        group: Option<GroupName>,
        /// Only list this registry's upstreams, in lookup order
        #[arg(long)]
        registry: Option<String>,
    },
    /// Create an upstream at the end of a registry's lookup order
    #[command(long_about = add::long_about())]
    Create {
        /// A name, a host, a URL, or a well-known registry such as docker-hub, dhi, ghcr or ecr
        name: String,
        /// The upstream's URL, such as `https://registry-1.docker.io`
        // The field is not named `url`, because the global `--url` option is the address of the Roadstead server.
        #[arg(value_name = "URL")]
        upstream_url: Option<String>,
        /// The registry, by ID or name [default: `all`, or the token's only registry]
        #[arg(long)]
        registry: Option<String>,
        /// A filter that allows or denies images, such as 'deny internal/**' or 'allow library/alpine:3.*'; can be repeated
        #[arg(long = "filter", value_name = "FILTER")]
        filters: Vec<String>,
        /// Add the upstream without testing its password
        #[arg(long)]
        no_test: bool,
        #[command(flatten)]
        acceptance: Acceptance,
        #[command(flatten)]
        sign_in: PasswordArguments,
        #[command(flatten)]
        settings: Settings,
    },
    /// Show an upstream
    Show {
        /// The ID or name
        upstream: String,
    },
    /// Change an upstream; changing the URL removes the stored credentials unless you provide them again
    Update {
        /// The ID or name
        upstream: String,
        /// The new name
        #[arg(long)]
        name: Option<String>,
        /// The new URL
        #[arg(long, value_name = "URL")]
        upstream_url: Option<String>,
        /// Store the new password without testing it
        #[arg(long)]
        no_test: bool,
        #[command(flatten)]
        sign_in: PasswordArguments,
        #[command(flatten)]
        settings: Settings,
        #[command(flatten)]
        acceptance: Acceptance,
    },
    /// Approve the host that an upstream claims by its name or by --stands-for (admins only)
    ///
    /// The rules of the group `default` then treat the upstream as that host, including their exceptions. `roadstead status`
    /// lists the upstreams that need this.
    Approve {
        /// The ID or name
        upstream: String,
        #[command(flatten)]
        acceptance: Acceptance,
    },
    /// Delete an upstream and its cached images
    Delete {
        /// The ID or name
        upstream: String,
        #[command(flatten)]
        acceptance: Acceptance,
    },
    /// Delete an upstream's cached images
    Purge {
        /// The ID or name
        upstream: String,
        #[command(flatten)]
        acceptance: Acceptance,
    },
    /// Test the connection to an upstream, optionally with different settings
    Test {
        /// The ID or name
        upstream: String,
        /// Test this URL instead of the stored one; stored credentials are not sent to it
        #[arg(long, value_name = "URL")]
        upstream_url: Option<String>,
        #[command(flatten)]
        sign_in: PasswordArguments,
    },
    /// Add an upstream to the end of another registry's lookup order
    ///
    /// Admins can use this to share it with other groups.
    Link {
        /// The ID or name
        upstream: String,
        /// The registry, by ID or name [default: `all`, or the token's only registry]
        #[arg(long)]
        registry: Option<String>,
        /// Share the upstream even though the registry allows anonymous pulls, so that clients without a token can pull
        /// its images
        #[arg(long)]
        open_shared_upstreams: bool,
        #[command(flatten)]
        acceptance: Acceptance,
    },
    /// Remove an upstream from a registry without deleting it
    Unlink {
        /// The ID or name
        upstream: String,
        /// The registry, by ID or name [default: `all`, or the token's only registry]
        #[arg(long)]
        registry: Option<String>,
        #[command(flatten)]
        acceptance: Acceptance,
    },
    /// Move an upstream within a registry's lookup order
    #[command(alias = "reorder")]
    Move {
        /// The ID or name
        upstream: String,
        /// The new position; position 1 is tried first
        #[arg(value_parser = clap::value_parser!(i64).range(1..))]
        position: i64,
        /// The registry, by ID or name [default: `all`, or the token's only registry]
        #[arg(long)]
        registry: Option<String>,
        #[command(flatten)]
        acceptance: Acceptance,
    },
    /// Manage the filters that decide which images an upstream may serve
    #[command(subcommand, long_about = filter::LONG_ABOUT)]
    Filter(filter::Command),
}

/// Rejects `--url` if the user probably meant it as the URL of the upstream. That flag is really the address of the
/// Roadstead server. After such a mistake, the command would send the user's Roadstead token to the upstream.
pub fn check_url_flag(
    command: &Command,
    access: &ServerAccess,
    variable: &impl Fn(&str) -> Option<OsString>,
) -> Result<()> {
    let address = match command {
        Command::Create { name, upstream_url: None, .. } => OwnAddress::NewUpstream(name),
        Command::Update { upstream_url: None, .. } | Command::Test { upstream_url: None, .. } => OwnAddress::Upstream,
        _ => return Ok(()),
    };
    url_flag::reject_foreign_url(access, variable, address)
}

pub async fn run(
    api: &Api,
    command: Command,
    variable: &impl Fn(&str) -> Option<OsString>,
    say: impl Fn(CommandOutput),
) -> Result<()> {
    let output = match command {
        Command::List { group, registry } => match number::<FullRegistry>(api, registry).await? {
            Some(registry) => {
                let (text, json) = in_lookup_order(api, registry).await?;
                CommandOutput::new(text, json).with_fields_of::<Upstream>().with_fields(["registry_upstream"])
            }
            None => {
                let all =
                    api.list("list upstreams", v1::LIST_UPSTREAMS.fields(&GroupQuery { group_id: group })).await?;
                let names = Names::of_groups(api).await?.with_registries(api).await?;
                let failures = failures(api, &all).await?;
                let none = "No upstreams; create one with `roadstead upstream create`.";
                CommandOutput::list(&names.columns(&LIST_COLUMNS), all, none).and(&failures)
            }
        },
        Command::Show { upstream } => {
            let upstream: Received<FullUpstream> = find(api, &upstream).await?;
            let mut tables = String::new();
            if let Some(automatic) = &upstream.automatic {
                tables +=
                    &format!("\nThis upstream is automatic: a pull by {} created it.\n", cell(&automatic.created_for));
            }
            if !upstream.filters.is_empty() {
                tables += &format!("\n{}", rows(&filter::COLUMNS, &upstream.filters));
            }
            tables += &table(
                &["COUNTERPARTS"],
                upstream.counterparts.iter().map(|counterpart| vec![cell(counterpart)]),
                usize::MAX,
            );
            shown(api, upstream).await?.and(&tables)
        }
        Command::Approve { upstream, acceptance } => {
            let upstream = own_upstream(api, &upstream).await?;
            let request = v1::APPROVE_UPSTREAM.id(upstream.id);
            let approved = acceptance.call(api, format!("approve upstream {upstream}"), request).await?;
            let text = format!("Approved the host of upstream {upstream} for {}.\n", cell(&approved.common.url));
            CommandOutput::new(text, approved.into_json())
        }
        Command::Delete { upstream, acceptance } => {
            let upstream = own_upstream(api, &upstream).await?;
            let deleted = consequences::of_deletion(api, &upstream).await?;
            let request = v1::DELETE_UPSTREAM.id(upstream.id);
            acceptance.ask_and_call(api, deleted, format!("delete upstream {upstream}"), request).await?;
            CommandOutput::new(format!("Deleted upstream {upstream}.\n"), json!({"deleted": upstream.id}))
        }
        Command::Purge { upstream, acceptance } => {
            let upstream = own_upstream(api, &upstream).await?;
            let (lost, request) = (vec![cache_is_lost(&upstream.name)], v1::PURGE_UPSTREAM.id(upstream.id));
            acceptance.ask_and_call(api, lost, format!("purge upstream {upstream}"), request).await?;
            CommandOutput::new(format!("Deleted the cache of upstream {upstream}.\n"), json!({"purged": upstream.id}))
        }
        Command::Link { upstream, registry, open_shared_upstreams, acceptance } => {
            lookup_order::add(api, &upstream, registry.as_deref(), open_shared_upstreams, &acceptance).await?
        }
        Command::Unlink { upstream, registry, acceptance } => {
            lookup_order::remove(api, &upstream, registry.as_deref(), &acceptance).await?
        }
        Command::Move { upstream, position, registry, acceptance } => {
            lookup_order::move_to(api, &upstream, position, registry.as_deref(), &acceptance).await?
        }
        Command::Create { name, upstream_url, registry, filters, no_test, acceptance, sign_in, settings } => {
            let connection = connection(upstream_url, sign_in, variable)?;
            let filters = filter::parse(&filters)?;
            let fields = UpstreamSpec { filters: Some(filters), ..settings.fields(Some(name), connection)? };
            let fields = add::complete(fields)?;
            let (created, text) = add::run(api, registry.as_deref(), &fields, no_test, &acceptance).await?;
            CommandOutput::new(text, created.into_json())
        }
        Command::Update { upstream, name, upstream_url, no_test, sign_in, settings, acceptance } => {
            let fields = settings.fields(name, connection_update(upstream_url, sign_in, variable)?)?;
            update(api, &upstream, fields, no_test, &acceptance).await?
        }
        Command::Test { upstream, upstream_url, sign_in } => {
            let connection = connection(upstream_url, sign_in, variable)?;
            return test_connection(api, &upstream, connection, say).await;
        }
        Command::Filter(command) => filter::run(api, command).await?,
    };

    say(output);
    Ok(())
}

async fn update(api: &Api, upstream: &str, mut fields: UpstreamSpec, no_test: bool, acceptance: &Acceptance) -> Result {
    if fields == UpstreamSpec::default() {
        bail!(InputError::NoChange("upstream update"));
    }

    let upstream = own_upstream(api, upstream).await?;
    let stored: Received<FullUpstream> = find(api, &upstream.id.to_string()).await?;
    let credentials = &mut fields.common.connection;
    if credentials.password.is_some() && credentials.username.is_none() {
        let Some(username) = &stored.common.username else {
            bail!("upstream {upstream} has no user name to go with the password; set one with --username");
        };
        credentials.username = Some(username.clone());
    }

    let test = if no_test { None } else { PasswordTest::run(api, &stored, &fields).await? };
    if let Some(PasswordTest::Rejected(reason)) = &test {
        bail!(
            "nothing was changed, because upstream {upstream} rejected the new credentials ({reason}); correct them, \
             or store them anyway with --no-test"
        );
    }

    let request = v1::UPDATE_UPSTREAM.id(upstream.id).fields(&fields);
    let is_duplicate = |error: &ApiError| error.is_refused_with(ApiErrorCode::DuplicateUpstream);
    let changed = match acceptance.call(api, format!("change upstream {upstream}"), request).await {
        Err(error) if error.downcast_ref::<ApiError>().is_some_and(is_duplicate) => {
            let all = api.list("list the upstreams", v1::LIST_UPSTREAMS.unfiltered()).await?;
            bail!("nothing was changed, because {}", cell(fields.duplicate_advice(&stored, &all)));
        }
        changed => changed?,
    };

    let next = format!("Next: roadstead upstream test {}", shell_word(&changed.common.name));
    let note = match test {
        Some(PasswordTest::Inconclusive(reason)) => {
            format!("The new credentials could not be tested: {reason}.\n{next}\n")
        }
        _ if changed.failure.is_some() => format!("The failure was recorded before this change. {next}\n"),
        Some(_) => "The upstream accepted the new credentials.\n".to_owned(),
        None if fields.has_account() => format!("The new credentials were not tested. {next}\n"),
        None => String::new(),
    };
    let failures = failures(api, std::slice::from_ref(&changed)).await?;
    let has_new_account = stored.account().is_none() && changed.account().is_some();
    let sign_in = if has_new_account && is_in_closed_registry(api, &changed).await? { NEEDS_TOKEN } else { "" };
    let text = format!("Updated upstream `{}`.\n{failures}{sign_in}{note}", cell(&changed.common.name));
    Ok(CommandOutput::new(text, changed.into_json()))
}

/// Whether a registry that does not allow anonymous pulls uses the upstream.
async fn is_in_closed_registry(api: &Api, upstream: &FullUpstream) -> Result<bool> {
    let registries = crate::names::all::<FullRegistry>(api).await?;
    Ok(registries.iter().any(|registry| !registry.is_public && registry.link_to(upstream.id()).is_some()))
}

async fn test_connection(
    api: &Api,
    upstream: &str,
    connection: ConnectionFields,
    say: impl Fn(CommandOutput),
) -> Result<()> {
    let upstream = own_upstream(api, upstream).await?;
    let fields = ConnectionTestFields { connection, details: Some(true), ..ConnectionTestFields::default() };
    let request = v1::TEST_UPSTREAM.id(upstream.id).fields(&fields);
    let test = api.call(format!("test upstream {upstream}"), request).await?;

    let error = add::failure(&test);
    let code = test.failure.as_ref().map(|failure| failure.code);
    let layers = match test.details.as_ref().and_then(|details| details.layer_host.as_ref()) {
        Some(host) => format!("Its layers are served from {}.", cell(host)),
        None => "Layer downloads were not tested, and may use another host. Pull an image and test again.".to_owned(),
    };
    let text =
        if test.success { format!("The connection to upstream {upstream} works.\n{layers}\n") } else { String::new() };
    say(CommandOutput::new(text, test.into_json()));

    let Some(error) = error else { return Ok(()) };
    bail!("the connection test failed: {error}{}", code.map_or("", advice))
}

/// What to do about a failed connection test. Empty if the server's reason says so already.
fn advice(code: roadstead_api::ConnectionFailureCode) -> &'static str {
    use roadstead_api::ConnectionFailureCode as Code;
    match code {
        Code::ConnectionFailed | Code::Timeout => {
            "; unless the upstream is down, check its URL, and the gateway's DNS, firewall and proxy"
        }
        Code::UnexpectedStatus => "; unless the upstream is down, correct its URL with `roadstead upstream update`",
        Code::CredentialsRefused => "; store new ones with `roadstead upstream update`",
        Code::NotTested
        | Code::Blocked
        | Code::RateLimited
        | Code::ServerError
        | Code::CertificateRejected
        | Code::TokenHostNotAllowed
        | Code::RenewalFailed
        | Code::LayersUnreachable
        | Code::Other => "",
    }
}

async fn shown(api: &Api, upstream: Received<FullUpstream>) -> Result {
    let names = Names::of_groups(api).await?.with_registries(api).await?;
    let failures = failures(api, std::slice::from_ref(&upstream)).await?;
    Ok(CommandOutput::one(&names.columns(&COLUMNS), upstream).and(&failures))
}

pub(super) async fn failures(api: &Api, upstreams: &[FullUpstream]) -> Result<String> {
    if upstreams.iter().all(|upstream| upstream.failure.is_none()) {
        return Ok(String::new());
    }

    let names = Names::of_groups(api).await?.with_upstreams(api).await?;
    Ok(upstream_failure::paragraph(
        upstreams.iter().filter_map(|upstream| Some((names.upstream(upstream.id()), upstream.failure.as_ref()?))),
    ))
}

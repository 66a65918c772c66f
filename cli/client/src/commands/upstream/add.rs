//! `roadstead upstream create`: fills in the URL of well-known registries, and reuses an identical upstream if the
//! group already has one.

use anyhow::{Context as _, bail};
use roadstead_api::error::ApiErrorCode;
use roadstead_api::hazard::AcceptedHazards;
use roadstead_api::{
    ConnectionFailureCode, ConnectionTest, FullRegistry, FullUpstream, KNOWN_REGISTRIES, KnownRegistry, RemovedHost,
    UpstreamSpec, v1,
};
use roadstead_cli_common::api::{Api, ApiError, Received};
use roadstead_cli_common::upstream_table::name_and_url;
use roadstead_proto::configuration::upstream::AuthMethod;
use roadstead_proto::text::shell_word;

use super::{NEEDS_TOKEN, lookup_order};
use crate::consent::Acceptance;
use crate::error::{InputError, Result};
use crate::find::{Named as _, find, identify};
use crate::names;
use crate::output::cell;

pub(super) fn long_about() -> String {
    let line = |known: &KnownRegistry| {
        let url = if known.is_cloud() { " URL" } else { "" };
        format!("\n  {:<12}{}", format!("{}{url}", known.name), known.label)
    };
    format!(
        "Create an upstream at the end of a registry's lookup order, or reuse an identical upstream\n\nIf \
         you provide a password, it is tested, and the upstream is kept only if the test succeeds.\n\nIf the name is \
         a host, such as public.ecr.aws, you can omit the URL. If you give only a URL, its host is the \
         name. An upstream serves only image names that \
         include its host, unless it is Docker Hub, stands for it, has --owns, or --host-only is false. These names are \
         preconfigured:\n{}",
        KNOWN_REGISTRIES.iter().map(line).collect::<String>()
    )
}

/// Fills in the URL that follows from the upstream's name, or the reverse. The server chooses the defaults of all other settings.
pub(super) fn complete(mut fields: UpstreamSpec) -> Result<UpstreamSpec, InputError> {
    let given = fields.common.name.clone().unwrap_or_default();
    let known = KnownRegistry::find(&given);
    if fields.common.connection.url.is_none() {
        let (name, url) = name_and_url(&given).ok_or_else(|| InputError::Invalid(missing_argument(&given, known)))?;
        fields.common.name = Some(name);
        fields.common.connection.url = Some(url);
    }

    let url = fields.common.connection.parsed_url().ok().flatten();
    let cloud = url.as_ref().and_then(AuthMethod::of_cloud_at);
    if let Some(known) = known
        && known.is_cloud()
        && cloud != Some(known.auth.into())
        && fields.auth.auth.is_none()
        && !fields.has_account()
    {
        return Err(InputError::Invalid(format!(
            "the URL does not belong to {}, whose URLs look like {}; correct it, or choose another name for an \
             upstream without credentials",
            known.label, known.url
        )));
    }
    Ok(fields)
}

fn missing_argument(given: &str, known: Option<&KnownRegistry>) -> String {
    // A URL is not repeated, because it may contain a password.
    if given.contains("://") {
        return "put a name before this URL, as in `roadstead upstream create NAME URL`".to_owned();
    }
    format!(
        "`{given}` must be followed by a URL, such as {}; `roadstead upstream create --help` lists the registries that \
         do not need one",
        known.map_or("https://registry.example", |known| known.url)
    )
}

/// Runs `roadstead upstream create`. Returns the new or reused upstream, and the text to print.
pub(super) async fn run(
    api: &Api,
    registry: Option<&str>,
    fields: &UpstreamSpec,
    no_test: bool,
    acceptance: &Acceptance,
) -> Result<(Received<FullUpstream>, String)> {
    let is_choice_implied = registry.is_none() && names::all::<FullRegistry>(api).await?.len() > 1;
    let registry = crate::find::registry(api, registry).await?;
    let joined = if is_choice_implied {
        format!(
            "The upstream is in the default registry, `{}`. Use --registry to choose another one.\n",
            cell(registry.name())
        )
    } else {
        String::new()
    };
    let group = registry.common.group_id;
    let all = api.list("list upstreams", v1::LIST_UPSTREAMS.unfiltered()).await?;

    let connection = &fields.common.connection;
    let lacks_account = |known: &&KnownRegistry| {
        known.hardened
            && connection.url.as_deref() == Some(known.url)
            && !fields.has_account()
            && fields.auth.auth.is_none()
    };
    let existing = if let Some(known) = KNOWN_REGISTRIES.iter().find(lacks_account) {
        let owns = fields.owns.as_deref().unwrap_or_default();
        let mut of_group = all.iter().filter(|upstream| upstream.common.group_id == group);
        of_group
            .find(|upstream| upstream.common.url == known.url && upstream.owns == owns)
            .with_context(|| format!("{} requires credentials; add --username and --password-file", known.url))?
    } else {
        let is_duplicate = |error: &ApiError| error.is_refused_with(ApiErrorCode::DuplicateUpstream);
        match acceptance.call(api, "create the upstream", v1::CREATE_UPSTREAM.id(registry.id()).fields(fields)).await {
            Err(error) if error.downcast_ref::<ApiError>().is_some_and(is_duplicate) => {
                let caller = api.call("find the token's role", v1::WHOAMI).await?;
                fields.duplicate_in(&all, group, caller.role.into()).ok_or(error)?
            }
            created => {
                let created = created?;
                let tested = test_password(api, &registry, &created, no_test).await?;
                let by_host = lookup_order::host_note(&created, &registry.pull_prefix).unwrap_or_default();
                let result = format!("Created upstream `{}` for {}.", cell(created.name()), cell(&created.common.url));
                let sign_in = if created.account().is_some() && !registry.is_public { NEEDS_TOKEN } else { "" };
                return Ok((created, format!("{result}\n{joined}{}{sign_in}{tested}", by_host.trim_start())));
            }
        }
    };

    let id = existing.id().to_string();
    let name = cell(existing.name());
    let differences = fields.differences(existing);
    if !differences.is_empty() {
        bail!(
            "this upstream already exists as `{name}`, with different settings ({}); change them with \
             `roadstead upstream update`, or use it as it is with `roadstead upstream link {}`",
            differences.join(", "),
            shell_word(&name)
        );
    }

    if registry.link_to(existing.id()).is_none() {
        lookup_order::add(api, &id, Some(&registry.id().to_string()), false, acceptance).await?;
    }

    let reused = find(api, &id).await?;
    let note = format!(
        "This upstream already exists as `{name}`. The registry now shares that upstream and its \
         cache.\n{joined}"
    );
    Ok((reused, note))
}

/// Tests the connection of a newly created upstream that has a password, and deletes the upstream if the test fails.
/// The test cannot run before the creation, because the server uses an upstream's custom CA certificate only once the
/// upstream is stored. `before` is the registry without it.
async fn test_password(api: &Api, before: &FullRegistry, upstream: &FullUpstream, no_test: bool) -> Result<String> {
    let id = upstream.id();
    if no_test || upstream.common.username.is_none() || upstream.auth != AuthMethod::Password.into() {
        let name = identify::<FullUpstream>(api, &id.to_string()).await?.name;
        return Ok(format!("Next: roadstead upstream test {}\n", shell_word(name)));
    }

    let test = api.call("test the new upstream", v1::TEST_UPSTREAM.id(id).unfiltered()).await?;
    let Some(reason) = failure(&test) else { return Ok("The connection test succeeded.\n".to_owned()) };
    // The deletion only restores the state before the command.
    let api = api.accepting(AcceptedHazards::all());
    api.call("delete the new upstream after its failed test", v1::DELETE_UPSTREAM.id(id)).await?;
    let after = api.call("show the registry", v1::SHOW_REGISTRY.id(before.id())).await?.into_value();
    for host in after.removed_hosts.into_iter().filter(|host| !before.removed_hosts.contains(host)) {
        api.call("restore the upstream's host", v1::RESTORE_HOST.id(before.id()).fields(&RemovedHost { host })).await?;
    }
    bail!(
        "the upstream was not added, because its connection test failed: {reason}; fix the problem, or add it anyway \
         with --no-test"
    )
}

/// Returns the reason why the connection test of an upstream failed, worded for the user. `None` if the test passed.
pub(super) fn failure(test: &ConnectionTest) -> Option<String> {
    // A proxy may have removed the header that asks for `failure`.
    let Some(failure) = &test.failure else { return test.result.as_ref().map(cell) };

    let reason = cell(failure.explained());
    Some(match failure.code {
        ConnectionFailureCode::CredentialsRefused => format!("the upstream rejected the credentials ({reason})"),
        _ => reason,
    })
}

//! `roadstead registry`: manages virtual registries, each of which serves several upstreams under one prefix.

use anyhow::bail;
use roadstead_api::cache_is_lost;
use roadstead_api::hazard::{AcceptedHazards, PreviewFields};
use roadstead_api::{
    FullRegistry, FullRegistryFields, FullUpstream, GroupName, GroupQuery, RegistryFields, RegistrySpec, RemovedHost,
    Request, UpstreamOrder, v1,
};
use roadstead_cli_common::api::{Api, Received};
use roadstead_proto::metadata::query::DRY_RUN_IDS;
use roadstead_proto::text::shell_word;
use serde::de::IgnoredAny;
use serde_json::json;

use super::upstream::in_lookup_order;
use crate::consent::{Acceptance, Consent};
use crate::error::{InputError, Result};
use crate::find::{Named as _, ResolvedObject, find, identify};
use crate::names::{self, GROUP, NamedColumn, Names};
use crate::output::{CommandOutput, cell, optional, time};

const WHY_ANOTHER_PREFIX: &str = "
Pull with the prefix above, not with the registry's name. The name alone could be confused with a Docker Hub account
or another registry. An admin can choose another prefix with `roadstead registry update --prefix`.
";

#[derive(Debug, clap::Subcommand)]
pub enum Command {
    /// List virtual registries
    List {
        /// Only include this group, by ID or path
        #[arg(long)]
        group: Option<GroupName>,
    },
    /// Create a virtual registry
    Create {
        /// The name, which must not be in use
        name: String,
        /// The group, by ID or path; an admin token creates it if necessary [default: the token's group]
        #[arg(long)]
        group: Option<GroupName>,
        /// Copy the upstreams, --official-images and --auto-upstreams from this registry, but not anonymous pulls,
        /// rules or the warm-up
        ///
        /// The new registry is created in the same group, unless --group is set.
        #[arg(long, value_name = "REGISTRY", conflicts_with = "anonymous_pull")]
        from: Option<String>,
        #[command(flatten)]
        settings: Settings,
        #[command(flatten)]
        acceptance: Acceptance,
    },
    /// Show a virtual registry and its upstreams, in lookup order
    Show {
        /// The ID or name
        registry: String,
    },
    /// Change a virtual registry
    Update {
        /// The ID or name
        registry: String,
        /// The new name
        #[arg(long)]
        name: Option<String>,
        #[command(flatten)]
        settings: Settings,
        #[command(flatten)]
        acceptance: Acceptance,
    },
    /// Delete a virtual registry, along with any upstreams that no other registry uses and their cached images
    Delete {
        /// The ID or name
        registry: String,
        #[command(flatten)]
        consent: Consent,
    },
    /// Let a host whose upstream was removed get an automatic upstream again
    RestoreHost {
        /// The host, such as nvcr.io
        host: String,
        /// The registry, by ID or name [default: `all`, or the token's only registry]
        #[arg(long)]
        registry: Option<String>,
    },
    /// Release the former prefix of a renamed or deleted registry (admins only)
    ReleasePrefix {
        /// The prefix to release. Pulls that use it will no longer reach the registry, and anyone can claim it
        prefix: String,
        #[command(flatten)]
        consent: Consent,
    },
    /// Delete the cached images of the upstreams that only this registry uses
    Purge {
        /// The ID or name
        registry: String,
        #[command(flatten)]
        acceptance: Acceptance,
    },
}

// Not a doc comment: clap would print it instead of the description of the command that flattens this struct.
#[derive(Debug, clap::Args)]
pub struct Settings {
    /// A free-form description
    #[arg(long, value_name = "TEXT")]
    description: Option<String>,
    /// The pull prefix, such as ci in cache.example/ci/library/python (admins only). Pass '' to derive it from the name
    #[arg(long, value_name = "NAME")]
    prefix: Option<String>,
    /// Whether a one-word name that no upstream has resolves to Docker Hub's library/NAME
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true")]
    official_images: Option<bool>,
    /// Whether the first pull from a public host creates an upstream for it
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true")]
    auto_upstreams: Option<bool>,
    /// Whether clients can pull without a token
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true")]
    anonymous_pull: Option<bool>,
    /// Also allow anonymous pulls from upstreams that other groups own, using their stored passwords (admins only)
    #[arg(long, requires = "anonymous_pull")]
    open_shared_upstreams: bool,
}

pub async fn run(api: &Api, command: Command) -> Result {
    Ok(match command {
        Command::List { group } => {
            let query = GroupQuery { group_id: group };
            let all = api.list("list registries", v1::LIST_REGISTRIES.fields(&query)).await?;
            let names = Names::of_groups(api).await?;
            let none = "No registries; create one with `roadstead registry create NAME`.";
            CommandOutput::list(&names.columns(LIST_COLUMNS), all, none)
        }
        Command::Create { name, group, from, settings, acceptance } => {
            create(api, name, group, from, settings, &acceptance).await?
        }
        Command::Show { registry } => {
            let registry: Received<FullRegistry> = find(api, &registry).await?;
            let (upstreams, _) = in_lookup_order(api, registry.id()).await?;
            properties_of(api, registry).await?.and(&format!("\n{upstreams}"))
        }
        Command::Update {
            name: None,
            settings:
                Settings {
                    description: None,
                    anonymous_pull: None,
                    prefix: None,
                    official_images: None,
                    auto_upstreams: None,
                    ..
                },
            ..
        } => bail!(InputError::NoChange("registry update")),
        Command::Update { registry, name, settings, acceptance } => {
            let registry = identify::<FullRegistry>(api, &registry).await?;
            let before = api.call(format!("show registry {registry}"), v1::SHOW_REGISTRY.id(registry.id)).await?;
            let fields = RegistryFields { name, description: settings.description.clone() };
            let request =
                v1::UPDATE_REGISTRY.id(registry.id).fields(&RegistrySpec { common: fields, access: access(&settings) });
            let changed = acceptance.call(api, format!("change registry {registry}"), request).await?;
            let note = prefix_change(&before, &changed);
            properties_of(api, changed).await?.and(&note)
        }
        Command::Delete { registry, consent } => {
            let registry = identify::<FullRegistry>(api, &registry).await?;
            let goes = |name| {
                format!("The upstream `{name}` will also be deleted, along with its password and cached images.")
            };
            let (action, request) = (format!("delete registry {registry}"), v1::DELETE_REGISTRY.id(registry.id));
            let consequences = async || {
                let mut all = vec![format!("All pulls from registry {registry} will fail.")];
                all.extend(unshared_upstreams(api, &registry).await?.into_iter().map(goes));

                let fields = PreviewFields { steps: vec![request.clone().into()] };
                let preview = api.call(&action, v1::PREVIEW_CHANGES.fields(&fields)).await?.into_value();
                all.extend(preview.hazards.into_iter().map(|hazard| hazard.message));
                Ok(all)
            };
            consent.ask_about(consequences).await?;
            api.accepting(AcceptedHazards::all()).call(action, request).await?;
            CommandOutput::new(format!("Deleted registry {registry}.\n"), json!({"deleted": registry.id}))
        }
        Command::RestoreHost { host, registry } => {
            let registry = crate::find::registry(api, registry.as_deref()).await?;
            let request = v1::RESTORE_HOST.id(registry.id()).fields(&RemovedHost { host: host.clone() });
            let changed = api.call(format!("restore the host {}", cell(&host)), request).await?;
            let text = format!(
                "{} is no longer among the removed hosts of registry `{}`.\n",
                cell(&host),
                cell(registry.name())
            );
            CommandOutput::new(text, changed.into_json())
        }
        Command::ReleasePrefix { prefix, consent } => {
            consent.ask([format!("Pulls with the prefix {prefix} will fail, or get the images of its next owner.")])?;
            api.call(format!("release the prefix {}", cell(&prefix)), v1::RELEASE_PREFIX.id(prefix.clone())).await?;
            CommandOutput::new(format!("Released the prefix {prefix}.\n"), json!({"released": prefix}))
        }
        Command::Purge { registry, acceptance } => {
            let registry = identify::<FullRegistry>(api, &registry).await?;
            let lost = unshared_upstreams(api, &registry).await?.iter().map(|name| cache_is_lost(name)).collect();
            let request = v1::PURGE_REGISTRY.id(registry.id);
            acceptance.ask_and_call(api, lost, format!("purge registry {registry}"), request).await?;
            let text = format!("Deleted the cache of the upstreams that only registry {registry} uses.\n");
            CommandOutput::new(text, json!({"purged": registry.id}))
        }
    })
}

async fn create(
    api: &Api,
    name: String,
    group: Option<GroupName>,
    from: Option<String>,
    mut settings: Settings,
    acceptance: &Acceptance,
) -> Result {
    let model = match from {
        Some(from) => Some(find::<FullRegistry>(api, &from).await?.into_value()),
        None => None,
    };
    let group = match (group, &model) {
        (Some(group), _) => group,
        (None, Some(model)) => GroupName::Id(model.group()),
        (None, None) => GroupName::Id(api.call("identify the caller", v1::WHOAMI).await?.group_id),
    };
    let fields = RegistryFields { name: Some(name), description: settings.description.clone() };
    let creation = v1::CREATE_REGISTRY.id(group).fields(&fields);
    if let Some(model) = &model {
        settings.official_images.get_or_insert(model.official_images);
        settings.auto_upstreams.get_or_insert(model.auto_upstreams);
    }

    let (access, model_upstreams) = (access(&settings), model.as_ref().map(upstreams_of));
    let further_requests = |id: u64| {
        let upstreams = model_upstreams.iter().map(|order| v1::REPLACE_REGISTRY_UPSTREAMS.id(id).fields(order));
        let mut requests: Vec<Request<IgnoredAny>> = upstreams.map(Request::read_as).collect();
        if access != FullRegistryFields::default() {
            requests.push(v1::UPDATE_REGISTRY.id(id).fields(&access.clone().into()).read_as());
        }
        requests
    };

    let mut steps = vec![creation.clone().into()];
    steps.extend(further_requests(DRY_RUN_IDS + 1).into_iter().map(Into::into));
    let accepted = if steps.len() > 1 {
        acceptance.check_all(api, "create the registry", steps).await?
    } else {
        acceptance.accepted()
    };

    let created = api.call("create the registry", creation).await?;
    let registry = identify::<FullRegistry>(api, &created.id().to_string()).await?;
    let configure = async {
        for request in further_requests(registry.id) {
            acceptance.call_accepting(api, accepted.clone(), "configure the new registry", request).await?;
        }
        anyhow::Ok(api.call(format!("show registry {registry}"), v1::SHOW_REGISTRY.id(registry.id)).await?)
    };
    let created = configure.await;
    if created.is_err() {
        // The new registry is deleted again. Otherwise its name would be taken when the user repeats the command.
        drop(api.call("delete the new registry", v1::DELETE_REGISTRY.id(registry.id)).await);
    }
    let created = created?;

    let mut next = if model.is_some() {
        format!("\n{}", in_lookup_order(api, registry.id).await?.0)
    } else {
        format!("\nNext: roadstead upstream create NAME URL --registry {}\n", shell_word(&registry.name))
    };
    if created.prefix.is_none() && created.pull_prefix != created.common.name {
        next.insert_str(0, WHY_ANOTHER_PREFIX);
    }
    Ok(properties_of(api, created).await?.and(&next))
}

/// Tells the user if an update has changed the pull prefix, which by default follows the name.
fn prefix_change(before: &FullRegistry, after: &FullRegistry) -> String {
    if before.pull_prefix == after.pull_prefix {
        return String::new();
    }
    format!(
        "\nThe pull prefix changed from {old}/ to {}/. Pulls with the old prefix still work.\n\
         Once no client uses it, an admin can free it with `roadstead registry release-prefix {old}`.\n",
        cell(&after.pull_prefix),
        old = cell(&before.pull_prefix)
    )
}

async fn properties_of(api: &Api, registry: Received<FullRegistry>) -> Result {
    let names = Names::of_groups(api).await?;
    Ok(CommandOutput::one(&names.columns(&COLUMNS), registry))
}

/// The names of the upstreams of the registry's own group that no other registry uses.
async fn unshared_upstreams(api: &Api, registry: &ResolvedObject) -> Result<Vec<String>> {
    let group = api.call(format!("show registry {registry}"), v1::SHOW_REGISTRY.id(registry.id)).await?.group();
    let mut all = names::all::<FullUpstream>(api).await?.into_value();
    all.retain(|upstream| upstream.group() == group && upstream.registry_ids().eq([registry.id]));
    Ok(all.into_iter().map(|upstream| upstream.common.name).collect())
}

/// The registry settings other than the name and the description.
fn access(settings: &Settings) -> FullRegistryFields {
    FullRegistryFields {
        anonymous_pull: settings.anonymous_pull,
        prefix: settings.prefix.clone(),
        official_images: settings.official_images,
        auto_upstreams: settings.auto_upstreams,
        open_shared_upstreams: settings.open_shared_upstreams.then_some(true),
    }
}

/// The request fields that give a new registry the upstreams of `model`.
fn upstreams_of(model: &FullRegistry) -> UpstreamOrder {
    let upstream_ids = model.registry_upstreams.iter().map(|link| link.upstream_id).collect();
    UpstreamOrder { upstream_ids, if_upstream_ids: Some(Vec::new()), open_shared_upstreams: None }
}

pub(super) const LIST_COLUMNS: &[NamedColumn<FullRegistry>] = COLUMNS.split_at(COLUMNS.len() - 2).0;

const COLUMNS: [NamedColumn<FullRegistry>; 8] = [
    ("ID", |registry, _| cell(registry.common.id)),
    (GROUP, |registry, names| names.group(registry.common.group_id)),
    ("NAME", |registry, _| cell(&registry.common.name)),
    ("UPSTREAMS", |registry, _| cell(registry.registry_upstreams.len())),
    ("ACCESS", |registry, _| match registry {
        FullRegistry { only_accounts_need_token: true, .. } => cell("token for upstreams with an account"),
        FullRegistry { needs_token: true, .. } => cell("token required"),
        _ => cell("anonymous"),
    }),
    ("PREFIX", |registry, names| names.pull_prefix(registry)),
    ("DESCRIPTION", |registry, _| optional(registry.common.description.as_ref())),
    ("UPDATED", |registry, _| time(&registry.common.updated_at)),
];

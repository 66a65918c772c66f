//! The form that creates a registry, and adds the public upstreams that the visitor selects.

use askama::Template;
use roadstead_api::hazard::PreviewStep;
use roadstead_api::{
    ConnectionFields, FullUpstream, GroupName, KNOWN_REGISTRIES, KnownRegistry, LinkFields, Registry, RegistryFields,
    Request, SharedLinkFields, UpstreamFields, UpstreamSpec, v1,
};
use roadstead_proto::configuration::secret::Secret;
use roadstead_proto::metadata::query::DRY_RUN_IDS;
use serde::de::IgnoredAny;

use super::address;
use crate::components::Form;
use crate::error::{PageError, Result};
use crate::fields::Fields;
use crate::visit::Visit;

fn public_upstreams() -> impl Iterator<Item = &'static KnownRegistry> {
    KNOWN_REGISTRIES.iter().filter(|known| !known.is_cloud())
}

#[derive(Template)]
#[template(path = "registries/create.html")]
struct NewRegistry {
    form: Form,
    /// The ID and path of each group in which the visitor may create the registry. Empty if there is only one such
    /// group.
    groups: Vec<(u64, String)>,
}

pub async fn show(visit: Visit) -> Result {
    let values = Fields::of("group_id", visit.caller.group_id);
    render(&visit, Form::new(values.with("docker-hub", true).with("mcr", true).with("quay", true))).await
}

async fn render(visit: &Visit, form: Form) -> Result {
    visit.check_may_change(visit.caller.group_id)?;
    let mut groups = visit.groups().await?;
    groups.retain(|group| visit.may_change(group.id));
    let groups =
        if groups.len() > 1 { groups.into_iter().map(|group| (group.id, group.path)).collect() } else { Vec::new() };
    visit.page("New registry", &NewRegistry { form, groups })
}

pub async fn create(visit: Visit) -> Result {
    let form = &visit.form;
    let group = form.parsed("group_id").unwrap_or(visit.caller.group_id);
    let mut existing = visit.upstreams().await?;
    existing.retain(|upstream| upstream.common.group_id == group);

    let registry = match create_registry(&visit, group, &existing).await {
        Ok(registry) => registry,
        Err(error) => return render(&visit, Form::refused(form, error)?).await,
    };

    let mut notice = format!("Created “{}”.", registry.name);
    for public in public_upstreams().filter(|public| form.has(public.name)) {
        if let Err(error) = visit.api.call(addition(&visit, registry.id, public, &existing)).await {
            notice += &format!(" {} could not be added: {}.", public.name, error.message);
        }
    }

    visit.done(&address(registry.id), notice)
}

async fn create_registry(visit: &Visit, group: u64, existing: &[FullUpstream]) -> Result<Registry> {
    let form = &visit.form;
    let needs_account = public_upstreams()
        .any(|public| public.hardened && form.has(public.name) && existing_upstream_id(public, existing).is_none());
    let has_account = form.has("username") && form.has("password");
    if needs_account && !has_account {
        return Err(PageError::field("password", "dhi.io requires the username and token of a Docker account"));
    }

    let fields = RegistryFields { name: Some(form.text("name").to_owned()), description: form.optional("description") };
    let request = v1::CREATE_REGISTRY.id(GroupName::Id(group)).fields(&fields);

    let chosen = public_upstreams().filter(|public| form.has(public.name));
    let mut steps = vec![request.clone().into()];
    steps.extend(chosen.map(|public| PreviewStep::from(addition(visit, DRY_RUN_IDS + 1, public, existing))));
    visit.check_all(steps).await?;

    Ok(visit.api.call(request).await?.common)
}

fn existing_upstream_id(public: &KnownRegistry, existing: &[FullUpstream]) -> Option<u64> {
    // An upstream that owns names would take them from the registry's other upstreams.
    let found = existing.iter().find(|upstream| upstream.common.url == public.url && upstream.owns.is_empty());
    found.map(|upstream| upstream.common.id)
}

/// The request that adds a public upstream to the registry. If the group already has an upstream with this URL, that
/// upstream is reused with its cache and credentials.
fn addition(visit: &Visit, registry_id: u64, public: &KnownRegistry, existing: &[FullUpstream]) -> Request<IgnoredAny> {
    if let Some(upstream_id) = existing_upstream_id(public, existing) {
        let fields = SharedLinkFields { common: LinkFields { registry_id, upstream_id }, open_shared_upstreams: None };
        return v1::CREATE_LINK.fields(&fields).read_as();
    }

    let credential = |name| if public.hardened { visit.form.optional(name) } else { None };
    let connection = ConnectionFields {
        url: Some(public.url.to_owned()),
        username: credential("username"),
        password: credential("password").map(Secret::new),
    };

    // The form has no field for the name, so the host is used if a mirror already has the usual one.
    let is_taken = existing.iter().any(|upstream| upstream.common.name == public.name);
    let name = if is_taken { public.url.trim_start_matches("https://") } else { public.name };
    let common = UpstreamFields { connection, name: Some(name.to_owned()), ..UpstreamFields::default() };
    let fields = UpstreamSpec { common, ..UpstreamSpec::default() };
    v1::CREATE_UPSTREAM.id(registry_id).fields(&fields).read_as()
}

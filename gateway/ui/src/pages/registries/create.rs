//! A new registry, with the public upstreams that were chosen.

use askama::Template;
use axum::Router;
use axum::routing::get;
use roadstead_api::{
    ConnectionFields, FullUpstream, GroupName, LinkFields, Registry, RegistryFields, SharedLinkFields, UpstreamFields,
    UpstreamSpec, v1, v4,
};
use roadstead_proto::configuration::secret::Secret;

use super::address;
use crate::components::Form;
use crate::error::{PageError, Result};
use crate::fields::Fields;
use crate::visit::Visit;

struct PublicUpstream {
    name: &'static str,
    label: &'static str,
    url: &'static str,
}

const DHI: PublicUpstream =
    PublicUpstream { name: "dhi", label: "Docker Hardened Images (dhi.io)", url: "https://dhi.io" };

/// In the order in which they are asked.
const PUBLIC_UPSTREAMS: [PublicUpstream; 4] = [
    PublicUpstream { name: "docker-hub", label: "Docker Hub", url: "https://registry-1.docker.io" },
    PublicUpstream { name: "mcr", label: "Microsoft (mcr.microsoft.com)", url: "https://mcr.microsoft.com" },
    PublicUpstream { name: "quay", label: "Quay (quay.io)", url: "https://quay.io" },
    DHI,
];

pub fn routes() -> Router {
    Router::new().route("/ui/registries/new", get(show).post(create))
}

#[derive(Template)]
#[template(path = "registries/create.html")]
struct NewRegistry {
    form: Form,
    /// Empty if there is no choice.
    groups: Vec<(u64, String)>,
}

async fn show(visit: Visit) -> Result {
    let values = Fields::default().with("group_id", visit.caller.group_id);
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

async fn create(visit: Visit) -> Result {
    let form = &visit.form;
    let group = form.parsed("group_id").unwrap_or(visit.caller.group_id);
    let mut existing = visit.upstreams().await?;
    existing.retain(|upstream| upstream.common.group_id == group);
    let registry = match create_registry(&visit, group, &existing).await {
        Ok(registry) => registry,
        Err(error) => return render(&visit, Form::refused(form, error)?).await,
    };
    let mut notice = format!("“{}” was created.", registry.name);
    for public in PUBLIC_UPSTREAMS.iter().filter(|public| form.has(public.name)) {
        if let Err(error) = add(&visit, registry.id, public, &existing).await {
            notice += &format!(" {} could not be added: {}.", public.name, error.message);
        }
    }
    visit.done(&address(registry.id), notice)
}

async fn create_registry(visit: &Visit, group: u64, existing: &[FullUpstream]) -> Result<Registry> {
    let form = &visit.form;
    if form.has(DHI.name) && DHI.among(existing).is_none() && !(form.has("username") && form.has("password")) {
        return Err(PageError::field(
            "password",
            "dhi.io answers only with the user name and token of a Docker account",
        ));
    }
    let fields = RegistryFields { name: Some(form.text("name").to_owned()), description: form.optional("description") };
    visit.api.call(v4::CREATE_REGISTRY.id(GroupName::Id(group)).fields(&fields)).await
}

impl PublicUpstream {
    fn among(&self, existing: &[FullUpstream]) -> Option<u64> {
        existing
            .iter()
            .find(|upstream| upstream.common.url.trim_end_matches('/') == self.url)
            .map(|upstream| upstream.common.id)
    }
}

/// An upstream that the group already has is used again, with its cache and its credentials.
async fn add(visit: &Visit, registry_id: u64, public: &PublicUpstream, existing: &[FullUpstream]) -> Result<()> {
    if let Some(upstream_id) = public.among(existing) {
        let link = SharedLinkFields { common: LinkFields { registry_id, upstream_id }, open_shared_upstreams: None };
        return visit.api.call(v1::CREATE_LINK.fields(&link)).await.map(drop);
    }
    let is_dhi = public.name == DHI.name;
    let credential = |name| visit.form.optional(name).filter(|_| is_dhi);
    let connection = ConnectionFields {
        url: Some(public.url.to_owned()),
        username: credential("username"),
        password: credential("password").map(Secret::new),
    };
    let common = UpstreamFields { connection, name: Some(public.name.to_owned()), ..UpstreamFields::default() };
    let fields = UpstreamSpec { common, hardened: Some(is_dhi), ..UpstreamSpec::default() };
    visit.api.call(v1::CREATE_UPSTREAM.id(registry_id).fields(&fields)).await.map(drop)
}

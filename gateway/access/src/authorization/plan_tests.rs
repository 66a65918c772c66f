use roadstead_base::config::AnonymousPull;
use roadstead_metadata::snapshot::{RegistryView, Snapshot, UpstreamCredentials};
use roadstead_proto::configuration::registry::{Group, GroupId, Registry, RegistryId};
use roadstead_proto::configuration::rule::OwnedImages;
use roadstead_proto::configuration::upstream::{Upstream, UpstreamSettings};
use roadstead_proto::epoch::{Epoch, Revision};
use roadstead_proto::image::digest::Digest;
use roadstead_proto::policy::GroupPolicy;
use roadstead_proto::time::Timestamp;

use super::*;
use crate::authentication::Principal;
use crate::authorization::{candidates, registry_access, request_for};

const HOSTS: [(&str, &str); 6] = [
    ("dhi", "dhi.io"),
    ("hub", "registry-1.docker.io"),
    ("quay", "quay.io"),
    ("mcr", "mcr.microsoft.com"),
    ("inner", "inner.example"),
    ("other", "other.example"),
];

/// An upstream such as `hub`. After `+`, it may have `through`, `next` or `owner`.
fn upstream(text: &str) -> Arc<UpstreamView> {
    let (name, option) = text.split_once('+').unwrap_or((text, ""));
    let position = HOSTS.iter().position(|(known, _)| *known == name).unwrap();
    let settings = UpstreamSettings {
        fall_through: option == "through",
        on_error: if option == "next" { OnError::Next } else { OnError::Stop },
        owns: OwnedImages::parse(if option == "owner" { &["acme/**"] } else { &[] as &[&str] }).unwrap(),
        ..UpstreamSettings::new(name, format!("https://{}", HOSTS[position].1).parse().unwrap())
    };
    let (id, group, epoch, at) = (UpstreamId(position as u64 + 1), GroupId(1), Epoch(1), Timestamp(0));
    let upstream = Upstream { id, group, settings, epoch, created_at: at, updated_at: at };
    Arc::new(UpstreamView::new(upstream, Arc::default(), UpstreamCredentials::Anonymous))
}

/// A name in a registry whose upstreams and rules can change.
struct Name {
    name: &'static str,
    order: &'static str,
    rules: Vec<String>,
    source: Option<RepositorySource>,
}

impl Name {
    fn new(name: &'static str, order: &'static str) -> Self {
        Self { name, order, rules: Vec::new(), source: None }
    }

    fn candidates(&self) -> Candidates {
        let registry = Registry::new(RegistryId(1), GroupId(1), "ci".into(), Revision(1), Timestamp(0));
        let view = RegistryView::new(
            Registry { official_images: true, ..registry },
            Arc::default(),
            self.order.split_whitespace().map(upstream).collect(),
            GroupPolicy::alone(
                &Group::with_rules(1, &Vec::from_iter(self.rules.iter().map(String::as_str))),
                Default::default(),
            ),
        );
        let registries = [(RegistryId(1), Arc::new(view))].into_iter().collect();
        let snapshot = Snapshot { registries, ..Snapshot::default() };

        let access = registry_access(&snapshot, &Principal::Anonymous, RegistryId(1), AnonymousPull::On).unwrap();
        let (_, request) = request_for(&snapshot, access.registry, self.name.parse().unwrap());
        candidates(&access, request, Timestamp(0)).unwrap()
    }

    fn plan(&self) -> Candidates {
        self.candidates().planned(self.source.as_ref().into())
    }

    /// Lets `server` serve the name, after all earlier upstreams of the plan have said "not here".
    fn served_by(mut self, server: &str) -> Self {
        let plan = self.plan();
        let (candidate, view) = plan.steps_of_plan().find(|(_, view)| view.upstream.settings.name == server).unwrap();
        self.source = plan.source_after(self.source.as_ref(), candidate, view.upstream.id, |_, _| true);
        self
    }

    fn reordered(self, order: &'static str) -> Self {
        Self { order, ..self }
    }

    fn asked(&self) -> String {
        describe(&self.plan())
    }
}

/// The upstreams of a plan. `?` marks a challenger, and brackets a former source.
fn describe(plan: &Candidates) -> String {
    let steps = plan.steps_of_plan().map(|(candidate, view)| {
        let name = &view.upstream.settings.name;
        match candidate.permit.standing(view.upstream.id) {
            Standing::InOrder => name.clone(),
            Standing::Challenger => format!("{name}?"),
            Standing::Former => format!("({name})"),
        }
    });
    steps.collect::<Vec<_>>().join(" ")
}

#[test]
fn a_name_stays_with_the_host_that_has_served_it() {
    assert_eq!(Name::new("acme/app", "hub quay inner").asked(), "hub quay inner");

    for (name, order, server, expected) in [
        ("acme/app", "hub quay inner", "inner", "inner"),
        ("acme/app", "inner hub quay", "inner", "inner"),
        ("acme/app", "dhi hub mcr quay", "mcr", "mcr"),
        ("acme/app", "inner hub quay other", "quay", "inner? quay"),
        ("acme/app", "dhi+through hub quay", "dhi", "dhi hub quay"),
        ("acme/app", "dhi+through hub quay", "quay", "quay"),
        ("acme/app", "quay inner+next hub", "inner", "inner hub"),
        ("python", "dhi quay hub", "dhi", "dhi hub"),
        ("python", "dhi+through quay hub", "hub", "dhi? hub"),
    ] {
        assert_eq!(Name::new(name, order).served_by(server).asked(), expected, "{name} from {server} in {order}");
    }
}

#[test]
fn a_name_with_a_host_has_no_source() {
    assert_eq!(Name::new("quay.io/acme/app", "hub quay").served_by("quay").source, None);
}

#[test]
fn a_fault_of_an_earlier_upstream_sets_no_source() {
    let plan = Name::new("acme/app", "inner+next hub").plan();

    assert_eq!(plan.source_after(None, &plan.all()[0], upstream("hub").upstream.id, |_, _| false), None);
}

#[test]
fn an_earlier_private_upstream_takes_a_name_over() {
    let name = Name::new("acme/app:1", "inner hub quay").served_by("quay").served_by("inner");

    assert_eq!(name.asked(), "inner (quay)");
    assert_eq!(name.served_by("quay").asked(), "inner (quay)");
}

#[test]
fn falling_through_leaves_the_source_where_it_is() {
    assert_eq!(Name::new("acme/app", "dhi+through hub").served_by("dhi").served_by("hub").asked(), "dhi hub");
}

#[test]
fn the_order_decides_again_after_a_change_unless_the_name_is_private() {
    for (before, server, after, expected) in [
        ("quay hub", "quay", "hub quay", "hub quay"),
        ("quay hub", "quay", "hub mcr", "hub mcr"),
        ("hub quay", "quay", "hub quay mcr", "quay"),
        ("inner hub", "inner", "hub inner", "inner"),
        ("inner hub", "inner", "other inner hub", "inner"),
        ("inner hub", "inner", "hub", ""),
        ("inner hub", "inner", "inner other+owner hub", "other"),
    ] {
        let name = Name::new("acme/app", before).served_by(server).reordered(after);
        assert_eq!(name.asked(), expected, "from {server} in {before}, then {after}");
    }
}

#[test]
fn pulls_do_not_confirm_a_change_that_has_displaced_a_private_name() {
    let name = Name::new("acme/app", "inner hub").served_by("inner").reordered("other inner hub").served_by("inner");

    assert_eq!(name.asked(), "inner");
}

#[test]
fn a_private_name_whose_source_is_gone_says_so() {
    let plan = Name::new("acme/app", "inner hub").served_by("inner").reordered("hub").plan();

    assert_eq!(plan.restriction, Some(Restriction::SourceGone("inner.example".into())));
}

#[test]
fn a_pinned_tag_stays_with_its_source() {
    let name = Name::new("acme/app:1", "quay hub").served_by("quay").reordered("hub quay");
    let rules = vec![format!("pin quay.io/acme/app:1 to {}", Digest::sha256(b""))];

    assert_eq!(Name { rules, ..name }.asked(), "quay");
}

#[test]
fn no_public_host_learns_of_a_name_whose_source_cannot_be_read() {
    for (order, expected) in [("inner hub other", "inner"), ("hub inner", ""), ("hub", "hub")] {
        let plan = Name::new("acme/app", order).candidates().planned(KnownSource::Unreadable);
        assert_eq!(describe(&plan), expected, "{order}");
    }
}

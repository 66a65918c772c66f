use roadstead_base::config::AnonymousPull;
use roadstead_metadata::snapshot::{Snapshot, UpstreamCredentials};
use roadstead_proto::configuration::registry::{Group, GroupId, Registry, RegistryId, UpstreamId};
use roadstead_proto::configuration::rule::OwnedImages;
use roadstead_proto::configuration::upstream::{Upstream, UpstreamSettings};
use roadstead_proto::epoch::{Epoch, Revision};
use roadstead_proto::image::digest::Digest;
use roadstead_proto::policy::GroupPolicy;

use super::*;
use crate::authentication::Principal;
use crate::authorization::{registry_access, request_for};

/// The registry `ci`, with its upstreams in this order. Only `ghcr.io` is `host_only`, and `inner.example:5050` owns
/// `platform/**`.
fn snapshot(rules: &[&str]) -> Snapshot {
    let hosts =
        ["dhi.io", "registry-1.docker.io", "quay.io", "ghcr.io", "inner.example:5050", "harbor.example/v2/proxy"];
    let view = |(id, host): (u64, &str)| {
        let owns = OwnedImages::parse(if id == 5 { &["platform/**"] } else { &[] as &[&str] }).unwrap();
        let settings = UpstreamSettings::new(format!("u{id}"), format!("https://{host}").parse().unwrap());
        let settings = UpstreamSettings { owns, host_only: id == 4 || id == 6, ..settings };
        let (group, epoch, at) = (GroupId(1), Epoch(1), Timestamp(0));
        let upstream = Upstream { id: UpstreamId(id), group, settings, epoch, created_at: at, updated_at: at };
        Arc::new(UpstreamView::new(upstream, Arc::default(), UpstreamCredentials::Anonymous))
    };
    let registry = Registry::new(RegistryId(1), GroupId(1), "ci".into(), Revision(1), Timestamp(0));
    let upstreams = (1..).zip(hosts).map(view).collect();
    let view = RegistryView::new(
        Registry { official_images: true, ..registry },
        Arc::default(),
        upstreams,
        GroupPolicy::alone(&Group::with_rules(1, rules), Default::default()),
    );
    Snapshot { registries: [(RegistryId(1), Arc::new(view))].into_iter().collect(), ..Snapshot::default() }
}

/// The full names that `name` may mean, with `|` between the candidates. `mirror NAME` is a request without a prefix.
fn meanings(rules: &[&str], name: &str) -> String {
    let snapshot = snapshot(rules);
    let access = registry_access(&snapshot, &Principal::Anonymous, RegistryId(1), AnonymousPull::On).unwrap();
    let (_, request) = request_for(&snapshot, access.registry, name.trim_start_matches("mirror ").parse().unwrap());
    let request = ImageRequest { is_to_mirror: name.starts_with("mirror "), ..request };
    let names = |candidate: &Candidate| {
        let names =
            candidate.permit.registry().upstreams.iter().map(|view| view.full_name(candidate.permit.repository()));
        names.collect::<Vec<_>>().join(" ")
    };
    match candidates(&access, request, Timestamp(0)) {
        Ok(found) => found.all().iter().map(names).collect::<Vec<_>>().join(" | "),
        Err(NoCandidate::UnknownHost(_) | NoCandidate::FirstUse(_)) => "unknown".to_owned(),
        Err(NoCandidate::NeedsToken) => "needs a token".to_owned(),
        Err(NoCandidate::Denied(_)) => "denied".to_owned(),
    }
}

#[test]
fn each_form_of_a_name_has_its_candidates() {
    for (name, expected) in [
        ("acme/app", "dhi.io/acme/app docker.io/acme/app quay.io/acme/app"),
        ("python", "dhi.io/python quay.io/python | docker.io/library/python"),
        ("mirror acme/app", "docker.io/acme/app"),
        ("mirror platform/tool", "inner.example:5050/platform/tool"),
        ("platform/tool", "inner.example:5050/platform/tool"),
        ("index.docker.io/python", "docker.io/library/python"),
        ("registry.hub.docker.com/library/python", "docker.io/library/python"),
        ("ghcr.io/acme/app", "ghcr.io/acme/app"),
        ("inner.example:5050/platform/tool", "inner.example:5050/platform/tool"),
        ("inner.example/platform/tool", "inner.example:5050/platform/tool"),
        ("harbor.example/proxy/app", "harbor.example/proxy/app"),
        ("harbor.example/other/app", "unknown"),
    ] {
        assert_eq!(meanings(&[], name), expected, "{name}");
    }
}

#[test]
fn rules_hold_for_the_full_name_at_each_upstream() {
    let digest = Digest::sha256(b"");
    let (pin, by_digest) = (format!("pin docker.io/a/b:latest to {digest}"), format!("a/b@{digest}"));
    let replace = "replace docker.io/a/** with ghcr.io/new/**";

    for (rule, name, expected) in [
        (replace, "a/b", "dhi.io/a/b | ghcr.io/new/b"),
        (replace, "mirror a/b", "ghcr.io/new/b"),
        (replace, "quay.io/a/b", "quay.io/a/b"),
        (replace, &by_digest, "dhi.io/a/b docker.io/a/b quay.io/a/b | ghcr.io/new/b"),
        ("replace docker.io/a/b with gcr.io/b", "mirror a/b", "denied"),
        (&pin, "a/b", "dhi.io/a/b | docker.io/a/b"),
        ("deny docker.io/**", "a/b", "dhi.io/a/b docker.io/a/b quay.io/a/b"),
        ("deny docker.io/**", &by_digest, "dhi.io/a/b quay.io/a/b"),
        ("deny docker.io/library/python", "mirror python", "denied"),
        ("deny ** in ci", "python", "denied"),
        ("deny ** in other", "mirror a/b", "docker.io/a/b"),
    ] {
        assert_eq!(meanings(&[rule], name), expected, "{rule}: {name}");
    }
}

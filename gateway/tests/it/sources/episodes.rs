//! What happens in a history. Each episode brings a new repository into a situation of the documentation's table, and
//! then takes random steps from there. It expects nothing itself, because the oracle judges every response.

use super::cluster::{Cluster, Interface};
use super::ledger::{Request, TAGS};
use super::origins::{Failure, Host, Origin};

/// The number of random steps at the end of each episode.
const RANDOM_STEPS: usize = 10;
/// Hosts whose names are private, and stay with them when they lack a tag.
const PRIVATE_HOSTS: [Host; 3] = [Host::Company, Host::Lab, Host::Ghcr];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Episode {
    /// Strangers publish the name at every public host, and the cache is emptied.
    Strangers(Host),
    FallThrough,
    MissingOfficialImage,
    Takeover,
    FailingBystanders,
    FailingMirror,
    ReorderedPublicName,
    ReorderedPrivateName,
    ForgottenSource,
    /// Nothing but random steps.
    Chance,
}

impl Episode {
    pub(super) const ALL: [Self; 14] = [
        Self::Strangers(Host::Company),
        Self::Strangers(Host::Lab),
        Self::Strangers(Host::Ghcr),
        Self::Strangers(Host::Quay),
        Self::FallThrough,
        Self::MissingOfficialImage,
        Self::Takeover,
        Self::FailingBystanders,
        Self::FailingMirror,
        Self::ReorderedPublicName,
        Self::ReorderedPrivateName,
        Self::ForgottenSource,
        Self::Chance,
        Self::Chance,
    ];

    pub(super) async fn play(self, cluster: &mut Cluster) {
        match self {
            Self::Strangers(host) => strangers(cluster, host).await,
            Self::FallThrough => fall_through(cluster).await,
            Self::MissingOfficialImage => missing_official_image(cluster).await,
            Self::Takeover => takeover(cluster).await,
            Self::FailingBystanders => failing_bystanders(cluster).await,
            Self::FailingMirror => failing_mirror(cluster).await,
            Self::ReorderedPublicName => reordered_public_name(cluster).await,
            Self::ReorderedPrivateName => reordered_private_name(cluster).await,
            Self::ForgottenSource => forgotten_source(cluster).await,
            Self::Chance => chance(cluster).await,
        }

        cluster.heal();
        for _ in 0..RANDOM_STEPS {
            random_step(cluster).await;
        }
    }
}

/// A random order of most upstreams, in which `sequence` appears in its own order.
fn order_with(cluster: &mut Cluster, sequence: &[Origin]) -> Vec<Origin> {
    let mut order = Origin::all();
    cluster.random.shuffle(&mut order);
    order.retain(|origin| sequence.contains(origin) || cluster.random.below(4) > 0);

    let places = order.iter_mut().filter(|origin| sequence.contains(origin));
    for (place, origin) in places.zip(sequence) {
        *place = *origin;
    }
    order
}

/// Begins a repository that `source` serves first, under an order in which `hosts` appear in this sequence.
async fn served_by(cluster: &mut Cluster, namespace: &str, source: Host, hosts: &[Host]) {
    let sequence: Vec<Origin> = hosts.iter().copied().map(Origin::At).collect();
    let mut order = order_with(cluster, &sequence);
    // The mirror would move Docker Hub out of the sequence.
    order.retain(|origin| *origin != Origin::Mirror || !hosts.contains(&Host::Hub));
    cluster.begin(namespace, order).await;

    cluster.publish(source, "1");
    cluster.request(Request::Tag("1")).await;
}

async fn request_tags(cluster: &mut Cluster) {
    for tag in TAGS {
        cluster.request(Request::Tag(tag)).await;
    }
}

async fn request_parts(cluster: &mut Cluster, image: usize) {
    let mut requests =
        [Request::Manifest, Request::Layer, Request::Referrers, Request::Signature].map(|kind| kind(image));
    cluster.random.shuffle(&mut requests);
    for request in requests {
        cluster.request(request).await;
    }
}

async fn empty_cache(cluster: &mut Cluster) {
    let interface = cluster.random.pick(&Interface::ALL);
    if cluster.random.below(2) == 0 {
        cluster.purge(interface).await;
    } else {
        cluster.delete_entries(interface).await;
    }
}

async fn strangers(cluster: &mut Cluster, source: Host) {
    let mut hosts = [Host::Hub, source];
    cluster.random.shuffle(&mut hosts);
    served_by(cluster, "team", source, &hosts).await;

    let theirs = cluster.ledger.repository.images.len();
    for host in Host::PUBLIC.into_iter().filter(|host| *host != source) {
        for tag in TAGS {
            cluster.publish(host, tag);
        }
    }
    cluster.pull_with_host(Host::Hub, "1").await;
    cluster.publish(source, "2");

    request_tags(cluster).await;
    request_parts(cluster, theirs).await;
    cluster.request(Request::TagList).await;
    let tag = cluster.random.pick(&TAGS);
    cluster.request(Request::WarmUp(tag)).await;

    empty_cache(cluster).await;
    if source == Host::Company {
        cluster.restart().await;
    }
    request_tags(cluster).await;
    request_parts(cluster, 0).await;
}

async fn fall_through(cluster: &mut Cluster) {
    served_by(cluster, "team", Host::Hardened, &[Host::Hub, Host::Hardened, Host::Quay]).await;

    cluster.publish(Host::Hub, "2");
    let later = cluster.publish(Host::Quay, "2");
    request_tags(cluster).await;
    request_parts(cluster, later).await;

    cluster.publish(Host::Hardened, "2");
    cluster.request(Request::Tag("2")).await;
}

async fn missing_official_image(cluster: &mut Cluster) {
    let source = cluster.random.pick(&PRIVATE_HOSTS);
    served_by(cluster, "library", source, &[source, Host::Quay, Host::Hub]).await;

    cluster.publish(Host::Hub, "1");
    cluster.publish(Host::Hub, "2");
    cluster.publish(Host::Quay, "2");
    cluster.publish(Host::Quay, "3");
    request_tags(cluster).await;
}

async fn takeover(cluster: &mut Cluster) {
    let challenger = cluster.random.pick(&[Host::Company, Host::Lab]);
    let source = cluster.random.pick(&[Host::Hub, Host::Quay, Host::Ghcr]);
    served_by(cluster, "team", source, &[challenger, source]).await;
    cluster.publish(source, "2");
    cluster.request(Request::Tag("2")).await;

    cluster.publish(challenger, "2");
    cluster.request(Request::Tag("2")).await;

    cluster.publish(source, "1");
    cluster.publish(source, "3");
    request_tags(cluster).await;
    request_parts(cluster, 0).await;
}

async fn failing_bystanders(cluster: &mut Cluster) {
    let source = cluster.random.pick(&[Host::Quay, Host::Lab]);
    served_by(cluster, "team", source, &[Host::Company, Host::Hardened, source, Host::Hub]).await;
    cluster.publish(Host::Hub, "1");

    for origin in [Host::Company, Host::Hardened, source].map(Origin::At) {
        cluster.heal();
        let failure = cluster.random.pick(&Failure::ALL);
        cluster.fail(origin, failure);
        let image = cluster.publish(source, "1");
        cluster.request(Request::Tag("1")).await;
        cluster.request(Request::Layer(image)).await;
    }
}

async fn failing_mirror(cluster: &mut Cluster) {
    let order = order_with(cluster, &[Origin::Mirror, Origin::At(Host::Hub), Origin::At(Host::Quay)]);
    cluster.begin("team", order).await;
    cluster.publish(Host::Hub, "1");
    cluster.request(Request::Tag("1")).await;

    let failure = cluster.random.pick(&Failure::ALL);
    cluster.fail(Origin::Mirror, failure);
    cluster.publish(Host::Hub, "2");
    cluster.publish(Host::Quay, "3");
    request_tags(cluster).await;
}

async fn reordered_public_name(cluster: &mut Cluster) {
    served_by(cluster, "team", Host::Quay, &[Host::Quay, Host::Hub]).await;
    cluster.publish(Host::Hub, "1");

    let interface = cluster.random.pick(&[Interface::GitLab, Interface::Confirming]);
    if cluster.random.below(2) == 0 {
        cluster.place(Origin::At(Host::Hub), 0, interface).await;
    } else {
        cluster.unlink(Origin::At(Host::Quay), interface).await;
    }
    request_tags(cluster).await;
}

async fn reordered_private_name(cluster: &mut Cluster) {
    let source = cluster.random.pick(&PRIVATE_HOSTS);
    let hub = Origin::At(Host::Hub);
    served_by(cluster, "team", source, &[source, Host::Hub]).await;
    let theirs = cluster.publish(Host::Hub, "1");

    for interface in [Interface::Cautious, Interface::GitLab] {
        cluster.place(hub, 0, interface).await;
        cluster.request(Request::Tag("1")).await;
    }

    cluster.unlink(Origin::At(source), Interface::GitLab).await;
    cluster.request(Request::Tag("1")).await;
    request_parts(cluster, theirs).await;

    cluster.place(Origin::At(source), 0, Interface::GitLab).await;
    cluster.request(Request::Tag("1")).await;

    cluster.place(hub, 0, Interface::Confirming).await;
    cluster.request(Request::Tag("1")).await;
}

async fn forgotten_source(cluster: &mut Cluster) {
    let source = cluster.random.pick(&PRIVATE_HOSTS);
    served_by(cluster, "team", source, &[Host::Quay, source]).await;
    cluster.publish(Host::Quay, "1");
    cluster.request(Request::Tag("1")).await;

    cluster.forget_source().await;
    cluster.request(Request::Tag("1")).await;
}

async fn chance(cluster: &mut Cluster) {
    let order = order_with(cluster, &[Origin::At(Host::Hub)]);
    let namespace = cluster.random.pick(&["team", "library"]);
    cluster.begin(namespace, order).await;

    let host = cluster.random.pick(&cluster.ledger.order).host();
    cluster.publish(host, "1");
    for _ in 0..RANDOM_STEPS {
        random_step(cluster).await;
    }
}

/// Something happens, and a client sends a request.
async fn random_step(cluster: &mut Cluster) {
    let random = &mut cluster.random;
    let (host, tag, interface) = (random.pick(&Host::ALL), random.pick(&TAGS), random.pick(&Interface::ALL));
    let (origin, linked, failure) =
        (random.pick(&Origin::all()), random.pick(&cluster.ledger.order), random.pick(&Failure::ALL));
    let index = random.below(cluster.ledger.order.len() + 1);
    match random.below(40) {
        0..=15 => {
            cluster.publish(host, tag);
        }
        16..=18 => cluster.fail(linked, failure),
        19..=25 => cluster.heal(),
        26..=28 => cluster.pull_with_host(host, tag).await,
        29..=31 => empty_cache(cluster).await,
        32..=35 => cluster.place(origin, index, interface).await,
        36 | 37 if cluster.ledger.order.len() > 1 => cluster.unlink(linked, interface).await,
        38 => cluster.forget_source().await,
        39 => cluster.restart().await,
        _ => {}
    }

    let random = &mut cluster.random;
    let (tag, image) = (random.pick(&TAGS), random.below(cluster.ledger.repository.images.len()));
    let request = match random.below(12) {
        0 => Request::TagList,
        1 => Request::Manifest(image),
        2 => Request::Layer(image),
        3 => Request::Referrers(image),
        4 => Request::Signature(image),
        _ => Request::Tag(tag),
    };
    cluster.request(request).await;
}

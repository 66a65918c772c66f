//! Metadata without a raft node: rows, and commands that are applied to them in sequence.

use std::time::Duration;

use roadstead_proto::cache::entry::{ContentKind, Descriptor, EntryRef, ObjectKey};
use roadstead_proto::cache::lease::{
    AcquireRequest, Acquired, Completion, FetchedContent, GatewayId, LeaseKey, SessionId, TagOutcome,
};
use roadstead_proto::configuration::Configuration;
use roadstead_proto::configuration::registry::{GroupId, LinkId, RegionId, Registry, RegistryId, UpstreamId};
use roadstead_proto::configuration::secret::SealedSecret;
use roadstead_proto::configuration::upstream::{CredentialId, Credentials, Upstream, UpstreamSettings};
use roadstead_proto::epoch::Revision;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::media_type::MediaType;
use roadstead_proto::image::name::Reference;
use roadstead_proto::metadata::command::{Command, CreateRegistry, Proposal};
use roadstead_proto::metadata::fleet::Registration;
use roadstead_proto::metadata::outcome::{Applied, CompletionResult, Outcome};
use roadstead_proto::metadata::query::{EntryPage, EntryQuery};
use roadstead_proto::metadata::refusal::Refusal;
use roadstead_proto::time::Timestamp;
use roadstead_state::memory::MemoryRows;
use roadstead_state::table::UPSTREAMS;
use roadstead_state::{apply, read};

use crate::recorded_log::Capture;

/// The time only changes when a test advances it.
#[derive(Debug, Default)]
pub(crate) struct StateFixture {
    pub(crate) rows: MemoryRows,
    pub(crate) revision: Revision,
    pub(crate) now: Timestamp,
    /// Where images are pulled, if not in the default region.
    pub(crate) region: Option<RegionId>,
    /// Whether content is downloaded before a client requests it.
    pub(crate) is_prefetching: bool,
    /// Whether a use is reported between the lease and the record of a download.
    pub(crate) is_read_while_downloading: bool,
    /// The group that pulls, if not that of the upstream.
    pub(crate) pulling_group: Option<GroupId>,
    pub(crate) capture: Capture,
}

/// A limit that tests do not reach.
pub(crate) const MANY: usize = 100;

impl StateFixture {
    pub(crate) fn new() -> Self {
        Self { now: Timestamp(1_000), ..Self::default() }
    }

    pub(crate) fn region(&self) -> RegionId {
        self.region.clone().unwrap_or_else(RegionId::default_region)
    }

    pub(crate) fn apply(&mut self, command: Command) -> Applied {
        self.revision.0 += 1;
        let proposal = Proposal { at: self.now, command };
        self.capture.add(&proposal, self.revision);
        apply(&mut self.rows, &proposal, self.revision).unwrap()
    }

    pub(crate) fn propose(&mut self, command: Command) -> Result<Outcome, Refusal> {
        self.apply(command).outcome
    }

    /// Applies a command, and checks that it is refused and changes nothing.
    #[track_caller]
    pub(crate) fn assert_refused(&mut self, command: Command, refusal: Refusal) {
        let before = self.configuration();
        let applied = self.apply(command);
        assert_eq!(applied.outcome, Err(refusal));
        assert_eq!(applied.changes, [], "a refused command announces no change");
        assert_eq!(self.configuration(), Configuration { revision: self.revision, ..before });
    }

    pub(crate) fn configuration(&self) -> Configuration {
        read::configuration(&self.rows, self.revision).unwrap()
    }

    /// Creates a registry, and its group if it does not exist.
    pub(crate) fn registry(&mut self, group: &str, name: &str) -> RegistryId {
        match self.propose(create_registry(group, name)) {
            Ok(Outcome::RegistryCreated { registry, .. }) => registry,
            other => panic!("expected a registry, got {other:?}"),
        }
    }

    /// Creates an upstream with this host and without credentials.
    pub(crate) fn upstream(&mut self, registry: RegistryId, host: &str) -> UpstreamId {
        match self.propose(create_upstream(registry, anonymous_upstream(host))) {
            Ok(Outcome::UpstreamCreated { upstream, .. }) => upstream,
            other => panic!("expected an upstream, got {other:?}"),
        }
    }

    pub(crate) fn link(&mut self, registry: RegistryId, upstream: UpstreamId) -> LinkId {
        match self.propose(Command::Link { registry, upstream, at_most: MANY, across_groups: false }) {
            Ok(Outcome::Linked { link, .. }) => link,
            other => panic!("expected a link, got {other:?}"),
        }
    }

    pub(crate) fn registry_row(&self, registry: RegistryId) -> Registry {
        self.configuration().registries.into_iter().find(|row| row.id == registry).unwrap()
    }

    pub(crate) fn upstream_row(&self, upstream: UpstreamId) -> Upstream {
        UPSTREAMS.get(&self.rows, upstream).unwrap().unwrap()
    }

    /// The upstreams of a registry in order. Panics if their positions are not 1 to n.
    #[track_caller]
    pub(crate) fn order(&self, registry: RegistryId) -> Vec<UpstreamId> {
        let links = self.configuration().links.into_iter().filter(|link| link.registry == registry);
        let (positions, upstreams): (Vec<_>, Vec<_>) = links.map(|link| (link.position, link.upstream)).unzip();
        assert_eq!(positions, (1..).take(positions.len()).collect::<Vec<u32>>(), "no gaps");
        upstreams
    }

    pub(crate) fn link_of(&self, registry: RegistryId, upstream: UpstreamId) -> LinkId {
        let links = self.configuration().links;
        links.iter().find(|link| link.registry == registry && link.upstream == upstream).unwrap().id
    }
}

pub(crate) fn create_registry(group: &str, name: &str) -> Command {
    Command::CreateRegistry(CreateRegistry {
        group: group.parse().unwrap(),
        create_group: true,
        name: name.parse().unwrap(),
        description: None,
        at_most: MANY,
        auto_upstreams: false,
    })
}

pub(crate) fn create_upstream(registry: RegistryId, settings: UpstreamSettings) -> Command {
    Command::CreateUpstream { registry, settings, at_most: MANY }
}

/// Settings of an upstream without credentials.
pub(crate) fn anonymous_upstream(host: &str) -> UpstreamSettings {
    UpstreamSettings::new(host, format!("https://{host}.example").parse().unwrap())
}

/// Settings of an upstream with credentials. `id` identifies the password, and `sealing` varies the ciphertext.
pub(crate) fn upstream_with_account(host: &str, id: u8, sealing: u8) -> UpstreamSettings {
    let password = sealed(sealing);
    let credentials = Credentials {
        username: "user".to_owned(),
        password,
        id: CredentialId([id; 16]),
        former_ids: vec![],
        rotation: None,
    };
    UpstreamSettings { credentials: Some(credentials), ..anonymous_upstream(host) }
}

pub(crate) fn sealed(sealing: u8) -> SealedSecret {
    SealedSecret { key_id: [1; 8], nonce: [sealing; 12], ciphertext: vec![sealing; 20] }
}

/// Commands that gateways send.
impl StateFixture {
    pub(crate) fn session(&mut self) -> SessionId {
        if let Some((session, _)) = read::sessions(&self.rows).unwrap().first() {
            return *session;
        }
        let registration = Registration {
            gateway: GatewayId("gateway".to_owned()),
            region: self.region(),
            address: String::new(),
            version: String::new(),
        };
        match self.propose(Command::OpenSession(registration)) {
            Ok(Outcome::SessionOpened(session)) => session,
            other => panic!("expected a session, got {other:?}"),
        }
    }

    /// Records an entry as downloaded from its upstream. For a tag, `content` is its manifest.
    pub(crate) fn pull(&mut self, entry: &EntryRef, content: &[u8], kind: ContentKind) {
        self.pull_manifest(entry, content, kind, &[]);
    }

    /// Records an entry as downloaded from its upstream, with a manifest that references `children`.
    pub(crate) fn pull_manifest(&mut self, entry: &EntryRef, content: &[u8], kind: ContentKind, children: &[&[u8]]) {
        // A child has its real kind in the row of its own entry.
        self.pull_with_children(entry, content, kind, children, ContentKind::Blob);
    }

    /// Records an entry as downloaded from its upstream, with an index of the manifests `platforms`.
    pub(crate) fn pull_index(&mut self, entry: &EntryRef, content: &[u8], platforms: &[&[u8]]) {
        self.pull_with_children(entry, content, ContentKind::Manifest, platforms, ContentKind::Manifest);
    }

    fn pull_with_children(
        &mut self,
        entry: &EntryRef,
        content: &[u8],
        kind: ContentKind,
        children: &[&[u8]],
        child_kind: ContentKind,
    ) {
        let child = |content: &&[u8]| Descriptor {
            digest: Digest::sha256(content),
            size: content.len() as u64,
            media_type: MediaType::octet_stream(),
            kind: child_kind,
        };
        let session = self.session();
        let key = LeaseKey::Manifest(entry.clone());
        let upstream_epoch = self.upstream_row(entry.upstream).epoch;
        let group = self.group(entry);
        let region = self.region();
        let acquire = Command::Acquire(AcquireRequest {
            session,
            key: key.clone(),
            entry: entry.clone(),
            upstream_epoch,
            region: region.clone(),
            unreadable: None,
        });
        let token = match self.propose(acquire) {
            Ok(Outcome::Acquired(Acquired::Granted(token))) => token,
            Ok(Outcome::Acquired(Acquired::Stored { .. })) => return,
            other => panic!("expected a grant, got {other:?}"),
        };
        if self.is_read_while_downloading {
            self.use_entry(entry, 1);
        }
        let digest = Digest::sha256(content);
        let tag = entry.reference.digest().is_none().then(|| TagOutcome::Names {
            digest,
            upstream_etag: Some("etag".to_owned()),
            registry: None,
            not_here: vec![],
            routing: Revision(1),
            age: Duration::ZERO,
            group,
        });
        let fetched = Some(FetchedContent {
            object: ObjectKey { digest, token },
            region,
            size: content.len() as u64,
            media_type: MediaType::octet_stream(),
            kind,
            children: children.iter().map(child).collect(),
            unreadable: None,
            copied: false,
            group,
            is_prefetched: self.is_prefetching && kind == ContentKind::Blob,
        });
        let completion = Completion { key, token, began: self.revision, entry: entry.clone(), fetched, tag };
        let recorded = self.propose(Command::Complete(completion));
        assert!(matches!(recorded, Ok(Outcome::Completed(CompletionResult::Live(Some(_))))), "{recorded:?}");
    }

    /// The group that gateways report for a pull of this entry.
    pub(crate) fn group(&self, entry: &EntryRef) -> GroupId {
        self.pulling_group.unwrap_or_else(|| self.upstream_row(entry.upstream).group)
    }

    /// A page of the list of an upstream.
    pub(crate) fn page(&self, upstream: UpstreamId, search: Option<&str>, page: u64, per_page: usize) -> EntryPage {
        let search = search.map(str::to_owned);
        read::entries(
            &self.rows,
            &EntryQuery { upstream, repository: None, search, reserved: false, page, per_page, after: Vec::new() },
        )
        .unwrap()
    }

    /// The paths of the first hundred entries.
    pub(crate) fn paths(&self, upstream: UpstreamId, search: Option<&str>) -> Vec<String> {
        let page = self.page(upstream, search, 1, 100);
        page.entries.iter().map(|row| row.entry.relative_path(row.kind)).collect()
    }
}

pub(crate) fn tag(upstream: UpstreamId, repository: &str, tag: &str) -> EntryRef {
    EntryRef { upstream, repository: repository.parse().unwrap(), reference: Reference::Tag(tag.parse().unwrap()) }
}

pub(crate) fn by_digest(upstream: UpstreamId, repository: &str, content: &[u8]) -> EntryRef {
    let reference = Reference::Digest(Digest::sha256(content));
    EntryRef { upstream, repository: repository.parse().unwrap(), reference }
}

//! The upstreams, clients and changes that a seed gives.
//!
//! Each seed uses only some kinds of changes, and most of them concern one name. With all kinds at once, some upstream
//! would always fail, which permits almost every answer.

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use crate::settings::{REPOSITORIES, Repository, Seconds, Settings, UPSTREAMS, Upstream};

/// The length of a run: three times the minute for which lists and refused passwords are remembered.
pub(crate) const DURATION: Seconds = 180.0;
const CLIENTS: usize = 7;
/// How many clients pull a new layer at once, and for how many layers of a run.
const HERD: usize = 24;
const HERDS: usize = 3;
const CHANGES: usize = 12;
const KINDS_OF_CHANGES: usize = 32;

/// Everything that happens in a run.
#[derive(Debug)]
pub struct Plan {
    /// The setting `prefetch` of the gateways.
    pub prefetch: usize,
    pub(crate) settings: Settings,
    /// The registry of each upstream.
    pub(crate) products: Vec<Product>,
    /// Time, upstream and change, in order.
    pub(crate) changes: Vec<(Seconds, usize, Change)>,
    pub(crate) clients: Vec<Client>,
}

/// How a registry behaves.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Product {
    pub sign_in: SignIn,
    pub has_referrers_api: bool,
    /// The remaining rate budget that it reports, of 100.
    pub budget: Option<u32>,
    /// In seconds.
    pub token_lifetime: u64,
    pub redirects: bool,
    /// Bytes per second. So low that clients meet a running download of a large layer.
    pub bandwidth: u64,
    pub quirk: Option<Quirk>,
}

/// A legitimate difference between registries.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum Quirk {
    NoHead,
    NoRanges,
    NoDigest,
    NoLength,
    NoEtag,
    OpaqueEtag,
    StrictAccept,
}

/// What happens to one response with a layer, or with a manifest where the name says so.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum BodyFault {
    Cut,
    /// Tokens and the addresses of redirects expire at the same time.
    CutAndExpire,
    Hang,
    Corrupt,
    WrongLength,
    WrongRange,
    WrongDigest,
    /// The page of a captive portal.
    Garbage,
    RedirectLoop,
    Status(u16),
    CutManifest,
    CorruptManifest,
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum SignIn {
    Open,
    /// Tokens without a password, and 401 for unknown repositories, as at Docker Hub.
    AnonymousToken,
    Basic,
    /// Basic, but only `/v2/` asks for it. Other anonymous requests get 404, as at Artifactory.
    Hidden,
    Token,
    /// The token endpoint answers 403 for unknown and forbidden repositories, as at GHCR.
    TokenPerRepository,
}

impl SignIn {
    pub fn has_password(self) -> bool {
        !matches!(self, Self::Open | Self::AnonymousToken)
    }
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum Disturbance {
    ServerError,
    ClosedConnection,
    Silence,
    /// The regular response, but after this time.
    Slowness(Seconds),
    /// Only the host that layers are redirected to answers 503.
    LayerHostDown,
    /// 429 with this `Retry-After`.
    RateLimit(u16),
    /// The same, but only from the token endpoint.
    TokenLimit(u16),
    /// A proxy answers everything with a page of this status.
    Page(u16),
    /// A proxy answers only for the token endpoint, with this status.
    TokenPage(u16),
    /// 403 with the code `DENIED` for everything.
    Firewall,
    /// The right password is refused.
    LockedAccount,
    /// The account may not read this repository.
    Forbidden(Repository),
    /// 451 for this repository.
    Policy(Repository),
}

/// A repository and the number of a tag.
pub(crate) type Name = (Repository, usize);

/// A change at the registry of an upstream.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum RegistryChange {
    Push(Name),
    /// Pushes an image with a layer of this many bytes. Many clients then pull it at once.
    PushLayer(Name, u64),
    /// Lets the tag name the image of the repository's first tag.
    Retag(Name),
    AddPlatform(Name),
    Delete(Name),
    /// Deletes the content that no tag names, and empty repositories.
    CollectGarbage,
    /// Adds a signature that refers to every image of this repository, also to those of other registries.
    Sign(Repository),
    NewPassword,
    /// All tokens and addresses of redirects.
    ExpireSignIns,
    Disturb(Option<Disturbance>),
    /// The faults of the next bodies, each with the percentage of its body at which it strikes.
    BreakBodies([Option<(BodyFault, u64)>; 6]),
}

/// A change of an upstream. All but the first are made by the operator.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum Change {
    Registry(RegistryChange),
    Create,
    Deny(Option<Repository>),
    Own(Option<Repository>),
    /// Moves it to this position in the first virtual registry.
    Move(usize),
    Ttl(Seconds),
    StorePassword,
    MistypePassword,
    NewUser,
    /// The address of a new registry, with other content.
    NewAddress,
    TestConnection,
    Purge,
    DeleteEntry(Name),
    /// Restarts this gateway, whatever the upstream.
    Restart(usize),
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum Habit {
    GetTag,
    HeadTag,
    /// The tag, a platform and its layers.
    Pull,
    /// Pulls a platform and its layers, by digest once the client knows one, and by tag before.
    PullByDigest,
    /// The tag, a platform, and those of its blobs that the client has not received before, for whichever repository.
    PullKeepingLayers,
    ListTags,
    ListReferrers,
    WithoutToken,
}

#[derive(Debug)]
pub(crate) struct Client {
    pub seed: u64,
    pub habit: Habit,
    pub virtual_registry: usize,
    /// `None`: another name each time.
    pub name: Option<Name>,
    pub begins: Seconds,
    pub interval: Seconds,
    pub rounds: usize,
}

pub(crate) fn pick<T: Copy>(random: &mut StdRng, choices: &[T]) -> T {
    choices[random.random_range(..choices.len())]
}

pub(crate) fn names() -> [Name; 4] {
    [(REPOSITORIES[0], 1), (REPOSITORIES[0], 2), (REPOSITORIES[1], 1), (REPOSITORIES[1], 2)]
}

fn name(random: &mut StdRng) -> Name {
    names()[pick(random, &[0, 0, 0, 0, 1, 1, 2])]
}

fn ttl(random: &mut StdRng) -> Seconds {
    pick(random, &[1.0, 8.0, 30.0, 100.0, 86_400.0, Seconds::INFINITY])
}

impl Plan {
    /// Generates a plan that depends only on its arguments, so that a seed can be replayed.
    pub fn from_seed(seed: u64) -> Self {
        let random = &mut StdRng::seed_from_u64(seed);
        let upstreams = (0..UPSTREAMS).map(|number| upstream(random, number)).collect();
        let settings = Settings { upstreams, orders: [vec![0, 1, 2], pick(random, &[[1, 2], [2, 0], [1, 0]]).into()] };
        let products = (0..UPSTREAMS).map(|_| product(random)).collect();
        let mut changes = Vec::new();
        for (upstream, share) in [0.4, 0.6, 0.7].into_iter().enumerate() {
            let pushed = names().into_iter().filter(|_| random.random_bool(share));
            changes.extend(pushed.map(|name| (0.0, upstream, Change::Registry(RegistryChange::Push(name)))));
        }
        let kinds = [(); 5].map(|()| random.random_range(..KINDS_OF_CHANGES));
        for _ in 0..CHANGES {
            let at = random.random_range(0.0..DURATION - 20.0);
            let upstream = pick(random, &[0, 0, 0, 1, 1, 2]);
            let kind = if random.random_bool(0.2) { 0 } else { pick(random, &kinds) };
            changes.extend(steps(random, kind).into_iter().map(|(after, change)| (at + after, upstream, change)));
        }
        changes.retain(|(at, ..)| *at < DURATION);
        changes.sort_by(|a, b| a.0.total_cmp(&b.0));
        let times: Vec<Seconds> = changes.iter().map(|(at, ..)| *at).collect();
        let mut clients: Vec<Client> = (0..CLIENTS).map(|number| client(random, number, &times)).collect();
        // Some changes matter only to a certain client, which begins after the first of them.
        for (at, _, change) in changes.iter().rev() {
            let (number, habit) = match change {
                Change::Registry(RegistryChange::Disturb(Some(Disturbance::RateLimit(_)))) => (1, Habit::ListTags),
                Change::Registry(RegistryChange::Sign(_)) => (2, Habit::ListReferrers),
                Change::Registry(RegistryChange::CollectGarbage) => (3, Habit::Pull),
                _ => continue,
            };
            clients[number] = Client { habit, begins: at + 0.1, name: Some(names()[0]), ..clients[number] };
        }
        let layers = changes.iter().filter_map(|(at, _, change)| match change {
            Change::Registry(RegistryChange::PushLayer(name, _)) => Some((*at, *name)),
            _ => None,
        });
        for (at, name) in layers.take(HERDS) {
            clients.extend((0..HERD).map(|_| member_of_herd(random, at, name)));
        }
        let prefetch = pick(random, &[0, 4]);
        // A lasting runner soon pulls all names. A new one later needs the base layer in the repository that others rarely pull.
        let lasting = Client { habit: Habit::PullKeepingLayers, name: None, begins: 5.0, ..client(random, 1, &times) };
        let new = Client { name: Some(names()[2]), begins: 40.0, rounds: 1, ..lasting };
        clients.extend([lasting, new]);
        Self { prefetch, settings, products, changes, clients }
    }
}

fn upstream(random: &mut StdRng, number: usize) -> Upstream {
    Upstream {
        number,
        registry: number,
        ttl: ttl(random),
        stale_if_error: if random.random_bool(0.2) { 30.0 } else { 7.0 * 86_400.0 },
        serves_deleted: random.random_bool(0.6),
        skips_faults: random.random_bool(0.15),
        denies: None,
        owns: None,
    }
}

pub(crate) fn product(random: &mut StdRng) -> Product {
    use {Quirk::*, SignIn::*};
    Product {
        sign_in: pick(random, &[Open, AnonymousToken, Basic, Hidden, Hidden, Token, TokenPerRepository]),
        has_referrers_api: random.random(),
        budget: random.random_bool(0.2).then(|| pick(random, &[0, 0, 10, 80])),
        token_lifetime: pick(random, &[5, 60, 60]),
        redirects: random.random_bool(0.3),
        bandwidth: random.random_range(4 << 20..40 << 20),
        quirk: random
            .random_bool(0.4)
            .then(|| pick(random, &[NoHead, NoRanges, NoRanges, NoDigest, NoLength, NoEtag, OpaqueEtag, StrictAccept])),
    }
}

/// A change and those that follow it, each with its delay.
fn steps(random: &mut StdRng, kind: usize) -> Vec<(Seconds, Change)> {
    use {Change::*, Disturbance::*, RegistryChange::*};
    let name = name(random);
    let later = pick(random, &[1.0, 4.0, 12.0, 25.0, 50.0]);
    let once = |change| vec![(0.0, change)];
    let both = |first, second| vec![(0.0, first), (later, second)];
    let disturb = |disturbance| both(Registry(Disturb(Some(disturbance))), Registry(Disturb(None)));
    let restart = Restart(pick(random, &[0, 1]));
    match kind {
        0 => once(Registry(Push(name))),
        1 => vec![(0.0, Registry(Push(name))), (0.0, Registry(CollectGarbage))],
        2 => once(Registry(pick(random, &[AddPlatform(name), Retag((name.0, 2)), Push((name.0, 3))]))),
        3 => both(Registry(Delete(name)), Registry(CollectGarbage)),
        4 => both(Registry(Sign(name.0)), Registry(Sign(name.0))),
        5 | 6 => disturb(pick(random, &[ServerError, ClosedConnection, Silence])),
        7 => disturb(RateLimit(pick(random, &[6, 12]))),
        // After a restart, a gateway has to find out again how to sign in.
        8 => [disturb(Page(pick(random, &[403, 404]))), once(restart)].concat(),
        9 => disturb(pick(random, &[TokenPage(403), TokenPage(200), Firewall, Firewall])),
        10 => disturb(pick(random, &[Forbidden(name.0), Policy(name.0)])),
        11 => [disturb(LockedAccount), vec![(later + 2.0, TestConnection)]].concat(),
        12 => both(pick(random, &[Registry(NewPassword), MistypePassword]), StorePassword),
        13 => both(Deny(Some(pick(random, &[name.0, "other/image"]))), Deny(None)),
        14 => both(Own(Some(name.0)), Own(None)),
        15 => once(Move(random.random_range(..UPSTREAMS))),
        16 => once(Ttl(ttl(random))),
        17 => both(NewAddress, Registry(Push(name))),
        18 => once(pick(random, &[Purge, NewUser])),
        19 => once(DeleteEntry(name)),
        // An image moves to another upstream.
        20 => vec![(0.0, Registry(Delete(name))), (1.0, Purge), (1.0 + later, DeleteEntry(name))],
        // The operator reacts to an outage.
        21 | 22 => {
            let reaction = pick(random, &[restart, restart, Deny(Some("other/image")), StorePassword]);
            [disturb(pick(random, &[ServerError, Page(403), Page(404)])), vec![(later / 3.0, reaction)]].concat()
        }
        23 => once(restart),
        24 => once(Registry(ExpireSignIns)),
        // A new image, which gateways find at once because its entry is deleted.
        _ => {
            // A layer of more than 4 MiB is written to disk while it is downloaded.
            let size =
                pick(random, &[0..2, 1000..900_000, 1000..900_000, 1000..900_000, 4_200_000..5_000_000].each_ref())
                    .clone();
            let push = Registry(PushLayer(name, random.random_range(size)));
            vec![(0.0, Registry(BreakBodies(body_faults(random)))), (0.0, push), (0.0, DeleteEntry(name))]
        }
    }
}

/// Half of the time only faults that no client may notice.
fn body_faults(random: &mut StdRng) -> [Option<(BodyFault, u64)>; 6] {
    use BodyFault::*;
    let damage = [
        Corrupt,
        WrongLength,
        WrongRange,
        WrongDigest,
        Garbage,
        RedirectLoop,
        Status(502),
        CutManifest,
        CorruptManifest,
    ];
    let rare = if random.random() { pick(random, &damage) } else { pick(random, &[Cut, Cut, Hang]) };
    let count = random.random_range(0..=6);
    let position = if matches!(rare, CutManifest | CorruptManifest) { 0 } else { random.random_range(0..count.max(1)) };
    std::array::from_fn(|number| {
        let fault = if number == position { rare } else { pick(random, &[Cut, Cut, CutAndExpire]) };
        (number < count).then(|| (fault, random.random_range(0..100)))
    })
}

/// Most start at once, like the jobs of a pipeline.
fn member_of_herd(random: &mut StdRng, pushed: Seconds, name: Name) -> Client {
    let spread = pick(random, &[0.04, 0.04, 1.5]);
    Client {
        seed: random.random(),
        habit: Habit::Pull,
        virtual_registry: pick(random, &[0, 0, 0, 1]),
        name: Some(name),
        begins: pushed + 0.5 + random.random_range(0.0..spread),
        interval: 0.0,
        rounds: 1,
    }
}

fn client(random: &mut StdRng, number: usize, changes: &[Seconds]) -> Client {
    use Habit::*;
    let interval = [0.2, 2.0, 9.0, 11.0, 2.0, 9.0, 11.0][number];
    let is_fast = interval < 9.0;
    let habits: &[Habit] = match is_fast {
        true => &[GetTag, GetTag, HeadTag, HeadTag, ListTags],
        false => &[Pull, Pull, Pull, Pull, PullByDigest, GetTag, ListTags, ListReferrers, ListReferrers, WithoutToken],
    };
    // A fast client does not last for the whole run, so it begins shortly before a change.
    let begins = if is_fast || random.random_bool(0.3) { (pick(random, changes) - 4.0).max(0.0) } else { 0.0 };
    Client {
        seed: random.random(),
        habit: pick(random, habits),
        virtual_registry: pick(random, &[0, 0, 0, 1]),
        name: random.random_bool(0.7).then(|| name(random)),
        begins: begins + random.random_range(0.1..3.0),
        interval,
        rounds: if interval < 1.0 { 60 } else { 40 },
    }
}

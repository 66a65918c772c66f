//! The situations in which pulls are compared, and the differences that are allowed.

use std::fmt;

use roadstead_synthetic::image::Image;
use roadstead_synthetic::registry::{Auth, Config, Effect, Fault, Kind, Profile, RateLimit};

use super::trial::Client;
use crate::support::is_long;

/// Larger than the part of a blob that the gateway holds back, so that a client has bytes when a fault strikes.
pub const LAYER_SIZE: u64 = 120_000;
/// An offset that lies within every token response and manifest.
const EARLY: u64 = 20;
/// An offset that lies within every layer.
const LATE: u64 = 100_000;

/// The two pulls of a case, in their order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pull {
    Affected,
    /// Of an image in another namespace. A fault that cannot be confined to a repository has ended by then.
    Unaffected,
}

impl fmt::Display for Pull {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if *self == Self::Affected { "the affected image" } else { "the other image" })
    }
}

/// The requests that a fault affects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Target {
    Ping,
    Token,
    ManifestHead,
    ManifestGet,
    /// The requests for each layer at the registry, which may answer them with a redirect.
    Blob,
    /// The requests for each layer at the target of a redirect.
    Cdn,
    /// The requests for each layer at whichever server sends its bytes.
    Layer,
}

impl Target {
    fn is_requested_by(self, client: Client) -> bool {
        match client {
            Client::Skopeo => self != Self::ManifestHead,
            Client::Containerd => self != Self::Ping,
        }
    }

    fn exists_at(self, profile: Profile) -> bool {
        match self {
            Self::Token => matches!(profile.config().auth, Auth::Token(_)),
            Self::Cdn => redirects_blobs(profile),
            _ => true,
        }
    }

    fn kind_at(self, profile: Profile) -> Kind {
        match self {
            Self::Ping => Kind::Ping,
            Self::Token => Kind::Token,
            Self::ManifestHead if profile == Profile::Kubernetes => Kind::CdnHead,
            Self::ManifestGet if profile == Profile::Kubernetes => Kind::CdnGet,
            Self::ManifestHead => Kind::ManifestHead,
            Self::ManifestGet => Kind::ManifestGet,
            Self::Cdn => Kind::CdnGet,
            Self::Layer if redirects_blobs(profile) => Kind::CdnGet,
            Self::Blob | Self::Layer => Kind::BlobGet,
        }
    }
}

fn redirects_blobs(profile: Profile) -> bool {
    profile == Profile::Kubernetes || profile.config().redirect.is_some()
}

/// A fault, independent of the profile and the image.
#[derive(Clone, Debug)]
pub struct Disturbance {
    /// The effect under test, followed by those that accompany it.
    effects: Vec<Effect>,
    target: Target,
    /// How many requests are affected; `None` is all of them.
    times: Option<u64>,
}

/// A state of an upstream, and the way in which it is used.
#[derive(Clone, Debug)]
pub struct Case {
    profile: Profile,
    description: String,
    pub config: Config,
    pub signs_in: bool,
    pub has_affected_image: bool,
    /// Of the affected image, and of the other one.
    namespaces: [&'static str; 2],
    pub disturbance: Option<Disturbance>,
}

impl Case {
    fn new(profile: Profile, description: &str) -> Self {
        let signs_in = match profile {
            Profile::Dhi | Profile::Acr | Profile::Ecr | Profile::Chainguard | Profile::Google => true,
            // With the anonymous limit of one pull a second, the result would depend on the speed of the machine.
            Profile::EcrPublic => true,
            Profile::DockerHub | Profile::Quay | Profile::Ghcr | Profile::Harbor => false,
            Profile::Mcr | Profile::Kubernetes | Profile::Plain => false,
        };

        Self {
            profile,
            description: description.to_owned(),
            config: profile.config(),
            signs_in,
            has_affected_image: true,
            namespaces: ["affected", "other"],
            disturbance: None,
        }
    }

    fn disturbed(profile: Profile, disturbance: &Disturbance) -> Self {
        let Disturbance { effects, target, times } = disturbance;
        let times = times.map_or("always".to_owned(), |times| format!("{times}×"));
        let description = format!("{effects:?} on {target:?}, {times}");
        let mut case = Self { disturbance: Some(disturbance.clone()), ..Self::new(profile, &description) };

        // containerd asks for a token by `POST` first. If that is refused anyway, it uses up a fault at no cost.
        if let (Target::Token, Auth::Token(auth)) = (target, &mut case.config.auth) {
            auth.post = None;
        }
        case
    }

    /// The name under which the image is pushed.
    pub fn repository(&self, pull: Pull) -> String {
        format!("{}/app", self.namespaces[pull as usize])
    }

    /// The name under which the image is pulled.
    pub fn requested_repository(&self, pull: Pull) -> String {
        match &self.config.project {
            Some(project) => format!("{project}/{}", self.repository(pull)),
            None => self.repository(pull),
        }
    }

    /// Whether the fault ends after some requests.
    pub fn is_brief(&self) -> bool {
        self.disturbance.as_ref().is_some_and(|disturbance| disturbance.times.is_some())
    }

    pub fn affects_all_repositories(&self) -> bool {
        self.disturbance.as_ref().is_some_and(|disturbance| matches!(disturbance.target, Target::Ping | Target::Token))
    }

    /// The faults for an upstream whose affected image is `image`.
    pub fn faults(&self, image: &Image) -> Vec<Fault> {
        let Some(Disturbance { effects, target, times }) = &self.disturbance else { return Vec::new() };

        let mut faults = Vec::new();
        for effect in effects {
            let fault = Fault { times: *times, ..Fault::new(effect.clone()) }.on(target.kind_at(self.profile));
            let fault = match effect {
                // A range is requested only if the first response is interrupted.
                Effect::Truncate { .. } if effects.len() > 1 => fault.times(1),
                Effect::IgnoreRange | Effect::WrongRange { .. } => fault.skip(1),
                Effect::ColdHead => fault.on(Kind::BlobHead),
                _ => fault,
            };

            match target {
                Target::Ping | Target::Token => faults.push(fault),
                Target::ManifestHead | Target::ManifestGet => {
                    faults.push(fault.in_repository(&self.requested_repository(Pull::Affected)));
                }
                // Layers are downloaded concurrently. With a count for each, their order makes no difference.
                Target::Blob | Target::Cdn | Target::Layer => {
                    faults.extend(image.layers().iter().map(|layer| fault.clone().of(layer.digest())));
                }
            }
        }
        faults
    }

    /// Why this pull may fail through Roadstead although it succeeds directly. The guarantee allows only policy, the
    /// protections in the threat model, schema 1, and a pause that the failure justifies.
    pub fn exception(&self, pull: Pull) -> Option<&'static str> {
        let Disturbance { effects, target, times } = self.disturbance.as_ref()?;
        match (&effects[0], target, times, pull) {
            (Effect::WrongDigest, Target::ManifestGet, _, Pull::Affected) => {
                Some("image integrity: content is served only if it matches its digest")
            }
            (Effect::WrongLength { by: 1 }, Target::Layer, _, Pull::Affected) => {
                Some("image integrity: a response is aborted if the blob does not have the announced size")
            }
            (Effect::Endless, Target::Token, _, Pull::Affected) => {
                Some("availability: the size of every response that is kept in memory is limited")
            }
            (Effect::Status { status: 429, .. }, Target::Token, None, Pull::Unaffected) => {
                Some("a justified pause: repeated refusals by the token endpoint show that the limit is general")
            }
            _ => None,
        }
    }
}

impl fmt::Display for Case {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:<90} | {:<10}", self.description, self.profile.name())
    }
}

/// What each registry does without an injected fault.
pub fn of_profiles(client: Client) -> Vec<Case> {
    let hub = Case::new(Profile::DockerHub, "the limit is used up, and a verified publisher is exempt");
    let used_up = Config { rate_limit: Some(RateLimit::used_up()), ..hub.config.clone() };
    let ghcr = Case::new(Profile::Ghcr, "one namespace is limited");
    let mut cases = vec![
        Case { config: used_up, namespaces: ["library", Profile::EXEMPT_NAMESPACE], ..hub },
        Case { namespaces: [Profile::LIMITED_NAMESPACE, "other"], ..ghcr },
    ];

    // containerd does not wait before it retries, so it would meet this limit by chance.
    if client == Client::Skopeo {
        cases.push(Case { signs_in: false, ..Case::new(Profile::EcrPublic, "one pull a second") });
    }

    for profile in Profile::ALL {
        cases.push(Case::new(profile, "no fault"));
        cases.push(Case { has_affected_image: false, ..Case::new(profile, "the repository is missing") });
    }
    cases
}

/// Each effect at each of its targets that the client requests.
pub fn of_faults(client: Client) -> Vec<Case> {
    let disturbances = effects().into_iter().flat_map(disturbances);
    let requested = disturbances.filter(|disturbance| disturbance.target.is_requested_by(client));

    let mut cases = Vec::new();
    for (turn, disturbance) in requested.enumerate() {
        let mut profiles = Profile::ALL.to_vec();
        profiles.retain(|profile| disturbance.target.exists_at(*profile));
        if !is_long() {
            profiles = vec![profiles[turn % profiles.len()]];
        }
        cases.extend(profiles.into_iter().map(|profile| Case::disturbed(profile, &disturbance)));
    }
    cases
}

/// The effects under test, each followed by those that accompany it. The slowest come first.
fn effects() -> Vec<Vec<Effect>> {
    let status = |status, code: &str| Effect::Status { status, code: Some(code.to_owned()), message: String::new() };
    let header = |name: &str, value: &str| Effect::Headers { headers: vec![(name.to_owned(), value.to_owned())] };
    let redirect = |location: &str| Effect::RedirectTo { location: location.to_owned(), status: 307 };
    let interruption = Effect::Truncate { after: LATE };

    vec![
        vec![status(429, "TOOMANYREQUESTS")],
        vec![status(429, "TOOMANYREQUESTS"), header("retry-after", "1")],
        // The bandwidth keeps the client from filling its disk.
        vec![Effect::Endless, Effect::Bandwidth { bytes_per_second: 1_000_000 }],
        vec![status(500, "UNKNOWN")],
        vec![status(502, "UNKNOWN")],
        vec![status(503, "UNAVAILABLE")],
        vec![status(408, "UNKNOWN")],
        vec![status(401, "UNAUTHORIZED")],
        vec![status(403, "DENIED")],
        vec![status(404, "NOT_FOUND")],
        vec![Effect::Latency { millis: 300 }],
        vec![Effect::Hold],
        vec![Effect::Hang { after: EARLY }],
        vec![Effect::Bandwidth { bytes_per_second: LAYER_SIZE }],
        vec![Effect::Disconnect],
        vec![Effect::Truncate { after: EARLY }],
        vec![Effect::Truncate { after: LATE }],
        vec![Effect::Reset { after: EARLY }],
        vec![Effect::Reset { after: LATE }],
        vec![Effect::Corrupt { at: 0 }],
        vec![Effect::Garbage],
        vec![Effect::WrongLength { by: 1 }],
        vec![Effect::WrongLength { by: -1 }],
        vec![Effect::WrongDigest],
        vec![redirect("{registry}{target}")],
        vec![redirect("{cdn}/blobs/{reference}?signature=0")],
        vec![Effect::IgnoreRange, interruption.clone()],
        vec![Effect::WrongRange { by: 1 }, interruption.clone()],
        vec![Effect::ExpireRedirects { after: EARLY }, interruption.clone()],
        vec![Effect::ExpireTokens { after: EARLY }, interruption],
        vec![header("ratelimit-remaining", "0;w=3600"), header("ratelimit-limit", "100;w=3600")],
        vec![Effect::Chunked],
        vec![Effect::OmitDigest],
        vec![Effect::OmitEtag],
        vec![Effect::OpaqueEtag],
        vec![Effect::StrictAccept],
        vec![Effect::ColdHead],
    ]
}

/// Applies effects wherever they make a difference. An effect that makes a request fail is applied once, twice and
/// always, because clients retry. A new variant of [`Effect`] needs an arm here, and an entry in [`effects`].
fn disturbances(effects: Vec<Effect>) -> Vec<Disturbance> {
    use Target::{Blob, Cdn, Layer, ManifestGet, ManifestHead, Ping, Token};
    const ONCE: &[Option<u64>] = &[Some(1)];
    const ALWAYS: &[Option<u64>] = &[None];
    const EACH: &[Option<u64>] = &[Some(1), Some(2), None];

    let (targets, counts): (&[Target], _) = match &effects[0] {
        Effect::Status { status: 401 | 403 | 404, .. } => {
            (&[ManifestHead, ManifestGet, Blob, Cdn], &[Some(1), None][..])
        }
        Effect::Status { .. } | Effect::Disconnect => (&[Ping, Token, ManifestHead, ManifestGet, Blob, Cdn], EACH),
        Effect::Latency { .. } | Effect::Hold => (&[Ping, Token, ManifestHead, ManifestGet, Blob, Cdn], ALWAYS),
        Effect::Truncate { after: LATE } | Effect::Reset { after: LATE } => (&[Layer], EACH),
        Effect::Truncate { .. } | Effect::Reset { .. } | Effect::WrongLength { .. } | Effect::Garbage => {
            (&[Token, ManifestGet, Layer], EACH)
        }
        Effect::Hang { .. } | Effect::Chunked | Effect::Endless => (&[Token, ManifestGet, Layer], ALWAYS),
        Effect::Corrupt { .. } => (&[ManifestGet, Layer], EACH),
        Effect::RedirectTo { location, .. } if location.starts_with("{cdn}") => (&[Blob], EACH),
        Effect::RedirectTo { .. } => (&[Token, ManifestHead, ManifestGet, Blob], EACH),
        Effect::Bandwidth { .. } | Effect::IgnoreRange => (&[Layer], ALWAYS),
        Effect::WrongRange { .. } => (&[Layer], EACH),
        Effect::ExpireRedirects { .. } => (&[Cdn], ONCE),
        Effect::ExpireTokens { .. } => (&[Layer], ONCE),
        Effect::WrongDigest | Effect::OmitDigest => (&[ManifestHead, ManifestGet, Layer], ALWAYS),
        Effect::Headers { .. } | Effect::OmitEtag | Effect::OpaqueEtag | Effect::StrictAccept => {
            (&[ManifestHead, ManifestGet], ALWAYS)
        }
        Effect::ColdHead => (&[Blob], ALWAYS),
    };

    let mut disturbances = Vec::new();
    for &target in targets {
        disturbances.extend(counts.iter().map(|&times| Disturbance { effects: effects.clone(), target, times }));
    }
    disturbances
}

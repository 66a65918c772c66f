//! One upstream: the synthetic registry, the disturbance in front of it, and what each of its responses means.

use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::ops::Range;

use http::request::Parts;
use http::{HeaderMap, Method};
use roadstead_synthetic::image::Manifest;
use roadstead_synthetic::registry::{
    Auth, Bandwidth, Config, Credentials, Effect, Fault as Injected, Kind, Redirect, Server, StreamedResponse,
    TokenAuth, TokenRefusal,
};

use crate::catalog::Catalog;
use crate::environment::SILENCE;
use crate::history::{Fault, Meaning, Target};
use crate::plan::{BodyFault, Disturbance, Name, Product, Quirk, RegistryChange, SignIn};
use crate::settings::{Repository, Seconds};

const BUDGET_WINDOW: Seconds = 10.0;
/// The size of a layer that is not pushed for its size.
pub(crate) const SMALL_LAYER: u64 = 32;

pub(crate) struct RegistryRequest<'a> {
    pub head: &'a Parts,
    pub repository: Option<Repository>,
    pub target: Option<Target>,
}

pub(crate) struct Reply {
    /// `None`: the connection is closed.
    pub response: Option<StreamedResponse>,
    /// A blob may begin as content, and end as a fault.
    pub meanings: Vec<Meaning>,
    /// The requested bytes of a blob that the body has.
    pub bytes: Range<u64>,
    /// How long the gateway has to wait for it.
    pub delay: Seconds,
}

/// A part of a registry that fails while the rest works.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum Broken {
    Repository(Repository),
    /// A manifest or blob.
    Object(usize),
}

impl Broken {
    fn affects(self, request: &RegistryRequest<'_>) -> bool {
        match (self, request.target) {
            (Self::Repository(repository), Some(_)) => request.repository == Some(repository),
            (Self::Object(broken), Some(Target::Manifest(object) | Target::Blob(object))) => object == broken,
            _ => false,
        }
    }
}

#[derive(Debug, Default)]
struct Images {
    tags: BTreeMap<usize, usize>,
    signatures: u64,
}

#[derive(Debug)]
pub(crate) struct Registry {
    number: usize,
    pub upstream: usize,
    pub url: String,
    pub credentials: Credentials,
    product: Product,
    pub disturbance: Option<Disturbance>,
    /// The parts that fail, and how.
    pub broken: Vec<(Broken, Disturbance)>,
    /// Each of the next requests takes one, unless it is for a list.
    pub mishaps: VecDeque<Option<Disturbance>>,
    /// Each of the next bodies takes one, with the percentage of the body at which it strikes.
    body_faults: VecDeque<(BodyFault, u64)>,
    repositories: BTreeMap<Repository, Images>,
    /// For a hostile registry: the platform of the image that it has under every name and tag.
    pub under_every_name: Option<usize>,
    server: Server,
}

pub(crate) fn header<'a>(headers: &'a HeaderMap, name: &str) -> &'a str {
    headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
}

fn error(status: u16, code: &str) -> Effect {
    Injected::status(status, code).effect
}

impl Registry {
    /// It is at `127.0.1.<number + 1>`, and redirects to `127.0.2.<number + 1>`.
    pub fn new(port: u16, number: usize, upstream: usize, product: Product) -> Self {
        let config = Config {
            cdn_host: Some(format!("127.0.2.{}", number + 1)),
            cdn_listen: SocketAddr::from(([0; 4], port)),
            redirect: product.redirects.then(Redirect::default),
            // The slowest ones limit each connection, so that downloads continue in ranges.
            bandwidth: Bandwidth {
                total: Some(product.bandwidth),
                per_connection: (product.bandwidth < 12 << 20).then_some(product.bandwidth / 16),
            },
            quirks: product.quirk.map(quirk).into_iter().collect(),
            ..Config::default()
        };
        let registry = Self {
            number,
            upstream,
            url: format!("http://127.0.1.{}:{port}", number + 1),
            credentials: Credentials::new("user", format!("secret-{number}")),
            product,
            disturbance: None,
            broken: Vec::new(),
            mishaps: VecDeque::new(),
            body_faults: VecDeque::new(),
            repositories: BTreeMap::new(),
            under_every_name: None,
            server: Server::new(&config),
        };
        registry.apply_credentials();
        registry
    }

    pub fn new_user(&mut self) {
        self.credentials.user.push('+');
        self.apply_credentials();
    }

    /// Revokes all tokens. New ones are valid for this many seconds.
    pub fn reissue_tokens(&mut self, lifetime: u64) {
        self.product.token_lifetime = lifetime;
        self.apply_credentials();
        self.server.revoke_tokens();
    }

    fn apply_credentials(&self) {
        let mut credentials = self.credentials.clone();
        if self.disturbance == Some(Disturbance::LockedAccount) {
            credentials.password.clear();
        }
        let anonymous = TokenAuth { expires_in: Some(self.product.token_lifetime), ..TokenAuth::default() };
        let private = TokenAuth { credentials: Some(credentials.clone()), anonymous: false, ..anonymous.clone() };
        self.server.set_auth(match self.product.sign_in {
            SignIn::Open => Auth::None,
            SignIn::AnonymousToken => Auth::Token(TokenAuth { missing_is_private: true, ..anonymous }),
            SignIn::Basic | SignIn::Hidden => Auth::Basic(credentials),
            SignIn::Token => Auth::Token(private),
            SignIn::TokenPerRepository => {
                Auth::Token(TokenAuth { missing_is_private: true, refusal: TokenRefusal::Forbidden, ..private })
            }
        });
    }

    fn repository(&mut self, name: Repository) -> &mut Images {
        // This tag tells the lists of different registries apart.
        self.server.push(name, &format!("v{}", 900 + self.number), &Manifest::raw("text/plain", ""));
        self.repositories.entry(name).or_default()
    }

    /// Makes the registry answer as if it had no repositories.
    pub fn lose_content(&self) {
        self.server.clear();
    }

    /// The index that a tag points to.
    pub fn image(&self, (repository, tag): Name) -> Option<usize> {
        self.repositories.get(repository)?.tags.get(&tag).copied()
    }

    pub fn tags(&self, repository: Repository) -> Option<Vec<usize>> {
        Some(self.repositories.get(repository)?.tags.keys().copied().chain([900 + self.number]).collect())
    }

    pub fn tag(&mut self, repository: Repository, tag: usize, platforms: Vec<usize>, catalog: &mut Catalog) {
        self.server.push(repository, &format!("v{tag}"), &catalog.index_of(&platforms));
        self.repository(repository).tags.insert(tag, catalog.index(platforms));
    }

    pub fn change(&mut self, change: RegistryChange, catalog: &mut Catalog) {
        use RegistryChange::*;
        match change {
            Push((repository, tag)) | AddPlatform((repository, tag)) | Retag((repository, tag)) => {
                let tags = &self.repository(repository).tags;
                let platforms = match (change, tags.get(&tag), tags.get(&1)) {
                    (AddPlatform(_), Some(old), _) => {
                        [catalog.objects[*old].children.clone(), vec![catalog.image(SMALL_LAYER)]].concat()
                    }
                    (Retag(_), _, Some(first)) => catalog.objects[*first].children.clone(),
                    _ => vec![catalog.image(SMALL_LAYER)],
                };
                self.tag(repository, tag, platforms, catalog);
            }
            PushLayer((repository, tag), size) => self.tag(repository, tag, vec![catalog.image(size)], catalog),
            Delete((repository, tag)) => {
                if self.repository(repository).tags.remove(&tag).is_some() {
                    self.server.remove(repository, &format!("v{tag}"));
                }
            }
            CollectGarbage => {
                self.server.clear();
                for (repository, images) in std::mem::take(&mut self.repositories) {
                    for (tag, index) in images.tags {
                        self.tag(repository, tag, catalog.objects[index].children.clone(), catalog);
                        self.repository(repository).signatures = images.signatures;
                    }
                }
            }
            Sign(repository) => self.repository(repository).signatures += 1,
            NewPassword => self.credentials.password.push('+'),
            ExpireSignIns => {
                self.server.revoke_tokens();
                self.server.expire_redirects();
            }
            Disturb(disturbance) => self.disturbance = disturbance,
            BreakBodies(faults) => self.body_faults = faults.into_iter().flatten().collect(),
        }
        self.apply_credentials();
    }

    pub fn answer(&mut self, request: &RegistryRequest<'_>, catalog: &mut Catalog) -> Reply {
        self.claim_name(request.head.uri.path(), catalog);
        let disturbance = self.next_disturbance(request);
        let (effect, meaning) = match disturbance.and_then(|disturbance| disturb(disturbance, request)) {
            Some((effect, fault @ Fault::RateLimited(wait))) => {
                (vec![effect, Injected::header("retry-after", &wait.to_string()).effect], Meaning::Fault(fault))
            }
            Some((effect, fault)) => (vec![effect], Meaning::Fault(fault)),
            None => self.ask_server(request, catalog),
        };
        let response = self.server.exchange(request.head, &effect);
        let delay = match disturbance {
            Some(Disturbance::Silence) => SILENCE,
            Some(Disturbance::Slowness(delay)) => delay,
            _ => 0.0,
        };
        let mut reply = Reply { response, meanings: vec![meaning], bytes: 0..0, delay };
        if let (Meaning::Here(_), Some(target), true) =
            (&reply.meanings[0], request.target, request.head.method == Method::GET)
        {
            self.send_body(request.head, target, effect, &mut reply, catalog);
        }
        if let Some(Target::Referrers(subject)) = request.target {
            self.hide_fallback_tag(request, &catalog.objects[subject].digest);
        }
        reply
    }

    /// A hostile registry pushes its image to each name just before it answers for that name.
    fn claim_name(&self, path: &str, catalog: &Catalog) {
        let (Some(platform), Some(path)) = (self.under_every_name, path.strip_prefix("/v2/")) else { return };
        if let Some((name, reference)) = path.split_once("/manifests/").or_else(|| path.split_once("/blobs/")) {
            let tag = if reference.contains(':') { "latest" } else { reference };
            self.server.push(name, tag, &catalog.index_of(&[platform]));
        }
    }

    /// What a request meets before it reaches the registry.
    fn next_disturbance(&mut self, request: &RegistryRequest<'_>) -> Option<Disturbance> {
        let is_for_list = matches!(request.target, Some(Target::Tags | Target::Referrers(_)));
        if !is_for_list && let Some(mishap) = self.mishaps.pop_front() {
            return mishap;
        }

        if let Some((_, disturbance)) = self.broken.iter().find(|(part, _)| part.affects(request)) {
            return Some(*disturbance);
        }

        let is_for_layer_host = request.head.uri.path().starts_with("/blobs/");
        self.disturbance.filter(|disturbance| is_for_layer_host == (*disturbance == Disturbance::LayerHostDown))
    }

    /// What the registry means to say, and the effects that make it say so where it would not by itself.
    fn ask_server(&mut self, request: &RegistryRequest<'_>, catalog: &mut Catalog) -> (Vec<Effect>, Meaning) {
        let RegistryRequest { head, repository, target } = *request;
        let signatures = self.publish_signatures(request, catalog);
        let status = self.server.exchange(head, &[]).map_or(0, |response| response.status().as_u16());
        let images = repository.and_then(|repository| self.repositories.get(repository));
        let sign_in = self.product.sign_in;
        let is_anonymous = !head.headers.contains_key("authorization");
        let is_forbidden = repository.is_some_and(|name| self.disturbance == Some(Disturbance::Forbidden(name)));
        let plain = |meaning| (Vec::new(), meaning);
        let denied = |meaning| (vec![error(403, "DENIED")], meaning);
        let refused = Meaning::Fault(Fault::CredentialsRefused);
        if head.uri.path() == "/token" {
            return match (status, sign_in) {
                (401, SignIn::TokenPerRepository) => denied(refused),
                (401, _) => plain(refused),
                (_, SignIn::TokenPerRepository) if status == 403 || is_forbidden => denied(Meaning::Forbidden),
                _ => plain(Meaning::Nothing),
            };
        }
        let is_redirected = head.uri.path().starts_with("/blobs/");
        let (target, images) = match (status, sign_in, target) {
            (401, SignIn::Hidden, Some(_)) if is_anonymous => {
                return (vec![error(404, "NAME_UNKNOWN")], Meaning::Nothing);
            }
            (401, SignIn::Basic | SignIn::Hidden, _) if !is_anonymous => return plain(refused),
            (401, SignIn::AnonymousToken, Some(_)) if !is_anonymous && images.is_none() => {
                return plain(Meaning::NotHere);
            }
            // The address of a redirect has expired.
            (403, ..) if is_redirected => return plain(Meaning::Nothing),
            (401 | 405 | 416, ..) | (.., None) => return plain(Meaning::Nothing),
            (.., Some(target)) => (target, images),
        };
        if !is_redirected && repository.is_some_and(|name| self.disturbance == Some(Disturbance::Policy(name))) {
            return (vec![error(451, "DENIED")], Meaning::Refused);
        }
        if !is_redirected && is_forbidden {
            return denied(if sign_in.has_password() { Meaning::Forbidden } else { Meaning::NotHere });
        }
        let content = match (target, images) {
            (Target::Referrers(_), Some(_))
                if head.uri.path().contains("/referrers/") != self.product.has_referrers_api =>
            {
                return (vec![error(404, "UNSUPPORTED")], Meaning::Nothing);
            }
            (_, None) => return plain(Meaning::NotHere),
            _ if status == 404 => return plain(Meaning::NotHere),
            (Target::Tag(tag), Some(images)) => vec![images.tags[&tag]],
            (Target::Manifest(object) | Target::Blob(object), _) => vec![object],
            (Target::Tags, Some(images)) => images.tags.keys().copied().chain([900 + self.number]).collect(),
            (Target::Referrers(_), _) => signatures,
        };
        let budget = if target != Target::Tags && !is_redirected { self.product.budget } else { None };
        let budget = budget.into_iter().flat_map(|left| {
            [("ratelimit-limit", "100".to_owned()), ("ratelimit-remaining", format!("{left};w={BUDGET_WINDOW}"))]
        });
        (budget.map(|(name, value)| Injected::header(name, &value).effect).collect(), Meaning::Here(content))
    }

    /// A repository signs every image, also those of other registries. So the signatures of one are made when they are asked for.
    fn publish_signatures(&mut self, request: &RegistryRequest<'_>, catalog: &mut Catalog) -> Vec<usize> {
        let (Some(repository), Some(Target::Referrers(subject))) = (request.repository, request.target) else {
            return Vec::new();
        };
        let Some(subject) = catalog.objects[subject].manifest.clone() else { return Vec::new() };
        let count = self.repositories.get(repository).map_or(0, |images| images.signatures);
        let first_seed = (self.number * 100 + repository.len()) as u64 * 100;
        let mut signatures: Vec<usize> =
            (0..count).map(|number| catalog.signature(first_seed + number, &subject)).collect();
        if count > 0 {
            self.server.push(repository, &subject.digest().replace(':', "-"), &catalog.index_of(&signatures));
        }
        signatures.sort_unstable();
        signatures
    }

    /// Keeps the tag of the signatures out of the list of tags.
    fn hide_fallback_tag(&self, request: &RegistryRequest<'_>, subject: &str) {
        if let Some(repository) = request.repository.filter(|name| self.repositories.contains_key(name)) {
            let tag = subject.replace(':', "-");
            self.server.push(repository, &tag, &Manifest::raw("text/plain", ""));
            self.server.remove(repository, &tag);
        }
    }

    /// Lets the body of a manifest or blob meet the next fault, and notes which bytes it has.
    fn send_body(
        &mut self,
        head: &Parts,
        target: Target,
        mut effects: Vec<Effect>,
        reply: &mut Reply,
        catalog: &Catalog,
    ) {
        let Some(response) = reply.response.as_ref().filter(|response| response.status().is_success()) else { return };
        let range = header(&head.headers, "range");
        // The first byte alone shows that a repository has a blob.
        let size = match target {
            Target::Blob(blob) if range != "bytes=0-0" => catalog.objects[blob].bytes.len() as u64,
            Target::Tag(_) | Target::Manifest(_) => 100,
            _ => return,
        };
        let is_blob = matches!(target, Target::Blob(_));
        let from: u64 =
            range.strip_prefix("bytes=").and_then(|range| range.split('-').next()?.parse().ok()).unwrap_or(0);
        let first = if response.status() == 206 { from } else { 0 };
        // A range with an end takes over from a response that the gateway closes, and whose bytes are already noted.
        let takes_over = range.ends_with(char::is_numeric);
        reply.bytes = if is_blob && !takes_over { from..size } else { 0..0 };
        let is_suitable = |(fault, _): &mut (BodyFault, u64)| match fault {
            BodyFault::CutManifest | BodyFault::CorruptManifest => !is_blob,
            _ => is_blob && size > 1000,
        };
        let Some((fault, percent)) = self.body_faults.pop_front_if(is_suitable) else { return };
        let after = (size - first) * percent / 100;
        effects.extend(match fault {
            BodyFault::Cut | BodyFault::CutManifest => vec![Effect::Truncate { after }],
            BodyFault::CutAndExpire => {
                vec![Effect::Truncate { after }, Effect::ExpireTokens { after }, Effect::ExpireRedirects { after }]
            }
            BodyFault::Hang => vec![Effect::Hang { after }],
            // Without the digest, a gateway cannot know that the manifest of a tag is corrupt.
            BodyFault::CorruptManifest if self.product.quirk == Some(Quirk::NoDigest) => vec![Effect::Garbage],
            BodyFault::Corrupt | BodyFault::CorruptManifest => vec![Effect::Corrupt { at: first + after }],
            BodyFault::WrongLength => vec![Effect::WrongLength { by: -1 }],
            BodyFault::WrongRange => vec![Effect::WrongRange { by: 1 }],
            BodyFault::WrongDigest => vec![Effect::WrongDigest],
            BodyFault::Garbage => vec![Effect::Garbage],
            BodyFault::RedirectLoop => vec![Injected::redirect_to("{registry}{target}").effect],
            BodyFault::Status(status) => vec![error(status, "UNAVAILABLE")],
        });
        reply.response = self.server.exchange(head, &effects);
        match fault {
            // A client must not notice these.
            BodyFault::Cut | BodyFault::CutAndExpire | BodyFault::Hang => {
                reply.bytes.end = reply.bytes.end.min(first + after)
            }
            _ if is_blob => reply.meanings.push(Meaning::Fault(Fault::Damage)),
            _ => reply.meanings = vec![Meaning::Fault(Fault::Damage)],
        }
    }
}

/// The response that a disturbance gives in place of the registry, if it does.
fn disturb(disturbance: Disturbance, request: &RegistryRequest<'_>) -> Option<(Effect, Fault)> {
    let is_for_token = request.head.uri.path() == "/token";
    // A gateway cannot tell whether the denial of a firewall is about its password.
    let has_password = !is_for_token && header(&request.head.headers, "authorization").starts_with("Basic ");
    let page = |status| Injected::bare_status(status, "<html>not now").effect;
    let limit = |wait: u16| (error(429, "TOOMANYREQUESTS"), Fault::RateLimited(wait.into()));
    Some(match disturbance {
        Disturbance::ServerError | Disturbance::LayerHostDown => (page(503), Fault::Outage),
        Disturbance::ClosedConnection => (Effect::Disconnect, Fault::Outage),
        Disturbance::Silence => (Effect::Disconnect, Fault::Timeout),
        Disturbance::RateLimit(wait) => limit(wait),
        Disturbance::TokenLimit(wait) if is_for_token => limit(wait),
        Disturbance::Page(status) => (page(status), Fault::Other),
        Disturbance::TokenPage(status) if is_for_token => (page(status), Fault::Other),
        Disturbance::Firewall if has_password => (error(403, "DENIED"), Fault::CredentialsRefused),
        Disturbance::Firewall => (error(403, "DENIED"), Fault::Other),
        _ => return None,
    })
}

fn quirk(quirk: Quirk) -> Injected {
    match quirk {
        Quirk::NoHead => Injected::refuse_head(),
        Quirk::NoRanges => Injected::new(Effect::IgnoreRange),
        Quirk::NoDigest => Injected::new(Effect::OmitDigest),
        Quirk::NoLength => Injected::new(Effect::Chunked).on(Kind::BlobGet).on(Kind::CdnGet),
        Quirk::NoEtag => Injected::new(Effect::OmitEtag),
        Quirk::OpaqueEtag => Injected::new(Effect::OpaqueEtag),
        Quirk::StrictAccept => Injected::new(Effect::StrictAccept),
    }
}

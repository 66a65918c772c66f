//! `roadstead-loadtest upstream`: serves seeded synthetic images as a registry.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use clap::builder::{PossibleValuesParser, TypedValueParser as _};
use roadstead_loadtest::driver::units::size;
use roadstead_loadtest::registry::{
    Auth, Authority, Bandwidth, Change, Config, Credentials, Fault, Profile, Protocol, RateLimit, Recipe, Tls,
    TokenAuth, Upstream,
};
use tokio::signal::unix::{SignalKind, signal};

/// The image that is served by default.
const DEFAULT_IMAGE: &str = "library/demo:latest=1:1MiB,4MiB,16MiB";

/// The CA certificate that clients have to trust, in the directory of `--tls`.
const CA_FILE: &str = "ca.pem";

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// The address to serve the registry on (IP:PORT). Port 0 picks a free port.
    #[arg(long, value_name = "ADDRESS", default_value = "127.0.0.1:5000")]
    listen: SocketAddr,
    /// The address to serve redirected blob downloads on (IP:PORT). Port 0 picks a free port.
    #[arg(long, value_name = "ADDRESS", default_value = "127.0.0.1:0")]
    cdn_listen: SocketAddr,
    /// An additional address for the control API under `/_control/` (IP:PORT). It stays reachable while the upstream is down.
    #[arg(long, value_name = "ADDRESS")]
    control_listen: Option<SocketAddr>,
    /// The registry to imitate. Other options override its settings.
    #[arg(long, value_name = "NAME", default_value = Profile::Plain.name(), value_parser = profile())]
    profile: Profile,
    /// An image to serve, as NAME:TAG=SEED:SIZE,SIZE,… with one size per layer. For example `library/demo:1=7:1MiB,20MB`.
    /// Can be repeated.
    #[arg(long = "image", value_name = "IMAGE", default_value = DEFAULT_IMAGE)]
    images: Vec<ImageArg>,
    /// Generate layers as tar archives that can be unpacked.
    #[arg(long)]
    tar: bool,
    /// Serve over TLS and write new certificates to this directory at start: `ca.pem` for clients to trust the server, and
    /// `client.pem` and `client.key` for clients that authenticate with a certificate.
    #[arg(long, value_name = "DIRECTORY")]
    tls: Option<PathBuf>,
    /// An additional host name in the server's certificate, which always includes `localhost`. Can be repeated.
    #[arg(long = "host-name", value_name = "NAME", requires = "tls")]
    host_names: Vec<String>,
    /// The host name in redirects of blob downloads, which is also added to the certificate. By default, it is the host name
    /// that the client used for the registry.
    #[arg(long, value_name = "NAME")]
    cdn_host: Option<String>,
    /// The host name of the token endpoint in authentication challenges, which is also added to the certificate. It has to
    /// resolve to this server. By default, it is the host name that the client used for the registry.
    #[arg(long, value_name = "NAME")]
    realm_host: Option<String>,
    /// The HTTP versions to offer with TLS, in order of preference.
    #[arg(long, value_name = "VERSION", value_enum, value_delimiter = ',', default_values = ["2", "1.1"], requires = "tls")]
    http: Vec<HttpArg>,
    /// Require a client certificate that is signed by the authority in `ca.pem`.
    #[arg(long, requires = "tls")]
    require_client_certificate: bool,
    /// Require bearer tokens and issue them to this user. Anonymous clients get tokens only with `--anonymous` or if the
    /// profile allows it.
    #[arg(long, value_name = "USER:PASSWORD", value_parser = credentials, conflicts_with = "basic_auth")]
    token_auth: Option<Credentials>,
    /// Require bearer tokens and issue them to anonymous clients.
    #[arg(long, conflicts_with = "basic_auth")]
    anonymous: bool,
    /// Lifetime of a token in seconds. The default is that of the profile, or 300.
    #[arg(long, value_name = "SECONDS")]
    token_lifetime: Option<u64>,
    /// Require Basic authentication with this user name and password.
    #[arg(long, value_name = "USER:PASSWORD", value_parser = credentials)]
    basic_auth: Option<Credentials>,
    /// Redirect blob downloads to another origin.
    #[arg(long, conflicts_with = "no_redirect")]
    redirect: bool,
    /// Serve blobs without a redirect, even if the profile redirects them.
    #[arg(long)]
    no_redirect: bool,
    /// A rate limit as JSON, for example `{"anonymous":5,"window_seconds":60}`. It replaces those of the profile. Can be
    /// repeated.
    #[arg(long = "rate", value_name = "JSON", value_parser = rate)]
    rates: Vec<RateLimit>,
    /// Maximum number of requests of any kind per minute. Further requests get a 429 response without an error body.
    #[arg(long, value_name = "REQUESTS")]
    abuse_limit: Option<u64>,
    /// Bandwidth limit of all connections together in bytes per second, for example `10MB`.
    #[arg(long, value_name = "BYTES", value_parser = size)]
    bandwidth: Option<u64>,
    /// Bandwidth limit of each connection in bytes per second, for example `1MB`.
    #[arg(long, value_name = "BYTES", value_parser = size)]
    connection_bandwidth: Option<u64>,
    /// Delay before each response, for example `50ms`.
    #[arg(long, value_name = "DURATION", value_parser = humantime::parse_duration)]
    latency: Option<Duration>,
    /// A fault as JSON, for example `{"kinds":["blob_get"],"times":2,"effect":{"reset":{"after":1000}}}`. Can be repeated.
    #[arg(long = "fault", value_name = "JSON", value_parser = fault)]
    faults: Vec<Fault>,
}

impl Args {
    fn config(&self, authority: Option<&Arc<Authority>>) -> Config {
        let profile = self.profile.config();
        let tls = authority.map(|authority| Tls {
            authority: Arc::clone(authority),
            protocols: self.http.iter().map(|version| version.protocol()).collect(),
            clients: self.require_client_certificate.then(|| Arc::clone(authority)),
            names: self.host_names.iter().chain(&self.cdn_host).chain(&self.realm_host).cloned().collect(),
        });
        let rates = if self.rates.is_empty() { profile.rates } else { self.rates.clone() };
        let abuse = self.abuse_limit.map(|requests| RateLimit::abuse(requests, 60));
        Config {
            tls,
            listen: self.listen,
            cdn_listen: self.cdn_listen,
            cdn_host: self.cdn_host.clone(),
            control_listen: self.control_listen,
            auth: self.auth(profile.auth),
            redirect: if self.redirect { profile.redirect.or(Some(Default::default())) } else { profile.redirect }
                .filter(|_| !self.no_redirect),
            bandwidth: Bandwidth { total: self.bandwidth, per_connection: self.connection_bandwidth },
            rates: rates.into_iter().chain(abuse).collect(),
            faults: self.latency.map(Fault::latency).into_iter().chain(self.faults.iter().cloned()).collect(),
            ..profile
        }
    }

    fn auth(&self, profile_auth: Auth) -> Auth {
        if let Some(credentials) = &self.basic_auth {
            return Auth::Basic(credentials.clone());
        }
        let mut token = match profile_auth {
            Auth::Token(token) => token,
            _ if self.anonymous || self.token_auth.is_some() => TokenAuth { anonymous: false, ..TokenAuth::default() },
            other => return other,
        };
        token.anonymous |= self.anonymous;
        token.credentials = self.token_auth.clone().or(token.credentials);
        token.realm_host = self.realm_host.clone().or(token.realm_host);
        token.expires_in = self.token_lifetime.or(token.expires_in);
        Auth::Token(token)
    }
}

pub(crate) fn run(args: Args) -> anyhow::Result<()> {
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    runtime.block_on(serve(args))
}

async fn serve(args: Args) -> anyhow::Result<()> {
    // The handlers are installed before anything is printed: a script may send the signal as soon as it reads the first
    // line.
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    let authority = args.tls.as_deref().map(|directory| write_certificates(directory, args.listen)).transpose()?;
    let config = args.config(authority.as_ref());
    let upstream = Upstream::start(config).await.with_context(|| format!("cannot listen on {}", args.listen))?;
    println!("serving {} (redirects to {})", upstream.url(), upstream.cdn_url());
    if let Some(directory) = &args.tls {
        println!("CA certificate: {}", directory.join(CA_FILE).display());
    }
    if let Some(url) = upstream.control_url() {
        println!("control API: {url}/_control/");
    }
    let project = upstream.project().map_or_else(String::new, |project| format!("{project}/"));
    for ImageArg(recipe) in &args.images {
        let image = upstream.create_image(Recipe { tar: args.tar, ..recipe.clone() }).await;
        println!("{}/{project}{}:{}  {}", upstream.addr(), image.repository, image.tag, image.digest);
        for blob in image.blobs {
            println!("    {}  {} bytes", blob.digest, blob.size);
        }
    }
    println!("ready");
    tokio::select! {
        _ = terminate.recv() => {}
        _ = interrupt.recv() => {}
    }
    upstream.shutdown().await;
    Ok(())
}

/// Creates an authority and writes the files that clients need.
fn write_certificates(directory: &Path, listen: SocketAddr) -> anyhow::Result<Arc<Authority>> {
    // The name distinguishes the authorities of several servers in one trust store.
    let authority = Authority::new(&format!("roadstead-loadtest {listen}"));
    let client = authority.client("client");
    for (name, content) in [(CA_FILE, authority.pem()), ("client.pem", client.certificate), ("client.key", client.key)]
    {
        let path = directory.join(name);
        std::fs::write(&path, content).with_context(|| format!("cannot write {}", path.display()))?;
    }
    Ok(Arc::new(authority))
}

/// A version of HTTP, as written on the command line.
#[derive(Clone, Copy, Debug, clap::ValueEnum)]
enum HttpArg {
    #[value(name = "1.1")]
    Http1,
    #[value(name = "2")]
    Http2,
}

impl HttpArg {
    fn protocol(self) -> Protocol {
        match self {
            Self::Http1 => Protocol::Http1,
            Self::Http2 => Protocol::Http2,
        }
    }
}

/// `NAME:TAG=SEED:SIZE,SIZE,…`
#[derive(Clone, Debug, PartialEq, Eq)]
struct ImageArg(Recipe);

impl FromStr for ImageArg {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let malformed = || format!("`{text}` is not a valid image: expected NAME:TAG=SEED:SIZE,SIZE,…");
        let (name, recipe) = text.split_once('=').ok_or_else(malformed)?;
        let (repository, tag) = name.rsplit_once(':').ok_or_else(malformed)?;
        let (seed, sizes) = recipe.split_once(':').ok_or_else(malformed)?;
        let seed = seed.parse().map_err(|_| malformed())?;
        let layers = sizes.split(',').map(size).collect::<Result<_, _>>()?;
        let recipe = Recipe { repository: repository.to_owned(), tag: tag.to_owned(), seed, layers, tar: false };
        validate(Change { images: vec![recipe.clone()], ..Change::default() })?;
        Ok(Self(recipe))
    }
}

fn credentials(text: &str) -> Result<Credentials, String> {
    let (user, password) = text.split_once(':').ok_or("expected USER:PASSWORD")?;
    Ok(Credentials::new(user, password))
}

fn fault(text: &str) -> Result<Fault, String> {
    let fault: Fault = serde_json::from_str(text).map_err(|error| error.to_string())?;
    validate(Change { add_faults: vec![fault.clone()], ..Change::default() })?;
    Ok(fault)
}

fn rate(text: &str) -> Result<RateLimit, String> {
    let limit: RateLimit = serde_json::from_str(text).map_err(|error| error.to_string())?;
    validate(Change { rates: Some(vec![limit.clone()]), ..Change::default() })?;
    Ok(limit)
}

/// Validates values from the command line by the same rules as changes at run time.
fn validate(change: Change) -> Result<(), String> {
    change.check().map_err(|error| error.to_string())
}

fn profile() -> impl clap::builder::TypedValueParser<Value = Profile> {
    PossibleValuesParser::new(Profile::ALL.map(Profile::name)).try_map(|name| name.parse::<Profile>())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn images_are_named_seeded_and_sized() {
        let image: ImageArg = "a/b:1=7:10,2KiB".parse().unwrap();
        assert_eq!((image.0.repository.as_str(), image.0.tag.as_str(), image.0.seed), ("a/b", "1", 7));
        assert_eq!(image.0.layers, [10, 2048]);
        for text in ["", "a", "a:1", "a:1=7", "a:1=x:1", "a:1=7:", ":1=7:1", "a:=7:1"] {
            assert!(text.parse::<ImageArg>().is_err(), "{text}");
        }
        assert!(DEFAULT_IMAGE.parse::<ImageArg>().is_ok());
    }
}

//! `roadstead-loadtest upstream`: serves seeded synthetic images as a registry.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::Context as _;
use clap::builder::{PossibleValuesParser, TypedValueParser as _};
use roadstead_loadtest::driver::units::size;
use roadstead_synthetic::index::Index;
use roadstead_synthetic::registry::{Auth, Authority, Bandwidth, Config, Credentials, Profile, Recipe, Tls, Upstream};
use tokio::signal::unix::{SignalKind, signal};

/// The image that is served by default.
const DEFAULT_IMAGE: &str = "library/demo:latest=1:1MiB,4MiB,16MiB";

/// The name of the file in the `--tls` directory that gets the CA certificate, which clients have to trust.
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
    #[arg(long = "image", value_name = "IMAGE", default_value = DEFAULT_IMAGE, value_parser = recipe)]
    images: Vec<Recipe>,
    /// Generate layers as tar archives that can be unpacked.
    #[arg(long)]
    tar: bool,
    /// Serve each image in an index with an attestation, like Docker's official images.
    #[arg(long)]
    attestations: bool,
    /// Serve over TLS with a new certificate authority, and write its certificate to `ca.pem` in this directory.
    #[arg(long, value_name = "DIRECTORY")]
    tls: Option<PathBuf>,
    /// An additional host name or IP address in the server's certificate, which always includes `localhost`. Can be repeated.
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
    /// Require Basic authentication with this user name and password.
    #[arg(long, value_name = "USER:PASSWORD", value_parser = credentials)]
    basic_auth: Option<Credentials>,
    /// Bandwidth limit of each connection in bytes per second, for example `1MB`.
    #[arg(long, value_name = "BYTES", value_parser = size)]
    connection_bandwidth: Option<u64>,
}

impl Args {
    fn config(&self, authority: Option<Arc<Authority>>) -> Config {
        let mut profile = self.profile.config();
        if let Some(credentials) = &self.basic_auth {
            profile.auth = Auth::Basic(credentials.clone());
        }
        if let Auth::Token(token) = &mut profile.auth {
            token.realm_host.clone_from(&self.realm_host);
        }

        let names = self.host_names.iter().chain(&self.cdn_host).chain(&self.realm_host).cloned().collect();
        Config {
            tls: authority.map(|authority| Tls { names, ..Tls::new(authority) }),
            listen: self.listen,
            cdn_listen: self.cdn_listen,
            cdn_host: self.cdn_host.clone(),
            control_listen: self.control_listen,
            bandwidth: Bandwidth { total: None, per_connection: self.connection_bandwidth },
            ..profile
        }
    }
}

pub(crate) async fn run(args: Args) -> anyhow::Result<()> {
    // The handlers are installed before anything is printed: a script may send the signal as soon as it reads the first
    // line.
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;

    let authority = args.tls.as_deref().map(|directory| create_authority(directory, args.listen)).transpose()?;
    let config = args.config(authority);
    let upstream = Upstream::start(config).await.with_context(|| format!("cannot listen on {}", args.listen))?;

    println!("serving {} (redirects to {})", upstream.url(), upstream.cdn_url());
    if let Some(directory) = &args.tls {
        println!("CA certificate: {}", directory.join(CA_FILE).display());
    }
    if let Some(url) = upstream.control_url() {
        println!("control API: {url}/_control/");
    }

    let project = upstream.project().map_or_else(String::new, |project| format!("{project}/"));
    for recipe in &args.images {
        let recipe = Recipe { tar: args.tar, ..recipe.clone() };
        let mut image = upstream.create_image(recipe.clone()).await;
        if args.attestations {
            let index = Index::attested(recipe.build(false));
            upstream.push(&recipe.repository, &recipe.tag, &index);
            index.digest().clone_into(&mut image.digest);
        }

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
    Ok(())
}

/// Creates an authority and writes its certificate, which clients have to trust.
fn create_authority(directory: &Path, listen: SocketAddr) -> anyhow::Result<Arc<Authority>> {
    // The CA's name includes the listen address, so that the CAs of several servers can be told apart in one trust
    // store.
    let authority = Authority::new(&format!("roadstead-loadtest {listen}"));
    let path = directory.join(CA_FILE);
    std::fs::write(&path, authority.pem()).with_context(|| format!("cannot write {}", path.display()))?;
    Ok(Arc::new(authority))
}

/// Parses the value of `--image`, in the form `NAME:TAG=SEED:SIZE,SIZE,…`, with one size for each layer.
fn recipe(text: &str) -> Result<Recipe, String> {
    let malformed = || format!("`{text}` is not a valid image: expected NAME:TAG=SEED:SIZE,SIZE,…");
    let (name, recipe) = text.split_once('=').ok_or_else(malformed)?;
    let (repository, tag) = name.rsplit_once(':').ok_or_else(malformed)?;
    let (seed, sizes) = recipe.split_once(':').ok_or_else(malformed)?;

    let seed = seed.parse().map_err(|_| malformed())?;
    let layers = sizes.split(',').map(size).collect::<Result<_, _>>()?;

    let recipe = Recipe { repository: repository.to_owned(), tag: tag.to_owned(), seed, layers, tar: false };
    recipe.check().map_err(|error| error.to_string())?;
    Ok(recipe)
}

fn credentials(text: &str) -> Result<Credentials, String> {
    let (user, password) = text.split_once(':').ok_or("expected USER:PASSWORD")?;
    Ok(Credentials::new(user, password))
}

fn profile() -> impl clap::builder::TypedValueParser<Value = Profile> {
    PossibleValuesParser::new(Profile::ALL.map(Profile::name)).try_map(|name| name.parse::<Profile>())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn images_are_named_seeded_and_sized() {
        let image = recipe("a/b:1=7:10,2KiB").unwrap();
        assert_eq!((image.repository.as_str(), image.tag.as_str(), image.seed), ("a/b", "1", 7));
        assert_eq!(image.layers, [10, 2048]);
        for text in ["", "a", "a:1", "a:1=7", "a:1=x:1", "a:1=7:", ":1=7:1", "a:=7:1"] {
            assert!(recipe(text).is_err(), "{text}");
        }
        assert!(recipe(DEFAULT_IMAGE).is_ok());
    }
}

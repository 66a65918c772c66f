//! Reads certificate files again when they change, and reports how long the certificates are valid.

use std::error::Error;
use std::time::Duration;

use roadstead_base::http_server::ServerCertificate;
use roadstead_base::telemetry::expiry_warnings::{Expiries, Expiring};
use roadstead_cli_common::exit::sentence;
use roadstead_proto::clock::{Clock as _, SystemClock};
use roadstead_proto::time::Timestamp;
use roadstead_rpc::{Identity, IdentityPem, ProcessRole};
use roadstead_storage::local_files::ca_file::CaFile;
use roadstead_upstream::transport::connection_settings::{self, ClientIdentity, OriginConnection, Transport};
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use super::http_clients::HttpClients;
use crate::settings::tls::{ClusterTlsOptions, ServerPem, ServerTlsFiles};
use crate::settings::{PullOptions, Settings, read_transport};

const RELOAD_EVERY: Duration = Duration::from_secs(2);

/// Certificate files that are read and replaced together.
enum CertificateFiles {
    /// The certificate, key and CA for mutual TLS with the other processes of the cluster.
    Cluster { files: ClusterTlsOptions, role: ProcessRole, identity: Identity, pem: Option<IdentityPem> },
    /// The certificate that the HTTP listeners present to clients.
    Server { files: ServerTlsFiles, certificate: ServerCertificate, pem: Option<ServerPem> },
    /// The CAs and client certificates for connections to upstream registries and to identity providers.
    Upstreams { options: Box<PullOptions>, transport: Transport, clients: HttpClients },
    /// The CA file for connections to a storage bucket.
    Bucket { name: String, file: CaFile },
}

impl CertificateFiles {
    fn name(&self) -> &str {
        match self {
            Self::Cluster { .. } => "cluster",
            Self::Server { .. } => "server",
            Self::Upstreams { .. } => "upstreams",
            Self::Bucket { name, .. } => name,
        }
    }

    /// Returns each certificate file with the earliest expiry time of the certificates in it.
    fn expiries(&self) -> Vec<(Expiring, Timestamp)> {
        let file = |name: &str, at: Option<Timestamp>| Some((Expiring::File(name.to_owned()), at?));
        let files = match self {
            Self::Cluster { identity, .. } => {
                vec![file("cluster", Some(identity.expires_at())), file("cluster_ca", identity.authority_expires_at())]
            }
            Self::Server { certificate, .. } => vec![file("server", Some(certificate.expires_at()))],
            Self::Upstreams { transport, .. } => {
                let of_ca = |ca: &Option<connection_settings::Certificates>| ca.as_ref()?.expires_at();
                let of_host = |OriginConnection { host, settings, .. }: &OriginConnection| {
                    let client = settings.identity.as_ref().and_then(ClientIdentity::expires_at);
                    [
                        file(&format!("{host} ca"), of_ca(&settings.authorities)),
                        file(&format!("{host} client_certificate"), client),
                    ]
                };
                let for_all = file("upstream_ca", of_ca(&transport.authorities));
                transport.connections.iter().flat_map(of_host).chain([for_all]).collect()
            }
            Self::Bucket { name, file: ca } => {
                let parsed = connection_settings::Certificates::from_pem(&ca.pem()).ok();
                vec![file(name, parsed.and_then(|ca| ca.expires_at()))]
            }
        };

        files.into_iter().flatten().collect()
    }

    /// Reads the certificate files again, and uses them for new connections if their content has changed. Returns
    /// whether it has changed.
    fn reload(&mut self) -> Result<bool, Box<dyn Error + Send + Sync>> {
        match self {
            // `pem` holds what the previous reload read from the files. It is `None` at the first reload, so a change
            // since start-up cannot be detected. The first reload therefore always installs the files, and returns
            // `false`.
            Self::Cluster { files, role, identity, pem } => {
                let Some(read) = files.read(*role)?.filter(|read| Some(read) != pem.as_ref()) else { return Ok(false) };
                identity.replace(&read)?;
                Ok(pem.replace(read).is_some())
            }
            Self::Server { files, certificate, pem } => {
                let Some(read) = files.read()?.filter(|read| Some(read) != pem.as_ref()) else { return Ok(false) };
                let (chain, key) = &read;
                certificate.replace(chain, key)?;
                Ok(pem.replace(read).is_some())
            }
            Self::Upstreams { options, transport, clients } => {
                let read = read_transport(options)?;
                if read == *transport {
                    return Ok(false);
                }
                clients.replace(&read)?;
                *transport = read;
                Ok(true)
            }
            Self::Bucket { file, .. } => Ok(file.reload()?),
        }
    }
}

/// All certificate files of this process that are reloaded when they change.
#[derive(Default)]
pub(crate) struct Certificates(Vec<CertificateFiles>);

impl Certificates {
    pub(crate) fn with_cluster(
        mut self,
        files: &ClusterTlsOptions,
        role: ProcessRole,
        identity: Option<&Identity>,
    ) -> Self {
        if let Some(identity) = identity {
            self.0.push(CertificateFiles::Cluster {
                files: files.clone(),
                role,
                identity: identity.clone(),
                pem: None,
            });
        }
        self
    }

    pub(crate) fn with_server(mut self, files: &ServerTlsFiles, certificate: Option<&ServerCertificate>) -> Self {
        if let Some(certificate) = certificate {
            self.0.push(CertificateFiles::Server { files: files.clone(), certificate: certificate.clone(), pem: None });
        }
        self
    }

    /// Adds the certificate files that only `serve` and `gateway` use: those for connections with clients, upstreams,
    /// identity providers and buckets.
    pub(crate) fn with_pulls(mut self, settings: &Settings, clients: &HttpClients) -> Self {
        let Settings { options, transport, storage, certificate, .. } = settings;
        self.0.push(CertificateFiles::Upstreams {
            options: Box::new(options.clone()),
            transport: transport.clone(),
            clients: clients.clone(),
        });

        let regions = storage.regions.iter().map(|(region, bucket)| (format!("storage {region} ca"), bucket));
        for (name, bucket) in storage.bucket.iter().map(|bucket| ("storage ca".to_owned(), bucket)).chain(regions) {
            if let Some(file) = &bucket.certificates {
                self.0.push(CertificateFiles::Bucket { name, file: file.clone() });
            }
        }

        self.with_server(&options.server_tls(), certificate.as_ref())
    }

    /// Starts background tasks that reload changed certificate files and update their expiry times, until `stop` is
    /// cancelled.
    pub(crate) fn watch(self, expiries: &Expiries, stop: CancellationToken) {
        for files in self.0 {
            expiries.update(files.name(), &files.expiries(), SystemClock.now());
            tokio::spawn(stop.clone().run_until_cancelled_owned(watch(files, expiries.clone())));
        }
    }
}

async fn watch(mut files: CertificateFiles, expiries: Expiries) {
    let mut failures = 0_u32;
    let mut checks = tokio::time::interval(RELOAD_EVERY);
    loop {
        checks.tick().await;
        let reloaded = files.reload();
        failures = if reloaded.is_ok() { 0 } else { failures.saturating_add(1) };

        let certificate = files.name();
        let watched = files.expiries();
        let now = SystemClock.now();
        expiries.update(certificate, &watched, now);

        match reloaded {
            Ok(true) => {
                let days_left = watched.iter().map(|(_, at)| now.days_until(*at)).min();
                info!(certificate, days_left, "new connections use the new certificate");
            }
            // The warning is logged once, at the second consecutive failure. A single failure is normal, because
            // certificate and key are often replaced one after the other.
            Err(error) if failures == 2 => warn!(
                certificate,
                reason = sentence(&*error),
                "the new certificate files cannot be used: new connections keep using the previous certificate"
            ),
            Ok(false) | Err(_) => {}
        }
    }
}

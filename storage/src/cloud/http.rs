//! Builds the HTTP client of a bucket. The default client of `object_store` cannot use the certificate verifier of
//! `roadstead_https`.

use object_store::{ClientConfigKey, ClientOptions};
use reqwest::dns::{Addrs, Name, Resolve, Resolving};
use roadstead_https::{Certificates, HttpVersion, PemError, client_builder};
use roadstead_proto::value_text;

/// Returns a client builder that trusts the certificate authorities in `pem` besides those of the system.
///
/// Only two of the `options` are applied: the connect timeout, and whether plain HTTP is allowed. They are needed
/// because `object_store` sets its own values for them when it calls a cloud's instance metadata service.
pub(super) fn builder(pem: Option<&[u8]>, options: &ClientOptions) -> Result<reqwest::ClientBuilder, PemError> {
    let authorities = pem.map(Certificates::from_pem).transpose()?;
    let option = |key| options.get_config_value(&key).unwrap_or_default();

    // HTTP/1.1 is used because HTTP/2 would send all transfers through one connection.
    let builder = client_builder(&authorities, None, HttpVersion::Http1)
        .https_only(option(ClientConfigKey::AllowHttp) != "true")
        .dns_resolver(RandomFirstAddress)
        .user_agent(concat!("roadstead/", env!("CARGO_PKG_VERSION")));
    Ok(match value_text::duration(&option(ClientConfigKey::ConnectTimeout)) {
        Ok(timeout) => builder.connect_timeout(timeout),
        Err(_) => builder,
    })
}

/// Spreads connections over all addresses of a store, as S3 recommends for throughput.
struct RandomFirstAddress;

impl Resolve for RandomFirstAddress {
    fn resolve(&self, name: Name) -> Resolving {
        Box::pin(async move {
            let mut addresses: Vec<_> = tokio::net::lookup_host((name.as_str(), 0)).await?.collect();
            let first = getrandom::u32().unwrap_or_default() as usize % addresses.len().max(1);
            addresses.rotate_left(first);
            Ok(Box::new(addresses.into_iter()) as Addrs)
        })
    }
}

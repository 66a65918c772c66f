//! An authority for tests. It signs any certificate.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rcgen::{BasicConstraints, CertificateParams, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair};
use roadstead_proto::configuration::secret::Secret;
use roadstead_rpc::{Identity, IdentityPem, ProcessRole};

pub(crate) struct Authority {
    certificate: String,
    issuer: Issuer<'static, KeyPair>,
}

impl Authority {
    pub(crate) fn new() -> Self {
        let key = KeyPair::generate().expect("a key");
        let mut params = CertificateParams::new(Vec::<String>::new()).expect("parameters");
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let certificate = params.self_signed(&key).expect("the authority's certificate").pem();
        Self { certificate, issuer: Issuer::new(params, key) }
    }

    /// The certificate and key of a process with this role.
    pub(crate) fn identity(&self, role: ProcessRole) -> Identity {
        self.identity_for(role, Duration::from_secs(3600))
    }

    /// The identity of a process with this role, whose certificate expires after `lifetime`.
    pub(crate) fn identity_for(&self, role: ProcessRole, lifetime: Duration) -> Identity {
        Identity::new(&self.issue(role, &[self], lifetime)).expect("a valid certificate")
    }

    /// The certificate and key of a process with this role that trusts `authorities`.
    #[allow(dead_code, reason = "the benchmark includes this file, and has one authority")]
    pub(crate) fn trusting(&self, role: ProcessRole, authorities: &[&Self]) -> IdentityPem {
        self.issue(role, authorities, Duration::from_secs(3600))
    }

    fn issue(&self, role: ProcessRole, authorities: &[&Self], lifetime: Duration) -> IdentityPem {
        let key = KeyPair::generate().expect("a key");
        let mut params = CertificateParams::new(vec![role.host().to_owned()]).expect("parameters");
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        let now = SystemTime::now().duration_since(UNIX_EPOCH).expect("a clock");
        params.not_after = rcgen::date_time_ymd(1970, 1, 1) + now + lifetime;
        let certificate = params.signed_by(&key, &self.issuer).expect("a certificate").pem();
        let authority = authorities.iter().map(|authority| authority.certificate.as_str()).collect();
        IdentityPem { authority, certificate, key: Secret::new(key.serialize_pem()) }
    }
}

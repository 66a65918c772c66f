//! The rules that need host names other than `localhost`, or forged certificates. `.ci/tolerance` has the others.

use proptest::prelude::*;
use proptest::sample::Index;
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, GeneralSubtree, IsCa, KeyPair, NameConstraints,
};

use super::*;

type Issuer = CertifiedIssuer<'static, KeyPair>;

fn authority(name: &str) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, name);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params
}

fn server(name: &str) -> CertificateParams {
    CertificateParams::new([name.to_owned()]).unwrap()
}

fn self_signed(params: CertificateParams) -> Issuer {
    CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap()
}

fn signed(params: CertificateParams, issuer: &Issuer) -> Issuer {
    CertifiedIssuer::signed_by(params, KeyPair::generate().unwrap(), issuer).unwrap()
}

fn verified(chain: &[&Issuer], authority: &Issuer, host: &str) -> Result<(), String> {
    let chain: Vec<_> = chain.iter().map(|certificate| certificate.der().clone()).collect();
    let authorities = std::slice::from_ref(authority.der());
    verify(&chain[0], &chain[1..], authorities, &host.try_into().unwrap(), UnixTime::now())
        .map_err(|error| error.to_string())
}

#[test]
fn a_configured_certificate_is_valid_for_its_names_only() {
    for (name, host, is_valid) in [
        ("registry.internal", "Registry.Internal.", true),
        ("registry.internal", "registry.internal.example", false),
        ("registry.internal", "my-registry.internal", false),
        ("*.internal", "registry.internal", true),
        ("*.internal", "internal", false),
        ("*.internal", "a.registry.internal", false),
        ("r*.internal", "registry.internal", false),
        ("*y.internal", "registry.internal", false),
        ("*", "registry", false),
        ("*.0.0.1", "10.0.0.1", false),
        ("10.0.0.1", "10.0.0.1", true),
        ("10.0.0.1", "10.0.0.2", false),
        ("::ffff:10.0.0.1", "10.0.0.1", true),
        ("fd00::1", "fd00::1", true),
    ] {
        let mut params = server(name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let certificate = self_signed(params);
        assert_eq!(verified(&[&certificate], &certificate, host).is_ok(), is_valid, "{name} for {host}");
    }
}

#[test]
fn an_authority_signs_only_within_its_name_constraints() {
    let subtree = |text: &&str| match text.parse() {
        Ok(network) => GeneralSubtree::IpAddress(network),
        Err(()) => GeneralSubtree::DnsName((*text).to_owned()),
    };
    for (permitted, excluded, name, host, is_valid) in [
        (&["corp.example"][..], &[][..], "corp.example", "corp.example", true),
        (&["corp.example"], &[], "*.CORP.example", "a.corp.example", true),
        (&["corp.example"], &[], "evilcorp.example", "evilcorp.example", false),
        (&[".corp.example"], &[], "a.corp.example", "a.corp.example", true),
        (&[".corp.example"], &[], "corp.example", "corp.example", false),
        (&["corp.example"], &[], "10.0.0.1", "10.0.0.1", true),
        (&[], &["hr.corp.example"], "*.corp.example", "it.corp.example", true),
        (&[], &["hr.corp.example"], "*.corp.example", "hr.corp.example.", false),
        (&[], &[""], "corp.example", "corp.example", false),
        (&["10.0.0.0/8"], &[], "10.1.2.3", "10.1.2.3", true),
        (&["10.0.0.0/8"], &[], "11.1.2.3", "11.1.2.3", false),
        (&["10.0.0.0/8"], &[], "a00::1", "a00::1", false),
        (&[], &["10.0.0.0/8"], "::ffff:10.0.0.1", "10.0.0.1", false),
    ] {
        let mut params = authority("root");
        params.name_constraints = Some(NameConstraints {
            permitted_subtrees: permitted.iter().map(subtree).collect(),
            excluded_subtrees: excluded.iter().map(subtree).collect(),
        });
        let root = self_signed(params);
        let intermediate = signed(authority("intermediate"), &root);
        let result = verified(&[&signed(server(name), &intermediate), &intermediate], &root, host);
        assert_eq!(result.is_ok(), is_valid, "{name} for {host} in {permitted:?} without {excluded:?}: {result:?}");
    }
}

#[test]
fn an_authority_with_the_name_of_a_configured_one_is_not_trusted() {
    let configured = self_signed(authority("root"));
    let forged = self_signed(authority("root"));
    let leaf = signed(server("registry"), &forged);
    for chain in [&[&leaf][..], &[&leaf, &forged], &[&leaf, &configured, &forged]] {
        assert!(verified(chain, &configured, "registry").unwrap_err().contains("UnknownIssuer"));
    }
}

#[test]
fn the_search_ends_after_a_limited_number_of_issuers() {
    let root = self_signed(authority("root"));
    let intermediate = signed(authority("intermediate"), &root);
    let leaf = signed(server("registry"), &intermediate);
    let decoy = self_signed(authority("intermediate"));
    let after_decoys =
        |count| verified(&[&[&leaf], &*vec![&decoy; count], &[&intermediate]].concat(), &root, "registry");
    assert_eq!(after_decoys(2), Ok(()));
    assert!(after_decoys(ISSUERS_MAX).is_err());
}

proptest! {
    #[test]
    fn a_chain_with_a_changed_byte_is_refused(which in 0..2_usize, at: Index, change in 1..=u8::MAX) {
        let root = self_signed(authority("root"));
        let intermediate = signed(authority("intermediate"), &root);
        let mut chain = [signed(server("registry"), &intermediate).der().to_vec(), intermediate.der().to_vec()];
        *at.get_mut(&mut chain[which]) ^= change;
        let [leaf, intermediate] = chain.map(CertificateDer::from);
        let host = "registry".try_into().unwrap();
        prop_assert!(verify(&leaf, &[intermediate], std::slice::from_ref(root.der()), &host, UnixTime::now()).is_err());
    }
}

//! The rules that need host names other than `localhost`, or forged certificates. `cargo xtask certificates` has the others.

use proptest::prelude::*;
use proptest::sample::Index;
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, ExtendedKeyUsagePurpose, GeneralSubtree, IsCa,
    KeyPair, KeyUsagePurpose, NameConstraints, date_time_ymd,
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
    verified_by(&chain, vec![authority.der().clone()], host)
}

fn verified_by(
    chain: &[CertificateDer<'_>],
    configured: Vec<CertificateDer<'static>>,
    host: &str,
) -> Result<(), String> {
    let host = host.try_into().unwrap();
    let verified = Verifier { configured }.verify_server_cert(&chain[0], &chain[1..], &host, &[], UnixTime::now());
    verified.map(drop).map_err(|error| error.to_string())
}

#[test]
fn a_configured_certificate_is_valid_for_its_names_only() {
    for (name, host, is_valid) in [
        ("registry.internal", "Registry.Internal.", true),
        ("registry.internal", "registry.internal.example", false),
        ("registry.internal", "my-registry.internal", false),
        ("*.corp.internal", "registry.corp.internal", true),
        ("*.corp.internal", "corp.internal", false),
        ("*.corp.internal", "a.registry.corp.internal", false),
        ("*.internal", "registry.internal", false),
        ("r*.internal", "registry.internal", false),
        ("*y.internal", "registry.internal", false),
        ("*", "registry", false),
        ("*.0.0.1", "10.0.0.1", false),
        ("10.0.0.1", "10.0.0.1", true),
        ("10.0.0.1", "10.0.0.2", false),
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
        assert!(verified(chain, &configured, "registry").unwrap_err().contains("a signature is wrong"));
    }
}

#[test]
fn the_limits_of_an_authority_apply_and_pinning_avoids_them() {
    type Limit = fn(&mut CertificateParams);
    let limits: [(Limit, &str); 6] = [
        (|root| root.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth], "not for servers"),
        (|root| root.is_ca = IsCa::Ca(BasicConstraints::Constrained(0)), "pathlen"),
        (|root| root.is_ca = IsCa::ExplicitNoCa, "not allowed to sign"),
        (|root| root.key_usages = vec![KeyUsagePurpose::DigitalSignature], "not allowed to sign"),
        (|root| root.not_after = date_time_ymd(2001, 1, 1), "has expired"),
        (|root| root.not_before = date_time_ymd(3001, 1, 1), "not valid yet"),
    ];

    for (limit, reason) in limits {
        let mut params = authority("root");
        limit(&mut params);
        let root = self_signed(params);
        let intermediate = signed(authority("intermediate"), &root);
        let leaf = signed(server("registry"), &intermediate);
        let error = verified(&[&leaf, &intermediate], &root, "registry").unwrap_err();
        assert!(error.contains(reason), "{error}");
        assert_eq!(verified(&[&leaf, &intermediate], &leaf, "registry"), Ok(()));
    }
}

#[test]
fn the_longest_chain_fits_into_the_budget() {
    let mut chain = vec![self_signed(authority("root"))];
    for number in 0..6 {
        chain.insert(0, signed(authority(&number.to_string()), &chain[0]));
    }
    chain.insert(0, signed(server("registry"), &chain[0]));
    assert_eq!(verified(&chain.iter().collect::<Vec<_>>(), &chain[7], "registry"), Ok(()));
}

#[test]
fn a_hostile_server_causes_little_work() {
    let ders = |certificates: &[Issuer]| certificates.iter().map(|it| it.der().clone()).collect::<Vec<_>>();
    let is_costly = |result: Result<(), String>| result.is_err_and(|error| error.contains("takes too long"));
    let namesakes: Vec<_> = (0..30).map(|_| self_signed(authority("issuer"))).collect();
    let leaf = ders(&[signed(server("registry"), &namesakes[29])]);
    // Each order of the intermediates is a path, and each authority costs a signature.
    assert!(is_costly(verified_by(&[leaf.clone(), ders(&namesakes[..5])].concat(), Vec::new(), "registry")));
    assert!(is_costly(verified_by(&leaf, ders(&namesakes), "registry")));

    let names = |prefix: &str| (0..450).map(|number| format!("{prefix}{number}.corp.example")).collect::<Vec<_>>();
    let mut params = authority("root");
    let excluded_subtrees = names("b").into_iter().map(GeneralSubtree::DnsName).collect();
    params.name_constraints = Some(NameConstraints { permitted_subtrees: Vec::new(), excluded_subtrees });
    let root = self_signed(params);
    let leaf = signed(CertificateParams::new(names("a")).unwrap(), &root);
    assert!(is_costly(verified(&[&leaf], &root, "a0.corp.example")));

    let unrelated = self_signed(authority("unrelated"));
    let leaf = signed(CertificateParams::new(names("a")).unwrap(), &unrelated);
    let trusted = vec![root.der().clone(), unrelated.der().clone()];
    assert!(verified_by(&[leaf.der().clone()], trusted, "a0.corp.example").is_ok(), "other authorities do not count");
}

proptest! {
    #[test]
    fn a_chain_with_a_changed_byte_is_refused(which in 0..2_usize, at: Index, change in 1..=u8::MAX) {
        let root = self_signed(authority("root"));
        let intermediate = signed(authority("intermediate"), &root);
        let mut chain = [signed(server("registry"), &intermediate).der().to_vec(), intermediate.der().to_vec()];
        *at.get_mut(&mut chain[which]) ^= change;
        prop_assert!(verified_by(&chain.map(CertificateDer::from), vec![root.der().clone()], "registry").is_err());
    }
}

use proptest::prelude::*;
use roadstead_synthetic::registry::Authority;

use super::*;

#[test]
fn authorities_are_read_from_pem_certificates() {
    let two = Authority::new("one").pem() + "\nsome text between\n" + &Authority::new("two").pem();
    assert_eq!(Certificates::from_pem(two.as_bytes()).unwrap().iter().count(), 2);
    for text in ["", "nothing", "-----BEGIN CERTIFICATE-----\nMIIB", &Authority::new("a").client("b").key] {
        assert_eq!(Certificates::from_pem(text.as_bytes()), Err(PemError::NoCertificate), "{text}");
    }
    let nonsense = section("CERTIFICATE", b"nonsense");
    assert_eq!(Certificates::from_pem(nonsense.as_bytes()), Err(PemError::BadCertificate(1)));
}

#[test]
fn an_identity_needs_the_key_of_its_certificate() {
    let authority = Authority::new("authority");
    let one = authority.client("one");
    let other = authority.client("other");
    let identity = |certificate: &str, key: &str| ClientIdentity::from_pem(certificate.as_bytes(), key.as_bytes());
    let chain = format!("{}{}", one.certificate, authority.pem());
    let good = identity(&chain, &one.key).unwrap();
    assert_eq!(good.certified_key().cert.len(), 2);
    let both = format!("{}{chain}", one.key);
    assert_eq!(identity(&both, &both).unwrap(), good, "one file may contain both");
    assert_eq!(identity(&one.certificate, &other.key), Err(PemError::OtherKey));
    assert_eq!(identity(&one.certificate, &one.certificate), Err(PemError::NoKey));
    assert_eq!(identity(&one.key, &one.key), Err(PemError::NoCertificate));
    assert_eq!(identity(&one.certificate, &section("ENCRYPTED PRIVATE KEY", b"x")), Err(PemError::EncryptedKey));
    assert_eq!(identity(&one.certificate, &section("PRIVATE KEY", b"x")), Err(PemError::UnusableKey));
}

#[test]
fn debug_output_does_not_contain_keys() {
    let signed = Authority::new("a").client("b");
    let identity = ClientIdentity::from_pem(signed.certificate.as_bytes(), signed.key.as_bytes()).unwrap();
    assert_eq!(format!("{identity:?}"), "ClientIdentity");
}

proptest! {
    #[test]
    fn arbitrary_bytes_never_panic(bytes in prop::collection::vec(any::<u8>(), 0..99), text in "(-----(BEGIN|END) (CERTIFICATE|PRIVATE KEY|ENCRYPTED PRIVATE KEY)-----|\n|[A-Za-z0-9+/=]{0,9}){0,9}") {
        for pem in [&bytes[..], text.as_bytes()] {
            prop_assert!(Certificates::from_pem(pem).is_err());
            prop_assert!(ClientIdentity::from_pem(pem, pem).is_err());
        }
    }
}

//! Certificates and algorithms.

use super::certificate::{AUTHORITY, Certificate, Change, NAMES, named, root, server};
use super::registry::Oddities;
use super::{Case, case, compare_with_skopeo};

const TLS_1_2: &str = "tls.maximum_version = ssl.TLSVersion.TLSv1_2";
const PSS: &str = "-sigopt rsa_padding_mode:pss -sigopt rsa_pss_saltlen:digest";
const NO_AUTHORITY: &str = "basicConstraints=CA:FALSE";
const FOR_CLIENTS: &str = "extendedKeyUsage=clientAuth";
const CRITICAL: &str = "1.2.3.4=critical,DER:0500";
const UNKNOWN: &str = "not signed by a trusted CA";
const WRONG_NAME: &str = "not valid for name";
const WRONG_SIGNATURE: &str = "a signature is wrong, or was made with an RSA key outside";
const UNSUPPORTED: &str = "algorithm that is not supported";

/// A server with this certificate, issued by this authority.
fn issued(title: &str, certificate: Certificate, authority: &Certificate) -> Case {
    case(title, &[&certificate.by(authority)], &[authority])
}

fn below(title: &str, authority: Certificate) -> Case {
    issued(title, server(), &authority)
}

fn tls(statements: &str) -> Oddities {
    Oddities { tls: statements.to_owned(), ..Oddities::default() }
}

#[test]
fn a_server_may_be_its_own_authority() {
    let own = |title, certificate: Certificate| case(title, &[&certificate], &[&certificate]);
    let usual = || server().with(AUTHORITY);
    compare_with_skopeo([
        own("marked as a CA", usual().key_of("2048")),
        own("marked as no authority", server().with(NO_AUTHORITY)),
        own("with SHA-1", usual().options("-sha1")),
        own("for another name", named("server").with(AUTHORITY).with("subjectAltName=IP:127.0.0.2"))
            .refused(WRONG_NAME),
        own("with a common name only", named("127.0.0.1").with(AUTHORITY)).refused(WRONG_NAME),
        own("expired", usual().expired()).refused("has expired"),
        own("not valid yet", usual().valid("2100", "2101")).refused("not valid yet"),
        own("for clients", usual().with(FOR_CLIENTS)).refused("not for servers"),
        own("configured without its authority", server().by(&root())),
        case("not configured", &[&usual()], &[&root()]).refused(UNKNOWN),
        case("another key", &[&usual()], &[&usual().key_of("P-384")]).refused(UNKNOWN),
    ]);
}

#[test]
fn common_algorithms_are_accepted_and_weak_ones_refused() {
    let signed = |kind, options: &str| {
        issued(&format!("authority {kind} {options}"), server().options(options), &root().key_of(kind))
    };
    let with_key = |kind, statements| {
        issued(&format!("server {kind} {statements}"), server().key_of(kind), &root()).with(tls(statements))
    };
    let p521 = "tls.set_ecdh_curve('secp521r1')";
    let old = [
        format!("{TLS_1_2}; tls.set_ciphers('ECDHE-RSA-AES128-SHA')"),
        format!("{TLS_1_2}; tls.set_ciphers('AES128-GCM-SHA256')"),
        "tls.minimum_version = ssl.TLSVersion.TLSv1; tls.maximum_version = ssl.TLSVersion.TLSv1_1".to_owned(),
    ];
    let p521_with_tls_1_2 = format!("{p521}; {TLS_1_2}");

    let mut cases = vec![
        signed("2048", &format!("-sha256 {PSS}")),
        signed("2048", &format!("-sha512 {PSS}")),
        signed("ed25519", ""),
        signed("2048", "-sha1").refused(UNSUPPORTED),
        signed("2048", "-md5").refused(UNSUPPORTED),
        signed("brainpoolP256r1", "").refused(UNSUPPORTED),
        signed("P-224", "").refused(UNSUPPORTED).unlike_skopeo(),
        with_key("1024", "").refused("an RSA key needs 2048").unlike_skopeo(),
        with_key("P-256", p521),
        with_key("P-256", &p521_with_tls_1_2),
        issued(
            "RSA without NULL in its identifier",
            server().changed(Change::AlgorithmWithoutNull),
            &root().key_of("2048"),
        ),
    ];

    for kind in ["P-256", "P-384", "P-521", "2048"] {
        cases.extend(["-sha256", "-sha384", "-sha512"].map(|digest| signed(kind, digest)));
        // A signature of another key of the same kind.
        let forger = named("forger").with(AUTHORITY).key_of(kind).options("-subj /CN=root");
        let forged = server().by(&forger).options("-sha512");
        cases.push(
            case(&format!("authority {kind} forged"), &[&forged], &[&root().key_of(kind)]).refused(WRONG_SIGNATURE),
        );
    }
    cases.extend(["512", "1024", "8200"].map(|kind| signed(kind, "").refused(WRONG_SIGNATURE).unlike_skopeo()));
    cases.extend(
        ["P-384", "P-521", "ed25519", "2048"]
            .into_iter()
            .flat_map(|kind| [with_key(kind, ""), with_key(kind, TLS_1_2)]),
    );
    cases.extend(
        old.iter().map(|statements| with_key("2048", statements).refused("must offer TLS 1.3").unlike_skopeo()),
    );

    compare_with_skopeo(cases);
}

#[test]
fn the_limits_of_an_authority_apply() {
    let constrained = |names: &str| below(names, root().with(&format!("nameConstraints=critical,{names}")));
    let directory = root().with("nameConstraints=permitted;dirName:name\n[name]\nO=example");

    compare_with_skopeo([
        below("of version 1", named("root")),
        below("self-signed with MD5", root().key_of("2048").options("-md5")),
        below("with the serial number 0", root().options("-set_serial 0")),
        below("with a negative serial number", root().options("-set_serial -5")).unlike_skopeo(),
        below("with a long serial number", root().options(&format!("-set_serial 0x{}", "7f".repeat(30))))
            .refused("cannot be parsed")
            .unlike_skopeo(),
        below("from 1970 to 9999", root().valid("70", "9999")),
        below("from 1950", root().valid("50", "9999")).refused("cannot be parsed").unlike_skopeo(),
        below("with a unique identifier", root().changed(Change::UniqueIdentifier)).refused(UNKNOWN).unlike_skopeo(),
        below("with a path length of 1000", named("root").with(&format!("{AUTHORITY},pathlen:1000")))
            .refused("BadDer")
            .unlike_skopeo(),
        below("expired", root().expired()).refused("has expired"),
        below("marked as none", named("root").with(NO_AUTHORITY)).refused("not allowed to sign"),
        below("without basic constraints", named("root").with("keyUsage=keyCertSign")).refused("not allowed to sign"),
        below("without keyCertSign", root().with("keyUsage=digitalSignature")).refused("not allowed to sign"),
        below("for clients", root().with(FOR_CLIENTS)).refused("not for servers"),
        below("with an unknown critical extension", root().with(CRITICAL)).refused("critical extension"),
        constrained("permitted;DNS:localhost,permitted;IP:127.0.0.0/255.0.0.0"),
        constrained("permitted;email:example.com"),
        constrained("permitted;DNS:example.com").refused("nameConstraints"),
        constrained("excluded;IP:127.0.0.0/255.0.0.0").refused("nameConstraints"),
        below("for a directory name", directory).refused("nameConstraints").unlike_skopeo(),
        case("expired and renewed", &[&server().by(&root())], &[&root().expired(), &root()]),
    ]);
}

#[test]
fn every_certificate_of_a_chain_is_checked() {
    let last = |title, certificate| issued(title, certificate, &root());
    let for_names = |names: &str| named("server").with(&format!("subjectAltName={names}"));
    let middle = || named("middle").with(AUTHORITY).by(&root());
    let trusting = |title: &str, middle: Certificate, trusted| {
        case(&format!("intermediate {title}"), &[&server().by(&middle), &middle], &[&trusted])
    };
    let through = |title, middle: Certificate| trusting(title, middle.by(&root()), root());
    let with_length = |length| named("root").with(&format!("{AUTHORITY},pathlen:{length}"));

    compare_with_skopeo([
        last("marked as a CA", server().with(AUTHORITY)).refused("marked as a CA").unlike_skopeo(),
        last("for any purpose", server().with("extendedKeyUsage=anyExtendedKeyUsage"))
            .refused("not for servers")
            .unlike_skopeo(),
        last("with critical policies", server().with("certificatePolicies=critical,1.2.3.4"))
            .refused("critical extension")
            .unlike_skopeo(),
        last("since the year 1", server().valid("0001", "2100")).refused("before 1970").unlike_skopeo(),
        last("with odd other names", for_names("DNS:a_b:5000,DNS:*,IP:127.0.0.1")),
        last("for another name", for_names("DNS:example.com")).refused(WRONG_NAME),
        last("with its address as a domain", for_names("DNS:127.0.0.1")).refused(WRONG_NAME),
        last("of version 1", named("127.0.0.1")).refused("version 1"),
        last("expired", server().expired()).refused("has expired"),
        last("expired before 1970", server().valid("50", "60")).refused("before 1970"),
        last("for clients", server().with(FOR_CLIENTS)).refused("not for servers"),
        last("with an unknown critical extension", server().with(CRITICAL)).refused("critical extension"),
        through("as usual", middle()),
        through("P-521", middle().key_of("P-521")),
        through("expired", middle().expired()).refused("has expired"),
        through("marked as no authority", named("middle").with(NO_AUTHORITY)).refused("not allowed to sign"),
        through("without basic constraints", named("middle").with(NAMES)).refused("not allowed to sign"),
        through("of version 1", named("middle")).refused("version 1"),
        through("for clients", middle().with(FOR_CLIENTS)).refused("not for servers"),
        trusting("configured", middle(), middle()),
        trusting("within the path length", middle(), with_length(1)),
        trusting("beyond the path length", middle(), with_length(0)).refused("pathlen"),
        case("intermediate after others", &[&server().by(&middle()), &root(), &named("other"), &middle()], &[&root()]),
        case("intermediate missing", &[&server().by(&middle())], &[&root()]).refused(UNKNOWN),
        case("authority sent, not configured", &[&server().by(&root()), &root()], &[&named("other").with(AUTHORITY)])
            .refused(UNKNOWN),
    ]);
}

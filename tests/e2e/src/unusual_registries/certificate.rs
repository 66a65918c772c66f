//! Certificates by description. openssl creates the files in the current directory when they are first used.

use std::fs;
use std::hash::{DefaultHasher, Hash, Hasher as _};
use std::path::Path;
use std::process::Command;

use roadstead_testkit::run;

pub const NAMES: &str = "subjectAltName=IP:127.0.0.1,DNS:localhost";
pub const AUTHORITY: &str = "basicConstraints=critical,CA:TRUE";

#[derive(Clone, Hash)]
pub struct Certificate {
    /// Each name has a key of its own.
    name: &'static str,
    extensions: Vec<String>,
    issuer: Option<Box<Certificate>>,
    kind: &'static str,
    options: String,
    change: Option<Change>,
}

/// What openssl would not write.
#[derive(Clone, Hash)]
pub enum Change {
    /// From one year to another. Two digits are a UTCTime, and four a GeneralizedTime.
    Validity(&'static str, &'static str),
    AlgorithmWithoutNull,
    UniqueIdentifier,
}

/// Self-signed, and of version 1 while it has no extension.
pub fn named(name: &'static str) -> Certificate {
    Certificate { name, extensions: Vec::new(), issuer: None, kind: "P-256", options: String::new(), change: None }
}

pub fn root() -> Certificate {
    named("root").with(AUTHORITY)
}

/// For this machine.
pub fn server() -> Certificate {
    named("server").with(NAMES)
}

fn openssl(arguments: &str) {
    run(Command::new("openssl").args(arguments.split_whitespace()));
}

impl Certificate {
    pub fn with(mut self, extension: &str) -> Self {
        self.extensions.push(extension.to_owned());
        self
    }

    pub fn by(self, issuer: &Self) -> Self {
        Self { issuer: Some(Box::new(issuer.clone())), ..self }
    }

    /// A curve, `ed25519`, or the bits of an RSA key.
    pub fn key_of(self, kind: &'static str) -> Self {
        Self { kind, ..self }
    }

    /// Options of `openssl x509`.
    pub fn options(self, options: &str) -> Self {
        Self { options: options.to_owned(), ..self }
    }

    pub fn changed(self, change: Change) -> Self {
        Self { change: Some(change), ..self }
    }

    pub fn valid(self, from: &'static str, to: &'static str) -> Self {
        self.changed(Change::Validity(from, to))
    }

    pub fn expired(self) -> Self {
        self.valid("01", "02")
    }

    /// The file with the private key.
    pub fn key(&self) -> String {
        let Self { name, kind, .. } = self;
        let file = format!("{name}-{kind}.key");
        if !Path::new(&file).exists() {
            // More primes are found sooner, and the public key looks the same.
            let primes = |bits| {
                if bits >= 8192 {
                    5
                } else if bits >= 1024 {
                    3
                } else {
                    2
                }
            };
            let algorithm = match kind.parse::<u32>() {
                Ok(bits) => format!("RSA -pkeyopt rsa_keygen_bits:{bits} -pkeyopt rsa_keygen_primes:{}", primes(bits)),
                Err(_) if *kind == "ed25519" => kind.to_string(),
                Err(_) => format!("EC -pkeyopt ec_paramgen_curve:{kind}"),
            };
            openssl(&format!("genpkey -algorithm {algorithm} -out {file}"));
            openssl(&format!("pkey -in {file} -pubout -out {file}.public"));
        }
        file
    }

    pub fn file(&self) -> String {
        let mut hash = DefaultHasher::new();
        self.hash(&mut hash);
        let file = format!("{:x}.pem", hash.finish());
        if Path::new(&file).exists() {
            return file;
        }
        let signer = match &self.issuer {
            Some(issuer) => {
                format!("-force_pubkey {}.public -CA {} -CAkey {}", self.key(), issuer.file(), issuer.key())
            }
            None => format!("-key {}", self.key()),
        };
        fs::write("extensions", self.extensions.join("\n")).unwrap();
        let extensions = if self.extensions.is_empty() { "" } else { "-extfile extensions" };
        openssl(&format!(
            "x509 -new -subj /CN={} -days 2 {signer} {extensions} {} -out {file}",
            self.name, self.options
        ));
        if let Some(change) = &self.change {
            rewrite(&file, change, &self.issuer.as_deref().unwrap_or(self).key());
        }
        file
    }

    pub fn pem(&self) -> String {
        fs::read_to_string(self.file()).unwrap()
    }
}

/// Replaces a field, and signs again with SHA-256.
fn rewrite(file: &str, change: &Change, key: &str) {
    const ALGORITHM: usize = 2;
    const VALIDITY: usize = 4;
    const PUBLIC_KEY: usize = 6;
    openssl(&format!("x509 -in {file} -outform DER -out der"));
    let mut parts = elements(&elements(&fs::read("der").unwrap())[0]);
    match change {
        Change::Validity(from, to) => {
            let time =
                |year: &str| encode(if year.len() == 2 { 0x17 } else { 0x18 }, format!("{year}0101000000Z").as_bytes());
            parts[VALIDITY] = encode(0x30, &[time(from), time(to)].concat());
        }
        Change::AlgorithmWithoutNull => parts[ALGORITHM] = encode(0x30, &elements(&parts[ALGORITHM])[0]),
        Change::UniqueIdentifier => parts[PUBLIC_KEY].extend(encode(0x82, b"\0id")),
    }
    let signed = encode(0x30, &parts.concat());
    fs::write("der", &signed).unwrap();
    openssl(&format!("dgst -sha256 -sign {key} -out signature der"));
    let signature = encode(0x03, &[vec![0], fs::read("signature").unwrap()].concat());
    fs::write("der", encode(0x30, &[signed, parts[ALGORITHM].clone(), signature].concat())).unwrap();
    let base64 = run(Command::new("openssl").args(["base64", "-in", "der"]));
    fs::write(file, format!("-----BEGIN CERTIFICATE-----\n{base64}-----END CERTIFICATE-----\n")).unwrap();
}

fn encode(tag: u8, content: &[u8]) -> Vec<u8> {
    let length = match u16::try_from(content.len()).unwrap().to_be_bytes() {
        [0, low @ ..128] => vec![low],
        [0, low] => vec![0x81, low],
        [high, low] => vec![0x82, high, low],
    };
    [&[tag], &length[..], content].concat()
}

/// The elements of a DER sequence.
fn elements(der: &[u8]) -> Vec<Vec<u8>> {
    let lengths = |data: &[u8]| match data[1] {
        0x81 => (3, usize::from(data[2])),
        0x82 => (4, usize::from(u16::from_be_bytes([data[2], data[3]]))),
        length => (2, usize::from(length)),
    };
    let mut rest = &der[lengths(der).0..];
    let mut found = Vec::new();
    while !rest.is_empty() {
        let (header, content) = lengths(rest);
        found.push(rest.split_off(..header + content).unwrap().to_vec());
    }
    found
}

//! A server with one image, whose responses are written byte by byte.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;
use std::sync::{Arc, Mutex};

use roadstead_synthetic::image::Image;
use roadstead_testkit::{Process, Sandbox, repository};

use super::certificate::Certificate;

pub const IMAGE: &str = "application/vnd.oci.image.manifest.v1+json";

/// Each character of these texts is one byte, as in Latin-1. `HOST` becomes the address of the server.
#[derive(Clone, Default)]
pub struct Oddities {
    /// Python statements for `tls_server.py`.
    pub tls: String,
    /// A text in each response, and its replacement. `{length}`, `{hex}` and `{body}` are filled in afterwards.
    pub replacement: Option<(String, String)>,
    pub challenge: Option<String>,
    pub location: Option<String>,
    pub link: Option<String>,
}

/// The bytes of UTF-8, each as a character.
pub fn utf8(text: &str) -> String {
    text.bytes().map(char::from).collect()
}

pub struct Registry {
    pub host: String,
    targets: Arc<Mutex<Vec<String>>>,
    _tls: Process,
}

impl Registry {
    pub fn start(sandbox: &Sandbox, chain: &[Certificate], oddities: Oddities) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        sandbox.write("chain.pem", &chain.iter().map(Certificate::pem).collect::<String>());
        let mut tls = sandbox.program("/usr/bin/python3");
        tls.args(["-W", "ignore"]).arg(repository("tests/e2e/tls_server.py"));
        tls.args(["chain.pem", &chain[0].key(), &listener.local_addr().unwrap().port().to_string(), &oddities.tls]);
        let tls = sandbox.spawn("tls", tls);
        let registry = Self { host: format!("127.0.0.1:{}", tls.printed_line("")), targets: Arc::default(), _tls: tls };
        let (host, targets) = (registry.host.clone(), Arc::clone(&registry.targets));
        std::thread::spawn(move || {
            for mut stream in listener.incoming().flatten() {
                let lines =
                    BufReader::new(&stream).split(b'\n').map_while(Result::ok).take_while(|line| line.len() > 1);
                let request: String = lines.flatten().map(char::from).collect();
                let Some(target) = request.split(' ').nth(1) else { continue };
                targets.lock().unwrap().push(target.to_owned());
                let response = response(&request, target, &oddities).replace("HOST", &host);
                let _ = stream.write_all(&response.chars().map(|character| character as u8).collect::<Vec<_>>());
            }
        });
        registry
    }

    pub fn was_asked_for(&self, part: &str) -> bool {
        self.targets.lock().unwrap().iter().any(|target| target.contains(part))
    }
}

fn response(request: &str, target: &str, oddities: &Oddities) -> String {
    let image = Image::builder(1).layers(&[]).build();
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let json = |status, body: &str, header| (status, "application/json", body.to_owned(), header);
    let (status, kind, body, header) = match (&oddities.challenge, &oddities.location) {
        _ if target.starts_with("/token") => json("200 OK", r#"{"token": "secret"}"#, String::new()),
        (_, location) if target.contains("/moved") || (target.contains("/blobs/") && location.is_none()) => {
            ("200 OK", "application/octet-stream", text(&image.config().content().bytes()), String::new())
        }
        (Some(challenge), _) if !request.contains("Bearer secret") => {
            json("401 Unauthorized", "{}", format!("WWW-Authenticate: {challenge}\r\n"))
        }
        (_, Some(location)) if target.contains("/blobs/") => {
            json("307 Temporary Redirect", "{}", format!("Location: {location}\r\n"))
        }
        _ if target.contains("/manifests/") => ("200 OK", IMAGE, text(image.manifest().bytes()), String::new()),
        _ if target.contains("last=") => json("200 OK", r#"{"tags": ["2"]}"#, String::new()),
        _ if target.contains("/tags/list") => {
            let link = oddities.link.as_deref().unwrap_or(r#"<?last=1>; rel="next""#);
            let link = link.replace('?', &format!("{}?", target.split('?').next().unwrap()));
            json("200 OK", r#"{"tags": ["1"]}"#, format!("Link: {link}\r\n"))
        }
        _ => json(if target == "/v2/" { "200 OK" } else { "404 Not Found" }, "{}", String::new()),
    };
    let end = if request.starts_with("HEAD") { "" } else { "{body}" };
    let mut response = format!(
        "HTTP/1.1 {status}\r\nConnection: close\r\nContent-Type: {kind}\r\n{header}Content-Length: {{length}}\r\n\r\n{end}"
    );
    if let Some((old, new)) = &oddities.replacement {
        response = response.replace(old, new);
    }
    response
        .replace("{length}", &body.len().to_string())
        .replace("{hex}", &format!("{:x}", body.len()))
        .replace("{body}", &body)
}

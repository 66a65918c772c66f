//! Every kind of file gives the same result however an editor or a shell has saved it, and has a limit on its size.

use std::fs::File;
use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;

use roadstead_synthetic::image::Image;
use roadstead_synthetic::registry::{Auth, Authority, Credentials};
use roadstead_testkit::{Process, command};

use super::console::{CommandOutput, Console, said};
use crate::test_env::{REPOSITORY, TAG};

const FORMS: [&str; 6] = ["clean", "byte-order-mark", "utf-16le", "utf-16be", "crlf", "empty-lines"];

const GATEWAY: &str = "gateway --check-config --node 127.0.0.1:1 --shared-directory .";
const INSTALL: &str = "client-config install docker --mode fallback --token-file pool.token --root image --dry-run";
const DAEMON_JSON: &str = "image/etc/docker/daemon.json";

fn saved(text: &str, form: &str) -> Vec<u8> {
    let windows = format!("\u{feff}{}", text.replace('\n', "\r\n"));
    match form {
        "clean" => text.into(),
        "byte-order-mark" => format!("\u{feff}{text}").into(),
        "utf-16le" => windows.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        "utf-16be" => windows.encode_utf16().flat_map(u16::to_be_bytes).collect(),
        "crlf" => text.replace('\n', "\r\n").into(),
        "empty-lines" => format!("{text}\n\n").into(),
        _ => unreachable!("{form}"),
    }
}

impl Console {
    fn save(&self, name: &str, content: &[u8]) {
        let path = self.env.path(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(&path, content).unwrap();
        std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o600)).unwrap();
    }

    /// A command of the server or of the client, with the file `input` as its standard input.
    fn reading(&self, line: &str, input: &str) -> Command {
        let args: Vec<_> = line.split(' ').collect();
        let mut command = match args[0] {
            "serve" | "gateway" => command(&self.env.path(""), &args),
            _ => self.command(&args),
        };
        command.stdin(File::open(self.env.path(input)).unwrap());
        command
    }

    /// Saves `text` as `name` in every form, and expects the command to succeed and to print `expected` for each.
    fn reads_every_form(&self, name: &str, text: &str, line: &str, expected: &str) {
        for form in FORMS {
            self.save(name, &saved(&format!("{}\n", text.trim_end()), form));

            let CommandOutput { code, out, err } = said(self.reading(line, name));

            assert!(code == Some(0) && format!("{out}{err}").contains(expected), "`{line}`, {form}: {out}{err}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_files_of_a_server_are_read_in_every_form() {
    let console = Console::new().await;
    let authority = Authority::new("authority");
    let server = authority.server(&[]).unwrap();
    let random = console.env.image.digest().trim_start_matches("sha256:");
    console.save("tls.key", server.key.as_bytes());
    console.save("key", random.as_bytes());
    console.save("token", console.env.admin_token().as_bytes());
    let account = "[[upstream]]\nname = 'a'\nurl = 'https://a.example'\nusername = 'robot'\npassword_file = 'password'";
    console.env.write("account.toml", account);
    let tls = "serve --check-config --tls-certificate tls.pem --tls-key tls.key";
    let secrets = format!("{GATEWAY} --secret-key-file key --admin-token-file token");

    for (name, text, line, expected) in [
        ("serve.toml", "# Größe\nstorage_budget = '1.5TB'", "serve --check-config --config serve.toml", "1500GB"),
        ("password", "secret", "serve --check-config --config account.toml", "valid"),
        ("ca.pem", &authority.pem(), "serve --check-config --upstream-ca ca.pem", "valid"),
        ("tls.pem", &server.certificate, tls, "valid"),
        ("tls.key", &server.key, tls, "valid"),
        ("metrics", random, "serve --check-config --metrics-token-file metrics", "valid"),
        ("key", random, &secrets, "valid"),
        ("token", &console.env.admin_token(), &secrets, "valid"),
    ] {
        console.reads_every_form(name, text, line, expected);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_files_of_the_client_are_read_in_every_form() {
    let console = Console::new().await;
    let image = format!("{REPOSITORY}:{TAG}");
    let digest = console.env.image.digest();
    console.does(&["upstream", "update", "local", "--stands-for", "docker.io"]);
    console.env.write("pool.token", &console.secret(&["create", "pool"]));
    console.env.write("compose.yaml", &format!("services:\n  web:\n    image: {REPOSITORY}:${{TAG:-other}}\n"));
    console.env.get(&console.roadstead, "manifests/absent").await;
    console.until(|| console.does(&["why"]).contains("absent")).await;

    let rules =
        "[[group]]\npath = 'default'\nrules = [{ effect = 'warn', image = 'docker.io/a/b', from = 2099-03-15 }]";
    let bundle = format!("{}{}", Authority::new("first").pem(), Authority::new("second").pem());
    let with_ca = format!("[[upstream]]\nname = 'local'\nurl = '{}'\nca = 'ca.pem'", console.env.upstream.url());
    console.env.write("ca.toml", &with_ca);
    let log =
        format!("$ make\nError response from daemon: manifest for {REPOSITORY}:absent not found: manifest unknown");

    for (name, text, line, expected) in [
        ("rules.toml", rules, "apply --dry-run --file rules.toml", "from 2099-03-15"),
        ("input", rules, "apply --dry-run --file -", "from 2099-03-15"),
        ("ca.pem", &bundle, "apply --dry-run --file ca.toml", "2 certificates"),
        ("token", &console.secret(&["create", "laptop"]), "whoami --token-file token", "laptop"),
        ("input", "https://chat.example/hook", "webhook create chat --replace --yes", "whsec_"),
        ("images.txt", &image, "image warm images.txt", &image),
        ("input", &image, "image warm -", &image),
        ("Dockerfile", &format!("FROM \\\n  {image}"), "image warm Dockerfile", &image),
        ("pod.yaml", &format!("kind: Pod\nspec:\n  containers:\n  - image: {image}"), "image warm pod.yaml", &image),
        (".env", &format!("TAG={TAG}"), "image warm compose.yaml", &image),
        ("input", &log, "why -", "absent"),
        (DAEMON_JSON, r#"{"features": {"containerd-snapshotter": true}}"#, INSTALL, "hosts.toml"),
        (DAEMON_JSON, "", INSTALL, "hosts.toml"),
        ("digests", digest, "image recall --file digests --reason malware --yes", &digest[7..19]),
    ] {
        console.reads_every_form(name, text, line, expected);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_upstream_gets_the_password_that_the_file_shows() {
    let console = Console::new().await;
    console.env.upstream.set_auth(Auth::Basic(Credentials::new("robot", "correct horse")));
    let update = "upstream update local --yes --username robot";

    for source in ["--password-file password", "--password-stdin"] {
        let line = format!("{update} {source}");
        console.reads_every_form("password", "correct horse", &line, "The upstream accepted the new credentials.");
    }

    console.save("password", b"caf\xe9");
    let refused = said(console.reading(&format!("{update} --password-stdin"), "password"));
    assert!(refused.code != Some(0) && refused.err.contains("is not valid UTF-8"), "{refused:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_report_of_a_scanner_is_read_in_every_form() {
    let console = Console::new().await;
    let report = "{\"version\": \"2.1.0\",\n\"runs\": [{\"results\": [{\"ruleId\": \"CVE-2027-1\"}]}]}\n";
    console.does(&["rule", "create", "require ** passes scanned", "--yes"]);
    for (seed, form) in (10..).zip(FORMS) {
        console.env.upstream.push(form, TAG, &Image::builder(seed).layers(&[10]).build());
        console.save(form, &saved(report, form));
    }

    // The scanner prints the file that is named like the image.
    let scanner = ["/bin/sh", "-c", "name=${0##*/}; /bin/cat ${name%%[:@]*}", "{image}"];
    let mut worker = console.command(&["check", "run", "scanned", "--findings", "sarif", "--"]);
    worker.args(scanner).env("ROADSTEAD_TOKEN", console.secret(&["create", "worker", "--check", "scanned"]));
    let _worker = Process::spawn(worker);

    for form in FORMS {
        let url = format!("{}/v2/all/{form}/manifests/{TAG}", console.roadstead.url);
        assert_eq!(console.env.client.get(url).send().await.unwrap().status(), 200, "{form}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_endless_file_is_refused_with_the_limit() {
    let console = Console::new().await;

    for (line, limit) in [
        ("whoami --token-file /dev/zero", "64 KiB"),
        ("upstream update local --username robot --password-stdin", "64 KiB"),
        ("serve --check-config --config /dev/zero", "16 MiB"),
        ("serve --check-config --upstream-ca /dev/zero", "16 MiB"),
        ("apply --file -", "64 MiB"),
        ("image warm /dev/zero", "128 MiB"),
        ("why -", "256 MiB"),
    ] {
        let CommandOutput { code, out, err } = said(console.reading(line, "/dev/zero"));

        assert!(code != Some(0) && format!("{out}{err}").contains(&format!("limit of {limit}")), "{line}: {out}{err}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_check_of_a_gateway_reads_its_secret_files() {
    let console = Console::new().await;
    console.save("key", console.env.image.digest().trim_start_matches("sha256:").as_bytes());
    console.save("placeholder", b"paste the key here");

    for (key, token, named) in [("placeholder", "data/admin-token", "placeholder"), ("key", "absent", "absent")] {
        let line = format!("{GATEWAY} --secret-key-file {key} --admin-token-file {token}");

        let checked = said(console.reading(&line, "key"));

        assert!(checked.code != Some(0) && checked.err.contains(named), "{checked:?}");
    }
}

//! Runs the commands of the operator's documentation and checks their results.

use std::collections::BTreeMap;
use std::net::TcpListener;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Instant;

use roadstead_testkit::cluster::SECRET_KEY;
use roadstead_testkit::{Roadstead, TIMEOUT, command};

use crate::test_env::{TAG, TestEnv};

const PAGE: &str = include_str!("../../../../docs/running/cluster.md");

/// The commands of the page, with free addresses.
struct Page {
    directory: tempfile::TempDir,
    addresses: BTreeMap<String, String>,
}

impl Page {
    fn new() -> Self {
        // Below the range of ephemeral ports, where the system could take a port that is free here.
        static PAGES: AtomicU32 = AtomicU32::new(0);
        // Tests may run as processes with consecutive IDs.
        let first = (37 * std::process::id() + 100 * PAGES.fetch_add(1, Ordering::Relaxed)) % 6_000;
        let mut free = (10_000..16_000)
            .cycle()
            .skip(first as usize)
            .filter_map(|port: u16| TcpListener::bind(("127.0.0.1", port)).ok());
        let listeners: BTreeMap<String, TcpListener> = PAGE
            .split_whitespace()
            .filter_map(|word| word.split_once("127.0.0.1:"))
            .map(|(_, port)| format!("127.0.0.1:{}", port.trim_end_matches(|c: char| !c.is_ascii_digit())))
            .map(|address| (address, free.next().expect("a free port")))
            .collect();
        let addresses =
            listeners.into_iter().map(|(address, free)| (address, free.local_addr().unwrap().to_string())).collect();
        Self { directory: tempfile::tempdir().unwrap(), addresses }
    }

    fn directory(&self) -> &Path {
        self.directory.path()
    }

    /// The commands after a marker.
    fn commands(&self, marker: &str) -> Vec<String> {
        let (_, behind) = PAGE.split_once(&format!("<!-- {marker} -->\n```console\n")).unwrap();
        let (block, _) = behind.split_once("```").unwrap();
        // `cargo test` needs no program beyond the base system.
        let block = block.replace("openssl rand -hex 32", &format!("echo {SECRET_KEY}"));
        let moved = |line: &str| {
            // In one pass, because a replacement address may also occur on the page.
            line.split(' ')
                .map(|word| self.addresses.get(word).map_or(word, String::as_str).to_owned())
                .collect::<Vec<_>>()
        };
        let lines = block.lines().map(|line| line.strip_prefix("$ ").unwrap());
        lines
            .map(|line| {
                moved(&line.replace("ROADSTEAD_NODE=", "ROADSTEAD_NODE= ")).join(" ").replace("NODE= ", "NODE=")
            })
            .collect()
    }

    /// A shell in which `roadstead` is the tested binary.
    fn shell(&self, script: &str) -> Command {
        let binary = command(self.directory(), &[]).get_program().to_owned();
        let path = std::env::var("PATH").unwrap();
        let mut shell = Command::new("/bin/sh");
        shell.args(["-ec", script]).current_dir(self.directory()).stdin(Stdio::null());
        shell.env("PATH", format!("{}:{path}", Path::new(&binary).parent().unwrap().display()));
        for (name, _) in std::env::vars().filter(|(name, _)| name.starts_with("ROADSTEAD_") || name.ends_with("_PROXY"))
        {
            shell.env_remove(name);
        }
        shell
    }

    /// Runs blocks of commands and returns the output of the last one; the earlier ones set up its environment.
    fn run(&self, markers: &[&str]) -> String {
        let script: Vec<String> =
            markers.iter().flat_map(|marker| self.commands(&format!("commands: {marker}"))).collect();
        let output = self.shell(&script.join("\n")).output().unwrap();
        let said = String::from_utf8(output.stdout).unwrap();
        assert!(output.status.success(), "{markers:?}: {said}{}", String::from_utf8_lossy(&output.stderr));
        said
    }

    /// Starts the processes of a block in sequence.
    fn start(&self, marker: &str) -> Vec<Roadstead> {
        let commands = self.commands(&format!("background: {marker}"));
        commands.iter().map(|command| Roadstead::spawn(self.shell(&format!("exec {command}")))).collect()
    }
}

#[test]
fn the_documented_commands_create_a_cluster() {
    let page = Page::new();
    assert!(page.run(&["certificates"]).contains("Issued a certificate for the role admin"));
    let nodes = page.start("nodes");
    for node in nodes.iter() {
        node.printed_line("  roadstead cluster add");
    }
    let said = page.run(&["members"]);
    for part in
        ["Initialized cluster ", "Node 2 is now a voter.", "Node 3 is now a voter.", "No gateways are connected."]
    {
        assert!(said.contains(part), "{part} is missing in\n{said}");
    }
    page.run(&["key"]);
    let key = std::fs::read_to_string(page.directory().join("secret-key")).unwrap();
    assert_eq!(key.trim().len(), SECRET_KEY.len());
    let gateways: Vec<Roadstead> = page.start("gateways").into_iter().map(Roadstead::until_it_serves).collect();

    // A gateway opens its session with its first heartbeat, directly after it starts to serve.
    let exports = page.commands("commands: members")[..2].join("\n");
    let look = "roadstead cluster status; roadstead cluster status --output json > status.json";
    let began = Instant::now();
    let table = std::iter::repeat_with(|| page.shell(&format!("{exports}\n{look}")).output().unwrap().stdout)
        .map(|table| String::from_utf8(table).unwrap())
        .take_while(|_| began.elapsed() < TIMEOUT)
        .find(|table| table.contains("gw-a") && table.contains("gw-b"))
        .expect("both gateways are shown");
    assert_eq!(table.lines().filter(|line| line.contains(" yes ")).count(), 3, "{table}");
    let json = std::fs::read(page.directory().join("status.json")).unwrap();
    let json: serde_json::Value = serde_json::from_slice(&json).unwrap();
    assert_eq!(json["gateways"].as_array().unwrap().len(), 2);

    let output = page.shell(&format!("{exports}\n{}", page.commands("commands: backup").join("\n"))).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    assert!(page.directory().join("metadata.snapshot").exists());
    for process in gateways.into_iter().chain(nodes) {
        process.stop();
    }
}

#[test]
fn a_gateway_starts_in_the_shell_of_an_administrator() {
    let page = Page::new();
    page.run(&["certificates", "key"]);
    let file = "[cluster]\nnodes = ['127.0.0.1:1']\nshared_directory = 'blobs'\nsecret_key_file = 'secret-key'\n\
        [cluster_tls]\nca = 'roadstead-tls/ca.pem'\ncertificate = 'roadstead-tls/gw-a.pem'\nkey = 'roadstead-tls/gw-a.key'";
    std::fs::write(page.directory().join("gateway.toml"), file).unwrap();
    let check_after = |exports: &str| {
        let script = format!("{exports}\nroadstead gateway --config gateway.toml --check-config");
        let output = page.shell(&script).output().unwrap();
        (output.status.code(), String::from_utf8(output.stderr).unwrap())
    };
    assert_eq!(check_after(&page.commands("commands: members")[..2].join("\n")), (Some(0), String::new()));

    let (code, said) = check_after("export ROADSTEAD_CLUSTER_CERTIFICATE=roadstead-tls/admin.pem");
    assert_eq!(code, Some(64));
    assert!(said.ends_with("override the configuration file: ROADSTEAD_CLUSTER_CERTIFICATE\n"), "{said}");
}

#[tokio::test(flavor = "multi_thread")]
async fn serve_grows_into_a_cluster_with_its_address_its_token_and_its_cache() {
    let (env, page) = (TestEnv::new().await, Page::new());
    let listen = &page.addresses["127.0.0.1:8080"];
    let upstream = format!("--upstream {} --allow-upstream-network 127.0.0.0/8", env.upstream_arg());
    let serve = Roadstead::start(
        page.shell(&format!("exec roadstead serve --listen {listen} --admin-listen 127.0.0.1:0 {upstream}")),
    );
    env.pull(&serve, TAG).await;
    page.run(&["certificates"]);
    serve.stop();
    env.upstream.stop().await;

    let [first, gateway] = &page.commands("background: grown")[..] else { panic!("a node and a gateway") };
    let start = |command: &str| Roadstead::spawn(page.shell(&format!("exec {command}")));
    let (first, gateway) = (start(first), start(&format!("{gateway} --anonymous-pull true")).until_it_serves());
    let others: Vec<_> = page.commands("background: nodes")[1..].iter().map(|command| start(command)).collect();
    for node in others.iter() {
        node.printed_line("  roadstead cluster add");
    }
    let mut script = page.commands("commands: members");
    script.retain(|command| command != "roadstead cluster init");
    let succeeds = |script: &str| {
        let output = page.shell(script).output().unwrap();
        assert!(output.status.success(), "{output:?}");
    };
    succeeds(&script.join("\n"));

    first.stop();
    succeeds(&format!("roadstead token create after --url http://{listen} --token-file roadstead-data/admin-token"));
    env.pull(&gateway, TAG).await;
    for process in [gateway].into_iter().chain(others) {
        process.stop();
    }
    let refused = start("roadstead serve --listen 127.0.0.1:0 --admin-listen 127.0.0.1:0").ended().logged;
    assert!(refused.contains("belongs to a multi-node cluster"), "{refused}");
}

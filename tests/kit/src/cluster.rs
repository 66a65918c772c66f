//! Nodes and gateways, started and joined by the commands that an operator uses.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Instant;

use serde_json::Value;
use tempfile::TempDir;

use crate::{POLL_INTERVAL, Process, Roadstead, Sandbox, TIMEOUT, command, run};

/// The key that encrypts the passwords of upstreams, which is the same on all gateways.
pub const SECRET_KEY: &str = "000102030405060708090a0b0c0d0e0f101112131415161718191a1b1c1d1e1f";
pub const ADMIN_TOKEN: &str = "rst_0123456789abcdef0123456789abcdef";
/// The address of the only node of a sandbox.
pub const NODE: &str = "127.0.0.1:7000";
const FREE_PORT: &str = "127.0.0.1:0";

/// The certificate authority of a cluster, made by `roadstead cluster tls`.
#[derive(Debug)]
pub struct Authority(TempDir);

impl Authority {
    #[expect(clippy::new_without_default, reason = "it runs a program")]
    pub fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        run(&mut command(directory.path(), &["cluster", "tls", "init"]));
        Self(directory)
    }

    /// Where `roadstead cluster tls` finds it without an option.
    pub fn directory(&self) -> &Path {
        self.0.path()
    }

    pub fn file(&self, name: &str) -> PathBuf {
        self.directory().join("roadstead-tls").join(name)
    }

    /// The three files of a certificate as arguments. The certificate is created if it does not exist.
    pub fn issue(&self, role: &str, name: &str) -> [String; 6] {
        if !self.file(&format!("{name}.pem")).exists() {
            run(&mut command(self.directory(), &["cluster", "tls", "issue", "--role", role, "--name", name]));
        }
        let [ca, certificate, key] = ["ca.pem", &format!("{name}.pem"), &format!("{name}.key")]
            .map(|file| self.file(file).display().to_string());
        ["--cluster-ca".into(), ca, "--cluster-certificate".into(), certificate, "--cluster-key".into(), key]
    }

    /// The authority, the certificate and the key, in PEM.
    pub fn pems(&self, role: &str) -> [String; 3] {
        let [_, ca, _, certificate, _, key] = self.issue(role, role);
        [ca, certificate, key].map(|path| std::fs::read_to_string(path).unwrap())
    }
}

/// Makes the commands of a cluster. Its processes keep their data in one directory.
#[derive(Debug)]
pub struct Cluster {
    directory: PathBuf,
    authority: Option<Authority>,
}

/// A node's process and its addresses.
#[derive(Debug)]
pub struct NodeProcess {
    pub process: Roadstead,
    pub address: String,
    pub admin_url: String,
}

impl Cluster {
    pub fn new(directory: PathBuf) -> Self {
        Self { authority: Some(Authority::new()), ..Self::without_tls(directory) }
    }

    pub fn without_tls(directory: PathBuf) -> Self {
        std::fs::create_dir_all(&directory).unwrap();
        Self { directory, authority: None }
    }

    pub fn authority(&self) -> &Authority {
        self.authority.as_ref().expect("a cluster with TLS")
    }

    fn program(&self, arguments: &[&str], role: &str, name: &str) -> Command {
        let mut command = command(&self.directory, arguments);
        command.args(self.authority.iter().flat_map(|authority| authority.issue(role, name)));
        command
    }

    /// The command `roadstead node`, without addresses. Its data is in `node-<id>`.
    pub fn node(&self, id: u64) -> Command {
        let name = format!("node-{id}");
        self.program(&["node", "--node-id", &id.to_string(), "--data-dir", &name], "node", &name)
    }

    /// The command `roadstead node`, with this listen address and a free port for metrics.
    pub fn node_command(&self, id: u64, listen: &str) -> Command {
        let mut command = self.node(id);
        command.args(["--listen", listen, "--admin-listen", FREE_PORT]);
        command
    }

    /// Starts a new node.
    pub fn start_node(&self, id: u64) -> NodeProcess {
        self.start_node_at(id, FREE_PORT)
    }

    /// Restarts a node at its old address.
    pub fn start_node_at(&self, id: u64, listen: &str) -> NodeProcess {
        NodeProcess::of(Process::spawn(self.node_command(id, listen)))
    }

    /// Starts a node and founds a cluster with it.
    pub fn create(&self) -> NodeProcess {
        self.create_with(self.node_command(1, FREE_PORT))
    }

    /// Starts a node with this command line, and founds a cluster with it.
    pub fn create_with(&self, node: Command) -> NodeProcess {
        let first = NodeProcess::of(Process::spawn(node));
        assert!(first.process.printed_line("  roadstead cluster init").ends_with(&first.address));
        let said = self.ask(&first, &["init"]);
        assert!(said.starts_with("Initialized cluster "), "{said}");
        first
    }

    /// The command `roadstead gateway`, without addresses, storage and upstreams. Its data is in `<name>-data`.
    pub fn gateway_of(&self, name: &str, nodes: &[&str]) -> Command {
        let data = format!("{name}-data");
        let mut command = self.program(&["gateway", "--gateway-id", name, "--data-dir", &data], "gateway", name);
        command.args(nodes.iter().flat_map(|node| ["--node", node])).env("ROADSTEAD_SECRET_KEY", SECRET_KEY);
        command
    }

    /// The command `roadstead gateway`, on free ports and without an object store.
    pub fn gateway_without_storage(&self, name: &str, nodes: &[&str]) -> Command {
        let mut command = self.gateway_of(name, nodes);
        command.args(["--listen", FREE_PORT, "--admin-listen", FREE_PORT, "--peer-listen", FREE_PORT]);
        command
    }

    /// The command `roadstead gateway`, on free ports and with the shared directory `blobs` as its store.
    pub fn bare_gateway(&self, name: &str, nodes: &[&str]) -> Command {
        let mut command = self.gateway_without_storage(name, nodes);
        command.args(["--shared-directory", "blobs"]);
        command
    }

    /// The command `roadstead cluster` for a node.
    pub fn command(&self, node: &str, words: &[&str]) -> Command {
        self.program(&[&["cluster"], words, &["--node", node]].concat(), "admin", "admin")
    }

    /// Runs the command, which must succeed, and returns what it prints.
    #[track_caller]
    pub fn ask(&self, node: &NodeProcess, words: &[&str]) -> String {
        run(&mut self.command(&node.address, words))
    }

    /// Adds a running node to the cluster.
    #[track_caller]
    pub fn add(&self, by: &NodeProcess, id: u64, new: &NodeProcess) {
        let said = self.ask(by, &["add", "--id", &id.to_string(), "--address", &new.address]);
        assert!(said.starts_with(&format!("Node {id} is now a voter.\n")), "{said}");
    }

    /// Waits until the JSON status satisfies the condition, and returns it.
    #[track_caller]
    pub fn status_once(&self, node: &NodeProcess, is_so: impl Fn(&Value) -> bool) -> Value {
        let mut last = Value::Null;
        let until = Instant::now() + TIMEOUT;
        while Instant::now() < until {
            let output = self.command(&node.address, &["status", "--json"]).output().unwrap();
            if output.status.success() {
                last = serde_json::from_slice(&output.stdout).unwrap();
                if is_so(&last) {
                    return last;
                }
            }
            std::thread::sleep(POLL_INTERVAL);
        }
        panic!("the status did not come to be as awaited: {last:#}");
    }
}

impl NodeProcess {
    fn of(process: Process) -> Self {
        let process = Roadstead::from(process);
        let address = process.field("Address");
        let admin_url = process.field("Metrics").strip_suffix("/metrics").unwrap().to_owned();
        Self { process, address, admin_url }
    }
}

/// Starts the only node of a sandbox, in the folder `node`. At its first start, it founds the cluster.
pub fn start_node(sandbox: &Sandbox) -> Process {
    let is_new = !sandbox.path("node/node-1").exists();
    let cluster = Cluster::without_tls(sandbox.path("node"));
    let node = NodeProcess::of(sandbox.spawn("node", cluster.node_command(1, NODE)));
    if is_new {
        cluster.ask(&node, &["init"]);
    }
    node.process.process
}

/// Starts a gateway for that node, in the folder `gateways`, and waits until it serves.
pub fn start_gateway(sandbox: &Sandbox, name: &str, options: &str) -> Roadstead {
    sandbox.run("mkdir -p gateways/blobs");
    let mut command = Cluster::without_tls(sandbox.path("gateways")).gateway_of(name, &[NODE]);
    let usual =
        "--shared-directory blobs --peer-listen 127.0.0.1:0 --drain-delay 0s --allow-upstream-network 127.0.0.0/8";
    command.args(format!("{usual} {options}").split_whitespace()).env("ROADSTEAD_ADMIN_TOKEN", ADMIN_TOKEN);
    Roadstead::from(sandbox.spawn(name, command)).until_it_serves()
}

//! A cluster with an upstream.

use std::ops::Deref;
use std::process::Command;

use roadstead_testkit::cluster::{self, NodeProcess};

use crate::test_env::{TO_LOOPBACK, TestEnv};

pub(crate) struct Cluster {
    pub(crate) env: TestEnv,
    commands: cluster::Cluster,
}

impl Deref for Cluster {
    type Target = cluster::Cluster;

    fn deref(&self) -> &cluster::Cluster {
        &self.commands
    }
}

impl Cluster {
    pub(crate) async fn new() -> Self {
        Self::around(TestEnv::new().await)
    }

    /// A cluster with the upstream of this environment.
    pub(crate) fn around(env: TestEnv) -> Self {
        Self { commands: cluster::Cluster::new(env.path("")), env }
    }

    /// A gateway with the shared directory and the upstream of this environment.
    pub(crate) fn private_gateway(&self, name: &str, nodes: &[&NodeProcess]) -> Command {
        let nodes: Vec<&str> = nodes.iter().map(|node| node.address.as_str()).collect();
        let mut command = self.bare_gateway(name, &nodes);
        command.args(["--upstream", &self.env.upstream_arg()]).args(TO_LOOPBACK);
        command
    }

    /// A gateway with the shared directory and the upstream of this environment, which allows pulls without a token.
    pub(crate) fn gateway(&self, name: &str, nodes: &[&NodeProcess]) -> Command {
        let mut command = self.private_gateway(name, nodes);
        command.args(["--anonymous-pull", "true"]);
        command
    }
}

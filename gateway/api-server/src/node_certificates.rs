//! Remembers when the nodes' certificates expire. A node whose certificate has expired can no longer be asked for it.

use std::collections::HashMap;

use parking_lot::Mutex;
use roadstead_api::{ClusterNode, Time};

/// The last known expiry of each node's certificate, by the node's address.
#[derive(Default)]
pub struct NodeCertificates(Mutex<HashMap<String, Time>>);

impl NodeCertificates {
    /// Remembers the expiries that `nodes` have reported, and fills in those of the nodes that did not respond.
    pub(crate) fn complete(&self, nodes: &mut [ClusterNode]) {
        let mut known = self.0.lock();
        let has_member_list = nodes.iter().any(|node| node.is_voter.is_some());
        if has_member_list {
            known.retain(|address, _| nodes.iter().any(|node| node.address == *address));
        }

        for node in nodes {
            if let Some(expiry) = &node.certificate_expires_at {
                known.insert(node.address.clone(), expiry.clone());
            } else if node.error.is_some() {
                node.certificate_expires_at = known.get(&node.address).cloned();
            }
        }
    }
}

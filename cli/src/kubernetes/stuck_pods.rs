//! Deletes the pods of raft nodes that cannot start and have an outdated specification, so that the StatefulSet
//! recreates them.
//!
//! This resolves a deadlock after a broken specification, such as a wrong image name, is corrected. The StatefulSet
//! updates one pod, and waits until it is ready before updating the next. But a raft node is ready only while a
//! majority of the nodes runs, and the other pods still have the broken specification.

use anyhow::{Context as _, Result};
use roadstead_cli_common::exit::progress;
use serde_json::Value;

use super::api_server::{ApiServer, Resource};
use super::flags::Member;

pub(super) async fn replace(api: &ApiServer, stateful_set: &str, members: &[Member]) -> Result<()> {
    let set = api.get(Resource::StatefulSet, stateful_set).await?;
    let set = set.filter(|set| set["status"]["observedGeneration"] == set["metadata"]["generation"]);
    let set = set.context(format!("Kubernetes has not processed the StatefulSet {stateful_set} yet"))?;

    let mut pods = Vec::new();
    for member in members {
        let name = format!("{stateful_set}-{}", member.number);
        if let Some(pod) = api.get(Resource::Pod, &name).await? {
            pods.push(pod);
        }
    }

    let stuck = stuck(&pods, &set["status"]["updateRevision"]).context(format!(
        "no pod in the StatefulSet {stateful_set} is running with the current specification; see `kubectl describe \
         pods`"
    ))?;
    for pod in stuck {
        let name = pod["metadata"]["name"].as_str().unwrap_or_default();
        api.delete(Resource::Pod, name, pod).await?;
        progress(format_args!("deleted the pod {name}, which had an outdated specification and was not running"));
    }
    Ok(())
}

/// Returns the pods that are not running and do not have the StatefulSet's newest `revision`. Returns `None` until at
/// least one pod of that revision runs, because the new revision might itself be faulty.
fn stuck<'a>(pods: &'a [Value], revision: &Value) -> Option<Vec<&'a Value>> {
    let runs = |pod: &Value| {
        let mut containers = pod["status"]["containerStatuses"].as_array().into_iter().flatten();
        containers.any(|container| container["name"] == "node" && container["started"] == true)
    };
    let is_current = |pod: &Value| pod["metadata"]["labels"]["controller-revision-hash"] == *revision;

    let is_proven = pods.iter().any(|pod| is_current(pod) && runs(pod));
    if !is_proven {
        return None;
    }
    Some(pods.iter().filter(|pod| !is_current(pod) && !runs(pod)).collect())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_pod_is_replaced_if_it_does_not_run_and_the_new_revision_does() {
        let pod = |revision: &str, started: bool| {
            json!({"metadata": {"labels": {"controller-revision-hash": revision}},
                   "status": {"containerStatuses": [{"name": "node", "started": started}]}})
        };
        let pods = [pod("old", false), pod("old", true), pod("new", false), pod("new", true)];
        assert_eq!(stuck(&pods, &json!("new")), Some(vec![&pods[0]]));
        assert_eq!(stuck(&pods[..3], &json!("new")), None);
    }
}

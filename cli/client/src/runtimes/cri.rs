//! Pulls an image as the kubelet does: through the Container Runtime Interface of the running daemon.
//!
//! `ctr --hosts-dir` reads `hosts.toml` itself, so it says nothing about the daemon's configuration. The messages are
//! from <https://github.com/kubernetes/cri-api/blob/master/pkg/apis/runtime/v1/api.proto>.

use std::path::{Path, PathBuf};
use std::time::Duration;

use roadstead_proto::text_file;
use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::transport::Endpoint;
use tonic::{Request, Status};
use tonic_prost::ProstCodec;

use super::Machine;

/// The sockets of the Kubernetes distributions that bring their own containerd, relative to `/`.
const BUNDLED_SOCKETS: [&str; 3] =
    ["run/k3s/containerd/containerd.sock", "run/k0s/containerd.sock", "var/snap/microk8s/common/run/containerd.sock"];
const USUAL_SOCKET: &str = "run/containerd/containerd.sock";

const PROBE_TIMEOUT: Duration = Duration::from_secs(10);
const PULL_TIMEOUT: Duration = Duration::from_mins(30);

#[derive(Clone, prost::Message)]
struct PullImageRequest {
    #[prost(message, optional, tag = "1")]
    image: Option<ImageSpec>,
}

#[derive(Clone, prost::Message)]
struct ImageSpec {
    #[prost(string, tag = "1")]
    image: String,
}

/// The socket of a containerd that belongs to a Kubernetes distribution, and has its own configuration.
pub(super) fn bundled_socket(machine: &Machine) -> Option<PathBuf> {
    BUNDLED_SOCKETS.iter().map(|socket| machine.root.join(socket)).find(|socket| socket.exists())
}

/// Whether the machine is a Kubernetes node.
pub(crate) fn has_kubelet(machine: &Machine) -> bool {
    machine.root.join("var/lib/kubelet/pods").exists() || bundled_socket(machine).is_some()
}

/// The socket that the kubelet would use. It is configured as for `crictl`.
pub(crate) fn socket(machine: &Machine) -> PathBuf {
    let of_crictl = text_file::COMMENTED.open(machine.etc.join("crictl.yaml")).unwrap_or_default();
    let in_file = of_crictl.lines().find_map(|line| line.strip_prefix("runtime-endpoint:"));
    let configured = machine.cri_endpoint.as_deref().and_then(Path::to_str).or(in_file);

    let path = configured.map(|text| text.trim().trim_matches(['"', '\'']).trim_start_matches("unix://"));
    let path = path.filter(|path| !path.is_empty()).map(PathBuf::from);
    path.or_else(|| bundled_socket(machine)).unwrap_or_else(|| machine.root.join(USUAL_SOCKET))
}

/// Checks that an image service answers at `socket`. The error says why not.
pub(crate) async fn probe(socket: &Path) -> Result<(), String> {
    call(socket, "/runtime.v1.ImageService/ImageFsInfo", (), PROBE_TIMEOUT).await
}

/// Pulls `image` without credentials. The error is the daemon's message, which a pod's events would show.
pub(crate) async fn pull(socket: &Path, image: &str) -> Result<(), String> {
    let request = PullImageRequest { image: Some(ImageSpec { image: image.to_owned() }) };
    call(socket, "/runtime.v1.ImageService/PullImage", request, PULL_TIMEOUT).await
}

/// Calls a method, and ignores the content of its response.
async fn call<M: prost::Message + 'static>(
    socket: &Path,
    method: &'static str,
    message: M,
    timeout: Duration,
) -> Result<(), String> {
    let unreachable = |_| "cannot connect; you may need sudo".to_owned();
    let endpoint = Endpoint::from_shared(format!("unix:{}", socket.display())).map_err(unreachable)?;
    let mut client = Grpc::new(endpoint.timeout(timeout).connect().await.map_err(unreachable)?);
    client.ready().await.map_err(unreachable)?;

    let codec = ProstCodec::<M, ()>::default();
    let response = client.unary(Request::new(message), PathAndQuery::from_static(method), codec).await;
    response.map(drop).map_err(|status: Status| status.message().to_owned())
}

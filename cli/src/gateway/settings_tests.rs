use std::path::Path;

use super::*;
use crate::settings::merged;

const EXAMPLE: &str = include_str!("../../../deploy/config/gateway.toml");
const MINIMUM: [&str; 4] = ["--node", "127.0.0.1:7000", "--shared-directory", "blobs"];

fn resolved(arguments: &[&str], file: &str) -> Result<(Settings, ClusterSettings)> {
    resolve(merged(arguments, file)?, &|_| None)
}

#[test]
fn tables_of_the_file_are_overridden_by_flags() {
    let text = "data_dir = 'file'\n[cluster]\nnodes = ['127.0.0.1:1', '[::1]:2']\ngateway_id = 'gw-a'\nregion = 'eu'\n\
                shared_directory = 'file-blobs'";
    let (settings, cluster) = resolved(&["--gateway-id", "gw-b", "--node", "127.0.0.1:3"], text).unwrap();
    assert_eq!(settings.data_dir, Path::new("file"));
    assert_eq!(cluster.options.nodes, ["127.0.0.1:3".parse().unwrap()]);
    assert_eq!((cluster.gateway.unwrap().0.as_str(), cluster.region.as_str()), ("gw-b", "eu"));
    assert_eq!(cluster.options.shared_directory.as_deref(), Some(Path::new("file-blobs")));
    assert_eq!(settings.options.cluster, Some(cluster.options), "for --check-config");
}

#[test]
fn the_example_is_the_defaults() {
    let (example, cluster) = resolved(&MINIMUM, EXAMPLE).unwrap();
    let (defaults, default_cluster) = resolved(&MINIMUM, "").unwrap();
    assert_eq!(cluster.options, default_cluster.options);
    assert_eq!(example.upstreams, defaults.upstreams);
    assert_eq!(example.options, defaults.options);
}

#[test]
fn invalid_settings_are_refused_with_a_reason() {
    for (arguments, part) in [
        (&["--gateway-id", "a b"][..], "the gateway ID `a b` is invalid"),
        (&["--region", "EU"], "the region `EU` is invalid"),
        (&["--peer-listen", "0.0.0.0:7100"], "set --peer-address HOST:PORT"),
        (&["--peer-address", "0.0.0.0:1"], "other gateways cannot connect"),
        (&["--peer-listen", "127.0.0.1:8080"], "--peer-listen and --listen are both"),
        (&["--node", "node.example:7000"], "the node node.example:7000 is not on this"),
        (&["--peer-listen", "10.0.0.1:7100"], "--peer-listen 10.0.0.1:7100 is not on"),
        (&["--node", "node.example:7000", "--insecure"], "the peer address 127.0.0.1:7100 is a loopback address"),
    ] {
        let error = resolved(&[&MINIMUM[..], arguments].concat(), "").unwrap_err().to_string();
        assert!(error.contains(part), "{error}");
    }

    for (arguments, file, part) in [
        (&MINIMUM[2..], "", "no node is configured"),
        (&MINIMUM[..2], "", "no bucket is configured"),
        (&MINIMUM[..], "[storage.s3]\nbucket = 'b'", "both a bucket in [storage] and --shared-directory are set"),
        (&MINIMUM[..], "[cluster]\nnodes = ['here']", "line 2: `here` is not HOST:PORT"),
    ] {
        let error = resolved(arguments, file).unwrap_err().to_string();
        assert!(error.contains(part), "{error}");
    }
}

#[test]
fn insecure_allows_connections_without_tls() {
    let addresses =
        ["--node", "node.example:7000", "--peer-listen", "0.0.0.0:7100", "--peer-address", "gw-a.example:7100"];
    let open = |insecure: &str| resolved(&[&MINIMUM[..], &addresses, &[insecure]].concat(), "");
    assert!(open("--insecure=false").unwrap_err().to_string().contains("TLS is not configured"));
    assert!(open("--insecure").is_ok());
}

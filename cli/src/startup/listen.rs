//! Binds the listeners before any state is changed: a process that cannot be reached must not change anything.

use std::io;
use std::net::SocketAddr;

use tokio::net::TcpListener;

use crate::settings::Settings;

/// The listeners of a process that serves pulls, with their actual addresses.
pub(crate) struct Listeners {
    pub(crate) pulls: TcpListener,
    /// The address that `pulls` is bound to. If port 0 was configured, it has the port that the system chose.
    pub(crate) pulls_at: SocketAddr,
    /// The listener for metrics and health probes.
    pub(crate) admin: TcpListener,
    pub(crate) admin_at: SocketAddr,
}

#[derive(Debug, thiserror::Error)]
#[error("cannot listen on {address}: {}", reason(source, flag))]
pub(crate) struct ListenError {
    address: SocketAddr,
    flag: &'static str,
    source: io::Error,
}

impl Listeners {
    pub(crate) async fn bind(settings: &Settings) -> Result<Self, ListenError> {
        let (pulls, pulls_at) = bind(settings.options.listen, "--listen").await?;
        let (admin, admin_at) = bind(settings.options.admin_listen, "--admin-listen").await?;
        Ok(Self { pulls, pulls_at, admin, admin_at })
    }
}

/// Binds one listener and returns its actual address. `flag` is named in errors.
pub(crate) async fn bind(address: SocketAddr, flag: &'static str) -> Result<(TcpListener, SocketAddr), ListenError> {
    let bound = async {
        let listener = TcpListener::bind(address).await?;
        let at = listener.local_addr()?;
        Ok((listener, at))
    };
    bound.await.map_err(|source| ListenError { address, flag, source })
}

fn reason(source: &io::Error, flag: &str) -> String {
    match source.kind() {
        io::ErrorKind::AddrInUse => {
            format!(
                "the address is already in use ({source}); stop the other process, or choose another address with \
                 {flag}"
            )
        }
        io::ErrorKind::AddrNotAvailable => {
            format!("this machine does not have this address ({source}); choose another one with {flag}")
        }
        io::ErrorKind::PermissionDenied => {
            format!("permission denied ({source}); choose a port above 1023 with {flag}")
        }
        _ => format!("{source}; choose another address with {flag}"),
    }
}

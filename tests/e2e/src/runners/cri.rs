//! Pulls images as the kubelet does, through containerd's Container Runtime Interface.

use roadstead_testkit::Sandbox;

/// Calls `PullImage`. `login` is the user name and the password of a pull secret. The error has the daemon's message.
pub fn pull(sandbox: &Sandbox, image: &str, login: Option<[&str; 2]>) -> Result<(), String> {
    let mut message = field(1, &field(1, image.as_bytes()));
    if let Some([username, password]) = login {
        message.extend(field(2, &[field(1, username.as_bytes()), field(2, password.as_bytes())].concat()));
    }
    let length = u32::try_from(message.len()).unwrap().to_be_bytes();
    std::fs::write(sandbox.path("request"), [&[0], &length[..], &message].concat()).unwrap();

    let headers = sandbox.run(
        "curl -sS --http2-prior-knowledge --unix-socket /run/containerd/containerd.sock --data-binary @request \
         -H 'content-type: application/grpc' -D - -o /dev/null http://cri/runtime.v1.ImageService/PullImage",
    );
    println!("{image}: {headers}");
    if headers.contains("grpc-status: 0") { Ok(()) } else { Err(headers) }
}

/// A field of a protobuf message that is a text or another message.
fn field(number: u8, data: &[u8]) -> Vec<u8> {
    let length = match u8::try_from(data.len()).unwrap() {
        short @ ..128 => vec![short],
        long => vec![long, 1],
    };
    [&[number << 3 | 2], &length[..], data].concat()
}

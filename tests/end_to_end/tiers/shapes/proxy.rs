//! An address that gives each new connection to the next of its targets, as a load balancer or a DNS name does.

use std::sync::{Arc, Mutex};

use tokio::net::{TcpListener, TcpStream};

/// It ends with the test's runtime.
pub(super) struct Proxy {
    pub(super) address: String,
    targets: Arc<Mutex<Vec<String>>>,
}

impl Proxy {
    pub(super) async fn start(targets: Vec<String>) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let address = listener.local_addr().expect("it is bound").to_string();
        let targets = Arc::new(Mutex::new(targets));
        let shared = Arc::clone(&targets);
        tokio::spawn(async move {
            while let Ok((near, _)) = listener.accept().await {
                let mut targets = shared.lock().expect("nobody panics with it");
                targets.rotate_left(1);
                tokio::spawn(carry(near, targets[0].clone()));
            }
        });
        Self { address, targets }
    }

    /// Open connections stay where they are.
    pub(super) fn point_at(&self, target: &str) {
        *self.targets.lock().expect("nobody panics with it") = vec![target.to_owned()];
    }
}

async fn carry(mut near: TcpStream, target: String) -> std::io::Result<(u64, u64)> {
    let mut far = TcpStream::connect(target).await?;
    tokio::io::copy_bidirectional(&mut near, &mut far).await
}

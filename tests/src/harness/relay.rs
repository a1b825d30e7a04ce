//! A way between two processes that is long, stands still, or is cut, as the test says.

use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use tokio::time::Instant;

/// How many pieces of data may be on their way.
const UNDER_WAY_MAX: usize = 1024;

/// Texts, each with another one of the same length.
type Replacements = &'static [(&'static str, &'static str)];

/// What the way is like.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LinkQuality {
    /// Everything arrives after this time.
    Open(Duration),
    /// Connections are taken and nothing arrives.
    Stalled,
    /// Connections are closed at once.
    Cut,
}

/// A TCP relay that delays, stalls or cuts; gone when dropped.
pub struct NetworkRelay {
    /// Where it listens, as `host:port`.
    pub address: String,
    way: watch::Sender<LinkQuality>,
    server: JoinHandle<()>,
}

impl NetworkRelay {
    /// Leads to `target`, without delay at first.
    pub async fn start(target: &str) -> Self {
        Self::replacing(target, &[]).await
    }

    /// Leads to `target`, and replaces texts on the way, in both directions.
    pub async fn replacing(target: &str, replacements: Replacements) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let address = listener.local_addr().expect("bound").to_string();
        let (way, ways) = watch::channel(LinkQuality::Open(Duration::ZERO));
        let target = target.to_owned();
        let server = tokio::spawn(async move {
            while let Ok((near, _)) = listener.accept().await {
                tokio::spawn(carry(near, target.clone(), ways.clone(), replacements));
            }
        });
        Self { address, way, server }
    }

    /// Changes the link, also for open connections.
    pub fn set(&self, way: LinkQuality) {
        self.way.send_replace(way);
    }
}

impl Drop for NetworkRelay {
    fn drop(&mut self) {
        self.server.abort();
    }
}

async fn carry(
    near: TcpStream,
    target: String,
    mut ways: watch::Receiver<LinkQuality>,
    replacements: Replacements,
) {
    if *ways.borrow() == LinkQuality::Cut {
        return;
    }
    let Ok(far) = TcpStream::connect(target).await else { return };
    let (near_in, near_out) = near.into_split();
    let (far_in, far_out) = far.into_split();
    tokio::select! {
        () = pass(near_in, far_out, ways.clone(), replacements) => {}
        () = pass(far_in, near_out, ways.clone(), replacements) => {}
        _ = ways.wait_for(|way| *way == LinkQuality::Cut) => {}
    }
}

/// Passes data on, each piece as late as the way is long.
async fn pass(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    mut ways: watch::Receiver<LinkQuality>,
    replacements: Replacements,
) {
    let (sender, mut pieces) = mpsc::channel::<(Instant, Vec<u8>)>(UNDER_WAY_MAX);
    let read = async move {
        let mut piece = vec![0; 64 << 10];
        while let Ok(length @ 1..) = from.read(&mut piece).await {
            for (text, other) in replacements {
                while let Some(at) =
                    piece[..length].windows(text.len()).position(|bytes| bytes == text.as_bytes())
                {
                    piece[at..at + text.len()].copy_from_slice(other.as_bytes());
                }
            }
            if sender.send((Instant::now(), piece[..length].to_vec())).await.is_err() {
                return;
            }
        }
    };
    let write = async {
        while let Some((at, piece)) = pieces.recv().await {
            let open = ways.wait_for(|way| *way != LinkQuality::Stalled).await.map(|way| *way);
            if let Ok(LinkQuality::Open(delay)) = open {
                tokio::time::sleep_until(at + delay).await;
            }
            if to.write_all(&piece).await.is_err() {
                return;
            }
        }
    };
    tokio::join!(read, write);
}

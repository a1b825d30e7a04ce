//! Where the log's writer and other long work runs: on threads of its own, or in place.
//!
//! A server wants threads. A simulation wants everything on one thread, in an order and at times that only its seed
//! decides: with [`ExecutionMode::InPlace`] under a single-threaded tokio runtime whose time is paused, two runs are equal.
//! The work itself is the same code in both cases, and so is its clock, which is tokio's.

use std::future::Future;
use std::hash::{BuildHasher, Hasher, RandomState};
use std::io;
use std::thread::JoinHandle;

use tokio::sync::watch;

/// Where work runs, and where its random numbers come from.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ExecutionMode {
    /// On threads of its own, with unpredictable random numbers.
    #[default]
    Threads,
    /// On tasks of the current runtime, without ever leaving its thread.
    InPlace {
        /// The seed of all random numbers.
        seed: u64,
    },
}

/// Background work, which ends by itself.
pub struct BackgroundWork {
    thread: Option<JoinHandle<()>>,
    ended: watch::Receiver<()>,
}

impl ExecutionMode {
    /// Starts background work. If it gets a thread, that has the given name and a runtime with a clock.
    ///
    /// # Errors
    /// Returns the system's error when it cannot start a thread.
    ///
    /// # Panics
    /// In place, when there is no current runtime.
    pub fn spawn(
        self,
        name: &str,
        work: impl Future<Output = ()> + Send + 'static,
    ) -> io::Result<BackgroundWork> {
        let (running, ended) = watch::channel(());
        let work = async move {
            let _running = running;
            work.await;
        };
        let thread = match self {
            Self::Threads => {
                let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build()?;
                let run = move || runtime.block_on(work);
                Some(std::thread::Builder::new().name(name.to_owned()).spawn(run)?)
            }
            Self::InPlace { .. } => {
                tokio::spawn(work);
                None
            }
        };
        Ok(BackgroundWork { thread, ended })
    }

    /// Does work that may block, without holding up other tasks where there are threads for it.
    ///
    /// # Errors
    /// When the work panicked.
    pub async fn blocking<T: Send + 'static>(
        self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> io::Result<T> {
        match self {
            Self::Threads => tokio::task::spawn_blocking(work).await.map_err(io::Error::other),
            Self::InPlace { .. } => Ok(work()),
        }
    }

    /// Returns a random number; in place, always the same one for a purpose.
    pub fn random(self, purpose: u64) -> u64 {
        match self {
            Self::Threads => RandomState::new().build_hasher().finish(),
            // SplitMix64: each bit of seed and purpose reaches every bit of the number.
            Self::InPlace { seed } => {
                let mixed = seed.wrapping_add(purpose.wrapping_add(1).wrapping_mul(0x9e37_79b9_7f4a_7c15));
                let mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
                let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
                mixed ^ (mixed >> 31)
            }
        }
    }
}

impl BackgroundWork {
    /// Returns once the work has ended, by itself or by a panic.
    pub async fn ended(&self) {
        // Nothing is ever sent: `changed` fails when the sender is dropped.
        while self.ended.clone().changed().await.is_ok() {}
    }

    /// Blocks until the work has ended, if it has a thread of its own; returns whether it panicked.
    pub(crate) fn join(&mut self) -> bool {
        self.thread.take().is_some_and(|thread| thread.join().is_err())
    }
}

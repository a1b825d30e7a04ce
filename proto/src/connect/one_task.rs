//! Runs all futures of a channel in one task.
//!
//! A call passes through five futures of tonic and hyper. As tasks of their own they wake other threads at almost every step, which
//! costs more than a small call itself. They all wait for the same connection, so nothing is gained by running them in parallel.

use std::future::poll_fn;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};

use futures::future::{BoxFuture, CatchUnwind};
use futures::stream::FuturesUnordered;
use futures::task::AtomicWaker;
use futures::{FutureExt as _, StreamExt as _};
use tokio::sync::mpsc;

/// How often the futures may wake one another before other tasks get their turn.
const ROUNDS_MAX: usize = 16;

type ChannelFuture = BoxFuture<'static, ()>;

/// The executor of one channel. Its task ends when all clones are dropped and all futures have ended.
#[derive(Clone)]
pub(super) struct OneTask {
    /// Holds at most two futures for each call, and a connection limits its calls.
    added: mpsc::UnboundedSender<ChannelFuture>,
}

struct ChannelFutures {
    added: mpsc::UnboundedReceiver<ChannelFuture>,
    /// A panic ends only its own future, as it would in a task of its own.
    running: FuturesUnordered<CatchUnwind<AssertUnwindSafe<ChannelFuture>>>,
}

/// Wakes the task only while it does not run. The runtime would take that for a yield, and wake another thread for it.
#[derive(Default)]
struct IdleWaker {
    is_woken: AtomicBool,
    task: AtomicWaker,
}

impl OneTask {
    /// Starts the task on the current runtime.
    pub(super) fn spawn() -> Self {
        let (sender, added) = mpsc::unbounded_channel();
        let mut futures = ChannelFutures { added, running: FuturesUnordered::new() };
        let idle = Arc::new(IdleWaker::default());
        tokio::spawn(poll_fn(move |context| futures.poll_until_idle(&idle, context)));
        Self { added: sender }
    }
}

impl hyper::rt::Executor<ChannelFuture> for OneTask {
    fn execute(&self, future: ChannelFuture) {
        // Sending fails when the runtime has stopped.
        drop(self.added.send(future));
    }
}

impl ChannelFutures {
    fn poll_until_idle(&mut self, idle: &Arc<IdleWaker>, context: &mut Context<'_>) -> Poll<()> {
        let waker = Waker::from(Arc::clone(idle));
        for _ in 0..ROUNDS_MAX {
            drop(idle.task.take());
            idle.is_woken.store(false, Ordering::SeqCst);
            if self.poll_once(&mut Context::from_waker(&waker)).is_ready() {
                return Poll::Ready(());
            }
            idle.task.register(context.waker());
            if !idle.is_woken.load(Ordering::SeqCst) {
                return Poll::Pending;
            }
        }
        context.waker().wake_by_ref();
        Poll::Pending
    }

    fn poll_once(&mut self, context: &mut Context<'_>) -> Poll<()> {
        let is_closed = loop {
            match self.added.poll_recv(context) {
                Poll::Ready(Some(future)) => self.running.push(AssertUnwindSafe(future).catch_unwind()),
                Poll::Ready(None) => break true,
                Poll::Pending => break false,
            }
        };
        while let Poll::Ready(Some(_)) = self.running.poll_next_unpin(context) {}
        if is_closed && self.running.is_empty() { Poll::Ready(()) } else { Poll::Pending }
    }
}

impl Wake for IdleWaker {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.is_woken.store(true, Ordering::SeqCst);
        self.task.wake();
    }
}

#[cfg(test)]
mod tests {
    use hyper::rt::Executor as _;
    use tokio::sync::oneshot;

    use super::*;

    #[tokio::test]
    async fn neither_a_panic_nor_a_busy_future_stops_the_others() {
        let executor = OneTask::spawn();
        executor.execute(Box::pin(async { panic!("a bug in one call") }));
        executor.execute(Box::pin(poll_fn(|context| {
            context.waker().wake_by_ref();
            Poll::Pending
        })));
        let (ask, asked) = oneshot::channel();
        let (answer, answered) = oneshot::channel();
        executor.execute(Box::pin(async { answer.send(asked.await).unwrap() }));
        tokio::task::yield_now().await;
        ask.send(7).unwrap();
        assert_eq!(answered.await, Ok(Ok(7)));
    }
}

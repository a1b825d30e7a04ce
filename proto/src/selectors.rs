//! Compiles the selectors of a request without holding up the async threads, which also carry Raft and writes.

use std::sync::LazyLock;

use model::regexp::may_compile_slowly;
use model::{ErrorKind, MatchOp, Matcher};
use service::BlockingLimit;
use tokio::task::JoinError;
use tonic::Status;

use crate::error::status;
use crate::{scrape, store};

/// How many requests of a process compile at once. Their memory can be counted only when they are done.
const COMPILERS_MAX: usize = 4;

static COMPILERS: LazyLock<BlockingLimit> = LazyLock::new(|| BlockingLimit::new(COMPILERS_MAX));

/// Waits for a permit, and runs work that compiles patterns off the async threads.
///
/// # Errors
/// If the work panicked.
pub async fn compile_off_thread<T: Send + 'static>(
    compile: impl FnOnce() -> T + Send + 'static,
) -> Result<T, JoinError> {
    COMPILERS.run(compile).await
}

/// Reads the matchers of one selector.
///
/// # Errors
/// `InvalidArgument` when a pattern does not compile.
pub async fn matchers_from_wire(matchers: &[store::Matcher]) -> Result<Vec<Matcher>, Status> {
    if !is_slow(matchers.iter()) {
        return compile(matchers);
    }
    let matchers = matchers.to_vec();
    compile_off_thread(move || compile(&matchers)).await.map_err(failed)?
}

/// Reads several selectors.
///
/// # Errors
/// Fails like [`matchers_from_wire`].
pub async fn selectors_from_wire(selectors: &[store::Selector]) -> Result<Vec<Vec<Matcher>>, Status> {
    let compile_all =
        |all: &[store::Selector]| all.iter().map(|selector| compile(&selector.matchers)).collect();
    if !is_slow(selectors.iter().flat_map(|selector| &selector.matchers)) {
        return compile_all(selectors);
    }
    let selectors = selectors.to_vec();
    compile_off_thread(move || compile_all(&selectors)).await.map_err(failed)?
}

/// Reads target matchers; their operators have the same numbers as those of series matchers.
///
/// # Errors
/// Fails like [`matchers_from_wire`].
pub async fn target_matchers_from_wire(matchers: &[scrape::TargetMatcher]) -> Result<Vec<Matcher>, Status> {
    let convert =
        |m: &scrape::TargetMatcher| store::Matcher { op: m.op, name: m.name.clone(), value: m.value.clone() };
    matchers_from_wire(&matchers.iter().map(convert).collect::<Vec<_>>()).await
}

fn is_slow<'a>(matchers: impl Iterator<Item = &'a store::Matcher>) -> bool {
    may_compile_slowly(matchers.map(|matcher| matcher.value.as_str()))
}

fn compile(matchers: &[store::Matcher]) -> Result<Vec<Matcher>, Status> {
    let op = |m: &store::Matcher| match m.op() {
        store::matcher::Op::Equal => MatchOp::Equal,
        store::matcher::Op::NotEqual => MatchOp::NotEqual,
        store::matcher::Op::Regex => MatchOp::Regex,
        store::matcher::Op::NotRegex => MatchOp::NotRegex,
    };
    let parts = matchers.iter().map(|m| (op(m), m.name.as_str(), m.value.as_str()));
    Matcher::selector(parts).map_err(|error| status(ErrorKind::Invalid, error.to_string()))
}

fn failed(error: JoinError) -> Status {
    status(ErrorKind::Internal, format!("a selector could not be compiled: {error}"))
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    fn selector(pattern: &str) -> store::Selector {
        let op = store::matcher::Op::Regex.into();
        store::Selector { matchers: vec![store::Matcher { op, name: "a".into(), value: pattern.into() }] }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn only_slow_patterns_wait_for_a_turn() {
        let busy = [(); COMPILERS_MAX].map(|()| {
            let (finish, finished) = tokio::sync::oneshot::channel::<()>();
            assert!(compile_off_thread(|| finished.blocking_recv()).now_or_never().is_none());
            finish
        });
        for (pattern, waits) in [("kube-.*|default", false), ("a{50}", true), (r"\pL", true)] {
            let selectors = [selector("a"), selector(pattern)];
            assert_eq!(
                matchers_from_wire(&selectors[1].matchers).now_or_never().is_none(),
                waits,
                "{pattern}"
            );
            assert_eq!(selectors_from_wire(&selectors).now_or_never().is_none(), waits, "{pattern}");
        }
        assert!(selectors_from_wire(&vec![selector("a.*b"); 2000]).now_or_never().is_none());
        drop(busy);
        assert!(selectors_from_wire(&[selector("a{2}")]).await.unwrap()[0][0].matches("aa"));
    }
}

//! Where the state lives: what the role needs of whoever replicates it.

use std::sync::Arc;

use alertmanager::{AlertmanagerCommand, AlertmanagerState, CommandResult, PostedAlert, StateError};
use async_trait::async_trait;
use model::{ErrorKind, TimestampMs};
use tokio::sync::watch;

/// What is known at a moment.
#[derive(Clone, Debug, Default)]
pub struct BookView {
    /// Posted alerts, silences, and the log of notifications.
    pub state: Arc<AlertmanagerState>,
    /// Alerts of the cluster's own rules that fire, and those that are over until everybody was told.
    pub ruled: Arc<[Arc<PostedAlert>]>,
    /// Whether the book was seen: before that, nothing here says what it holds.
    pub is_known: bool,
}

/// Why a command was not committed.
#[derive(Clone, Debug, thiserror::Error)]
pub enum BookError {
    /// The state refused it.
    #[error(transparent)]
    Refused(#[from] StateError),
    /// Nobody could commit it at this moment. It may have been committed nevertheless.
    #[error("the alert book cannot be written at this moment: {0}")]
    Unavailable(String),
}

impl BookError {
    /// Returns what a caller can do about it.
    pub fn kind(&self) -> ErrorKind {
        match self {
            Self::Refused(StateError::UnknownSilence(_)) => ErrorKind::NotFound,
            Self::Refused(StateError::Full { .. }) => ErrorKind::LimitExceeded,
            Self::Refused(_) => ErrorKind::Internal,
            Self::Unavailable(_) => ErrorKind::Unavailable,
        }
    }
}

/// The replicated state, as the role sees it.
#[async_trait]
pub trait NotifierBook: Send + Sync + 'static {
    /// Commits a command. When it returns, [`NotifierBook::follow`] shows what came of it.
    ///
    /// # Errors
    /// [`BookError`]; after [`BookError::Unavailable`] the same command may be sent again.
    async fn commit(&self, command: AlertmanagerCommand) -> Result<CommandResult, BookError>;

    /// Follows what is known.
    fn follow(&self) -> watch::Receiver<BookView>;

    /// Returns since when nobody can write the book, as far as this process knows. Whoever notified last goes on meanwhile.
    fn unavailable_since(&self) -> Option<TimestampMs>;

    /// Returns whether this process is the one that notifies. It is asked right before each request.
    async fn may_notify(&self) -> bool;
}

/// A book of one process that forgets everything when it ends. It always may notify.
#[derive(Debug)]
pub struct MemoryBook {
    view: watch::Sender<BookView>,
}

impl Default for MemoryBook {
    fn default() -> Self {
        Self { view: watch::Sender::new(BookView { is_known: true, ..BookView::default() }) }
    }
}

#[async_trait]
impl NotifierBook for MemoryBook {
    async fn commit(&self, command: AlertmanagerCommand) -> Result<CommandResult, BookError> {
        let mut applied = Ok(CommandResult::Done);
        self.view.send_modify(|view| applied = Arc::make_mut(&mut view.state).apply(command));
        Ok(applied?)
    }

    fn follow(&self) -> watch::Receiver<BookView> {
        self.view.subscribe()
    }

    fn unavailable_since(&self) -> Option<TimestampMs> {
        None
    }

    async fn may_notify(&self) -> bool {
        true
    }
}

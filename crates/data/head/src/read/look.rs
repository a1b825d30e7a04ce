//! Reads the head in small steps under the lock, with a pause after each that lets the writer in.
//!
//! The writer waits for at most one step of each reader, whatever a selector has to scan. Between two steps
//! series may be added, which a query may see or not, and may be removed. After a removal, slots and pair ids
//! may mean other series, so the read starts again: that happens once per window.

use memory::MemoryError;
use parking_lot::RwLockReadGuard;

use crate::state::HeadState;
use crate::{Head, HeadError};

/// How many values, postings or series one step goes through.
pub(crate) const STEP_ITEMS: usize = 256;
/// After this many restarts, a read runs to its end in one step.
const RESTARTS_MAX: usize = 8;

/// Series were removed since the read began.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ViewInvalidated;

/// Why a read that reserves memory did not reach its end.
#[derive(Debug)]
pub(crate) enum ReadStopped {
    /// It must begin again.
    Invalidated,
    /// It has failed.
    Failed(HeadError),
}

impl From<ViewInvalidated> for ReadStopped {
    fn from(_: ViewInvalidated) -> Self {
        Self::Invalidated
    }
}

impl From<HeadError> for ReadStopped {
    fn from(error: HeadError) -> Self {
        Self::Failed(error)
    }
}

impl From<MemoryError> for ReadStopped {
    fn from(error: MemoryError) -> Self {
        Self::Failed(error.into())
    }
}

/// A view of the head that is read in steps.
pub(crate) trait SteppedView {
    /// Returns the head's state in this step.
    fn state(&self) -> &HeadState;

    /// Ends a step.
    ///
    /// # Errors
    /// [`ViewInvalidated`] when the slots and pair ids found so far may be invalid.
    fn pause(&mut self) -> Result<(), ViewInvalidated>;
}

/// The writer's own view: nothing happens between its steps.
impl SteppedView for &HeadState {
    fn state(&self) -> &HeadState {
        self
    }

    fn pause(&mut self) -> Result<(), ViewInvalidated> {
        Ok(())
    }
}

/// A reader's view; see the module.
pub(crate) struct HeadView<'a> {
    state: RwLockReadGuard<'a, HeadState>,
    removals: u64,
    lets_in: bool,
}

impl SteppedView for HeadView<'_> {
    fn state(&self) -> &HeadState {
        &self.state
    }

    fn pause(&mut self) -> Result<(), ViewInvalidated> {
        if self.lets_in {
            RwLockReadGuard::bump(&mut self.state);
        }
        if self.state.removals == self.removals { Ok(()) } else { Err(ViewInvalidated) }
    }
}

impl Head {
    /// Reads the head in steps. `look` may be called several times; its last result is returned.
    pub(crate) fn look<T>(&self, mut look: impl FnMut(&mut HeadView<'_>) -> Result<T, ViewInvalidated>) -> T {
        let mut restarts = 0;
        loop {
            let state = self.state.read();
            let removals = state.removals;
            let mut steps = HeadView { state, removals, lets_in: restarts < RESTARTS_MAX };
            if let Ok(found) = look(&mut steps) {
                return found;
            }
            restarts += 1;
        }
    }

    /// Reads the head as [`Head::look`] does, with a read that can fail.
    pub(crate) fn try_look<T>(
        &self,
        mut read: impl FnMut(&mut HeadView<'_>) -> Result<T, ReadStopped>,
    ) -> Result<T, HeadError> {
        self.look(|view| match read(view) {
            Ok(result) => Ok(Ok(result)),
            Err(ReadStopped::Failed(error)) => Ok(Err(error)),
            Err(ReadStopped::Invalidated) => Err(ViewInvalidated),
        })
    }
}

#[cfg(test)]
mod tests {
    use batch::{AppendBatch, BatchBuilder};
    use model::{LabelSet, Matcher, TimestampMs};

    use super::*;
    use crate::HeadConfig;
    use crate::index::matching;
    use crate::read::cardinality;

    const SERIES: usize = 3 * STEP_ITEMS;

    /// Changes the head between any two steps of a reader, as the test says.
    struct InterruptedView<'a> {
        head: &'a Head,
        look: Option<HeadView<'a>>,
        pauses: usize,
        between: &'a dyn Fn(&Head, usize),
    }

    impl SteppedView for InterruptedView<'_> {
        fn state(&self) -> &HeadState {
            self.look.as_ref().expect("only gone during a pause").state()
        }

        fn pause(&mut self) -> Result<(), ViewInvalidated> {
            let removals = self.look.take().expect("only gone during a pause").removals;
            (self.between)(self.head, self.pauses);
            self.pauses += 1;
            let mut look = HeadView { state: self.head.state.read(), removals, lets_in: true };
            let paused = look.pause();
            self.look = Some(look);
            paused
        }
    }

    fn append(head: &Head, time_ms: i64, names: impl Iterator<Item = usize>) {
        let mut builder = BatchBuilder::new();
        for number in names {
            let series = builder.declare(&LabelSet::from_pairs([("a", &*format!("v{number}")), ("b", "x")]));
            builder.push_declared(series, TimestampMs(time_ms), 1.0);
        }
        let batch = AppendBatch::decode(&builder.finish()).expect("a builder writes batches");
        assert_eq!(head.apply(TimestampMs(time_ms), &batch).refused(), 0);
    }

    fn interrupted<'a>(head: &'a Head, between: &'a dyn Fn(&Head, usize)) -> InterruptedView<'a> {
        let state = head.state.read();
        let removals = state.removals;
        let look = Some(HeadView { state, removals, lets_in: true });
        InterruptedView { head, look, pauses: 0, between }
    }

    fn select(
        head: &Head,
        matcher: &Matcher,
        between: &dyn Fn(&Head, usize),
    ) -> (Result<u64, ViewInvalidated>, usize) {
        let mut view = interrupted(head, between);
        let found = matching::select(&mut view, std::slice::from_ref(matcher));
        (found.map(|found| found.len()), view.pauses)
    }

    fn filled() -> Head {
        let config = HeadConfig {
            out_of_order_window_ms: 0,
            future_ms_max: 0,
            series_max: u64::MAX,
            exemplars_max: 0,
        };
        let head = Head::new(config);
        append(&head, 1, 0..SERIES);
        head
    }

    #[test]
    fn the_writer_goes_on_while_a_selector_runs_over_many_values() {
        let head = filled();
        let appends = |head: &Head, pause: usize| append(head, 2, 2 * SERIES + pause..2 * SERIES + pause + 1);
        let any = Matcher::new(model::MatchOp::Regex, "a", "v.*5.*").expect("valid");
        let five = |number: usize| number.to_string().contains('5');
        let expected = (0..SERIES).filter(|number| five(*number)).count() as u64;
        let (found, pauses) = select(&head, &any, &appends);
        assert!(pauses >= SERIES / STEP_ITEMS, "{pauses}");
        assert!(found.is_ok_and(|found| found >= expected), "{found:?}: what was there at first is found");
        let none = Matcher::new(model::MatchOp::NotRegex, "a", "v.*").expect("valid");
        assert_eq!(
            select(&head, &none, &appends).0,
            Ok(0),
            "a series that comes meanwhile is not taken for one without"
        );
        assert!(head.stats().series > SERIES as u64 + 4, "series came");
    }

    #[test]
    fn the_writer_goes_on_while_pairs_are_counted() {
        let head = filled();
        let appends = |head: &Head, pause: usize| append(head, 2, 2 * SERIES + pause..2 * SERIES + pause + 1);
        let mut view = interrupted(&head, &appends);
        let counted = cardinality::count(&mut view, SERIES, &mut memory::QueryMemory::unlimited().empty())
            .expect("nothing went");
        assert!(view.pauses >= 2 * SERIES / STEP_ITEMS, "{}", view.pauses);
        let values = |name: &str| {
            let label = counted.labels.iter().find(|label| label.name == name).expect("it is there");
            label.values.count()
        };
        assert!((SERIES..SERIES + view.pauses).contains(&(values("a") as usize)), "{}", values("a"));
        assert_eq!((counted.series, counted.pairs.len()), (SERIES as u64, SERIES));
        assert_eq!((&*counted.pairs[0].name, values("b")), ("b=x", 1));
    }

    #[test]
    fn a_look_during_which_series_go_begins_again() {
        let head = filled();
        append(&head, 5, SERIES..SERIES + 2);
        let any = Matcher::new(model::MatchOp::Regex, "a", "v.*5.*").expect("valid");
        let drops = |head: &Head, pause: usize| {
            if pause == 1 {
                head.drop_before(TimestampMs(3));
            }
        };
        assert_eq!(select(&head, &any, &drops).0, Err(ViewInvalidated));
        let mut tries = 0;
        let found = head.look(|look| {
            tries += 1;
            let found = matching::select(look, &[]);
            if tries == 1 { Err(ViewInvalidated) } else { found }
        });
        assert_eq!((found.len(), tries), (2, 2));
    }
}

//! Answers of any type, so that the code that chooses peers and asks again is compiled once for all kinds of request.

use std::any::Any;

/// The answer to a call, on its way back to the caller that knows its type.
pub(crate) struct AnyAnswer(Box<dyn Any + Send>);

impl AnyAnswer {
    pub(crate) fn new<T: Send + 'static>(answer: T) -> Self {
        Self(Box::new(answer))
    }

    /// Returns what [`AnyAnswer::new`] was given.
    ///
    /// # Panics
    /// If that had another type.
    pub(crate) fn into_inner<T: 'static>(self) -> T {
        *self.0.downcast().expect("a caller gets the answers of its own call")
    }
}

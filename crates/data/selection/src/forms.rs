//! Records the forms of the series that an ingester or gateway selects for a fragment. Its caller compares them with those of
//! other shards.

use std::sync::Mutex;

use model::{SelectedForm, SeriesForm};
use storage::{SelectRequest, StorageError};

/// The forms that the selects of one fragment have found.
#[derive(Debug)]
pub struct FormReport {
    /// Whether the caller compares the forms. Those of releases before 0.4.0 do not.
    is_compared: bool,
    forms: Mutex<Vec<SelectedForm>>,
}

impl FormReport {
    /// Creates an empty report.
    pub fn new(is_compared: bool) -> Self {
        Self { is_compared, forms: Mutex::default() }
    }

    /// Records the form of the series that a select has found.
    ///
    /// # Errors
    /// [`StorageError::indivisible`] for a form that is not canonical, unless the caller compares forms.
    pub fn add(&self, request: &SelectRequest, form: SeriesForm) -> Result<(), StorageError> {
        if !self.is_compared && !form.is_canonical() {
            return Err(StorageError::indivisible());
        }
        let selected = SelectedForm::new(&request.matchers, request.range, form);
        self.forms.lock().expect("no code panics under this lock").push(selected);
        Ok(())
    }

    /// Removes and returns what was recorded.
    pub fn take(&self) -> Vec<SelectedForm> {
        std::mem::take(&mut self.forms.lock().expect("no code panics under this lock"))
    }
}

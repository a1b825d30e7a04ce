//! Records the forms of the series that an ingester or gateway selects for a fragment. Its caller compares them with those of
//! other shards.

use std::sync::Mutex;

use model::{SelectedForm, SeriesForm};
use storage::SelectRequest;

/// The forms that the selects of one fragment have found.
#[derive(Debug, Default)]
pub struct FormReport {
    forms: Mutex<Vec<SelectedForm>>,
}

impl FormReport {
    /// Records the form of the series that a select has found.
    pub fn add(&self, request: &SelectRequest, form: SeriesForm) {
        let selected = SelectedForm::new(&request.matchers, request.range, form);
        self.forms.lock().expect("no code panics under this lock").push(selected);
    }

    /// Removes and returns what was recorded.
    pub fn take(&self) -> Vec<SelectedForm> {
        std::mem::take(&mut self.forms.lock().expect("no code panics under this lock"))
    }
}

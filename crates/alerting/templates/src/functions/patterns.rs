//! The functions with regular expressions. Their work is not in proportion to their arguments, so they count their own steps.

use std::collections::BTreeMap;
use std::rc::Rc;

use model::regexp::{RegexpError, SearchPattern};

use super::{CallResult, FunctionArguments, FunctionError};
use crate::format::{TEXT_BYTES_MAX, backquote};

/// The steps for compiling the shortest pattern.
const COMPILE_STEPS: usize = 100;
/// The steps for parsing a byte of a pattern: three bytes can name a class of hundreds of ranges.
const STEPS_PER_PATTERN_BYTE: usize = 8;
/// This many bytes of a compiled pattern count as a step, as those of text do.
const COMPILED_BYTES_PER_STEP: usize = 64;
/// This many visits to a state count as a step. They are those of the worst case, which few searches come near.
const VISITS_PER_STEP: usize = 256;
/// How many patterns a run keeps compiled; each may grow by a few MiB as it searches.
const KEPT_PATTERNS_MAX: usize = 32;

/// The patterns that a run has compiled, so that a loop pays for each once.
pub(crate) type CompiledPatterns = BTreeMap<String, Rc<SearchPattern>>;

/// The work of one call.
pub(crate) struct PatternWork<'a> {
    pub(crate) compiled: &'a mut CompiledPatterns,
    /// The steps of this call. Once they exceed `steps_max` it stops, and the run fails for its steps whatever it returns.
    pub(crate) steps: usize,
    pub(crate) steps_max: usize,
}

impl PatternWork<'_> {
    fn count(&mut self, steps: usize) -> Result<(), FunctionError> {
        self.steps += steps;
        if self.steps > self.steps_max {
            return Err("too many steps".into());
        }
        Ok(())
    }

    fn count_visits(&mut self, visits: usize) -> Result<(), FunctionError> {
        self.count(visits.div_ceil(VISITS_PER_STEP))
    }

    fn compile(
        &mut self,
        pattern: &str,
        describe: impl FnOnce(RegexpError) -> String,
    ) -> Result<Rc<SearchPattern>, FunctionError> {
        if let Some(search) = self.compiled.get(pattern) {
            return Ok(Rc::clone(search));
        }
        self.count(COMPILE_STEPS + pattern.len() * STEPS_PER_PATTERN_BYTE)?;
        let search = Rc::new(SearchPattern::new(pattern).map_err(describe)?);
        self.count(search.size_bytes() / COMPILED_BYTES_PER_STEP)?;
        if self.compiled.len() < KEPT_PATTERNS_MAX {
            self.compiled.insert(pattern.to_owned(), Rc::clone(&search));
        }
        Ok(search)
    }
}

/// Implements the function `match PATTERN TEXT`.
pub(super) fn matches(work: &mut PatternWork<'_>, args: &FunctionArguments<'_>) -> CallResult {
    let search = work.compile(args.text(0), |error| error.to_string())?;
    work.count_visits(search.search_visits(args.text(1).len()))?;
    Ok(search.is_match(args.text(1)).into())
}

/// Implements the function `reReplaceAll PATTERN REPLACEMENT TEXT`.
pub(super) fn replace_all(work: &mut PatternWork<'_>, args: &FunctionArguments<'_>) -> CallResult {
    let pattern = args.text(0);
    let search =
        work.compile(pattern, |error| format!("regexp: Compile({}): {error}", backquote(pattern)))?;
    let may_visit = |visits: usize| work.count_visits(visits).is_ok();
    let replaced = search.replace_all(args.text(2), args.text(1), TEXT_BYTES_MAX, may_visit);
    Ok(replaced.ok_or_else(|| format!("more than {TEXT_BYTES_MAX} bytes of text"))?.into())
}

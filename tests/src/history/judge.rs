//! The rules, one function each.

use std::collections::BTreeSet;

use super::{BrokenPromise, QueryRead, SampleOutcome, SampleStream, SentSample, WriteHistory};

impl WriteHistory {
    /// Returns what is wrong with a response, nothing when it is right, and notes what its session saw.
    ///
    /// All that was sent before the response came must have been noted. Takes time in proportion to the samples of the range.
    pub fn judge(&mut self, read: &QueryRead) -> Vec<BrokenPromise> {
        let mut violations = Vec::new();
        let streams: BTreeSet<SampleStream> = self.sent.keys().chain(read.found.keys()).copied().collect();
        for stream in streams {
            let samples = read.found.get(&stream).map_or(&[][..], Vec::as_slice);
            violations.extend(disordered(stream, samples));
            let mut found = BTreeSet::new();
            for sample in samples {
                match self.scheme.number(stream, *sample) {
                    Some(number) => drop(found.insert(number)),
                    None => {
                        violations.push(BrokenPromise::Altered { stream, time_ms: sample.0, value: sample.1 })
                    }
                }
            }
            violations.extend(self.phantom(stream, &found));
            violations.extend(self.lost(stream, &found, read));
            violations.extend(self.back_in_time(stream, &found, read));
            violations.extend(self.forgotten(stream, &found, read));
            self.seen.entry((read.session, stream)).or_default().extend(found);
        }
        violations
    }

    /// Returns the stream's samples that the query covers.
    fn requested(&self, stream: SampleStream, read: &QueryRead) -> impl Iterator<Item = (u64, &SentSample)> {
        let samples = self.sent.get(&stream).into_iter();
        let numbers = read.numbers.clone();
        samples.flat_map(move |samples| samples.range(numbers.clone())).map(|(number, sent)| (*number, sent))
    }

    fn phantom(&self, stream: SampleStream, found: &BTreeSet<u64>) -> Option<BrokenPromise> {
        let sent = self.sent.get(&stream);
        let was_sent = |number: &u64| {
            let sent = sent.and_then(|samples| samples.get(number));
            sent.is_some_and(|sent| sent.outcome != SampleOutcome::Refused)
        };
        let number = *found.iter().find(|number| !was_sent(number))?;
        Some(BrokenPromise::Phantom { stream, number })
    }

    fn lost(&self, stream: SampleStream, found: &BTreeSet<u64>, read: &QueryRead) -> Option<BrokenPromise> {
        let due =
            |sent: &SentSample| matches!(sent.outcome, SampleOutcome::Acknowledged(at) if at < read.fresh_to);
        let missing =
            self.requested(stream, read).filter(|(number, sent)| due(sent) && !found.contains(number));
        let numbers: Vec<u64> = missing.map(|(number, _)| number).collect();
        let number = *numbers.first()?;
        Some(BrokenPromise::Lost { stream, number, count: numbers.len() })
    }

    fn back_in_time(
        &self,
        stream: SampleStream,
        found: &BTreeSet<u64>,
        read: &QueryRead,
    ) -> Option<BrokenPromise> {
        let there = self.requested(stream, read).filter(|(number, _)| found.contains(number));
        // What was sent last shows how new the response is at its newest.
        let (newest, at) =
            there.map(|(number, sent)| (number, sent.first)).max_by_key(|(_, first)| *first)?;
        let older = |sent: &SentSample| matches!(sent.outcome, SampleOutcome::Acknowledged(acknowledged) if acknowledged < at);
        let (missing, _) =
            self.requested(stream, read).find(|(number, sent)| older(sent) && !found.contains(number))?;
        Some(BrokenPromise::BackInTime { stream, missing, found: newest })
    }

    fn forgotten(
        &self,
        stream: SampleStream,
        found: &BTreeSet<u64>,
        read: &QueryRead,
    ) -> Option<BrokenPromise> {
        let seen = self.seen.get(&(read.session, stream))?;
        let number = *seen.range(read.numbers.clone()).find(|number| !found.contains(number))?;
        Some(BrokenPromise::Forgotten { session: read.session, stream, number })
    }
}

fn disordered(stream: SampleStream, samples: &[(i64, f64)]) -> Option<BrokenPromise> {
    let pair = samples.windows(2).find(|pair| pair[1].0 <= pair[0].0)?;
    Some(BrokenPromise::Disordered { stream, time_ms: pair[1].0 })
}

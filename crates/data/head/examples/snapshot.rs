//! Measures how much a snapshot slows apply, how large it is, and how long a restart from it takes.
//!
//!     cargo run --profile dist -p head -F examples --example snapshot [SERIES] [HOURS]
//!
//! Series as in `load`, scraped every 15 s for two hours. Then a snapshot is written by one thread while another
//! applies scrapes in batches of 2,000 samples, as fast as that is true to time and as fast as it can.

mod load;

use std::fs::File;
use std::io::{self, BufReader, BufWriter};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use head::{Head, HeadConfig, HeadDigest, HeadFreeze, SealedFile};
use load::{STEP_MS, ScrapeLoad, resident_bytes};

const SERIES_DEFAULT: usize = 500_000;
const HOURS_DEFAULT: i64 = 2;

const CONFIG: HeadConfig = HeadConfig {
    out_of_order_window_ms: 1_800_000,
    future_ms_max: i64::MAX,
    series_max: u64::MAX,
    exemplars_max: 0,
};

/// Applies scrapes until it is stopped, with a pause after each batch; prints the latency of batches.
fn apply(head: &Head, load: &mut ScrapeLoad, what: &str, pause: Duration, mut goes_on: impl FnMut() -> bool) {
    let mut took = Vec::new();
    while goes_on() {
        let began = Instant::now();
        load.apply_next(head);
        took.push(began.elapsed());
        std::thread::sleep(pause);
    }
    took.sort_unstable();
    let at = |share: f64| took[((took.len() - 1) as f64 * share) as usize];
    println!(
        "{what:<38} {:>6} batches: p50 {:>7.2?}  p99 {:>7.2?}  worst {:>7.2?}",
        took.len(),
        at(0.5),
        at(0.99),
        at(1.0)
    );
}

fn write(mut frozen: HeadFreeze) -> io::Result<Vec<SealedFile>> {
    while frozen.step()? {}
    Ok(frozen.files().to_vec())
}

/// Writes a snapshot beside a load; returns the files that it refers to.
fn snapshot(
    head: &Arc<Head>,
    load: &mut ScrapeLoad,
    path: &Path,
    what: &str,
    pause: Duration,
) -> Vec<SealedFile> {
    let out = BufWriter::new(File::create(path).expect("a file"));
    let before = resident_bytes();
    let began = Instant::now();
    let frozen = head.freeze(Box::new(out));
    println!("frozen in {:.2?}", began.elapsed());
    let writer = std::thread::spawn(move || write(frozen).expect("there is room"));
    apply(head, load, what, pause, || !writer.is_finished());
    let files = writer.join().expect("it does not panic");
    println!(
        "written in {:.2?}: {} MB, {} files; resident {:+} MB",
        began.elapsed(),
        path.metadata().expect("it was written").len() >> 20,
        files.len(),
        (resident_bytes() as i64 - before as i64) >> 20
    );
    files
}

fn main() {
    let mut arguments = std::env::args().skip(1);
    let series = arguments.next().and_then(|text| text.parse().ok()).unwrap_or(SERIES_DEFAULT);
    let hours = arguments.next().and_then(|text| text.parse().ok()).unwrap_or(HOURS_DEFAULT);
    let directory = tempfile::tempdir_in(".").expect("a directory");
    let head = Arc::new(Head::in_directory(CONFIG, directory.path()));
    let mut load = ScrapeLoad::declare(&head, series);
    let steps = hours * 3_600_000 / STEP_MS;
    for _ in 0..steps * load.batches() as i64 {
        load.apply_next(&head);
    }
    println!("{series} series, {} samples, resident {} MB", head.stats().samples, resident_bytes() >> 20);

    let path = directory.path().join("snapshot");
    let pause = Duration::from_secs_f64(STEP_MS as f64 / 1000.0 / load.batches() as f64);
    let mut left = 100;
    let hundred = || {
        left -= 1;
        left > 0
    };
    apply(&head, &mut load, "alone", Duration::from_millis(1), hundred);
    snapshot(&head, &mut load, &path, "beside a snapshot, true to time", pause);
    let files = snapshot(&head, &mut load, &path, "beside a snapshot, at full speed", Duration::ZERO);

    let find = |hash| {
        let found = files.iter().find(|file| file.hash == hash).ok_or(io::ErrorKind::NotFound)?;
        Ok(found.read_again())
    };
    let open = || BufReader::with_capacity(1 << 20, File::open(&path).expect("it was written"));
    let began = Instant::now();
    let digest = HeadDigest::from_snapshot(&mut open(), &find).expect("it was written");
    println!("digest of {} samples in {:.2?}", digest.samples, began.elapsed());
    let began = Instant::now();
    let restored = Head::read_snapshot(CONFIG, Some(directory.path()), &mut open(), &find);
    let restored = restored.expect("it was written");
    println!("restored in {:.2?}", began.elapsed());
    assert_eq!(restored.stats().series, series as u64);
}

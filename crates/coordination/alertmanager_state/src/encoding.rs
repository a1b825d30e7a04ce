//! The bytes of commands, as `docs/formats/alertmanager-state.md` specifies them. Numbers and texts are those of [`model::varint`].

use std::collections::BTreeMap;
use std::sync::Arc;

use model::varint::{ByteCursor, ReadError, push_bytes, push_signed, push_unsigned};
use model::{LabelSet, MatchOp, TimestampMs};

use crate::alert::{AlertFingerprint, PostedAlert};
use crate::command::{AlertmanagerCommand, VERSION};
use crate::log::{LogEntry, LogKey};
use crate::silence::{SilenceDraft, SilenceId, SilenceMatcher, StoredSilence};

const PUT_ALERTS: u8 = 1;
const FORGET_ALERTS: u8 = 2;
const PUT_SILENCE: u8 = 3;
const EXPIRE_SILENCE: u8 = 4;
const LOG: u8 = 5;
const RESTORE: u8 = 6;
const PRUNE: u8 = 7;
const LOG_MORE: u8 = 8;
const PUT_SILENCE_EVICTING: u8 = 9;

const HAS_DEFAULT_END: u8 = 1;
const HAS_KNOWN_END: u8 = 2;

const OPERATORS: [MatchOp; 4] = [MatchOp::Equal, MatchOp::NotEqual, MatchOp::Regex, MatchOp::NotRegex];

pub(crate) fn encode(command: &AlertmanagerCommand) -> Vec<u8> {
    let mut out = vec![VERSION];
    match command {
        AlertmanagerCommand::PutAlerts(alerts) => {
            out.push(PUT_ALERTS);
            push_list(&mut out, alerts, push_alert);
        }
        AlertmanagerCommand::ForgetAlerts { labels, at } => {
            out.push(FORGET_ALERTS);
            push_signed(&mut out, at.0);
            push_list(&mut out, labels, |out, labels| push_bytes(out, labels.as_bytes()));
        }
        AlertmanagerCommand::PutSilence { edited, new_id, draft, at }
        | AlertmanagerCommand::PutSilenceEvicting { edited, new_id, draft, at } => {
            let evicts = matches!(command, AlertmanagerCommand::PutSilenceEvicting { .. });
            out.push(if evicts { PUT_SILENCE_EVICTING } else { PUT_SILENCE });
            push_signed(&mut out, at.0);
            out.push(u8::from(edited.is_some()));
            edited.iter().for_each(|id| out.extend_from_slice(&id.0));
            out.extend_from_slice(&new_id.0);
            push_draft(&mut out, draft);
        }
        AlertmanagerCommand::ExpireSilence { id, at } => {
            out.push(EXPIRE_SILENCE);
            push_signed(&mut out, at.0);
            out.extend_from_slice(&id.0);
        }
        AlertmanagerCommand::Log(entries) => {
            out.push(LOG);
            push_list(&mut out, entries, |out, (key, entry)| push_log(out, key, entry));
        }
        AlertmanagerCommand::LogMore { key, firing, resolved } => {
            out.push(LOG_MORE);
            push_key(&mut out, key);
            push_fingerprints(&mut out, firing);
            push_fingerprints(&mut out, resolved);
        }
        AlertmanagerCommand::Restore(silence) => {
            out.push(RESTORE);
            push_signed(&mut out, silence.updated_at.0);
            out.extend_from_slice(&silence.id.0);
            push_draft(&mut out, &silence.draft);
        }
        AlertmanagerCommand::Prune { at } => {
            out.push(PRUNE);
            push_signed(&mut out, at.0);
        }
    }
    out
}

/// Reads what follows the version.
pub(crate) fn decode(bytes: &[u8]) -> Result<AlertmanagerCommand, ReadError> {
    let mut cursor = ByteCursor::new(bytes);
    let command = match cursor.byte()? {
        PUT_ALERTS => AlertmanagerCommand::PutAlerts(list(&mut cursor, 8, alert)?),
        FORGET_ALERTS => AlertmanagerCommand::ForgetAlerts {
            at: time(&mut cursor)?,
            labels: list(&mut cursor, 1, labels)?,
        },
        PUT_SILENCE => AlertmanagerCommand::PutSilence {
            at: time(&mut cursor)?,
            edited: edited_id(&mut cursor)?,
            new_id: silence_id(&mut cursor)?,
            draft: draft(&mut cursor)?,
        },
        PUT_SILENCE_EVICTING => AlertmanagerCommand::PutSilenceEvicting {
            at: time(&mut cursor)?,
            edited: edited_id(&mut cursor)?,
            new_id: silence_id(&mut cursor)?,
            draft: draft(&mut cursor)?,
        },
        EXPIRE_SILENCE => {
            AlertmanagerCommand::ExpireSilence { at: time(&mut cursor)?, id: silence_id(&mut cursor)? }
        }
        LOG => AlertmanagerCommand::Log(list(&mut cursor, 8, log)?),
        LOG_MORE => AlertmanagerCommand::LogMore {
            key: log_key(&mut cursor)?,
            firing: fingerprints(&mut cursor)?,
            resolved: fingerprints(&mut cursor)?,
        },
        RESTORE => AlertmanagerCommand::Restore(StoredSilence {
            updated_at: time(&mut cursor)?,
            id: silence_id(&mut cursor)?,
            draft: draft(&mut cursor)?,
        }),
        PRUNE => AlertmanagerCommand::Prune { at: time(&mut cursor)? },
        _ => return Err(cursor.malformed("an unknown kind of command")),
    };
    cursor.finish()?;
    Ok(command)
}

/// Returns about how many bytes an alert takes.
pub(crate) fn alert_bytes(alert: &PostedAlert) -> usize {
    let mut out = Vec::new();
    push_alert(&mut out, alert);
    out.len()
}

/// Returns how many bytes an entry of the log takes.
pub(crate) fn log_bytes(key: &LogKey, entry: &LogEntry) -> usize {
    let mut out = Vec::new();
    push_log(&mut out, key, entry);
    out.len()
}

fn push_list<T>(out: &mut Vec<u8>, items: &[T], push: impl Fn(&mut Vec<u8>, &T)) {
    push_unsigned(out, items.len() as u64);
    items.iter().for_each(|item| push(out, item));
}

/// Reads a list whose items take at least `bytes_each`.
fn list<T>(
    cursor: &mut ByteCursor<'_>,
    bytes_each: usize,
    read: impl Fn(&mut ByteCursor<'_>) -> Result<T, ReadError>,
) -> Result<Vec<T>, ReadError> {
    (0..cursor.count(bytes_each)?).map(|_| read(cursor)).collect()
}

fn time(cursor: &mut ByteCursor<'_>) -> Result<TimestampMs, ReadError> {
    cursor.signed().map(TimestampMs)
}

fn labels(cursor: &mut ByteCursor<'_>) -> Result<LabelSet, ReadError> {
    let bytes = cursor.bytes()?;
    LabelSet::from_bytes(bytes).map_err(|_| cursor.malformed("labels are malformed"))
}

fn silence_id(cursor: &mut ByteCursor<'_>) -> Result<SilenceId, ReadError> {
    let bytes = cursor.take(16)?;
    Ok(SilenceId(bytes.try_into().expect("sixteen bytes were taken")))
}

fn edited_id(cursor: &mut ByteCursor<'_>) -> Result<Option<SilenceId>, ReadError> {
    match cursor.byte()? {
        0 => Ok(None),
        1 => silence_id(cursor).map(Some),
        _ => Err(cursor.malformed("neither a new silence nor a changed one")),
    }
}

fn push_texts(out: &mut Vec<u8>, texts: &BTreeMap<String, String>) {
    push_unsigned(out, texts.len() as u64);
    for text in texts.iter().flat_map(|(name, value)| [name, value]) {
        push_bytes(out, text.as_bytes());
    }
}

fn texts(cursor: &mut ByteCursor<'_>) -> Result<BTreeMap<String, String>, ReadError> {
    let pairs = list(cursor, 2, |cursor| Ok((cursor.text()?.to_owned(), cursor.text()?.to_owned())))?;
    Ok(pairs.into_iter().collect())
}

fn push_alert(out: &mut Vec<u8>, alert: &PostedAlert) {
    let default_end = if alert.has_default_end { HAS_DEFAULT_END } else { 0 };
    let known_end = if alert.end_known_at.is_some() { HAS_KNOWN_END } else { 0 };
    out.push(default_end | known_end);
    push_bytes(out, alert.labels.as_bytes());
    push_texts(out, &alert.annotations);
    push_bytes(out, alert.generator_url.as_bytes());
    for time in [alert.starts_at, alert.ends_at, alert.received_at, alert.updated_at] {
        push_signed(out, time.0);
    }
    alert.end_known_at.iter().for_each(|time| push_signed(out, time.0));
}

fn alert(cursor: &mut ByteCursor<'_>) -> Result<PostedAlert, ReadError> {
    let flags = cursor.byte()?;
    if flags & !(HAS_DEFAULT_END | HAS_KNOWN_END) != 0 {
        return Err(cursor.malformed("an alert has unknown flags"));
    }
    Ok(PostedAlert {
        labels: labels(cursor)?,
        annotations: Arc::new(texts(cursor)?),
        generator_url: cursor.text()?.into(),
        starts_at: time(cursor)?,
        ends_at: time(cursor)?,
        received_at: time(cursor)?,
        updated_at: time(cursor)?,
        has_default_end: flags & HAS_DEFAULT_END != 0,
        end_known_at: if flags & HAS_KNOWN_END != 0 { Some(time(cursor)?) } else { None },
    })
}

fn push_draft(out: &mut Vec<u8>, draft: &SilenceDraft) {
    push_list(out, &draft.matcher_sets, |out, set| {
        push_list(out, set, |out, matcher| {
            let op = OPERATORS.iter().position(|op| *op == matcher.op);
            out.push(op.expect("there are four operators") as u8);
            push_bytes(out, matcher.name.as_bytes());
            push_bytes(out, matcher.value.as_bytes());
        });
    });
    push_signed(out, draft.starts_at.0);
    push_signed(out, draft.ends_at.0);
    push_bytes(out, draft.created_by.as_bytes());
    push_bytes(out, draft.comment.as_bytes());
    push_texts(out, &draft.annotations);
}

fn draft(cursor: &mut ByteCursor<'_>) -> Result<SilenceDraft, ReadError> {
    let matcher = |cursor: &mut ByteCursor<'_>| {
        let op = OPERATORS.get(usize::from(cursor.byte()?)).copied();
        Ok(SilenceMatcher {
            op: op.ok_or_else(|| cursor.malformed("an unknown operator"))?,
            name: cursor.text()?.to_owned(),
            value: cursor.text()?.to_owned(),
        })
    };
    Ok(SilenceDraft {
        matcher_sets: list(cursor, 1, |cursor| list(cursor, 3, matcher))?,
        starts_at: time(cursor)?,
        ends_at: time(cursor)?,
        created_by: cursor.text()?.to_owned(),
        comment: cursor.text()?.to_owned(),
        annotations: texts(cursor)?,
    })
}

fn push_key(out: &mut Vec<u8>, key: &LogKey) {
    for text in [&key.group, &key.receiver, &key.integration] {
        push_bytes(out, text.as_bytes());
    }
    push_unsigned(out, u64::from(key.index));
}

fn push_fingerprints(out: &mut Vec<u8>, alerts: &[AlertFingerprint]) {
    push_list(out, alerts, |out, alert| out.extend_from_slice(&alert.0.to_le_bytes()));
}

fn push_log(out: &mut Vec<u8>, key: &LogKey, entry: &LogEntry) {
    push_key(out, key);
    push_fingerprints(out, &entry.firing);
    push_fingerprints(out, &entry.resolved);
    push_signed(out, entry.flushed_at.0);
    push_signed(out, entry.expires_at.0);
}

fn log_key(cursor: &mut ByteCursor<'_>) -> Result<LogKey, ReadError> {
    Ok(LogKey {
        group: cursor.text()?.to_owned(),
        receiver: cursor.text()?.to_owned(),
        integration: cursor.text()?.to_owned(),
        index: cursor.u32()?,
    })
}

fn log(cursor: &mut ByteCursor<'_>) -> Result<(LogKey, LogEntry), ReadError> {
    let key = log_key(cursor)?;
    let entry = LogEntry {
        firing: fingerprints(cursor)?,
        resolved: fingerprints(cursor)?,
        flushed_at: time(cursor)?,
        expires_at: time(cursor)?,
    };
    Ok((key, entry))
}

fn fingerprints(cursor: &mut ByteCursor<'_>) -> Result<Vec<AlertFingerprint>, ReadError> {
    let alerts = list(cursor, 8, |cursor| cursor.word().map(AlertFingerprint))?;
    if alerts.is_sorted() { Ok(alerts) } else { Err(cursor.malformed("alerts are not in order")) }
}

//! The result of a command, encoded for a proposer in another process. These bytes are not stored.

use model::varint::{ByteCursor, ReadError, push_bytes, push_unsigned};

use crate::error::StateError;
use crate::silence::SilenceId;
use crate::state::CommandResult;

const DONE: u8 = 0;
const SILENCE: u8 = 1;
const UNKNOWN_SILENCE: u8 = 2;
const FULL: u8 = 3;

/// Encodes what [`crate::AlertmanagerState::apply`] returned.
///
/// # Panics
/// If given a decoding error, which no state returns.
pub fn encode(response: &Result<CommandResult, StateError>) -> Vec<u8> {
    let with_id = |kind: u8, id: &SilenceId| [&[kind], &id.0[..]].concat();
    match response {
        Ok(CommandResult::Done) => vec![DONE],
        Ok(CommandResult::Silence(id)) => with_id(SILENCE, id),
        Err(StateError::UnknownSilence(id)) => with_id(UNKNOWN_SILENCE, id),
        Err(StateError::Full { what, limit }) => {
            let mut out = vec![FULL];
            push_bytes(&mut out, what.as_bytes());
            push_unsigned(&mut out, *limit as u64);
            out
        }
        Err(StateError::Malformed(_) | StateError::Version(_)) => {
            unreachable!("a state gets commands that were read")
        }
    }
}

/// Decodes the result of a command.
///
/// # Errors
/// When the bytes are malformed.
pub fn decode(bytes: &[u8]) -> Result<Result<CommandResult, StateError>, ReadError> {
    let mut cursor = ByteCursor::new(bytes);
    let id = |cursor: &mut ByteCursor<'_>| {
        Ok::<_, ReadError>(SilenceId(cursor.take(16)?.try_into().expect("sixteen bytes were taken")))
    };
    let response = match cursor.byte()? {
        DONE => Ok(CommandResult::Done),
        SILENCE => Ok(CommandResult::Silence(id(&mut cursor)?)),
        UNKNOWN_SILENCE => Err(StateError::UnknownSilence(id(&mut cursor)?)),
        FULL => {
            let what = cursor.text()?.to_owned().into();
            Err(StateError::Full { what, limit: usize::try_from(cursor.unsigned()?).unwrap_or(usize::MAX) })
        }
        _ => return Err(cursor.malformed("an unknown kind of answer")),
    };
    cursor.finish()?;
    Ok(response)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn answers_read_as_they_were_written() {
        let id = SilenceId([7; 16]);
        for response in [
            Ok(CommandResult::Done),
            Ok(CommandResult::Silence(id)),
            Err(StateError::UnknownSilence(id)),
            Err(StateError::Full { what: "silences".into(), limit: 300 }),
        ] {
            let bytes = encode(&response);
            assert!((0..bytes.len()).all(|end| decode(&bytes[..end]).is_err()));
            assert_eq!(decode(&bytes), Ok(response));
        }
    }
}

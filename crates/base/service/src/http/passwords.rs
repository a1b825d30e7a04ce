//! Checks passwords against bcrypt hashes, which is slow by design: one at a time, with cached results.

use std::collections::{BTreeMap, HashSet, VecDeque};
use std::str::FromStr as _;
use std::sync::{Arc, LazyLock};

use parking_lot::Mutex;
use rustls::crypto::aws_lc_rs;
use sha2::{Digest as _, Sha256};

/// Maximum number of cached wrong passwords, and of right ones.
const REMEMBERED_MAX: usize = 1000;

type Digest = [u8; 32];

/// Checks passwords, and caches the results.
pub(super) struct PasswordChecker {
    /// Part of each digest, so that outsiders cannot compute one. Created for the first password: the first random number of
    /// the cryptographic library takes tens of milliseconds.
    key: LazyLock<[u8; 32]>,
    verdicts: Arc<Mutex<CheckedPasswords>>,
    /// Locked while a password is checked.
    lock: Arc<tokio::sync::Mutex<()>>,
}

#[derive(Default)]
struct CheckedPasswords {
    right: HashSet<Digest>,
    /// Oldest first. Wrong passwords never evict right ones.
    wrong: VecDeque<Digest>,
}

impl CheckedPasswords {
    fn get(&self, digest: &Digest) -> Option<bool> {
        self.right.contains(digest).then_some(true).or_else(|| self.wrong.contains(digest).then_some(false))
    }

    fn keep(&mut self, digest: Digest, is_right: bool) {
        if is_right {
            // Only replaced hashes can cause that many.
            if self.right.len() >= REMEMBERED_MAX {
                self.right.clear();
            }
            self.right.insert(digest);
        } else {
            if self.wrong.len() == REMEMBERED_MAX {
                self.wrong.pop_front();
            }
            self.wrong.push_back(digest);
        }
    }
}

fn random_key() -> [u8; 32] {
    let mut key = [0; 32];
    let random = aws_lc_rs::default_provider().secure_random;
    random.fill(&mut key).expect("the system has randomness");
    key
}

impl Default for PasswordChecker {
    fn default() -> Self {
        Self { key: LazyLock::new(random_key), verdicts: Arc::default(), lock: Arc::default() }
    }
}

impl PasswordChecker {
    /// Compares two texts in constant time.
    pub(super) fn are_equal(&self, one: &str, other: &str) -> bool {
        self.digest([one]) == self.digest([other])
    }

    /// Returns whether a password is correct. Takes the same time for unknown users.
    pub(super) async fn is_right(
        &self,
        users: &BTreeMap<String, String>,
        user: &str,
        password: &str,
    ) -> bool {
        let own = users.get(user);
        let Some(hash) = own.or_else(|| users.values().next()) else { return false };
        // A user who was removed may have had the hash of another one.
        let digest = self.digest([if own.is_some() { "user" } else { "stranger" }, user, hash, password]);
        let known = || self.verdicts.lock().get(&digest);
        if let Some(is_right) = known() {
            return is_right;
        }
        let lock = Arc::clone(&self.lock).lock_owned().await;
        // A concurrent request may have checked the same password.
        if let Some(is_right) = known() {
            return is_right;
        }
        let verdicts = Arc::clone(&self.verdicts);
        let is_user = own.is_some();
        let hash = hash.clone();
        let password = password.to_owned();
        let checked = crate::blocking(move || {
            // The lock is held until the check ends, even if the caller is gone.
            let _guard = lock;
            let is_right = bcrypt::verify(password, &hash).unwrap_or(false) && is_user;
            verdicts.lock().keep(digest, is_right);
            is_right
        });
        checked.await.unwrap_or(false)
    }

    fn digest<const N: usize>(&self, texts: [&str; N]) -> Digest {
        let mut hasher = Sha256::new_with_prefix(*self.key);
        for text in texts {
            hasher.update(text.len().to_le_bytes());
            hasher.update(text);
        }
        hasher.finalize().into()
    }
}

/// Checks the form of a password hash.
///
/// # Errors
/// If it is not a bcrypt hash.
pub(super) fn check_hash(hash: &str) -> Result<(), crate::ServiceError> {
    bcrypt::HashParts::from_str(hash).map(drop).map_err(|_| crate::ServiceError::PasswordHash)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn verdicts_are_remembered_by_user_hash_and_password() {
        let hash = |password| bcrypt::hash(password, 4).unwrap();
        let users = BTreeMap::from([("a".to_owned(), hash("1")), ("b".to_owned(), hash("2"))]);
        let passwords = PasswordChecker::default();
        for _twice in 0..2 {
            for (user, password, expected) in
                [("a", "1", true), ("a", "2", false), ("b", "2", true), ("c", "1", false), ("c", "", false)]
            {
                assert_eq!(passwords.is_right(&users, user, password).await, expected, "{user} {password}");
            }
        }
        let counts = || {
            let verdicts = passwords.verdicts.lock();
            (verdicts.right.len(), verdicts.wrong.len())
        };
        assert_eq!(counts(), (2, 3));
        let changed = BTreeMap::from([("a".to_owned(), hash("new"))]);
        assert!(!passwords.is_right(&changed, "a", "1").await);
        assert!(passwords.is_right(&changed, "a", "new").await);
        assert!(!passwords.is_right(&BTreeMap::new(), "a", "1").await);
        let renamed = BTreeMap::from([("z".to_owned(), users["a"].clone())]);
        assert!(!passwords.is_right(&renamed, "a", "1").await);
        assert!(passwords.is_right(&renamed, "z", "1").await);
        assert!(passwords.is_right(&users, "a", "1").await);
    }

    #[test]
    fn wrong_passwords_push_out_only_wrong_ones() {
        let mut verdicts = CheckedPasswords::default();
        verdicts.keep([255; 32], true);
        for number in 0..2 * REMEMBERED_MAX {
            let mut digest = [0; 32];
            digest[..8].copy_from_slice(&number.to_le_bytes());
            verdicts.keep(digest, false);
        }
        assert_eq!(verdicts.get(&[255; 32]), Some(true));
        assert_eq!(verdicts.get(&[0; 32]), None);
        assert_eq!(verdicts.wrong.len(), REMEMBERED_MAX);
    }

    #[test]
    fn hashes_of_all_tools_are_taken() {
        let hash = bcrypt::hash("a", 4).unwrap();
        for version in ["$2a$", "$2b$", "$2y$"] {
            assert!(check_hash(&hash.replace("$2b$", version)).is_ok(), "{version}");
        }
        assert!(check_hash("doe").is_err());
    }
}

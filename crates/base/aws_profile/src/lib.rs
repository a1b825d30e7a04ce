//! Credentials in the files of AWS's own programs: `~/.aws/credentials` and `~/.aws/config`, by the name of a profile.
//!
//! Not here: roles and single sign-on, which these files can ask for, and other sources of credentials.

use std::collections::BTreeMap;
use std::path::PathBuf;

/// Variables with which a pod or a program gets its credentials; they win over files.
const OTHER_SOURCES: [&str; 3] =
    ["AWS_ACCESS_KEY_ID", "AWS_WEB_IDENTITY_TOKEN_FILE", "AWS_CONTAINER_CREDENTIALS_FULL_URI"];

/// The settings of a profile.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AwsProfile {
    settings: BTreeMap<String, String>,
}

impl AwsProfile {
    /// Reads the profile to use when the configuration names none; `None` also when the environment has credentials itself.
    ///
    /// # Errors
    /// As [`AwsProfile::read`].
    pub fn of_environment(variable: &dyn Fn(&str) -> Option<String>) -> Result<Option<Self>, String> {
        if OTHER_SOURCES.iter().any(|name| variable(name).is_some()) {
            return Ok(None);
        }
        Self::read(None, variable).map_err(|reason| format!("AWS_PROFILE: {reason}"))
    }

    /// Reads a profile: the one that is named, else the one in `AWS_PROFILE`, else `default`. `None` when none is named and the
    /// default one has no keys.
    ///
    /// # Errors
    /// A message when a profile is named that the files do not have, or that has no keys.
    pub fn read(
        named: Option<&str>,
        variable: &dyn Fn(&str) -> Option<String>,
    ) -> Result<Option<Self>, String> {
        let by_variable = variable("AWS_PROFILE").filter(|_| named.is_none());
        let named = named.or(by_variable.as_deref());
        let name = named.unwrap_or("default");
        let home = variable("HOME").map(PathBuf::from);
        let file = |override_by: &str, file: &str| {
            variable(override_by).map(PathBuf::from).or_else(|| Some(home.clone()?.join(".aws").join(file)))
        };
        let mut settings = BTreeMap::new();
        for (file, section) in [
            (file("AWS_CONFIG_FILE", "config"), format!("profile {name}")),
            (file("AWS_SHARED_CREDENTIALS_FILE", "credentials"), name.to_owned()),
        ] {
            // Most machines have neither.
            let text = file.and_then(|file| std::fs::read_to_string(file).ok()).unwrap_or_default();
            settings.extend(section_of(&text, &section));
            if name == "default" {
                settings.extend(section_of(&text, name));
            }
        }
        let has_keys =
            ["aws_access_key_id", "aws_secret_access_key"].iter().all(|key| settings.contains_key(*key));
        match named {
            Some(name) if settings.is_empty() => {
                Err(format!("the profile is {name:?}, and no file in ~/.aws has it"))
            }
            Some(name) if !has_keys => Err(format!(
                "the profile {name:?} has no aws_access_key_id and aws_secret_access_key: roles and single sign-on are not supported in files"
            )),
            _ => Ok(Some(Self { settings }).filter(|_| has_keys)),
        }
    }

    /// Returns a setting by its name in the files, like `region`.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.settings.get(name).map(String::as_str)
    }
}

/// Returns the settings below `[section]`.
fn section_of(text: &str, section: &str) -> BTreeMap<String, String> {
    let mut settings = BTreeMap::new();
    let mut is_meant = false;
    for line in text.lines().map(str::trim) {
        if let Some(name) = line.strip_prefix('[').and_then(|line| line.strip_suffix(']')) {
            is_meant = name.trim() == section;
        } else if let Some((name, value)) =
            line.split_once('=').filter(|_| is_meant && !line.starts_with(['#', ';']))
        {
            settings.insert(name.trim().to_ascii_lowercase(), value.trim().to_owned());
        }
    }
    settings
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn profiles_are_those_of_aws_s_own_programs() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = |name: &str| dir.path().join(name).display().to_string();
        let credentials = "[default]\naws_access_key_id = A\naws_secret_access_key = a\n\n# old\n[other]\n\
                           aws_access_key_id=B\naws_secret_access_key=b==\n[empty]\n";
        let config = "[default]\nregion = eu-west-1\n[profile other]\nregion=eu-west-2\n[profile role]\nrole_arn = x\n";
        std::fs::write(path("credentials"), credentials).expect("a file");
        std::fs::write(path("config"), config).expect("a file");
        let of = |named: Option<&str>, in_variable: Option<&str>| {
            AwsProfile::read(named, &|variable| match variable {
                "AWS_PROFILE" => in_variable.map(str::to_owned),
                "AWS_CONFIG_FILE" => Some(path("config")),
                "AWS_SHARED_CREDENTIALS_FILE" => Some(path("credentials")),
                _ => None,
            })
        };
        for (named, in_variable, key, secret, region) in [
            (None, None, "A", "a", "eu-west-1"),
            (None, Some("other"), "B", "b==", "eu-west-2"),
            (Some("other"), Some("none"), "B", "b==", "eu-west-2"),
        ] {
            let profile = of(named, in_variable).expect("a profile").expect("with keys");
            let found =
                ["aws_access_key_id", "aws_secret_access_key", "region"].map(|name| profile.get(name));
            assert_eq!(found, [Some(key), Some(secret), Some(region)]);
        }
        for (name, reason) in [("none", "no file in ~/.aws has"), ("role", "has no aws_access_key_id")] {
            let error = of(None, Some(name)).expect_err(name);
            assert!(error.contains(reason), "{error}");
        }
        assert_eq!(AwsProfile::read(None, &|_| None), Ok(None));
        let in_pod = |variable: &str| Some(variable.to_owned());
        assert_eq!(AwsProfile::of_environment(&in_pod), Ok(None), "the pod has a role of its own");
    }
}

//! Structs for JSON of which every field may be missing or `null`: a server of another version must not stop discovery.

use serde::{Deserialize, Deserializer};

/// Reads `null` as the default value.
pub(crate) fn or_default<'de, D: Deserializer<'de>, T: Deserialize<'de> + Default>(
    deserializer: D,
) -> Result<T, D::Error> {
    Option::deserialize(deserializer).map(Option::unwrap_or_default)
}

/// Defines structs of which every field may be missing or `null`.
macro_rules! lenient {
    ($($(#[$doc:meta])* $name:ident { $($(#[$attribute:meta])* $field:ident: $type:ty,)* })*) => {
        $($(#[$doc])*
        #[derive(Clone, Debug, Default, serde::Deserialize)]
        #[serde(default, rename_all = "camelCase")]
        pub(crate) struct $name {
            $($(#[$attribute])*
            #[serde(deserialize_with = "crate::lenient::or_default")]
            pub(crate) $field: $type,)*
        })*
    };
}
pub(crate) use lenient;

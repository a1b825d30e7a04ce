//! Declares metrics once: field, type, name and help are written together.

/// Declares a group of metrics with a common prefix, and `register`, which adds them to a registry.
///
/// The comment above a field is the help that scrapers see. Each type has a default.
#[macro_export]
macro_rules! metrics {
    (
        $(#[$attribute:meta])*
        $visible:vis struct $group:ident in $prefix:literal {
            $( $(#[doc = $help:literal])+ $field_visible:vis $field:ident: $type:ty = $name:literal, )*
        }
    ) => {
        $(#[$attribute])*
        #[derive(Clone, Debug, Default)]
        $visible struct $group {
            $( $(#[doc = $help])+ $field_visible $field: $type, )*
        }

        impl $group {
            /// Adds all metrics to a registry.
            $visible fn register(&self, registry: &mut ::prometheus_client::registry::Registry) {
                let registry = registry.sub_registry_with_prefix($prefix);
                $( registry.register($name, concat!($($help),+).trim(), self.$field.clone()); )*
            }
        }
    };
}

//! Declares metrics once: field, type, name and help are written together.
//!
//! Values that are read from elsewhere at each scrape have no handle to declare; they implement `Collector` instead.

/// Declares a group of metrics, its `Default`, and `register`, which adds the group to a registry.
///
/// | written | means |
/// |---|---|
/// | `struct Group in "prefix"` | the names begin with `prefix_`; without `in` they are complete |
/// | `field: Type = "name"` | a metric; the comment above it is the help that scrapers see |
/// | `field: Type = group` | another group, which is registered with this one and keeps its own prefix |
/// | `field: Type` | a value that is not registered, such as the handle of one series of a family |
/// | `=> expression` after any field | its first value, in place of the default; it may use the fields above |
#[macro_export]
macro_rules! metrics {
    (
        $(#[$attribute:meta])*
        $visible:vis struct $group:ident $(in $prefix:literal)? {
            $(
                $(#[doc = $help:literal])*
                $field_visible:vis $field:ident: $type:ty $(= $name:tt)? $(=> $first:expr)?,
            )*
        }
    ) => {
        $(#[$attribute])*
        #[derive(Clone, Debug)]
        $visible struct $group {
            $( $(#[doc = $help])* $field_visible $field: $type, )*
        }

        impl Default for $group {
            fn default() -> Self {
                $( let $field: $type = $crate::metrics!(@first $($first)?); )*
                Self { $($field),* }
            }
        }

        impl $group {
            /// Adds all metrics to a registry.
            $visible fn register(&self, registry: &mut ::prometheus_client::registry::Registry) {
                let prefix = concat!($($prefix, "_")?);
                $( $crate::metrics!(@register registry, prefix, self.$field, [$($help)*] $($name)?); )*
            }
        }
    };
    (@first) => { Default::default() };
    (@first $first:expr) => { $first };
    (@register $registry:ident, $prefix:ident, $field:expr, $help:tt) => {};
    (@register $registry:ident, $prefix:ident, $field:expr, $help:tt group) => { $field.register($registry) };
    (@register $registry:ident, $prefix:ident, $field:expr, [$($help:literal)+] $name:literal) => {
        $registry.register([$prefix, $name].concat(), concat!($($help),+).trim(), $field.clone())
    };
}

#[cfg(test)]
mod tests {
    use prometheus_client::metrics::counter::Counter;
    use prometheus_client::metrics::family::Family;
    use prometheus_client::metrics::histogram::Histogram;

    use crate::MetricsRegistry;

    metrics! {
        struct DiskMetrics in "disk" {
            /// Reads,
            /// by result
            reads: Family<[(&'static str, &'static str); 1], Counter> = "reads",
            hits: Counter => reads.get_or_create_owned(&[("result", "hit")]),
        }
    }

    metrics! {
        struct NodeMetrics {
            /// Duration of requests
            seconds: Histogram = "request_seconds" => Histogram::new([0.5]),
            disk: DiskMetrics = group,
        }
    }

    #[test]
    fn every_form_of_field_is_exposed_as_declared() {
        let metrics = NodeMetrics::default();
        let registry = MetricsRegistry::default();
        registry.register(|registry| metrics.register(registry));
        metrics.seconds.observe(0.25);
        metrics.disk.hits.inc();
        let expected = r#"# HELP request_seconds Duration of requests.
# TYPE request_seconds histogram
request_seconds_sum 0.25
request_seconds_count 1
request_seconds_bucket{le="0.5"} 1
request_seconds_bucket{le="+Inf"} 1
# HELP disk_reads Reads, by result.
# TYPE disk_reads counter
disk_reads_total{result="hit"} 1
# EOF
"#;
        assert_eq!(registry.encode(), expected);
    }
}

//! Where rules come from: files (`load`), `PrometheusRule`s (`resources`) and the ruler API (`uploads`).

pub(crate) mod expression;
pub(crate) mod load;
pub(crate) mod resources;
pub(crate) mod uploads;

//! HTTP routes that carry their access rule and description.
//!
//! [`Endpoint::serve`] is the only way to make a [`Route`], and a process serves only a [`RouteTable`]. The guard, the OpenAPI
//! document and the manual all derive from that table, so none of them can miss a route.

mod endpoint;

use axum::Router;
use axum::handler::Handler;
use axum::http::Method;
use axum::routing::{MethodFilter, MethodRouter};

pub use endpoint::{Access, Endpoint, Parameter, Reply};

/// The handlers of one path, by method. `S` is the state that they still need.
pub struct Handlers<S = ()> {
    methods: Vec<Method>,
    reply: Reply,
    router: MethodRouter<S>,
}

/// Handles these methods.
pub fn on<T: 'static, S: Clone + Send + Sync + 'static>(
    methods: &[Method],
    handler: impl Handler<T, S>,
) -> Handlers<S> {
    Handlers { methods: Vec::new(), reply: Reply::Other, router: MethodRouter::new() }.on(methods, handler)
}

/// Handles `GET` and `HEAD`.
pub fn get<T: 'static, S: Clone + Send + Sync + 'static>(handler: impl Handler<T, S>) -> Handlers<S> {
    on(&[Method::GET], handler)
}

/// Handles `POST`.
pub fn post<T: 'static, S: Clone + Send + Sync + 'static>(handler: impl Handler<T, S>) -> Handlers<S> {
    on(&[Method::POST], handler)
}

/// Handles every method.
pub fn any<T: 'static, S: Clone + Send + Sync + 'static>(handler: impl Handler<T, S>) -> Handlers<S> {
    Handlers { methods: Vec::new(), reply: Reply::Other, router: axum::routing::any(handler) }
}

impl<S: Clone + Send + Sync + 'static> Handlers<S> {
    /// Adds a handler for further methods.
    ///
    /// # Panics
    /// If there is no method, or one is non-standard or has a handler already.
    pub fn on<T: 'static>(mut self, methods: &[Method], handler: impl Handler<T, S>) -> Self {
        let filters = methods.iter().map(|method| method.clone().try_into().expect("a standard method"));
        self.router = self.router.on(filters.reduce(MethodFilter::or).expect("at least one method"), handler);
        self.methods.extend_from_slice(methods);
        self
    }

    /// Sets the handler that refuses all other methods.
    pub fn fallback<T: 'static>(self, handler: impl Handler<T, S>) -> Self {
        Self { router: self.router.fallback(handler), ..self }
    }

    /// Describes the response, which is [`Reply::Other`] by default.
    pub fn replying(self, reply: Reply) -> Self {
        Self { reply, ..self }
    }
}

/// An endpoint with its handlers.
pub struct Route<S = ()> {
    /// Path, access rule and description.
    pub endpoint: Endpoint,
    /// Empty if one handler takes every method.
    pub methods: Vec<Method>,
    /// What a successful request returns.
    pub reply: Reply,
    router: MethodRouter<S>,
}

impl Endpoint {
    /// Completes the route.
    pub fn serve<S>(self, Handlers { methods, reply, router }: Handlers<S>) -> Route<S> {
        Route { endpoint: self, methods, reply, router }
    }
}

/// The routes of a role or a process.
#[derive(Default)]
pub struct RouteTable(Vec<Route>);

impl RouteTable {
    /// Collects routes whose handlers need no state.
    pub fn new(routes: impl IntoIterator<Item = Route>) -> Self {
        Self(routes.into_iter().collect())
    }

    /// Collects routes, and gives their handlers a state.
    pub fn with_state<S: Clone + Send + Sync + 'static>(
        state: S,
        routes: impl IntoIterator<Item = Route<S>>,
    ) -> Self {
        Self::new(routes.into_iter().map(|Route { endpoint, methods, reply, router }| Route {
            endpoint,
            methods,
            reply,
            router: router.with_state(state.clone()),
        }))
    }

    /// Appends another table.
    pub fn merge(mut self, other: Self) -> Self {
        self.0.extend(other.0);
        self
    }

    /// Puts middleware around each route; it may depend on the route's declaration.
    pub fn wrap(self, wrap: impl Fn(&Endpoint, MethodRouter) -> MethodRouter) -> Self {
        Self::new(
            self.0.into_iter().map(|route| Route { router: wrap(&route.endpoint, route.router), ..route }),
        )
    }

    /// Returns the routes in the order of their declaration.
    pub fn routes(&self) -> &[Route] {
        &self.0
    }

    /// Returns the router that serves the table.
    ///
    /// # Panics
    /// If two routes have the same path and method.
    pub fn into_router(self) -> Router {
        self.0.into_iter().fold(Router::new(), |all, route| all.route(route.endpoint.path, route.router))
    }
}

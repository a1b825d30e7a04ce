//! Idle connections for callers that send many requests at once.
//!
//! A load balancer or a NAT that loses its state silences all open connections together. So a request that ends without its
//! response, by a timeout or an error, closes the idle connections to its server: else each retry would wait on the next dead one.
//! So does a status that ends its own connection. The pool repeats no request.

use std::collections::BTreeMap;
use std::ops::{Deref, DerefMut};
use std::sync::Arc;

use parking_lot::Mutex;

use crate::client::HttpClientSettings;
use crate::connect::ClientConnection;
use crate::session::HttpSession;

/// The maximum number of idle connections to one server.
const IDLE_MAX: usize = 64;

/// The idle connections of one section of the configuration.
#[derive(Debug)]
pub struct HttpPool {
    client: Arc<HttpClientSettings>,
    /// By address; the one that was used last is at the end.
    idle: Mutex<BTreeMap<String, Vec<ClientConnection>>>,
}

/// A session for one request. When it is dropped, its connection returns to the pool if the response was read to the end.
#[derive(Debug)]
pub struct PooledSession<'a> {
    pool: &'a HttpPool,
    address: &'a str,
    session: HttpSession,
}

impl HttpPool {
    /// Creates a pool without connections.
    pub fn new(client: Arc<HttpClientSettings>) -> Self {
        Self { client, idle: Mutex::default() }
    }

    /// Returns a session for a request to the server at `address`, with the connection that was used last if one is idle.
    pub fn session<'a>(&'a self, address: &'a str) -> PooledSession<'a> {
        let mut idle = self.idle.lock();
        idle.retain(|_, connections| {
            connections.retain(ClientConnection::is_usable);
            !connections.is_empty()
        });
        let mut session = HttpSession::new(Arc::clone(&self.client));
        session.kept = idle.get_mut(address).and_then(Vec::pop);
        PooledSession { pool: self, address, session }
    }
}

impl Deref for PooledSession<'_> {
    type Target = HttpSession;

    fn deref(&self) -> &HttpSession {
        &self.session
    }
}

impl DerefMut for PooledSession<'_> {
    fn deref_mut(&mut self) -> &mut HttpSession {
        &mut self.session
    }
}

impl Drop for PooledSession<'_> {
    fn drop(&mut self) {
        let mut idle = self.pool.idle.lock();
        let Some(connection) = self.session.kept.take() else {
            idle.remove(self.address);
            return;
        };
        let connections = idle.entry(self.address.to_owned()).or_default();
        if connections.len() < IDLE_MAX {
            connections.push(connection);
        }
    }
}

//! Runs the role by itself on loopback, with a store in memory that is forgotten at the end: for trying it out, and for
//! comparing it with Alertmanager by `amtool`.
//!
//! ```text
//! cargo run -p notifier -F examples --example in_memory -- alertmanager.yml 9093
//! ```

use std::error::Error;
use std::path::Path;
use std::sync::Arc;

use notifier::{MemoryStore, NotifierConfig, NotifierRole, NotifierSetup};
use service::ServiceContext;
use service::http::{HttpSite, base_routes, serve};
use tokio::net::TcpListener;

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [file, port] = arguments.as_slice() else { return Err("expected a file and a port".into()) };
    service::logs::init("info", "logfmt")?;
    let setup = NotifierSetup::read(Path::new(file), &|name| std::env::var(name).ok())?;
    let context = ServiceContext::new("alertmanager");
    let listener = TcpListener::bind(("127.0.0.1", port.parse()?)).await?;
    let config = NotifierConfig {
        external_url: format!("http://127.0.0.1:{port}"),
        version: "example".to_owned(),
        tenants: None,
        memory: None,
    };
    let notifier = NotifierRole::new(config, &context, Arc::new(MemoryStore::default()), setup);
    let router =
        base_routes(&context).merge(notifier.http_routes()).merge(notifier.retired_routes()).into_router();
    notifier.start();
    Ok(serve(&context, listener, router, HttpSite::default()).await?)
}

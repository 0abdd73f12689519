//! `harness report --serve`: shows the runs of a results directory in a browser.
//!
//! The server is read-only and reachable only from this machine. It serves files inside the directory and nothing else.

use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;

use axum::body::Body;
use axum::extract::{Request, State};
use axum::handler::Handler;
use axum::http::{HeaderValue, Method, StatusCode, header};
use axum::response::{Html, IntoResponse, Redirect, Response};
use tokio::net::TcpListener;
use tower_http::services::ServeFile;

use crate::error::{Error, Result};
use crate::report::index;

pub(super) fn run(results: &Path, port: u16) -> Result<ExitCode> {
    let root = results.canonicalize().map_err(|error| {
        Error::usage(format!("cannot open {}: {error}", results.display()))
            .help("name a results directory; `harness test` creates `results`")
    })?;
    crate::os::runtime()?.block_on(async {
        let failed = |error: std::io::Error| {
            Error::usage(format!("--port {port}: {error}")).help("choose another port, or 0 for a free one")
        };
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).await.map_err(failed)?;
        let address = listener.local_addr().map_err(failed)?;
        super::print(&format!("{} is at http://{address}/ until Ctrl-C\n", super::short_path(&root)))?;
        let service = respond.with_state(Arc::from(root)).into_make_service();
tokio::select! {
            served = axum::serve(listener, service) => served.map_err(|error| Error::harness(format!("the server failed: {error}")))?,
            _ = tokio::signal::ctrl_c() => (),
        }
        Ok(ExitCode::SUCCESS)
    })
}

async fn respond(State(root): State<Arc<Path>>, request: Request) -> Response {
    if ![Method::GET, Method::HEAD].contains(request.method()) {
        return (StatusCode::METHOD_NOT_ALLOWED, "this server is read-only\n").into_response();
    }
    // Another website could point its own name to 127.0.0.1 and read the runs through the browser of the user.
    let host = request.headers().get(header::HOST).and_then(|host| host.to_str().ok()).unwrap_or_default();
    if !["127.0.0.1", "localhost"].contains(&host.split(':').next().unwrap_or_default()) {
        return (StatusCode::FORBIDDEN, "use http://127.0.0.1\n").into_response();
    }
    let Some(path) = requested(&root, request.uri().path()) else {
        return (StatusCode::NOT_FOUND, "there is no such file in the results directory\n").into_response();
    };
    // Links in the page of a directory are relative to it.
    if path.is_dir() && !request.uri().path().ends_with('/') {
        return Redirect::permanent(&format!("{}/", request.uri().path())).into_response();
    }
    let response = if path.is_dir() {
        let page = || if *path == *root { index::to_html(&root) } else { index::files(&root, &path) };
        tokio::task::block_in_place(page).map(|page| Html(page).into_response())
    } else {
        let response = ServeFile::new(&path).try_call(request).await;
        response.map(|response| response.map(Body::new)).map_err(Error::harness)
    };
    let mut response = response
        .unwrap_or_else(|error| (StatusCode::INTERNAL_SERVER_ERROR, format!("{error}\n")).into_response());
    let headers = response.headers_mut();
    headers.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    // A report from an untrusted source must not read other runs.
    headers.insert(
        header::CONTENT_SECURITY_POLICY,
        HeaderValue::from_static("sandbox allow-scripts allow-downloads"),
    );
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-cache"));
    response
}

/// The file or directory that a request names. `None` if it does not exist or is outside the results directory, also
/// through a symbolic link.
fn requested(root: &Path, path: &str) -> Option<PathBuf> {
    let bytes = percent_encoding::percent_decode_str(path).decode_utf8().ok()?;
    let path = root.join(bytes.trim_start_matches('/')).canonicalize().ok()?;
    path.starts_with(root).then_some(path)
}

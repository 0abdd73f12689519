//! `harness report --serve`: shows the runs of a results directory in a browser.
//!
//! The server is read-only and reachable only from this machine. It serves files inside the directory and nothing else.

use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;

use axum::Router;
use axum::body::Body;
use axum::extract::{Request, State};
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
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()
        .map_err(|error| Error::harness(format!("failed to start the runtime: {error}")))?;
    runtime.block_on(async {
        let failed = |error: std::io::Error| {
            Error::usage(format!("--port {port}: {error}")).help("choose another port, or 0 for a free one")
        };
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).await.map_err(failed)?;
        let address = listener.local_addr().map_err(failed)?;
        super::print(&format!("{} is at http://{address}/ until Ctrl-C\n", super::short_path(&root)))?;
        let service = Router::new().fallback(respond).with_state(Arc::from(root));
        let interrupted = async {
            let _ = tokio::signal::ctrl_c().await;
        };
        tokio::select! {
            served = axum::serve(listener, service) => served.map_err(|error| Error::harness(format!("the server failed: {error}")))?,
            () = interrupted => (),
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
    let mut response = if path.is_dir() {
        let page = tokio::task::spawn_blocking(move || directory(&root, &path)).await;
        page.unwrap_or_else(|_| StatusCode::INTERNAL_SERVER_ERROR.into_response())
    } else {
        match ServeFile::new(&path).try_call(request).await {
            Ok(response) => response.map(Body::new),
            Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, format!("{error}\n")).into_response(),
        }
    };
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
    let bytes = percent_decoded(path)?;
    let path = root.join(bytes.trim_start_matches('/')).canonicalize().ok()?;
    path.starts_with(root).then_some(path)
}

fn percent_decoded(text: &str) -> Option<String> {
    let mut bytes = Vec::new();
    let mut rest = text.as_bytes();
    while let Some((&byte, after)) = rest.split_first() {
        if byte == b'%' {
            let digits = std::str::from_utf8(after.get(..2)?).ok()?;
            bytes.push(u8::from_str_radix(digits, 16).ok()?);
            rest = &after[2..];
        } else {
            bytes.push(byte);
            rest = after;
        }
    }
    String::from_utf8(bytes).ok()
}

/// The index of the runs, or the files of one directory.
fn directory(root: &Path, path: &Path) -> Response {
    let page = if path == root {
        index::entries(root).map(|entries| index::to_html(root, &entries))
    } else {
        index::files(root, path)
    };
    match page {
        Ok(page) => Html(page).into_response(),
        Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, format!("{error}\n")).into_response(),
    }
}

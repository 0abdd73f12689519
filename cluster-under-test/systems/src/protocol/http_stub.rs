//! An HTTP server with scripted responses, for the tests of clients.

use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::http::request::Parts;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use tokio::net::TcpListener;

/// Answers each request with the result of `respond` for its head and its body.
pub(crate) async fn serve(
    listener: TcpListener,
    respond: impl Fn(Parts, String) -> hyper::http::Result<Response<String>> + Clone + Send + 'static,
) {
    while let Ok((stream, _)) = listener.accept().await {
        let respond = respond.clone();
        let service = service_fn(move |request: Request<Incoming>| {
            let respond = respond.clone();
            async move {
                let (head, body) = request.into_parts();
                let body = body.collect().await.expect("the client sends the whole body").to_bytes();
                respond(head, String::from_utf8_lossy(&body).into_owned())
            }
        });
        tokio::spawn(http1::Builder::new().serve_connection(TokioIo::new(stream), service));
    }
}

//! Polls the status endpoint of a node whose log does not show the leader. Each response of the endpoint is appended to
//! a file as one line. The lines of this file are then parsed like the lines of a log.
//!
//! Polling misses changes between two requests. A response may also combine values from two moments, for example the
//! role in one term with the number of the next term. So the responses are used only to target faults, and no checker
//! uses them.

use std::fs::File;
use std::io::Write;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::mpsc::{self, Sender, TryRecvError};
use std::thread;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::protocol::http::ask_blocking;

/// The status endpoint of a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, expecting = "a table such as { port = 8080, path = \"/status\" }")]
pub struct StatusEndpoint {
    /// The HTTP port.
    pub port: u16,
    /// The path of the GET request.
    pub path: String,
}

/// The time between two requests to a status endpoint.
const PERIOD: Duration = Duration::from_millis(100);
/// The timeout of a request. A node that needs more time to respond is probably paused or partitioned.
const TIMEOUT: Duration = Duration::from_millis(500);

/// A thread that polls a node until this value is dropped.
pub(crate) struct StatusPoller {
    /// The thread ends when this sender is dropped.
    _stop: Sender<()>,
}

impl StatusPoller {
    /// Starts a thread that polls the node and appends each response to the log.
    pub(crate) fn start(address: SocketAddr, path: String, log: PathBuf) -> Self {
        let (stop, stopped) = mpsc::channel();
        thread::spawn(move || {
            while stopped.try_recv() != Err(TryRecvError::Disconnected) {
                // Ignore a failed request, because the node may be down. The thread sends the next request after
                // `PERIOD`.
                if let Ok((_, response)) = ask_blocking(address, &format!("GET {path}"), "", TIMEOUT) {
                    let line = response.split_whitespace().collect::<Vec<_>>().join(" ") + "\n";
                    let file = File::options().append(true).create(true).open(&log);
                    if let Err(error) = file.and_then(|mut file| file.write_all(line.as_bytes())) {
                        let log = log.display();
                        tracing::warn!(%log, %error, "cannot save the status of a node; faults can no longer target the leader");
                        return;
                    }
                }
                thread::sleep(PERIOD);
            }
        });
        Self { _stop: stop }
    }
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead, BufReader};
    use std::net::TcpListener;
    use std::time::Instant;

    use super::*;

    #[test]
    fn a_response_is_appended_to_the_log_as_one_line() {
        let node = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let address = node.local_addr().expect("its address");
        let log = std::env::temp_dir().join(format!("status-{}.log", std::process::id()));
        let poller = StatusPoller::start(address, "/status".to_owned(), log.clone());
        let (mut connection, _) = node.accept().expect("the poller connects");
        let request = BufReader::new(&connection).lines().map(|line| line.expect("a request"));
        let request = request.take_while(|line| !line.is_empty()).collect::<Vec<_>>();
        assert_eq!(request[0], "GET /status HTTP/1.0");
        connection
            .write_all(b"HTTP/1.1 200 OK\r\na: b\r\n\r\n{\n  \"role\": \"leader\"\n}")
            .expect("the poller reads");
        drop(connection);
        let deadline = Instant::now() + Duration::from_secs(20);
        while std::fs::read_to_string(&log).unwrap_or_default() != "{ \"role\": \"leader\" }\n" {
            assert!(Instant::now() < deadline, "the response is not in the log");
            thread::sleep(Duration::from_millis(10));
        }
        drop(poller);
        std::fs::remove_file(log).expect("the test created the file");
    }
}

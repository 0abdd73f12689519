//! Sends the requests of an operator to a node, directly or with etcd's tools.
//!
//! Each request opens its own connection and blocks the calling thread. Blocking is acceptable, because the nemesis
//! sends each request from a separate thread.

use std::process::Command;
use std::time::Duration;

use crate::NodeSpec;
use crate::protocol::http::ask_blocking;

use serde_json::Value as Json;

/// The timeout of a request. A change that has timed out may still happen.
const TIMEOUT: Duration = Duration::from_secs(3);

/// Sends a request to the gateway and returns the response. If the request fails, the error is a message for the user.
pub(super) fn post(node: &NodeSpec, port: u16, path: &str, body: &Json) -> Result<Json, String> {
    ask(node, port, &format!("POST {path}"), &body.to_string())
}

/// Like [`post`], for a request without a body.
pub(super) fn get(node: &NodeSpec, port: u16, path: &str) -> Result<Json, String> {
    ask(node, port, &format!("GET {path}"), "")
}

fn ask(node: &NodeSpec, port: u16, request: &str, body: &str) -> Result<Json, String> {
    let response = ask_blocking((node.address, port).into(), request, body, TIMEOUT);
    let (status, body) = response.map_err(|error| error.to_string())?;
    match serde_json::from_str::<Json>(&body) {
        Ok(response) if status == 200 => Ok(response),
        Ok(response) => Err(response["message"].as_str().unwrap_or(&body).to_owned()),
        Err(_) => Err(format!("status {status}: {body}")),
    }
}

/// Returns the command for a tool such as `etcdctl`, from the directory of the node's program.
pub(super) fn tool(node: &NodeSpec, name: &str) -> Command {
    let program = node.program.as_ref().expect("the plan of a run specifies the program");
    let mut command = Command::new(program.path.with_file_name(name));
    command.env_clear().env("ETCDCTL_API", "3");
    command
}

/// Runs a tool and returns its standard output. If the tool fails, the error contains its standard error.
pub(super) fn run(tool: &mut Command) -> Result<Vec<u8>, String> {
    let output =
        tool.output().map_err(|error| format!("cannot run {}: {error}", tool.get_program().display()))?;
    if !output.status.success() {
        return Err(String::from_utf8_lossy(&output.stderr).trim().to_owned());
    }
    Ok(output.stdout)
}

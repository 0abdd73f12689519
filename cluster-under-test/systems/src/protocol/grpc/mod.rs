//! Unary gRPC calls whose messages are written as JSON (see gRPC's `doc/PROTOCOL-HTTP2.md`, and ProtoJSON).
//!
//! Unlike in ProtoJSON, a field of the type `bytes` is plain text, so that it can contain placeholders. A
//! response has the names of the `.proto` file, and also the fields with default values, so that a pattern
//! can match `false` and 0.

use std::io::Read;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use flate2::read::{GzDecoder, ZlibDecoder};
use hyper::http::response::Parts;
use percent_encoding::percent_decode;
use prost_reflect::prost::Message;
use prost_reflect::{
    DynamicMessage, FieldDescriptor, Kind, MessageDescriptor, MethodDescriptor, SerializeOptions,
};
use serde_json::Value as Json;

pub(crate) use schema::Schema;

mod schema;

/// The headers of every call.
pub(crate) const HEADERS: [(&str, &str); 2] = [("content-type", "application/grpc"), ("te", "trailers")];
/// The limit of a message after decompression.
const MESSAGE_BYTES_MAX: u64 = 64 << 20;
/// The names of the status codes, from 0.
const STATUSES: &str = "OK CANCELLED UNKNOWN INVALID_ARGUMENT DEADLINE_EXCEEDED NOT_FOUND ALREADY_EXISTS PERMISSION_DENIED \
    RESOURCE_EXHAUSTED FAILED_PRECONDITION ABORTED OUT_OF_RANGE UNIMPLEMENTED INTERNAL UNAVAILABLE DATA_LOSS UNAUTHENTICATED";

/// What prevents a call, or the use of its response.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum GrpcError {
    /// The `.proto` files are missing or invalid.
    #[error("{0}")]
    Schema(String),
    /// A method, a field or a pointer does not fit the `.proto` files.
    #[error("{0}")]
    Name(String),
    /// The body of a request is not a message of its type.
    #[error("{0}")]
    Request(String),
    /// The response cannot be decoded.
    #[error("{0}")]
    Response(String),
}

/// A unary method.
pub(crate) struct Call(MethodDescriptor);

impl Call {
    /// `package.Service/Method`.
    pub(crate) fn name(&self) -> String {
        format!("{}/{}", self.0.parent_service().full_name(), self.0.name())
    }

    /// Parses the body of a request, and checks the names of its fields. An empty text is an empty message.
    pub(crate) fn parse(&self, body: &str) -> Result<Json, GrpcError> {
        let body = if body.is_empty() { "{}" } else { body };
        let mut json = serde_json::from_str(body)
            .map_err(|error| GrpcError::Request(format!("the body is not JSON: {error}")))?;
        convert_bytes(&mut json, &Kind::Message(self.0.input()), |text| Some(STANDARD.encode(text)))?;
        Ok(wrapped(&self.0.input()).and(json.get("value").cloned()).unwrap_or(json))
    }

    /// Returns the body of a request as it is sent.
    pub(crate) fn encode(&self, body: &str) -> Result<Vec<u8>, GrpcError> {
        let input = self.0.input();
        let message = DynamicMessage::deserialize(input.clone(), self.parse(body)?)
            .map_err(|error| GrpcError::Request(format!("the body is no {}: {error}", input.name())))?
            .encode_to_vec();
        Ok([&[0][..], &(message.len() as u32).to_be_bytes(), &message].concat())
    }

    /// Returns `OK` and the message as JSON, or the name of another status, its text and the metadata. The
    /// headers must include the trailers. The flag is `true` for `OK`.
    pub(crate) fn decode(&self, head: &Parts, body: &[u8]) -> Result<(bool, String), GrpcError> {
        let header =
            |name: &str| Some(percent_decode(head.headers.get(name)?.as_bytes()).decode_utf8_lossy());
        let Some(status) = header("grpc-status").and_then(|code| STATUSES.split(' ').nth(code.parse().ok()?))
        else {
            // A proxy or a server that shuts down may answer so (`doc/http-grpc-status-mapping.md` of gRPC).
            return Ok((
                false,
                format!("UNKNOWN the response has the HTTP status {}, but no gRPC status", head.status),
            ));
        };

        if status != "OK" {
            let mut text = format!("{status} {}", header("grpc-message").unwrap_or_default());
            for name in head.headers.keys().map(hyper::header::HeaderName::as_str) {
                if !["grpc-", "content-", "date", "trailer"].iter().any(|usual| name.starts_with(usual)) {
                    text += &format!("; {name}={}", header(name).unwrap_or_default());
                }
            }
            return Ok((false, text));
        }

        let output = self.0.output();
        let message = unframe(body, &header("grpc-encoding").unwrap_or_default())?;
        let options = SerializeOptions::new().use_proto_field_name(true).skip_default_fields(false);
        let mut json = DynamicMessage::decode(output.clone(), &message[..])
            .map_err(|error| GrpcError::Response(format!("the response is no {}: {error}", output.name())))?
            .serialize_with_options(serde_json::value::Serializer, &options)
            .map_err(|error| GrpcError::Response(error.to_string()))?;

        if wrapped(&output).is_some() {
            json = serde_json::json!({ "value": json });
        }
        convert_bytes(&mut json, &Kind::Message(output), |text| {
            String::from_utf8(STANDARD.decode(text).ok()?).ok()
        })?;
        Ok((true, format!("OK {json}")))
    }

    /// Checks that a response can have a field at this JSON pointer.
    pub(crate) fn check_pointer(&self, pointer: &str) -> Result<(), GrpcError> {
        let mut kind = Kind::Message(self.0.output());
        let mut parts = pointer.split('/').skip(1);
        while let Some(part) = parts.next() {
            let Kind::Message(message) = &kind else {
                return Err(GrpcError::Name(format!(
                    "{pointer}: the field before `{part}` is not a message"
                )));
            };
            if is_well_known(message) {
                break;
            }

            let field = message.get_field_by_name(part).ok_or_else(|| unknown_field(message, part))?;
            if field.is_map() {
                parts.next();
            } else if field.is_list()
                && parts.next().is_some_and(|position| position.parse::<usize>().is_err())
            {
                return Err(GrpcError::Name(format!(
                    "{pointer}: `{part}` is a list; write /{part}/0 for its first item"
                )));
            }
            kind = item_kind(&field);
        }

        Ok(())
    }
}

/// Returns the message in a body. It follows one byte that says whether it is compressed, and four bytes with
/// its length.
fn unframe(body: &[u8], encoding: &str) -> Result<Vec<u8>, GrpcError> {
    let refuse = |reason: &str| GrpcError::Response(format!("the response {reason}"));
    let decoder: Box<dyn Read> = match (body, encoding) {
        ([0, _, _, _, _, message @ ..], _) => return Ok(message.to_vec()),
        ([1, _, _, _, _, message @ ..], "gzip") => Box::new(GzDecoder::new(message)),
        ([1, _, _, _, _, message @ ..], "deflate") => Box::new(ZlibDecoder::new(message)),
        ([1, ..], _) => return Err(refuse(&format!("is compressed with `{encoding}`; use gzip or deflate"))),
        _ => return Err(refuse("has no message")),
    };
    let mut message = Vec::new();
    match decoder.take(MESSAGE_BYTES_MAX).read_to_end(&mut message) {
        Ok(length) if (length as u64) < MESSAGE_BYTES_MAX => Ok(message),
        Ok(_) => Err(refuse("is too large after decompression")),
        Err(error) => Err(refuse(&format!("cannot be decompressed: {error}"))),
    }
}

/// Types such as `Timestamp` and `Struct` have their own forms in JSON.
fn is_well_known(message: &MessageDescriptor) -> bool {
    message.package_name() == "google.protobuf" && message.name() != "Empty" && wrapped(message).is_none()
}

/// The type in a wrapper such as `StringValue`. As a field, a wrapper is its value; as a whole message, it
/// has the field `value`.
fn wrapped(message: &MessageDescriptor) -> Option<Kind> {
    if message.parent_file().name() != "google/protobuf/wrappers.proto" {
        return None;
    }
    Some(message.get_field(1)?.kind())
}

/// The type of a field, or of the values in a list or a map.
fn item_kind(field: &FieldDescriptor) -> Kind {
    match field.kind() {
        Kind::Message(entry) if field.is_map() => item_kind(&entry.map_entry_value_field()),
        Kind::Message(message) => wrapped(&message).unwrap_or(Kind::Message(message)),
        kind => kind,
    }
}

fn unknown_field(message: &MessageDescriptor, name: &str) -> GrpcError {
    let known = message.fields().map(|field| field.name().to_owned()).collect::<Vec<_>>().join(", ");
    GrpcError::Name(format!(
        "{} has no field `{name}`; it has {}",
        message.name(),
        if known.is_empty() { "none" } else { &known }
    ))
}

/// Converts the texts of the type `bytes` in a value, as far as `convert` can. Fails at a field that the type
/// lacks.
fn convert_bytes(json: &mut Json, kind: &Kind, convert: fn(&str) -> Option<String>) -> Result<(), GrpcError> {
    match (json, kind) {
        (Json::Array(items), _) => {
            items.iter_mut().try_for_each(|item| convert_bytes(item, kind, convert))?;
        }
        (Json::String(text), Kind::Bytes) => {
            if let Some(converted) = convert(text) {
                *text = converted;
            }
        }
        (Json::Object(fields), Kind::Message(message)) if !is_well_known(message) => {
            for (name, value) in fields {
                let field = message.get_field_by_name(name).or_else(|| message.get_field_by_json_name(name));
                let field = field.ok_or_else(|| unknown_field(message, name))?;
                let items = match value {
                    Json::Object(map) if field.is_map() => map.values_mut().collect(),
                    value => vec![value],
                };
                items.into_iter().try_for_each(|item| convert_bytes(item, &item_kind(&field), convert))?;
            }
        }
        _ => {}
    }
    Ok(())
}

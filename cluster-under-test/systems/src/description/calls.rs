//! Checks the gRPC calls of a description against its `.proto` files, so that a wrong name is an error before
//! the boot.

use evidence::text::joined;

use super::http_kv::HttpKvOptions;
use super::pattern::Pattern;
use super::request::RequestLine;
use super::validate::{Checked, FieldError};
use super::{DescriptionFile, fill};
use crate::protocol::grpc::{Call, GrpcError, Schema};

impl DescriptionFile {
    fn schema(&self) -> Result<Schema, GrpcError> {
        let Some(names) = self.description.client.store().and_then(|store| store.proto.as_ref()) else {
            return Err(GrpcError::Schema("write an HTTP method and a path, such as `GET /status`; gRPC needs `proto` in the client's table".to_owned()));
        };
        let directory = self.directory().map_err(|error| GrpcError::Schema(error.message))?;
        Schema::from_paths(
            names.all().iter().map(|name| directory.join(fill(name, &|name| self.value(name, None)))),
        )
    }

    /// Returns the method that a request calls; `None` for a plain HTTP request.
    pub(super) fn call(&self, line: &RequestLine) -> Result<Option<Call>, GrpcError> {
        line.grpc_method().map(|name| self.schema()?.call(name)).transpose()
    }

    pub(super) fn check_calls(&self) -> Checked {
        if let Some(store) = self.description.client.store() {
            self.check_client_calls(store)?;
        }

        for (field, _, spec) in self.description.all_specs() {
            let Some(line) = &spec.request else { continue };
            let Some(call) = self.call(line).map_err(FieldError::at(&field))? else { continue };
            // A placeholder outside of quotes can have any type, so only the names are checked.
            call.parse(&example(&spec.body)).map_err(FieldError::at(&field))?;

            let own = spec.expect.iter().chain(spec.save.values()).flat_map(Pattern::pointers);
            let mut pointers: Vec<_> = own.chain(&spec.list).cloned().collect();
            if let Some(list) = &spec.list {
                let of_item =
                    spec.id.iter().chain(&spec.learner).chain(&spec.leaving).flat_map(Pattern::pointers);
                pointers.extend(of_item.map(|pointer| format!("{list}/0{pointer}")));
            }
            pointers
                .iter()
                .try_for_each(|pointer| call.check_pointer(pointer))
                .map_err(FieldError::at(&field))?;

            for table in self.description.leader.iter().filter(|table| table.status_spec() == Some(spec)) {
                for (name, pattern) in table.patterns() {
                    check_pointers(pattern, &[&call]).map_err(FieldError::at(&format!("leader.{name}")))?;
                }
            }
        }
        Ok(())
    }

    fn check_client_calls(&self, store: &HttpKvOptions) -> Checked {
        let at = |name: &str| FieldError::at(&self.description.client.field(name));
        if store.proto.is_some() {
            self.schema().map_err(at("proto"))?;
        }

        let checked = |[field, body_field]: [&str; 2], line: Option<&RequestLine>, body: &str| {
            let call = line.map_or(Ok(None), |line| self.call(line)).map_err(at(field))?;
            call.iter().try_for_each(|call| call.encode(&example(body)).map(drop)).map_err(at(body_field))?;
            Ok(call)
        };
        let read = checked(["read", "read_body"], Some(&store.read), &store.read_body)?;
        let write = checked(["write", "body"], Some(&store.write), &store.body)?;
        let cas =
            checked(["cas", "cas_body"], store.cas.as_ref(), store.cas_body.as_ref().unwrap_or(&store.body))?;
        let optional = |fields, request: Option<(&RequestLine, &String)>| {
            request.map_or(Ok(None), |(line, body)| checked(fields, Some(line), body))
        };
        let delete = optional(["delete", "delete_body"], store.delete_request())?;
        let add = optional(["add", "add_body"], store.add_request())?;
        checked(["local_read", "read_body"], store.local_read.as_ref(), &store.read_body)?;

        let has_refusal = store.not_leader.is_some() || store.refused != HttpKvOptions::default().refused;
        if write.is_some() && !has_refusal && store.redirect.iter().flat_map(Pattern::pointers).count() > 0 {
            return Err(FieldError::at(&self.description.client.field("redirect"))(
                "a response with the status OK is not a redirect; add `not_leader`",
            ));
        }

        // Check the JSON pointers of each pattern against the calls to whose responses the pattern applies.
        let calls = [read, write, delete, add, cas];
        for (field, pattern, calls) in [
            ("value", Some(&store.value), &calls[..1]),
            ("revision", store.revision.as_ref(), &calls[..1]),
            ("absent", Some(&store.absent), &calls[..1]),
            ("written", store.written.as_ref(), &calls[1..]),
            ("conflict", Some(&store.conflict), &calls[4..]),
            ("refused", Some(&store.refused), &calls),
            ("not_leader", store.not_leader.as_ref(), &calls),
            ("redirect", store.redirect.as_ref(), &calls),
        ] {
            let calls: Vec<_> = calls.iter().flatten().collect();
            pattern.map_or(Ok(()), |pattern| check_pointers(pattern, &calls)).map_err(at(field))?;
        }
        Ok(())
    }
}

fn example(body: &str) -> String {
    fill(body, &|_| Some("1".to_owned()))
}

/// Each pointer must fit the response to one of the calls.
fn check_pointers(pattern: &Pattern, calls: &[&Call]) -> Result<(), GrpcError> {
    for pointer in pattern.pointers() {
        let errors: Vec<_> = calls.iter().filter_map(|call| call.check_pointer(pointer).err()).collect();
        if !errors.is_empty() && errors.len() == calls.len() {
            return Err(GrpcError::Name(joined(&errors, ". ")));
        }
    }
    Ok(())
}

//! Compiles `.proto` files, and finds their methods.
//!
//! Real files import options for code generators, such as `gogoproto/gogo.proto`, which are rarely shipped
//! with them. Options do not change a message on the wire. So they are ignored, and an import may be missing
//! unless one of its types is used.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use parking_lot::Mutex;
use prost_reflect::prost_types::{DescriptorProto, EnumDescriptorProto, UninterpretedOption};
use prost_reflect::{DescriptorPool, MethodDescriptor};
use protox::Compiler;
use protox::file::{File, FileResolver, GoogleFileResolver};

use super::{Call, GrpcError};

/// The methods of some `.proto` files.
pub(crate) struct Schema(Vec<MethodDescriptor>);

impl Schema {
    /// Compiles each file once per process.
    pub(crate) fn from_paths(paths: impl Iterator<Item = PathBuf>) -> Result<Self, GrpcError> {
        static COMPILED: Mutex<BTreeMap<PathBuf, DescriptorPool>> = Mutex::new(BTreeMap::new());
        let mut compiled = COMPILED.lock();
        let mut methods = Vec::new();
        for path in paths {
            if !compiled.contains_key(&path) {
                compiled.insert(path.clone(), compile(&path)?);
            }
            for service in compiled[&path].services() {
                methods.extend(service.methods());
            }
        }
        Ok(Self(methods))
    }

    /// Finds `Service/Method` or `package.Service/Method`. An error lists the methods that exist.
    pub(crate) fn call(&self, name: &str) -> Result<Call, GrpcError> {
        let is_unary =
            |method: &&MethodDescriptor| !method.is_client_streaming() && !method.is_server_streaming();
        let calls = self.0.iter().filter(is_unary).cloned().map(Call);
        let end = format!(".{name}");
        let mut named: Vec<_> =
            calls.clone().filter(|call| format!(".{}", call.name()).ends_with(&end)).collect();
        named.dedup_by_key(|call| call.name());
        let problem = match named.len() {
            1 => return Ok(named.remove(0)),
            0 => "there is no unary method",
            _ => "several packages have",
        };
        Err(GrpcError::Name(format!(
            "{problem} `{name}`; choose one of {}",
            calls.map(|call| call.name()).collect::<Vec<_>>().join(", ")
        )))
    }
}

fn compile(path: &Path) -> Result<DescriptorPool, GrpcError> {
    let path = path
        .canonicalize()
        .map_err(|error| GrpcError::Schema(format!("cannot read {}: {error}", path.display())))?;
    let mut compiler = Compiler::with_file_resolver(Imports(path.clone()));
    match compiler.open_file(path.file_name().unwrap_or_default()) {
        Ok(compiler) => Ok(compiler.descriptor_pool()),
        // This form has the line and the column.
        Err(error) if error.is_parse() => Err(GrpcError::Schema(format!("{error:?}"))),
        Err(error) => Err(GrpcError::Schema(format!(
            "{error:?}; imports are searched beside {} and above it",
            path.display()
        ))),
    }
}

/// Finds the imports of this file.
struct Imports(PathBuf);

impl Imports {
    /// An import may begin with the name of its repository, which a checkout need not have.
    fn find(&self, mut name: &str) -> Option<PathBuf> {
        loop {
            let found = self.0.ancestors().skip(1).map(|above| above.join(name)).find(|path| path.is_file());
            if found.is_some() {
                return found;
            }
            (_, name) = name.split_once('/').filter(|(_, rest)| rest.contains('/'))?;
        }
    }
}

impl FileResolver for Imports {
    fn open_file(&self, name: &str) -> Result<File, protox::Error> {
        if let Ok(well_known) = GoogleFileResolver::new().open_file(name) {
            return Ok(well_known);
        }
        let Some(path) = self.find(name) else { return File::from_source(name, "") };
        // Like `protoc`, this accepts any bytes in a comment.
        let (text, _) =
            crate::file::read_with_invalid_bytes(&path).map_err(|error| protox::Error::new(error.message))?;
        if text.lines().any(declares_edition) {
            return Err(protox::Error::new(format!(
                "{name}: Protobuf editions are not supported; use a copy with `syntax` proto3 in place of `edition`, and \
                 with `optional` before each field whose presence matters; or use a client program, as in examples/tls/tls.toml"
            )));
        }
        let mut file = File::from_source(name, &text)?.file_descriptor_proto().clone();
        file.options = None;
        remove_options(&mut file.message_type, &mut file.enum_type);
        for service in &mut file.service {
            service.options = None;
            service.method.iter_mut().for_each(|method| method.options = None);
        }
        Ok(File::from_file_descriptor_proto(file))
    }
}

fn declares_edition(line: &str) -> bool {
    line.split_once('=')
        .is_some_and(|(name, value)| name.trim() == "edition" && value.trim().starts_with(['"', '\'']))
}

/// Removes all options except the built-in ones that belong to a type, such as `map_entry` and `allow_alias`.
fn remove_options(messages: &mut [DescriptorProto], enums: &mut [EnumDescriptorProto]) {
    let is_built_in = |option: &UninterpretedOption| option.name.iter().all(|part| !part.is_extension);
    for message in messages {
        message.options.iter_mut().for_each(|options| options.uninterpreted_option.retain(is_built_in));
        message.field.iter_mut().for_each(|field| field.options = None);
        message.oneof_decl.iter_mut().for_each(|oneof| oneof.options = None);
        remove_options(&mut message.nested_type, &mut message.enum_type);
    }
    for enumeration in enums {
        enumeration.options.iter_mut().for_each(|options| options.uninterpreted_option.retain(is_built_in));
        enumeration.value.iter_mut().for_each(|value| value.options = None);
    }
}

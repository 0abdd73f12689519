//! Requests and responses of ZooKeeper's protocol. Numbers are big-endian, and every string and list begins with its
//! length.
//!
//! In this module, functions that parse a response return `None` if the response is invalid.

/// A request, with its type in the protocol and its encoded fields.
pub(super) struct ZkRequest {
    kind: i32,
    fields: Vec<u8>,
}

const CREATE: i32 = 1;
const DELETE: i32 = 2;
const GET: i32 = 4;
const SET: i32 = 5;
const CHILDREN: i32 = 8;
const SYNC: i32 = 9;
const CHECK: i32 = 13;
const WRITE_ALL: i32 = 14;
const GET_ALL: i32 = 22;
/// The type that marks the end of a list of operations, or an operation that was not executed.
const ERROR: i32 = -1;

/// The version number that matches every version of a znode.
const ANY_VERSION: i32 = -1;
/// The flags of a new znode. Without flags, the znode is persistent and has exactly the given name.
const EPHEMERAL: i32 = 1;
const SEQUENTIAL: i32 = 2;
/// The number that a notification about a changed znode contains instead of a request number.
pub(super) const NOTIFICATION: i32 = -1;
/// The access rights of a new znode: every client may do everything.
const ALL_PERMISSIONS: i32 = 31;
/// The length of a znode's metadata in a response, and the offset of the version in these metadata, both in bytes.
const STAT: usize = 68;
const STAT_VERSION: usize = 32;

/// The reason why a server has rejected a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Rejection {
    NoNode,
    BadVersion,
    NodeExists,
}

/// The error code for a request that was not executed because its session had expired.
pub(super) const SESSION_EXPIRED: i32 = -112;

/// Converts an error code to a rejection. Returns `None` if the server may have executed the request.
pub(super) fn rejection(error: i32) -> Option<Rejection> {
    match error {
        -101 => Some(Rejection::NoNode),
        -103 => Some(Rejection::BadVersion),
        -110 => Some(Rejection::NodeExists),
        _ => None,
    }
}

/// The ID and password with which a client resumes a session. If the ID and the password consist of zeros, the server
/// opens a new session.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct SessionId {
    pub(super) number: [u8; 8],
    pub(super) password: [u8; 16],
}

/// Encodes the request that opens or resumes a session. The session expires after `timeout_ms` milliseconds without a
/// request.
pub(super) fn connect(timeout_ms: i32, SessionId { number, password }: &SessionId) -> Vec<u8> {
    // The first 12 bytes of the request are zero: the version of the protocol (4 bytes), and the last transaction ID
    // that the client has received (8 bytes).
    let opening = [0; 12].into_iter().chain(timeout_ms.to_be_bytes());
    // The last byte of the request is 0, because the client does not accept a read-only server.
    let session = number.iter().copied().chain(16_i32.to_be_bytes()).chain(*password).chain([0]);
    opening.chain(session).collect()
}

/// Parses the response to [`connect`]. Returns `None` if the timeout in the response is 0, because the session has
/// expired or was rejected.
pub(super) fn connected(answer: &[u8]) -> Option<SessionId> {
    let mut answer = ZkReader(answer);
    let _version = answer.int()?;
    if answer.int()? <= 0 {
        return None;
    }
    let number = answer.take(8)?.try_into().expect("eight bytes were taken");
    Some(SessionId { number, password: answer.bytes()?.try_into().ok()? })
}

impl ZkRequest {
    fn new(kind: i32) -> Self {
        Self { kind, fields: Vec::new() }
    }

    fn int(mut self, number: i32) -> Self {
        self.fields.extend(number.to_be_bytes());
        self
    }

    fn bytes(self, bytes: &[u8]) -> Self {
        let length = i32::try_from(bytes.len()).expect("requests are shorter than 2 GiB");
        let mut with_length = self.int(length);
        with_length.fields.extend(bytes);
        with_length
    }

    fn bool_false(mut self) -> Self {
        self.fields.push(0);
        self
    }

    /// Returns a request that creates a persistent znode.
    pub(super) fn create(path: &str, data: &[u8]) -> Self {
        Self::create_of_kind(path, data, 0)
    }

    /// Returns a request that creates a znode whose name ends with an increasing number. ZooKeeper deletes this znode
    /// when the session ends.
    pub(super) fn create_numbered(path: &str) -> Self {
        Self::create_of_kind(path, b"", EPHEMERAL | SEQUENTIAL)
    }

    fn create_of_kind(path: &str, data: &[u8], kind: i32) -> Self {
        let rights = Self::new(CREATE).bytes(path.as_bytes()).bytes(data).int(1).int(ALL_PERMISSIONS);
        rights.bytes(b"world").bytes(b"anyone").int(kind)
    }

    pub(super) fn delete(path: &str) -> Self {
        Self::new(DELETE).bytes(path.as_bytes()).int(ANY_VERSION)
    }

    /// Returns a request that reads a znode without watching it.
    pub(super) fn get(path: &str) -> Self {
        Self::new(GET).bytes(path.as_bytes()).bool_false()
    }

    /// Returns a request that reads a znode, and asks for one notification when this znode is changed or deleted.
    pub(super) fn watch(path: &str) -> Self {
        let mut watch = Self::new(GET).bytes(path.as_bytes());
        watch.fields.push(1);
        watch
    }

    /// Returns a request that writes a znode if the znode has this version. `None` matches every version.
    pub(super) fn set(path: &str, data: &[u8], version: Option<i32>) -> Self {
        Self::new(SET).bytes(path.as_bytes()).bytes(data).int(version.unwrap_or(ANY_VERSION))
    }

    pub(super) fn children(path: &str) -> Self {
        Self::new(CHILDREN).bytes(path.as_bytes()).bool_false()
    }

    /// Returns a request that makes the server catch up with its leader.
    pub(super) fn sync() -> Self {
        Self::new(SYNC).bytes(b"/")
    }

    /// Creates an operation for [`ZkRequest::write_all`] that succeeds only if the znode has this version. If `version`
    /// is `None`, the znode only has to exist.
    pub(super) fn check(path: &str, version: Option<i32>) -> Self {
        Self::new(CHECK).bytes(path.as_bytes()).int(version.unwrap_or(ANY_VERSION))
    }

    /// Returns a request that executes all of these operations atomically.
    pub(super) fn write_all(steps: &[Self]) -> Self {
        Self::list(WRITE_ALL, steps)
    }

    /// Returns a request that reads several znodes at the same moment, each as with [`ZkRequest::get`].
    pub(super) fn get_all(steps: &[Self]) -> Self {
        Self::list(GET_ALL, steps)
    }

    fn list(kind: i32, steps: &[Self]) -> Self {
        let mut list = Self::new(kind);
        for Self { kind, fields } in steps {
            list = list.int(*kind).bool_false().int(ERROR);
            list.fields.extend(fields);
        }
        list.fields.extend(ERROR.to_be_bytes().into_iter().chain([1]).chain(ERROR.to_be_bytes()));
        list
    }

    /// Encodes the request with this number, which its response will also contain.
    pub(super) fn numbered(&self, number: i32) -> Vec<u8> {
        [&number.to_be_bytes()[..], &self.kind.to_be_bytes(), &self.fields].concat()
    }
}

/// The body of a response.
#[derive(Debug)]
pub(super) struct ZkReply(Vec<u8>);

/// The data and the version of a znode.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Znode {
    pub(super) data: Vec<u8>,
    pub(super) version: i32,
}

impl ZkReply {
    /// Parses a response into the number of the request, the error code (0 for success) and the body.
    pub(super) fn read(answer: &[u8]) -> Option<(i32, i32, Self)> {
        let mut reader = ZkReader(answer);
        let number = reader.int()?;
        let _transaction = reader.take(8)?;
        let error = reader.int()?;
        Some((number, error, Self(reader.0.to_vec())))
    }

    /// Parses the response to [`ZkRequest::get`].
    pub(super) fn node(&self) -> Option<Znode> {
        ZkReader(&self.0).node()
    }

    /// Parses the response to [`ZkRequest::create`] and returns the path of the new znode.
    pub(super) fn path(&self) -> Option<String> {
        String::from_utf8(ZkReader(&self.0).bytes()?.to_vec()).ok()
    }

    /// Parses the response to [`ZkRequest::children`].
    pub(super) fn names(&self) -> Option<Vec<String>> {
        let mut reader = ZkReader(&self.0);
        let names = reader.int()?;
        (0..names).map(|_| String::from_utf8(reader.bytes()?.to_vec()).ok()).collect()
    }

    /// Parses the response to [`ZkRequest::get_all`]. A znode that does not exist is `None`.
    pub(super) fn nodes(&self) -> Option<Vec<Option<Znode>>> {
        let mut reader = ZkReader(&self.0);
        let mut nodes = Vec::new();
        while let Some(kind) = reader.step()? {
            nodes.push(match kind {
                GET => Some(reader.node()?),
                ERROR if rejection(reader.int()?) == Some(Rejection::NoNode) => None,
                _ => return None,
            });
        }
        Some(nodes)
    }

    /// Parses the response to [`ZkRequest::write_all`]: success, or the error code of the operation that failed.
    pub(super) fn all_written(&self) -> Option<Result<(), i32>> {
        let mut reader = ZkReader(&self.0);
        let mut errors = Vec::new();
        while let Some(kind) = reader.step()? {
            if kind != ERROR {
                // Either all operations were executed or none, so one success means that all operations succeeded.
                return Some(Ok(()));
            }
            errors.push(reader.int()?);
        }
        // Operations before the failed operation have the error code 0. Operations after the failed operation have the
        // error code `NOT_TRIED`.
        const NOT_TRIED: i32 = -2;
        errors.into_iter().find(|error| ![0, NOT_TRIED].contains(error)).map(Err)
    }
}

/// The bytes of a response that have not been parsed yet.
struct ZkReader<'a>(&'a [u8]);

impl<'a> ZkReader<'a> {
    fn take(&mut self, length: usize) -> Option<&'a [u8]> {
        let (taken, rest) = self.0.split_at_checked(length)?;
        self.0 = rest;
        Some(taken)
    }

    fn int(&mut self) -> Option<i32> {
        self.take(4).map(|bytes| i32::from_be_bytes(bytes.try_into().expect("four bytes were taken")))
    }

    fn bytes(&mut self) -> Option<&'a [u8]> {
        // A null value has the length -1.
        let length = self.int()?.max(0);
        self.take(usize::try_from(length).expect("the length is not negative"))
    }

    fn node(&mut self) -> Option<Znode> {
        let data = self.bytes()?.to_vec();
        let version = ZkReader(&self.take(STAT)?[STAT_VERSION..]).int()?;
        Some(Znode { data, version })
    }

    /// Parses the header of the next result in a list, and returns the type of the result. Returns `Some(None)` at the
    /// end of the list.
    #[expect(clippy::option_option, reason = "the end of a list is not an invalid list")]
    fn step(&mut self) -> Option<Option<i32>> {
        let kind = self.int()?;
        let is_end = self.take(1)? == [1];
        let _error = self.int()?;
        Some((!is_end).then_some(kind))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ints(numbers: &[i32]) -> Vec<u8> {
        numbers.iter().flat_map(|number| number.to_be_bytes()).collect()
    }

    /// Encodes the result of one operation in a list.
    fn step(kind: i32, rest: &[u8]) -> Vec<u8> {
        [&kind.to_be_bytes()[..], &[0], &ints(&[0]), rest].concat()
    }

    fn end() -> Vec<u8> {
        [&ERROR.to_be_bytes()[..], &[1], &ERROR.to_be_bytes()].concat()
    }

    fn node(data: &[u8], version: i32) -> Vec<u8> {
        let mut stat = vec![0; STAT];
        stat[STAT_VERSION..STAT_VERSION + 4].copy_from_slice(&version.to_be_bytes());
        [&ints(&[i32::try_from(data.len()).expect("short")]), data, &stat].concat()
    }

    #[test]
    fn a_request_has_its_number_kind_and_fields() {
        let sent = ZkRequest::set("/r1", b"7", Some(2)).numbered(9);
        assert_eq!(sent, [&ints(&[9, SET, 3])[..], b"/r1", &ints(&[1]), b"7", &ints(&[2])].concat());
    }

    #[test]
    fn an_expired_session_has_the_timeout_zero() {
        let answer =
            |timeout_ms| [ints(&[0, timeout_ms]), vec![5; 8], ints(&[16]), vec![7; 16], vec![0]].concat();
        let session_id = SessionId { number: [5; 8], password: [7; 16] };
        assert_eq!(connected(&answer(2000)), Some(session_id.clone()));
        assert_eq!(connected(&answer(0)), None);
        // The request to resume a session contains the same fields as the response, and also the last transaction ID.
        assert_eq!(connect(2000, &session_id)[16..], answer(2000)[8..]);
    }

    #[test]
    fn a_node_is_read_with_its_version() {
        let bytes = [ints(&[9]), vec![0; 8], ints(&[0]), node(b"7", 3)].concat();
        let (number, error, answer) = ZkReply::read(&bytes).expect("the response is valid");
        assert_eq!((number, error), (9, 0));
        assert_eq!(answer.node(), Some(Znode { data: b"7".to_vec(), version: 3 }));
        assert_eq!(ZkReply(b"\0\0".to_vec()).node(), None, "the response is incomplete");
    }

    #[test]
    fn a_list_of_nodes_may_contain_missing_ones() {
        let missing = step(ERROR, &ints(&[-101]));
        let lists = ZkReply([step(GET, &node(b"[1]", 0)), missing, end()].concat());
        assert_eq!(lists.nodes(), Some(vec![Some(Znode { data: b"[1]".to_vec(), version: 0 }), None]));
        let denied = ZkReply([step(ERROR, &ints(&[-102])), end()].concat());
        assert_eq!(denied.nodes(), None, "only NoNode means that a node does not exist");
    }

    #[test]
    fn a_failed_transaction_returns_the_error_of_the_operation_that_failed() {
        let failed = [0, -103, -2].map(|error| step(ERROR, &ints(&[error]))).concat();
        assert_eq!(ZkReply([failed, end()].concat()).all_written(), Some(Err(-103)));
        assert_eq!(ZkReply([step(CHECK, &[]), end()].concat()).all_written(), Some(Ok(())));
        assert_eq!(ZkReply(end()).all_written(), None);
    }
}

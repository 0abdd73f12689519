//! Keeps the values of a file in little memory, so that the file is parsed only once.
//!
//! An [`Edn`] needs 32 bytes, and an allocation for each word and collection. Here, a value is a [`Node`] of
//! 8 bytes. Each word is kept once, however often it occurs, and the elements of all collections share one
//! vector.

use std::borrow::Cow;
use std::cmp::Ordering;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use evidence::history::Edn;
use indexmap::IndexSet;
use rustc_hash::FxBuildHasher;

/// A value, or its position in [`Forms`]. Two values that are not collections are equal if and only if their
/// nodes are.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) enum Node {
    #[default]
    Nil,
    Small(i32),
    Large(u32),
    Text(u32),
    Keyword(u32),
    Symbol(u32),
    Sequence(u32),
    /// The keys and the values follow each other in turn.
    Map(u32),
}

/// A value that has just been read. Most fields of an event are needed only once, and are never stored.
#[derive(Debug)]
pub(crate) enum Item<'t> {
    Nil,
    Integer(i128),
    Text(Cow<'t, str>),
    Keyword(&'t str),
    Symbol(Cow<'t, str>),
    /// A collection, which was stored while it was read.
    Collection(Node),
}

impl Item<'_> {
    /// Like [`Edn::word`].
    pub(crate) fn word(&self) -> Option<&str> {
        match self {
            Item::Text(word) | Item::Symbol(word) => Some(word),
            Item::Keyword(word) => Some(word),
            Item::Nil | Item::Integer(_) | Item::Collection(_) => None,
        }
    }

    /// Returns the value as a tree. `forms` has the elements of a collection.
    pub(crate) fn into_edn(self, forms: &Forms) -> Edn {
        match self {
            Item::Nil => Edn::Nil,
            Item::Integer(number) => Edn::Integer(number),
            Item::Text(text) => Edn::Text(text.into()),
            Item::Keyword(name) => Edn::Keyword(name.to_owned()),
            Item::Symbol(name) => Edn::Symbol(name.into_owned()),
            Item::Collection(node) => forms.get(node).to_edn(),
        }
    }
}

/// The kinds of collections. Equal sets and equal maps must be equal forms, so their elements are sorted.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Collection {
    Sequence,
    Set,
    Map,
}

/// The values of a file.
#[derive(Default)]
pub(crate) struct Forms {
    /// The history shares the strings that it needs.
    words: IndexSet<Arc<str>, FxBuildHasher>,
    integers: IndexSet<i128, FxBuildHasher>,
    elements: Vec<Node>,
    /// The end of each collection in `elements`.
    ends: Vec<u32>,
    /// The elements of the collections that are being read, those of the innermost last.
    pub(super) unfinished: Vec<Node>,
}

fn position(index: usize) -> u32 {
    u32::try_from(index).expect("the words, collections and elements in memory are counted in 32 bits")
}

impl Forms {
    pub(crate) fn get(&self, node: Node) -> Form<'_> {
        Form { forms: self, node }
    }

    #[inline]
    pub(super) fn add(&mut self, item: &Item<'_>) -> Node {
        match item {
            Item::Nil => Node::Nil,
            &Item::Integer(number) => match i32::try_from(number) {
                Ok(small) => Node::Small(small),
                Err(_) => Node::Large(position(self.integers.insert_full(number).0)),
            },
            Item::Text(text) => Node::Text(self.add_word(text)),
            Item::Keyword(name) => Node::Keyword(self.add_word(name)),
            Item::Symbol(name) => Node::Symbol(self.add_word(name)),
            &Item::Collection(node) => node,
        }
    }

    pub(super) fn add_word(&mut self, word: &str) -> u32 {
        position(self.words.get_index_of(word).unwrap_or_else(|| self.words.insert_full(word.into()).0))
    }

    /// Returns the word at a position that [`Forms::add_word`] has returned.
    pub(super) fn word(&self, position: u32) -> &str {
        &self.words[position as usize]
    }

    /// Makes a collection of the `unfinished` elements from `start` on.
    pub(super) fn finish(&mut self, kind: Collection, start: usize) -> Node {
        if kind != Collection::Sequence {
            let mut unfinished = std::mem::take(&mut self.unfinished);
            self.sort(kind, &mut unfinished[start..]);
            self.unfinished = unfinished;
        }

        self.elements.extend_from_slice(&self.unfinished[start..]);
        self.unfinished.truncate(start);
        self.ends.push(position(self.elements.len()));

        let last = position(self.ends.len() - 1);
        if kind == Collection::Map { Node::Map(last) } else { Node::Sequence(last) }
    }

    fn sort(&self, kind: Collection, nodes: &mut [Node]) {
        if kind == Collection::Map {
            let entries = nodes.as_chunks_mut::<2>().0;
            return entries.sort_unstable_by_key(|entry| entry.map(|node| self.get(node)));
        }

        // Large sets have numbers, which are sorted several times faster by themselves.
        let small = |node: &Node| if let Node::Small(number) = *node { Some(number) } else { None };
        let Some(mut numbers) = nodes.iter().map(small).collect::<Option<Vec<i32>>>() else {
            return nodes.sort_unstable_by_key(|&node| self.get(node));
        };
        numbers.sort_unstable();
        for (node, number) in nodes.iter_mut().zip(numbers) {
            *node = Node::Small(number);
        }
    }
}

/// A stored value. Its methods, its equality and its order are those of [`Edn`].
#[derive(Clone, Copy)]
pub(crate) struct Form<'a> {
    forms: &'a Forms,
    node: Node,
}

impl<'a> Form<'a> {
    pub(crate) fn is_nil(self) -> bool {
        self.node == Node::Nil
    }

    pub(crate) fn is_map(self) -> bool {
        matches!(self.node, Node::Map(_))
    }

    pub(crate) fn is_sequence(self) -> bool {
        matches!(self.node, Node::Sequence(_))
    }

    /// Returns nil, in place of a value that was not recorded.
    pub(crate) fn nil(self) -> Form<'a> {
        self.forms.get(Node::Nil)
    }

    pub(crate) fn unless_nil(self) -> Option<Form<'a>> {
        (!self.is_nil()).then_some(self)
    }

    /// Returns the text of a keyword, a string or a symbol.
    pub(crate) fn word(self) -> Option<&'a str> {
        let (Node::Text(word) | Node::Keyword(word) | Node::Symbol(word)) = self.node else { return None };
        Some(self.forms.word(word))
    }

    /// Returns the text of a string.
    pub(crate) fn text(self) -> Option<&'a str> {
        if let Node::Text(word) = self.node { Some(self.forms.word(word)) } else { None }
    }

    #[inline]
    pub(crate) fn integer(self) -> Option<i128> {
        match self.node {
            Node::Small(number) => Some(number.into()),
            Node::Large(_) => self.to_edn().integer(),
            _ => None,
        }
    }

    /// Returns the elements of a vector, a list or a set.
    pub(crate) fn elements(self) -> Option<impl ExactSizeIterator<Item = Form<'a>> + Clone> {
        self.is_sequence().then(|| self.parts())
    }

    /// Returns the elements of a sequence that has exactly this many.
    pub(crate) fn array<const N: usize>(self) -> Option<[Form<'a>; N]> {
        let nodes: &[Node; N] = self.nodes().try_into().ok().filter(|_| self.is_sequence())?;
        Some(std::array::from_fn(|index| self.forms.get(nodes[index])))
    }

    /// Returns one element of a sequence.
    pub(crate) fn element(self, index: usize) -> Option<Form<'a>> {
        self.nodes().get(index).filter(|_| self.is_sequence()).map(|&node| self.forms.get(node))
    }

    /// Returns whether this is a map that has a name as a key.
    pub(crate) fn has_key(self, name: &str) -> bool {
        self.is_map() && self.parts().step_by(2).any(|key| key.word() == Some(name))
    }

    pub(crate) fn shown(self) -> String {
        self.to_edn().shown()
    }

    pub(crate) fn to_edn(self) -> Edn {
        let word = |word| self.forms.word(word).to_owned();
        match self.node {
            Node::Nil => Edn::Nil,
            Node::Small(number) => Edn::Integer(number.into()),
            Node::Large(number) => Edn::Integer(self.forms.integers[number as usize]),
            Node::Text(text) => Edn::Text(self.forms.words[text as usize].clone()),
            Node::Keyword(name) => Edn::Keyword(word(name)),
            Node::Symbol(name) => Edn::Symbol(word(name)),
            Node::Sequence(_) => Edn::Sequence(self.parts().map(Form::to_edn).collect()),
            Node::Map(_) => {
                let entry = |entry: &[Node; 2]| entry.map(|node| self.forms.get(node).to_edn()).into();
                Edn::Map(self.nodes().as_chunks().0.iter().map(entry).collect())
            }
        }
    }

    /// Returns the elements of a sequence, the keys and values of a map, and nothing for other values.
    fn nodes(self) -> &'a [Node] {
        let (Node::Sequence(index) | Node::Map(index)) = self.node else { return &[] };
        let Forms { elements, ends, .. } = self.forms;
        let start = index.checked_sub(1).map_or(0, |previous| ends[previous as usize]);
        &elements[start as usize..ends[index as usize] as usize]
    }

    fn parts(self) -> impl ExactSizeIterator<Item = Form<'a>> + Clone {
        self.nodes().iter().map(move |&node| self.forms.get(node))
    }
}

impl Ord for Form<'_> {
    fn cmp(&self, other: &Self) -> Ordering {
        match (self.node, other.node) {
            (Node::Text(_), Node::Text(_))
            | (Node::Keyword(_), Node::Keyword(_))
            | (Node::Symbol(_), Node::Symbol(_)) => self.word().cmp(&other.word()),
            (Node::Sequence(_), Node::Sequence(_)) | (Node::Map(_), Node::Map(_)) => {
                self.parts().cmp(other.parts())
            }
            _ => self.to_edn().cmp(&other.to_edn()),
        }
    }
}

impl PartialOrd for Form<'_> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Form<'_> {
    fn eq(&self, other: &Self) -> bool {
        match (self.node, other.node) {
            (Node::Sequence(_), Node::Sequence(_)) | (Node::Map(_), Node::Map(_)) => {
                self.parts().eq(other.parts())
            }
            (one, other) => one == other,
        }
    }
}

impl Eq for Form<'_> {}

impl Hash for Form<'_> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        match self.node {
            Node::Sequence(_) | Node::Map(_) => self.parts().for_each(|part| part.hash(state)),
            atom => atom.hash(state),
        }
    }
}

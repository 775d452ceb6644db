//! A persistent radix tree of resource patterns.
//!
//! It finds all patterns that cover a name in one pass over the name, however many there are.
//! Nothing recurses, since nested prefixes can make the tree as deep as a name is long.

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::{iter, mem};

use super::acl::WILDCARD;

/// Maps patterns to values. A pattern that is absent has the default value.
///
/// This is also the type of a node. Each node other than the root has a value, or at least two
/// children. A clone shares the children, and an update copies the shared nodes on its path.
#[derive(Clone, Default)]
pub(super) struct PatternTree<V> {
    /// The whole name, which starts with the parent's. It is empty in the root.
    name: Arc<[u8]>,
    literal: V,
    prefixed: V,
    /// Sorted by the byte that follows `name` in the child's name.
    children: Vec<(u8, Arc<Self>)>,
}

impl<V> PatternTree<V> {
    /// The values of the patterns that cover `name`, among default values.
    pub(super) fn covering(&self, name: &[u8]) -> impl Iterator<Item = &V> {
        let values = self.path(name).flat_map(|node| {
            let literal = (node.name.len() == name.len()).then_some(&node.literal);
            iter::once(&node.prefixed).chain(literal)
        });
        values.chain(self.wildcard())
    }

    /// The values of the `PREFIXED` patterns that cover `name`, among default values.
    pub(super) fn prefixes(&self, name: &[u8]) -> impl Iterator<Item = &V> {
        self.path(name).map(|node| &node.prefixed)
    }

    pub(super) fn wildcard(&self) -> Option<&V> {
        self.child(WILDCARD.as_bytes()).map(|node| &node.literal)
    }

    /// Each name with the values of its `LITERAL` and its `PREFIXED` pattern. Allocates nothing.
    pub(super) fn iter(&self) -> impl Iterator<Item = (&[u8], &V, &V)> {
        let nodes = iter::successors(Some(self), |node| self.successor(&node.name));
        nodes.map(|node| (&*node.name, &node.literal, &node.prefixed))
    }

    /// The nodes whose names are prefixes of `name`, from the root down.
    fn path(&self, name: &[u8]) -> impl Iterator<Item = &Self> {
        iter::successors(Some(self), |node| node.child(name))
    }

    /// The child whose name is a prefix of `name`, which must start with this node's name.
    fn child(&self, name: &[u8]) -> Option<&Self> {
        let (_, child) = self.children.get(self.position(name)?)?;
        let start = self.name.len();
        (name.get(start..child.name.len()) == child.name.get(start..)).then_some(child)
    }

    /// The index of the child that continues this node's name with the same byte as `name`.
    fn position(&self, name: &[u8]) -> Option<usize> {
        #[cfg(test)]
        super::tests::count_step();
        self.search(*name.get(self.name.len())?).ok()
    }

    fn search(&self, byte: u8) -> Result<usize, usize> {
        self.children.binary_search_by_key(&byte, |&(byte, _)| byte)
    }

    /// The node that follows the node with this name, in the order of names.
    fn successor(&self, name: &[u8]) -> Option<&Self> {
        let (mut node, mut next_sibling) = (self, None);
        while let Some(index) = node.position(name) {
            next_sibling = node.children.get(index + 1).or(next_sibling);
            node = &node.children.get(index)?.1;
        }
        node.children.first().or(next_sibling).map(|(_, node)| &**node)
    }
}

#[allow(clippy::indexing_slicing, reason = "indexes come from a search, lengths from a prefix")]
impl<V: Clone + Default + PartialEq> PatternTree<V> {
    pub(super) fn is_empty(&self) -> bool {
        self.children.is_empty() && self.is_vacant()
    }

    /// Changes the value of a pattern. One that is left with the default value is removed.
    pub(super) fn update(&mut self, name: &[u8], is_literal: bool, change: impl FnOnce(&mut V)) {
        let mut node = &mut *self;
        while node.name.len() < name.len() {
            node = node.make_child(name);
        }
        change(if is_literal { &mut node.literal } else { &mut node.prefixed });
        if node.is_vacant() {
            self.prune(name);
        }
    }

    fn is_vacant(&self) -> bool {
        self.literal == V::default() && self.prefixed == V::default()
    }

    fn node(name: &[u8], children: Vec<(u8, Arc<Self>)>) -> Arc<Self> {
        let (literal, prefixed) = <_>::default();
        Arc::new(Self { name: name.into(), literal, prefixed, children })
    }

    /// Returns the child whose name is a prefix of `name`, after creating it if there is none.
    /// `name` must be longer than this node's name, and start with it.
    fn make_child(&mut self, name: &[u8]) -> &mut Self {
        let start = self.name.len();
        let index = self.search(name[start]).unwrap_or_else(|index| {
            self.children.insert(index, (name[start], Self::node(name, Vec::new())));
            index
        });
        let (_, child) = &mut self.children[index];
        let pairs = iter::zip(&child.name[start..], &name[start..]);
        let common = start + pairs.take_while(|(one, other)| one == other).count();
        if let Some(&byte) = child.name.get(common) {
            *child = Self::node(&name[..common], [(byte, Arc::clone(child))].into());
        }
        Arc::make_mut(child)
    }

    /// Removes the vacant node with this name, unless it is the root or joins two children.
    fn prune(&mut self, name: &[u8]) {
        let mut parent = self;
        while let Some(index) = parent.position(name) {
            let (_, child) = &parent.children[index];
            if child.name.len() == name.len() && child.children.is_empty() {
                parent.children.remove(index);
                parent.children.shrink_to_fit();
                break;
            }
            parent = Arc::make_mut(&mut parent.children[index].1);
        }
        // This is the parent of the removed leaf, or else the vacant node itself.
        let node = parent;
        if !node.name.is_empty() && node.is_vacant() && node.children.len() == 1 {
            *node = Arc::unwrap_or_clone(node.children.remove(0).1);
        }
    }
}

impl<V> Drop for PatternTree<V> {
    fn drop(&mut self) {
        let mut nodes = mem::take(&mut self.children);
        while let Some((_, node)) = nodes.pop() {
            if let Some(mut node) = Arc::into_inner(node) {
                nodes.append(&mut node.children);
            }
        }
    }
}

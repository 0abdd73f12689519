//! Iterates over a large vector, and frees its memory on the way.
//!
//! An import has three stages: rows, pairs and operations. With `Vec::into_iter`, each stage would keep all
//! of its memory until the next one is complete, and the peak would be the sum of both.

/// Returns the elements in their order.
pub(crate) fn consume<T>(mut elements: Vec<T>) -> impl Iterator<Item = T> {
    // A vector can free only its end.
    elements.reverse();

    std::iter::from_fn(move || {
        // Some allocators copy a vector to shrink it. Steps of an eighth keep the total work linear.
        if elements.len() < elements.capacity() / 8 * 7 {
            elements.shrink_to_fit();
        }
        elements.pop()
    })
}

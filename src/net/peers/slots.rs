//! A slab whose slot numbers serve as event-loop tokens.

/// Stores items by slot number. A freed slot is not reused before [`Slots::recycle`], since readiness events of the
/// current iteration may still refer to the removed item.
#[derive(Debug)]
pub(super) struct Slots<T> {
    items: Vec<Option<T>>,
    /// The empty slots that may be reused.
    free: Vec<u32>,
    /// The slots that were emptied since the last `recycle`.
    freed: Vec<u32>,
}

impl<T> Slots<T> {
    pub(super) fn new() -> Slots<T> {
        Slots { items: Vec::new(), free: Vec::new(), freed: Vec::new() }
    }

    /// Stores the item that `make` builds from its slot number, and returns that number.
    pub(super) fn insert(&mut self, make: impl FnOnce(u32) -> T) -> u32 {
        let slot = self.free.pop().unwrap_or_else(|| {
            self.items.push(None);
            self.items.len() as u32 - 1
        });
        self.items[slot as usize] = Some(make(slot));
        slot
    }

    pub(super) fn remove(&mut self, slot: u32) -> Option<T> {
        let item = self.items.get_mut(slot as usize)?.take()?;
        self.freed.push(slot);
        Some(item)
    }

    pub(super) fn get(&self, slot: u32) -> Option<&T> {
        self.items.get(slot as usize)?.as_ref()
    }

    pub(super) fn get_mut(&mut self, slot: u32) -> Option<&mut T> {
        self.items.get_mut(slot as usize)?.as_mut()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (u32, &T)> {
        self.items.iter().enumerate().filter_map(|(slot, item)| Some((slot as u32, item.as_ref()?)))
    }

    pub(super) fn values_mut(&mut self) -> impl Iterator<Item = &mut T> {
        self.items.iter_mut().flatten()
    }

    /// Makes the freed slots available again. Call this at the end of each event-loop iteration.
    pub(super) fn recycle(&mut self) {
        self.free.append(&mut self.freed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slot_is_reused_only_after_recycling() {
        let mut slots = Slots::new();
        let first = slots.insert(|slot| slot);
        assert_eq!((slots.remove(first), slots.remove(first)), (Some(first), None));
        let second = slots.insert(|slot| slot);
        assert_ne!(first, second);
        slots.recycle();
        assert_eq!(slots.insert(|slot| slot), first);
        assert_eq!(slots.iter().count(), 2);
    }
}

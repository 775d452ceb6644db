//! Generates the arguments of operations from the fuzzer's input.

/// The unread bytes. Once they are exhausted, every byte is 0.
pub(crate) struct Input<'a>(pub(crate) &'a [u8]);

impl Input<'_> {
    pub(crate) fn byte(&mut self) -> u8 {
        let Some((&byte, rest)) = self.0.split_first() else { return 0 };
        self.0 = rest;
        byte
    }

    pub(crate) fn any_i64(&mut self) -> i64 {
        i64::from_be_bytes(std::array::from_fn(|_| self.byte()))
    }

    /// Returns a value that is usually small, sometimes just below `limit`, and sometimes arbitrary.
    pub(crate) fn small_or_near_limit(&mut self, limit: i64) -> i64 {
        match self.byte() {
            255 => self.any_i64(),
            254 => limit - i64::from(self.byte()),
            small => i64::from(small) - 2,
        }
    }
}

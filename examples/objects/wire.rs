//! The broker's own wire types: integers, strings and arrays, in versions of Kafka's APIs from
//! before compact encodings.

/// The unread bytes of a request.
pub(crate) struct Reader<'a>(pub(crate) &'a [u8]);

impl<'a> Reader<'a> {
    pub(crate) fn bytes(&mut self, length: usize) -> Option<&'a [u8]> {
        let (bytes, rest) = self.0.split_at_checked(length)?;
        self.0 = rest;
        Some(bytes)
    }

    pub(crate) fn i16(&mut self) -> Option<i16> {
        self.bytes(2)?.try_into().map(i16::from_be_bytes).ok()
    }

    pub(crate) fn i32(&mut self) -> Option<i32> {
        self.bytes(4)?.try_into().map(i32::from_be_bytes).ok()
    }

    pub(crate) fn i64(&mut self) -> Option<i64> {
        self.bytes(8)?.try_into().map(i64::from_be_bytes).ok()
    }

    pub(crate) fn string(&mut self) -> Option<String> {
        let length = self.i16()?.max(0).unsigned_abs().into();
        String::from_utf8(self.bytes(length)?.to_vec()).ok()
    }

    pub(crate) fn list<T>(
        &mut self,
        mut item: impl FnMut(&mut Self) -> Option<T>,
    ) -> Option<Vec<T>> {
        (0..self.i32()?).map(|_| item(self)).collect()
    }

    pub(crate) fn topics<T>(
        &mut self,
        mut item: impl FnMut(&mut Self) -> Option<T>,
    ) -> Option<Topics<T>> {
        self.list(|it| Some((it.string()?, it.list(&mut item)?)))
    }
}

/// Topic names, each with one item per partition.
pub(crate) type Topics<T> = Vec<(String, Vec<T>)>;

#[derive(Default)]
pub(crate) struct Writer(pub(crate) Vec<u8>);

impl Writer {
    pub(crate) fn put<const N: usize>(&mut self, bytes: [u8; N]) -> &mut Self {
        self.0.extend(bytes);
        self
    }

    pub(crate) fn i16(&mut self, value: i16) -> &mut Self {
        self.put(value.to_be_bytes())
    }

    pub(crate) fn i32(&mut self, value: i32) -> &mut Self {
        self.put(value.to_be_bytes())
    }

    pub(crate) fn i64(&mut self, value: i64) -> &mut Self {
        self.put(value.to_be_bytes())
    }

    pub(crate) fn string(&mut self, string: &str) -> &mut Self {
        self.i16(string.len().try_into().unwrap_or(i16::MAX)).0.extend(string.bytes());
        self
    }

    pub(crate) fn bytes(&mut self, bytes: &[u8]) -> &mut Self {
        self.count(bytes.len()).0.extend(bytes);
        self
    }

    pub(crate) fn count(&mut self, count: usize) -> &mut Self {
        self.i32(count.try_into().unwrap_or(i32::MAX))
    }

    pub(crate) fn topics<T>(
        &mut self,
        topics: &Topics<T>,
        mut item: impl FnMut(&mut Self, &T),
    ) -> &mut Self {
        self.count(topics.len());
        for (name, partitions) in topics {
            self.string(name).count(partitions.len());
            for partition in partitions {
                item(self, partition);
            }
        }
        self
    }
}

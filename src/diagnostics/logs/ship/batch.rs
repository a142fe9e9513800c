//! Encoded entries that are sent in one request.

/// The entries of one stream.
#[derive(Debug, Default)]
pub(super) struct Group {
    pub header: Vec<u8>,
    /// The concatenated entries.
    pub body: Vec<u8>,
    /// Where each entry ends in `body`.
    ends: Vec<usize>,
}

impl Group {
    pub fn new(header: Vec<u8>) -> Self {
        Self { header, ..Self::default() }
    }

    /// Adds the entry that `encode` appends.
    pub fn push(&mut self, encode: impl FnOnce(&mut Vec<u8>)) {
        encode(&mut self.body);
        self.ends.push(self.body.len());
    }

    fn entries(&self) -> impl Iterator<Item = &[u8]> {
        let starts = std::iter::once(0).chain(self.ends.iter().copied());
        starts.zip(&self.ends).map(|(start, end)| &self.body[start..*end])
    }
}

#[derive(Debug, Default)]
pub(super) struct Batch {
    groups: Vec<Group>,
}

impl Batch {
    pub fn add(&mut self, group: Group) {
        if !group.ends.is_empty() {
            self.groups.push(group);
        }
    }

    pub fn groups(&self) -> &[Group] {
        &self.groups
    }

    pub fn entries(&self) -> impl Iterator<Item = &[u8]> {
        self.groups.iter().flat_map(|group| group.entries())
    }

    pub fn count(&self) -> usize {
        self.groups.iter().map(|group| group.ends.len()).sum()
    }

    pub fn bytes(&self) -> usize {
        self.groups.iter().map(|group| group.header.len() + group.body.len()).sum()
    }

    /// All entries, without the groups' headers.
    pub fn concat(&self) -> Vec<u8> {
        self.groups.iter().map(|group| group.body.as_slice()).collect::<Vec<_>>().concat()
    }

    /// A copy with the entries whose positions pass `keep`.
    pub fn select(&self, keep: impl Fn(usize) -> bool) -> Self {
        let mut selected = Self::default();
        let mut position = 0;

        for group in &self.groups {
            let mut copy = Group::new(group.header.clone());
            for entry in group.entries() {
                if keep(position) {
                    copy.push(|out| out.extend_from_slice(entry));
                }
                position += 1;
            }
            selected.add(copy);
        }

        selected
    }
}

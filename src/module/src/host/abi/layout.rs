//! Byte offsets in Tarantool's private structures, for each known version. The version number is not trusted:
//! `readahead` and `relays` try each layout and use the one whose reads match what Tarantool's API returns.

/// The offsets that lead from an iterator to its tuple in a memtx tree.
pub struct TreeLayout {
    /// Offsets in Tarantool's tree iterator: of the function that advances it, the index, the leaf and the position in
    /// the leaf.
    pub next: usize,
    pub index: usize,
    pub leaf: usize,
    pub position: usize,
    /// In an iterator, in some versions: a field that is nonzero while it reads an older version of the tree.
    pub view: Option<usize>,
    /// Offsets in a memtx index: of its three-level block table, and of the parameters that turn a block number into a
    /// path through that table.
    pub root: usize,
    pub block_bytes: usize,
    pub shifts: [usize; 2],
    pub masks: [usize; 2],
}

/// The layouts of Tarantool 2.6, 2.11 and 3.6.
pub const TREE_LAYOUTS: [TreeLayout; 3] = [
    TreeLayout {
        next: 0x00,
        index: 0x20,
        leaf: 0x28,
        position: 0x2c,
        view: Some(0x48),
        root: 0x68,
        block_bytes: 0x88,
        shifts: [0x98, 0x9c],
        masks: [0xa0, 0xa4],
    },
    TreeLayout {
        next: 0x00,
        index: 0x38,
        leaf: 0x48,
        position: 0x4c,
        view: None,
        root: 0x90,
        block_bytes: 0xb0,
        shifts: [0xc8, 0xcc],
        masks: [0xd0, 0xd4],
    },
    TreeLayout {
        next: 0x20,
        index: 0x18,
        leaf: 0x50,
        position: 0x54,
        view: None,
        root: 0x90,
        block_bytes: 0xb0,
        shifts: [0xc8, 0xcc],
        masks: [0xd0, 0xd4],
    },
];

/// The offset of the relay pointer in `struct replica`, up to 2.11 and since 3.0.
pub static RELAY_OFFSETS: [usize; 2] = [0x30, 0x70];

/// The offsets of the definition in `struct space`, and of the replication group in that definition, in 2.6.
pub const SPACE_DEFINITION_OFFSET: usize = 0xc0;
pub const SPACE_GROUP_OFFSET: usize = 0x38;

//! Our physical optimiser rules, which replace DataFusion's rules for sorts, limits and partitions.

pub mod early_stop;
pub mod inputs;
pub mod partitions;
pub mod sorts;

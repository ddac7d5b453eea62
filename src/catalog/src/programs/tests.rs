//! Roll-outs, seats and migrations.

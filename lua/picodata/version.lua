--- The version of this build, as in Cargo.toml.
return '0.6.0'

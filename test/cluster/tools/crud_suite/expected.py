"""The tests of tarantool/crud that are not run, not counted, or known to fail. docs/moving-in.md has the totals."""

FILES_NOT_RUN = {
    "Tarantool Enterprise only": ["*_readview", "privileges", "locate"],
    "Cartridge or Tarantool 3 roles": ["cartridge_reload", "migration", "role", "vshard_custom", "async_bootstrap"],
    "internals of crud's storages or of vshard": [
        "bucket_ref_errors", "double_buckets", "metrics", "read_calls_strategies", "schema_reload_deadlock",
    ],
    "stops servers, which the adapter cannot do": ["read_dead_masters", "storages_state"],
}  # fmt: skip

INTERNAL = {
    "calls or replaces functions of crud's storages": [
        "*_merger_process_storage_error", "select.*.test_storage_*", "select.*_yield_every",
        "*.test_storage_compat_nil_bucket_id",
    ],
    "reads crud's caches of sharding keys and functions": [
        "ddl_storage_sharding_info.*", "*.test_update_cache*", "*_not_depends_on_ddl",
    ],
    "imitates a module of Tarantool Enterprise": ["*.test_locate_stats_success"],
}  # fmt: skip

DIFFERENCES = {
    "writes one tuple to two storages directly": [
        f"ddl_sharding_{part}.*.test_{name}" for part in ("key", "func") for name in ("replace*", "update", "delete")
    ],
    "a page examines the last tuple of the page before": ["*.test_pairs_by_secondary_index_details"],
    "finds a tuple by a wrong bucket id of the same storage": [
        "count.*.test_multipart_primary_index", "*_sharding_key_wont_lead*", "*_index_part_wont_lead*",
    ],
    "a tuple has more fields than the format": ["*.test_gh_236_*"],
    "a sequence fills the key": ["*.test_gh_328_*_with_sequence"],
    "collations": ["*.test_select_with_collations"],
    "expects an error that does not occur here": [
        "*_no_bucket_id_index", "*_reload_after_schema_change.*.test_pairs", "*_intermediate_nullable_fields_update",
    ],
    "expects vshard's error text": ["*.test_non_existent_bucket_id"],
}  # fmt: skip

"""Compares the table of functions with the chapter "Functions and Operators" of PostgreSQL 15's manual.

python -m binding.manual FOLDER     writes the list of the chapter's functions, from the manual's HTML pages
"""

import argparse
import json
import pathlib
import re
import textwrap

from binding import entries

LIST = pathlib.Path(__file__).with_name("manual_functions.txt")
SIGNATURE = re.compile(r'<p class="func_signature">(.*?)</p>', re.DOTALL)
NAME = re.compile(r'<code class="function">(\w+)</code>')
CATALOG_TYPES = "aclitem name pg_node_tree regclass regnamespace regproc regprocedure regrole regtype void"
TYPES = {*entries.TYPES, *CATALOG_TYPES.split()}

# The functions of features that picodata lacks as a whole.
FEATURES = {
    "the write-ahead log": r"pg_(\w*wal\w*|backup_\w+|control_\w+|create_restore_point|promote)",
    "replication": r"pg_(\w*replication_\w+|logical_\w+)",
    "the server's files": r"pg_(ls_\w+|read_\w*file|stat_file|\w*logfile|\w*filenode\w*|relation_filepath|reload_conf)",
    "the server's processes": r"pg_log_backend_memory_contexts",
    "numbers of transactions": r"txid_\w+|pg_last_committed_xact",
    "tablespaces": r"pg_tablespace_(databases|size)",
    "collations": r"pg_(\w*collation_actual_version|import_system_collations)",
    "GIN and BRIN": r"(brin|gin)_\w+",
    "full-text search": r"ts_\w+",
    "event triggers": r"pg_event_trigger_\w+",
}


def overloads(reference):
    """Returns the name and the id of each documented overload whose parameters and result have picodata's types."""
    names, found = set(LIST.read_text().split()), []
    for [text] in reference.rows(entries.CATALOG):
        theirs = json.loads(text)
        *types, result = (reference.type_names[int(oid)] for oid in [*theirs["types"], theirs["result"]])
        if theirs["name"] in names and all({it, it.removesuffix("[]")} & TYPES for it in [*types, result]):
            found.append((theirs["name"], f"{theirs['name']}({','.join(types)})"))
    return found


def missing(binder, documented):
    """Returns the ids that have no entry, under their feature or else under None."""
    ours, found = {it["id"] for it in binder.request("ENTRIES") if not it.get("is_lenient")}, {}
    for name, id_ in documented:
        if id_ not in ours:
            feature = next((it for it, pattern in FEATURES.items() if re.fullmatch(pattern, name)), None)
            found.setdefault(feature, set()).add(id_)
    return found


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("folder", type=pathlib.Path)
    pages = [path.read_text() for path in parser.parse_args().folder.glob("functions-*.html")]
    names = {name.lower() for page in pages for line in SIGNATURE.findall(page) for name in NAME.findall(line)}
    if not names:
        parser.error("the folder has no pages of that chapter")
    LIST.write_text(textwrap.fill(" ".join(sorted(names)), 120) + "\n")


if __name__ == "__main__":
    main()

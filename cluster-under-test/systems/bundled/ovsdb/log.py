"""Prints the committed operations in the Raft log of an OVSDB server. Usage: log.py DATABASE

ovsdb(5) describes the file: each record is a header line and a line of JSON. `ovsdb-tool -m show-log` shows the same.
"""

import json
import sys

entries, committed = {}, 0
with open(sys.argv[1], "rb") as database:
    for _header, line in zip(database, database):
        try:
            record = json.loads(line)
        except ValueError:
            break  # The server is writing this record, or could not complete it.
        if "index" in record:
            # A later record with the same index replaces an entry that was never committed.
            entries[record["index"]] = record
        committed = max(committed, record.get("commit_index", 0))

for index, entry in sorted(entries.items()):
    _schema, changes = entry.get("data") or (None, None)
    if index <= committed and changes and "_comment" in changes:
        print(json.dumps({"index": index, "op": json.loads(changes["_comment"])}))

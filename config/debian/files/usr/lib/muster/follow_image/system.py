"""Reads a system's accounts, and the paths that belong to them."""
import itertools, os
from dataclasses import dataclass
from pathlib import Path
from .machine import DATA, EPHEMERAL, GROUP, KINDS, MACHINE, OVERLAYS, USER, is_within, status_of

FIRST_DYNAMIC_ID = 100
FIRST_USER_ID = 1_000
# The files of an absent account get a spare ID if another account takes its ID. src/config/machine avoids this range.
FIRST_SPARE_ID = 70_000


@dataclass
class System:
    ids: list  # For users and for groups, each name's ID. If names share an ID, the last name owns it.
    entries: dict  # The [UID, GID, mode] of the image's paths in persistent directories.
    claims: dict  # The [user, group] to which each home or entry belongs. An ID without a name is None.


def read_table(file):
    rows = (line.split(':') for line in Path(file).read_text(errors='replace').splitlines())
    return [row for row in rows if len(row) > 3 and row[2].isdigit()]


def read_ids(root):
    return [{row[0]: int(row[2]) for row in read_table(f'{root}/etc/{table}')} for table in ('passwd', 'group')]


def names_by_id(ids):
    return [{number: name for name, number in table.items()} for table in ids]


def read_homes(root):
    groups = names_by_id(read_ids(root))[GROUP]
    accounts = [row for row in read_table(f'{root}/etc/passwd') if int(row[2]) >= FIRST_DYNAMIC_ID]
    # As in src/config/machine, a shared home belongs to the account with its name, or else to the first account.
    accounts = sorted(reversed(accounts), key=lambda row: row[5] == f'/home/{row[0]}')
    return {os.path.normpath(row[5]): [row[0], groups.get(int(row[3]))] for row in accounts if row[5].count('/') > 1}


def read_added_directories(root):
    added = Path(root, 'etc/cos/persistent')
    return added.read_text().split() if added.exists() else []


def read_image(root):
    system = System(read_ids(root), {}, read_homes(root))
    names = names_by_id(system.ids)
    for top in OVERLAYS + DATA + ['/var/lib'] + read_added_directories(root):
        for directory, _, files in os.walk(root + top):
            if is_within(directory[len(root):], EPHEMERAL):
                continue
            for file in [directory, *(f'{directory}/{name}' for name in files if top not in OVERLAYS)]:
                if entry := status_of(file):
                    system.entries[file[len(root):]] = entry
    for path, entry in system.entries.items():
        if entry[USER] or entry[GROUP]:
            system.claims[path] = [names[kind].get(entry[kind]) for kind in KINDS]
    return system


def current_system(last, image):
    ids = read_ids(MACHINE)
    for present, before in zip(ids, last.ids):
        used = {*present.values(), *before.values()}
        spare = (number for number in itertools.count(FIRST_SPARE_ID) if number not in used)
        for name, number in reversed(before.items()):
            if name not in present:
                present[name] = next(spare) if number in present.values() else number
    of_entries = {path: names for path, names in image.claims.items() if path in image.entries}
    return System(ids, image.entries, last.claims | read_homes(MACHINE) | of_entries)


def values_at(systems, path, field):
    return [system.entries[path][field] for system in systems if path in system.entries]

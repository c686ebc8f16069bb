"""Reconstructs the accounts of earlier boots, for which releases up to 0.7.0 kept no record."""
import re, subprocess
from pathlib import Path
from .machine import GROUP, KINDS, MACHINE, STATE, USER, status_of, stored
from .system import FIRST_USER_ID, System, read_ids


def merged(*tables):
    """Merges dictionaries. Unlike with `|`, a repeated key moves to the end."""
    result = {}
    for table in tables:
        result = {key: value for key, value in result.items() if key not in table} | table
    return result


def read_journal():
    """Returns the last IDs of cloud-init's accounts, and the groups that existed with each (name, UID, GID)."""
    query = ['journalctl', f'--directory={STATE}/var/log/journal', '--output=cat', '-t', 'useradd', '-t', 'groupadd']
    log = subprocess.run([*query, '_UID=0'], capture_output=True, errors='replace').stdout
    ids = [{}, {}]
    past_groups = {}
    for name, uid, gid in re.findall(r'^new \w+: name=([^,]+),(?: UID=(\d+),)? GID=(\d+)', log, re.MULTILINE):
        if uid:
            ids[USER] = merged(ids[USER], {name: int(uid)})
            past_groups[name, int(uid), int(gid)] = ids[GROUP]
        else:
            ids[GROUP] = merged(ids[GROUP], {name: int(gid)})
    return ids, past_groups


def with_history(images, record):
    """Returns the system of the previous boot, including the accounts that only older systems had."""
    recorded = [System(**record['system'])] if 'system' in record else []
    history = [*reversed(images[1:]), *recorded, System(record['logged'], {}, {}), images[0]]
    ids = [merged(*(system.ids[kind] for system in history)) for kind in KINDS]
    return System(ids, images[0].entries, merged(*(system.claims for system in history)))


def add_unknown_homes(last, is_recorded):
    """Adds the homes that are older than the record, if an account of the image would own them."""
    ids = read_ids(MACHINE)
    for home in sorted(Path(stored('/home')).glob('*')):
        path = f'/home/{home.name}'
        owner = status_of(str(home))
        if path in last.claims or owner[USER] < FIRST_USER_ID or not any(home.glob('.*profile')):
            continue
        if is_recorded and owner[USER] in last.ids[USER].values():
            continue
        is_logged = home.name in last.ids[USER]
        for kind in KINDS:
            if not is_logged and owner[kind] >= FIRST_USER_ID and owner[kind] in ids[kind].values():
                last.ids[kind] = merged({home.name: owner[kind]}, last.ids[kind])
        if home.name in last.ids[USER]:
            last.claims[path] = [home.name, home.name]

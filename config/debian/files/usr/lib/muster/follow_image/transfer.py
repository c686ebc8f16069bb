"""Decides which files change their owner. Only paths that belong to an account are searched."""
import os, stat
from .machine import DATA, GROUP, KINDS, MODE, OVERLAYS, USER, is_within, status_of, stored
from .system import FIRST_DYNAMIC_ID, FIRST_USER_ID, names_by_id, values_at

SYSTEM_FILES = ['/var/log', *(path for path in OVERLAYS if path.startswith('/etc/'))]
APP_DATA = ['/var/log/pods', '/opt/local-path-provisioner', *(path for path in DATA if path != '/var/log')]


class Transfer:
    """Decides who owns each file when the system `now` follows the systems `earlier`. It touches no file."""

    def __init__(self, earlier, now, past_groups=None):
        """With `past_groups`, the transfer also repairs what the upgrades of an earlier release have left."""
        self.earlier = earlier
        self.now = now
        self.repairs = past_groups is not None
        self.past_groups = past_groups
        self.moved = [
            {number: ids[name] for number, name in names.items() if number and ids.get(name, number) != number}
            for names, ids in zip(names_by_id(earlier[0].ids), now.ids)
        ]

    def claimed_id(self, path, owner, kind):
        """Returns the ID that a home or an entry should have, or None if someone else has chosen its owner."""
        actual = owner[kind]
        names = self.now.claims.get(path, [None, None])
        if path in self.now.entries:
            wanted = self.now.entries[path][kind]
            is_unchanged = actual in values_at(self.earlier, path, kind)
            has_drifted = self.repairs and is_within(path, SYSTEM_FILES) and min(actual, wanted) >= FIRST_DYNAMIC_ID
            if actual == wanted or (names[kind] and (is_unchanged or has_drifted)):
                return wanted
        is_home = path == f'/home/{names[USER]}' and actual == owner[USER] >= FIRST_USER_ID
        if is_home and names[kind] == names[USER] or actual == self.earlier[0].ids[kind].get(names[kind]):
            return self.now.ids[kind].get(names[kind])
        return None

    def past_group_changes(self, path, owner):
        """Returns the new GIDs for a home that still has the IDs of an earlier boot."""
        user = self.now.claims[path][USER]
        groups = self.past_groups.get((user, owner[USER], owner[GROUP]), {})
        # An account that kept its UID may have created files with later GIDs, so only the home's own GID is certain.
        is_frozen = owner[USER] != self.earlier[0].ids[USER].get(user)
        return {gid: self.now.ids[GROUP][name] for name, gid in groups.items() if is_frozen or gid == owner[GROUP]}

    def new_owners(self, files):
        """Returns each file's [UID, GID]. A directory must precede its files, which inherit its change of IDs."""
        owners = {}
        inherited = {}
        for path, owner in files.items():
            changes = list(inherited.get(os.path.dirname(path), [{}, {}]))
            if self.repairs and path in self.now.claims:
                changes[GROUP] = changes[GROUP] | self.past_group_changes(path, owner)
            owners[path] = []
            for kind in KINDS:
                actual = owner[kind]
                wanted = self.claimed_id(path, owner, kind)
                if actual and wanted:
                    changes[kind] = changes[kind] | {actual: wanted}
                if wanted is None:
                    is_of_account = owner[USER] in changes[USER]
                    by_name = self.moved[kind].get(actual, actual) if is_of_account else actual
                    wanted = changes[kind].get(actual, by_name)
                owners[path].append(wanted)
            inherited[path] = changes
        return owners


def affected_files(transfer):
    """Returns the status of the files that may change their owner. Most upgrades change no ID, and need no search."""
    paths = sorted(transfer.now.claims)
    tops = {path: found for path in paths if not is_within(path, APP_DATA) and (found := status_of(stored(path)))}
    if not any(transfer.moved) and all(tops[path][:MODE] == new for path, new in transfer.new_owners(tops).items()):
        return {}
    files = {}
    ahead = list(reversed(tops))
    while ahead:
        path = ahead.pop()
        if path in files or is_within(path, APP_DATA):
            continue
        found = os.lstat(stored(path))
        files[path] = [found.st_uid, found.st_gid, found.st_mode]
        if stat.S_ISDIR(found.st_mode):
            ahead.extend(f'{path}/{name}' for name in os.listdir(stored(path)))
    return files

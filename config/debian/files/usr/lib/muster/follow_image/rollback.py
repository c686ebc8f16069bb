"""Prepares a rollback to a release up to 0.7.0, which does not run follow-image."""
import os, re
from dataclasses import replace
from pathlib import Path
from .machine import GROUP, KINDS, MACHINE, MODE, OVERLAYS, STATE, USER, is_within
from .system import System, names_by_id
from .transfer import Transfer

# Only those releases apply these rules, because later images mask the file.
ROLLBACK_RULES = Path(f'{MACHINE}/usr/local/lib/tmpfiles.d/muster-rollback.conf')
ROLLED_BACK = Path(STATE, 'rolled-back')


def rollback_rules(files, owners, now, record):
    """Returns the rules with which systemd-tmpfiles restores the owners for a release that lacks this script."""
    image = System(**record['rollback'])
    names = names_by_id(image.ids)
    # Such a release takes the IDs of a cloud-config account from its home, so these IDs are not restored.
    shared_groups = {name: gid for name, gid in record['logged'][GROUP].items() if name not in now.ids[USER]}
    ids = [now.ids[USER] | image.ids[USER], now.ids[GROUP] | shared_groups | image.ids[GROUP]]
    restored = Transfer([now], replace(image, ids=ids, claims=now.claims | image.claims)).new_owners(owners)
    # A recursive rule also covers later files. It must not reach the files of other owners, or those of the image.
    mixed = {path for path in image.entries if is_within(path, OVERLAYS) and not path.startswith('/home/')}
    for path in reversed(restored):
        if path in mixed or restored[path] != restored.get(os.path.dirname(path)):
            mixed.add(os.path.dirname(path))
    rules = f'f /usr/local/.state/{ROLLED_BACK.name}\n'
    for path, owner in restored.items():
        is_plain = path.isprintable() and not re.search(r'[][%*?{}"\\]', path)
        if is_plain and os.path.dirname(path) in mixed and not owner == owners[path] == files[path][:MODE]:
            user, group = (names[kind].get(owner[kind], owner[kind]) for kind in KINDS)
            rules += f'{"z" if path in mixed else "Z"} "{path}" - {user} {group}\n'
    return rules

"""Brings the image's directories and log files into the persistent directories, which hide them."""
import os, shutil, stat, subprocess
from .machine import MODE, OVERLAYS, STATE, USER, is_within, status_of, stored, warn, writable
from .system import values_at


def update_entries(image, earlier, now):
    """Adds missing directories and log files, and updates the modes that nobody has changed on this machine."""
    for path, (uid, gid, mode) in now.entries.items():
        file = writable(path)
        if found := status_of(stored(path)):
            is_unchanged = found[MODE] in values_at(earlier, path, MODE)
            if is_unchanged and found[MODE] != mode and stat.S_IFMT(found[MODE]) == stat.S_IFMT(mode):
                os.chmod(file, mode)
        elif not is_within(path, OVERLAYS) and status_of(f'{os.path.dirname(file)}/.'):
            new = f'{STATE}/entry.new'
            subprocess.run(['rm', '-df', new], check=True)
            if stat.S_ISDIR(mode):
                os.mkdir(new)
                os.chown(new, uid, gid)
                shutil.copystat(image + path, new)
            elif is_within(path, ['/var/log']):
                subprocess.run(['cp', '-a', image + path, new], check=True)
            else:
                # A file of the image could corrupt the database that has grown from an earlier image's files.
                continue
            os.rename(new, file)


def report_unexplained(now):
    for path, (user, _) in now.claims.items():
        found = status_of(stored(path))
        if found and user and path in now.entries and found[USER] not in (0, now.entries[path][USER]):
            hint = f'unless an app needs that owner, run `chown -R --from={found[USER]} {user}: {path}`'
            return warn(f'the image gives {path} to {user}, but it belongs to the user ID {found[USER]}', hint)

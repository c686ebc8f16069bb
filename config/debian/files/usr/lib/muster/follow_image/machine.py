"""Locates, reads and writes the files of the machine that the script's first argument names."""
import os, re, subprocess, sys
from pathlib import Path

MACHINE = os.path.realpath(sys.argv[1]).rstrip('/')
STATE = f'{MACHINE}/usr/local/.state'
RECORD = Path(STATE, 'owners.json')

SLOTS = Path(f'{MACHINE}/etc/initramfs-tools/scripts/slots').read_text()
OVERLAYS, DATA, EPHEMERAL = (
    ['/' + path for path in re.search(f"slots_{name}='([^']+)", SLOTS)[1].split()]
    for name in ('settings', 'data', 'ephemeral')
)

# The fields of a file's status.
USER, GROUP, MODE = range(3)
KINDS = (USER, GROUP)


def is_within(path, directories):
    return any(f'{path}/'.startswith(f'{directory}/') for directory in directories)


def stored(path):
    """Returns a path's place on the data partition, which has none of the image's files in an overlay."""
    for overlay in OVERLAYS:
        if is_within(path, [overlay]):
            return f'{STATE}{overlay}/upper{path[len(overlay):]}'
    return STATE + path


def writable(path):
    return MACHINE + path if is_within(path, OVERLAYS) else STATE + path


def status_of(file):
    """Returns [UID, GID, mode], or None if the file is missing or behind a symlink."""
    parent = os.path.dirname(file)
    if not os.path.lexists(file) or os.path.realpath(parent) != parent:
        return None
    found = os.lstat(file)
    return [found.st_uid, found.st_gid, found.st_mode]


def warn(message, hint):
    print(f'muster: {message}\n  hint: {hint}', file=sys.stderr)


def flush():
    subprocess.run(['sync', '--file-system', STATE], check=True)


def write_durably(file, text):
    """Replaces a file after all earlier changes have reached the disk. The text may name private files."""
    file.parent.mkdir(parents=True, exist_ok=True)
    new = file.with_suffix('.new')
    new.touch(0o600)
    new.write_text(text)
    flush()
    new.replace(file)
    flush()

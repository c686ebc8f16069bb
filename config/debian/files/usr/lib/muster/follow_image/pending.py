"""Describes and applies changes of owner, in a form that a later boot can finish after a power cut."""
import json, os, stat, struct
from .machine import GROUP, MODE, RECORD, USER, flush, status_of, stored, warn, writable, write_durably

ACL_TAGS = {2: USER, 8: GROUP}


def change_of(path, before, owner, transfer):
    """Returns a change that can be repeated, or None. It includes the mode and capabilities, which chown clears."""
    attributes = {}
    is_changed = owner != before[:MODE]
    for name in os.listxattr(stored(path), follow_symlinks=False):
        value = os.getxattr(stored(path), name, follow_symlinks=False)
        if name == 'security.capability':
            attributes[name] = value.hex()
        elif name.startswith('system.posix_acl_') and path not in transfer.now.entries:
            acl = value[:4]
            for tag, rights, number in struct.iter_unpack('<HHI', value[4:]):
                moved = transfer.moved[ACL_TAGS[tag]] if tag in ACL_TAGS else {}
                acl += struct.pack('<HHI', tag, rights, moved.get(number, number))
            attributes[name] = acl.hex()
            is_changed |= acl != value
    return [path, before, owner, attributes] if is_changed else None


def apply_pending(record):
    if not record['pending']:
        return
    flush()
    for path, before, owner, attributes in record['pending']:
        file = writable(path)
        found = status_of(file)
        if found is None or found[:MODE] not in (before[:MODE], owner):
            continue
        try:
            os.lchown(file, *owner)
            if not stat.S_ISLNK(found[MODE]):
                os.chmod(file, before[MODE])
            for name, value in attributes.items():
                os.setxattr(file, name, bytes.fromhex(value), follow_symlinks=False)
        except PermissionError:
            warn(f'the owner of {path} cannot be changed', f'run `chattr -ai` and `chown {owner[USER]}:{owner[GROUP]}` on it')
    record['pending'] = []
    write_durably(RECORD, json.dumps(record))

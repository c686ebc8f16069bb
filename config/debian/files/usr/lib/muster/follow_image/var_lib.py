"""Adds, replaces and removes the image's files in the persistent /var/lib, but never what the machine has changed.

Files that belong to root follow the image one by one. Files that belong to a service's account are its initial data,
such as the empty database that a package creates. A database must not consist of the files of two images, so the
initial data in each /var/lib/NAME follows the image only until the machine has changed any part of it.
"""
import errno, hashlib, json, os, shutil, stat, subprocess
from pathlib import Path
from .machine import DATA, EPHEMERAL, STATE, USER, is_within, status_of, warn, write_durably
from .system import read_added_directories

# Maps each path to {is_data, contents}. `contents` lists what images may have put there, with None for nothing. It has
# several items only during an update, so that any image can continue after a power cut.
FILES_RECORD = Path(STATE, 'var-lib.json')
DIRECTORY = 'directory'
# SQLite commits changes to these files before it changes the database file.
JOURNAL_SUFFIXES = ('-wal', '-journal')


def update_var_lib(image):
    """Only warns on errors, because the owners of the machine's files must be updated in any case."""
    try:
        update_files(image)
    except (OSError, subprocess.CalledProcessError) as error:
        warn(f'the files of this image cannot be copied to /var/lib: {error}', 'free space in /usr/local, and reboot')


def update_files(image):
    excluded = DATA + EPHEMERAL + read_added_directories(image)
    wanted = read_files(image, excluded)
    saved = json.loads(FILES_RECORD.read_text()) if FILES_RECORD.exists() else {}
    # An owner who removes a whole /var/lib/NAME gets the image's files again.
    known = {
        path: entry for path, entry in saved.items() if not is_within(path, excluded) and os.path.lexists(STATE + top_of(path))
    }
    adopt_parents(image, [path for path in wanted if path not in known])

    possible = {path: merge(known.get(path), wanted.get(path)) for path in sorted(known | wanted)}
    outdated = [path for path in possible if known.get(path) != wanted.get(path)]
    tops = {top_of(path) for path in outdated}
    in_use = set()
    for path, entry in possible.items():
        if entry['is_data'] and top_of(path) in tops - in_use and is_changed(path, entry):
            in_use.add(top_of(path))
    following = [path for path in outdated if not (possible[path]['is_data'] and top_of(path) in in_use)]
    if not following:
        return

    write_durably(FILES_RECORD, json.dumps(known | {path: possible[path] for path in following}))
    unchanged = [path for path in following if not is_changed(path, possible[path])]
    for path in reversed(unchanged):
        if path not in wanted or is_directory(STATE + path) != is_directory(image + path):
            remove(STATE + path)
    for path in unchanged:
        if path in wanted:
            install(image + path, STATE + path)
    final = known | {path: wanted.get(path) for path in following}
    write_durably(FILES_RECORD, json.dumps({path: entry for path, entry in final.items() if entry}))


def top_of(path):
    return '/'.join(path.split('/')[:4])


def read_files(image, excluded):
    files = {}
    for directory, directories, names in os.walk(f'{image}/var/lib'):
        parent = directory[len(image):]
        directories[:] = [name for name in directories if not is_within(f'{parent}/{name}', excluded)]
        for path in (f'{parent}/{name}' for name in directories + names):
            files[path] = {'is_data': os.lstat(image + path).st_uid != 0, 'contents': [content_of(image + path)]}
    return files


def content_of(file):
    found = os.lstat(file)
    if stat.S_ISDIR(found.st_mode):
        return DIRECTORY
    if stat.S_ISLNK(found.st_mode):
        return f'link {os.readlink(file)}'
    if not stat.S_ISREG(found.st_mode):
        return 'special'
    digest = hashlib.sha256()
    with open(file, 'rb') as stream:
        while chunk := stream.read(1 << 20):
            digest.update(chunk)
    return f'{found.st_size} {digest.hexdigest()}'


def merge(*entries):
    contents = [content for entry in entries for content in (entry['contents'] if entry else [None])]
    return {'is_data': any(entry['is_data'] for entry in entries if entry), 'contents': list(dict.fromkeys(contents))}


def is_changed(path, entry):
    """Returns whether the machine has written or removed the file."""
    file = STATE + path
    if status_of(file) is None:
        return None not in entry['contents']
    found = os.lstat(file)
    if stat.S_ISREG(found.st_mode):
        # A database may have grown too large to be read at boot, so its size is compared first.
        has_known_size = any(str(content).startswith(f'{found.st_size} ') for content in entry['contents'])
        if not has_known_size or any(os.path.lexists(file + suffix) for suffix in JOURNAL_SUFFIXES):
            return True
    return content_of(file) not in entry['contents']


def adopt_parents(image, paths):
    """Gives the image's owner and mode to the directories that the initrd has created above a persistent directory."""
    for path in paths:
        found = status_of(STATE + path)
        if found and found[USER] == 0 and is_directory(STATE + path) and is_directory(image + path):
            copy_status(image + path, STATE + path)


def is_directory(file):
    return os.path.isdir(file) and not os.path.islink(file)


def copy_status(source, file):
    found = os.lstat(source)
    os.chown(file, found.st_uid, found.st_gid)
    shutil.copystat(source, file)


def remove(file):
    if status_of(file) is None:
        return
    try:
        (os.rmdir if is_directory(file) else os.unlink)(file)
    except OSError as error:
        if error.errno != errno.ENOTEMPTY:
            raise


def install(source, file):
    """Replaces a file atomically. Skips it if the machine has its own directory there, or has removed the parent."""
    if is_directory(file) or status_of(f'{os.path.dirname(file)}/.') is None:
        return
    new = f'{STATE}/entry.new'
    remove(new)
    if is_directory(source):
        os.mkdir(new)
        copy_status(source, new)
    elif os.path.isfile(source) and not os.path.islink(source):
        with open(source, 'rb') as original, open(os.open(new, os.O_WRONLY | os.O_CREAT, 0o600), 'wb') as copy:
            shutil.copyfileobj(original, copy)
            copy.flush()
            copy_status(source, new)
            # After a power cut, an empty file would count as a change that the machine has made.
            os.fsync(copy.fileno())
    else:
        subprocess.run(['cp', '-a', source, new], check=True)
    os.rename(new, file)

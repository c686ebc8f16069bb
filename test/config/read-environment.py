"""Prints, as JSON, the variables that the real systemd reads from each file: FILE..."""
import ctypes
import glob
import itertools
import json
import sys

Strings = ctypes.POINTER(ctypes.c_char_p)


def as_dict(strings):
    entries = itertools.takewhile(bool, strings) if strings else []
    return dict(entry.decode().split('=', 1) for entry in entries)


def read_with_systemd(path):
    """Calls the function with which the service manager reads an EnvironmentFile."""
    library, *_ = glob.glob('/usr/lib*/**/systemd/libsystemd-shared-*.so') + glob.glob('/usr/lib*/systemd/libsystemd-shared-*.so')
    strings = Strings()
    assert ctypes.CDLL(library).load_env_file(None, path.encode(), ctypes.byref(strings)) >= 0
    return as_dict(strings)


print(json.dumps([read_with_systemd(path) for path in sys.argv[1:]]))

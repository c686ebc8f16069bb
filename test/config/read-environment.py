"""Prints, as JSON, the variables that the real pam_env or systemd reads from each file: pam|systemd FILE..."""
import ctypes
import glob
import itertools
import json
import os
import sys

Strings = ctypes.POINTER(ctypes.c_char_p)


def as_dict(strings):
    entries = itertools.takewhile(bool, strings) if strings else []
    return dict(entry.decode().split('=', 1) for entry in entries)


def read_with_pam(path):
    pam = ctypes.CDLL('libpam.so.0')
    pam.pam_getenvlist.restype = Strings
    directory = os.path.dirname(path)
    with open(f'{directory}/test', 'w') as service:
        service.write(f'session required pam_env.so conffile=/dev/null envfile={path}\n')
    handle = ctypes.c_void_p()
    conversation = (ctypes.c_void_p * 2)()
    assert pam.pam_start_confdir(b'test', b'nobody', conversation, directory.encode(), ctypes.byref(handle)) == 0
    pam.pam_open_session(handle, 0)
    return as_dict(pam.pam_getenvlist(handle))


def read_with_systemd(path):
    """Calls the function with which the service manager reads an EnvironmentFile."""
    library, *_ = glob.glob('/usr/lib*/**/systemd/libsystemd-shared-*.so') + glob.glob('/usr/lib*/systemd/libsystemd-shared-*.so')
    strings = Strings()
    assert ctypes.CDLL(library).load_env_file(None, path.encode(), ctypes.byref(strings)) >= 0
    return as_dict(strings)


read = {'pam': read_with_pam, 'systemd': read_with_systemd}[sys.argv[1]]
print(json.dumps([read(path) for path in sys.argv[2:]]))

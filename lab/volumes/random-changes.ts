/** Makes seeded random changes to a directory tree, for property tests of its copies. */
import { execa } from 'execa'
import * as fc from 'fast-check'

/** Applies changes of the form [operation, a, b], where a and b select paths. Then prints each file's attributes. */
const SCRIPT = String.raw`
import errno, json, os, random, shutil, stat, sys, zlib
M = 2**20
def paths(): return sorted([b'.'] + [d + b'/' + n for d, ds, fs in os.walk(b'.') for n in ds + fs])
def write(path, at, size):
    with open(os.open(path, os.O_WRONLY | os.O_CREAT), 'wb') as f: f.seek(at); f.write(random.randbytes(16) * (size // 16))
def change(op, a, b):
    def pick(n, test):
        found = [p for p in paths() if not os.path.islink(p) and test(p)] or [b'no/such']
        return found[n % len(found)]
    file, entry = pick(a, os.path.isfile), pick(a, lambda p: os.path.isfile(p) or os.path.isdir(p))
    new = pick(b, os.path.isdir) + b'/' + [b'a', b'b', b'-rf', b'#c d', b'caf\xe9\n', b'*', b'e'][b // 64 % 7]
    if op in ('small', 'large', 'sparse', 'mkdir', 'symlink', 'fifo') and os.path.lexists(new):
        (shutil.rmtree if stat.S_ISDIR(os.lstat(new).st_mode) else os.remove)(new)
    if op == 'small': write(new, 0, a)
    if op == 'large': write(new, 0, 4 * M + a)
    if op == 'sparse': write(new, 8 * M, a)
    if op == 'mkdir': os.mkdir(new)
    if op == 'symlink': os.symlink('b', new)
    if op == 'fifo': os.mkfifo(new)
    if op == 'link': os.link(file, new)
    if op == 'rename': os.rename(entry, new)
    if op == 'remove': os.remove(file)
    if op == 'truncate': os.truncate(file, max(0, os.path.getsize(file) - b))
    if op == 'edit':
        time = os.stat(file).st_mtime_ns
        write(file, max(0, os.path.getsize(file) - 16), 16); os.utime(file, ns=(time, time))
    if op == 'grow': os.truncate(file, os.path.getsize(file) + 8 * b)
    if op == 'touch': os.utime(entry, (b * 10**6, b * 10**6))
    if op == 'chmod': os.chmod(entry, b)
    if op == 'chown': os.lchown(paths()[a % len(paths())], b, a)
    if op == 'setxattr': os.setxattr(entry, 'user.%d' % (b % 3), random.randbytes(8))
    if op == 'removexattr':
        entry = pick(a, os.listxattr); os.removexattr(entry, os.listxattr(entry)[0])
for op, a, b in json.loads(sys.argv[1]):
    random.seed(a + b)
    try: change(op, a, b)
    except OSError as e:
        if errno.errorcode[e.errno] not in 'ENOENT EEXIST EINVAL EISDIR ENOTDIR ENOTEMPTY EBUSY'.split(): raise
first = {}
for p in paths():
    s = os.lstat(p)
    content = os.readlink(p) if os.path.islink(p) else os.path.isfile(p) and (s.st_size, zlib.crc32(open(p, 'rb').read()))
    xattrs = sorted((n, os.getxattr(p, n)) for n in os.listxattr(p, follow_symlinks=False))
    is_sparse = s.st_size - 512 * s.st_blocks > 4 * M
    print(p, first.setdefault(s.st_ino, p), oct(s.st_mode), s.st_uid, s.st_gid, s.st_mtime_ns, content, is_sparse, xattrs)`

const operation = fc.constantFrom(...new Set(SCRIPT.match(/(?<=op == ')\w+/g)))
export const changes = fc.array(fc.tuple(operation, fc.nat(0o7777), fc.nat(0o7777)), {
  minLength: 20,
  maxLength: 30,
})

/** Applies the changes to a directory, and describes the content and attributes of its files. */
export const describeAfter = async (round: unknown[], cwd: string) =>
  (await execa('python3', ['-Sc', SCRIPT, JSON.stringify(round)], { cwd })).stdout

/** Draws values without fast-check's preference for small ones. */
export const sampleUnbiased = <T>(arbitrary: fc.Arbitrary<T>, seed: number, numRuns: number): Promise<T[]> =>
  fc.sample<T>(arbitrary, { seed, numRuns, plugins: [fc.unbiased()] })

/** Runs a pod that changes files without changing their timestamps, for property tests of a volume's copies. */
import { writeFileSync } from 'node:fs'
import type { Rig } from './rig.ts'

export const SILENT_WRITES = ['slow', 'mapped', 'protected'] as const

/**
 * A slow write is one `write` call whose buffer is held back with userfaultfd. It continues when the test finishes it,
 * or when a process outside the pod sees that the pod is being frozen.
 */
const SCRIPT = `
import ctypes, fcntl, mmap, os, select, struct, sys, threading
libc = ctypes.CDLL(None, use_errno=True)
address = lambda memory: ctypes.addressof(ctypes.c_char.from_buffer(memory))
cgroups = sys.argv[1]
[pod] = [cgroups + '/' + name for name in os.listdir(cgroups) if name.startswith('pod')]
def is_freezing():
    name = next(name for name in (pod + '/freezer.state', pod + '/cgroup.freeze') if os.path.exists(name))
    return open(name).read().strip() not in ('THAWED', '0')

def slow(file):
    buffer = mmap.mmap(-1, 4096, mmap.MAP_PRIVATE)
    faults = libc.syscall({'x86_64': 323, 'aarch64': 282}[os.uname().machine], os.O_NONBLOCK)
    fcntl.ioctl(faults, 0xc018aa3f, struct.pack('3Q', 0xaa, 0, 0))
    fcntl.ioctl(faults, 0xc020aa00, struct.pack('4Q', address(buffer), 4096, 1, 0))
    finished, finish = os.pipe()
    if os.fork() == 0:
        os.close(finish)
        with open(cgroups + '/cgroup.procs', 'w') as procs: procs.write('0')
        while not is_freezing() and not select.select([finished], [], [], 0.005)[0]: pass
        os._exit(0)
    writer = threading.Thread(target=os.pwrite, args=(file, buffer, 0))
    writer.start()
    select.select([faults], [], []); os.close(faults)
    while (yield) == 'write': pass
    os.close(finish); writer.join(); os.wait()

def mapped(file, idle_mode=mmap.PROT_READ | mmap.PROT_WRITE):
    with mmap.mmap(file, 4096) as memory:
        protect = lambda mode: libc.mprotect(ctypes.c_void_p(address(memory)), 4096, mode)
        command = 'write'
        while True:
            protect(mmap.PROT_READ | mmap.PROT_WRITE); memory[0] = (memory[0] + 1) % 256; protect(idle_mode)
            if command == 'finish': return
            command = yield
protected = lambda file: mapped(file, mmap.PROT_READ)

while True:
    command, *choice = open('../run/command').read().split()
    if command in ('write', 'finish'):
        try: steps.send(command)
        except StopIteration: os.close(file)
    else:
        files = sorted(d + b'/' + n for d, _, names in os.walk(b'.') for n in names)
        files = [p for p in files if not os.path.islink(p) and os.path.isfile(p) and os.path.getsize(p) >= 4096]
        file = os.open(files[int(choice[0]) % len(files)] if files else 'silent', os.O_RDWR | os.O_CREAT)
        os.pwrite(file, b'x' * 4096, 0)
        steps = globals()[command](file); next(steps)
    open('../run/done', 'w').close()`

export async function startSilentWriter(rig: Rig) {
  writeFileSync(`${rig.scratch}/run/writer.py`, SCRIPT)
  await rig.sh('mkfifo run/command run/done')
  rig.pod(`exec python3 -S ../run/writer.py ${rig.cgroups}`)
  const run = async (command: string): Promise<void> =>
    void (await rig.sh(`timeout 120 sh -c 'echo ${command} >run/command; cat run/done'`))

  return {
    /** Begins to change the file that `choice` selects. */
    begin: (kind: (typeof SILENT_WRITES)[number], choice: number) => run(`${kind} ${choice}`),
    /** Writes to the mapping again. */
    write: () => run('write'),
    /** Completes the slow write, or writes to the mapping a last time and removes it. */
    finish: () => run('finish'),
  }
}

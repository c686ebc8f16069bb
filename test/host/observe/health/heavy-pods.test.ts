import { mkdirSync, mkdtempSync, rmSync, symlinkSync, truncateSync, utimesSync, writeFileSync } from 'node:fs'
import { tmpdir, totalmem } from 'node:os'
import { dirname, join } from 'node:path'
import { beforeEach, expect, it, onTestFinished, vi } from 'vitest'
import { findHeavyPods } from '../../../../src/host/observe/health/heavy-pods.ts'

const UID = '0b5e7c1a-1111-2222-3333-444455556666'
const V1 = `kubepods/besteffort/pod${UID}`
const V2 = `kubepods.slice/kubepods-besteffort.slice/kubepods-besteffort-pod${UID.replaceAll('-', '_')}.slice`
const IDLE = { load: 0.1, memory: 0.5 }
let root: string
let log: string

function write(name: string, text: string): string {
  const path = join(root, name)
  mkdirSync(dirname(path), { recursive: true })
  writeFileSync(path, text)
  return path
}

beforeEach(() => {
  root = mkdtempSync(join(tmpdir(), 'muster-heavy-'))
  log = write(`var/log/pods/shop_till-0_${UID}/web/0.log`, '')
  return () => rmSync(root, { recursive: true })
})

it.each([
  ['v1', `memory/${V1}`, (bytes: number) => `rss 0\nshmem 0\ntotal_rss ${bytes}\ntotal_shmem 1\n`],
  ['v2', V2, (bytes: number) => `anon ${bytes}\nfile ${totalmem()}\nshmem 1\n`],
])(
  'with cgroup %s, a pod that uses an eighth of the RAM is reported as a heavy memory user only while the machine is short of memory',
  async (_, group, stat) => {
    const short = { ...IDLE, memory: 0.95 }
    write(`sys/fs/cgroup/${group}/memory.stat`, stat(4_096))
    expect(await findHeavyPods(short, root)).toEqual({})
    write(`sys/fs/cgroup/${group}/memory.stat`, stat(totalmem() / 8))
    expect(await findHeavyPods(short, root)).toEqual({
      memory: { pod: 'shop/till-0', amount: totalmem() / 8 + 1 },
    })
    expect(await findHeavyPods(IDLE, root)).toEqual({})
  },
)

it.each([
  ['is reported as a heavy CPU user if it causes the machine’s high load', 3, 'shop/till-0'],
  ['is not reported as a heavy CPU user if other processes cause the machine’s high load', 16, undefined],
])('a pod that uses two cores %s', async (_, machineCores, expected) => {
  const count = (): void => {
    const microseconds = Math.round(1_000 * performance.now())
    write('sys/fs/cgroup/cpu.stat', `usage_usec ${machineCores * microseconds}\n`)
    write(`sys/fs/cgroup/${V2}/cpu.stat`, `usage_usec ${2 * microseconds}\n`)
  }
  count()
  const timer = setInterval(count, 10)
  const { cpu } = await findHeavyPods({ ...IDLE, load: 1 }, root).finally(() => clearInterval(timer))
  expect(cpu?.pod).toBe(expected)
})

it.each([
  ['within 5 s is reported for excessive logging', 5, 5, 'shop/till-0'],
  ['over an hour is not reported for excessive logging', 3_600, 3_600, undefined],
  ['in a burst is no longer reported for excessive logging a minute later', 5, 65, undefined],
])('a pod that has logged 50 MiB %s', async (_, writtenAfterS, askedAfterS, expected) => {
  truncateSync(log, 50 * 2 ** 20)
  utimesSync(log, 0, Date.now() / 1_000 + writtenAfterS)
  vi.setSystemTime(Date.now() + 1_000 * askedAfterS)
  onTestFinished(() => void vi.useRealTimers())
  expect((await findHeavyPods(IDLE, root)).logs?.pod).toBe(expected)
})

it('a log file that the kubelet has just rotated away is skipped', async () => {
  symlinkSync('gone', `${log}.20270101-000000`)
  expect(await findHeavyPods(IDLE, root)).toEqual({})
})

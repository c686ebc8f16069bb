import { mkdirSync, symlinkSync } from 'node:fs'
import { join } from 'node:path'
import { expect, it, vi } from 'vitest'
import { freePort } from '../../../../lab/machines/free-port.ts'
import { CLUSTER } from '../../../../sim/engine/defaults.ts'
import type { ClusterSettings } from '../../../../src/core/base/settings.ts'
import { defaultKubernetesSettings } from '../../../../src/core/kubernetes/settings.ts'
import { measureDirectorySize, removeTree } from '../../../../src/features/volumes/tools.ts'
import { installHint } from '../../../../src/host/base/system/packages.ts'
import { scanNetwork } from '../../../../src/host/net/mesh/network-scan.ts'
import { checkEnvironment } from '../../../../src/host/observe/preflight/environment.ts'
import { putFile, useEmptyDirectory } from '../../../directories.ts'

const cluster: ClusterSettings = {
  ...CLUSTER,
  maxNodes: 10,
  distribution: 'k3s',
  k3s: defaultKubernetesSettings(),
}
const TODAY = Date.UTC(2027, 0, 1)

const root = useEmptyDirectory()

const write = (path: string, text: string): string => putFile(join(root, path), text)
const codes = async (now = TODAY, peers: readonly string[] = []): Promise<string[]> =>
  (await checkEnvironment({ cluster, peers }, { root, now: () => now })).flatMap(({ problems }) =>
    problems.map(({ code }) => code),
  )

it('the preflight check reports missing cgroup controllers for both cgroup v1 and v2', async () => {
  expect(await codes()).toEqual([])
  write(
    'proc/cgroups',
    '#subsys_name\thierarchy\tnum_cgroups\tenabled\ncpuset\t1\t1\t1\ncpu\t2\t1\t1\nmemory\t0\t1\t0\npids\t3\t1\t1\n',
  )
  expect(await codes()).toEqual(['k3s.no-cgroups'])
  write('sys/fs/cgroup/cgroup.controllers', 'cpuset cpu io memory pids\n')
  expect(await codes()).toEqual([])
})

it('the preflight check reports a system clock that is far in the past or not synchronised', async () => {
  expect(await codes(0)).toEqual(['clock.past'])
  mkdirSync(join(root, 'run/systemd/timesync'), { recursive: true })
  expect(await codes()).toEqual(['clock.unset'])
  write('run/systemd/timesync/synchronized', '')
  expect(await codes()).toEqual([])
})

it('the preflight environment check reports no problem if a configured peer’s host is reachable but refuses the TCP connection', async () => {
  expect(await codes(TODAY, [`127.0.0.1:${await freePort()}`])).toEqual([])
})

it('the preflight check reports a problem if the machine’s hardware watchdog is missing or inactive', async () => {
  const watchdog = (number: number, identity: string, state: string): void => {
    write(`sys/class/watchdog/watchdog${number}/identity`, `${identity}\n`)
    write(`sys/class/watchdog/watchdog${number}/state`, `${state}\n`)
  }
  mkdirSync(join(root, 'sys/class'), { recursive: true })
  expect(await codes()).toEqual(['watchdog.none'])
  watchdog(0, 'Software Watchdog', 'active')
  expect(await codes()).toEqual(['watchdog.none'])
  watchdog(1, 'iTCO_wdt', 'inactive')
  expect(await codes()).toEqual(['watchdog.off'])
  watchdog(1, 'iTCO_wdt', 'active')
  expect(await codes()).toEqual([])
})

it('doctor warns that an enforcing SELinux does not separate pods', async () => {
  write('sys/fs/selinux/enforce', '0')
  expect(await codes()).toEqual([])
  write('sys/fs/selinux/enforce', '1')
  expect(await codes()).toEqual(['selinux.unconfined'])
})

it('doctor, volume jobs and the mesh name the packages that replace BusyBox’s programs', {
  tags: ['busybox-static'],
}, async ({ onTestFinished }) => {
  write('etc/os-release', 'ID=alpine\n')
  for (const program of ['rm', 'du', 'find', 'sync', 'ip']) symlinkSync('/bin/busybox', join(root, program))
  vi.stubEnv('PATH', `${root}:${process.env.PATH}`)
  onTestFinished(() => void vi.unstubAllEnvs())
  expect(
    (await checkEnvironment({ cluster, peers: [] }, { root, now: () => TODAY })).at(-1)?.problems,
  ).toMatchObject([
    {
      code: 'programs.busybox',
      message: expect.stringContaining('rm, du, sync, find'),
      hint: 'run `apk add coreutils findutils`',
    },
  ])
  const named = { hint: expect.stringContaining('coreutils') }
  await expect(removeTree(join(root, 'etc'))).rejects.toMatchObject(named)
  const pace = { signal: new AbortController().signal, isUrgent: true }
  await expect(measureDirectorySize(root, 'allocated', pace)).rejects.toMatchObject(named)
  await expect(scanNetwork()).rejects.toMatchObject({ problem: { code: 'mesh.no-ip' } })
})

it.each([
  ['ID=raspbian\nID_LIKE=debian', 'run `apt-get install iproute2`'],
  ['ID="rocky"\nID_LIKE="rhel centos fedora"', 'run `dnf install iproute`'],
  ['ID="opensuse-leap"', 'run `zypper install iproute2`'],
  ['ID="opensuse-microos"\nID_LIKE="suse"', 'run `transactional-update pkg install iproute2` and reboot'],
  ['ID=manjaro\nID_LIKE=arch', 'run `pacman -S iproute2`'],
  ['ID=nixos', 'install iproute2'],
])('the installation hint for the os-release %j is %j', (system, hint) => {
  write('etc/os-release', system)
  expect(installHint(['iproute2'], root)).toBe(hint)
})

it.each([
  ['ID="rocky"\nID_LIKE="rhel centos fedora"', 'enable EPEL, which has restic, and run `dnf install restic`'],
  ['ID=fedora', 'run `dnf install restic`'],
])('the installation hint for restic and the os-release %j is %j', (system, hint) => {
  write('etc/os-release', system)
  expect(installHint(['restic'], root)).toBe(hint)
})

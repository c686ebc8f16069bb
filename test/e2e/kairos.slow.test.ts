/**
 * All machines run an image that resembles the official Kairos images. It has musl and BusyBox, but no iproute2,
 * WireGuard tools or Node. The persistent partition is mounted over /usr/local.
 */
import { mkdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { execa } from 'execa'
import { afterAll, beforeAll, expect, it } from 'vitest'
import { makeKairosRoot } from '../../lab/boot/kairos/disk.ts'
import { newToken } from '../../lab/machines/configuration.ts'
import type { LabHost } from '../../lab/machines/host.ts'
import { createLab, type Lab } from '../../lab/machines/lab.ts'
import { DISK_PATH, SHARED_PATH } from '../../lab/machines/lab-machine.ts'
import { until } from '../../lab/machines/until.ts'
import { isFormed, isMeshed, isReady, type LabView } from '../../lab/machines/view.ts'
import type { StatusDocument } from '../../src/core/status/status.ts'
import { putFile } from '../directories.ts'
import { TIMEOUT_MS } from './cluster.ts'

const ROOT = join(import.meta.dirname, '../..')
const SLOW_MS = 900_000
const SYSTEM = '/run/kairos'
/** Mounts the system as the kernel and the initrd would. */
const POWER_ON = `
mkdir -p ${SYSTEM} ${DISK_PATH}/persistent
mount --bind ${SHARED_PATH}/root ${SYSTEM}
cd ${SYSTEM}
mount --rbind /dev dev; mount --bind /proc proc; mount --rbind /sys sys; mount -t tmpfs run run
mount --bind ${SHARED_PATH}/oem oem
mount --bind ${DISK_PATH}/persistent usr/local
exec chroot . /system`

let lab: Lab

beforeAll(async () => {
  const { stdout } = await execa('npm', ['run', '--silent', 'build'], { cwd: ROOT })
  const tarball = stdout.split('\n').find((file) => file.endsWith('.tar.gz')) ?? ''
  const program = { argv: [process.execPath, join(ROOT, 'dist/muster.mjs')], bundle: null } as const
  const token = await newToken(program, 3)
  lab = await createLab({
    name: 'kairos',
    hosts: 3,
    config: '',
    program: { argv: ['/bin/false'], bundle: null },
  })
  const shared = join(lab.directory, 'shared')
  mkdirSync(join(shared, 'root'))
  await makeKairosRoot(join(shared, 'root'), tarball)
  const example = readFileSync(join(ROOT, 'config/kairos/cloud-config.yaml'), 'utf8')
  putFile(
    join(shared, 'oem/90_custom.yaml'),
    example.replace(/token: muster1.*/, `token: ${token}\n  settle: 2s\n  distribution: {kind: none}`),
    0o600,
  )
}, SLOW_MS)
afterAll(() => lab?.destroy())

async function statusOf(host: LabHost): Promise<StatusDocument | null> {
  const ask = ['chroot', SYSTEM, '/usr/bin/muster', 'status', '--json']
  const { exitCode, stdout } = await host.exec(ask, { timeoutMs: TIMEOUT_MS })
  return exitCode === 0 ? (JSON.parse(stdout) as StatusDocument) : null
}

/** Boots all machines, and returns their identities once each sees all as ready. */
async function bootAll(): Promise<unknown> {
  for (const host of lab.hosts) host.spawn(['sh', '-ec', POWER_ON])
  let view: LabView = new Map()
  await until(
    'one cluster',
    async () => {
      const statuses = await Promise.all(lab.hosts.map(statusOf))
      view = new Map(statuses.flatMap((status, i) => (status === null ? [] : [[i, status] as const])))
      return isFormed(view, 3) && isMeshed(view, 3) && isReady(view, 3)
    },
    { timeoutMs: TIMEOUT_MS },
  )
  return [...view.values()].map(({ cluster, self: { id, name, address, role } }) => ({
    cluster: cluster.id,
    ...{ id, name, address, role },
  }))
}

it(
  'machines with a Kairos-like file system layout form a cluster, and return to the same cluster after each of two reboots',
  async () => {
    const first = await bootAll()
    for (let boot = 2; boot <= 3; boot++) {
      for (const host of lab.hosts) await lab.halt(host)
      for (const host of lab.hosts) await lab.powerOn(host)
      expect(await bootAll()).toEqual(first)
    }
  },
  SLOW_MS,
)

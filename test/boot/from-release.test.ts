/**
 * Upgrades a machine that 0.1.0 installed (Debian 12, its GRUB and small slots) to the image of `muster image build`,
 * and rolls it back. The test uses only this checkout's CLI and the remote API.
 */
import { once } from 'node:events'
import { createReadStream, mkdtempSync, rmSync, statSync, writeFileSync } from 'node:fs'
import { createServer } from 'node:http'
import { join } from 'node:path'
import { afterAll, beforeAll, expect, it, onTestFailed } from 'vitest'
import { REGISTRY } from '../../lab/boot/lan.ts'
import { buildMuster } from '../../lab/boot/muster-build.ts'
import { membersIn, Rack } from '../../lab/boot/rack.ts'
import { makeReleasedDisk } from '../../lab/boot/released-disk.ts'
import { RemoteOperator } from '../../lab/boot/remote-operator.ts'
import { freePort } from '../../lab/machines/free-port.ts'
import { DEBIAN_12_RELEASE, release } from '../../lab/machines/released.ts'
import type { StatusDocument } from '../../src/core/status/status.ts'
import { sha256Of } from '../../src/host/base/files/checksum.ts'

const SLOW_MS = 4 * 3_600_000
/** One file in each kind of persistent directory. */
const FILES = ['/var/lib/longhorn/replica', '/home/notes', '/usr/local/orders']
/** This health check runs after every rollout step, on both the old and the new system. */
const HAS_ITS_DATA = FILES.map((path) => `grep -qxF "$(cat /proc/sys/kernel/hostname)" ${path}`).join(' && ')

const cleanup = new AsyncDisposableStack()
let operator: RemoteOperator
let rack: Rack
let system: string

beforeAll(async () => {
  const directory = mkdtempSync('/var/tmp/muster-from-release-')
  cleanup.defer(() => rmSync(directory, { recursive: true, force: true }))
  const at = (name: string): string => join(directory, name)
  operator = new RemoteOperator((await buildMuster()).muster, directory)
  const cloudConfig = `#cloud-config\nmuster: ${await operator.settings(1, { health: [HAS_ITS_DATA] })}\n`

  const released = await release(DEBIAN_12_RELEASE)
  cleanup.defer(() => rmSync(released.directory, { recursive: true }))
  writeFileSync(at('shop.yaml'), cloudConfig, { mode: 0o600 })
  await makeReleasedDisk(released, at('shop.yaml'), at('installed.img'))

  writeFileSync(at('shop.yaml'), `${cloudConfig}image: {virtual: true}\n`)
  await operator.muster('image', 'build', at('shop.yaml'), '--one-machine', '--output', at('shop.img'))
  system = at('system.img')
  await operator.muster('image', 'extract', at('shop.img'), system)

  const registryPort = await freePort()
  const server = createServer((_, response) => {
    createReadStream(system).pipe(response.writeHead(200, { 'content-length': statSync(system).size }))
  })
  await once(cleanup.use(server).listen(registryPort, '127.0.0.1'), 'listening')
  const hardware = { firmware: 'UEFI', memoryMiB: 1_024, diskGiB: 16 } as const
  rack = cleanup.use(
    await Rack.of(directory, at('installed.img'), operator, { ...hardware, machines: 1, registryPort }),
  )
}, SLOW_MS)
afterAll(() => cleanup.disposeAsync())

/** Starts a rollout. @returns the status after it has finished */
async function rolledOut(...command: readonly string[]): Promise<StatusDocument> {
  await rack.ready()
  expect(await operator.rollOut(...command)).toMatchObject({ state: 'done', reason: null })
  return rack.ready()
}

it(
  'a machine installed with muster 0.1.0 keeps its data and name through an upgrade to the current OS image and a rollback',
  async () => {
    onTestFailed(() => void process.stderr.write(rack.screens))
    await rack.powerOn()
    const write = `cat /proc/sys/kernel/hostname | tee ${FILES.join(' ')}`
    const installed = await rolledOut('act', 'run', '--all', '--accept-downtime', '--', 'sh', '-c', write)
    expect(installed.nodes[0]?.os).toMatchObject({ version: '12' })

    // 0.1.0 does not accept uploaded images. The LAN forwards only this port.
    const source = `http://${REGISTRY}:443/system.img@sha256:${await sha256Of(system)}`
    const upgraded = await rolledOut(
      'upgrade',
      source,
      '--health-deadline',
      '2h',
      '--accept-downtime',
      '--yes',
    )
    expect(upgraded.nodes[0]?.os).toMatchObject({
      slot: 'active',
      version: expect.stringMatching(/^20\d\d\./),
    })
    expect(membersIn(upgraded)).toEqual(membersIn(installed))

    const back = await rolledOut('rollout', 'rollback', '--accept-downtime')
    expect(back.nodes[0]?.os).toMatchObject({ version: '12' })
    expect(membersIn(back)).toEqual(membersIn(installed))
  },
  SLOW_MS,
)

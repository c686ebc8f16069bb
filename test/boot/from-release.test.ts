/**
 * Upgrades a machine that an earlier release installed to the image of `muster image build`, and rolls it back. The
 * tests use only the CLI and the remote API. A disk of 0.1.0 has Debian 12, its GRUB and small slots.
 */
import { once } from 'node:events'
import { createReadStream, mkdtempSync, rmSync, statSync, writeFileSync } from 'node:fs'
import { createServer } from 'node:http'
import { join } from 'node:path'
import { expect, it, onTestFailed } from 'vitest'
import { buildDisk } from '../../lab/boot/built-disk.ts'
import { REGISTRY } from '../../lab/boot/lan.ts'
import { buildMuster } from '../../lab/boot/muster-build.ts'
import { membersIn, Rack } from '../../lab/boot/rack.ts'
import { buildReleasedDisk, makeDebian12Disk } from '../../lab/boot/released-disk.ts'
import { RemoteOperator } from '../../lab/boot/remote-operator.ts'
import { freePort } from '../../lab/machines/free-port.ts'
import { DEBIAN_12_RELEASE, PREVIOUS_RELEASE, release } from '../../lab/machines/released.ts'
import type { StatusDocument } from '../../src/core/status/status.ts'
import { computeFileSha256 } from '../../src/host/base/files/checksum.ts'

const SLOW_MS = 4 * 3_600_000
/** One file in each kind of persistent directory. */
const FILES = ['/var/lib/longhorn/replica', '/home/notes', '/usr/local/orders']
/** This health check runs after every rollout step, on both the old and the new system. */
const HAS_ITS_DATA = FILES.map((path) => `grep -qxF "$(cat /proc/sys/kernel/hostname)" ${path}`).join(' && ')
const NEXT_IMAGE = 'image: {virtual: true, persistent: [/data], kernel_args: [iommu=pt]}\n'
/** This health check passes on the old system, which lacks /data, and on a new one that has applied both settings. */
const HAS_ITS_SETTINGS = `[ ! -d /data ] || { grep -q ' /data ext4 rw' /proc/mounts && grep -qw iommu=pt /proc/cmdline; }`

/** `muster image build` uses the time as the system's version. */
const BUILD_TIME = /^20\d\d\./
const RELEASES = [
  {
    name: 'muster 0.1.0',
    commit: DEBIAN_12_RELEASE,
    makeDisk: makeDebian12Disk,
    osVersion: /^12$/,
    acceptsUploads: false,
  },
  {
    name: 'the previous release',
    commit: PREVIOUS_RELEASE,
    makeDisk: buildReleasedDisk,
    osVersion: BUILD_TIME,
    acceptsUploads: true,
  },
]

it.each(RELEASES)(
  'a machine installed with $name keeps its data and name through an upgrade to the current OS image and a rollback',
  async ({ commit, makeDisk, osVersion, acceptsUploads }) => {
    await using cleanup = new AsyncDisposableStack()
    const directory = mkdtempSync('/var/tmp/muster-from-release-')
    cleanup.defer(() => rmSync(directory, { recursive: true, force: true }))
    const at = (name: string): string => join(directory, name)
    const operator = new RemoteOperator((await buildMuster()).muster, directory)
    if (commit !== PREVIOUS_RELEASE) await operator.useOlderCli(cleanup)
    const health = [HAS_ITS_DATA, HAS_ITS_SETTINGS]
    const cloudConfig = `#cloud-config\nmuster: ${await operator.settings(1, { health })}\n`

    const released = await release(commit)
    cleanup.defer(() => rmSync(released.directory, { recursive: true }))
    await makeDisk(released, cloudConfig, at('installed.img'))
    writeFileSync(at('shop.yaml'), `${cloudConfig}${NEXT_IMAGE}`, { mode: 0o600 })
    const next = await buildDisk(operator, at('shop.yaml'))
    const system = at('system.img')
    await operator.muster('image', 'extract', next.file, system)

    const registryPort = await freePort()
    const server = createServer((_, response) => {
      createReadStream(system).pipe(response.writeHead(200, { 'content-length': statSync(system).size }))
    })
    await once(cleanup.use(server).listen(registryPort, '127.0.0.1'), 'listening')
    const hardware = { firmware: 'UEFI', memoryMiB: 1_024, diskGiB: 16 } as const
    const rack = cleanup.use(
      await Rack.of(directory, at('installed.img'), operator, { ...hardware, machines: 1, registryPort }),
    )
    /** Starts a rollout. @returns the status after it has finished */
    async function rolledOut(...command: readonly string[]): Promise<StatusDocument> {
      await rack.ready()
      expect(await operator.rollOut(...command)).toMatchObject({ state: 'done', reason: null })
      return rack.ready()
    }

    // The consoles are deleted with the rack, before vitest reports a failure.
    cleanup.defer(() => {
      const { screens } = rack
      onTestFailed(() => void process.stderr.write(screens))
    })
    await rack.powerOn()
    const write = `cat /proc/sys/kernel/hostname | tee ${FILES.join(' ')}`
    const installed = await rolledOut('run', '--all', '--accept-downtime', '--', 'sh', '-c', write)
    const oldVersion = installed.nodes[0]?.os?.version
    expect(oldVersion).toMatch(osVersion)

    // The LAN forwards only this port.
    const url = `http://${REGISTRY}:443/system.img@sha256:${await computeFileSha256(system)}`
    const source = acceptsUploads ? next.file : url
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
      version: expect.stringMatching(BUILD_TIME),
    })
    expect(upgraded.nodes[0]?.os?.version).not.toBe(oldVersion)
    expect(membersIn(upgraded)).toEqual(membersIn(installed))

    const back = await rolledOut('rollout', 'rollback', '--accept-downtime')
    expect(back.nodes[0]?.os).toMatchObject({ version: oldVersion })
    expect(membersIn(back)).toEqual(membersIn(installed))
  },
  SLOW_MS,
)

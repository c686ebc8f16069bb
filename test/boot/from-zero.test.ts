/**
 * Converts a container image to a disk with `muster image make`, forms a cluster, and upgrades it through the remote
 * API. TEST_LONG=1 uses three machines instead of one. The system is Kairos-like, with musl and busybox.
 * MUSTER_BOOT_SYSTEM=debian uses config/debian instead, which takes three times as long.
 */
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { afterAll, beforeAll, expect, it, onTestFailed } from 'vitest'
import { makeDebianRoot } from '../../lab/boot/debian-image.ts'
import { gatherParts } from '../../lab/boot/disk.ts'
import { growDisk } from '../../lab/boot/grow-disk.ts'
import { makeBootableRoot } from '../../lab/boot/kairos/disk.ts'
import { REGISTRY } from '../../lab/boot/lan.ts'
import { buildMuster, type MusterBuild } from '../../lab/boot/muster-build.ts'
import { membersIn, Rack } from '../../lab/boot/rack.ts'
import { RemoteOperator } from '../../lab/boot/remote-operator.ts'
import { until } from '../../lab/machines/until.ts'
import { useSharedDirectory } from '../directories.ts'
import {
  containerOf,
  indexOf,
  publish,
  type Registry,
  startRegistry,
  tarOf,
  writeLayout,
} from '../host/os/images/containers.ts'
import { TEST_LONG } from '../options.ts'

const PARENT = '/var/tmp'
const MACHINES = TEST_LONG ? 3 : 1
const IS_ALONE = MACHINES === 1
const DISK_GIB = 12
const MEMORY_MIB = 1_024
const SLOW_MS = 4 * 3_600_000
const PAUSE_MS = 20_000
/** The path of the registry's CA certificate in the guest. */
const CA_FILE = '/etc/ssl/registry.pem'

const directory = useSharedDirectory(PARENT)
let registry: Registry
let operator: RemoteOperator
let rack: Rack

beforeAll(async () => {
  const built = await buildMuster()
  registry = await startRegistry(directory, 'registry', [REGISTRY])
  const base = await (process.env.MUSTER_BOOT_SYSTEM === 'debian' ? debian(built) : likeKairos(built))
  const system = (version: string) => containerOf([base, ownLayer(version)], { packing: 'zstd' })
  const first = system('v1')
  publish(registry, system('v2'), 'v2')

  operator = new RemoteOperator(built.muster, directory)
  const registries = [{ host: REGISTRY, ca_file: CA_FILE }]
  const cloudConfig = join(directory, 'cloud-config.yaml')
  const settings = await operator.settings(MACHINES, { registries })
  writeFileSync(cloudConfig, `#cloud-config\nmuster: ${settings}\n`, { mode: 0o600 })
  const image = writeLayout(join(directory, 'v1'), first, indexOf([{ built: first, architecture: 'amd64' }]))
  const disk = join(directory, 'disk.img')
  const alone = IS_ALONE ? ['--one-machine'] : []
  await operator.muster('image', 'make', image, cloudConfig, '--output', disk, ...alone)
  await growDisk(disk, DISK_GIB)

  const registryPort = Number(registry.host.split(':')[1])
  const hardware = { memoryMiB: MEMORY_MIB, diskGiB: null }
  rack = await Rack.of(directory, disk, operator, { ...hardware, machines: MACHINES, registryPort })
}, SLOW_MS)
afterAll(async () => {
  await rack?.[Symbol.asyncDispose]()
  await registry?.[Symbol.asyncDispose]()
})

async function likeKairos({ tarball }: MusterBuild): Promise<Buffer> {
  return tarOf(await makeBootableRoot(await gatherParts(directory), tarball))
}

async function debian({ deb }: MusterBuild): Promise<Buffer> {
  const root = join(directory, 'root.tar')
  await makeDebianRoot(deb, root)
  return readFileSync(root)
}

/** Returns a container layer that adds two files to the base image. */
function ownLayer(version: string): Buffer {
  const tree = join(directory, `own-${version}`)
  mkdirSync(join(tree, 'etc/ssl'), { recursive: true })
  writeFileSync(join(tree, CA_FILE), readFileSync(registry.caFile))
  writeFileSync(join(tree, 'etc/issue'), `shop ${version}\n`)
  return tarOf(tree)
}

it(
  'a cluster that boots a disk image from `muster image make` can upgrade its OS from a container registry',
  async () => {
    onTestFailed(() => void process.stderr.write(rack.screens))
    await rack.powerOn()
    const formed = await rack.ready()
    expect(formed.nodes.map(({ role }) => role)).toEqual(Array(MACHINES).fill('server'))

    const upgrade = ['upgrade', `docker://${REGISTRY}/os/test:v2`, '--named', 'v2', '--health-deadline', '2h']
    if (IS_ALONE) upgrade.push('--accept-downtime')
    // A busy machine may time out. Repeating a command that it did not accept is safe.
    await until('the upgrade is accepted', () => operator.runCommand(...upgrade, '--yes'), {
      timeoutMs: SLOW_MS,
      everyMs: PAUSE_MS,
    })
    const { rollout } = await operator.until('the end of the rollout', ({ rollout }) =>
      ['done', 'halted'].includes(rollout?.state ?? ''),
    )
    expect(rollout).toMatchObject({ state: 'done', reason: null })
    const upgraded = await rack.ready()
    expect(upgraded.nodes.map(({ os }) => os)).toEqual(
      formed.nodes.map(() => expect.objectContaining({ slot: 'active', version: 'v2' })),
    )
    expect(membersIn(upgraded)).toEqual(membersIn(formed))
  },
  SLOW_MS,
)

/**
 * Makes a disk from a container image in a real registry with a password, forms a cluster, and upgrades it from that
 * registry. TEST_LONG=1 uses three machines instead of one. The system is Kairos-like, with musl and busybox.
 * MUSTER_BOOT_SYSTEM=debian uses config/debian instead, which takes three times as long.
 */
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs'
import { join, relative } from 'node:path'
import { execa } from 'execa'
import { afterAll, beforeAll, expect, it, onTestFailed } from 'vitest'
import { makeDebianRoot } from '../../lab/boot/debian-image.ts'
import { gatherParts } from '../../lab/boot/disk.ts'
import { growDisk } from '../../lab/boot/grow-disk.ts'
import { makeBootableRoot } from '../../lab/boot/kairos/disk.ts'
import { REGISTRY } from '../../lab/boot/lan.ts'
import { buildMuster, type MusterBuild } from '../../lab/boot/muster-build.ts'
import { membersIn, Rack } from '../../lab/boot/rack.ts'
import { RemoteOperator } from '../../lab/boot/remote-operator.ts'
import {
  type LocalRegistry,
  PASSWORD,
  startLocalRegistry,
  USERNAME,
} from '../../lab/machines/container-registry.ts'
import { until } from '../../lab/machines/until.ts'
import { useSharedDirectory } from '../directories.ts'
import { containerOf, indexOf, tarOf, writeLayout } from '../host/os/images/containers.ts'
import { TEST_LONG } from '../options.ts'

const PARENT = '/var/tmp'
const MACHINES = TEST_LONG ? 3 : 1
const IS_ALONE = MACHINES === 1
const DISK_GIB = 12
const MEMORY_MIB = 1_024
const SLOW_MS = 4 * 3_600_000
const PAUSE_MS = 20_000

const directory = useSharedDirectory(PARENT)
let registry: LocalRegistry
let operator: RemoteOperator
let rack: Rack

beforeAll(async () => {
  const built = await buildMuster()
  registry = await startLocalRegistry(directory, [REGISTRY])
  const base = await (process.env.MUSTER_BOOT_SYSTEM === 'debian' ? debian(built) : likeKairos(built))
  for (const version of ['v1', 'v2']) {
    const system = containerOf([base, ownLayer(version)])
    const layout = writeLayout(
      join(directory, version),
      system,
      indexOf([{ built: system, architecture: 'amd64' }]),
    )
    await execa('skopeo', [
      '--insecure-policy',
      'copy',
      ...registry.pushOptions,
      `oci:${layout}`,
      `docker://${registry.host}/os/test:${version}`,
    ])
  }

  operator = new RemoteOperator(built.muster, directory)
  writeFileSync(join(directory, 'password'), PASSWORD, { mode: 0o600 })
  const login = {
    username: USERNAME,
    password_file: 'password',
    ca_file: relative(directory, registry.caFile),
  }
  const registries = [REGISTRY, registry.host].map((host) => ({ host, ...login }))
  const cloudConfig = join(directory, 'cloud-config.yaml')
  const settings = await operator.settings(MACHINES, { registries })
  writeFileSync(cloudConfig, `#cloud-config\nmuster: ${settings}\n`, { mode: 0o600 })
  const image = `docker://${registry.host}/os/test:v1`
  const disk = join(directory, 'disk.img')
  const alone = IS_ALONE ? ['--one-machine'] : []
  await operator.muster('image', 'make', image, cloudConfig, '--output', disk, ...alone)
  await growDisk(disk, DISK_GIB)

  const registryPort = registry.port
  const hardware = { memoryMiB: MEMORY_MIB, diskGiB: null }
  rack = await Rack.of(directory, disk, operator, { ...hardware, machines: MACHINES, registryPort })
}, SLOW_MS)
afterAll(async () => {
  await rack?.[Symbol.asyncDispose]()
  registry?.[Symbol.dispose]()
})

async function likeKairos({ tarball }: MusterBuild): Promise<Buffer> {
  return tarOf(await makeBootableRoot(await gatherParts(directory), tarball))
}

async function debian({ deb }: MusterBuild): Promise<Buffer> {
  const root = join(directory, 'root.tar')
  await makeDebianRoot(deb, root)
  return readFileSync(root)
}

/** Returns a container layer that adds a file to the base image. */
function ownLayer(version: string): Buffer {
  const tree = join(directory, `own-${version}`)
  mkdirSync(join(tree, 'etc'), { recursive: true })
  writeFileSync(join(tree, 'etc/issue'), `shop ${version}\n`)
  return tarOf(tree)
}

async function upgradeTo(tag: string): Promise<unknown> {
  const upgrade = [
    'upgrade',
    `docker://${REGISTRY}/os/test:${tag}`,
    '--named',
    tag,
    '--health-deadline',
    '2h',
  ]
  if (IS_ALONE) upgrade.push('--accept-downtime')
  // A busy machine may time out. Repeating the command is safe.
  const output = await until(
    'the upgrade is accepted',
    () => operator.runCommand(...upgrade, '--yes', '--json'),
    { timeoutMs: SLOW_MS, everyMs: PAUSE_MS },
  )
  return JSON.parse(output)
}

it(
  'a cluster that boots a disk image from `muster image make` upgrades from a registry with a password, unless it runs that container image already',
  async () => {
    onTestFailed(() => void process.stderr.write(rack.screens))
    await rack.powerOn()
    const formed = await rack.ready()
    expect(formed.nodes.map(({ role }) => role)).toEqual(Array(MACHINES).fill('server'))

    expect(await upgradeTo('v1')).toMatchObject({ changed: false })
    await upgradeTo('v2')
    const { rollout } = await operator.until('the end of the rollout', ({ rollout }) =>
      ['done', 'halted'].includes(rollout?.state ?? ''),
    )
    expect(rollout).toMatchObject({ state: 'done', reason: null })
    const upgraded = await rack.ready()
    expect(upgraded.nodes.map(({ os }) => os)).toEqual(
      formed.nodes.map(() => expect.objectContaining({ slot: 'active', version: 'v2' })),
    )
    expect(membersIn(upgraded)).toEqual(membersIn(formed))
    expect(await upgradeTo('v2')).toMatchObject({ changed: false })
  },
  SLOW_MS,
)

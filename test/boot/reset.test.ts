/**
 * Tests recovery and factory reset as the cluster sees them, on a QEMU machine with the image of `muster image
 * build`. The cluster's server runs in namespaces. The tests share one machine, because each Debian boot takes
 * minutes. MUSTER_BOOT_ROOT names a prebuilt root file system.
 */
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { execa } from 'execa'
import { afterAll, beforeAll, expect, it, onTestFailed, vi } from 'vitest'
import { buildMuster } from '../../lab/boot/muster-build.ts'
import { QemuMachine } from '../../lab/boot/qemu.ts'
import type { LabHost } from '../../lab/machines/host.ts'
import { succeeded } from '../../lab/machines/host.ts'
import { CONFIG_PATH } from '../../lab/machines/lab.ts'
import { until } from '../../lab/machines/until.ts'
import type { StatusNode } from '../../src/core/status/status.ts'
import { useSharedDirectory } from '../directories.ts'
import { type Cluster, cachedProgram, createCluster, untilReady } from '../e2e/cluster.ts'

const SLOW_MS = 3_600_000
vi.setConfig({ testTimeout: SLOW_MS, hookTimeout: SLOW_MS })

const MAC = '52:54:00:00:00:07'
const CABLE = 'ip tuntap add cable mode tap; ip address add 198.51.100.1/24 dev cable; ip link set cable up'
/** Each installation creates a local-path volume directory that contains its host name. */
const configWith = (token: string): string => `#cloud-config
network:
  version: 2
  ethernets: {lan: {match: {macaddress: "${MAC}"}, addresses: [198.51.100.7/24]}}
bootcmd: ['mkdir -p /var/lib/rancher/k3s/storage/pvc-1_shop_$(hostname) && sync']
muster:
  token: ${token}
  distribution: {kind: none}
`

const directory = useSharedDirectory('/var/tmp')
let cluster: Cluster
let server: LabHost
let machine: QemuMachine
/** The machine's node identities, oldest first. Each reset adds one. */
const identities: StatusNode[] = []

async function diskWith(token: string): Promise<string> {
  const root = process.env.MUSTER_BOOT_ROOT
  const more = root === undefined ? 'image: {virtual: true}\n' : ''
  writeFileSync(join(directory, 'shop.yaml'), `${configWith(token)}${more}`, { mode: 0o600 })
  const [node = '', ...muster] =
    root === undefined ? (await buildMuster()).muster : (await cachedProgram()).argv
  const subcommand = root === undefined ? ['build'] : ['make', root]
  const options = { cwd: directory, env: { MUSTER_CONTEXTS: join(directory, 'contexts.yaml') } }
  await execa(
    node,
    [...muster, 'image', ...subcommand, 'shop.yaml', '--output', 'disk.img', '--one-machine'],
    options,
  )
  return join(directory, 'disk.img')
}

const onServer = (...words: string[]) => succeeded(server.muster(words, { timeoutMs: SLOW_MS }))

beforeAll(async () => {
  cluster = await createCluster({ name: 'reset', hosts: 1 })
  server = cluster.host(1)
  expect(await server.exec(['sh', '-ec', CABLE])).toMatchObject({ exitCode: 0 })
  await server.startDaemon()
  await untilReady([server])
  // With `--expect 1` a slow machine would form its own cluster.
  const { stdout: pinned } = await server.muster(['token', 'pin', '--config', CONFIG_PATH])
  const nic = [
    '-netdev',
    'tap,id=lan,ifname=cable,script=no,downscript=no',
    '-device',
    `virtio-net-pci,netdev=lan,mac=${MAC}`,
  ]
  machine = await QemuMachine.on(directory, await diskWith(pinned.trim()), {
    memoryMiB: 1_024,
    diskGiB: 12,
    devices: nic,
    hasScreen: true,
    networkOf: server.daemonPid ?? 0,
  })
  await machine.powerOn()
  await joinsAsNew()
})
afterAll(async () => {
  await machine?.[Symbol.asyncDispose]()
  await cluster?.lab.destroy()
})

/** @returns what the console has shown since this call */
function watchConsole(): () => string {
  const from = machine.console.length
  onTestFailed(() => void process.stderr.write(machine.console.slice(-8_000)))
  return () => machine.console.slice(from)
}

const untilShown = (shown: () => string, text: string) =>
  until(text, () => shown().includes(text), { timeoutMs: SLOW_MS, everyMs: 50 })

async function joinsAsNew(): Promise<StatusNode> {
  const isNew = ({ id, role, stage }: StatusNode): boolean =>
    role === 'agent' && stage === 'ready' && identities.every((identity) => identity.id !== id)
  const node = await until('a new machine', async () => (await server.status())?.nodes.find(isNew), {
    timeoutMs: SLOW_MS,
    everyMs: 2_000,
  })
  identities.push(node)
  return node
}

/**
 * Boots a menu entry, and returns a reader for the console output that follows.
 * @param keys the key presses that lead from the last entry to this one
 */
async function choose(entry: string, ...keys: readonly string[]): Promise<() => string> {
  await machine.cutPower()
  const shown = watchConsole()
  await machine.powerOn()
  const marked = () => shown().match(/\*[a-z]+( reset)?/g)
  const pressUntil = (name: string, everyMs: number, more: readonly string[]) =>
    until(
      `the entry ${name}`,
      async () => {
        if (marked()?.at(-1) === `*${name}`) return true
        await machine.press('end', ...more)
        return false
      },
      { timeoutMs: SLOW_MS, everyMs },
    )
  await machine.waitForOutput('Press Esc', machine.console.length - shown().length)
  await machine.press('esc')
  await pressUntil('factory reset', 200, [])
  await pressUntil(entry, 3_000, keys)
  await machine.press('ret')
  return shown
}

async function chooseReset(): Promise<() => string> {
  const shown = await choose('factory reset')
  await untilShown(shown, 'Anything else changes nothing')
  return shown
}

it('the cluster status reports a machine that has booted the recovery system, with the result of that machine’s file system check', async () => {
  await choose('recovery', 'up')
  const code = `node.recovery.${identities[0]?.name}`
  const { message } = await until(
    code,
    async () => (await server.status())?.problems.find((problem) => problem.code === code),
    { timeoutMs: SLOW_MS, everyMs: 2_000 },
  )
  // After a power cut, e2fsck may have to correct counters.
  expect(message).toMatch(/is in recovery; (its file systems are intact|COS_\w+ was repaired)/)
  expect((await server.muster(['status'])).stdout).toMatch(
    new RegExp(`^${identities[0]?.name} .* in recovery`, 'm'),
  )
  await machine.cutPower()
})

it('a machine rejoins as a new node after `muster node reset`, even if a power cut interrupts the erasure of its disk', async () => {
  const shown = watchConsole()
  await machine.powerOn()
  const [old = expect.fail('it has joined')] = identities
  const isBack = async () =>
    (await server.status())?.nodes.some(({ id, alive, stage }) => id === old.id && alive && stage === 'ready')
  await until('its own system', isBack, { timeoutMs: SLOW_MS, everyMs: 2_000 })
  await onServer('token', 'rotate', '--yes')
  await onServer('node', 'reset', old.name, '--yes')
  await untilShown(shown, 'factory reset: erasing')
  await machine.cutPower()

  await machine.powerOn()
  const { name } = await joinsAsNew()
  expect(name).not.toBe(old.name)
  expect((await server.status())?.nodes).toHaveLength(2)
})

it('the factory reset in the boot menu lists the machine’s volumes, and erases nothing if the user types "yes" instead of "erase"', async () => {
  const shown = await chooseReset()
  expect(shown().match(/shop\/\S+/g)).toEqual([`shop/${identities[1]?.name}`])
  expect(shown()).toContain(`muster node remove ${identities[1]?.name}`)
  await machine.type('yes\n')
  await untilShown(shown, 'Nothing was erased')
})

it('a factory reset from the boot menu erases a machine after the user types "erase", and the machine rejoins as a new node', async () => {
  const shown = await chooseReset()
  expect(shown()).toContain(`shop/${identities[1]?.name}`)
  await machine.type('erase\n')
  await untilShown(shown, 'The data is erased')
  const { name } = await joinsAsNew()
  await onServer('node', 'replace', identities[1]?.name ?? '', name, '--yes')
})

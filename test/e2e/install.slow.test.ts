/** The BusyBox DHCP and TFTP clients act as the firmware. test/boot covers the boot that follows. */
import { readdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { execa } from 'execa'
import { afterAll, beforeAll, expect, it } from 'vitest'
import { startImageServer } from '../../lab/boot/install-lan.ts'
import type { LabHost } from '../../lab/machines/host.ts'
import { succeeded } from '../../lab/machines/host.ts'
import { createLan, type Topology } from '../../lab/machines/network.ts'
import { inNetworkOf } from '../../lab/machines/switch.ts'
import { run } from '../cli/run.ts'
import { useSharedDirectory } from '../directories.ts'
import { machineTree } from '../host/os/images/containers.ts'
import { type Cluster, createCluster, startAll, untilReady } from './cluster.ts'

/** The laptop's network interface, which is the lab's bridge. */
const NIC = 'br0'
const LAPTOP = '10.77.9.1'

const directory = useSharedDirectory()
let image: string
let topology: Topology
let cluster: Cluster
let laptop: number

beforeAll(async () => {
  topology = await createLan()
  laptop = topology.pids()[0] ?? 0
  await inNetworkOf(laptop, ['ip', 'address', 'add', `${LAPTOP}/16`, 'dev', NIC])
  cluster = await createCluster({ name: 'install', hosts: 3, topology })
  const config = join(directory, 'shop.yaml')
  const text = `#cloud-config\nmuster: {token: ${cluster.token}, distribution: {kind: none}}\n`
  writeFileSync(config, text, { mode: 0o600 })
  image = join(directory, 'shop.img')
  const made = await run(['image', 'make', machineTree(join(directory, 'root')), config, '--output', image])
  expect(made.code, made.stderr).toBe(0)
})
afterAll(() => cluster?.lab.destroy())

/**
 * @param kind the client architecture: 0 for BIOS, 7 for UEFI
 * @param what the text to return, using udhcpc's variables
 */
async function askAsFirmware(
  host: LabHost,
  kind: number,
  what = '$boot_file from $siaddr',
  ...more: readonly string[]
): Promise<string> {
  const script = join(directory, 'offered')
  writeFileSync(script, `#!/bin/sh\n[ "$1" != bound ] || echo "${what}"\n`, { mode: 0o755 })
  const number = String(kind).padStart(5, '0')
  const asked = await host.exec([
    ...['busybox', 'udhcpc', '-i', 'eth0', '-n', '-q', '-f', '-t', '30', '-T', '1'],
    ...['-V', `PXEClient:Arch:${number}:UNDI:002001`, '-x', `0x5d:000${kind}`, '-s', script, ...more],
  ])
  return asked.stdout
}

const interfaceOf = async (host: LabHost): Promise<string> =>
  (await host.exec(['cat', '/sys/class/net/eth0/address'])).stdout

const serve = (...more: readonly string[]) => startImageServer(laptop, image, '--interface', NIC, ...more)
const IS_SERVING = 'switch the machines on'

it('`image serve --dhcp` offers a boot file to UEFI and BIOS network boot clients, and prints each machine’s progress until the machine is in the cluster', async () => {
  const { hosts } = cluster.lab
  await using serving = serve('--dhcp')
  await serving.until(IS_SERVING)
  for (const [i, host] of hosts.entries()) {
    const [kind, file] = i === 0 ? ([7, 'unsigned.efi'] as const) : ([0, 'bios.0'] as const)
    expect(await askAsFirmware(host, kind)).toBe(`${file} from ${LAPTOP}`)
    await succeeded(host.exec(['busybox', 'tftp', '-g', '-l', '/dev/null', '-r', file, LAPTOP]))
  }
  await startAll(hosts)
  const view = await untilReady(hosts)
  for (const host of hosts) {
    const self = view.get(host.index)?.self
    const nic = await interfaceOf(host)
    await serving.until(`is in the cluster: ${self?.name}, ${self?.role} ${self?.address}`)
    const output = serving.text.split('\n').filter((line) => line.startsWith(nic))
    expect(output[0]).toContain(`is requesting a network boot (${host.index === 1 ? 'UEFI' : 'BIOS'})`)
    expect(output.at(-1)).toContain(`is in the cluster: ${self?.name}`)
  }
  expect(serving.text).toContain('lab is a cluster of 3 machines')

  // A second DHCP server would hand out the same addresses.
  const second = await cluster.host(1).muster(['image', 'serve', image, '--interface', 'eth0', '--dhcp'])
  expect(second).toMatchObject({
    exitCode: 1,
    stderr: expect.stringContaining(`a DHCP server already, ${LAPTOP}`),
  })
})

it('`image serve --dhcp` does not offer a new client an IP address that an earlier run leased to another machine', async () => {
  const [asking, installed] = [cluster.host(1), cluster.host(2)]
  const offered = async (host: LabHost, ...more: readonly string[]): Promise<string> => {
    await using serving = serve('--dhcp')
    await serving.until(IS_SERVING)
    return await askAsFirmware(host, 0, '$ip', ...more)
  }
  // The first machine does not answer pings at its leased address, and the second client requests that address.
  const first = await offered(installed)
  const second = await offered(asking, '-r', first, '-x', '0x3d:ff0001')
  expect(second).toMatch(/^10\.77\./)
  expect(second).not.toBe(first)
})

it.each(['reading the disk', IS_SERVING])(
  '`image serve` leaves no temporary files or open ports behind when stopped right after printing the message "%s"',
  async (moment) => {
    const files = () => [
      ...readdirSync(directory),
      ...readdirSync('/tmp').filter((name) => name.startsWith('muster-serve-')),
    ]
    const before = files()
    const serving = serve()
    await serving.until(moment)
    expect(await serving.end()).toBe(0)
    expect(serving.text).toContain('ended')
    expect(files()).toEqual(before)
    const inside = ['--target', String(laptop), '--net', '--']
    const { stdout } = await execa('nsenter', [
      ...inside,
      'ss',
      '--no-header',
      '--listening',
      '--tcp',
      '--udp',
    ])
    expect(stdout).toBe('')
  },
)

/** Shared set-up and checks for the tests that boot cloud images. */
import { afterAll, afterEach, beforeAll, expect } from 'vitest'
import { stringify } from 'yaml'
import { Cloud } from '../../lab/cloud/cloud.ts'
import { installMissing } from '../../lab/machines/packages.ts'
import { until } from '../../lab/machines/until.ts'
import type { DebianMachine } from '../../lab/manual/debian-machine.ts'
import type { StatusDocument } from '../../src/core/status/status.ts'
import { tokenFor } from '../config/config-files.ts'

export const PAGE = 'docs/virtual-machines.md'
export const WAIT = { timeoutMs: 600_000, everyMs: 1_000 }
/** The configuration for a single-machine cluster without Kubernetes. */
export const MESH_ONLY = `muster:\n  token: ${tokenFor(1)}\n  distribution: {kind: none}\n`
/** The ports of libp2p, its UDP relay, WireGuard and mDNS. */
export const MUSTER_PORTS = ['51871/udp', '5353/udp', '7946/tcp', '7946/udp']

export function useCloud(): () => Cloud {
  let cloud: Cloud
  beforeAll(async () => {
    for (const purpose of ['demo', 'boot'] as const)
      await installMissing(purpose, (line) => process.stderr.write(`${line}\n`))
    cloud = await Cloud.open()
  })
  afterEach(() => cloud?.stopMachines())
  afterAll(() => cloud?.lab.destroy())
  return () => cloud
}

/** @throws if the script fails */
export async function shell(machine: DebianMachine, script: string, input?: string): Promise<string> {
  const { exitCode, stdout, stderr } = await machine.run(['sh', '-ec', script], input)
  if (exitCode !== 0) throw new Error(`${machine.name}: ${script}: ${stdout}${stderr}`)
  return stdout
}

/** Waits until cloud-init and all other jobs of this boot have finished. */
export async function cloudInitStatus(machine: DebianMachine): Promise<{ exitCode: number; stdout: string }> {
  const isDone = 'test -e /run/cloud-init/result.json; test -z "$(systemctl list-jobs --no-legend)"'
  await until(`cloud-init has finished on ${machine.name}`, () => shell(machine, isDone), WAIT)
  return await machine.run(['cloud-init', 'status', '--long'])
}

export async function expectCloudInitDone(machine: DebianMachine): Promise<void> {
  const { exitCode, stdout } = await cloudInitStatus(machine)
  expect(stdout).toContain('status: done')
  expect(exitCode, stdout).toBe(0)
}

export function readyStatus(machine: DebianMachine, size = 1): Promise<StatusDocument> {
  const poll = async (): Promise<StatusDocument | false> => {
    const status: StatusDocument = JSON.parse(
      await shell(machine, 'curl -fsS --unix-socket /run/muster.sock http://muster/v1/status'),
    )
    const ready = status.nodes.filter(({ alive, stage }) => alive && stage === 'ready')
    return status.cluster.state === 'formed' && ready.length === size && status
  }
  const describe = (): Promise<string> => shell(machine, 'muster status 2>&1 || true')
  return until(`${machine.name} sees ${size} ready machines`, poll, { ...WAIT, describe })
}

/** Returns the listening ports, such as `7946/tcp`, except those on loopback and mesh addresses. */
export async function listeningPorts(machine: DebianMachine): Promise<string[]> {
  const sockets = (await shell(machine, 'ss -Hltun')).matchAll(/^(\w+) +\S+ +\d+ +\d+ +(\S+):(\d+) /gm)
  const reachable = [...sockets].filter(([, , address = '']) => !/^(127\.|10\.86\.|\[::1\])/.test(address))
  return [...new Set(reachable.map(([, protocol, , port]) => `${port}/${protocol}`))].sort()
}

/** Returns whether a systemd unit is enabled and active, for example `enabled active`. */
export const unitState = (machine: DebianMachine, unit: string): Promise<string> =>
  shell(machine, `echo $(systemctl is-enabled ${unit}) $(systemctl is-active ${unit})`)

export async function reboot(machine: DebianMachine): Promise<void> {
  const next = machine.boots + 1
  await machine.run(['systemctl', 'reboot'])
  await machine.untilBooted(next, WAIT.timeoutMs)
}

/** Boots one machine from a cloud-config with these keys. `options` go to `muster user-data`. */
export async function bootWith(cloud: Cloud, keys: object, ...options: string[]): Promise<DebianMachine> {
  const userData = await cloud.userData(`#cloud-config\n${stringify(keys)}${MESH_ONLY}`, ...options)
  return await cloud.boot({ userData, machineId: '' })
}

export async function untilLogged(machine: DebianMachine, pattern: RegExp): Promise<void> {
  const describe = (): Promise<string> => machine.journal('--identifier=install-muster')
  await until(`the installer logs ${pattern}`, async () => pattern.test(await describe()), {
    ...WAIT,
    describe,
  })
}

export const kubectl = (machine: DebianMachine, words: string, input?: string): Promise<string> =>
  shell(machine, `PATH=/var/lib/muster/k3s/bin:$PATH; k3s kubectl ${words}`, input)

/** Makes the output of `muster user-data` block these addresses of the lab instead of the clouds' metadata services. */
export function withMetadataAt(userData: string, ...addresses: string[]): string {
  const list = /(?<=^ *metadata=')[^']+/m
  expect(userData).toMatch(list)
  return userData.replace(list, addresses.join(' '))
}

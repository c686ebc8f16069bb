/** The final checks of the demo. */
import { errorText } from '../../src/core/base/error-text.ts'
import type { StatusDocument } from '../../src/core/status/status.ts'
import type { LabHost } from '../machines/host.ts'
import type { KeyValueClient } from '../machines/key-value.ts'
import { CONFIG_PATH } from '../machines/lab.ts'
import { commonLeader, geneses, isDistributed, isReady, type LabView } from '../machines/view.ts'
import type { DemoEnvironment } from './environment.ts'

export interface Check {
  readonly name: string
  readonly ok: boolean
  readonly seen?: string
}

/** Runs a check. An exception counts as a failure, with its message as the reason. */
export async function check(
  name: string,
  probe: () => boolean | string | Promise<boolean | string>,
): Promise<Check> {
  try {
    const seen = await probe()
    return typeof seen === 'boolean' ? { name, ok: seen } : { name, ok: true, seen }
  } catch (error) {
    return { name, ok: false, seen: errorText(error) }
  }
}

export async function finalChecks(
  environment: DemoEnvironment,
  view: LabView,
  keys: KeyValueClient,
): Promise<Check[]> {
  const count = environment.hosts.length
  const addresses = [...view.values()].flatMap(({ self }) => self.address ?? [])
  const checks = [
    await check('every host responds', () => view.size === count),
    await check('all hosts have the same genesis', () => only(geneses(view), 'genesis').slice(0, 12)),
    await check('every host has a unique address', () => new Set(addresses).size === count),
    await check('all hosts agree on the leader', () => commonLeader(view) !== null),
    await check('every host is ready', () => isReady(view, count)),
  ]
  if (environment.kind === 'namespaces') {
    checks.push(
      await check('configuration is byte-identical on every host', () =>
        sameConfiguration(environment.hosts),
      ),
    )
    if (count > 1) {
      checks.push(
        await check('every host reaches every other through the mesh', () =>
          pingAll(environment.hosts, view),
        ),
      )
    }
  }
  if (environment.distribution !== 'none') {
    checks.push(
      await check(`every server is a healthy voter of ${environment.distribution}`, () =>
        isDistributed(view, count),
      ),
      // A cluster of one or two machines has only one server.
      await check(
        servers(environment, view).length > 1
          ? 'a key written on one node is read on another'
          : 'a key is written and read',
        () => writeAndRead(environment, view, keys),
      ),
    )
  }
  return checks
}

/** Hosts with a datastore member. */
export function servers(environment: DemoEnvironment, view: LabView): { host: LabHost; address: string }[] {
  return environment.hosts.flatMap((host) => {
    const self = view.get(host.index)?.self
    return self?.role === 'server' && self.address !== null ? [{ host, address: self.address }] : []
  })
}

/**
 * Writes a key on the first server, and reads it on the last server through another server's address. Both the read
 * request and etcd's replication therefore cross the mesh.
 */
async function writeAndRead(
  environment: DemoEnvironment,
  view: LabView,
  keys: KeyValueClient,
): Promise<string> {
  const all = servers(environment, view)
  const [first, second = first] = all
  const last = all.at(-1)
  if (first === undefined || second === undefined || last === undefined) throw new Error('no servers')
  const value = `hello from ${first.host.name} at ${new Date().toISOString()}`
  await keys.put(first.host, [first.address], 'muster/demo', value)
  const through = last.host === second.host ? first : second
  const read = await keys.get(last.host, [through.address], 'muster/demo')
  if (read !== value) throw new Error(`read ${JSON.stringify(read)} instead of ${JSON.stringify(value)}`)
  return `written on ${first.host.name}, read on ${last.host.name} from ${through.address}`
}

async function sameConfiguration(hosts: readonly LabHost[]): Promise<string> {
  const sums = await Promise.all(
    hosts.map(async (host) => (await host.exec(['sha256sum', CONFIG_PATH])).stdout.split(' ')[0] ?? ''),
  )
  return `sha256 ${only([...new Set(sums)], 'configuration').slice(0, 12)}`
}

async function pingAll(hosts: readonly LabHost[], view: LabView): Promise<string> {
  if (view.size < hosts.length) throw new Error('not every host has reported its mesh address')
  const lost: string[] = []
  let pings = 0
  for (const host of hosts) {
    const others = [...view.entries()].filter(([index]) => index !== host.index)
    await Promise.all(
      others.map(async ([, status]) => {
        pings++
        const address = status.self.address ?? 'none'
        const { exitCode } = await host.exec(['ping', '-c1', '-W3', '-I', 'muster0', address])
        if (exitCode !== 0) lost.push(`${host.name} to ${status.self.name}`)
      }),
    )
  }
  if (lost.length > 0) throw new Error(`no answer: ${lost.join(', ')}`)
  return `${pings} pings through muster0`
}

function only(values: readonly string[], what: string): string {
  const [value] = values
  if (value === undefined || values.length !== 1) throw new Error(`${values.length} values of ${what}`)
  return value
}

/** Returns the leader's status, or else the first node's. */
export function leaderStatus(view: LabView): StatusDocument | null {
  const documents = [...view.entries()].sort(([a], [b]) => a - b).map(([, status]) => status)
  return documents.find((status) => status.cluster.leader === status.self.id) ?? documents[0] ?? null
}

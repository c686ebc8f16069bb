/**
 * Helpers for end-to-end tests: a lab whose machines share one configuration, and wait functions that show every
 * machine's state on timeout.
 */
import { expect } from 'vitest'
import { getText } from '../../lab/machines/api.ts'
import { type ConfigurationOptions, configuration, newToken } from '../../lab/machines/configuration.ts'
import type { LabHost } from '../../lab/machines/host.ts'
import { keyValue } from '../../lab/machines/key-value.ts'
import { createLab, type Lab, type LabOptions, STATE_PATH } from '../../lab/machines/lab.ts'
import type { Topology } from '../../lab/machines/network.ts'
import { findProgram, type MusterProgram } from '../../lab/machines/program.ts'
import { until } from '../../lab/machines/until.ts'
import { geneses, isDistributed, isFormed, isMeshed, isReady, type LabView } from '../../lab/machines/view.ts'
import { describeView } from '../../lab/machines/watch.ts'
import type { HistoryEntry, StatusDocument } from '../../src/core/status/status.ts'
import { atLeast, defined } from '../defined.ts'

/** A generous timeout for each wait. Three real k3s servers need about four minutes to form a cluster. */
export const TIMEOUT_MS = process.env.K3S_BIN || process.env.K0S_BIN ? 900_000 : 280_000
/** A status request costs a daemon about 4 ms of CPU time, so fast polling slows down the cluster under test. */
const SLOWEST_POLL_MS = 500
/** Shorter than the default of ten seconds, because all lab machines start together. */
const SETTLE = '2s'

export interface ClusterOptions extends Partial<Omit<ConfigurationOptions, 'token'>> {
  readonly name: string
  readonly hosts: number
  /** The number of expected machines. The default is all hosts. */
  readonly expect?: number
  readonly hostName?: (index: number) => string
  /** See LabOptions. */
  readonly ownDirectories?: readonly string[]
  readonly diskSize?: string
  readonly provision?: LabOptions['provision']
  readonly topology?: Topology
}

export interface Cluster {
  readonly lab: Lab
  readonly token: string
  /** Returns the host with this 1-based index. */
  host(index: number): LabHost
  /** Returns the `muster up` arguments for a machine with a different configuration. */
  upWith(name: string, differences: Partial<ConfigurationOptions>): readonly string[]
}

let program: Promise<MusterProgram> | null = null

/** Finds the muster program once per test file. */
export const cachedProgram = (): Promise<MusterProgram> => {
  program ??= findProgram()
  return program
}

/** Powers on the hosts without starting daemons. By default there is no datastore, which saves time. */
export async function createCluster(options: ClusterOptions): Promise<Cluster> {
  const {
    name,
    hosts,
    hostName,
    topology,
    ownDirectories = [],
    expect: machines = hosts,
    ...others
  } = options
  const { distribution = 'none', provision, diskSize, ...rest } = others
  const token = await newToken(await cachedProgram(), machines)
  const common: ConfigurationOptions = {
    token,
    distribution,
    ...rest,
    more: { settle: SETTLE, ...rest.more },
  }
  const lab = await createLab({
    name,
    hosts,
    config: configuration(common),
    program: await cachedProgram(),
    ownDirectories,
    provision,
    ...(diskSize === undefined ? {} : { diskSize }),
    ...(hostName === undefined ? {} : { hostName }),
    ...(topology === undefined ? {} : { topology }),
  })
  return {
    lab,
    token,
    host: (index) => {
      const host = lab.hosts[index - 1]
      if (host === undefined) throw new Error(`the lab has no host ${index}`)
      return host
    },
    upWith: (file, differences) => {
      const more = { ...common.more, ...differences.more }
      const path = lab.share(`${file}.yaml`, configuration({ ...common, ...differences, more }))
      return ['--config', path, '--state', STATE_PATH]
    },
  }
}

export async function startAll(hosts: readonly LabHost[]): Promise<void> {
  await Promise.all(hosts.map((host) => host.startDaemon()))
}

/** Collects the status of every host that responds. */
export async function viewOf(hosts: readonly LabHost[]): Promise<LabView> {
  const all = await Promise.all(hosts.map(async (host) => [host.index, await host.status()] as const))
  return new Map(all.flatMap(([index, status]) => (status === null ? [] : [[index, status] as const])))
}

/** Waits until the daemon responds, and returns its status. */
export const statusOf = (host: LabHost): Promise<StatusDocument> =>
  host.untilStatus('it answers', () => true, TIMEOUT_MS)

/** Waits for a condition on all statuses. The timeout error shows every machine. */
export async function untilView(
  hosts: readonly LabHost[],
  what: string,
  test: (view: LabView) => boolean,
  timeoutMs = TIMEOUT_MS,
): Promise<LabView> {
  let last: LabView = new Map()
  return until(
    what,
    async () => {
      last = await viewOf(hosts)
      return test(last) ? last : null
    },
    { timeoutMs, backOffToMs: SLOWEST_POLL_MS, describe: () => `${describeView(last)}${lastLines(hosts)}` },
  )
}

/** Waits until all hosts are ready in one cluster, with paths to each other and a healthy datastore, if any. */
export function untilReady(hosts: readonly LabHost[], timeoutMs = TIMEOUT_MS): Promise<LabView> {
  const { length } = hosts
  return untilView(
    hosts,
    `${hosts.map((host) => host.name).join(', ')} ready`,
    (view) =>
      isFormed(view, length) &&
      isMeshed(view, length) &&
      isReady(view, length) &&
      isDistributed(view, length),
    timeoutMs,
  )
}

/** Polls for a condition that the status does not show. The timeout error shows every machine. */
export function untilSeen<T>(hosts: readonly LabHost[], what: string, poll: () => T | Promise<T>) {
  return until(what, poll, {
    timeoutMs: TIMEOUT_MS,
    backOffToMs: SLOWEST_POLL_MS,
    describe: async () => `${describeView(await viewOf(hosts))}${lastLines(hosts)}`,
  })
}

function lastLines(hosts: readonly LabHost[]): string {
  return hosts
    .map((host) => `\n--- ${host.name}\n${host.log().trimEnd().split('\n').slice(-25).join('\n')}`)
    .join('')
}

export function genesisOf(view: LabView): string {
  const all = geneses(view)
  expect(all).toHaveLength(1)
  return all[0] ?? ''
}

export interface DaemonLogLine {
  readonly at: string
  readonly level: string
  readonly event: string
  readonly [field: string]: unknown
}

/** Returns the log lines of this event, across daemon restarts. */
export function logged(host: LabHost, event: string): DaemonLogLine[] {
  // The last line may be incomplete.
  const lines = host.log().split('\n').slice(0, -1)
  return lines
    .filter((line) => line.startsWith('{') && line.includes(`"event":"${event}"`))
    .map((line) => JSON.parse(line) as DaemonLogLine)
}

export async function historyOf(host: LabHost): Promise<readonly HistoryEntry[]> {
  const text = await getText(host.access.socket(), '/v1/history')
  return (JSON.parse(text) as { readonly history: readonly HistoryEntry[] }).history
}

/** Sums the running daemon's counter over all series that have these labels. */
export async function counterTotal(
  host: LabHost,
  event: string,
  labels: Readonly<Record<string, string>> = {},
): Promise<number> {
  const name = `muster_${event.replaceAll(/[^a-z]+/g, '_')}_total`
  const text = await getText(host.access.socket(), '/metrics')
  const wanted = Object.entries(labels).map(([label, value]) => `${label}="${value}"`)
  return text
    .split('\n')
    .filter((line) => line.startsWith(`${name} `) || line.startsWith(`${name}{`))
    .filter((line) => wanted.every((label) => line.includes(label)))
    .reduce((sum, line) => sum + Number(line.split(' ').at(-1)), 0)
}

/** An etcd client with the credentials that the daemon created on that host. */
export const keys = keyValue(() => '/run/muster.run/etcd')

/** Checks that a value written through one etcd member can be read through another member. */
export async function expectServes(hosts: readonly LabHost[], view: LabView, value: string): Promise<void> {
  const servers = hosts.flatMap((host) => {
    const self = view.get(host.index)?.self
    return self?.role === 'server' && self.address !== null ? [{ host, address: self.address }] : []
  })
  const [first] = atLeast(1, servers)
  const last = defined(servers.at(-1))
  // An election may be under way.
  await untilSeen(hosts, `etcd accepts ${value}`, async () => {
    await keys.put(first.host, [first.address], 'scenario', value)
    return true
  })
  const read = await untilSeen(hosts, 'etcd answers', () => keys.get(last.host, [last.address], 'scenario'))
  expect(read).toBe(value)
}

/** Checks that exactly one genesis and one datastore were created. */
export async function expectBootstrappedOnce(hosts: readonly LabHost[], view: LabView): Promise<void> {
  const genesis = genesisOf(view)
  const formed = hosts.flatMap((host) => logged(host, 'cluster.founded'))
  expect(formed.map((line) => line.genesis)).toEqual([genesis])
  const joined = hosts.flatMap((host) => logged(host, 'cluster.joined'))
  expect(new Set(joined.map((line) => line.genesis))).toEqual(new Set([genesis]))
  for (const host of hosts) {
    const history = await historyOf(host)
    expect(history.filter(({ cause }) => cause === 'founded')).toHaveLength(1)
    expect(history.filter(({ cause }) => cause === 'initialised')).toHaveLength(1)
    expect(history.filter(({ cause }) => cause === 'joined')).toHaveLength(hosts.length - 1)
  }
}

/** Waits until these hosts agree that one of the candidates has the shared address, and returns that host. */
export async function untilAddressHolder(asked: readonly LabHost[], candidates = asked): Promise<LabHost> {
  const holderIn = (view: LabView): LabHost | undefined => {
    const names = new Set([...view.values()].map(({ cluster }) => cluster.address?.holder))
    return candidates.find(({ name }) => names.size === 1 && names.has(name))
  }
  return defined(
    holderIn(await untilView(asked, 'one holder of the address', (view) => holderIn(view) !== undefined)),
  )
}

/** Cuts the power of these hosts, and powers them on again with empty disks. */
export async function replaceMachines(lab: Lab, hosts: readonly LabHost[]): Promise<void> {
  await Promise.all(hosts.map((host) => lab.powerOff(host)))
  for (const host of hosts) {
    lab.wipe(host)
    await lab.powerOn(host)
  }
}

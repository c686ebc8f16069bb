/** Two scenarios in which a machine fails. They show that the cluster keeps serving, and that the machine returns. */
import type { LabHost } from '../machines/host.ts'
import { until } from '../machines/until.ts'
import {
  commonLeader,
  geneses,
  isDistributed,
  isMeshed,
  isReady,
  type LabView,
  leaderHost,
} from '../machines/view.ts'
import type { StatusWatch } from '../machines/watch.ts'
import { type Check, check, servers } from './checks.ts'
import type { DemoEnvironment } from './environment.ts'
import type { Narrator } from './narrator.ts'
import { clusterTable } from './table.ts'

export async function chaos(
  environment: DemoEnvironment,
  watch: StatusWatch,
  narrator: Narrator,
): Promise<Check[]> {
  const genesis = geneses(watch.view).join()
  const checks = [
    ...(await killLeader(environment, watch, narrator)),
    ...(await disconnectFollower(environment, watch, narrator, genesis)),
  ]
  narrator.heading('The cluster afterwards')
  narrator.print(clusterTable(environment.hosts, watch.view))
  return checks
}

interface CheckRunner {
  readonly checks: Check[]
  /** Runs a check, prints its result, and adds it to `checks`. */
  run(name: string, poll: () => Promise<string>): Promise<void>
}

function checkRunner(watch: StatusWatch, narrator: Narrator): CheckRunner {
  const checks: Check[] = []
  const run = async (name: string, poll: () => Promise<string>): Promise<void> => {
    const result = await check(`chaos: ${name}`, poll)
    const mark = result.ok ? narrator.good('ok') : narrator.bad('FAILED')
    narrator.event(
      watch.elapsedMs(),
      null,
      `${mark} ${name}${result.seen === undefined ? '' : `: ${result.seen}`}`,
    )
    checks.push(result)
  }
  return { checks, run }
}

export async function killLeader(
  environment: DemoEnvironment,
  watch: StatusWatch,
  narrator: Narrator,
): Promise<Check[]> {
  const { checks, run } = checkRunner(watch, narrator)
  const isReal = environment.kind === 'namespaces'
  const leader = hostAt(environment, leaderHost(watch.view))
  const before = watch.view.get(leader.index)?.self
  const others = environment.hosts.filter((host) => host !== leader)
  narrator.heading(`${leader.name}, the leader, ${isReal ? 'loses power' : 'is killed'}`)
  const killedAt = performance.now()
  await environment.kill(leader)
  await run('the remaining hosts agree on a new leader', async () => {
    await watch.until(
      'another leader',
      (view) => {
        const now = commonLeader(only(view, others))
        return now !== null && now !== before?.id && only(view, others).size === others.length
      },
      environment.timeoutMs,
    )
    return `after ${secondsSince(killedAt)}`
  })
  if (environment.distribution !== 'none') {
    await run(`${environment.distribution} is available without the old leader`, () =>
      serves(environment, others, watch.view, 'without-leader'),
    )
  }
  narrator.heading(`${leader.name} ${isReal ? 'gets power' : 'is started'} again`)
  await environment.revive(leader)
  await run('the old leader rejoins with the same identity', async () => {
    await waitForAll(environment, watch)
    const after = watch.view.get(leader.index)?.self
    if (after?.id !== before?.id || after?.address !== before?.address) throw new Error('as someone else')
    return `${leader.name}, ${after?.address ?? 'no address'}`
  })
  return checks
}

async function disconnectFollower(
  environment: DemoEnvironment,
  watch: StatusWatch,
  narrator: Narrator,
  genesis: string,
): Promise<Check[]> {
  const { checks, run } = checkRunner(watch, narrator)
  const isReal = environment.kind === 'namespaces'
  const alone = hostAt(
    environment,
    environment.hosts.find((host) => host.index !== leaderHost(watch.view))?.index ?? null,
  )
  const rest = environment.hosts.filter((host) => host !== alone)
  narrator.heading(`${alone.name} is ${isReal ? 'cut off' : 'frozen (loopback cannot be cut)'}`)
  const id = watch.view.get(alone.index)?.self.id
  await environment.cutOff(alone)
  await run('the other hosts report the disconnected host as unreachable', async () => {
    const at = performance.now()
    await watch.until(
      'it is reported as unreachable',
      (view) =>
        [...only(view, rest).values()].every(
          (status) => status.nodes.find((node) => node.id === id)?.alive === false,
        ),
      environment.timeoutMs,
    )
    return `after ${secondsSince(at)}`
  })
  if (environment.distribution !== 'none') {
    await run(`${environment.distribution} is available without the disconnected host`, () =>
      serves(environment, rest, watch.view, 'without-host'),
    )
  }
  narrator.heading(`${alone.name} ${isReal ? 'is connected' : 'goes on'} again`)
  await environment.heal(alone)
  await run('all hosts are ready again in the same cluster', async () => {
    await waitForAll(environment, watch)
    if (geneses(watch.view).join() !== genesis) throw new Error('another genesis')
    return genesis.slice(0, 12)
  })
  return checks
}

async function waitForAll(environment: DemoEnvironment, watch: StatusWatch): Promise<void> {
  const count = environment.hosts.length
  await watch.until(
    'everyone ready again',
    (view) =>
      isReady(view, count) &&
      (environment.kind === 'loopback' || isMeshed(view, count)) &&
      isDistributed(view, count) &&
      [...view.values()].every((status) => status.nodes.every((node) => node.alive)),
    environment.timeoutMs,
  )
}

/** Retries failed requests as a client would, because requests are lost during an etcd election. */
async function serves(
  environment: DemoEnvironment,
  among: readonly LabHost[],
  view: LabView,
  value: string,
): Promise<string> {
  const left = servers(environment, view).filter(({ host }) => among.includes(host))
  const [first] = left
  const last = left.at(-1)
  if (first === undefined || last === undefined) throw new Error('no server is left')
  const at = performance.now()
  await until(
    'a key written',
    async () => {
      await environment.keys.put(first.host, [first.address], 'muster/chaos', value)
      return true
    },
    { timeoutMs: environment.timeoutMs },
  )
  const served = secondsSince(at)
  const read = await environment.keys.get(last.host, [last.address], 'muster/chaos')
  if (read !== value) throw new Error(`read ${JSON.stringify(read)}`)
  return `after ${served}, written on ${first.host.name}, read on ${last.host.name}`
}

const secondsSince = (at: number): string => `${((performance.now() - at) / 1_000).toFixed(1)} s`

const only = (view: LabView, hosts: readonly LabHost[]): LabView =>
  new Map([...view].filter(([index]) => hosts.some((host) => host.index === index)))

function hostAt(environment: DemoEnvironment, index: number | null): LabHost {
  const host = environment.hosts.find((item) => item.index === index)
  if (host === undefined) throw new Error('no such host in the lab')
  return host
}

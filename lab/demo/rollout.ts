/**
 * Demonstrates an OS upgrade. Machines get a new image one at a time while a client writes to the datastore. The
 * rollout halts if a machine fails to boot the image.
 */
import type { LabHost } from '../machines/host.ts'
import { type EtcdKeys, keyValue } from '../machines/key-value.ts'
import { geneses, isDistributed, isReady, leaderHost } from '../machines/view.ts'
import type { StatusChange, StatusWatch } from '../machines/watch.ts'
import { DatastoreWriter, type WriteStats } from '../machines/writer.ts'
import { Downtimes } from '../slots/downtime.ts'
import { type Check, check, leaderStatus, servers } from './checks.ts'
import type { DemoEnvironment } from './environment.ts'
import type { Narrator } from './narrator.ts'
import type { DemoOptions } from './options.ts'
import type { SlotSetup } from './slot-setup.ts'

const TIMEOUT_MS = 600_000
export async function rollout(
  environment: DemoEnvironment,
  slots: SlotSetup,
  watch: StatusWatch,
  options: DemoOptions,
  narrator: Narrator,
): Promise<Check[]> {
  const isBad = options.rollout === 'bad'
  narrator.isDetailed = !options.isPlain
  const { hosts } = environment
  const { machines } = slots
  const keys: EtcdKeys = keyValue(() => '/run/muster.run/etcd')
  const serving = servers(environment, watch.view)
  const [first] = serving
  const leader = leaderHost(watch.view)
  const victim = isBad ? serving.find(({ host }) => host.index !== leader)?.host : undefined
  if (first === undefined || (isBad && victim === undefined)) throw new Error('there are too few servers')
  const genesis = geneses(watch.view).join()

  narrator.heading(
    victim === undefined
      ? 'An A/B upgrade of the operating system, one machine at a time, while a client writes to etcd'
      : `An A/B upgrade to an operating system that does not start on ${victim.name}`,
  )
  const image = slots.make('v2', victim === undefined ? [] : [victim.name])
  const { url } = await slots.origin.publish(image.path, 'v2.img')
  const writer = new DatastoreWriter(serving, keys, 'demo-rollout')
  const downs = new Downtimes((host) => serving.some((server) => server.host === host))
  const order: LabHost[] = []
  slots.listener = {
    onReboot: (host) => {
      order.push(host)
      downs.wentDown(host)
      narrator.event(watch.elapsedMs(), host, narrator.warn('reboots into its other boot slot'))
    },
    onBoot: (host, version) => {
      downs.booted(host)
      narrator.event(
        watch.elapsedMs(),
        host,
        version === image.version
          ? `boots ${version} on trial, and must stay healthy to keep it`
          : `boots ${version}`,
      )
    },
  }
  watch.onChange((change) => downs.observe(change))
  watch.onChange(progressPrinter(watch, hosts, narrator))

  const words = [
    'upgrade',
    `${url}@sha256:${image.digest}`,
    '--named',
    image.version,
    '--max-unavailable',
    '2',
  ]
  narrator.print(`$ muster ${words.join(' ')}`)
  const ordered = await first.host.muster([...words, '--yes', '--why', 'the demo'])
  narrator.print(`${ordered.stdout}${ordered.stderr}`.trim())
  const checks: Check[] = []
  const run = async (
    name: string,
    poll: () => boolean | string | Promise<boolean | string>,
  ): Promise<void> => {
    checks.push(await check(`rollout: ${name}`, poll))
  }

  const wanted = isBad ? 'halted' : 'done'
  await run(isBad ? 'the upgrade halts' : 'the upgrade reaches every machine', async () => {
    const at = performance.now()
    await watch.until('the rollout ends', () => ['halted', 'done'].includes(stateOf(watch) ?? ''), TIMEOUT_MS)
    if (stateOf(watch) !== wanted) throw new Error(`the rollout is ${stateOf(watch)}`)
    await watch.until('everyone is ready', (view) => isHealthy(view, hosts.length), TIMEOUT_MS)
    return `after ${((performance.now() - at) / 1_000).toFixed(0)} s`
  })
  slots.listener = null
  const written = await writer.stop()
  const status = await first.host.muster(['rollout', 'status'])
  narrator.print(`\n$ muster rollout status\n${status.stdout}`)

  const versions = hosts.map((host) => machines.running(host))
  if (victim === undefined) {
    await run('every machine boots v2', () => versions.every((version) => version === 'v2'))
    await run('servers reboot before agents, and the leader is the last server', () =>
      inOrder(order, serving.length, leader),
    )
  } else {
    const reason = leaderStatus(watch.view)?.rollout?.reason ?? ''
    await run(`the status reports why ${victim.name} fell back`, () => {
      if (!reason.includes(`${victim.name}: died`)) throw new Error(reason)
      return reason
    })
    await run(`${victim.name} falls back to v1 automatically`, () => machines.running(victim) === 'v1')
    await run('no other machine reboots after the failure', () => order.at(-1) === victim)
  }
  await run('at most one server is down at a time', () => {
    const { peak } = downs
    if (peak.servers > 1) throw new Error(`${peak.servers} were`)
    return `at most ${peak.servers} server, ${peak.agents} agents`
  })
  await run('no acknowledged write is lost', async () => {
    const lost = await writer.lost(first)
    if (lost.length > 0) throw new Error(`${lost.length} of ${written.acknowledged} are`)
    return writtenText(written)
  })
  await run('the genesis is unchanged', () => geneses(watch.view).join() === genesis)
  return checks
}

const isHealthy = (view: StatusWatch['view'], count: number): boolean =>
  isReady(view, count) && isDistributed(view, count)

const stateOf = (watch: StatusWatch): string | undefined => {
  const rollout = leaderStatus(watch.view)?.rollout
  return rollout?.kind === 'os' ? rollout.state : undefined
}

function inOrder(order: readonly LabHost[], servers: number, leader: number | null): string {
  const first = order.slice(0, servers)
  const text = order.map(({ name }) => name).join(', ')
  if (first.at(-1)?.index !== leader) throw new Error(text)
  return text
}

const writtenText = ({ acknowledged, failed, longestPauseMs }: WriteStats): string =>
  `${acknowledged} written, ${failed} without an answer, the longest pause ${(longestPauseMs / 1_000).toFixed(1)} s`

/** Returns a listener that prints a line whenever the leader reports a new rollout state for a machine. */
function progressPrinter(
  watch: StatusWatch,
  hosts: readonly LabHost[],
  narrator: Narrator,
): (change: StatusChange) => void {
  const printed = new Map<string, string>()
  return ({ after, atMs }) => {
    const rollout = after?.rollout
    if (rollout?.kind !== 'os' || after?.cluster.leader !== after?.self.id) return
    for (const { name, state, detail } of rollout.nodes) {
      if (!narrator.isDetailed && state !== 'done' && state !== 'failed') continue
      const text = detail === null ? state : `${state}: ${detail}`
      const summary = withoutFractions(text)
      if (printed.get(name) === summary) continue
      printed.set(name, summary)
      const host = hosts.find((one) => watch.view.get(one.index)?.self.name === name) ?? null
      const painted = state === 'done' ? narrator.good(text) : state === 'failed' ? narrator.bad(text) : text
      narrator.event(atMs, host ?? { name, index: 1 }, painted)
    }
  }
}

/** Rounds the download progress, so that it is printed four times instead of twenty. */
const withoutFractions = (text: string): string =>
  text.replace(/has ([\d.]+) of ([\d.]+) MiB/, (_, bytes: string, size: string) =>
    String(Math.floor((4 * Number(bytes)) / Number(size))),
  )

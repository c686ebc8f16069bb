/** What a customer sees when a machine loses power or reboots: with muster's defaults, then with Kubernetes'. */
import type { LabHost } from '../machines/host.ts'
import { installMissing } from '../machines/packages.ts'
import { until } from '../machines/until.ts'
import { PATIENCE_MS, realParts, type Shop, SITES, TRAEFIK, withShop } from './apps/shop.ts'
import type { Figure } from './figure.ts'
import type { Bench } from './setting.ts'

/** Longer than any pause between two failures that was seen. */
const QUIET_MS = 20_000

export async function apps(bench: Bench): Promise<Figure[]> {
  const parts = realParts(process.env)
  if (parts === null) {
    bench.say(
      'apps: left out, for the double runs no pods; K3S_BIN and K3S_IMAGES name the real k3s and its images',
    )
    return []
  }
  await installMissing('pods', bench.say)
  return await withShop(bench, parts, async (shop) => {
    const cuts: Outage[] = []
    for (let run = 0; run < bench.runs; run++)
      for (const host of shop.servers.slice(run % 3, (run % 3) + 1))
        cuts.push(await powerCut(shop, host, bench))
    const failed = await rebootAll(shop, bench)
    const alone = await withKubernetesAlone(shop, bench)
    const seconds = (name: string, samples: number[], below: number | null): Figure => ({
      name,
      unit: 's',
      samples,
      target: below === null ? null : { bound: 'below', value: below },
    })
    return [
      seconds(
        'power cut to last failed request, replicas',
        cuts.map(({ replicas }) => replicas),
        15,
      ),
      seconds(
        'power cut to last failed request, one replica',
        cuts.map(({ single }) => single),
        20,
      ),
      seconds('the same with Kubernetes’ defaults, replicas', [alone.replicas], null),
      seconds('the same with Kubernetes’ defaults, one replica', [alone.single], null),
      {
        name: 'failed requests while all reboot, replicas',
        unit: 'requests',
        samples: [failed],
        target: { bound: 'below', value: 1 },
      },
    ]
  })
}

/** Seconds from the cut to the start of the last request that failed. */
type Outage = Readonly<Record<keyof typeof SITES, number>>

/** The machine has a replica of each app. */
export async function powerCut(shop: Shop, host: LabHost, { say }: Pick<Bench, 'say'>): Promise<Outage> {
  await placeOn(shop, host)
  say(`power cut of ${host.name}, which has ${(await dutiesOf(shop, host)).join(', ')}`)
  const cutAt = Date.now()
  await shop.powerOff(host)
  await shop.untilQuiet(cutAt, QUIET_MS)
  const lastOf = (site: string): number =>
    (Math.max(cutAt, ...failuresSince(shop, site, cutAt).map(({ at }) => at)) - cutAt) / 1_000
  const outage = { replicas: lastOf(SITES.replicas), single: lastOf(SITES.single) }
  say(`  ${outage.replicas} s with replicas, ${outage.single} s with one`)
  for (const site of Object.values(SITES)) say(`  ${site}: ${timeline(shop, site, cutAt)}`)
  await shop.powerOn(host)
  await shop.untilWell()
  return outage
}

const failuresSince = ({ requests }: Shop, site: string, from: number) =>
  requests.filter((request) => request.site === site && request.at >= from && request.failure !== null)

/** `0.1–8.2 s, 31 × timeout; …`: one late failure is another matter than a long outage. */
function timeline(shop: Shop, site: string, from: number): string {
  const spells: { first: number; last: number; count: number; failure: string | null }[] = []
  for (const { at, failure } of failuresSince(shop, site, from).sort((a, b) => a.at - b.at)) {
    const spell = spells.at(-1)
    if (spell?.failure === failure && at - spell.last < 2_000)
      Object.assign(spell, { last: at, count: spell.count + 1 })
    else spells.push({ first: at, last: at, count: 1, failure })
  }
  const second = (at: number): string => ((at - from) / 1_000).toFixed(1)
  const words = spells.map(
    ({ first, last, count, failure }) => `${second(first)}–${second(last)} s, ${count} × ${failure}`,
  )
  return words.slice(-8).join('; ').replaceAll('\n', '')
}

/** Kubernetes moves no pod back to a machine that has returned. */
async function placeOn(shop: Shop, host: LabHost): Promise<void> {
  const others = shop.servers.flatMap(({ name }) => (name === host.name ? [] : name))
  const missing: string[] = []
  for (const selector of ['app=shop', 'app=single', TRAEFIK])
    if (!(await shop.machinesOf(selector)).includes(host.name)) missing.push(selector)
  if (missing.length === 0) return
  await shop.kubectl(['cordon', ...others])
  for (const selector of missing) {
    const first = 'jsonpath=-n {.items[0].metadata.namespace} {.items[0].metadata.name}'
    const pod = await shop.kubectl(['get', 'pods', '-A', '-l', selector, '-o', first])
    await shop.kubectl(['delete', 'pod', ...pod.split(' ')])
  }
  await shop.untilWell()
  await shop.kubectl(['uncordon', ...others])
}

async function dutiesOf(shop: Shop, { name }: LabHost): Promise<string[]> {
  const { leader, address } = shop.status().cluster
  const holderOf = (lease: string): Promise<string> =>
    shop.kubectl(['-n', 'kube-system', 'get', 'lease', lease, '-o', 'jsonpath={.spec.holderIdentity}'])
  const duties = {
    'the apps': true,
    Traefik: (await shop.machinesOf(TRAEFIK)).includes(name),
    'the shared address': address?.holder === name,
    'muster’s leader': shop
      .status()
      .nodes.some((node) => node.name === name && [node.id, name].includes(leader ?? '')),
    'the controllers': (await holderOf('kube-controller-manager')).startsWith(`${name}_`),
    'the scheduler': (await holderOf('kube-scheduler')).startsWith(`${name}_`),
  }
  return Object.entries(duties).flatMap(([duty, has]) => (has ? duty : []))
}

/** The command only asks for it: a reboot is a power cut here. @returns how many requests failed */
export async function rebootAll(shop: Shop, { say }: Pick<Bench, 'say'>): Promise<number> {
  const from = Date.now()
  await shop.muster('act', 'run', '--all', '--drain', '--reboots', '--', 'touch', '/run/reboot')
  const left = new Set(shop.servers)
  const asking = async (): Promise<LabHost | null> => {
    for (const host of left) if ((await host.exec(['test', '-e', '/run/reboot'])).exitCode === 0) return host
    return null
  }
  while (left.size > 0) {
    const host = await until('a machine wants to reboot', asking, { timeoutMs: PATIENCE_MS, everyMs: 1_000 })
    say(`reboot of ${host.name}`)
    left.delete(host)
    await shop.powerOff(host)
    await shop.powerOn(host)
  }
  await shop.muster('rollout', 'status', '--watch')
  await shop.untilWell()
  const failures = failuresSince(shop, SITES.replicas, from)
  const all = shop.requests.filter(({ site, at }) => site === SITES.replicas && at >= from)
  say(
    `  ${failures.length} of ${all.length} requests failed, in ${Math.round((Date.now() - from) / 1_000)} s`,
  )
  if (failures.length > 0) say(`  ${timeline(shop, SITES.replicas, from)}`)
  return failures.length
}

/** As in a cluster without `failover_after`: one Traefik, and nobody tells Kubernetes. */
async function withKubernetesAlone(shop: Shop, bench: Bench): Promise<Outage> {
  await shop.muster('config', 'set', 'failover_after', 'never', '--yes')
  await shop.kubectl(['-n', 'kube-system', 'delete', 'helmchartconfig', 'traefik'])
  const isOne = async (): Promise<LabHost | undefined> => {
    const names = await shop.machinesOf(TRAEFIK)
    return shop.servers.find(({ name }) => names.join() === name)
  }
  const untilOne = () => until('there is one Traefik', isOne, { timeoutMs: PATIENCE_MS, everyMs: 2_000 })
  await untilOne()
  // That may still be the old pod, which Helm's update replaces.
  await shop.untilWell()
  const host = await untilOne()
  return await powerCut(shop, host, bench)
}

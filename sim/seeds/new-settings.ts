/**
 * Adds k3s, and settings changes at bad moments: valid and invalid versions, and broken settings. The last change
 * usually works.
 */
import { defaultKubernetesSettings, type KubernetesSettings } from '../../src/core/kubernetes/settings.ts'
import type { Random } from '../engine/random.ts'
import type { ScheduleExtension } from '../engine/schedule.ts'
import type { Fault } from '../faults/list.ts'
import { targetFrom, targetOthers } from './targeted-faults.ts'

const BASE = 'v1.30.0+k3s1'
const NEXT = ['v1.30.4+k3s1', 'v1.31.2+k3s1', 'v1.31.2+k3s1', 'v1.32.0+k3s2', 'v1.29.9+k3s1', BASE] as const
const QUIET_MS = 40_000

export const withNewSettings: ScheduleExtension = (schedule, random) => {
  const isLarge = schedule.machines.length > 9
  if (schedule.cluster.distribution !== 'etcd' || isLarge || !random.perMille(330)) return schedule
  const k3s: KubernetesSettings = {
    ...defaultKubernetesSettings(),
    version: random.perMille(800) ? BASE : null,
  }
  // Machines that expect different cluster sizes never form one cluster.
  const isSameExpect = schedule.machines.every(({ expect }) => expect === schedule.machines[0]?.expect)
  const isLong = random.perMille(700)
  const calmAt =
    isLong && isSameExpect ? Math.max(schedule.calmAt, random.pick([120_000, 200_000])) : schedule.calmAt
  return {
    ...schedule,
    calmAt,
    cluster: { ...schedule.cluster, distribution: 'k3s', k3s },
    faults: [...schedule.faults, ...drawRollouts(random, schedule.machines.length, calmAt)],
  }
}

function drawRollouts(random: Random, count: number, calmAt: number): Fault[] {
  if (random.perMille(250)) return []
  const faults: Fault[] = []
  const from = Math.min(calmAt, QUIET_MS)
  const when = (): number => (random.perMille(700) ? random.between(from, calmAt) : random.below(calmAt))
  for (let i = random.pick([1, 1, 1, 2, 3]); i > 0; i--) {
    const at = when()
    faults.push({
      kind: 'configure',
      at,
      machine: random.below(count),
      k3s: drawChange(random),
      acceptDowntime: random.perMille(500),
    })
    if (random.perMille(300)) {
      const ms = Math.min(calmAt - at, random.pick([5_000, 30_000, 100_000]))
      faults.push({ kind: 'k3s-broken', at, machine: random.below(count), ms })
    }
    const how = ['crash', 'cut', 'pause', 'hang'] as const
    if (random.perMille(400))
      faults.push(targetFrom(random, at, { calmAt, how, perMille: 300, holderPerMille: 500 }))
  }
  for (const to of ['pause', 'resume', 'resume'] as const) {
    if (random.perMille(200)) faults.push({ kind: 'steer', at: when(), machine: random.below(count), to })
  }
  const fixed = {
    server: defaultKubernetesSettings().server,
    agent: defaultKubernetesSettings().agent,
    artefacts: [],
  }
  if (random.perMille(700)) {
    faults.push({ kind: 'configure', at: calmAt, machine: 0, k3s: fixed, acceptDowntime: true })
  }
  if (random.perMille(250)) faults.push(targetOthers(random, from, calmAt))
  return faults
}

function drawChange(random: Random): Partial<KubernetesSettings> {
  const number = random.below(9)
  // k3s rejects a joining server if certain settings differ from the existing servers'.
  const works = {
    args: [`--${number < 4 ? 'disable=' : ''}${number}`],
    env: {},
    replaceArgs: false,
    replaceEnv: false,
  }
  const crashes = { ...works, args: ['crash'] }
  switch (random.pick(['version', 'version', 'version', 'server', 'agent', 'broken'] as const)) {
    case 'version':
      return { version: random.pick(NEXT) }
    case 'server':
      return { server: works, version: random.pick(NEXT) }
    case 'agent':
      return { agent: works }
    case 'broken':
      return random.pick<Partial<KubernetesSettings>>([
        { server: crashes },
        { agent: crashes },
        { artefacts: [{ arch: 'amd64', url: null, sha256: '9'.repeat(64) }] },
      ])
    default:
      return {}
  }
}

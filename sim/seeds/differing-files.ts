/**
 * Gives the machines different configuration files, as in any long-lived cluster: the initial file, a later file, or
 * only the token. Any of these machines may form the cluster.
 */
import { type ClusterSettings, MEMBERSHIP_DEFAULTS } from '../../src/core/base/settings.ts'
import { defaultKubernetesSettings, type KubernetesSettings } from '../../src/core/kubernetes/settings.ts'
import { CLUSTER } from '../engine/defaults.ts'
import type { Random } from '../engine/random.ts'
import type { OwnFile, ScheduleExtension } from '../engine/schedule.ts'
import type { Fault } from '../faults/list.ts'

/** Requires values for every key, including optional ones, so that a new key causes a compile error here. */
type Choices<T> = { readonly [Key in keyof T]-?: readonly Exclude<T[Key], undefined>[] }

const file = (name: string, digit: string) => ({ name, url: null, sha256: digit.repeat(64) })
const ARGUMENTS = { args: ['--later'], env: { LATER: '1' }, replaceArgs: false, replaceEnv: false }

/** The core compares all optional settings in the same way, so `address` is the only one that varies here. */
type Drawn = Pick<OwnFile, 'servers' | 'admission' | 'promote' | 'replaceAfterMs' | 'maxNodes' | 'address'>
type Written = Omit<KubernetesSettings, 'etcdHeartbeatMs'>

const OF_CLUSTER: Choices<Drawn> = {
  servers: ['auto', 3],
  admission: ['open'],
  promote: ['any', 'founders'],
  replaceAfterMs: [0, 30_000],
  maxNodes: [32],
  address: ['192.0.2.10', '192.0.2.11'],
}

const OF_KUBERNETES: Choices<Written> = {
  version: ['v1.30.4+k3s1'],
  artefacts: [[{ arch: 'amd64', url: null, sha256: '1'.repeat(64) }]],
  images: [[file('images.tar', '2')]],
  manifests: [[file('shop', '3')], [file('shop', '4'), file('till', '5')]],
  server: [ARGUMENTS],
  agent: [ARGUMENTS],
  flannel: ['host-gw'],
  registry: [true],
  // The simulator has no external datastore.
  external: [false],
  kubevip: [{ eip: '192.0.2.12', interface: null, mode: 'manifest', version: 'v1.2.3', image: 'kube-vip' }],
  rules: [[{ match: { names: ['host-*'], role: null }, labels: { later: 'true' }, taints: [] }]],
}

export const withDifferingFiles: ScheduleExtension = (schedule, random) => {
  const { cluster, machines, calmAt } = schedule
  if (machines.length > 9 || !random.perMille(cluster.k3s === null ? 200 : 500)) return schedule
  const { manifests } = OF_KUBERNETES
  const k3s =
    cluster.k3s !== null && random.perMille(500)
      ? { ...cluster.k3s, manifests: random.pick(manifests) }
      : cluster.k3s
  const initial = { ...cluster, k3s }
  // An operator adds an app, so that the plan gets a key that no file has.
  const apps = Array.from(
    { length: k3s === null ? 0 : random.below(3) },
    (): Fault => ({
      kind: 'configure',
      at: random.below(calmAt),
      machine: random.below(machines.length),
      k3s: { manifests: random.pick(manifests) },
      acceptDowntime: random.perMille(500),
    }),
  )
  return {
    ...schedule,
    cluster: initial,
    machines: machines.map((machine) => {
      const draw = random.pick([null, tokenOnly, later])
      return draw === null ? machine : { ...machine, file: draw(initial, random) }
    }),
    faults: [...schedule.faults, ...apps],
  }
}

function tokenOnly({ k3s }: ClusterSettings): OwnFile {
  const { servers, admission, maxNodes } = CLUSTER
  const { promote, replaceAfterMs } = MEMBERSHIP_DEFAULTS
  return { servers, admission, maxNodes, promote, replaceAfterMs, k3s: k3s && defaultKubernetesSettings() }
}

/** Generates a later file, in which each key is unchanged, changed or removed. */
function later(initial: ClusterSettings, random: Random): OwnFile {
  const edited = <T extends object>(first: T, defaults: T, choices: Choices<T>): T => {
    const entries = (Object.keys(choices) as (keyof T)[]).map((key) => [
      key,
      [first[key], defaults[key], random.pick(choices[key])][random.below(3)],
    ])
    return Object.fromEntries(entries.filter(([, value]) => value !== undefined))
  }
  return {
    ...edited<Drawn>(initial, tokenOnly(initial), OF_CLUSTER),
    k3s: initial.k3s && edited<Written>(initial.k3s, defaultKubernetesSettings(), OF_KUBERNETES),
  }
}

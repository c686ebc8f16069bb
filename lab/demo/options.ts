/** The demo's command line. */
import { flagsOf, UsageError, wholeNumber } from '../../sim/campaign/flags.ts'
import { DISTRIBUTION_FLAGS, type K3s, k3sOf } from '../machines/distribution.ts'

export interface DemoOptions {
  /** The k3s to run, or null to run etcd. */
  readonly k3s: K3s | null
  readonly nodes: number
  readonly json: boolean
  readonly chaos: boolean
  /** The OS rollout to demonstrate. With `bad`, the image fails on one machine and the rollout halts. */
  readonly rollout: 'good' | 'bad' | null
  readonly keep: boolean
  readonly clean: boolean
  readonly loopback: boolean
}

export const USAGE = `usage: npm run demo -- [--nodes N] [--json] [--chaos] [--rollout|--rollout-bad] [--keep] [--loopback] [--clean]
                           [--distribution etcd|k3s] [--k3s-bin PATH]

  --nodes N    machines, 1 to 30 (default 3)
  --json       one JSON document on standard output at the end; everything else on standard error
  --chaos      then kills the leader, cuts a host off, brings both back (3 nodes or more)
  --rollout    then every machine boots another operating system, while a client writes (3 nodes or more)
  --rollout-bad  the same with one that does not start on one of the machines: it halts, and says why
  --keep       leaves everything running and says how to enter a host
  --loopback   on addresses of the loopback network, as without root: no mesh, no cuts
  --clean      ends what --keep left running
  --distribution KIND   etcd (default), or k3s: downloads muster’s default release
  --k3s-bin PATH        runs this binary instead. Without it, and without internet, a fake takes its place

K3S_NODES=1 in the environment: a real k3s runs its kubelets, too. Few machines can hold containers in namespaces.`

/** @throws UsageError */
export function parseOptions(args: readonly string[]): DemoOptions {
  const values = flagsOf(args, {
    nodes: { type: 'string', default: '3' },
    json: { type: 'boolean', default: false },
    chaos: { type: 'boolean', default: false },
    rollout: { type: 'boolean', default: false },
    'rollout-bad': { type: 'boolean', default: false },
    keep: { type: 'boolean', default: false },
    clean: { type: 'boolean', default: false },
    loopback: { type: 'boolean', default: false },
    ...DISTRIBUTION_FLAGS,
  })
  const { json, chaos, keep, clean, loopback } = values
  const nodes = wholeNumber('nodes', values.nodes, 1, 30)
  const k3s = k3sOf(values)
  if (chaos && nodes < 3)
    throw new UsageError('--chaos needs 3 nodes or more: without a third, nobody can elect another leader')
  if (k3s !== null && loopback) throw new UsageError('k3s needs machines of its own: leave out --loopback')
  const rollout = rolloutOf(values)
  if (rollout !== null && nodes < 3)
    throw new UsageError('--rollout needs 3 nodes or more: one server goes, and two must agree')
  if (rollout !== null && (loopback || k3s !== null))
    throw new UsageError('--rollout needs machines of its own, with etcd')
  return { nodes, k3s, rollout, json, chaos, keep, clean, loopback }
}

function rolloutOf(given: { rollout: boolean; 'rollout-bad': boolean }): DemoOptions['rollout'] {
  if (given.rollout && given['rollout-bad'])
    throw new UsageError('--rollout and --rollout-bad exclude each other')
  if (given['rollout-bad']) return 'bad'
  return given.rollout ? 'good' : null
}

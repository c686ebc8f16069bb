/** The demo's command line. */
import { flagsOf, UsageError, wholeNumber } from '../../sim/campaign/flags.ts'
import { DISTRIBUTION_FLAGS, type K3s, k3sOf } from '../machines/distribution.ts'

export interface DemoOptions {
  /** Without options, the demo also kills the leader and shows an upgrade. */
  readonly isPlain: boolean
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

Without options, the demo forms a cluster, kills the leader, and shows an A/B upgrade.
With options, it forms a cluster, and then runs only the scenarios that you name.

  --nodes N            the number of machines, 1 to 30 (default 3)
  --json               print one JSON document on standard output, and the progress on standard error
  --chaos              kill the leader, disconnect a machine, and bring both back (3 nodes or more)
  --rollout            upgrade every machine's operating system while a client writes (root, 3 nodes or more)
  --rollout-bad        the same with an image that fails to boot on one machine, which falls back
  --keep               leave the cluster running, and print how to enter each machine
  --loopback           run the daemons on loopback addresses without a mesh, as without root
  --clean              stop what --keep left running
  --distribution KIND  etcd (default), or k3s, which downloads muster's default release
  --k3s-bin PATH       run this k3s binary. Without it, a fake k3s is used if the download fails

With K3S_NODES=1 in the environment, a real k3s also runs its kubelets.`

/** Loopback daemons see this computer's systemd, so a rollout would run the real `systemctl reboot`. */
export const NO_LOOPBACK_ROLLOUT =
  'a rollout needs machines of its own, because daemons on loopback would reboot this computer'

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
    throw new UsageError('--chaos needs 3 nodes or more: a majority must remain to elect a new leader')
  if (k3s !== null && loopback) throw new UsageError('k3s needs machines of its own: leave out --loopback')
  const rollout = rolloutOf(values)
  if (rollout !== null && nodes < 3)
    throw new UsageError('--rollout needs 3 nodes or more: a majority must remain while one server reboots')
  if (rollout !== null && loopback) throw new UsageError(NO_LOOPBACK_ROLLOUT)
  if (rollout !== null && k3s !== null) throw new UsageError('--rollout works only with etcd')
  return { isPlain: args.length === 0, nodes, k3s, rollout, json, chaos, keep, clean, loopback }
}

function rolloutOf(given: { rollout: boolean; 'rollout-bad': boolean }): DemoOptions['rollout'] {
  if (given.rollout && given['rollout-bad'])
    throw new UsageError('--rollout and --rollout-bad exclude each other')
  if (given['rollout-bad']) return 'bad'
  return given.rollout ? 'good' : null
}

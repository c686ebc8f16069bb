/** Tests interrupted and refused starts of k3s, with a shell script as a fake k3s. */
import { existsSync, mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, it, onTestFinished, vi } from 'vitest'
import { until } from '../../../../lab/machines/until.ts'
import type { KubernetesSpec } from '../../../../src/core/plan/specs.ts'
import { k3sDistro } from '../../../../src/host/distribution/k3s/k3s.ts'
import type { Distro } from '../../../../src/host/distribution/kubernetes/distro.ts'
import { KubernetesBackend } from '../../../../src/host/distribution/kubernetes/kubernetes.ts'
import { NOTHING_OBSERVED } from '../../../../src/host/distribution/reconciler/observation.ts'
import {
  DatastoreReconciler,
  type Distribution,
} from '../../../../src/host/distribution/reconciler/reconciler.ts'
import { useSharedDirectory } from '../../../directories.ts'
import { k3sOrder, member } from '../k3s/fixtures.ts'

/** A fake k3s. Like recent releases, it exits if etcd has a write-ahead log but no stored CAs. */
const K3S = (log: string, starts: string): string => `#!/bin/sh
[ "$1" = --version ] && echo 'k3s version v1.35.1+k3s1 (c5b15879)' && exit
[ "$1" = ctr ] && exit
echo "$*" >>${starts}
echo 'time="x" level=info msg="Starting k3s v1.35.1+k3s1 (c5b15879)"' >&2
if [ -d ${log} ]; then
  echo 'time="x" level=fatal msg="Error: preparing server: failed to bootstrap cluster data: failed to reconcile with local datastore: no bootstrap data found in datastore - check server token value and verify datastore integrity"' >&2
  exit 1
fi
mkdir -p ${log}
exec sleep 1000
`

const root = useSharedDirectory()

/** Sets up a machine whose first k3s start was interrupted just after etcd started. */
function interruptedMachine(
  name: string,
  more: Partial<Distro> = {},
  beforePodsRestart = async (): Promise<void> => undefined,
): { distribution: Distribution; starts: () => string[]; data: string } {
  const directory = join(root, name)
  const data = join(directory, 'data')
  const log = join(data, 'server/db/etcd/member/wal')
  mkdirSync(log, { recursive: true })
  const { genesis, epoch } = k3sOrder()
  writeFileSync(join(data, 'server/muster.json'), JSON.stringify({ version: 1, genesis, epoch }))
  const [binary, starts] = [join(directory, 'k3s'), join(directory, 'starts')]
  writeFileSync(binary, K3S(log, starts), { mode: 0o755 })
  const distro = k3sDistro({
    directory: join(directory, 'state'),
    runDirectory: join(directory, 'run'),
    root: directory,
    dataDirectory: data,
    binDirectory: null,
    externalDatastore: () => null,
  })
  const options = {
    root: directory,
    binary,
    hooks: { before: [], after: [] },
    content: null,
    serviceManager: 'own' as const,
    drainTimeoutMs: 0,
    clusterName: name,
    beforePodsRestart,
    onObservedState: () => undefined,
    log: () => undefined,
    count: () => undefined,
  }
  const nothing = async (): Promise<void> => undefined
  // Skip the port checks, because other programs may be running on the test host.
  const unresponsive = Object.assign(distro, {
    check: nothing,
    checkPorts: nothing,
    observe: async () => NOTHING_OBSERVED,
    ...more,
  })
  return {
    distribution: new DatastoreReconciler(
      { ...options, directory: distro.paths.state, pollFastMs: 500 },
      (context) => new KubernetesBackend(options, unresponsive, context),
    ),
    starts: () => (existsSync(starts) ? readFileSync(starts, 'utf8').trim().split('\n') : []),
    data,
  }
}

const order = (more: Partial<KubernetesSpec<'k3s'>>): KubernetesSpec<'k3s'> => {
  const self = member('ada', '127.0.0.1')
  return k3sOrder({ self, servers: [self], ...more })
}

it('an interrupted k3s bootstrap starts over, and its partial data is moved aside', async () => {
  const { distribution, starts, data } = interruptedMachine('founding')
  distribution.apply(order({ action: 'initialise' }))
  await until('the bootstrap restarts', () => starts().at(-1)?.includes('--cluster-init'))
  expect(starts()[0]).not.toContain('--cluster-init')
  expect(existsSync(join(data, 'server.aside-1-1/db/etcd/member/wal'))).toBe(true)
  await distribution.stop()
})

it('a k3s bootstrap that never became healthy starts over after a reboot, even if k3s logs no error', async () => {
  const first = interruptedMachine('unfinished')
  rmSync(first.data, { recursive: true })
  first.distribution.apply(order({ action: 'initialise' }))
  await until('it has a log', () => existsSync(join(first.data, 'server/db/etcd/member/wal')))
  await first.distribution.stop()
  const { distribution, starts, data } = interruptedMachine('unfinished')
  distribution.apply(order({ action: 'initialise' }))
  await until('it is started again', () => starts().length > 1)
  await distribution.stop()
  expect(starts()[0]).toContain('--cluster-init')
  expect(starts()[1]).toContain('--cluster-init')
  expect(existsSync(join(data, 'server.aside-1-1/db/etcd/member/wal'))).toBe(true)
})

it('muster restarts the first server’s k3s without --cluster-init once the new cluster has been healthy', async () => {
  const seen = { memberState: 'voter', hasQuorum: true, apiReady: true, clusterId: 'c4' } as const
  const first = interruptedMachine('finished', {
    observe: async () => ({ ...NOTHING_OBSERVED, ...seen }),
    renewToken: async () => true,
  })
  rmSync(first.data, { recursive: true })
  first.distribution.apply(order({ action: 'initialise' }))
  await until(
    'it is healthy',
    () => first.distribution.observedState().healthy && first.distribution.observedState().dataBegun,
  )
  await first.distribution.stop()
  const { distribution, starts } = interruptedMachine('finished')
  distribution.apply(order({ action: 'initialise' }))
  await until('it is started again', () => starts().length > 1)
  await distribution.stop()
  expect(starts()[1]).not.toContain('--cluster-init')
})

it('muster reports the error of the first crash if k3s crashes repeatedly during bootstrap', async () => {
  const { distribution, data } = interruptedMachine('always')
  rmSync(data, { recursive: true })
  const binary = join(root, 'always/k3s')
  writeFileSync(
    binary,
    readFileSync(binary, 'utf8').replace('exec sleep 1000', 'echo Error: no containerd; exit 1'),
  )
  distribution.apply(order({ action: 'initialise' }))
  // The problem is reported only during the back-off after repeated crashes. Before that, muster retries immediately.
  const { message, hint } = await until('a problem is reported', () =>
    distribution.observedState().problems.find(({ code }) => code === 'k3s.never-began'),
  )
  await distribution.stop()
  expect(message).toMatch(/^k3s first exited with: Error: no containerd; now/)
  expect(hint).toContain('`muster logs ada --k3s`')
  expect(existsSync(join(data, 'server.aside-1-1'))).toBe(true)
})

it('k3s is not started while the clock is in the year 2000, because its CAs would expire once the clock is set', async () => {
  vi.useFakeTimers({ toFake: ['Date'], now: Date.UTC(2000, 0, 1) })
  onTestFinished(() => void vi.useRealTimers())
  const { distribution, starts, data } = interruptedMachine('clock')
  rmSync(data, { recursive: true })
  distribution.apply(order({ action: 'initialise' }))
  await until('a problem is reported', () =>
    distribution.observedState().problems.some(({ code }) => code === 'k3s.clock-past'),
  )
  expect(starts()).toEqual([])
  vi.useRealTimers()
  await until('the bootstrap starts', () => starts().at(-1)?.includes('--cluster-init'))
  await distribution.stop()
})

it('the data of an established cluster is never moved aside because of a k3s error', async () => {
  const { distribution, starts, data } = interruptedMachine('later')
  distribution.apply(order({ action: 'run', clusterId: 'c4'.repeat(32) }))
  await until('a problem is reported', () =>
    distribution.observedState().problems.some(({ code }) => code === 'k3s.never-began'),
  )
  await until('it was started again', () => starts().length > 2)
  expect(starts().join()).not.toContain('--cluster-init')
  expect(existsSync(join(data, 'server/db/etcd/member/wal'))).toBe(true)
  await distribution.stop()
})

it('k3s does not start on a restored datastore until the features have prepared the disk', async () => {
  const startsAtEachCall: number[] = []
  const { distribution, starts } = interruptedMachine('restored', {}, async () => {
    if (startsAtEachCall.push(starts().length) === 1) throw new Error('too few servers respond')
  })
  onTestFinished(() => distribution.stop())
  distribution.apply(order({ action: 'initialise', made: k3sOrder().epoch - 1 }))
  await until('k3s starts', () => starts().length > 0)
  expect(startsAtEachCall).toEqual([0, 0])
})

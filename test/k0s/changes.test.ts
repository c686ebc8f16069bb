/** The tests build on each other. */

import { afterAll, beforeAll, describe, expect } from 'vitest'
import { ADMINS, callAs } from '../../lab/kubernetes/administrator.ts'
import { OriginServer } from '../../lab/machines/origin.ts'
import type { LabView } from '../../lab/machines/view.ts'
import { K0S } from '../../src/host/distribution/k0s/binary.ts'
import { atLeast, defined } from '../defined.ts'
import { useSharedDirectory } from '../directories.ts'
import { historyOf, startAll, viewOf } from '../e2e/cluster.ts'
import { expectRollingStop } from '../k3s/clusters.ts'
import { K3sWriter } from '../k3s/machines.ts'
import { downloadSettings, publishRelease, type Release } from '../k3s/releases.ts'
import {
  CONFIG_MAPS_PATH,
  createK0sCluster,
  expectControllers,
  type K0sCluster,
  runMuster,
} from './clusters.ts'
import { VERSION } from './machines.ts'
import { itNeeds, testedK0s } from './tested-program.ts'

const NEXT_VERSION = 'v1.37.0+k0s.0'
/** An additional argument that is visible on the k0s command line. */
const EXTRA_ARGUMENT = '--api-server-stop-timeout=15s'

describe('four machines that download k0s', () => {
  const scratch = useSharedDirectory()
  let k0sCluster: K0sCluster
  let first: Release
  let next: Release

  const settings = (release: Release, ...more: string[]) => {
    const args = [...testedK0s.settings.args, ...more]
    return {
      ...k0sCluster.settings,
      bin: undefined,
      ...downloadSettings(release),
      ...(args.length > 0 ? { args } : {}),
    }
  }

  beforeAll(async () => {
    k0sCluster = await createK0sCluster({ name: 'k0s-life', hosts: 4 })
    const { cluster, hosts } = k0sCluster
    const here = { cluster, origin: k0sCluster.origin ?? (await OriginServer.start(cluster.lab)), scratch }
    first = await publishRelease({ program: K0S, given: testedK0s.binary, version: VERSION }, here)
    next = await publishRelease(
      { program: K0S, given: testedK0s.next ?? testedK0s.binary, version: NEXT_VERSION },
      here,
    )
    // Replace the configuration file that all machines start with.
    cluster.upWith('muster', { settings: settings(first) })
    await startAll(hosts)
  })
  afterAll(() => k0sCluster?.cluster.lab.destroy())

  const waitForControllers = (count: number, predicate?: (view: LabView) => boolean) =>
    expectControllers(k0sCluster, count, predicate)

  itNeeds([], 'become three servers and an agent, and initialise the datastore once', async () => {
    const [controller] = await waitForControllers(3)
    for (const host of k0sCluster.hosts) {
      const initialised = (await historyOf(host)).filter(({ cause }) => cause === 'initialised')
      expect(initialised).toHaveLength(1)
    }
    await runMuster(controller, 'kubeconfig', '--address', 'mesh')
  })

  itNeeds(
    ['versions'],
    'roll out the next k0s version and new settings one machine at a time, and lose no acknowledged write',
    async () => {
      const controllers = await waitForControllers(3)
      const [by] = atLeast(1, controllers)
      const view = await viewOf(controllers)
      const servers = [...view.values()].map(({ self }) => `https://${self.address}:6443`)
      const writer = K3sWriter.start(by, 'life', servers, '/var/lib/k0s/pki/admin.conf')
      await writer.untilWritten(20)
      const since = new Date().toISOString()
      const [, path = ''] = k0sCluster.cluster.upWith('next', { settings: settings(next, EXTRA_ARGUMENT) })
      await runMuster(by, 'config', 'apply', path, '--yes', '--why', 'the next version')
      await waitForControllers(3, (seen) =>
        [...seen.values()].every(
          ({ distribution, rollout }) => distribution.version === next.version && rollout?.state === 'done',
        ),
      )
      expectRollingStop(controllers, since)
      for (const host of controllers)
        expect((await host.exec(['sh', '-c', 'cat /proc/[0-9]*/cmdline | tr "\\0" "\\n"'])).stdout).toContain(
          EXTRA_ARGUMENT,
        )
      await writer.untilWritten(writer.written + 20)
      const count = await writer.end()
      const { text } = await callAs(by, ADMINS.k0s, 'GET', CONFIG_MAPS_PATH)
      const names = new Set([...text.matchAll(/"name":"(life-\d+)"/g)].map(([, name]) => name))
      for (let number = 1; number <= count; number++) expect(names).toContain(`life-${number}`)
    },
  )

  itNeeds(['node'], 'can promote an agent to a server, and demote a server to an agent', async () => {
    const controllers = await waitForControllers(3)
    const [by, , last] = atLeast(3, controllers)
    const worker = defined(k0sCluster.hosts.find((host) => !controllers.includes(host)))
    await runMuster(by, 'node', 'promote', worker.name)
    await waitForControllers(4)
    await runMuster(by, 'node', 'demote', last.name, '--yes')
    expect(await waitForControllers(3)).not.toContain(last)
  })
})

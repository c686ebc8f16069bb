import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { expect, it, onTestFinished } from 'vitest'
import { startDistribution } from '../../../src/host/distribution/distribution.ts'
import { SEARCH_PATH } from '../../../src/host/distribution/kubernetes/paths.ts'
import { createService } from '../../../src/host/distribution/service/create-service.ts'
import { putFile, testDirectory } from '../../directories.ts'
import { putScript, reconcilerFor, stubPath } from './faults.ts'
import { k3sOrder, pathsIn } from './k3s/fixtures.ts'

/** Starts a daemon that expects k3s, and whose k3s unit exists, in a cluster that turns out to run k0s. */
async function switchFromK3s(systemctl: string) {
  const root = testDirectory()
  const paths = pathsIn(root)
  const tool = putScript(join(root, 'bin/systemctl'), '')
  stubPath(`${root}/bin:${SEARCH_PATH}`)
  const service = createService('systemd', paths, root, {
    ...reconcilerFor(null).owner,
    exitProblem: () => null,
  })
  await service.start({ role: 'server', binary: tool, args: [], oneTimeArgs: [], environment: {} })
  putScript(tool, systemctl)

  const distribution = startDistribution({
    expectedKind: 'k3s',
    directory: join(root, 'etcd'),
    runDirectory: join(root, 'run'),
    kubernetes: {
      root,
      directories: { k3s: paths.state, k0s: join(root, 'k0s') },
      dataDirectory: paths.data,
      binDirectory: null,
      binary: join(root, 'missing'),
      externalDatastore: () => null,
      hooks: { before: [], after: [] },
      content: null,
      serviceManager: 'systemd',
      drainTimeoutMs: 0,
      clusterName: 'shop',
    },
    onObservedState: () => undefined,
    log: () => undefined,
    count: () => undefined,
  })
  onTestFinished(() => distribution.stop(true))
  distribution.apply({ ...k3sOrder({ action: 'stop' }), kind: 'k0s' })
  const problems = (): string[] => distribution.observedState().problems.map(({ code }) => code)
  return { tool, problems, hasUnit: () => existsSync(join(root, 'etc/systemd/system/k3s.service')) }
}

it('a machine that expected k3s removes the k3s service, and then follows the plan’s k0s', async () => {
  const { problems, hasUnit } = await switchFromK3s('')
  await expect.poll(problems).toEqual(['k0s.no-binary'])
  expect(hasUnit()).toBe(false)
})

it('a machine reports that it cannot stop k3s, and switches to k0s once it can', async () => {
  const { tool, problems, hasUnit } = await switchFromK3s('[ -e "$0.works" ]')
  await expect.poll(problems).toEqual(['k3s.service-manager'])
  expect(hasUnit()).toBe(true)

  putFile(`${tool}.works`, '')
  await expect.poll(problems).toEqual(['k0s.no-binary'])
  expect(hasUnit()).toBe(false)
})

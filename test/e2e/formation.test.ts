import { it } from 'vitest'
import { createCluster, expectFoundedOnce, PATIENCE_MS, startAll, untilReady } from './cluster.ts'

it('three machines that start together form exactly one cluster and one datastore', {
  timeout: 2 * PATIENCE_MS,
}, async ({ onTestFinished }) => {
  const { lab } = await createCluster({ name: 'at-once', hosts: 3, distribution: 'etcd' })
  onTestFinished(() => lab.destroy(), PATIENCE_MS)
  await startAll(lab.hosts)
  await expectFoundedOnce(lab.hosts, await untilReady(lab.hosts))
})

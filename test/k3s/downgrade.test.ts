/** One server without a configured k3s version. The tests run in order. */
import { join } from 'node:path'
import { afterAll, beforeAll, expect, it } from 'vitest'
import type { StatusDocument } from '../../src/core/status/status.ts'
import { type Cluster, historyOf, startAll, statusOf, untilView } from '../e2e/cluster.ts'
import { createK3sCluster, machineOf, serversOf } from './clusters.ts'
import { TIMEOUT_MS } from './machines.ts'
import { describeNeeds } from './tested-program.ts'
import { RELEASES, type Release } from './versions.ts'

describeNeeds(['versions', 'minor'], 'on a server whose k3s was upgraded from a local binary,', () => {
  let cluster: Cluster
  const muster = (...args: string[]) => cluster.host(1).muster([...args, '--yes', '--accept-downtime'])
  const until = (what: string, predicate: (status: StatusDocument) => boolean) =>
    untilView([cluster.host(1)], what, (view) => [...view.values()].some(predicate), TIMEOUT_MS)

  async function change(release: Release, ...args: string[]): Promise<void> {
    const { version } = RELEASES[release]
    const { exitCode, stderr } = await muster(...args)
    expect(exitCode, stderr).toBe(0)
    await until(
      `it runs ${version}`,
      ({ distribution, rollout }) => distribution.version === version && rollout?.state === 'done',
    )
  }

  async function upgrade(release: Release): Promise<void> {
    await RELEASES[release].install(join(cluster.lab.directory, `shared/k3s-${release}`))
    await change(release, 'k3s', 'upgrade', `/run/lab/shared/k3s-${release}`)
  }

  beforeAll(async () => {
    cluster = await createK3sCluster({ name: 'k3s-downgrade', hosts: 1 })
    await startAll(cluster.lab.hosts)
    await serversOf(cluster, cluster.lab.hosts)
    await upgrade('patch')
  })
  afterAll(() => cluster?.lab.destroy())

  it('k3s does not restart if the user reapplies the original configuration file or repeats the same upgrade', async () => {
    const pids = await machineOf(cluster, cluster.host(1)).pids()
    const [, file = ''] = cluster.upWith('first-day', {})
    expect((await muster('config', 'apply', file)).stdout).toContain('nothing to change')
    expect((await muster('k3s', 'upgrade', '/run/lab/shared/k3s-patch')).stdout).toContain(
      'nothing to change',
    )
    expect((await muster('config', 'unset', 'distribution.version', 'distribution.download')).exitCode).toBe(
      1,
    )
    expect(await machineOf(cluster, cluster.host(1)).pids()).toEqual(pids)
    expect((await historyOf(cluster.host(1))).map(({ text }) => text).join()).toContain(
      `healthy with k3s ${RELEASES.patch.version}`,
    )
    expect((await statusOf(cluster.host(1))).problems.map(({ code }) => code)).not.toContain('config.differs')
  })

  it('`rollout rollback --settings` returns k3s to the original binary', async () => {
    await change('first', 'rollout', 'rollback', '--settings')
  })

  it('muster does not carry out a rollback to an older k3s minor version, but reports a problem and leaves k3s running', async () => {
    await upgrade('minor')
    const pids = await machineOf(cluster, cluster.host(1)).pids()
    await muster('rollout', 'rollback', '--settings')
    await until('the status reports the older minor version', ({ problems }) =>
      problems.some(({ message }) => message.includes('older minor version')),
    )
    await change('minor', 'k3s', 'upgrade', '/run/lab/shared/k3s-minor')
    expect(await machineOf(cluster, cluster.host(1)).pids()).toEqual(pids)
  })
})

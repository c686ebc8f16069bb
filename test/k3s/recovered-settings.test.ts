import { copyFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect } from 'vitest'
import type { LabHost } from '../../lab/machines/host.ts'
import { SHARED_PATH } from '../../lab/machines/lab-machine.ts'
import { historyOf, startAll } from '../e2e/cluster.ts'
import { createK3sCluster, serversOf } from './clusters.ts'
import { TIMEOUT_MS } from './machines.ts'
import { itNeeds } from './tested-program.ts'
import { succeeds } from './volume-checks.ts'

const muster = (host: LabHost, line: string) =>
  succeeds(host.muster(line.split(' '), { timeoutMs: TIMEOUT_MS }))

itNeeds(
  ['node', 'rotation'],
  '`snapshot recover` on a replacement machine also restores the k3s arguments that are saved in the backup',
  async ({ onTestFinished }) => {
    const cluster = await createK3sCluster({ name: 'k3s-recovered-settings', hosts: 2, expect: 1 })
    const { lab } = cluster
    onTestFinished(() => lab.destroy())
    const [lost, replacement] = [cluster.host(1), cluster.host(2)]
    await startAll([lost])
    await serversOf(cluster, [lost])
    await muster(lost, 'config add distribution.args --tls-san=shop.test --accept-downtime --yes')
    await lost.untilStatus('the rollout is done', ({ rollout }) => rollout?.state === 'done', TIMEOUT_MS)
    await muster(lost, 'snapshot save last')
    copyFileSync(
      join(lost.access.stateDirectory, 'backups/last.backup'),
      join(lab.directory, 'shared/last.backup'),
    )
    await lab.powerOff(lost)

    await startAll([replacement])
    await replacement.untilStatus('the daemon answers', () => true)
    expect(
      await muster(replacement, `snapshot recover ${SHARED_PATH}/last.backup --yes --timeout 3m`),
    ).toContain('Everything in the backup came back')
    expect(await muster(replacement, 'config print --plan')).toContain('--tls-san=shop.test')
    expect((await historyOf(replacement)).map(({ cause }) => cause).join()).toMatch(
      /configured.*upgraded.*restored/,
    )
  },
)

/** Starts the daemons, and returns the server once all machines are members. Their k3s need not work. */
async function form(hosts: readonly LabHost[]): Promise<LabHost> {
  await startAll(hosts)
  let server: LabHost | undefined
  for (const host of hosts) {
    const { self } = await host.untilStatus(
      'it is a member',
      (status) => status.self.role !== 'pending',
      TIMEOUT_MS,
    )
    if (self.role === 'server') server = host
  }
  return server ?? expect.fail('there is no server')
}

for (const [role, settings, key] of [
  ['an agent', { agent: { args: ['--no-such-flag'] } }, 'distribution.agent.args'],
  ['a server', { args: ['--no-such-flag'] }, 'distribution.args'],
] as const)
  itNeeds(
    ['node', 'rotation', 'night'],
    `\`snapshot recover\` does not wait for ${role} whose k3s starts only with the backup’s settings`,
    async ({ onTestFinished }) => {
      const cluster = await createK3sCluster({
        name: 'k3s-needs-settings',
        hosts: 4,
        expect: 2,
        settings,
        more: { servers: 1 },
      })
      const { lab } = cluster
      onTestFinished(() => lab.destroy())
      const before = [cluster.host(1), cluster.host(2)]
      const lost = await form(before)
      await muster(lost, `config remove ${key} --no-such-flag --accept-downtime --yes`)
      await lost.untilStatus('no rollout runs', ({ rollout }) => rollout?.state !== 'running', TIMEOUT_MS)
      await serversOf(cluster, before)
      await muster(lost, 'snapshot save last')
      copyFileSync(
        join(lost.access.stateDirectory, 'backups/last.backup'),
        join(lab.directory, 'shared/last.backup'),
      )
      for (const host of before) await lab.powerOff(host)

      const server = await form([cluster.host(3), cluster.host(4)])
      expect(
        await muster(server, `snapshot recover ${SHARED_PATH}/last.backup --yes --timeout 2m`),
      ).toContain('Everything in the backup came back')
    },
  )

/** `muster shutdown` and `muster node reset` between the previous release and this one, in both directions. */
import { rmSync } from 'node:fs'
import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import { powerButtons } from '../../lab/machines/power-button.ts'
import { installRelease, PREVIOUS_RELEASE, type Released, release } from '../../lab/machines/released.ts'
import { cachedProgram, createCluster, logged, untilReady, untilSeen } from '../e2e/cluster.ts'

describe('in a cluster of the previous release,', () => {
  let released: Released

  beforeAll(async () => {
    released = await release(PREVIOUS_RELEASE)
  })
  afterAll(() => {
    if (released !== undefined) rmSync(released.directory, { recursive: true })
  })

  it.for(['server', 'agent', 'server and agent'])(
    '`node reset` and `shutdown` on the server still reach the agent after muster is updated on the %s',
    async (updated, { onTestFinished }) => {
      const roles = updated.split(' and ')
      const { lab } = await createCluster({
        name: `power-${roles.join('-')}`,
        hosts: 2,
        distribution: 'none',
      })
      const buttons = powerButtons(lab)
      onTestFinished(async () => {
        await buttons.stop()
        await lab.destroy()
      })
      const { hosts } = lab
      const before = installRelease(lab, released)
      for (const host of hosts) host.install(before)
      await Promise.all(hosts.map((host) => host.startDaemon({ env: buttons.env })))
      const view = await untilReady(hosts)
      const hostOf = (role: string) =>
        hosts.find((host) => view.get(host.index)?.self.role === role) ?? expect.fail(`there is no ${role}`)
      for (const host of roles.map(hostOf)) {
        await host.stop()
        host.install(await cachedProgram())
        await host.startDaemon({ env: buttons.env })
      }
      await untilReady(hosts)
      const [server, agent] = [hostOf('server'), hostOf('agent')]

      // Occupy all eight RPC streams, which must not block the shutdown request.
      const count = roles.length === 2 ? 8 : 0
      const follows = Promise.allSettled(
        Array.from({ length: count }, () =>
          server.muster(['logs', agent.name, '--follow'], { timeoutMs: 600_000 }),
        ),
      )
      await untilSeen(hosts, 'the logs are followed', () => logged(agent, 'inquiry.answered').length >= count)

      // Only the agent itself knows that its system cannot be erased.
      const { stderr } = await server.muster(['node', 'reset', agent.name, '--yes'])
      expect(stderr).toMatch(new RegExp(`${agent.name}: .*no factory reset`))
      const { exitCode } = await server.muster(['shutdown', '--yes'], { timeoutMs: 300_000 })
      expect(exitCode).toBe(0)
      await untilSeen(hosts, 'both are off', () => buttons.off.length === 2)
      expect(buttons.off.map(({ host }) => host.name)).toEqual([agent.name, server.name])
      await follows
    },
  )
})

/** A cluster that release 0.9.0 formed with the token of its examples. */
import { rmSync } from 'node:fs'
import { expect, it } from 'vitest'
import { outputOf } from '../../lab/machines/host.ts'
import { DISK_PATH } from '../../lab/machines/lab-machine.ts'
import { installRelease, LEVEL_19_RELEASE, release } from '../../lab/machines/released.ts'
import { buildClusterEvents, PROBLEM_EVENT_DELAY_MS } from '../../src/core/status/cluster-events.ts'
import { PUBLIC_TOKEN_FOR_ONE } from '../config/public-tokens.ts'
import { cachedProgram, createCluster, keys, statusOf, TIMEOUT_MS, untilReady } from '../e2e/cluster.ts'

const BACKUPS = `${DISK_PATH}/backups`

it('a cluster with the example token starts, raises an alert and rotates the token, and its backup can be recovered', async ({
  onTestFinished,
}) => {
  const released = await release(LEVEL_19_RELEASE)
  onTestFinished(() => rmSync(released.directory, { recursive: true }))
  const cluster = await createCluster({ name: 'public-token', hosts: 2, expect: 1, distribution: 'etcd' })
  const { lab } = cluster
  onTestFinished(() => lab.destroy())
  const [member, newMachine] = [cluster.host(1), cluster.host(2)]
  const more = { backups: { folder: BACKUPS } }
  const upArguments = cluster.upWith('public', { token: PUBLIC_TOKEN_FOR_ONE, more })

  const refusal = await newMachine.up({ upArguments })
  expect(refusal).toMatchObject({ exitCode: 2, stderr: expect.stringContaining('cannot form a cluster') })

  const current = await cachedProgram()
  member.install(installRelease(lab, released))
  await outputOf(member.exec(['mkdir', BACKUPS]))
  await member.startDaemon({ upArguments })
  await untilReady([member])
  await keys.put(member, [(await statusOf(member)).self.address ?? ''], 'motto', 'saved')
  await outputOf(member.muster(['snapshot', 'save', 'old']))
  const backup = await outputOf(member.exec(['sh', '-c', `base64 $(find ${BACKUPS} -name "*old*.backup")`]))

  await member.stop()
  member.install(current)
  await member.startDaemon({ upArguments })
  await untilReady([member])
  const { events } = buildClusterEvents(null, await statusOf(member), [], Date.now() + PROBLEM_EVENT_DELAY_MS)
  expect(events).toContainEqual(
    expect.objectContaining({
      event: 'problem.appeared',
      hint: expect.stringContaining('muster token rotate'),
    }),
  )

  await outputOf(member.muster(['token', 'rotate', '--yes', '--accept-downtime']))
  await member.stop()
  await member.startDaemon({ upArguments })
  await member.untilStatus(
    'the warning is gone',
    ({ self, problems }) =>
      self.stage === 'ready' && problems.every(({ code }) => code !== 'config.weak-token'),
    TIMEOUT_MS,
  )

  await lab.powerOff(member)
  await newMachine.startDaemon()
  await untilReady([newMachine])
  await outputOf(newMachine.exec(['sh', '-c', 'base64 -d >/run/old.backup'], { input: backup }))
  const tokenFile = lab.share('old-token', PUBLIC_TOKEN_FOR_ONE)
  await outputOf(
    newMachine.muster(['snapshot', 'recover', '/run/old.backup', '--token-file', tokenFile, '--yes']),
  )
  expect(await keys.get(newMachine, [(await statusOf(newMachine)).self.address ?? ''], 'motto')).toBe('saved')
})

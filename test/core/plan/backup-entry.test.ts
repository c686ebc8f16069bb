import { expect, test } from 'vitest'
import { backupReason, NO_CHANGE_COMMAND } from '../../../src/core/plan/backup-entry.ts'
import { buildHistory } from '../../../src/core/status/report.ts'
import { leaderOf, planIn, runCommand } from '../harness.ts'
import { k3sSlotCluster } from '../os-harness.ts'

test('the history lists a manual backup with its reason, and a change of settings never as a backup', async () => {
  const world = await k3sSlotCluster(3)
  const leader = leaderOf(world)
  const { history: _, commands: __, ...before } = planIn(leader).plan
  const why = backupReason('first', 'the rack moves')

  runCommand(world, leader, NO_CHANGE_COMMAND, { why })
  expect(buildHistory(leader.state).at(-1)).toMatchObject({
    cause: 'backed-up',
    text: 'the cluster has a new datastore backup, by root: saved the backup first; the rack moves',
  })
  expect(planIn(leader).plan).toMatchObject(before)

  runCommand(world, leader, { ...NO_CHANGE_COMMAND, settings: { maxNodes: 77 } }, { why })
  expect(buildHistory(leader.state).at(-1)?.cause).toBe('configured')
})

import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { describe, expect, it } from 'vitest'
import { DefaultSchedule } from '../../../src/features/backups/default-schedule.ts'
import { testDirectory } from '../../directories.ts'
import { eventually } from '../../eventually.ts'

describe('the default daily datastore backups', () => {
  it('are enabled on a machine that bootstraps a new cluster, even if its daemon restarts during bootstrap', async () => {
    const directory = join(testDirectory(), 'backups')
    const first = new DefaultSchedule(directory, true)
    expect(first.isDaily).toBe(false)
    await eventually(() => expect(existsSync(join(directory, 'habit'))).toBe(true))
    const second = new DefaultSchedule(directory, false)
    await second.onClusterJoined(true)
    expect(second.isDaily).toBe(true)
    expect(new DefaultSchedule(directory, false).isDaily).toBe(true)
  })

  it('are not enabled on a joining machine until another server reports them as enabled', async () => {
    const directory = join(testDirectory(), 'backups')
    const schedule = new DefaultSchedule(directory, true)
    await schedule.onClusterJoined(false)
    expect(schedule.isDaily).toBe(false)
    await schedule.enableDaily()
    expect(new DefaultSchedule(directory, false).isDaily).toBe(true)
  })

  it('are not enabled on a machine that became a member under an older muster release', async () => {
    const schedule = new DefaultSchedule(testDirectory(), false)
    await schedule.onClusterJoined(true)
    expect(schedule.isDaily).toBe(false)
  })
})

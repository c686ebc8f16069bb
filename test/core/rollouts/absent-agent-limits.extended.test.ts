import { describe, expect, test } from 'vitest'
import { leaderOf } from '../harness.ts'
import { bootedBy } from '../os-harness.ts'
import { addArgument, ROTATE, runAll, type Site, siteWithAbsentAgent, upgradeOs } from './absent-agent.ts'

describe('a token rotation that would lock out an absent agent', () => {
  async function siteAtLimit(): Promise<Site> {
    const site = await siteWithAbsentAgent()
    for (let count = 0; count < 7; count++) site.complete(ROTATE)
    expect(site.send(ROTATE)).toMatchObject({
      ok: false,
      message: expect.stringContaining(`${site.absentName} missed the last 7 rotations`),
      hint: expect.stringContaining(`\`muster node remove ${site.absentName}\``),
    })
    return site
  }

  test('is refused by a new leader too, until the agent returns', async () => {
    const site = await siteAtLimit()
    const leader = leaderOf(site.world)
    site.world.switchOff(leader)
    site.world.pass(30_000)
    site.bringBack(leader)
    site.world.pass(30_000)
    expect(site.send(ROTATE).message).toContain(`${site.absentName} missed the last 7 rotations`)

    site.bringBack()
    site.settle()
    site.complete(ROTATE)
    expect(site.plan().missedRotations).toEqual([])
  })

  test.for(['remove', 'revoke'] as const)('is accepted after `muster node %s`', async (verb) => {
    const site = await siteAtLimit()
    site.complete({ verb, node: site.absentName })
    site.complete(ROTATE)
    expect(site.plan().agentGeneration).toBe(8)
  })
})

describe('after an OS rollback', () => {
  async function siteRolledBack(missed: readonly string[]): Promise<Site> {
    const site = await siteWithAbsentAgent()
    for (const image of missed) site.complete(upgradeOs(image))
    site.complete({ verb: 'rollout', to: 'rollback', kind: 'os' })
    site.bringBack()
    site.settle()
    return site
  }
  const warningIn = (site: Site) => site.status().problems.find(({ code }) => code === 'os.images-differ')

  test('the status names an agent that also missed the previous image, until an upgrade installs it', async () => {
    const site = await siteRolledBack(['good-1', 'good-2'])
    expect(bootedBy(site.world, site.absent)).not.toBe('good-1')
    expect(warningIn(site)).toMatchObject({
      message: expect.stringContaining(` on ${site.absentName}`),
      hint: expect.stringContaining('`muster upgrade`'),
    })

    site.complete(upgradeOs('good-1'))
    expect(bootedBy(site.world, site.absent)).toBe('good-1')
    expect(warningIn(site)).toBeUndefined()
  })

  test('the status has no warning if the agent missed only the image that was rolled back', async () => {
    expect(warningIn(await siteRolledBack(['good-1']))).toBeUndefined()
  })
})

describe('beside a deferred command, `muster rollout abort`', () => {
  const ABORT = { verb: 'rollout', to: 'abort' } as const

  test('aborts the OS upgrade that the status shows, and then the command', async () => {
    const site = await siteWithAbsentAgent()
    site.complete(runAll('update'))
    site.send(upgradeOs('good-1', 1))
    site.until(() => site.plan().os?.state === 'paused')
    expect(site.status().rollout).toMatchObject({ state: 'paused', digests: expect.any(Array) })

    expect(site.send(ABORT).message).toContain('no other machine gets the image')
    expect(site.plan()).toMatchObject({ os: { state: 'aborted' }, errand: { words: ['update'] } })
    expect(site.status().rollout).toMatchObject({ command: 'update' })
    expect(site.send(ABORT).message).toContain('no other machine runs the command')
    expect(site.plan().errand).toBeUndefined()
  })

  test('is refused while the status shows a settings rollout', async () => {
    const site = await siteWithAbsentAgent()
    site.complete(runAll('update'))
    site.send(addArgument(site, '--debug'))
    expect(site.status().rollout).toMatchObject({ kind: 'distribution' })
    expect(site.send(ABORT).message).toContain('a settings rollout does not support `abort`')
    expect(site.plan().errand).toBeDefined()
  })
})

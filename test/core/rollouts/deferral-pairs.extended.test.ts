import { describe, expect, test } from 'vitest'
import type { Command } from '../../../src/core/plan/commands.ts'
import { leaderOf } from '../harness.ts'
import { orderOf } from '../k3s-harness.ts'
import { bootedBy } from '../os-harness.ts'
import {
  addArgument,
  ROTATE,
  restore,
  runAll,
  type Site,
  siteWithAbsentAgent,
  upgradeK3s,
  upgradeOs,
} from './absent-agent.ts'

/** Each operation differs from its own repetition. `count` says how often it has run before. */
const OPERATIONS: Readonly<Record<string, (site: Site, count: number) => Command>> = {
  'a settings change': (site, count) => addArgument(site, `--node-label=change=${count}`),
  'a k3s upgrade': (site, count) => upgradeK3s(site, 31 + count),
  'an OS upgrade': (_, count) => upgradeOs(`good-${count + 1}`),
  '`run --all`': (_, count) => runAll(`update-${count}`),
  'a token rotation': () => ROTATE,
  'a restore': restore,
}

describe.each(Object.entries(OPERATIONS))('with an agent powered off, after %s', (_first, first) => {
  test.each(Object.entries(OPERATIONS))(
    '%s completes too, and the agent catches up on both when it returns',
    async (_second, second) => {
      const site = await siteWithAbsentAgent()
      const { world, absent, ran } = site
      site.complete(first(site, 0))
      site.complete(second(site, first === second ? 1 : 0))

      site.bringBack()
      site.settle()
      const server = leaderOf(world)
      const { revision, version, settings, agentSecret } = orderOf(server)
      expect(orderOf(absent)).toMatchObject({ action: 'run', revision, version, agentSecret })
      expect(orderOf(absent).settings.agent).toEqual(settings.agent)
      expect(bootedBy(world, absent)).toBe(bootedBy(world, server))
      expect(ran.get(absent)).toEqual(ran.get(server))
      expect(site.plan().errand).toBeUndefined()
      expect(site.plan().rollout?.before ?? null).toBeNull()
    },
  )
})

import { beforeEach, expect, it } from 'vitest'
import { CLUSTER } from '../../sim/engine/defaults.ts'
import { MAX_FORMAT_LEVEL } from '../../src/core/base/levels.ts'
import { defaultKubernetesSettings } from '../../src/core/kubernetes/settings.ts'
import { refusedAnswer } from '../../src/core/plan/commands.ts'
import { useDaemon } from './daemon.ts'
import { run } from './run.ts'

const lab = useDaemon()
const muster = (words: string, stdin = '') =>
  run([...words.split(' '), '--socket', lab().socket], { stdin, isInteractive: stdin !== '' })
const carriedOut = () => lab().daemon.orders.flatMap(({ command }) => ('dryRun' in command ? [] : command))

/** Sets the cluster's format level. rack-2's passive slot and rack-1's recovery system support only level 15. */
function atLevel(level: number, failoverAfterMs?: number): void {
  const { daemon } = lab()
  const nodes = daemon.current.nodes.map((node) => {
    const levels = {
      fallback: node.name === 'rack-2' ? 15 : MAX_FORMAT_LEVEL,
      recovery: node.name === 'rack-1' ? 15 : null,
    }
    return { ...node, level: MAX_FORMAT_LEVEL, os: { ...node.os, levels } }
  })
  daemon.current = { ...daemon.current, nodes, cluster: { ...daemon.current.cluster, level } }
  const failover = failoverAfterMs === undefined ? {} : { failoverAfterMs }
  daemon.planSettings = {
    index: 4,
    settings: { ...CLUSTER, distribution: 'k3s', k3s: defaultKubernetesSettings(), ...failover },
  }
}

beforeEach(async () => {
  await lab().start()
  atLevel(15)
})

it('`level raise` warns in its confirmation prompt about machines whose passive slot or recovery system is too old for the new format level', async () => {
  const { code, stderr } = await muster('level raise', 'n\n')
  expect(stderr).toMatch(
    /from 15 to 19\. This cannot be undone.*other slot of rack-2 may.*recovery system of rack-1 may/s,
  )
  expect([code, carriedOut()]).toEqual([1, []])
  expect((await muster('level raise')).code).toBe(2)
  await muster('level raise', 'y\n')
  expect(carriedOut()).toEqual([{ verb: 'raise', level: MAX_FORMAT_LEVEL }])
})

it('`level raise` does not ask for confirmation if the leader would refuse the change or the cluster already has the newest format level', async () => {
  lab().daemon.answer = refusedAnswer('muster on rack-3 is too old', 'update it')
  expect(await muster('level raise', 'y\n')).toMatchObject({
    code: 1,
    stderr: expect.not.stringContaining('cannot be undone'),
  })
  atLevel(MAX_FORMAT_LEVEL)
  expect(await muster('level raise')).toMatchObject({
    code: 0,
    stdout: expect.stringContaining(`${MAX_FORMAT_LEVEL} already`),
  })
  expect(carriedOut()).toEqual([])
})

it('`level status --json` prints the current and highest format levels, and lists machines with an outdated passive slot or recovery system', async () => {
  expect(JSON.parse((await muster('level status --json')).stdout)).toEqual({
    level: 15,
    highest: MAX_FORMAT_LEVEL,
    older: [],
    olderSlots: { fallback: ['rack-2'], recovery: ['rack-1'] },
  })
})

it.each([
  ['replaces a configured 20 s with the default of 6 s', 16, 20_000, { failoverAfterMs: 6_000 }],
  ['adds the default of 6 s to a plan without the setting', 16, undefined, { failoverAfterMs: 6_000 }],
])('`config unset failover_after` %s if the format level is %i', async (_, level, ms, settings) => {
  atLevel(level, ms)
  await muster('config unset failover_after --yes')
  expect(carriedOut()).toMatchObject([{ settings }])
})

it('`config set` changes nothing at format level 15, whose plan stores the settings differently', async () => {
  atLevel(15, 0)
  expect((await muster('config set servers 3 --yes')).stderr).toContain('run `muster level raise`')
  expect(carriedOut()).toEqual([])
})

it('`config set` refuses to set the k3s environment variable MUSTER_FAILOVER_AFTER_MS, and suggests the setting failover_after', async () => {
  const { stderr } = await muster('config set distribution.env.MUSTER_FAILOVER_AFTER_MS 3600000 --yes')
  expect(stderr).toContain('use muster.failover_after instead')
  expect(carriedOut()).toEqual([])
})

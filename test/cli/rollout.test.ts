import { describe, expect, it } from 'vitest'
import { CLUSTER } from '../../sim/engine/defaults.ts'
import { rolloutText } from '../../src/cli/rollout/rollout-text.ts'
import { detectTerminal } from '../../src/cli/terminal/terminal.ts'
import { OS_ROLLOUT_STEP_TIMEOUT_MS } from '../../src/core/base/timing.ts'
import type { StatusDocument, StatusRollout } from '../../src/core/status/status.ts'
import { defined } from '../defined.ts'
import { historyOfThree, readyStatus } from '../host/api/fixtures.ts'
import { useDaemon } from './daemon.ts'
import { run, Screen } from './run.ts'

const lab = useDaemon({ isStarted: true })
const status = (...words: string[]): string[] => ['rollout', 'status', ...words, '--socket', lab().socket]

const running: StatusRollout = {
  kind: 'os',
  number: 3,
  state: 'running',
  reason: null,
  target: 'v2',
  isBack: false,
  nodes: [
    { name: 'rack-1', role: 'server', state: 'done', detail: null },
    { name: 'rack-2', role: 'server', state: 'changing', detail: 'is being drained, then reboots' },
    {
      name: 'rack-3',
      role: 'server',
      state: 'waiting',
      detail: 'has the image, and waits for rack-2 (reboot)',
    },
    { name: 'rack-4', role: 'agent', state: 'waiting', detail: 'has 450 of 1024 MiB of the image' },
  ],
}
const withRollout = (changes: Partial<StatusRollout>): StatusDocument => ({
  ...readyStatus(),
  rollout: { ...running, ...changes },
})

const shown = (document: StatusDocument): string =>
  `\n${rolloutText(document, detectTerminal(new Screen(), {}))}\n`

describe('the output of `muster rollout status`', () => {
  it('shows what each machine is doing or waiting for, and how long the current reboot has taken', () => {
    const act = { kind: 'reboot', node: 'rack-2', attempt: 4, ageMs: 12_000, by: null }
    expect(shown({ ...withRollout({}), act })).toBe(`
rollout 3 to the image v2: running, 1 of 4 done
name    role    state
rack-1  server  done
rack-2  server  changing  is being drained, then reboots
rack-3  server  waiting   has the image, and waits for rack-2 (reboot)
rack-4  agent   waiting   has 450 of 1024 MiB of the image
under way  rack-2: reboot, for 12 s
`)
  })

  it('marks a machine without A/B slots as "skipped", and does not count that machine in the progress total', () => {
    const nodes: StatusRollout['nodes'] = [
      { name: 'rack-1', role: 'server', state: 'done', detail: null },
      { name: 'rack-2', role: 'agent', state: 'skipped', detail: 'has no A/B slots that muster knows' },
    ]
    expect(shown(withRollout({ state: 'done', nodes }))).toBe(`
rollout 3 to the image v2: done, 1 of 1 done
name    role    state
rack-1  server  done
rack-2  agent   skipped  has no A/B slots that muster knows
`)
  })

  it('identifies the target OS image by its digest if the image has no version', () => {
    expect(shown(withRollout({ target: 'image cd55' }))).toContain('rollout 3 to the image cd55: running')
  })

  it('shows the halt reason and a troubleshooting hint if the rollout has halted', () => {
    const problem = { code: 'os.halted', severity: 'error', since: '2026-01-02T03:04:05Z' } as const
    const problems = [{ ...problem, message: 'it is halted', hint: 'fix that node' }]
    const text = shown({ ...withRollout({ state: 'halted', reason: 'rack-2: died' }), problems })
    expect(text).toContain('rollout 3 to the image v2: halted, 1 of 4 done\n  rack-2: died\n')
    expect(text).toContain('hint: fix that node\n')
  })
})

describe('muster rollout status --os', () => {
  it('shows the OS rollout even while a settings rollout is in progress', async () => {
    const settings: StatusRollout = { ...running, kind: 'distribution', target: 'v1.31.0+k3s1' }
    lab().daemon.current = { ...readyStatus(), rollout: settings, beside: { ...running, state: 'halted' } }
    expect((await run(status())).stdout).toContain('rollout 3 to v1.31.0+k3s1: running')
    expect((await run(status())).stdout).toContain('note: rollout 3 to the image v2 is halted')
    expect((await run(status('--os'))).stdout).toContain('rollout 3 to the image v2: halted')
    const { code, stderr } = await run(status('--os', '--watch'))
    expect(code).toBe(1)
    expect(stderr).toContain('`muster rollout resume --os`')
    lab().daemon.current = withRollout({})
    expect((await run(status('--os'))).stdout).toContain('rollout 3 to the image v2: running')
  })
})

describe('muster rollout limit', () => {
  const limit = (...words: string[]) => run(['rollout', 'limit', ...words, '--socket', lab().socket])

  it('sends the daemon only the rollout limits that are given on the command line', async () => {
    const { code, stderr } = await limit('--no-window', '--max-unavailable', '3', '--health-deadline', '5m')
    expect(stderr).toBe('')
    expect(code).toBe(0)
    const limits = { window: null, maxUnavailable: 3, healthDeadlineMs: 300_000 }
    expect(lab().daemon.orders[0]?.command).toEqual({ verb: 'rollout', to: 'limit', limits })
  })

  it.each([
    ['no limit is given', [], 'no rollout limit was given'],
    ['--max-unavailable is 0', ['--max-unavailable', '0'], '--max-unavailable: '],
    ['--window is not a time range', ['--window', 'at night'], '--window: must be hours such as'],
    ['--window has zero length', ['--window', '02:00-02:00'], '--window: must not begin and end'],
  ])('exits with 2 and a usage error if %s', async (_, words, why) => {
    const { code, stderr } = await limit(...words)
    expect(code).toBe(2)
    expect(stderr).toContain(why)
  })
})

describe('muster rollout status --watch', () => {
  it('prints the updated progress, and exits with 0 when the rollout completes', async () => {
    lab().daemon.current = withRollout({})
    const stdout = new Screen()
    const watching = run(status('--watch'), { stdout })
    await expect.poll(() => stdout.text).toContain('1 of 4 done')
    const nodes = running.nodes.map((node) => ({ ...node, state: 'done' as const, detail: null }))
    lab().daemon.setStatus(withRollout({ state: 'done', nodes }))
    expect((await watching).code).toBe(0)
    expect(stdout.text).toContain('done, 4 of 4 done')
  })

  const act = { kind: 'reboot', node: 'rack-2', attempt: 4, ageMs: 12_000, by: null }

  it('exits with 1 if the rollout has halted, even while an unreachable machine still holds the disruption lock', async () => {
    lab().daemon.current = { ...withRollout({ state: 'halted', reason: 'rack-2: silent' }), act }
    const { code, stdout, stderr } = await run(status('--watch'))
    expect(code).toBe(1)
    expect(stdout).toContain('under way  rack-2: reboot')
    expect(stderr).toContain('the rollout is halted')
  })

  it.each([
    ['server', { act }],
    ['agent', { turns: [act] }],
  ])(
    'keeps watching an aborted rollout until an unreachable %s’s step times out, and then exits with 1',
    async (_, lock) => {
      const abortedStatus = (lastSeenMs: number, reason: string | null): StatusDocument => ({
        ...withRollout({ state: 'aborted', reason }),
        ...lock,
        nodes: readyStatus().nodes.map((node) => ({ ...node, name: 'rack-2', lastSeenMs })),
      })
      lab().daemon.current = abortedStatus(60_000, null)
      const stdout = new Screen()
      const watching = run(status('--watch'), { stdout })
      await expect.poll(() => stdout.text).toContain('aborted, 1 of 4 done')
      lab().daemon.setStatus(abortedStatus(OS_ROLLOUT_STEP_TIMEOUT_MS + 1, 'rack-2 is lost'))
      const { code, stderr } = await watching
      expect(code).toBe(1)
      expect(stdout.text).toContain('rack-2 is lost')
      expect(stderr).toContain('the rollout is aborted')
    },
  )

  it('cannot be combined with --json', async () => {
    expect((await run(status('--watch', '--json'))).code).toBe(2)
  })
})

it('`muster rollout status` says if a rollback has left the machines on different images', () => {
  const problem = {
    code: 'os.images-differ',
    severity: 'warning',
    since: '2026-01-01T00:00:00.000Z',
    message: 'v0 on rack-4',
    hint: 'run `muster upgrade`',
  } as const
  expect(shown({ ...withRollout({}), problems: [problem] })).toContain(
    'note: v0 on rack-4. To fix this, run `muster upgrade`',
  )
})

describe('while a settings rollout is deferred beside an OS upgrade,', () => {
  const nodes: StatusRollout['nodes'] = [
    { name: 'rack-1', role: 'server', state: 'done', detail: null },
    {
      name: 'rack-4',
      role: 'agent',
      state: 'waiting',
      detail: 'is unreachable, and follows once it is back',
    },
  ]
  const deferred: StatusRollout = {
    ...running,
    kind: 'distribution',
    number: 7,
    target: null,
    isDeferred: true,
    nodes,
  }
  const both: StatusDocument = { ...withRollout({}), otherRollouts: [deferred] }

  it('`muster rollout status` says which machines the settings have yet to reach', () => {
    expect(shown(both)).toContain('note: rollout 7 to settings: running, and still has to reach rack-4')
  })

  /** Returns the error output of `muster rollout rollback`, after the history has recorded these causes. */
  async function rollBackAfter(...causes: string[]): Promise<string> {
    const { daemon, socket } = lab()
    daemon.current = both
    daemon.planSettings = { index: 4, settings: CLUSTER }
    daemon.history = () => causes.map((cause, index) => ({ ...defined(historyOfThree()[1]), index, cause }))
    return (await run(['rollout', 'rollback', '--yes', '--socket', socket])).stderr
  }

  it('`muster rollout rollback` selects the settings if their rollout began later', async () => {
    expect(await rollBackAfter('upgrade-begun', 'upgrade', 'defer')).toContain('the former settings')
  })

  it('`muster rollout rollback` otherwise asks which of the two to roll back', async () => {
    expect(await rollBackAfter('upgrade', 'defer', 'upgrade-begun')).toContain('add --settings or --os')
    expect(await rollBackAfter('admit')).toContain('add --settings or --os')
  })
})

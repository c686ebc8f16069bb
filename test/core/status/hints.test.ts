import { describe, expect, test } from 'vitest'
import { NO_DATASTORE } from '../../../sim/engine/defaults.ts'
import type { Command } from '../../../src/core/plan/commands.ts'
import { type Actor, type Cast, cast, followersOf, formed, leaderOf, planIn, statusIn } from '../harness.ts'

const found = (stage: Cast, actor: Actor, code: string) =>
  statusIn(stage, actor).problems.find((problem) => problem.code === code)

/** Runs the command from a hint on a server. */
function follow(stage: Cast, hint: string): unknown {
  const words = /`muster ([^`]+)`/.exec(hint)?.[1]?.split(' ') ?? []
  const [noun, verb, word = ''] = words
  const commands: Readonly<Record<string, Command>> = {
    'node approve': { verb: 'approve', node: word, as: words.includes('--server') ? 'server' : 'agent' },
    'token rotate': { verb: 'rotate', acceptDowntime: false },
  }
  const command = commands[`${noun} ${verb}`]
  if (command === undefined) throw new Error(`no command that this test knows: ${hint}`)
  const leader = leaderOf(stage)
  const request = `r${stage.now}`
  stage.tell(leader, { kind: 'command', request, command, who: 'root', why: null, operator: null })
  const answered = () =>
    leader.effects.find((effect) => effect.kind === 'answer' && effect.request === request)
  stage.until(() => answered() !== undefined)
  expect(answered()).toMatchObject({ ok: true })
  return answered()
}

const NONE = { distribution: 'none' } as const

describe('following a problem’s hint', () => {
  test('admits a pending node, which reports no error while it waits', async () => {
    const cluster = { ...NONE, admission: 'approve' } as const
    const stage = await formed({ count: 4, expect: 3, off: (i) => i === 3, cluster })
    const [server, newcomer] = [stage.actor(0), stage.actor(3)]
    stage.switchOn(newcomer)
    stage.pass(60_000)
    expect(statusIn(stage, newcomer).problems).toEqual([])
    expect(statusIn(stage, newcomer).cluster.state).toBe('formed')
    expect(statusIn(stage, newcomer).waitingFor[0]).toContain('an operator to approve this node')
    follow(stage, found(stage, server, 'node.pending')?.hint ?? '')
    stage.until(() => statusIn(stage, newcomer).self.stage === 'ready')
    expect(found(stage, server, 'node.pending')).toBeUndefined()
  })

  test('provides a missing spare by approving an existing or new machine', async () => {
    const cluster = { ...NONE, promote: 'founders' } as const
    const stage = await formed({ count: 4, expect: 3, off: (i) => i === 3, cluster })
    const [lost] = followersOf(stage)
    if (lost === undefined) throw new Error('nobody follows')
    const hint = () => found(stage, leaderOf(stage), 'server.no-spare')?.hint
    stage.switchOff(lost)
    stage.until(() => hint() !== undefined)
    expect(hint()).toBe('bring the server back, or add a machine that can take its place')
    stage.switchOn(stage.actor(3))
    stage.until(() => hint()?.includes('approve host-3') === true)
    expect(follow(stage, hint() ?? '')).toMatchObject({
      message: expect.stringMatching(/^host-3 may become a server now/),
    })
    stage.until(() => hint() === undefined)
  })

  test('lowers the secrets.exposed warning about a revoked server to a note', async () => {
    const stage = await formed({ count: 4, cluster: NONE })
    const server = stage.actors.find(
      (actor) => actor !== leaderOf(stage) && planIn(actor).plan.voters.includes(actor.id),
    )
    if (server === undefined) throw new Error('nobody else serves')
    const command = { verb: 'revoke', node: server.id } as const
    stage.tell(leaderOf(stage), {
      kind: 'command',
      request: 'out',
      command,
      who: 'root',
      why: null,
      operator: null,
    })
    stage.until(() => planIn(leaderOf(stage)).plan.act === null && server.state.blocked !== null)
    const exposed = found(stage, leaderOf(stage), 'secrets.exposed')
    expect(exposed?.severity).toBe('warning')
    follow(stage, exposed?.hint ?? '')
    stage.pass(2_000)
    expect(found(stage, leaderOf(stage), 'secrets.exposed')?.severity).toBe('info')
  })

  test('leads a removed machine to `muster token pin` and `muster reset`', async () => {
    const stage = await formed({ count: 4, expect: 3, cluster: NONE })
    const agent = stage.actors.find(({ id }) => !planIn(stage.actor(0)).plan.voters.includes(id))
    if (agent === undefined) throw new Error('all serve')
    follow(stage, 'first `muster token rotate`')
    const command = { verb: 'remove', node: agent.id } as const
    stage.tell(leaderOf(stage), {
      kind: 'command',
      request: 'out',
      command,
      who: 'root',
      why: null,
      operator: null,
    })
    stage.until(() => agent.state.blocked !== null)
    stage.pass(60_000)
    const problems = statusIn(stage, agent).problems
    // The machine gets no additional hint about network connectivity.
    expect(problems.map(({ code }) => code)).toEqual(['node.removed'])
    expect(problems[0]?.hint).toMatch(/`muster token pin` prints on a server .* `muster reset`/)
  })

  test('completes a bootstrap that waited for a powered-off machine', async () => {
    const stage = await cast({ count: 3, off: (i) => i === 2 })
    stage.pass(60_000)
    const [waiting, late] = [stage.actor(0), stage.actor(2)]
    expect(found(stage, waiting, 'founding.machines-missing')?.hint).toContain(
      'power on the missing machines',
    )
    stage.switchOn(late)
    stage.until(() => statusIn(stage, late).self.stage === 'ready')
    expect(statusIn(stage, waiting).problems).toEqual([])
  })

  test('resolves a disagreement about the expected cluster size', async () => {
    const stage = await cast({ count: 3, settings: (i) => (i === 2 ? { expect: 5 } : {}) })
    stage.pass(10_000)
    const wrong = stage.actor(2)
    for (const actor of stage.actors)
      expect(found(stage, actor, 'founding.expect-differs')?.hint).toContain('the same `muster.expect`')
    stage.switchOff(wrong)
    Object.assign(wrong.settings, { expect: 3 })
    stage.switchOn(wrong)
    stage.until(() => stage.actors.every((actor) => statusIn(stage, actor).self.stage === 'ready'))
    for (const actor of stage.actors) expect(statusIn(stage, actor).problems).toEqual([])
  })

  test('resolves a bootstrap that orphaned datastore data blocked', async () => {
    let data = { ...NO_DATASTORE, dataPresent: true, dataEpoch: 1 }
    const stage = await cast({
      count: 3,
      distribution: (i) => (i === 2 ? data : NO_DATASTORE),
      cluster: NONE,
    })
    stage.pass(10_000)
    const holder = stage.actor(2)
    expect(found(stage, stage.actor(0), 'founding.datastore-found')?.hint).toContain('`muster reset` there')
    expect(found(stage, holder, 'datastore.orphan')?.hint).toContain('`muster reset`')
    stage.switchOff(holder)
    data = NO_DATASTORE as typeof data
    stage.switchOn(holder)
    stage.until(() => stage.actors.every((actor) => statusIn(stage, actor).self.stage === 'ready'))
    for (const actor of stage.actors) expect(statusIn(stage, actor).problems).toEqual([])
  })

  test('resolves a quorum loss caused by powered-off servers', async () => {
    const stage = await formed({ count: 3, cluster: NONE })
    const [left, ...off] = stage.actors
    if (left === undefined) throw new Error('nobody is there')
    for (const actor of off) stage.switchOff(actor)
    stage.pass(30_000)
    expect(found(stage, left, 'leader.none')?.hint).toContain('power on or reconnect the unreachable servers')
    for (const actor of off) stage.switchOn(actor)
    stage.pass(60_000)
    expect(statusIn(stage, left).problems).toEqual([])
  })

  test('unblocks a machine whose disk was moved', async () => {
    const stage = await formed({ count: 3, cluster: NONE })
    const moved = stage.actor(1)
    stage.switchOff(moved)
    if (moved.disk === null) throw new Error('no disk')
    moved.disk = { ...moved.disk, fingerprint: moved.keys.crypto.hash(Uint8Array.of(1)) as never }
    stage.switchOn(moved)
    expect(found(stage, moved, 'state.other-machine')?.hint).toContain(
      'if the disk was moved, run `muster adopt`',
    )
    stage.tell(moved, { kind: 'adopt' })
    stage.pass(30_000)
    for (const actor of stage.actors) expect(statusIn(stage, actor).problems).toEqual([])
  })
})

import { beforeEach, describe, expect, it } from 'vitest'
import { acceptedAnswer } from '../../../src/core/plan/commands.ts'
import { useDaemon } from '../../cli/daemon.ts'
import { run } from '../../cli/run.ts'

const lab = useDaemon()
const reset = (words: readonly string[], stdin = '') =>
  run(['node', 'reset', ...words, '--socket', lab().socket], { stdin, isInteractive: stdin !== '' })

let id: string
let marks: string[]

beforeEach(async () => {
  await lab().start()
  const { daemon } = lab()
  daemon.current = { ...daemon.current, distribution: { ...daemon.current.distribution, kind: 'k3s' } }
  id = daemon.current.nodes.find(({ name }) => name === 'rack-2')?.id ?? ''
  marks = []
  daemon.prepareResetOf = async (member, mark) => {
    if (member.id === id && mark !== null) marks.push(mark)
    return { ok: true, way: 'muster' }
  }
  daemon.checkDeparture = ({ kind }) => ({
    ...acceptedAnswer('allowed'),
    effects: [`${kind} backs up shop/till`],
  })
})

describe('muster node reset', () => {
  it('says what becomes of the machine’s data, and sends no reset request to the machine if the user declines', async () => {
    const { code, stderr } = await reset(['rack-2'], 'n\n')
    expect(stderr).toMatch(
      /ALL ITS DATA IS ERASED.*\n- erase backs up shop\/till\nCluster shop-12: Continue/s,
    )
    expect([code, marks, lab().daemon.orders]).toEqual([1, [], []])
  })

  it('requests the machine’s removal from the cluster, and records "factory reset" and the reset’s ID as the reason', async () => {
    expect((await reset(['rack-2', '--why', 'full'], 'y\n')).code).toBe(0)
    expect(lab().daemon.orders).toMatchObject([
      { command: { verb: 'remove', node: id, reset: marks[0] }, by: { why: 'factory reset: full' } },
    ])
  })

  it('fails, suggests `node remove` and leaves the machine in the cluster if the machine refuses the factory reset', async () => {
    lab().daemon.prepareResetOf = async () => ({
      ok: false,
      message: 'it cannot',
      hint: 'run `muster node remove rack-2`',
    })
    const expected = 'run `muster node remove rack-2`'
    expect(await reset(['rack-2', '--yes'])).toMatchObject({
      code: 1,
      stderr: expect.stringContaining(expected),
    })
    expect(lab().daemon.orders).toEqual([])
  })

  it('refuses to erase the only server', async () => {
    const { daemon } = lab()
    const nodes = daemon.current.nodes.map(
      (node) => ({ ...node, role: node.id === id ? 'server' : 'agent' }) as const,
    )
    daemon.current = { ...daemon.current, nodes }
    expect((await reset(['rack-2', '--yes'])).stderr).toContain('rack-2 is the only server')
    expect([marks, daemon.orders]).toEqual([[], []])
  })

  it('fails without sending a reset request if there is neither a terminal nor --yes, or if the machine name is unknown', async () => {
    expect((await reset(['rack-2'])).code).toBe(2)
    expect((await reset(['rakc-2', '--yes'])).stderr).toContain('no machine is called rakc-2')
    expect(marks).toEqual([])
  })
})

import { beforeEach, describe, expect, it } from 'vitest'
import { InquiryError } from '../../src/host/observe/inquiry/protocol.ts'
import { useDaemon } from './daemon.ts'
import { run } from './run.ts'

const lab = useDaemon()
const reset = (words: readonly string[], stdin = '') =>
  run(['node', 'reset', ...words, '--socket', lab().socket], { stdin, isInteractive: stdin !== '' })
const marks = () =>
  lab().daemon.questions.flatMap(
    ({ question }) => (question.about === 'factory-reset' && question.mark) || [],
  )

let id: string
let refusal: InquiryError | null

beforeEach(async () => {
  await lab().start()
  const { daemon } = lab()
  daemon.current = { ...daemon.current, distribution: { ...daemon.current.distribution, kind: 'k3s' } }
  id = daemon.current.nodes.find(({ name }) => name === 'rack-2')?.id ?? ''
  refusal = null
  daemon.inquire = async (node, question) => {
    daemon.questions.push({ node, question })
    if (refusal !== null) throw refusal
    const volume = { name: 'pvc-1', claim: 'shop/till', machine: 'rack-2', path: '/data/till', createdAt: 0 }
    return (async function* () {
      yield question.about === 'volumes' ? volume : 'muster'
    })()
  }
})

describe('muster node reset', () => {
  it('names the volumes and asks, and after a no has prepared nothing', async () => {
    const { code, stderr } = await reset(['rack-2'], 'n\n')
    expect(stderr).toMatch(
      /ALL ITS DATA IS ERASED.*They are erased with it:\n {2}shop\/till: \/data\/till\nContinue/s,
    )
    expect([code, marks(), lab().daemon.orders]).toEqual([1, [], []])
  })

  it('removes the machine with the mark that it gave it', async () => {
    expect((await reset(['rack-2', '--why', 'full'], 'y\n')).code).toBe(0)
    expect(lab().daemon.orders).toMatchObject([
      { command: { verb: 'remove', node: id }, by: { why: `factory reset ${marks()[0]}: full` } },
    ])
  })

  it.each([
    ['MUSTER_E_OLDER', 'upgrade it first; or `muster node remove rack-2`'],
    ['MUSTER_E_SILENT', 'choose the reset in its boot menu'],
    ['MUSTER_E_NO_RESET', 'its own hint'],
  ])('removes no machine that answers %s, and says what works', async (code, said) => {
    refusal = new InquiryError(code, 'it cannot', 'its own hint')
    expect(await reset(['rack-2', '--yes'])).toMatchObject({ code: 1, stderr: expect.stringContaining(said) })
    expect(lab().daemon.orders).toEqual([])
  })

  it('needs a terminal or --yes, and a machine that exists', async () => {
    expect((await reset(['rack-2'])).code).toBe(2)
    expect((await reset(['rakc-2', '--yes'])).stderr).toContain('no machine is called rakc-2')
    expect(lab().daemon.questions).toEqual([])
  })
})

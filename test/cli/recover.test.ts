import { verify } from 'node:crypto'
import { join } from 'node:path'
import { describe, expect, it } from 'vitest'
import { toSignedBytes } from '../../src/core/base/codec.ts'
import { digest, nodeId } from '../../src/core/base/ids.ts'
import { generationStatement } from '../../src/core/generations/generation.ts'
import type { RecoveryScan } from '../../src/core/generations/recovery-scan.ts'
import { publicKeyFromNodeId } from '../../src/host/state/identity/peer-id.ts'
import { useDaemon } from './daemon.ts'
import { documentOf, run } from './run.ts'

const lab = useDaemon()
const at = (...words: string[]): string[] => ['recover', ...words, '--socket', lab().socket]

const ERA = digest('ab'.repeat(32))
const SURVEY: RecoveryScan = {
  era: digest('cd'.repeat(32)),
  nodes: [
    {
      id: 'a',
      name: 'rack-1',
      role: 'server',
      answers: true,
      plan: { term: 3, index: 41 },
      blocked: null,
      datastore: { epoch: 1, healthy: false, logIndex: 9_120 },
    },
    {
      id: 'b',
      name: 'rack-2',
      role: 'server',
      answers: false,
      plan: null,
      blocked: null,
      datastore: null,
    },
  ],
  proposal: {
    id: ERA,
    kind: 'new',
    survivors: ['rack-1'],
    dropped: ['rack-2', 'rack-3'],
    source: 'rack-1',
    plan: { term: 3, index: 41 },
    waitsFor: ['rack-1'],
    consequences: [
      'the datastore continues from the data of rack-1: what that server had not received is lost',
    ],
  },
  refused: null,
}

describe('muster recover', () => {
  it('shows the surviving servers and what would be lost, and prompts before changing anything', async () => {
    await lab().start()
    lab().daemon.surveyAnswer = SURVEY
    const declined = await run(at(), { isInteractive: true, stdin: 'n\n' })
    expect(declined.code).toBe(1)
    expect(declined.stdout).toMatch(/rack-1 +server +3\.41 +epoch 1, up to 9120/)
    expect(declined.stdout).toMatch(/rack-2 +server +does not answer/)
    expect(declined.stdout).toContain('what that server had not received is lost')
    expect(declined.stderr).toContain('Make sure that rack-2, rack-3 will not come back')
    expect(lab().daemon.recoveries).toEqual([])
    const agreed = await run(at('--why', 'fire'), { isInteractive: true, stdin: 'y\n' })
    expect(agreed.code).toBe(0)
    expect(lab().daemon.recoveries).toEqual([{ era: ERA, operator: null }])
    expect(lab().daemon.surveys.at(-1)).toMatchObject({ from: null, by: { why: 'fire' } })
  })

  it.each([
    ['blank', ' ', '--why is blank'],
    ['257 characters long', 'x'.repeat(257), '--why has 257 characters'],
  ])('exits with 2 before it contacts the daemon if the reason in --why is %s', async (_, why, message) => {
    await lab().start()
    const { code, stderr } = await run(at('--yes', '--why', why))
    expect([code, stderr]).toEqual([2, expect.stringContaining(message)])
    expect(lab().daemon.surveys).toEqual([])
  })

  it('says that the dropped machines of a Kubernetes cluster may have the only copy of a volume', async () => {
    await lab().start()
    const { daemon } = lab()
    daemon.surveyAnswer = SURVEY
    daemon.current = { ...daemon.current, distribution: { ...daemon.current.distribution, kind: 'k3s' } }
    expect((await run(at('--dry-run'))).stderr).toContain('so keep their disks')
  })

  it('neither prompts nor changes anything with --dry-run', async () => {
    await lab().start()
    lab().daemon.surveyAnswer = SURVEY
    const { code, stdout } = await run(at('--dry-run', '--from', 'rack-1'))
    expect([code, stdout.includes('The cluster can be recovered')]).toEqual([0, true])
    expect(documentOf(await run(at('--dry-run', '--json')))).toEqual({ survey: SURVEY })
    expect(lab().daemon.recoveries).toEqual([])
    expect(lab().daemon.surveys[0]?.from).toBe('rack-1')
  })

  it('exits with 1 and the reason if recovery is refused', async () => {
    await lab().start()
    const { code, stderr } = await run(at('--yes'))
    expect(code).toBe(1)
    expect(stderr).toContain('there is nothing to recover')
    expect((await run(at('--dry-run'))).code).toBe(1)
  })

  it('signs the request for a new cluster generation with the operator key given in --key', async () => {
    await lab().start()
    lab().daemon.surveyAnswer = SURVEY
    const key = join(lab().directory, 'operator.pem')
    const { operator } = documentOf(await run(['operator', 'new', key, '--json'])) as { operator: string }
    expect((await run(at('--yes', '--key', key, '--json'))).code).toBe(0)
    const [given] = lab().daemon.recoveries
    expect(given?.operator?.operator).toBe(operator)
    const publicKey = publicKeyFromNodeId(nodeId(operator))
    const signature = given?.operator?.signature ?? new Uint8Array()
    expect(
      publicKey !== null && verify(null, toSignedBytes(generationStatement(ERA)), publicKey, signature),
    ).toBe(true)
  })

  it('exits with 2 if run non-interactively without --yes, and with 3 if no daemon is running', async () => {
    await lab().start()
    const { code, stderr } = await run(at())
    expect([code, stderr.includes('add --yes')]).toEqual([2, true])
    await lab().stop()
    expect((await run(at('--dry-run'))).code).toBe(3)
  })
})

import { verify } from 'node:crypto'
import { chmodSync, readFileSync, statSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { describe, expect, it } from 'vitest'
import { toSignedBytes } from '../../src/core/base/codec.ts'
import { digest, nodeId } from '../../src/core/base/ids.ts'
import { type Command, commandStatement } from '../../src/core/plan/commands.ts'
import { publicKeyFromNodeId } from '../../src/host/state/identity/peer-id.ts'
import { formingStatus, readyStatus } from '../host/api/fixtures.ts'
import { useDaemon } from './daemon.ts'
import { documentOf, run } from './run.ts'

const lab = useDaemon()
const file = (name: string): string => join(lab().directory, name)

async function newKey(name = 'operator.pem'): Promise<{ readonly path: string; readonly operator: string }> {
  const path = file(name)
  const { code, stdout } = await run(['operator', 'new', path])
  expect(code).toBe(0)
  return { path, operator: stdout.trim() }
}

/** Verifies the signature in the same way as the core. */
function isSigned(operator: string, command: Command, index: number, signature: Uint8Array): boolean {
  const key = publicKeyFromNodeId(nodeId(operator))
  const era = digest(readyStatus().cluster.era ?? '')
  return key !== null && verify(null, toSignedBytes(commandStatement(era, command, index)), key, signature)
}

describe('operator key files', () => {
  it('`muster operator new` saves the private key with mode 0600, and prints the public key', async () => {
    const { path, operator } = await newKey()
    expect(statSync(path).mode & 0o777).toBe(0o600)
    expect(readFileSync(path, 'utf8')).toMatch(/^-----BEGIN PRIVATE KEY-----/)
    expect(operator).toMatch(/^12D3KooW/)
    expect(publicKeyFromNodeId(nodeId(operator))).not.toBeNull()
    expect(await run(['operator', 'public', path])).toEqual({ code: 0, stdout: `${operator}\n`, stderr: '' })
    expect(documentOf(await run(['operator', 'public', path, '--json']))).toEqual({ operator })
  })

  it('`muster operator new` refuses to overwrite an existing key file', async () => {
    const { path } = await newKey()
    const before = readFileSync(path, 'utf8')
    const { code, stderr } = await run(['operator', 'new', path])
    expect(code).toBe(1)
    expect(stderr).toContain('already exists')
    expect(readFileSync(path, 'utf8')).toBe(before)
  })

  it('`muster operator public` rejects a key file that is group-readable, malformed or missing', async () => {
    const { path } = await newKey()
    chmodSync(path, 0o640)
    const ran = await run(['operator', 'public', path])
    expect(ran.code).toBe(1)
    expect(ran.stderr).toContain(`chmod 600 ${path}`)
    writeFileSync(file('other'), 'hidden words', { mode: 0o600 })
    const other = await run(['operator', 'public', file('other'), '--json'])
    expect(documentOf(other)).toMatchObject({ error: { code: 'MUSTER_E_OPERATOR_KEY' } })
    expect(other.stdout + other.stderr).not.toContain('hidden words')
    expect((await run(['operator', 'public', file('missing')])).code).toBe(1)
  })
})

describe('signing CLI commands with an operator key (--key)', () => {
  it.each<readonly [string[], Command]>([
    [['node', 'revoke', 'rack-3', '--yes'], { verb: 'revoke', node: 'rack-3' }],
    [['node', 'approve', 'rack-3', '--server'], { verb: 'approve', node: 'rack-3', as: 'server' }],
    [['lock', 'break', '7', '--yes'], { verb: 'act-break', attempt: 7 }],
  ])(
    'the signature of the command %j covers both the command and the plan’s current index',
    async (words, command) => {
      await lab().start()
      const act = { kind: 'join', node: 'rack-3', attempt: 7, ageMs: 65_000, by: null }
      lab().daemon.setStatus({ ...readyStatus(), act })
      const { path, operator } = await newKey()
      const { code } = await run([...words, '--key', path, '--socket', lab().socket])
      expect(code).toBe(0)
      const [order] = lab().daemon.orders
      expect(order).toMatchObject({ command, by: { operator: { operator, index: 14 } } })
      const signature = order?.by.operator?.signature ?? new Uint8Array()
      expect(isSigned(operator, order?.command ?? command, 14, signature)).toBe(true)
      expect(isSigned(operator, order?.command ?? command, 15, signature)).toBe(false)
      expect(isSigned(operator, { verb: 'remove', node: 'rack-3' }, 14, signature)).toBe(false)
    },
  )

  it('`node remove` sends the full node ID if the user gives an abbreviated ID', async () => {
    await lab().start()
    const { path } = await newKey()
    const words = ['node', 'remove', '…Charlie', '--yes', '--key', path, '--socket', lab().socket]
    expect((await run(words)).code).toBe(0)
    expect(lab().daemon.orders[0]?.command).toEqual({ verb: 'remove', node: '12D3KooWCharlie' })
  })

  it('`node promote` fails with MUSTER_E_NOT_FOUNDED if the cluster has not formed yet', async () => {
    await lab().start()
    lab().daemon.setStatus(formingStatus())
    const { path } = await newKey()
    const ran = await run(['node', 'promote', 'rack-2', '--key', path, '--socket', lab().socket, '--json'])
    expect(documentOf(ran)).toMatchObject({ error: { code: 'MUSTER_E_NOT_FOUNDED' } })
    expect(lab().daemon.orders).toEqual([])
  })

  it('`node promote` exits with 1 and sends no command if the key file does not exist', async () => {
    await lab().start()
    const { code } = await run(['node', 'promote', 'rack-2', '--key', file('none'), '--socket', lab().socket])
    expect([code, lab().daemon.orders]).toEqual([1, []])
  })
})

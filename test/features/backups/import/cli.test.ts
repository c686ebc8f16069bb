/** Tests the errors of `muster snapshot import`. test/k3s/import.test.ts covers a successful import. */
import { mkdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { encodeToken, makeToken } from '../../../../src/core/base/token.ts'
import { useDaemon } from '../../../cli/daemon.ts'
import { run } from '../../../cli/run.ts'

const TOKEN = encodeToken(makeToken(new Uint8Array(32).fill(7), 3, 'shop-12', null))
const lab = useDaemon()

async function importError(...files: readonly string[]): Promise<string> {
  const { directory } = lab()
  for (const file of files) {
    mkdirSync(join(directory, 'k3s', file, '..'), { recursive: true })
    writeFileSync(join(directory, 'k3s', file), '{}')
  }
  writeFileSync(join(directory, 'token'), TOKEN, { mode: 0o600 })
  const places = ['--data-dir', join(directory, 'k3s'), '--token-file', join(directory, 'token')]
  const { code, stderr } = await run(['snapshot', 'import', join(directory, 'old.backup'), ...places])
  expect(code).toBe(1)
  return stderr
}

it('the import of an existing k3s cluster suggests --data-dir if the data directory contains no k3s server data', async () => {
  expect(await importError()).toMatch(/there is no k3s server in .*k3s\/server\n.*--data-dir/)
})

it('importing from k3s refuses an external database, and suggests an alternative', async () => {
  const output = await importError('server/tls/server-ca.key')
  expect(output).toContain('an external database')
  expect(output).toContain('as manifests')
})
